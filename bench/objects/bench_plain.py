"""What a call of an object with plain types costs.

`plain_members.py` runs in a process of its own. A figure is the CPU time of three members for one
call.
"""

import json
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from bench.cluster.loads import Times, TimesResult
from bench.objects.bench_objects import OURS, Row, verdict
from bench.support.cases import scaled
from bench.support.harness import Record

ROUNDS, CALLS = scaled(7, 1), scaled(1000, 10)
FEW, SOME, MANY = 100, scaled(1000, 200), scaled(20_000, 300)
#: The method of `Plain`, its number of records, and the title.
CASES = [
    *(("change", count, "A command that changes one of {} records") for count in (FEW, SOME)),
    *(("renew", count, "A command that replaces one of {} keys") for count in (FEW, SOME)),
    *(("read", count, "A local query of one of {} records") for count in (FEW, SOME)),
    ("limit", MANY, "A local query of a tuple of {} integers"),
    *(("rule", it, "A local query of a tuple of {} frozen records") for it in (FEW, MANY)),
    ("count", MANY, "A command that changes an int beside {} records"),
    ("change", MANY, "A command that changes one of {} records"),
]

Ask = Callable[..., float]


@contextmanager
def program(file: str) -> Iterator[Ask]:
    """Run a file of this folder in a process of its own."""
    line = [sys.executable, "-P", str(Path(__file__).with_name(file))]
    with subprocess.Popen(
        line, stdin=subprocess.PIPE, stdout=subprocess.PIPE, encoding="utf-8"
    ) as process:

        def ask(*request: object) -> float:
            assert process.stdout is not None
            print(json.dumps(request), file=process.stdin, flush=True)
            return float(process.stdout.readline())

        yield ask


def report(record: Record, name: str, row: Row, values: dict[str, list[float]]) -> None:
    entries = {it: Times(it, values[it], kind="ours" if it == OURS else "floor") for it in values}
    verdicts = [verdict(row, goal, entries) for goal in row.goals]
    found = TimesResult(row.title, row.unit, [*entries.values()], [], verdicts)
    record(f"times of {name}", found.as_json(), found.seconds())


@pytest.fixture(scope="module")
def ask() -> Iterator[Ask]:
    with program("plain_members.py") as started:
        yield started


@pytest.mark.parametrize(
    ("method", "count", "title"), CASES, ids=[f"{it[0]}-{it[1]}" for it in CASES]
)
def test_call(record: Record, ask: Ask, method: str, count: int, title: str) -> None:
    calls = CALLS // 10 if count == MANY and method in ("change", "rule") else CALLS
    values = [ask(method, count, calls) * 1e6 for _ in range(ROUNDS)]
    report(record, f"{method} with {count}", Row(title.format(f"{count:,}"), "µs"), {OURS: values})
