"""Drivers that work in slices keep all invariants, and bugs in that work are found."""

from functools import partial

import pytest
from sim.mutation import DRIVER, GROUP_LOG, Setting, run
from support.mutants import Mutant
from support.rare_events import search

from ringleader.sim import runner
from ringleader.sim.profiles import SECOND, faults

#: File, text, its replacement, and what the simulator says.
BUGS = {
    "a restore ends after one slice": (
        DRIVER,
        "for _ in self._slices:\n                return",
        "for _ in self._slices:\n                break",
        "half-restored",
    ),
    "writes overtake a restore": (DRIVER, "if self._held or (ready", "if (ready", "oldest"),
    "a cut is saved without its checksum": (
        GROUP_LOG,
        "self.snapshot.checksum = self.received.checksum",
        "pass",
        "snapshot",
    ),
}
MUTANTS = {name: Mutant(((file, old, new),)) for name, (file, old, new, _) in BUGS.items()}


@pytest.mark.soak
@pytest.mark.ci("2-paxos")
@pytest.mark.parametrize("consensus", ["raft", "paxos"])
@pytest.mark.parametrize("seed", range(4))
def test_all_faults_between_slices(consensus: str, seed: int) -> None:
    settings = runner.Settings(
        seed, faults="all,pieces", duration_us=20 * SECOND, consensus=consensus
    )
    assert runner.run(settings).failure is None


@pytest.mark.soak
@pytest.mark.parametrize("bug", BUGS)
def test_an_injected_bug_is_found(bug: str) -> None:
    changes, said = MUTANTS[bug].changes, BUGS[bug][-1]

    def is_found(consensus: str, seed: int) -> bool:
        setting = Setting(faults=faults("network,crash,membership,pieces"), consensus=consensus)
        return said in run(changes, setting, seed).text

    for consensus in ("raft", "paxos"):
        assert search(f"the {consensus} bug", partial(is_found, consensus), range(20))
