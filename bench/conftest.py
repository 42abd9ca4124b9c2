"""The fixtures of the suites, which make a benchmark of each contestant.

pytest-benchmark times one function at a time, but ratios need contestants that take turns. So the
suites measure by themselves, and each round's time for one operation goes into its statistics.
"""

import copy
import os
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from bench.support import cases, layouts
from bench.support.harness import Case, Compare, Record, Result, Seconds, measure
from bench.support.journal import JOURNAL, RECORDED, Journal


def pytest_configure(config: pytest.Config) -> None:
    if path := os.environ.get(JOURNAL):
        config.pluginmanager.register(Journal(Path(path)))


@pytest.fixture(autouse=True)
def layout() -> list[bytearray]:
    """Give the case the layout of memory that this process was told to have."""
    number = os.environ.get(layouts.LAYOUT)
    return layouts.scatter(int(number)) if number else []


def add_benchmarks(benchmark: Any, key: str, title: str, seconds: Seconds) -> None:
    """Add one benchmark for each contestant, in a group that is named after the case."""
    suite = Path(benchmark.fullname.partition("::")[0]).stem.removeprefix("bench_")
    for name, rounds in seconds.items():
        own = copy.copy(benchmark)
        own.name, own.group = name, f"{suite}: {title}"
        # Saved runs are compared by this name.
        own.fullname = f"{benchmark.fullname}::{key}::{name}"
        own.params, own.extra_info = None, {}
        # The fixture has no public way to take times that were measured elsewhere.
        statistics = own._make_stats(1)
        for value in rounds:
            statistics.update(value)


@pytest.fixture
def record(benchmark: Any, request: pytest.FixtureRequest) -> Record:
    """Keep a result that the case has measured by itself."""

    def keep(key: str, data: dict[str, Any], seconds: Seconds | None = None) -> None:
        benchmark._mode = "record(...)"  # or it warns that the fixture was not used
        request.node.stash.setdefault(RECORDED, []).append((key, data, seconds or {}))
        if seconds and benchmark.enabled:
            add_benchmarks(benchmark, key, data["title"], seconds)

    return keep


@pytest.fixture
def compare(record: Record) -> Compare:
    """Measure a case in turns, and keep the result."""

    def run(case: Case) -> Result:
        others = [each for each in case.contestants[1:] if cases.wanted(each.name)]
        if cases.PEERS and not others:
            pytest.skip("It has none of the chosen peers.")
        result = measure(replace(case, contestants=[case.ours, *others]))
        record("paired", result.as_json(), result.seconds())
        return result

    return run


@pytest.hookimpl(optionalhook=True)
def pytest_benchmark_generate_machine_info() -> dict[str, object]:
    from bench.support import environment  # it imports all peers, which few runs need

    # The load differs from run to run, and pytest-benchmark would call that another machine.
    return {key: value for key, value in environment.describe().items() if key != "load"}
