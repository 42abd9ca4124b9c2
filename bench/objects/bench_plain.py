"""What a call of an object with plain types costs, beside the same call with release 0.4.0.

Each release runs `plain_members.py` in a process of its own, and they take turns. A figure is the
CPU time of three members for one call. The release is compiled once, which takes a few minutes.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from bench.cluster.loads import Times, TimesResult
from bench.objects.bench_objects import OURS, TIE, Goal, Row, verdict
from bench.support import builds
from bench.support.cases import SMALL, scaled, wanted
from bench.support.harness import Record

RELEASE, COMMIT = "ringleader 0.4.0", "fc3adc7d"
ROUNDS, CALLS = scaled(7, 1), scaled(1000, 10)
FEW, SOME, MANY = 100, scaled(1000, 200), scaled(20_000, 300)
#: The method of `Plain`, its number of records, the title, and whether it must be no slower.
CASES = [
    *(("change", count, "A command that changes one of {} records", True) for count in (FEW, SOME)),
    *(("renew", count, "A command that replaces one of {} keys", True) for count in (FEW, SOME)),
    *(("read", count, "A local query of one of {} records", True) for count in (FEW, SOME)),
    ("limit", MANY, "A local query of a tuple of {} integers", True),
    *(("rule", it, "A local query of a tuple of {} frozen records", True) for it in (FEW, MANY)),
    ("count", MANY, "A command that changes an int beside {} records", True),
    ("change", MANY, "A command that changes one of {} records", False),
]

Ask = Callable[..., float]


@contextmanager
def programs(file: str, release: str, commit: str) -> Iterator[dict[str, Ask]]:
    """Run a file of this folder with this checkout, and with a release."""
    environments = {OURS: dict(os.environ)}
    if wanted(release) and not SMALL:
        builds.ensure(build := builds.locate(commit))
        environments[release] = os.environ | {"PYTHONPATH": str(build.path)}
    with ExitStack() as stack:

        def start(environment: dict[str, str]) -> Ask:
            line = [sys.executable, "-P", str(Path(__file__).with_name(file))]
            process = subprocess.Popen(
                line,
                env=environment,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                encoding="utf-8",
            )
            stack.enter_context(process)

            def ask(*request: object) -> float:
                assert process.stdout is not None
                print(json.dumps(request), file=process.stdin, flush=True)
                return float(process.stdout.readline())

            return ask

        yield {name: start(environment) for name, environment in environments.items()}


@pytest.fixture(scope="module")
def contestants() -> Iterator[dict[str, Ask]]:
    with programs("plain_members.py", RELEASE, COMMIT) as started:
        yield started


@pytest.mark.parametrize(
    ("method", "count", "title", "has_goal"), CASES, ids=[f"{it[0]}-{it[1]}" for it in CASES]
)
def test_call(
    record: Record, contestants: dict[str, Ask], method: str, count: int, title: str, has_goal: bool
) -> None:
    calls = CALLS // 10 if count == MANY and method in ("change", "rule") else CALLS
    values = defaultdict(list)
    for turn in range(ROUNDS):
        for name in [*contestants][:: -1 if turn % 2 else 1]:
            values[name].append(contestants[name](method, count, calls) * 1e6)
    row = Row(title.format(f"{count:,}"), "µs", (Goal(TIE, RELEASE),) * has_goal)
    entries = {
        it: Times(it, values[it], kind="ours" if it == OURS else "floor") for it in contestants
    }
    verdicts = [verdict(row, goal, entries) for goal in row.goals]
    found = TimesResult(row.title, row.unit, [*entries.values()], [], verdicts)
    record(f"times of {method} with {count}", found.as_json(), found.seconds())
