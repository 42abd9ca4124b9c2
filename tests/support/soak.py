"""The plugin of pytest that lets the soak go on where it has stopped, and sums up all its pieces.

`--progress FILE` appends each result to that file, and leaves out the tests that have passed.
Files and tests that the command names run again. The run fails while a test's last result is a
failure, or if a test has failed and then passed on the same commit.
"""

import json
import time
from collections import defaultdict
from collections.abc import Generator
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from support.history import git

PASSED, FAILED, SKIPPED = "passed", "failed", "skipped"
TIME_IS_OVER = "The time is over. The next `make soak` goes on with these."
#: These files and folders begin first, so that no worker runs one of them alone at the end.
LONGEST = (
    "tests/repository/test_other_environments.py",
    "tests/kubernetes/",
    "tests/cluster/test_compose.py",
    "tests/frameworks/",
    "tests/benchmarks/test_bench.py",
    "tests/cluster/test_upgrade.py",
    "tests/replicated/",
    "tests/sim/scenarios/",
    "tests/cluster/",
)


class Result(NamedTuple):
    test: str
    outcome: str
    #: It ends with a + if there were uncommitted changes.
    commit: str
    #: Why the test was skipped.
    reason: str


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--progress", type=Path, help="the file that keeps the results of a soak")
    parser.addoption("--minutes", type=float, help="begin no further test after this time")


def pytest_configure(config: pytest.Config) -> None:
    if config.option.progress:
        path = config.invocation_params.dir / config.option.progress
        config.pluginmanager.register(Selector(config, path))
        if not hasattr(config, "workerinput"):
            config.pluginmanager.register(Recorder(config, path))


def _lines_of(path: Path) -> list[str]:
    return path.read_text("utf-8").splitlines() if path.exists() else []


def _results_in(lines: list[str]) -> dict[str, list[Result]]:
    """Return each test's results, from the oldest to the newest."""
    results = defaultdict(list)
    for line in lines:
        result = Result(*json.loads(line))
        results[result.test].append(result)
    return results


def _fault(results: list[Result]) -> str:
    """Return why the results of one test stand against a release, or ""."""
    ran = [it for it in results if it.outcome != SKIPPED]
    if not ran or ran[-1]._replace(outcome=FAILED) not in ran:
        return ""
    what = "has failed" if ran[-1].outcome == FAILED else "needed a second attempt"
    return f"{ran[-1].test} {what} on {ran[-1].commit}."


def _rank(test: str) -> int:
    """Return the place of a test's file among the longest, or the place after them."""
    return next((at for at, path in enumerate(LONGEST) if test.startswith(path)), len(LONGEST))


class Selector:
    """Leaves out the tests that have passed, and ends a piece of the soak."""

    def __init__(self, config: pytest.Config, path: Path) -> None:
        self._config = config
        is_worker = hasattr(config, "workerinput")
        self._lines = config.workerinput["results"] if is_worker else _lines_of(path)
        self._results = _results_in(self._lines)
        self._has_run = False
        self._began_s = time.monotonic()

    @pytest.hookimpl(optionalhook=True)
    def pytest_configure_node(self, node: Any) -> None:
        """Let the replacement of a crashed worker collect the same tests as the other workers."""
        node.workerinput["results"] = self._lines

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, session: Any, items: list[pytest.Item]) -> None:
        is_named = session.config.args_source == pytest.Config.ArgsSource.ARGS
        kept, left = [], []
        for item in items:
            results = self._results[item.nodeid]
            has_passed = results and results[-1].outcome == PASSED and not _fault(results)
            (left if has_passed and not is_named else kept).append(item)
        self._config.hook.pytest_deselected(items=left)
        # The tests that have never run go first, so that a failing one holds up no piece.
        items[:] = sorted(kept, key=lambda it: (bool(self._results[it.nodeid]), _rank(it.nodeid)))

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self) -> None:
        minutes, spent_s = self._config.option.minutes, time.monotonic() - self._began_s
        if minutes is not None and self._has_run and spent_s > 60 * minutes:
            pytest.skip(TIME_IS_OVER)
        self._has_run = True


class Recorder:
    """Notes each result at once, and reports on all pieces at the end."""

    def __init__(self, config: pytest.Config, path: Path) -> None:
        self._config, self._path = config, path
        root = config.rootpath
        self._commit = git(root, "rev-parse", "--short=8", "HEAD") or "an unknown commit"
        if git(root, "status", "--porcelain"):
            self._commit += "+"
        self._left_count = 0

    def pytest_runtest_logreport(self, report: Any) -> None:
        reason = report.longrepr[2].removeprefix("Skipped: ") if report.skipped else ""
        if reason == TIME_IS_OVER:
            self._left_count += 1
        elif report.when == "call" or not report.passed:
            self._path.parent.mkdir(parents=True, exist_ok=True)
            with self._path.open("a", encoding="utf-8") as file:
                result = Result(report.nodeid, report.outcome, self._commit, reason)
                print(json.dumps(result), file=file)
        if report.failed:  # pytest gives the reasons only at the end, which may be hours away
            terminal = self._config.get_terminal_writer()
            terminal.line(f"\n{report.nodeid} has failed:\n{report.longreprtext}")
            terminal.flush()

    def _faults(self) -> list[str]:
        return [*filter(None, map(_fault, _results_in(_lines_of(self._path)).values()))]

    @pytest.hookimpl(wrapper=True, trylast=True)
    def pytest_sessionfinish(self, session: pytest.Session) -> Generator[None]:
        if session.exitstatus in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED):
            is_sound = self._path.exists() and not self._faults()
            session.exitstatus = pytest.ExitCode.OK if is_sound else pytest.ExitCode.TESTS_FAILED
        yield

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        say = terminalreporter.line
        last = [results[-1] for results in _results_in(_lines_of(self._path)).values()]
        terminalreporter.section("all pieces of the soak")
        for commit in dict.fromkeys(it.commit for it in last if it.outcome == PASSED):
            count = sum(it.outcome == PASSED and it.commit == commit for it in last)
            say(f"{count:5} passed on {commit}.")
        for result in last:
            if result.outcome == SKIPPED:
                say(f"{result.test} was skipped: {result.reason}")
        for fault in self._faults():
            say(fault)
        if self._left_count:
            say(f"{self._left_count:5} are left for the next `make soak`.")
