"""Every known bug of both tables is caught, and not by accident: the same seed passes without
it."""

from __future__ import annotations

import pytest
from sim import paxos_mutants
from sim.mutants import ALL, BY_NAME, DOCUMENT, MUTANTS, document
from sim.mutation import check, known

from ringleader.sim import invariants, paxos_invariants


@pytest.mark.parametrize("name", [name for name in BY_NAME if name in known()])
def test_the_mutant_is_caught(name: str) -> None:
    """KNOWN_BUGS.md explains the mutants that no seed is known to catch."""
    catch, sound = check(BY_NAME[name])
    others = [(outcome.seed, outcome.text) for outcome in catch.wrong]
    assert catch.outcome is not None, f"not in {catch.seeds} seeds; other invariants: {others}"
    assert catch.outcome.number in BY_NAME[name].caught_by
    assert sound is not None
    assert sound.number is None, f"the same seed fails without the bug: {sound.text}"


def test_the_page_is_up_to_date() -> None:
    assert DOCUMENT.read_text("utf-8") == document(), "run python tests/sim/mutants.py --report"
    page = DOCUMENT.parents[2] / "docs" / "design" / "simulator.md"
    assert f"Tests inject {len(known())} known bugs" in page.read_text(encoding="utf-8")


def test_the_tables_are_as_they_should_be() -> None:
    assert len(BY_NAME) == len(ALL)
    assert len(known()) >= 32 + 15
    for mutants, numbered in (
        (MUTANTS, invariants.INVARIANTS),
        (paxos_mutants.MUTANTS, paxos_invariants.INVARIANTS),
    ):
        numbers = {invariant.number for invariant in numbered}
        assert all(mutant.caught_by <= numbers for mutant in mutants)
        assert len({mutant.changes for mutant in mutants}) == len(mutants)
    assert sum(mutant.name in known() for mutant in paxos_mutants.MUTANTS) >= 15
    assert {mutant.setting.consensus for mutant in MUTANTS} == {"raft"}
    assert {mutant.setting.consensus for mutant in paxos_mutants.MUTANTS} == {"paxos"}
