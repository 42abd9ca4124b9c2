"""The one fixture of the suites, and what their results say about the machine."""

from __future__ import annotations

from typing import Any

import pytest

from bench.page import NEEDED, trimmed
from bench.support import environment
from bench.support.cases import ONLY_PAGE
from bench.support.harness import Case, Compare, Result, measure


@pytest.fixture
def compare(benchmark: Any, request: pytest.FixtureRequest) -> Compare:
    """Measure a case in turns."""

    def run(case: Case) -> Result:
        suite = request.path.stem.removeprefix("bench_")
        if ONLY_PAGE:
            if not case.title.startswith(NEEDED[suite]):
                pytest.skip("not on the page")
            case = trimmed(suite, case)
        result: Result = benchmark.pedantic(measure, (case,), rounds=1)
        benchmark.extra_info["paired"] = result.as_json()
        return result

    return run


@pytest.hookimpl(optionalhook=True)
def pytest_benchmark_generate_machine_info() -> dict[str, object]:
    return environment.describe()
