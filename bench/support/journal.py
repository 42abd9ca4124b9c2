"""The pytest plugin of `python -m bench`: it prints each case as it ends, and writes it down.

The journal has one line of JSON for each case, so that a process that dies leaves what it had.
"""

import json
import os
import signal
from collections.abc import Generator, Iterator
from contextlib import contextmanager
from pathlib import Path
from time import monotonic, time
from typing import Any

import pytest

import ringleader
from bench.page.contents import is_needed
from bench.support import cases, terminal
from bench.support.harness import Seconds

#: The variable that names the journal's file.
JOURNAL = "RINGLEADER_BENCH_JOURNAL"
#: The variable that says how many cases ran before this process, and of how many: "3/10".
POSITION = "RINGLEADER_BENCH_POSITION"
#: The variable that says when the run has to end, in seconds since 1970.
DEADLINE = "RINGLEADER_BENCH_DEADLINE"
#: In a run with a deadline, a case that hangs fails after this time, and leaves the rest to others.
CASE_SECONDS_MAX = 300
#: A case that has not ended this long after it was cut off is interrupted again.
CLEAN_UP_SECONDS_MAX = 20
#: What a case has passed to the fixture `record`.
RECORDED = pytest.StashKey[list[tuple[str, dict[str, Any], Seconds]]]()


def suite_of(item: pytest.Item) -> str:
    return item.path.stem.removeprefix("bench_")


def name_of(item: pytest.Item) -> str:
    return f"{suite_of(item)}/{item.name.removeprefix('test_')}"


def marks_of(item: pytest.Item) -> list[str]:
    """The runs that have this case. A mark with arguments holds for those parameter sets alone."""
    own_id = item.name.partition("[")[2].removesuffix("]")
    marks = item.iter_markers("headline")
    is_headline = any(not mark.args or own_id in mark.args for mark in marks)
    return ["headline"] * is_headline + ["page"] * is_needed(name_of(item))


@contextmanager
def cut_off(deadline_s: float | None) -> Iterator[None]:
    """Fail the running case at the deadline, or after `CASE_SECONDS_MAX`."""
    if deadline_s is None:
        yield
        return
    seconds = min(CASE_SECONDS_MAX, max(0.001, deadline_s - time()))
    signal.signal(signal.SIGALRM, lambda *_: pytest.fail(f"It was cut off after {seconds:.0f} s."))
    signal.setitimer(signal.ITIMER_REAL, seconds, CLEAN_UP_SECONDS_MAX)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)


class Journal:
    def __init__(self, path: Path) -> None:
        self.path = path
        self.number, self.total = map(int, os.environ.get(POSITION, "0/0").split("/"))
        self.deadline_s = float(os.environ[DEADLINE]) if DEADLINE in os.environ else None
        self.reports: list[pytest.TestReport] = []

    def write(self, entry: dict[str, Any]) -> None:
        with self.path.open("a", encoding="utf-8") as file:
            file.write(json.dumps(entry) + "\n")

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        if session.config.option.collectonly:
            for item in session.items:
                address = f"{item.path}::{item.name}"
                self.write({"name": name_of(item), "address": address, "marks": marks_of(item)})

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item: pytest.Item) -> Generator[None, object, object]:
        self.number += 1
        self.reports.clear()
        print(f"[{self.number}/{self.total}] {name_of(item)}", flush=True)
        began = monotonic()
        handled = yield
        recorded = item.stash.get(RECORDED, [])
        entry = {
            "suite": suite_of(item),
            "name": item.name,
            "case": name_of(item),
            "seconds": round(monotonic() - began, 2),
            "extra_info": {key: data for key, data, _ in recorded},
            "times": {data["title"]: seconds for _, data, seconds in recorded if seconds},
            "offered": sorted(cases.offered),
            "package": str(Path(ringleader.__file__).parent.parent),
            "outcome": "passed",
        }
        for key, data, _ in recorded:
            print(terminal.result(key, data))
        for report in self.reports:
            if report.failed:
                entry["outcome"] = "failed"
                print(report.longreprtext)
            elif report.skipped and isinstance(report.longrepr, tuple):
                entry["outcome"] = "skipped"
                print(terminal.wrapped(report.longrepr[2]))
        ending = "FAILED after" if entry["outcome"] == "failed" else "took"
        print(f"  The case {ending} {entry['seconds']:.1f} s.\n", flush=True)
        self.write(entry)
        if self.deadline_s is not None and time() >= self.deadline_s:
            item.session.shouldstop = "The time of the run is over."
        return handled

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_setup(self) -> Generator[None]:
        with cut_off(self.deadline_s):
            return (yield)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_call(self) -> Generator[None]:
        with cut_off(self.deadline_s):
            return (yield)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self.reports.append(report)

    @pytest.hookimpl(tryfirst=True)
    def pytest_report_teststatus(self, report: pytest.TestReport) -> tuple[str, str, str]:
        """Leave out pytest's dots and its summary, which would repeat what was printed above."""
        return "", "", ""
