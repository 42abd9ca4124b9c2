"""A realistic replicated object: reservations beside PySyncObj, and batches.

A reservation checks and changes one of many records, and adds another. Three processes replicate
the inventory and make the calls, as in `bench_objects.py`.

A batch calls an atomic command for each payment, and skips those that are not covered. One member
runs it in `cache_member.py`, and the figure is its CPU time.
"""

from collections.abc import Iterator

import pytest

from bench.objects.bench_objects import (
    DEFAULT_PEER,
    OURS,
    TIE,
    TUNED_PEER,
    TURN_SECONDS,
    WARM_UP_SECONDS,
    Goal,
    Row,
    contestants,
    load,
    measure,
    result,
)
from bench.objects.bench_plain import Ask, program, report
from bench.objects.group import running
from bench.support.cases import scaled
from bench.support.harness import Record

ROUNDS, ARTICLES = scaled(3, 1), scaled(10_000, 100)
ROWS = {
    "serial": Row(
        f"A reservation of one of {ARTICLES:,} articles, 1 caller",
        "ms",
        (Goal(0.05, DEFAULT_PEER),),
    ),
    "threads": Row("Reservations from 64 threads", "/s", (Goal(1 / TIE, TUNED_PEER),)),
    "cpu": Row("CPU time of all members for one of those", "µs", (Goal(TIE, TUNED_PEER),)),
}

BATCH_ROUNDS, ACCOUNTS, PAYMENTS = scaled(3, 1), scaled(50_000, 200), scaled(1000, 100)
#: The field, and how its type is called.
FIELDS = {"ledger": "`Table`", "rows": "`dict`"}


def turn(library: str) -> dict[str, float]:
    """Take the measures of one contestant once, by the keys of `ROWS`."""
    with running(library, "inventory") as group:
        group.leader().ask("stock", ARTICLES)
        load(group, "serial", WARM_UP_SECONDS)
        serial_s, _ = load(group, "serial", TURN_SECONDS)
        rate, cpu_s = load(group, "threads", 64, 2 * TURN_SECONDS)
        return {"serial": serial_s * 1e3, "threads": rate, "cpu": cpu_s * 1e6}


def test_reservations(record: Record) -> None:
    libraries, absent = contestants()
    values = measure(libraries, ROUNDS, lambda library, _: turn(library))
    for key, row in ROWS.items():
        found = result(row, values[key], absent)
        record(f"times of {key}", found.as_json(), found.seconds())


@pytest.fixture(scope="module")
def ask() -> Iterator[Ask]:
    with program("cache_member.py") as started:
        yield started


@pytest.mark.parametrize("field", FIELDS)
@pytest.mark.parametrize(
    ("check", "percent"), [("first", 0), ("first", 50), ("helper", 1), ("helper", 50)]
)
def test_batch(record: Record, ask: Ask, field: str, check: str, percent: int) -> None:
    values = [ask("batch", field, ACCOUNTS, PAYMENTS, check, percent) for _ in range(BATCH_ROUNDS)]
    failures = {"first": "fail a simple check", "helper": "fail in a helper"}[check]
    title = (
        f"{PAYMENTS:,} atomic payments in one call, {FIELDS[field]} of {ACCOUNTS:,} records, "
        + (f"{percent}% {failures}" if percent else "none fails")
    )
    report(record, f"{field} {check} {percent}", Row(title, "ms"), {OURS: values})
