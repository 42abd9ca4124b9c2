"""Every known bug of both tables is caught, and not by accident: the same seed passes without
it."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from sim import paxos_mutants
from sim.mutants import ALL, DOCUMENT, MUTANTS, TABLE, document

from ringleader.sim import invariants, paxos_invariants


@pytest.mark.soak
@pytest.mark.parametrize("name", TABLE.seeds())
def test_the_mutant_is_caught(name: str) -> None:
    """KNOWN_BUGS.md explains the mutants that no seed is known to catch."""
    assert not TABLE.check(name)


#: Runs a scripted test, changes one method of the core as a mutant does, and runs the test again.
SCRIPTED = """
import sys, pytest
from consensus import test_paxos_paper
from sim.mutants import TABLE
from support.injection import changed_sources
from ringleader.consensus.paxos import core
from ringleader.consensus.pointers import LogPointers

LogPointers.fail = lambda *_: None  # the script itself has to catch the bug
name, method, test = sys.argv[1:]
getattr(test_paxos_paper, test)()
(source,) = changed_sources(TABLE.mutants[name].changes).values()
exec(source, changed := dict(vars(core)))
setattr(core.MultiPaxos, method, getattr(changed["MultiPaxos"], method))
with pytest.raises(AssertionError):
    getattr(test_paxos_paper, test)()
"""


@pytest.mark.ci
@pytest.mark.parametrize(
    "names",
    [
        ("lower ballot joins the log", "_absorb", "test_the_highest_ballot_aside_joins"),
        (
            "older snapshot takes the state back",
            "_on_snapshot_part",
            "test_a_snapshot_that_the_log_has_overtaken_is_not_installed",
        ),
    ],
    ids=lambda names: names[0],
)
def test_a_script_catches_a_mutant_that_is_too_rare_for_a_search(names: tuple[str, ...]) -> None:
    env = os.environ | {"RINGLEADER_PURE": "cores", "PYTHONPATH": str(Path(__file__).parents[1])}
    subprocess.run([sys.executable, "-c", SCRIPTED, *names], env=env, check=True)


def test_the_page_is_up_to_date() -> None:
    assert DOCUMENT.read_text("utf-8") == document(), "run python tests/sim/mutants.py --report"


def test_the_tables_are_as_they_should_be() -> None:
    assert len(TABLE.mutants) == len(ALL)
    assert len(TABLE.seeds()) >= 32 + 15
    for mutants, numbered in (
        (MUTANTS, invariants.INVARIANTS),
        (paxos_mutants.MUTANTS, paxos_invariants.INVARIANTS),
    ):
        numbers = {invariant.number for invariant in numbered}
        assert all(mutant.caught_by <= numbers for mutant in mutants)
        assert len({mutant.changes for mutant in mutants}) == len(mutants)
    assert sum(mutant.name in TABLE.seeds() for mutant in paxos_mutants.MUTANTS) >= 15
    assert {mutant.setting.consensus for mutant in MUTANTS} == {"raft"}
    assert {mutant.setting.consensus for mutant in paxos_mutants.MUTANTS} == {"paxos"}
