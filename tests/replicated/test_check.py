"""`check` finds what makes a class unsafe to replicate, and passes classes that are safe."""

import logging
import os
import random as global_random
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from random import Random
from time import time as clock
from typing import Any

import pytest

from ringleader.errors import SettingError, SettingTypeError
from ringleader.replicated import command, now, query, random, testing
from ringleader.replicated.testing import CheckFailed, CheckWarning, check
from ringleader.sim.hash_seeds import HashSeedComparison
from ringleader.sim.scenarios.objects import replay

WORDS = ("ash", "birch", "cedar", "elm", "fir", "oak")
QUICK: dict[str, Any] = {"seeds": [7], "steps": 12}


@pytest.fixture
def one_process(monkeypatch: pytest.MonkeyPatch) -> None:
    """Leave out the other processes, which take most of the time."""
    monkeypatch.setattr(testing, "compare_processes", lambda *_: HashSeedComparison())


@pytest.fixture
def two_processes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(replay, "HASH_SEEDS", (1, 2))


@dataclass
class Job:
    name: str
    taken_at: float = 0.0


class NoJob(Exception):
    pass


@dataclass
class Jobs:
    """A correct class that uses the log's time and randomness, a set, exceptions and logging."""

    waiting: list[Job] = field(default_factory=list)
    running: dict[str, Job] = field(default_factory=dict)

    @command
    def put(self, names: list[str]) -> int:
        logging.getLogger("jobs").info("put at %s", time.time())
        self.waiting += [Job(name) for name in sorted(set(names))]
        return len(self.waiting)

    @command
    def take(self) -> str:
        if not self.waiting:
            raise NoJob(f"nothing waits in {object()}")
        token = str(random().uuid4())
        self.running[token] = self.waiting.pop(0)
        self.running[token].taken_at = now()
        return token

    @command
    def finish(self, token: str) -> Job:
        return self.running.pop(token)

    @query
    def ages(self) -> list[float]:
        return [time.time() - job.taken_at for job in self.running.values()]


def use_jobs(jobs: Jobs, random: Random) -> None:
    if random.random() < 0.3:
        jobs.put(random.sample(WORDS, 2))
    token = jobs.take()
    assert len(jobs.ages.local()) == 1
    assert jobs.finish(token).name in WORDS


@dataclass
class ReplayedJobs(Jobs):
    __replay__ = True


@pytest.mark.ci
@pytest.mark.parametrize("cls", [Jobs, ReplayedJobs])
def test_a_correct_class_passes(cls: type[Jobs], two_processes: None) -> None:
    check(cls, use_jobs, invariant=lambda jobs: len(jobs.running) <= 1, seeds=[1], steps=30)


@pytest.mark.soak
@pytest.mark.parametrize("consensus", ["raft", "paxos"])
def test_a_correct_class_passes_with_many_seeds(consensus: str) -> None:
    check(Jobs, use_jobs, seeds=range(20), consensus=consensus)


@dataclass
class Faulty:
    """Each command has one mistake."""

    __replay__ = True

    number: int = 0
    seconds: float = 0.0
    words: list[str] = field(default_factory=list)
    groups: dict[str, list[str]] = field(default_factory=dict)

    @command
    def store_clock(self, words: list[str]) -> None:
        self.seconds = time.time()

    @command
    def return_random(self, words: list[str]) -> float:
        return global_random.random()

    @command
    def share_list(self, words: list[str]) -> None:
        self.words = self.groups["all"] = words

    @command
    def int_as_float(self, words: list[str]) -> None:
        self.seconds = len(words)

    @command
    def float_as_int(self, words: list[str]) -> None:
        self.number = len(words) / 2

    @command
    def tuple_as_list(self, words: list[str]) -> None:
        self.words = tuple(words)

    @command
    def add_attribute(self, words: list[str]) -> None:
        self.cache = words

    @command
    def return_wrong_type(self, words: list[str]) -> int:
        return words[0]

    @command
    def use_hash(self, words: list[str]) -> int:
        return hash(words[0]) % 10

    @command
    def use_set_order(self, words: list[str]) -> None:
        self.words = list(set(words))

    @command
    def compare_clock(self, words: list[str]) -> None:
        self.number += clock() > now() + 10**8

    @command
    def store_year(self, words: list[str]) -> None:
        self.number = datetime.now(UTC).year

    @command
    def raise_late(self, words: list[str]) -> None:
        self.number += 1
        if self.number % 2:
            raise ValueError("odd")

    @command
    def raise_always(self, words: list[str]) -> None:
        raise KeyError(words[0])

    @query
    def count(self, words: list[str]) -> int:
        self.number += 1
        return self.number


def calling(*names: str) -> Callable[[Any, Random], object]:
    return lambda handle, random: [getattr(handle, it)(random.sample(WORDS, 4)) for it in names]


def failure(cls: type, step: Callable[[Any, Random], object], **options: Any) -> str:
    with pytest.raises(CheckFailed, match=r"(?s)fails with seed 7: .*pass seeds=\[7\]") as caught:
        check(cls, step, **QUICK, **options)
    return str(caught.value)


@pytest.mark.parametrize(
    ("method", "place", "remedy"),
    [
        ("store_clock", "the field `seconds`", "Call now()"),
        ("return_random", "the result of", "Call random()"),
        ("share_list", "Faulty.groups", "copy a value"),
        ("int_as_float", "Faulty.seconds", "annotated types"),
        ("float_as_int", "Faulty.number", "annotated types"),
        ("tuple_as_list", "Faulty.words", "annotated types"),
        ("add_attribute", "cache", "declare every attribute"),
        ("return_wrong_type", "its result", "correct the method or its annotation"),
    ],
)
def test_a_mistake_is_found(method: str, place: str, remedy: str) -> None:
    text = failure(Faulty, calling(method))
    assert f"Faulty.{method}([" in text
    assert place in text
    assert remedy in text


@pytest.mark.soak
@pytest.mark.ci("use_hash-the result of-zlib.crc32")
@pytest.mark.parametrize(
    ("method", "place", "remedy"),
    [
        ("use_hash", "the result of", "zlib.crc32"),
        ("use_set_order", "the field `words`", "sorted(items)"),
        ("compare_clock", "the field `number`", "Call now()"),
        ("store_year", "the field `number`", "Call now()"),
    ],
)
def test_another_process_finds_a_mistake(
    method: str, place: str, remedy: str, two_processes: None
) -> None:
    text = failure(Faulty, calling(method))
    assert f"two processes disagree on {place}" in text
    assert f"Faulty.{method}([" in text
    assert remedy in text


@dataclass
class NotReplayed(Faulty):
    __replay__ = False

    @command
    def bypass(self, words: list[str]) -> None:
        if self.groups:
            dict.__getitem__(self.groups, "all").extend(words)
        else:
            self.groups["all"] = []


@pytest.mark.ci
def test_without_replay_only_a_value_that_would_be_lost_is_a_mistake() -> None:
    harmless = calling("store_clock", "return_random", "use_set_order", "int_as_float")
    check(NotReplayed, harmless, **QUICK)
    assert "changes the field `number`" in failure(NotReplayed, calling("count"))
    assert "NotReplayed.groups['all'] is the same list" in failure(
        NotReplayed, calling("share_list")
    )
    sizes = []
    grown: Any = lambda it: sizes.append(len(it.groups.get("all", ())))  # noqa: E731
    check(NotReplayed, calling("bypass"), invariant=grown, **QUICK)
    assert max(sizes)


def test_a_query_that_writes_is_found() -> None:
    text = failure(Faulty, calling("count", "raise_late", "count"))
    assert "the query Faulty.count([" in text
    assert "changes the field `number`" in text
    assert "@command" in text


def test_a_query_that_no_step_calls_is_checked() -> None:
    @dataclass
    class Sorting(ReplayedJobs):
        @query
        def first(self) -> str:
            self.waiting.reverse()
            return self.waiting[0].name

    text = failure(Sorting, lambda jobs, _: jobs.put(["a", "b"]))
    assert "the query Sorting.first() changes the field `waiting`" in text


def test_state_that_a_snapshot_omits_is_found() -> None:
    class Forgetful:
        __replay__ = True
        total = calls = 0

        def snapshot(self) -> int:
            return self.total

        def restore(self, total: int) -> None:
            self.total = total

        @command
        def add(self) -> None:
            self.calls += 1
            self.total += self.calls

    text = failure(Forgetful, lambda it, _: it.add())
    assert "the value of snapshot() after Forgetful.add()" in text
    assert "Make restore() bring back" in text


@pytest.mark.parametrize("consensus", ["raft", "paxos"])
def test_a_broken_invariant_is_found(consensus: str) -> None:
    text = failure(
        Jobs,
        lambda jobs, _: jobs.put(["a"]),
        invariant=lambda jobs: len(jobs.waiting) < 3,
        consensus=consensus,
    )
    assert "after Jobs.put(['a']), the invariant returns False for Jobs(" in text


def test_a_step_cannot_hide_a_finding_or_its_own_error() -> None:
    def swallow(handle: Faulty, random: Random) -> None:
        try:
            handle.int_as_float([])
        except Exception:
            return

    assert "Faulty.seconds" in failure(Faulty, swallow)
    assert "step 1 raises ZeroDivisionError" in failure(Jobs, lambda jobs, _: 1 / jobs.put([]))
    assert "ArgumentError" in failure(Jobs, lambda jobs, _: jobs.put(5))


def test_warnings(one_process: None) -> None:
    with pytest.warns(
        CheckWarning, match=r"seed 7, Faulty.raise_late.* changed the field `number`"
    ):
        check(Faulty, calling("raise_late"), **QUICK)
    with pytest.warns(CheckWarning, match="every command of Faulty raised"):
        check(Faulty, calling("raise_always"), **QUICK)


def test_a_class_that_cannot_be_sent_gives_a_warning() -> None:
    lock = threading.Lock()

    @dataclass
    class Locking:
        __replay__ = True

        @command
        def touch(self) -> bool:
            return lock.locked()

    with pytest.warns(CheckWarning, match=r"not checked for hash\(\).*cannot be pickled"):
        check(Locking, lambda it, _: it.touch(), **QUICK)


def test_steps_without_commands_fail() -> None:
    with pytest.raises(CheckFailed, match="called no command"):
        check(Jobs, lambda jobs, _: jobs.ages(), **QUICK)


@pytest.mark.parametrize(
    "options",
    [{"seeds": []}, {"seeds": 5}, {"steps": 0}, {"consensus": "zab"}, {"invariant": "x"}],
    ids=str,
)
def test_invalid_arguments_are_refused(options: dict[str, Any]) -> None:
    with pytest.raises((SettingError, SettingTypeError), match=f"{next(iter(options))}"):
        check(Jobs, use_jobs, **options)


SCRIPT = """
from __future__ import annotations
import enum
from dataclasses import dataclass, field
from ringleader.replicated import command
from ringleader.replicated.testing import check

class Color(enum.Enum):
    RED = "red"

@dataclass
class Tag:
    text: str
    color: Color | None = None

Tags = list[Tag]

@dataclass
class Board:
    __replay__ = True
    tags: Tags = field(default_factory=list)

    @command
    def pin(self, tag: Tag) -> int:
        self.tags.append(tag)
        return hash(tag.text)

print("the script runs")
check(Board, lambda board, random: board.pin(Tag("a", Color.RED)), seeds=[3], steps=3)
"""


@pytest.mark.soak
def test_a_class_of_a_script_is_sent_to_other_processes(tmp_path: Path) -> None:
    (tmp_path / "script.py").write_text(SCRIPT, "utf-8")
    done = subprocess.run(
        [sys.executable, str(tmp_path / "script.py")],
        capture_output=True,
        encoding="utf-8",
        check=False,
    )
    assert done.stdout == "the script runs\n"
    assert "seed 3: two processes disagree on the result of Board.pin(" in done.stderr


TEST_MODULE = """
from dataclasses import dataclass
import pytest
from ringleader.replicated import command

pytest_plugins = ["ringleader.replicated.fixtures"]

@dataclass
class Counter:
    total: int = 0

    @command
    def add(self, number: int) -> int:
        self.total += number
        return self.total

@pytest.mark.parametrize("consensus", ["raft", "paxos"])
def test_failover(start_members, consensus):
    a, b, c = start_members(Counter, consensus=consensus)
    assert a.get().add(5) == 5
    a.stop()
    assert (b.get().add(1), c.get().add(1)) == (6, 7)
"""


@pytest.mark.soak
def test_the_fixture_starts_three_members_and_cleans_up(tmp_path: Path) -> None:
    (tmp_path / "test_counter.py").write_text(TEST_MODULE, "utf-8")
    (temporary := tmp_path / "temporary").mkdir()
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "-W", "error"],
        cwd=tmp_path,
        env={**os.environ, "TMPDIR": str(temporary), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        capture_output=True,
        encoding="utf-8",
        check=False,
    )
    assert "2 passed" in done.stdout, done.stdout + done.stderr
    assert not [*temporary.glob("ringleader-*")]
