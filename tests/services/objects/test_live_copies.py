"""No change of a live copy is missed, and a mistake changes nothing.

The reference is a plain instance, which knows nothing of rows, pages or tracking.
"""

import bisect
import contextlib
import copy
import dataclasses
import functools
import gc
import heapq
import json
import operator
import pickle
import time
import weakref
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable
from dataclasses import dataclass, field
from decimal import Decimal
from functools import cached_property
from random import Random
from typing import Any

import msgspec
import pydantic_core
import pytest
from support.scale import seeds

from ringleader import kernels
from ringleader.errors import StateError
from ringleader.services.objects import copies, differences, fields, jobs, kept, keys, pages
from ringleader.services.objects.codec import Saving
from ringleader.services.objects.containers import Table
from ringleader.services.objects.copies import LiveCopy
from ringleader.services.objects.decorators import command, query
from ringleader.services.objects.models import Model
from ringleader.services.objects.rows import ObjectRows, RowEdits, RowView, changed
from ringleader.services.objects.values import encode

#: What `State.run` and `State.look` do.
STEPS: list[Callable[[Any], Any]] = []


@dataclass(order=True)
class Job:
    rank: int
    notes: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class Point:
    x: int
    y: int = 0


@dataclass
class Inner:
    counts: dict[int, int] = field(default_factory=dict)
    seen: set[int] = field(default_factory=set)
    line: deque[Job] = field(default_factory=deque)


@dataclass
class State:
    name: str = ""
    share: float = 0.0
    counts: dict[int, int] = field(default_factory=lambda: {0: 1})
    jobs: dict[int, Job] = field(default_factory=dict)
    groups: defaultdict[int, list[int]] = field(default_factory=lambda: defaultdict(list))
    prices: dict[Decimal, int] = field(default_factory=dict)
    numbers: list[int] = field(default_factory=lambda: [1, 2])
    heap: list[Job] = field(default_factory=list)
    recent: deque[int] = field(default_factory=lambda: deque(maxlen=9))
    seen: set[int] = field(default_factory=set)
    rates: set[Decimal] = field(default_factory=set)
    tally: Counter[int] = field(default_factory=Counter)
    loose: dict[str, Any] = field(default_factory=dict)
    used: OrderedDict[int, Job] = field(default_factory=OrderedDict)
    line: deque[Job] = field(default_factory=deque)
    inner: Inner = field(default_factory=Inner)
    nested: dict[int, dict[int, Inner]] = field(default_factory=dict)
    points: list[Point] = field(default_factory=list)
    places: dict[Point, Point] = field(default_factory=dict)

    @cached_property
    def total(self) -> int:
        return sum(self.numbers)

    @command
    def run(self) -> None:
        STEPS[-1](self)

    @command(atomic=True)
    def attempt(self) -> None:
        STEPS[-1](self)

    @command(atomic=False)
    def persist(self) -> None:
        STEPS[-1](self)

    @command
    def number(self) -> int:
        return STEPS[-1](self)  # type: ignore[no-any-return]

    @query
    def look(self) -> str:
        return str(STEPS[-1](self))

    @query
    def all_counts(self) -> dict[int, int]:
        return self.counts


MODEL = Model(State, "")


class Stored:
    """One object's rows, on which calls run as they do on a leader."""

    def __init__(self, model: Model = MODEL) -> None:
        self.model = model
        self.rows: ObjectRows | None = None
        self.edits: RowEdits | None = None

    def copy(self) -> LiveCopy:
        view = None if self.rows is None else RowView(self.rows)
        return LiveCopy(self.model, "", view)

    def call(self, name: str, *args: Any) -> Any:
        method = self.model.methods[name]
        result, self.edits = self.copy().call(method, method.pack(args, {}))
        if self.edits is not None:
            self.rows = changed(self.rows, ("", "", False, self.edits))
            if RowView(self.rows or {}).is_large:
                changed(self.rows, ("", "", False, self.copy().indexes()))
        return method.unpack(result)

    def do(self, step: Callable[[Any], Any], name: str = "run") -> Any:
        STEPS[:] = [step]
        return self.call(name)

    def is_refused(self, step: Callable[[Any], Any]) -> bool:
        """Run a step as a query, and return whether that counts as a change."""
        try:
            self.do(step, "look")
        except StateError as error:
            if "mark it with @command" not in str(error):
                raise
            return True
        return False

    def loaded(self) -> Any:
        return self.copy().instance()

    def written_bytes(self) -> int:
        return sum(len(data or b"") for data in (self.edits or {}).values())


def text(value: Any) -> Any:
    """Show a value with the order of its dicts, and with its sets sorted."""
    if isinstance(value, State | Inner):
        return {name: text(it) for name, it in vars(value).items()}
    if isinstance(value, dict):
        return type(value).__name__, [(repr(key), text(it)) for key, it in value.items()]
    return repr(sorted(value) if type(value) is set else value)


def inner(state: State, n: int) -> Inner:
    return state.inner if n % 2 else state.nested.setdefault(n % 3, {}).setdefault(n % 7, Inner())


def move_inner(state: State, n: int) -> None:
    """Swap containers between two records, and between a record and the fields."""
    one, other = inner(state, n), inner(state, n + 1)
    one.counts, other.counts = other.counts, one.counts
    one.seen, state.seen = state.seen, one.seen
    if n % 5 == 0:
        one.line, state.line = state.line, one.line


def rerank(state: State, n: int) -> None:
    """Change the first job of the heap, which often comes back to the same place."""
    if state.heap:
        job = heapq.heappop(state.heap)
        job.notes = [str(n)]
        heapq.heappush(state.heap, job)


def swap_and_change(state: State, n: int) -> None:
    if len(state.heap) > 1:
        state.heap[0], state.heap[-1] = state.heap[-1], state.heap[0]
        state.heap[-1].rank = n


def note(jobs: Any, n: int) -> None:
    for job in list(jobs)[n % 3 :: 5]:
        job.notes[:] = [str(n)] * (n % 4)


CHANGES: list[Callable[[State, int], Any]] = [
    lambda s, n: setattr(s, "name", str(n)),
    lambda s, n: s.counts.__setitem__(n, n % 7),
    lambda s, n: s.counts.update(dict.fromkeys(range(n, n + 9), n)),
    lambda s, n: s.counts.__ior__({n: 3}),
    lambda s, n: s.counts.pop(n, None),
    lambda s, n: s.counts and s.counts.popitem(),
    lambda s, n: s.counts.__setitem__(n, s.counts.pop(n, 0)),
    lambda s, n: s.counts.setdefault(n, 5),
    lambda s, n: n < 3 and s.counts.clear(),
    lambda s, n: setattr(s, "counts", dict(sorted(s.counts.items()))),
    lambda s, n: setattr(s, "counts", {k: v for k, v in s.counts.items() if k % 9 != n % 9}),
    lambda s, n: setattr(s, "counts", s.counts | {n: 1}),
    lambda s, n: s.jobs.__setitem__(n, Job(n)),
    lambda s, n: s.jobs.update((key, Job(key)) for key in range(n, n + 4)),
    lambda s, n: n in s.jobs and s.jobs.__delitem__(n),
    lambda s, n: n in s.jobs and s.jobs[n].notes.append("x" * n),
    lambda s, n: s.jobs.get(n, Job(0)).notes.append("got"),
    lambda s, n: s.jobs.setdefault(n, Job(n)).notes.append("set"),
    lambda s, n: note(s.jobs.values(), n),
    lambda s, n: note(reversed(s.jobs.values()), n),
    lambda s, n: note((job for _, job in s.jobs.items()), n),
    lambda s, n: note((job for _, job in reversed(s.jobs.items())), n),
    lambda s, n: note(dict(s.jobs).values(), n),
    lambda s, n: note({**s.jobs}.values(), n),
    lambda s, n: note(s.jobs.copy().values(), n),
    lambda s, n: note(copy.copy(s.jobs).values(), n),
    lambda s, n: note((s.jobs | {}).values(), n),
    lambda s, n: note(({} | s.jobs).values(), n),
    lambda s, n: note(s.jobs.keys().mapping.values(), n),
    lambda s, n: n in s.jobs and heapq.heappush(s.heap, s.jobs.pop(n)),
    lambda s, n: s.groups[n % 9].append(n),
    lambda s, n: [it.append(n) for it in (s.groups | {}).values() if len(it) < 3],
    lambda s, n: [it.clear() for it in s.groups.copy().values() if len(it) > 4],
    lambda s, n: s.groups.pop(n % 9, None),
    lambda s, n: s.prices.__setitem__(Decimal(f"{n % 3}." + "0" * (n % 4)), n),
    lambda s, n: s.prices.pop(Decimal(n % 3), None),
    lambda s, n: setattr(s, "prices", {key + Decimal("0.00"): n for key in s.prices}),
    lambda s, n: s.rates.discard(n % 3) or s.rates.add(Decimal(f"{n % 3}." + "0" * (n % 4))),
    lambda s, n: setattr(s, "rates", {Decimal(int(rate)) for rate in s.rates}),
    lambda s, n: s.numbers.append(n),
    lambda s, n: s.numbers.extend([n] * (n % 11)),
    lambda s, n: s.numbers.__delitem__(slice(n % 5)),
    lambda s, n: s.numbers and s.numbers.pop(),
    lambda s, n: s.numbers.insert(n % 5, n),
    lambda s, n: bisect.insort(s.numbers, n),
    lambda s, n: heapq.heapify(s.numbers),
    lambda s, n: setattr(s, "numbers", s.numbers[n % 3 :][: 2 * n]),
    lambda s, n: heapq.heappush(s.heap, Job(n)),
    lambda s, n: s.heap and s.heap.pop(0),
    lambda s, n: setattr(s, "heap", sorted(s.heap)),
    lambda s, n: note(s.heap, n),
    rerank,
    swap_and_change,
    lambda s, n: s.recent.append(n),
    lambda s, n: s.recent.appendleft(n),
    lambda s, n: s.recent.rotate(n),
    lambda s, n: setattr(s, "recent", deque(s.recent, n % 12)),
    lambda s, n: s.seen.update(range(n, n + 5)),
    lambda s, n: s.seen.discard(n),
    lambda s, n: setattr(s, "seen", s.seen ^ {n}),
    lambda s, n: s.tally.update([n % 4]),
    lambda s, n: s.loose.setdefault(str(n % 3), {"a": []})["a"].append((n, None)),
    lambda s, n: s.loose.setdefault("big", {}).update({(n, at): {at} for at in range(n % 6)}),
    lambda s, n: s.counts.update((key % 50, s.counts.get(key % 50, 0) + 1) for key in [n, n, 3]),
    lambda s, n: (
        s.counts.get(float(n)),
        Decimal(n) in s.counts,
        True in s.counts,
        "a" in s.counts,
    ),
    lambda s, n: [s.counts.pop(next(iter(s.counts))) for _ in range(min(3, len(s.counts)))],
    lambda s, n: (sum(s.counts.values()), list(reversed(s.counts)), s.counts == dict(s.counts)),
    lambda s, n: note(msgspec.convert(s.jobs, dict[int, Job]).values(), n),
    lambda s, n: n < 9 and dict.update(s.jobs, {n: Job(n)}),
    lambda s, n: n < 9 and note(dict.values(s.jobs), n),
    lambda s, n: n < 9 and (json.dumps(s.counts, default=str), isinstance(s.recent, deque)),
    lambda s, n: s.tally.update(range(n, n + 3)),
    lambda s, n: s.tally.subtract({n: 2}) or s.tally[n + 1],
    lambda s, n: (s.tally.most_common(2), s.tally.total(), s.tally.__delitem__(n)),
    lambda s, n: n < 4 and s.tally.__isub__(Counter([n])) and None,
    lambda s, n: s.used.update({key: Job(key) for key in range(n, n + 3)}),
    lambda s, n: n in s.used and s.used.move_to_end(n),
    lambda s, n: [s.used.move_to_end(key, last=False) for key in (n, n + 1, n) if key in s.used],
    lambda s, n: len(s.used) > 5 and s.used.popitem(last=n % 2),
    lambda s, n: note(s.used.values(), n),
    lambda s, n: s.line.extend(map(Job, range(n % 7))),
    lambda s, n: s.line.extendleft(map(Job, range(n % 4))),
    lambda s, n: len(s.line) > 2 and (s.line.popleft(), s.line.pop()),
    lambda s, n: s.line and s.line[n % len(s.line)].notes.append("in line"),
    lambda s, n: s.line and s.line.__delitem__(n % len(s.line)),
    lambda s, n: Job(n) in s.line and s.line.remove(Job(n)),
    lambda s, n: s.line.insert(n, Job(n)) if n % 2 else s.line.reverse(),
    lambda s, n: s.line.rotate(n - 20),
    lambda s, n: n < 2 and (s.line.clear(), s.line.appendleft(Job(n)), s.seen.clear()),
    lambda s, n: (sorted({n, n + 1} - s.seen), sorted(s.seen & {n, 2}), s.seen >= {n}),
    lambda s, n: s.seen.symmetric_difference_update([n, n + 1]),
    lambda s, n: s.seen.intersection_update(range(n // 4, 99)),
    lambda s, n: inner(s, n).counts.update(dict.fromkeys(range(n, n + 6), n)),
    lambda s, n: inner(s, n).counts.pop(n + 1, None),
    lambda s, n: inner(s, n).seen.update(range(n, n + 6)),
    lambda s, n: inner(s, n).line.extendleft(map(Job, range(n % 7))),
    lambda s, n: note(inner(s, n).line, n),
    lambda s, n: s.nested.setdefault(0, {}).update({key: Inner() for key in range(10, 10 + n % 9)}),
    lambda s, n: n < 9 and s.nested.__setitem__(n % 3, s.nested.pop(n % 2, {})),
    lambda s, n: n < 4 and s.nested.get(n, {}).clear(),
    move_inner,
    lambda s, n: s.points.extend(map(Point, range(n % 5))),
    lambda s, n: s.points and object.__setattr__(s.points[n % len(s.points)], "y", n),
    lambda s, n: s.places.setdefault(Point(n % 9, n % 2), Point(n)),
    lambda s, n: object.__setattr__(s.places.get(Point(n % 9), Point(0)), "y", n),
]


@pytest.fixture
def tiny(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let a few items need many pages, blocks, buckets and tables."""
    monkeypatch.setattr(pages, "OBJECT_PAGE_ITEMS", 4)
    monkeypatch.setattr(pages, "OBJECT_PAGE_BYTES", 60)
    monkeypatch.setattr(pages, "OBJECT_BLOCK_BITS", 3)
    monkeypatch.setattr(keys, "OBJECT_BUCKET_KEYS", 3)
    monkeypatch.setattr(fields, "OBJECT_INLINE_ITEMS", 4)


@pytest.mark.ci
@pytest.mark.parametrize("seed", seeds(range(2), soak=60))
def test_each_container_behaves_as_in_plain_python(seed: int, tiny: None) -> None:
    """Both the rows and the kept values are right."""
    random, plain, stored = Random(seed), State(), Stored()
    for turn in range(200):
        steps = [(random.choice(CHANGES), random.randrange(40)) for _ in range(random.randrange(7))]
        outcomes: list[Any] = []

        def change(state: State, steps: Any = steps, outcomes: Any = outcomes) -> None:
            found = [step(state, n) for step, n in steps]
            outcomes.append(repr([it for it in found if type(it) in (tuple, list, int)]))

        if (kind := random.random()) < 0.1:
            change(after := copy.deepcopy(plain))
            before = copy.deepcopy(plain)
            for each in before, after:  # a lookup in a defaultdict is no change
                each.groups = defaultdict(list, {n: it for n, it in each.groups.items() if it})
            is_change = text(after) != text(before)
            assert stored.is_refused(change) == is_change
        elif kind < 0.15:
            with pytest.raises(StateError, match=r"State\.name is None"):
                stored.do(lambda it, change=change: (change(it), setattr(it, "name", None)))
        elif kind < 0.2:
            with pytest.raises(ZeroDivisionError):
                stored.do(lambda it, change=change: (change(it), 1 / 0), "attempt")
        else:
            change(plain)
            stored.do(change)
            assert outcomes[0] == outcomes[-1]
        assert text(stored.loaded()) == text(plain)
        assert turn % 3 or stored.do(text, "look") == str(text(plain))
    stored.do(lambda it: it.__init__())
    assert not [row for row in stored.rows or () if row[0].startswith("@") and row[0] != "@"]
    assert len(stored.rows or ()) < 4 * len(MODEL.fields)


@dataclass
class Urgent(Job):
    reason: str = ""


def share(state: State) -> None:
    state.heap.append(state.jobs[1])


def spoil(value: Any) -> Callable[[State], None]:
    return lambda state: state.loose.update(x=value)


@pytest.mark.parametrize(
    ("step", "message"),
    [
        (lambda s: setattr(s, "name", None), r"State\.name is None, but its annotation says str"),
        (lambda s: s.jobs[1].notes.append(5), r"State\.jobs\[1\]\.notes\[0\] is of the type int"),
        (lambda s: s.counts.update({"1": 1}), r"State\.counts\['1'\] is of the type str"),
        (lambda s: s.numbers.__setitem__(0, 1.0), r"State\.numbers\[0\] is of the type float"),
        (lambda s: s.numbers.__setitem__(0, True), r"State\.numbers\[0\] is of the type bool"),
        (lambda s: s.seen.add("1"), r"State\.seen\['1'\]"),
        (lambda s: setattr(s, "name", "\ud800"), r"State\.name cannot be saved"),
        (lambda s: setattr(s, "numbers", None), r"State\.numbers is None"),
        (lambda s: setattr(s, "counts", defaultdict(int)), "type defaultdict"),
        (lambda s: setattr(s.groups, "default_factory", lambda: [1]), "default_factory"),
        (lambda s: s.prices.update({Decimal("NaN"): 1}), "not equal to a copy"),
        (share, r"State\.heap\[0\] is the same Job as another part"),
        (lambda s: s.groups.update({1: s.numbers}), r"State\.numbers is the same list"),
        (lambda s: s.heap.append(Urgent(1)), "of the type Urgent"),
        (lambda s: setattr(s, "cache", 1), r"State\.cache is not a field"),
        (lambda s: setattr(s.jobs[1], "cache", 1), r"jobs\[1\]\.cache is not a field of Job"),
        (lambda s: delattr(s, "jobs"), "cannot be read"),
        (spoil(Job(1)), "`Any` does not cover"),
        (spoil(json.loads("[" * 60 + "]" * 60)), "nested more than"),
        (lambda s: s.loose.update(x=s.loose), "is the same dict"),
    ],
)
def test_a_mistake_names_its_field_and_changes_nothing(step: Any, message: str) -> None:
    stored = Stored()
    stored.do(lambda it: it.jobs.update({1: Job(1)}))
    before, rows = text(stored.loaded()), dict(stored.rows or {})
    with pytest.raises(StateError, match=rf"State\.run changed nothing: .*{message}"):
        stored.do(lambda it: (it.recent.append(1), it.counts.update({5: 5}), step(it)))
    stored.do(lambda it: None)
    assert (text(stored.loaded()), stored.rows) == (before, rows)


def test_a_wrong_result_or_too_large_a_change_is_undone(monkeypatch: pytest.MonkeyPatch) -> None:
    stored = Stored()
    with pytest.raises(StateError, match="its result does not have the annotated type"):
        stored.do(lambda it: it.numbers.append(3), "number")
    monkeypatch.setattr(copies, "OBJECT_CHANGE_BYTES_MAX", 1000)
    with pytest.raises(StateError, match=r"State\.numbers changes by more than 1000 bytes"):
        stored.do(lambda it: it.numbers.extend(range(1000)))
    assert (stored.rows, stored.do(lambda it: it.numbers, "look")) == (None, "[1, 2]")


@pytest.mark.parametrize(("name", "expected"), [("run", None), ("persist", [1, 2, 3])])
def test_an_exception_undoes_all_unless_asked_and_alone_makes_no_object(
    name: str, expected: Any
) -> None:
    stored = Stored()
    with pytest.raises(KeyError):
        stored.do(lambda it: it.jobs[1], name)
    assert stored.rows is None
    with pytest.raises(KeyError):
        stored.do(lambda it: it.numbers.append(3) or it.jobs[1], name)
    assert (stored.rows and stored.loaded().numbers) == expected


@pytest.mark.parametrize("count", [0, 200])
@pytest.mark.parametrize(
    ("step", "is_change"),
    [
        (lambda it: setattr(it, "name", it.name + "x"), True),
        (lambda it: setattr(it, "name", "x"), True),
        (lambda it: setattr(it, "name", None), True),
        (lambda it: delattr(it, "share"), True),
        (lambda it: it.numbers.pop(), True),
        (lambda it: it.numbers.append(object()), True),
        (lambda it: it.counts.update({0: -1}), True),
        (lambda it: it.inner.line.append(Job(1)), True),
        (lambda it: [job.notes.append("x") for job in it.jobs.values()] or it.seen.add(-1), True),
        (lambda it: it.groups[-7].append(1), True),
        (lambda it: it.groups[0].append(1), True),
        (lambda it: setattr(it, "name", it.name), False),
        (lambda it: setattr(it, "jobs", copy.deepcopy(it.jobs)), False),
        (lambda it: (it.numbers.append(1), it.numbers.pop()), False),
        (lambda it: (it.groups[-7], it.tally[-7], it.total), False),
        (lambda it: sorted(it.jobs.values(), key=repr), False),
        (vars, False),
    ],
)
def test_a_query_that_changes_a_field_is_refused(step: Any, is_change: bool, count: int) -> None:
    stored = Stored()
    if count:
        stored.do(lambda it: fill(it, count))
    before = text(stored.loaded())
    assert [stored.is_refused(step) for _ in range(2)] == [is_change] * 2
    assert stored.do(text, "look") == str(before)


@dataclass
class Account:
    logins: int = 0
    hits: defaultdict[str, int] = field(default_factory=lambda: defaultdict(int))
    history: Table[int, list[int]] = field(default_factory=Table)


@dataclass
class Site:
    own: Account = field(default_factory=Account)
    accounts: Table[int, Account] = field(default_factory=Table)
    views: defaultdict[int, defaultdict[int, int]] = field(
        default_factory=lambda: defaultdict(lambda: defaultdict(int))
    )

    @command
    def run(self) -> None:
        STEPS[-1](self)

    @query
    def look(self) -> str:
        return str(STEPS[-1](self))


@pytest.mark.parametrize("count", [1, 300])
@pytest.mark.parametrize(
    ("step", "is_change"),
    [
        ("it.own.logins += 1", True),
        ("it.own.hits['new'] += 1", True),
        ("it.own.history[0].append(1)", True),
        ("it.own.history = Table()", True),
        ("it.accounts[0].logins += 1", True),
        ("it.accounts[0].hits['0'] += 1", True),
        ("it.accounts[0].history[-1] = []", True),
        ("it.views[0][-1] += 1", True),
        ("it.views[-1][-1] += 1", True),
        ("del it.views[0]", True),
        ("it.own.hits['new'], it.own.history[0], it.own.logins", False),
        ("it.accounts[0].hits['new'], it.accounts[0].history[0]", False),
        ("it.views[0][-1], it.views[-1][-1]", False),
    ],
)
def test_a_query_changes_nothing_in_or_beside_a_defaultdict_or_a_table(step, is_change, count):
    def fill(site):
        site.accounts[0] = Account()
        for n in range(count):
            site.views[n][n] = site.views[0][n] = 1
            for each in site.own, site.accounts[0]:
                each.hits[str(n)], each.history[n] = 1, [n]

    (stored := Stored(Model(Site, ""))).do(fill)
    refused = [stored.is_refused(lambda it: exec(step, globals(), {"it": it})) for _ in range(2)]
    assert refused == [is_change] * 2


@pytest.mark.parametrize("key", ["7", "missing"])
def test_a_query_compares_no_item_of_a_long_dict_in_a_table(key, monkeypatch):
    hits = defaultdict(int, dict.fromkeys(map(str, range(2000)), 1))
    (stored := Stored(Model(Site, ""))).do(lambda it: it.accounts.update({0: Account(0, hits)}))
    sizes = []
    monkeypatch.setattr(differences, "encode", lambda it: sizes.append(encode(it)) or sizes[-1])
    assert not stored.is_refused(lambda it: it.accounts[0].hits[key])
    assert 0 < sum(map(len, sizes)) < 200


@pytest.mark.parametrize("count", [1, 2])
def test_a_query_may_replace_a_long_dict_in_a_table_only_by_an_equal_one(count):
    def hits(count):
        return defaultdict(int, dict.fromkeys(map(str, range(2000)), count))

    (stored := Stored(Model(Site, ""))).do(lambda it: it.accounts.update({0: Account(0, hits(1))}))
    assert stored.is_refused(lambda it: setattr(it.accounts[0], "hits", hits(count))) == (count > 1)


def test_a_reference_that_outlives_its_command_changes_nothing() -> None:
    stored, job, numbers = Stored(), Job(1), [7]
    held: list[Job] = []
    stored.do(lambda it: (it.jobs.update({1: job}), setattr(it, "numbers", numbers)))
    stored.do(lambda it: held.append(it.jobs[1]))
    stored.do(lambda it: (job.notes.append("a"), held[0].notes.append("b"), numbers.append(8)))
    assert (stored.loaded().jobs, stored.loaded().numbers) == ({1: Job(1)}, [7])


def test_a_value_becomes_at_once_what_every_member_loads() -> None:
    stored = Stored()
    stored.do(lambda it: (it.total, setattr(it, "share", 1), setattr(it, "numbers", (3, 4))))
    assert stored.do(lambda it: (it.share, it.numbers, it.total), "look") == "(1.0, [3, 4], 7)"


def test_fields_may_swap_their_values() -> None:
    @dataclass(slots=True)
    class Pair:
        left: dict[int, list[int]] = field(default_factory=lambda: {1: [1]})
        right: dict[int, list[int]] = field(default_factory=dict)

        @command
        def run(self) -> None:
            self.left, self.right = self.right, self.left
            self.left.setdefault(1, []).append(2)

    stored = Stored(Model(Pair, ""))
    for _ in range(3):
        stored.call("run")
    assert stored.loaded() == Pair({1: [2, 2]}, {1: [1, 2]})


class Words:
    """Saves itself. Its `restore` consumes the list that it gets."""

    def __init__(self) -> None:
        self.text = ""

    def snapshot(self) -> list[str]:
        return self.text.split()

    def restore(self, words: list[str]) -> None:
        while words:
            self.text += words.pop(0) + " "

    @command
    def add(self, word: str | None) -> None:
        self.text = word and self.text + word  # type: ignore[assignment]

    @query
    def take(self) -> str:
        text, self.text = self.text, ""
        return text


def test_a_class_with_its_own_snapshot_has_the_same_guarantees() -> None:
    stored = Stored(Model(Words, ""))
    for word in "abc":
        stored.call("add", word)
    with pytest.raises(StateError, match="cannot be read"):
        stored.call("add", None)
    with pytest.raises(StateError, match="changes the field `text`"):
        stored.call("take")
    assert stored.loaded().text == "a b c "


class Scores:
    """Its snapshot leaves its caches out. That of a stamped one differs from every other."""

    __slots__ = ("__dict__", "rounds")

    def __init__(self) -> None:
        self.restore(({}, 1000, 0, None, 0.0))

    def snapshot(self) -> tuple[dict[str, int], int, int, str | None, float]:
        stamp = time.perf_counter() if self.stamp else 0.0
        return dict(self.points), self.rounds, self._last, self.judge, stamp

    def restore(self, state: tuple[dict[str, int], int, int, str | None, float]) -> None:
        points, self.rounds, self._last, self.judge, self.stamp = state
        self.points = defaultdict(int, points)
        self.ranking, self.is_dirty, self._best = [], True, None

    @command
    def run(self) -> None:
        STEPS[-1](self)

    @query
    def look(self) -> str:
        return str(STEPS[-1](self))


@pytest.mark.parametrize(
    ("step", "is_change"),
    [
        ("it.points['ann'], it.points['bob']", False),
        ("it.ranking, it.is_dirty, it._best, it.new = sorted(it.points), False, 'ann', 1", False),
        ("it.points['bob']; it.is_dirty = False; del it.ranking", False),
        ("it.rounds += 1; it.rounds -= 1", False),
        ("it.points = it.points.copy()", False),
        ("it.rounds += 1", True),
        ("it._last += 1", True),
        ("it.judge = 'bob'", True),
        ("it.points = {}", True),
        ("del it.points", True),
        ("it.points.pop('ann')", True),
        ("it.points['ann'] += 1", True),
        ("it.points['bob'] += 1", True),
    ],
)
def test_a_query_of_a_class_with_snapshot_may_change_only_caches(step, is_change):
    (stored := Stored(Model(Scores, ""))).do(lambda it: it.points.update(ann=1))
    assert stored.is_refused(lambda it: exec(step, globals(), {"it": it})) == is_change
    assert stored.loaded().snapshot() == ({"ann": 1}, 1000, 0, None, 0.0)


@pytest.mark.parametrize(
    ("step", "is_change"), [("it.points['bob']", False), ("it.points.pop('ann')", True)]
)
def test_a_query_is_checked_although_no_two_snapshots_are_equal(step, is_change):
    (stored := Stored(Model(Scores, ""))).do(lambda it: it.points.update(ann=1))
    stored.do(lambda it: setattr(it, "stamp", 1.0))
    assert stored.is_refused(lambda it: exec(step, globals(), {"it": it})) == is_change


def test_a_query_may_change_a_cache_while_the_second_in_the_snapshot_ends(monkeypatch):
    (stored := Stored(Model(Scores, ""))).do(lambda it: setattr(it, "stamp", 1.0))
    seconds = iter([1.0, 2.0, 2.0, 3.0])
    monkeypatch.setattr(time, "perf_counter", lambda: next(seconds, 3.0))
    assert not stored.is_refused(lambda it: setattr(it, "is_dirty", False))


class Graph:
    """It stands for a library's object, which keeps a view of itself once that was used."""

    def __init__(self) -> None:
        self.edges = defaultdict(list, a=["b"])
        self.recent, self.jobs = OrderedDict(a=1, b=2), deque([Job(1), Job(2)])
        self.seen, self.bits, self.mean = {1}, bytearray(2), float("nan")
        self.root = self

    @functools.cached_property
    def view(self) -> tuple[Graph]:
        return (self,)

    @functools.cached_property
    def tags(self) -> list[str]:
        return []

    @functools.cached_property
    def next_job(self) -> Job:
        return self.jobs.pop()


class Pickled:
    def __init__(self) -> None:
        self.graph = Graph()

    def snapshot(self) -> bytes:
        return pickle.dumps(vars(self))

    def restore(self, state: bytes) -> None:
        vars(self).update(pickle.loads(state))

    @functools.cached_property
    def size(self) -> int:
        return len(self.graph.edges)

    @functools.cached_property
    def notes(self) -> list[str]:
        return []

    @command
    def run(self) -> None:
        STEPS[-1](self)

    @query
    def look(self) -> str:
        return str(STEPS[-1](self))


@pytest.mark.parametrize(
    ("step", "is_change"),
    [
        ("it.size, it.graph.view, it.graph.edges['z']", False),
        ("it.notes, it.graph.tags", False),
        ("it.notes.append('x')", True),
        ("it.graph.tags.append('x')", True),
        ("it.graph.next_job", True),
        ("it.graph.jobs.pop()", True),
        ("it.graph.jobs[0].notes.append('x')", True),
        ("it.graph.edges['z'].append('a')", True),
        ("it.graph.edges['a'].clear()", True),
        ("it.graph.recent.move_to_end('a')", True),
        ("it.graph.seen.add(2)", True),
        ("it.graph.bits[0] = 1", True),
        ("it.graph.mean = 1.0", True),
        ("it.graph.holder = 'ann'", True),
        ("it.holder = 'ann'", True),
    ],
)
def test_a_query_may_read_a_pickled_object_but_not_change_it(step, is_change):
    (stored := Stored(Model(Pickled, ""))).do(lambda it: it.graph.seen.add(0))
    assert stored.is_refused(lambda it: exec(step, globals(), {"it": it})) == is_change


class Backlog(deque[int]):
    """Its state is in no attribute."""

    def snapshot(self) -> list[int]:
        return list(self)

    def restore(self, state: list[int]) -> None:
        self.extend(state)

    @command
    def run(self) -> None:
        STEPS[-1](self)

    @query
    def look(self) -> str:
        return str(STEPS[-1](self))


@pytest.mark.parametrize(
    ("step", "is_change"),
    [("it.first = it[0]", False), ("it.popleft()", True), ("it.first = it.popleft()", True)],
)
def test_a_query_may_not_change_the_items_of_a_container_with_snapshot(step, is_change):
    (stored := Stored(Model(Backlog, ""))).do(lambda it: it.extend([1, 2]))
    assert stored.is_refused(lambda it: exec(step, globals(), {"it": it})) == is_change
    assert stored.loaded().snapshot() == [1, 2]


class StampedBacklog(Backlog):
    """No two of its snapshots are equal."""

    def snapshot(self) -> list[int]:
        return [*self, time.perf_counter_ns()] if self else []

    def restore(self, state: list[int]) -> None:
        self.extend(state[:-1])


class Dice(Random):
    def snapshot(self) -> bytes:
        return pickle.dumps((self.getstate(), time.perf_counter_ns() if self.is_used else 0))

    def restore(self, state: bytes) -> None:
        self.setstate(pickle.loads(state)[0])
        self.is_used = bool(pickle.loads(state)[1])

    def __init__(self) -> None:
        super().__init__(1)
        self.is_used = False

    run, look = Backlog.run, Backlog.look


@pytest.mark.parametrize(
    ("cls", "begin", "step"),
    [
        (StampedBacklog, lambda it: it.extend([1, 2]), deque.popleft),
        (Dice, lambda it: setattr(it, "is_used", True), Random.random),
    ],
)
def test_the_time_in_a_snapshot_hides_no_change_of_a_base_class(cls, begin, step):
    (stored := Stored(Model(cls, ""))).do(begin)
    assert stored.is_refused(step)


class Indexed:
    """Its `restore` builds an index that refers to the values of its dict."""

    def __init__(self) -> None:
        self.restore({1: Job(7)})

    def snapshot(self) -> dict[int, Job]:
        return self.jobs

    def restore(self, jobs: dict[int, Job]) -> None:
        self.jobs, self.by_rank = jobs, {job.rank: job for job in jobs.values()}

    @command
    def note(self, text: str) -> None:
        self.by_rank[7].notes += [text] if text else []


def test_what_restore_has_built_is_renewed_after_a_command_without_changes() -> None:
    stored = Stored(Model(Indexed, ""))
    for note in ("", "a", "", "b"):
        stored.call("note", note)
    assert stored.loaded().jobs == {1: Job(7, ["a", "b"])}


@dataclass
class Twins:
    first: Job = field(default_factory=lambda: Job(1))
    second: Job = field(default_factory=lambda: Job(2))
    run, look = State.run, State.look


def test_an_undone_call_leaves_no_shared_value_behind() -> None:
    stored = Stored(Model(Twins, ""))
    with pytest.raises(StateError, match="the same list"):
        stored.do(lambda it: setattr(it.first, "notes", it.second.notes))
    stored.do(lambda it: setattr(it.second, "notes", it.first.notes), "look")
    stored.do(lambda it: it.first.notes.append("a"))
    assert stored.loaded() == Twins(Job(1, ["a"]), Job(2))


def converted(step: Any) -> Stored:
    """Return an object as the end of replay stores it, which is without indexes."""
    stored, state = Stored(), State()
    step(state)
    stored.rows = {key: row for part in MODEL.rows_of(state, Saving()) for key, row in part.items()}
    return stored


def test_the_cost_of_a_switch_counts_the_mutable_values_of_dicts() -> None:
    def cost(step: Any) -> int:
        return MODEL.compared_bytes(converted(step).rows or {})

    assert cost(lambda it: it.groups[1].extend(range(5000))) > 10_000
    assert cost(lambda it: it.counts.update(dict.fromkeys(range(5000), 0))) < 100


def fill(state: State, count: int = 1000) -> None:
    state.jobs.update({key: Job(key) for key in range(count)})
    state.counts.update(dict.fromkeys(range(count), 0))
    state.numbers += range(count)
    state.seen.update(range(count))
    state.groups.update({key: [key] for key in range(count)})
    state.tally.update(range(count))
    state.used.update({key: Job(key) for key in range(count)})
    state.line.extend(map(Job, range(count)))
    state.nested[1] = {1: Inner(dict.fromkeys(range(count), 0))}
    state.places.update({Point(key): Point(key) for key in range(count)})


def caught(use: Callable[[], Any]) -> Any:
    try:
        return use()
    except BaseException as error:
        return repr(error)


@pytest.mark.parametrize(
    "use",
    [
        lambda s: [type(it) for it in (copy.deepcopy(s.jobs), copy.copy(s.line), s.tally.copy())],
        lambda s: pickle.loads(pickle.dumps((s.groups, s.used, s.line, s.tally, s.counts))),
        lambda s: ((4, []) in s.groups.items(), Job(1) in s.jobs.values(), len(s.jobs.items())),
        lambda s: (isinstance(s.jobs, dict), isinstance(s.seen, set), f"{s.line}"),
        lambda s: json.dumps(s.groups),
        lambda s: json.dumps(s.counts, default=str),
        lambda s: caught(lambda: json.dumps(s.counts)),
        lambda s: msgspec.json.encode(s.counts),
        lambda s: caught(lambda: msgspec.json.encode(s.counts)),
        lambda s: caught(lambda: msgspec.to_builtins([s.nested[1][1].counts])),
        lambda s: caught(lambda: pydantic_core.to_json(s.tally)),
        lambda s: dataclasses.is_dataclass(s.jobs),
        lambda s: msgspec.json.encode([s.nested[1][1].counts]),
        lambda s: (dict.get(s.jobs, 5), deque.__len__(s.line), type(s.counts)()),
        lambda s: (dataclasses.asdict(Job(1, s.jobs)), [*vars(s)], s == copy.deepcopy(s)),
        lambda s: (s.__class__, type(s).__name__, type(type(s)()), dataclasses.replace(s) == s),
    ],
)
def test_a_container_is_an_ordinary_one(use: Any) -> None:
    stored, plain = Stored(), State()
    fill(plain, 70)
    stored.do(lambda it: fill(it, 70))
    assert stored.do(use, "look") == str(use(plain))
    assert stored.call("all_counts") == plain.counts


def test_a_long_scan_sees_the_changes_of_its_call_and_of_earlier_ones() -> None:
    def scan(state: State) -> Any:
        counts, found = state.counts, []
        counts[len(counts) + 1000] = 7
        for key, value in counts.items():
            found.append((key, value))
            if key + 1 in counts:
                counts[key + 1] += value % 5
        with pytest.raises(RuntimeError, match="changed size"):
            [counts.pop(key) for key in counts if key >= 150]
        return found, [*counts], [*counts.values()], sorted(state.seen)

    stored, plain = Stored(), State()
    fill(plain, 200)
    stored.do(lambda it: fill(it, 200))
    for _ in range(3):
        seen: list[Any] = []
        stored.is_refused(lambda it, seen=seen: seen.append(scan(it)))
        assert seen == [scan(plain)]
        stored.do(scan)


def test_the_keys_of_a_scan_can_be_looked_up_and_changed() -> None:
    def use(state: State) -> Any:
        counts, pairs = state.counts, iter(state.counts.items())
        found = [next(pairs) for _ in range(100)], dict(counts), counts.get(-5)
        counts[120], counts[7] = -1, -2
        return found, [*pairs], counts.pop(120), counts.get(120), counts[7], sum(counts.values())

    stored, plain = Stored(), State()
    fill(plain, 300)
    stored.do(lambda it: fill(it, 300))
    seen: list[Any] = []
    assert stored.is_refused(lambda it: seen.append(use(it)))
    assert seen == [use(copy.deepcopy(plain))]
    stored.do(use)
    use(plain)
    assert text(stored.loaded()) == text(plain)


@pytest.mark.usefixtures("tiny")
@pytest.mark.parametrize("is_finished", [True, False])
def test_a_leader_may_be_lost_between_the_batches_of_an_index(
    monkeypatch: pytest.MonkeyPatch, is_finished: bool
) -> None:
    """The next leader finishes the index, unless its class cannot load the keys."""
    monkeypatch.setattr(jobs, "OBJECT_INDEX_BATCH_BYTES", 800)
    counts = dict.fromkeys(range(300), 1)
    old = converted(lambda it: it.counts.update(counts))
    steps = [*jobs._in_steps(("", ""), old.copy().indexes())]
    assert len(steps) > 3
    for step in steps[:-1]:
        stored = Stored()
        stored.rows = dict(changed(old.rows, step) or {})
        assert stored.do(lambda it: (len(it.counts), it.counts[299]), "look") == "(300, 1)"
        if is_finished:
            changed(stored.rows, ("", "", False, stored.copy().indexes()))
            expected = counts.copy()
        else:
            stored.do(lambda it: it.counts.clear())
            expected = {}
        for first in range(1000, 1090, 9):
            more = dict.fromkeys(range(first, first + 9), 2)
            stored.do(lambda it, more=more: it.counts.update(more))
            expected |= more
        assert stored.call("all_counts") == expected
        found = stored.do(lambda it: [key for key in range(1100) if key in it.counts], "look")
        assert found == str([*expected])


def forced(record: Any) -> None:
    object.__setattr__(record, "y", -1)


@pytest.mark.ci
@pytest.mark.daily(every=2)
@pytest.mark.parametrize("count", [10, 1000])
@pytest.mark.parametrize("name", ["run", "look"])
@pytest.mark.parametrize(
    ("hold", "change"),
    [
        (lambda s: s, lambda s: (s.jobs[1].notes.append("late"), s.counts.clear())),
        (lambda s: s.jobs and s, lambda s: s.jobs[1].notes.append("late")),
        (lambda s: vars(s), lambda it: (it["line"][1].notes.append("late"), it["seen"].clear())),
        (lambda s: s.jobs, lambda it: it.pop(1).notes.append("late")),
        (lambda s: iter(s.used.values()), lambda it: next(it).notes.append("late")),
        (lambda s: s.jobs[1].notes.append, lambda append: append("late")),
        (lambda s: weakref.ref(s.jobs[1]), lambda it: (it() or Job(0)).notes.append("late")),
        (lambda s: s.tally, Counter.clear),
        (lambda s: s.inner.seen, lambda it: it.add(1)),
        (lambda s: s.nested[1][1].counts, dict.clear),
        (lambda s: s.places[Point(1)], forced),
        (lambda s: next(iter(s.places)), forced),
    ],
)
def test_what_outlives_a_call_reaches_no_later_one(
    hold: Any, change: Any, name: str, count: int
) -> None:
    stored, plain, held = Stored(), State(), []
    fill(plain, count)
    stored.do(lambda it: fill(it, count))
    stored.do(lambda it: held.append(hold(it)), name)
    stored.do(lambda it: (vars(it), change(held.pop())))
    assert (stored.edits, stored.do(text, "look")) == ({}, str(text(plain)))


@pytest.mark.ci
@pytest.mark.daily(every=7)
@pytest.mark.parametrize("count", [10, 1000])
@pytest.mark.parametrize(
    "step",
    [
        lambda s: s.heap.append(s.jobs[1]),
        lambda s: s.jobs.update({-1: s.jobs[1]}),
        lambda s: s.line.append(s.line[3]),
        lambda s: setattr(s.jobs[2], "notes", s.used[1].notes),
        lambda s: s.nested[1].update({2: s.inner}),
        lambda s: setattr(s.inner, "counts", s.nested[1][1].counts),
        lambda s: setattr(s, "seen", s.inner.seen),
    ],
)
def test_an_unchanged_value_cannot_get_a_second_place(step: Any, count: int) -> None:
    stored = Stored()
    stored.do(lambda it: fill(it, count))
    with pytest.raises(StateError, match="as another part of the object"):
        stored.do(step)


def test_a_key_that_is_changed_by_force_is_saved_as_that() -> None:
    stored = Stored()
    stored.do(lambda it: fill(it, 3))
    stored.do(lambda it: forced(next(iter(it.places))))
    assert stored.do(lambda it: [key.y for key in it.places], "look") == "[-1, 0, 0]"


def test_keys_that_a_change_of_their_class_makes_equal_become_one() -> None:
    def model(kind: type) -> Model:
        own = [("seen", set[kind], field(default_factory=set))]  # type: ignore[valid-type]
        methods = {"run": State.run, "look": State.look}
        return Model(dataclasses.make_dataclass("Numbers", own, namespace=methods), "")

    stored = Stored(model(int))
    stored.do(lambda it: it.seen.update((2**53, 2**53 + 1)))
    stored.model = model(float)
    for number in (1.0, 2.0):
        stored.do(lambda it, number=number: it.seen.add(number))
    assert stored.loaded().seen == {1.0, 2.0, 2.0**53}


def test_a_call_decodes_only_what_has_changed(monkeypatch: pytest.MonkeyPatch) -> None:
    stored, built = Stored(), []
    stored.do(lambda it: fill(it, 1000))
    stored.do(vars, "look")
    take = kept.shadows.take
    monkeypatch.setattr(
        kept.shadows, "take", lambda it, layouts: built.append(repr(it)) or take(it, layouts)
    )
    stored.do(lambda it: (it.jobs[5].notes.append("x"), it.line.popleft(), it.places[Point(7)]))
    assert stored.is_refused(lambda it: (it.jobs[6].notes.append("y"), len(it.line), it.places))
    stored.do(lambda it: len(it.jobs), "look")
    assert built == [repr([Job(5, ["x"])]), repr([Job(6)])]


@pytest.mark.skipif(kernels.PURE, reason="plain Python cannot untrack a value")
def test_a_garbage_collection_visits_none_of_the_kept_values() -> None:
    """No thread runs during a collection, so a leader with many values would lose its place."""

    def visits(count: int) -> list[int]:
        """Count the records and lists that a collection meets, after each call."""
        stored, found = Stored(Model(State, "")), []

        def look() -> None:
            gc.collect()
            own = [it for it in gc.get_objects() if id(it) not in earlier]
            found.append(sum(type(it) in (Job, Point, list) for it in own + gc.get_referents(*own)))

        stored.do(lambda it: fill(it, count))
        gc.collect()
        earlier = {id(it): it for it in gc.get_objects()}
        for step in (
            vars,
            lambda it: it.jobs.update({-1: Job(1)}),
            lambda it: [forced(point) for point in [*it.places.values()][:9]],
            lambda it: [setattr(job, "notes", job.notes) for job in it.jobs.values()],
        ):
            stored.do(step)
            look()
        return found

    assert max(map(operator.sub, visits(1000), visits(10))) < 100


@pytest.mark.skipif(kernels.PURE, reason="plain Python cannot untrack a value")
def test_a_garbage_collection_during_a_call_visits_only_the_copy_of_a_dict() -> None:
    stored = Stored(Model(State, ""))

    def holders(state: State) -> int:
        return sum(type(it) is dict for it in gc.get_referrers(state.jobs[0]))

    for count in (100, 200):
        stored.do(lambda it, count=count: it.jobs.update({n: Job(n) for n in range(count)}))
        assert stored.do(holders, "number") == 1
    stored.model.cache.clear()
    assert stored.do(holders, "number") == 1


@pytest.mark.parametrize("name", ["run", "look"])
@pytest.mark.parametrize("holder", ["jobs", "line", "used"])
def test_a_cycle_through_kept_values_is_freed(holder: str, name: str) -> None:
    stored, watched = Stored(), []

    def step(state: State) -> None:
        items = getattr(state, holder)
        items[1].notes.append(items)
        watched.extend(weakref.ref(items[at]) for at in (1, 2))

    stored.do(lambda it: fill(it, 100))
    with contextlib.suppress(StateError):
        stored.do(step, name)
    gc.collect()
    assert [it() for it in watched] == [None, None]


@pytest.mark.ci
@pytest.mark.usefixtures("tiny")
@pytest.mark.parametrize("seed", seeds(range(2), soak=30))
def test_kept_values_follow_the_rows_in_any_order(seed: int) -> None:
    """Queries read older rows than commands, batches are lost, and objects begin again."""
    random, stored, states = Random(seed), Stored(), [{}]
    for _ in range(100):
        stored.rows = (
            dict(random.choice(states[-8:] + states[:1] * (random.random() < 0.2))) or None
        )
        assert stored.do(text, "look") == str(text(stored.loaded()))
        steps = [(random.choice(CHANGES), random.randrange(40)) for _ in range(30)]
        stored.do(lambda state, steps=steps: [step(state, n) for step, n in steps] and None)
        states.append(stored.rows or {})


class CountedRows(dict[Any, Any]):
    """Counts the bytes that are read, and fails if all rows are listed."""

    bytes_read = 0

    def get(self, row: Any, default: Any = None) -> Any:
        self.bytes_read += len(data := super().get(row) or b"")
        return data or None

    __iter__ = None  # type: ignore[assignment]


@pytest.fixture(scope="module")
def large() -> ObjectRows:
    stored = Stored()
    stored.do(lambda it: fill(it, 5000))
    assert stored.written_bytes() > 500_000
    return stored.rows or {}


@pytest.mark.ci
@pytest.mark.daily(every=7)
@pytest.mark.parametrize(
    "step",
    [
        lambda s: s.jobs[500].notes.append("x"),
        lambda s: s.counts.pop(500),
        lambda s: s.counts.pop(next(iter(s.counts))),
        lambda s: s.seen.add(-1),
        lambda s: s.tally.update([7]),
        lambda s: s.used.move_to_end(700),
        lambda s: s.used.move_to_end(700, last=False),
        lambda s: s.used.popitem(last=False),
        lambda s: s.line.appendleft(s.line.pop()),
        lambda s: s.nested[1][1].counts.update({5: 5}),
        lambda s: s.nested.update({2: s.nested.pop(1)}),
        lambda s: s.places.pop(Point(5)),
        lambda s: setattr(s, "counts", {**s.counts, -1: 0}),
        lambda s: setattr(s, "counts", dict.fromkeys(range(5001), 0)),
        lambda s: s.numbers.append(s.numbers.pop(0)),
        lambda s: s.numbers.insert(0, -1),
        lambda s: setattr(s, "numbers", [1, 2, *range(5000)][9:]),
    ],
)
def test_a_small_change_of_a_large_object_writes_little(step: Any, large: Any) -> None:
    stored = Stored()
    stored.rows = dict(large)
    stored.do(step)
    assert 0 < stored.written_bytes() < 2500
    stored.do(lambda it: [job.rank for job in it.jobs.values()])
    assert stored.edits == {}


def test_a_field_that_a_call_does_not_use_is_not_read(large: ObjectRows) -> None:
    method, counted = MODEL.methods["run"], CountedRows(large)
    STEPS[:] = [lambda it: setattr(it, "name", "other")]
    assert LiveCopy(MODEL, "", RowView(counted)).call(method, method.pack((), {}))[1]
    assert counted.bytes_read < 10


class Name(str):
    __hash__ = str.__hash__

    def __eq__(self, other: object) -> bool:
        return str(self) == other


@dataclass(frozen=True)
class Tag:
    id: int
    label: str = field(default="", compare=False)


def test_a_key_with_its_own_equality_is_found() -> None:
    cls = dataclasses.make_dataclass(
        "Tagged",
        [(name, dict[kind, int], field(default_factory=dict)) for name, kind in KEYED.items()],  # type: ignore[valid-type]
        namespace={"run": State.run, "look": State.look},
    )
    stored = Stored(Model(cls, ""))
    for first in (0, 50):
        numbers = range(first, first + 50)
        stored.do(lambda it, own=numbers: it.tags.update({Tag(at, "a"): at for at in own}))
        stored.do(lambda it, own=numbers: it.names.update({str(at): at for at in own}))
    found = stored.do(lambda it: (it.tags[Tag(70)], len(it.tags), it.names[Name(7)]), "look")
    assert found == "(70, 100, 7)"


KEYED = {"tags": Tag, "names": str}
