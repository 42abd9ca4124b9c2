"""Every known bug of both tables is caught, and not by accident: the same seed passes without
it."""

from __future__ import annotations

import pytest
from sim import paxos_mutants
from sim.mutants import ALL, DOCUMENT, MUTANTS, TABLE, document

from ringleader.sim import invariants, paxos_invariants


@pytest.mark.soak
@pytest.mark.parametrize("name", TABLE.seeds())
def test_the_mutant_is_caught(name: str) -> None:
    """KNOWN_BUGS.md explains the mutants that no seed is known to catch."""
    assert not TABLE.check(name)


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
