"""The cache of decoded values and the sweep of a `Table`, beside a baseline.

`cache_member.py` runs in a process of its own.
"""

from collections import defaultdict
from collections.abc import Iterator
from typing import Any, NamedTuple

import pytest

from bench.objects.bench_objects import OURS, Goal, Row
from bench.objects.bench_plain import Ask, program, report
from bench.support.cases import scaled
from bench.support.harness import Record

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


@pytest.fixture(scope="module")
def ask() -> Iterator[Ask]:
    with program("cache_member.py") as started:
        yield started


@pytest.mark.parametrize("name", CASES)
def test_cpu_time(record: Record, ask: Ask, name: str) -> None:
    case, values = CASES[name], defaultdict(list)
    turns = [(OURS, case.request)]
    if case.baseline:
        turns.append((case.baseline, case.baseline_request))
    for turn in range(ROUNDS):
        for own, request in turns[:: -1 if turn % 2 else 1]:
            values[own].append(ask(*request))
    goals = (Goal(case.bound, case.baseline),) if case.baseline else ()
    report(record, name, Row(case.title, "ms", goals), values)


def test_deleted_objects(record: Record) -> None:
    with program("cache_member.py") as new:  # only a new process shows its growth
        values = {OURS: [new("deleted", OBJECTS)]}
    title = f"Memory left by {OBJECTS} deleted objects of 2,000 records"
    report(record, "deleted", Row(title, "MiB", (Goal(10),)), values)
