"""A cluster is founded once and whole, and finishes an upgrade, whatever fails meanwhile."""

from __future__ import annotations

import pytest
from sim.scenarios.cluster.cluster_mutants import settings
from sim.scenarios.cluster.test_simulated_cluster import sound
from support.scale import seeds

from ringleader.sim.runner import SECOND
from ringleader.sim.scenarios.cluster.founding import Founding, Upgrade


@pytest.mark.parametrize("is_from_environment", [False, True])
@pytest.mark.parametrize("seed", seeds(range(1, 3), soak=24))
def test_a_cluster_forms_although_directories_are_lost(
    seed: int, is_from_environment: bool
) -> None:
    coverage = sound(
        settings(seed, faults="none", clients=2), Founding(is_from_environment)
    ).coverage
    assert coverage["directories lost"] == 3


@pytest.mark.sampled(2)
@pytest.mark.parametrize("level", [1, 4, 5, 6])
@pytest.mark.parametrize("seed", seeds(range(1, 3), soak=12))
def test_an_upgrade_is_finished_under_faults(seed: int, level: int) -> None:
    sound(settings(seed, duration_us=8 * SECOND), Upgrade(level))
