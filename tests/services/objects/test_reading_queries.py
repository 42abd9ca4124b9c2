"""A query that only reads is spared the comparison, and no other method is taken for one."""

import enum
import functools
from collections import defaultdict, deque
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import date
from random import Random
from typing import Any, Literal

import pydantic
import pytest
from services.objects.test_live_copies import Stored

from ringleader.errors import StateError
from ringleader.services.objects import kept
from ringleader.services.objects.containers import Table
from ringleader.services.objects.decorators import command, query
from ringleader.services.objects.models import Model

HOOK: Any = None
KEPT: Any = None


class State(enum.IntEnum):
    OPEN = 1


@dataclass
class Job:
    tries: int = 0
    notes: list[str] = field(default_factory=list)
    state: State = State.OPEN
    due: date | None = None
    clear: bool = False

    def retry(self) -> int:
        self.tries += 1
        return self.tries


@dataclass(frozen=True, slots=True)
class Rule:
    limit: int


@dataclass
class Office:
    jobs: dict[int, Job] = field(default_factory=dict)
    items: list[Job] = field(default_factory=list)
    line: deque[int] = field(default_factory=deque)
    seen: set[int] = field(default_factory=set)
    rules: tuple[Rule, ...] = ()
    archive: Table[int, Job] = field(default_factory=Table)

    @command
    def put(self, key: int, tries: int) -> None:
        self.jobs[key] = Job(tries)
        self.items.append(Job(tries))
        self.line.appendleft(tries)
        self.seen.add(tries)
        self.rules = (Rule(tries), *self.rules)

    @command
    def fill(self, count: int) -> None:
        for key in range(count):
            Office.put.function(self, key, key)

    @command(atomic=True)
    def fail(self, key: int) -> None:
        self.jobs[key].tries = self.items[-1].tries = -1
        object.__setattr__(self.rules[0], "limit", -1)
        raise ValueError

    @command
    def look(self) -> int:
        return len(self.jobs)

    @query
    def tries(self, key: int) -> int:
        return self.jobs[key].tries

    @query
    def job(self, key: int) -> Job | None:
        return self.jobs.get(key) or self.archive.get(key)

    @query
    def newest(self, key: int) -> tuple[int, int, int, bool]:
        if key < 0:
            raise KeyError(f"there is no job {key}")
        return self.items[-1].tries, self.line[0], self.rules[0].limit, key in self.seen

    # --- each of these could change a value, or keep it ---

    @query
    def stores(self, key: int) -> None:
        self.jobs[key].tries = -1

    @query
    def replaces(self, key: int) -> None:
        self.jobs[key] = self.items[0]

    @query
    def deletes(self, key: int) -> None:
        del self.jobs[key]

    @query
    def adds_in_place(self, key: int) -> None:
        notes = self.jobs[key].notes
        notes += ["more"]

    @query
    def pops(self, key: int) -> None:
        self.jobs.pop(key)

    @query
    def calls_what_is_named_like_a_field(self, key: int) -> None:
        self.jobs.clear()

    @query
    def calls_a_record(self, key: int) -> int:
        return self.jobs[key].retry()

    @query
    def calls_itself(self, key: int) -> None:
        me = self
        me.tries(key)

    @query
    def forces(self, key: int) -> None:
        object.__setattr__(self.rules[0], "limit", -1)

    @query
    def keeps(self, key: int) -> None:
        global KEPT
        KEPT = self.jobs[key]

    @query
    def uses_a_variable(self, key: int) -> None:
        if HOOK:
            HOOK(self.jobs)


def readers(cls: type) -> set[str]:
    model = Model(cls, "")
    return {name for name, it in model.methods.items() if it.fingerprint in model.readers}


def test_only_queries_that_can_change_and_keep_nothing_pass() -> None:
    assert readers(Office) == {"tries", "job", "newest"}


@dataclass
class Counting:
    other: int = 0

    @property
    def tries(self) -> int:
        self.other += 1
        return self.other


@dataclass
class Comparing:
    def __eq__(self, other: Any) -> bool:
        return bool(other.retry())


@dataclass
class Dispatching:
    @functools.singledispatchmethod
    def __getitem__(self, job: Any) -> Any:
        return job.retry()


class Deferred(pydantic.BaseModel, defer_build=True):
    name: str = ""


class Handler(enum.Enum):
    RETRY = (Job.retry,)


class Greedy(enum.Enum):
    ONE = 1

    def get(self, job: Job) -> int:
        return job.retry()


@pytest.mark.parametrize("place", ["field", "parameter"])
@pytest.mark.parametrize(
    "kind",
    [
        *(int, Counting, Comparing, Dispatching, Deferred),
        *(Handler, Greedy, Literal[Greedy.ONE], defaultdict),
    ],
    ids=lambda it: it.__name__,
)
def test_a_class_that_could_run_its_own_code_rules_a_query_out(kind: Any, place: str) -> None:
    def look(self: Any, key: int, more: Any) -> int:
        return self.jobs.get(key).tries

    other = (defaultdict[int, int] if kind is defaultdict else kind) | None
    look.__annotations__ = {"key": int, "more": other if place == "parameter" else int}
    look.__annotations__["return"] = int
    annotations = {"jobs": dict[int, Job], "more": other if place == "field" else int | None}
    namespace = {"jobs": field(default_factory=dict), "more": None, "look": query(look)}
    namespace |= {"fill": Office.fill, "__annotations__": annotations}
    cls = dataclass(type("Shop", (), namespace))
    assert readers(cls) == ({"look"} if kind is int else set())


@pytest.mark.parametrize("count", [10, 1000])
def test_such_a_query_compares_nothing(count: int, monkeypatch: pytest.MonkeyPatch) -> None:
    (stored := Stored(Model(Office, ""))).call("fill", count)
    last = stored.call("newest", 0)[0]
    assert stored.call("tries", 7) == 7
    monkeypatch.setattr(kept, "shadows", None)
    assert stored.call("tries", 8) == 8
    assert stored.call("job", 9) == Job(9)
    assert stored.call("newest", 3) == (last, last, last, True)
    with pytest.raises(KeyError):
        stored.call("tries", -1)


@pytest.mark.ci
@pytest.mark.parametrize("count", [10, 100])
def test_it_sees_its_own_rows_whatever_other_calls_have_done(
    count: int,
) -> None:
    """The objects share one cache, as the committed rows and those of a leader's batch do."""
    model, draw = Model(Office, ""), Random(count)
    objects = [(Stored(model), Office()) for _ in range(2)]
    for stored, plain in objects:
        stored.call("fill", count)
        Office.fill.function(plain, count)
    others = sorted(model.methods.keys() - readers(Office) - {"put", "fill", "fail", "look"})
    stored, plain = objects[0]
    for step in range(150):
        key, choice = draw.randrange(count), draw.random()
        if choice < 0.2:
            stored, plain = draw.choice(objects)
        elif choice < 0.5:
            stored.call("put", key, step)
            Office.put.function(plain, key, step)
        elif choice < 0.6:
            with pytest.raises(ValueError, match=r"^$"):
                stored.call("fail", key)
        else:
            with suppress(StateError):  # some of these queries change the object
                stored.call(draw.choice(others), key)
            if KEPT:
                KEPT.tries = -1
        for name in 2 * ("tries", "job", "newest"):
            assert stored.call(name, key) == getattr(Office, name).function(plain, key)


def test_a_value_that_a_query_reads_is_lent_to_no_command() -> None:
    (stored := Stored(Model(Office, ""))).call("fill", 100)
    stored.call("tries", 0)
    method, seen = stored.model.methods["job"], []
    encode = method.encode_result

    def encode_after_a_command(job: Job) -> bytes:
        with pytest.raises(ValueError, match=r"^$"):
            stored.call("fail", 5)
        seen.append(job.tries)
        return encode(job)

    method.encode_result = encode_after_a_command
    assert (stored.call("job", 5), seen) == (Job(5), [5])
