"""A cluster keeps all invariants while the disks of its nodes are put back to older images."""

import pytest
from sim.scenarios.cluster.cluster_mutants import settings
from sim.scenarios.cluster.test_simulated_cluster import sound
from support.rare_events import reach, search
from support.scale import seeds

from ringleader.sim.profiles import SECOND
from ringleader.sim.runner import run
from ringleader.sim.scenarios.cluster.checker import ClusterChecker
from ringleader.sim.scenarios.cluster.scenario import ClusterScenario

pytestmark = pytest.mark.soak


@pytest.mark.ci
def test_a_rolled_back_node_is_repaired() -> None:
    chosen = (settings(seed, faults="rollback", duration_us=10 * SECOND) for seed in range(5, 30))
    reach(["disks rolled back"], map(sound, chosen))


@pytest.mark.parametrize("seed", seeds(range(4), soak=24))
def test_rollbacks_among_other_faults(seed: int) -> None:
    sound(settings(seed, faults="all,rollback"))


@pytest.mark.parametrize("seed", [20057, 20153])
def test_a_new_coordinator_that_still_misses_a_node_spoils_no_rebalance(seed: int) -> None:
    sound(settings(seed, faults="all,rollback", duration_us=8 * SECOND))


def test_a_loss_that_no_fault_explains_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    class Unrecorded(set[str]):
        def add(self, member: str) -> None:
            pass

    started = ClusterChecker.started

    def forgetful(checker: ClusterChecker, number: int, core: object, disk: str) -> None:
        started(checker, number, core, disk)
        checker.groups[number].rolled_back = Unrecorded()

    monkeypatch.setattr(ClusterChecker, "started", forgetful)
    failure = search(
        "a failure",
        lambda seed: run(settings(seed, faults="rollback"), scenario=ClusterScenario).failure,
        range(5, 30),
    )
    assert failure.number == 10
