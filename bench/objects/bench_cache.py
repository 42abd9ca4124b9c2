"""The cache of decoded values and the sweep of a `Table`, beside release 0.6.0 and a baseline.

Each release runs `cache_member.py` in a process of its own, and they take turns. The release is
compiled once, which takes a few minutes.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from typing import Any, NamedTuple

import pytest

from bench.cluster.loads import Times, TimesResult
from bench.objects.bench_objects import OURS, Goal, Row, verdict
from bench.objects.bench_plain import Ask, programs
from bench.support.cases import scaled
from bench.support.harness import Record

RELEASE, COMMIT = "ringleader 0.6.0", "8da516cc"
ROUNDS = scaled(3, 1)
OBJECTS, ORDERS = scaled(100, 2), scaled(30_000, 100)
SETS, RECORDS = scaled(1000, 10), scaled(100_000, 1000)


class Case(NamedTuple):
    """A request of `cache_member.py`, and the one of which it may cost `bound` times as much."""

    title: str
    request: tuple[Any, ...]
    baseline: str = ""
    baseline_request: tuple[Any, ...] = ()
    bound: float = 2


CASES = {
    "callers": Case(
        f"A call among four callers, on two dicts of {ORDERS:,} records",
        ("callers", ORDERS, 4),
        "the same with one caller",
        ("callers", ORDERS, 1),
        1.25,
    ),
    **{
        name: Case(
            f"{title} one of {SETS:,} sets of 65 items",
            ("calls", name, 20, "orders_of", SETS, 65),
            "the same with 64 items",
            ("calls", name, 20, "orders_of", SETS, 64),
        )
        for name, title in (("count", "A lookup of"), ("renumber", "A command that changes"))
    },
    **{
        name: Case(
            f"A {kind} that sweeps a Table of {RECORDS:,} records",
            ("sweep", name, RECORDS),
            "decoding the records",
            ("decoding", RECORDS),
        )
        for name, kind in (("expire", "command"), ("turnover", "query"))
    },
    "small": Case(
        "A command that changes one of 100 records", ("calls", "pay", 300, "orders", 100)
    ),
    "inner": Case(
        f"A command that calls ten atomic ones, on a dict of {ORDERS:,} records",
        ("calls", "pay_ten", 10, "orders", ORDERS),
    ),
}


def report(record: Record, name: str, row: Row, values: dict[str, list[float]]) -> None:
    entries = {it: Times(it, values[it], kind="ours" if it == OURS else "floor") for it in values}
    verdicts = [verdict(row, goal, entries) for goal in row.goals]
    found = TimesResult(row.title, row.unit, [*entries.values()], [], verdicts)
    record(f"times of {name}", found.as_json(), found.seconds())


@pytest.fixture(scope="module")
def contestants() -> Iterator[dict[str, Ask]]:
    with programs("cache_member.py", RELEASE, COMMIT) as started:
        yield started


@pytest.mark.parametrize("name", CASES)
def test_cpu_time(record: Record, contestants: dict[str, Ask], name: str) -> None:
    case, values = CASES[name], defaultdict(list)
    turns = [(own, ask, case.request) for own, ask in contestants.items()]
    if case.baseline:
        turns.insert(1, (case.baseline, contestants[OURS], case.baseline_request))
    for turn in range(ROUNDS):
        for own, ask, request in turns[:: -1 if turn % 2 else 1]:
            values[own].append(ask(*request))
    goals = (Goal(case.bound, case.baseline),) if case.baseline else ()
    report(record, name, Row(case.title, "ms", goals), values)


def test_deleted_objects(record: Record) -> None:
    with programs("cache_member.py", RELEASE, COMMIT) as new:  # only a new process shows its growth
        values = {own: [ask("deleted", OBJECTS)] for own, ask in new.items()}
    title = f"Memory left by {OBJECTS} deleted objects of 2,000 records"
    report(record, "deleted", Row(title, "MiB", (Goal(10),)), values)
