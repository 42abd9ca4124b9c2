"""Groups keep all invariants while the disks of their followers are reverted to older images."""

import pytest
from support.scale import seeds

from ringleader.sim import runner
from ringleader.sim.profiles import SECOND
from ringleader.sim.scenarios.locks.scenario import CellScenario
from ringleader.sim.scenarios.store.scenario import StoreScenario

both = pytest.mark.parametrize("consensus", ["raft", "paxos"])


@pytest.mark.ci
@pytest.mark.daily("map-paxos")
@both
@pytest.mark.parametrize(
    "scenario", [None, StoreScenario(), CellScenario()], ids=["map", "store", "cell"]
)
def test_rolled_back_followers_are_repaired(
    consensus: str, scenario: StoreScenario | CellScenario | None
) -> None:
    settings = runner.Settings(1, "lan-3", "rollback", 3 * SECOND, clients=2, consensus=consensus)
    report = runner.run(settings, scenario=scenario)
    assert report.failure is None
    assert report.coverage["disks rolled back"]


@pytest.mark.soak
@both
@pytest.mark.parametrize("faults", ["network,crash,membership,rollback", "all,pieces,rollback"])
@pytest.mark.parametrize("seed", seeds(range(6), soak=30))
def test_rollbacks_among_other_faults(consensus: str, faults: str, seed: int) -> None:
    profile = ("lan-3", "lan-5", "wan-3dc")[seed % 3]
    settings = runner.Settings(seed, profile, faults, 10 * SECOND, clients=2, consensus=consensus)
    assert runner.run(settings).failure is None, settings.command


def test_acknowledgements_from_before_the_loss_may_arrive_after_it() -> None:
    faults = "network,crash,disk,membership,pieces,rollback"
    settings = runner.Settings(38, "lan-3", faults, 10 * SECOND, clients=2, consensus="paxos")
    assert runner.run(settings).failure is None


@pytest.mark.ci
def test_a_candidate_is_repaired_in_the_term_that_it_lost() -> None:
    faults = "network,crash,membership,rollback"
    report = runner.run(runner.Settings(490467019, "lan-5", faults, 10 * SECOND, clients=2))
    assert report.failure is None
    assert report.coverage["votes replaced by a repair"]
