"""Simulated nodes notice snapshots of their volumes, and a restored cluster serves again."""

import pytest
from sim.scenarios.cluster.cluster_mutants import settings
from sim.scenarios.cluster.images import (
    AllImages,
    LateWitness,
    LateWitnessOfFive,
    OneImage,
    UndoneRestore,
)
from sim.scenarios.cluster.test_simulated_cluster import sound
from support.rare_events import reach
from support.scale import seeds

pytestmark = pytest.mark.soak


@pytest.mark.ci("1")
@pytest.mark.parametrize("seed", seeds([1], soak=16))
def test_an_image_decides_no_election_beside_its_witness(seed: int) -> None:
    sound(settings(seed, faults="none"), OneImage)


@pytest.mark.parametrize("seed", seeds([1], soak=16))
def test_volumes_of_different_moments_serve(seed: int) -> None:
    sound(settings(seed, faults="none"), AllImages)


@pytest.mark.ci
def test_a_restored_cluster_serves_with_all_nodes_or_after_the_named_step() -> None:
    runs = (sound(settings(seed, faults="none"), AllImages) for seed in range(4, 40))
    reach(["restored clusters that serve", "doubts ended by the operator"], runs)


@pytest.mark.parametrize("seed", seeds([1], soak=8))
@pytest.mark.parametrize("story", [LateWitness, LateWitnessOfFive, UndoneRestore])
def test_a_fork_is_reported_until_one_side_has_refetched(story: type, seed: int) -> None:
    sound(settings(seed, faults="none"), story)


@pytest.mark.ci
def test_forked_replicas_differ_and_a_node_misses_the_refetch() -> None:
    runs = (sound(settings(seed, faults="none"), LateWitnessOfFive) for seed in range(2, 40))
    reach(["replicas that differ", "nodes that miss a refetch"], runs)
