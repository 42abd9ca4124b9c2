"""The plugin of pytest that selects and orders the tests by the schedule, and keeps its figures.

Each test gets its tier as a mark. With `-m`, that expression alone selects. Without it, a folder
runs its daily tests, and a file or a test that the command names runs whole.
"""

from __future__ import annotations

import os
import time
from collections import Counter, defaultdict
from collections.abc import Generator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from support.schedule import CI, DAILY, SOAK, Line, Schedule, file_of
from support.soak_record import FAILED, PASSED, Code, Result, SoakRecord

#: `--record` moves a case that takes more CPU than this from `make test` to CI.
DAILY_CPU_S_MAX = 0.25
#: The lines that name no test, although their file was collected or is gone.
UNKNOWN = pytest.StashKey[list[str]]()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--record", action="store_true", help="update schedule.txt and soak.txt")
    parser.addoption("--due", action="store_true", help="run only what a release still needs")
    parser.addoption("--minutes", type=float, help="begin no further test after this time")
    parser.addini("schedule", "the file that decides where each test runs", default="")


def pytest_configure(config: pytest.Config) -> None:
    other = config.getini("schedule")
    try:
        schedule = Schedule(config.rootpath / other) if other else Schedule()
        record = SoakRecord(schedule)
    except ValueError as error:
        raise pytest.UsageError(str(error)) from None
    config.pluginmanager.register(selector := Selector(config, schedule, record))
    if config.option.record:
        if any("[" in argument for argument in config.args):
            raise pytest.UsageError("--record needs all cases of a test. Select some with -k.")
        config.pluginmanager.register(Meter(selector))
        if not hasattr(config, "workerinput"):
            config.pluginmanager.register(Recorder(selector))


class Selector:
    """Marks, selects and orders the tests, and ends a piece of the soak.

    Attributes:
        line_names: the name of each test's line, or its own name if it has none.
        case_counts: the number of cases for each of those names, selected or not.
    """

    def __init__(self, config: pytest.Config, schedule: Schedule, record: SoakRecord) -> None:
        self.config, self.schedule, self.folder = config, schedule, schedule.path.parent
        self.line_names: dict[pytest.Item, str] = {}
        self.case_counts: Counter[str] = Counter()
        self._record = record
        self._begun: set[str] = set()
        self._has_run = False
        self._end_s = 0.0
        tier = config.option.markexpr
        self._files = {file_of(name) for name, line in schedule.items() if line.tier == tier}

    def _below(self, path: Path) -> str:
        return Path(os.path.relpath(path, self.folder)).as_posix()

    def line_name(self, node_id: str) -> str:
        """Return the name of a test's line, also in the process that only directs the workers."""
        path, _, rest = node_id.partition("::")
        return self.schedule.line_name(f"{self._below(self.config.rootpath / path)}::{rest}")

    def pytest_ignore_collect(self, collection_path: Path) -> bool | None:
        """Import no file that has nothing to run, so that it need not find its libraries."""
        if self.config.option.markexpr in (CI, SOAK) and collection_path.match("test_*.py"):
            return self._below(collection_path) not in self._files or None
        return None

    @pytest.hookimpl(tryfirst=True)
    def pytest_collection_modifyitems(self, session: Any, items: list[pytest.Item]) -> None:
        config, schedule = self.config, self.schedule
        files = {path: self._below(path) for path in {item.path for item in items}}
        due = self._record.due(Code.of(config.rootpath)) if config.option.due else []
        kept, left = [], []
        for item in items:
            case = f"{files[item.path]}::{item.nodeid.partition('::')[2]}"
            self.line_names[item] = schedule.line_name(case)
            item.add_marker(tier := schedule.tier(case))
            is_kept = config.option.markexpr or tier == DAILY or session.isinitpath(item.path)
            if config.option.due:
                is_kept = self.line_names[item] in due
            (kept if is_kept else left).append(item)
        self.case_counts.update(self.line_names.values())
        whole = set() if "::" in "".join(config.args) else {*files.values()}
        config.stash[UNKNOWN] = [
            name
            for name in schedule
            if name not in self.case_counts
            and (file_of(name) in whole or not (self.folder / file_of(name)).exists())
        ]
        config.hook.pytest_deselected(items=left)
        items[:] = kept
        if config.option.markexpr == SOAK:
            items.sort(key=lambda item: self._record.last_pass(self.line_names[item]))
        else:
            # The longest files go first, so that no core idles at the end.
            cpu_s: dict[str, float] = defaultdict(float)
            for name, line in schedule.items():
                if line.tier == (config.option.markexpr or DAILY):
                    cpu_s[file_of(name)] += line.cpu_s
            items.sort(key=lambda item: -cpu_s[files[item.path]])

    @pytest.hookimpl(optionalhook=True)
    def pytest_xdist_make_scheduler(self, config: pytest.Config, log: Any) -> Any:
        """In the soak, a worker takes the lines of a file that last passed in the same hour.

        With whole files, one old line would take the file's fresh lines to the front too.
        """
        if config.option.markexpr != SOAK:
            return None
        from xdist.scheduler import LoadScopeScheduling

        def scope_of(node_id: str) -> str:
            name = self.line_name(node_id)
            return f"{file_of(name)} {self._record.last_pass(name).partition(':')[0]}"

        scheduling = LoadScopeScheduling(config, log)
        scheduling._split_scope = scope_of
        return scheduling

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self, item: pytest.Item) -> None:
        """When the time is over, only finish the lines that were begun, so that they can count."""
        if (minutes := self.config.option.minutes) is not None:
            now_s = time.monotonic()
            self._end_s = self._end_s or now_s + 60 * minutes
            if self._has_run and now_s > self._end_s and self.line_names[item] not in self._begun:
                pytest.skip("The time is over. The next `make soak` goes on with these.")
            self._begun.add(self.line_names[item])

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Even the shortest piece runs one test that is not skipped."""
        self._has_run |= report.when == "call" and not report.skipped


def _children_cpu_s(process: object) -> float:
    """Return the CPU time of all descendants that still run. Only Linux tells it."""
    total_s = 0.0
    for listing in Path(f"/proc/{process}/task").glob("*/children"):
        for child in listing.read_bytes().decode("ascii").split():
            fields = Path(f"/proc/{child}/stat").read_bytes().rpartition(b")")[2].split()
            total_s += sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")
            total_s += _children_cpu_s(child)
    return total_s


def _cpu_s() -> float:
    """Return the CPU time of this process and all its descendants."""
    while True:
        try:
            return sum(os.times()[:4]) + _children_cpu_s("self")
        except (FileNotFoundError, ProcessLookupError):  # a process or thread has just ended
            continue


class Meter:
    """Adds to each report its line's number of cases, and its CPU time without shared fixtures."""

    def __init__(self, selector: Selector) -> None:
        self._selector = selector
        self._began_s = 0.0
        self._depth = 0

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self) -> Generator[None, object, object]:
        self._began_s = _cpu_s()
        return (yield)

    @pytest.hookimpl(wrapper=True)
    def pytest_fixture_setup(self, fixturedef: Any) -> Generator[None, object, object]:
        if fixturedef.scope == "function" or self._depth:
            return (yield)
        self._depth, before_s = 1, _cpu_s()
        try:
            return (yield)
        finally:
            self._depth, self._began_s = 0, self._began_s + _cpu_s() - before_s

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, item: pytest.Item) -> Generator[None, Any, Any]:
        report = yield
        report.case_count = self._selector.case_counts[self._selector.line_names[item]]
        report.cpu_s = _cpu_s() - self._began_s
        return report


class Recorder:
    """Notes a line as soon as one of its cases has failed, or all have passed.

    It reads the files again each time, because a developer may edit them during a long soak.
    """

    def __init__(self, selector: Selector) -> None:
        self._selector = selector
        self._path = selector.schedule.path
        self._code = Code.of(selector.config.rootpath)
        self._reports: dict[str, list[Any]] = defaultdict(list)

    def pytest_runtest_logreport(self, report: Any) -> None:
        name = self._selector.line_name(report.nodeid)
        (reports := self._reports[name]).append(report)
        if report.failed and sum(it.failed for it in reports) == 1:
            self._note_outcome(name, FAILED)
        if not all(it.passed for it in reports):
            return
        if sum(it.when == "teardown" for it in reports) == report.case_count:
            self._note_cost(name, sum(it.cpu_s for it in reports if it.when == "call"))
            self._note_outcome(name, PASSED)

    def _note_cost(self, name: str, cpu_s: float) -> None:
        if name in self._selector.schedule or cpu_s > DAILY_CPU_S_MAX:
            schedule = Schedule(self._path)
            schedule.setdefault(name, Line(CI)).cpu_s = cpu_s
            schedule.save()

    def _note_outcome(self, name: str, outcome: str) -> None:
        if self._selector.schedule.tier(name) == SOAK:
            record = SoakRecord(Schedule(self._path))
            record.add(name, Result(outcome, f"{datetime.now(UTC):%Y-%m-%dT%H:%M}", self._code))
            record.save()

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        record = SoakRecord(Schedule(self._path))
        for name in record.unmended():
            terminalreporter.line(f"{name} has a failure in {record.path.name} that is not mended.")
        terminalreporter.line(
            f"Of the {len(record.names)} lines of the soak, {len(record.due(self._code))} are due "
            f"for version {self._code.version}. Commit {record.path.name} and {self._path.name}."
        )
