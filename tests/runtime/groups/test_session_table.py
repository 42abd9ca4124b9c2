"""The table of client sessions keeps its rules."""

import pytest

from ringleader.limits import SESSION_RESULTS_MAX
from ringleader.runtime.groups.sessions import Session, SessionTable


def opened(*, ordered: bool = True) -> Session[str]:
    table = SessionTable[str](ordered=ordered)
    session = table.find(table.open(1, 7, 0), 0)
    assert session is not None
    return session


def test_a_session_needs_both_its_index_and_its_random_number() -> None:
    table = SessionTable[str]()
    session = table.find(table.open(5, 7, 0), 0)
    assert session is not None
    assert table.find((5, 8), 0) is table.find((6, 7), 0) is None
    assert table.find(table.open(5, 7, 0), 0) is session
    assert len(table) == 1


@pytest.mark.parametrize(("watermark", "kept"), [(0, [1, 2, 3]), (3, [3]), (2**62, [])])
def test_the_watermark_deletes_results_and_refuses_their_numbers(
    watermark: int, kept: list[int]
) -> None:
    session = opened()
    session.results.update({1: "a", 2: "b", 3: "c"})
    session.advance(watermark)
    session.advance(1)
    assert [*session.results] == kept
    assert not any(session.may_apply(number) for number in {0, 1, 2, 3} - {*kept})


@pytest.mark.parametrize("ordered", [True, False])
def test_only_an_ordered_table_refuses_a_gap(ordered: bool) -> None:
    session = opened(ordered=ordered)
    session.results[1] = "a"
    assert session.may_apply(2)
    assert session.may_apply(3) != ordered
    session.advance(3)
    assert session.may_apply(3)


def test_the_results_of_a_session_are_bounded() -> None:
    session = opened(ordered=False)
    assert session.may_apply(SESSION_RESULTS_MAX)
    assert not session.may_apply(SESSION_RESULTS_MAX + 1)


def test_idle_and_least_recently_used_sessions_end_also_after_a_restore() -> None:
    table = SessionTable[str](idle_ms=100, sessions_max=2)
    first, second = table.open(1, 0, 0), table.open(2, 0, 10)
    table.find(first, 20)
    table.restore(table.rows())
    third = table.open(3, 0, 30)
    assert table.find(second, 30) is None
    table.expire(120)
    assert len(table) == 2
    table.expire(121)
    assert [row[0] for row in table.rows()] == [third]
