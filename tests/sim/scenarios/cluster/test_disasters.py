"""A simulated cluster survives empty volumes, and recovers from the loss of a majority."""

import pytest
from sim.scenarios.cluster.cluster_mutants import settings
from sim.scenarios.cluster.disasters import EmptyVolumes, LostMajority
from sim.scenarios.cluster.test_simulated_cluster import sound
from support.rare_events import reach
from support.scale import seeds

pytestmark = pytest.mark.ci


@pytest.mark.parametrize("seed", seeds([1], soak=12))
def test_empty_volumes_bootstrap_no_second_cluster(seed: int) -> None:
    sound(settings(seed, faults="none"), EmptyVolumes)


@pytest.mark.soak
def test_a_takeover_does_not_wait_for_a_node_that_waits_for_a_leader() -> None:
    sound(settings(1197, faults="all,rollback"), LostMajority)


@pytest.mark.soak
@pytest.mark.ci("2")
@pytest.mark.parametrize("seed", seeds(range(1, 3), soak=48))
def test_the_survivors_take_over(seed: int) -> None:
    runs = (sound(settings(it), LostMajority) for it in range(seed, seed + 20, 2))
    reach(["groups taken over"], runs)
