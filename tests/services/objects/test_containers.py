"""`Table`, `TableSet` and `TableQueue` behave the same at every size, in an object or not."""

import copy
import operator
import pickle
import unittest
from collections import Counter, OrderedDict, defaultdict, deque
from dataclasses import dataclass, field, make_dataclass
from random import Random
from typing import Any

import pytest
from services.objects.test_live_copies import (
    STEPS,
    CountedRows,
    Job,
    Point,
    State,
    Stored,
    tiny,  # noqa: F401
)
from support.scale import seeds

from ringleader.errors import SchemaError, StateError
from ringleader.replicated import Table, TableQueue, TableSet, query
from ringleader.services.objects import fields
from ringleader.services.objects.cache import Cache, Loan
from ringleader.services.objects.codec import Misfit, codec_of
from ringleader.services.objects.containers import ordinary
from ringleader.services.objects.copies import LiveCopy
from ringleader.services.objects.fields import Fields, slot_of
from ringleader.services.objects.models import Catalog, Model
from ringleader.services.objects.rows import RowView


@dataclass
class Room:
    guests: TableSet[int] = field(default_factory=TableSet)
    notes: list[int] = field(default_factory=list)


@dataclass
class Large:
    jobs: Table[int, Job] = field(default_factory=Table)
    places: Table[Point, tuple[int, int]] = field(default_factory=Table)
    seen: TableSet[int] = field(default_factory=TableSet)
    line: TableQueue[Job] = field(default_factory=TableQueue)
    recent: TableQueue[int] = field(default_factory=lambda: TableQueue(maxlen=9))
    rooms: dict[int, Room] = field(default_factory=dict)
    groups: Table[int, dict[int, list[int]]] = field(default_factory=Table)
    run, attempt, look = State.run, State.attempt, State.look

    @query
    def everything(self) -> tuple[Table[int, Job], set[int], deque[int]]:
        return self.jobs, self.seen, self.recent  # type: ignore[return-value]

    @query
    def numbers(self) -> list[int]:
        return self.recent  # type: ignore[return-value]


MODEL = Model(Large, "")


def room(large: Large, n: int) -> Room:
    return large.rooms.setdefault(n % 3, Room())


def swap(large: Large, n: int) -> None:
    room(large, n).guests, large.seen = large.seen, room(large, n).guests


CHANGES: list[Any] = [
    lambda s, n: s.jobs.update((key, Job(key)) for key in range(n, n + 5)),
    lambda s, n: s.jobs.pop(n, None),
    lambda s, n: s.jobs.setdefault(n, Job(n)).notes.append("set"),
    lambda s, n: s.jobs and s.jobs.popitem(last=n % 2),
    lambda s, n: [s.jobs.move_to_end(key, n % 3) for key in (n, n + 1, n) if key in s.jobs],
    lambda s, n: [job.notes.append("seen") for job in s.jobs.values() if job.rank % 9 == n],
    lambda s, n: (len(s.jobs), [*reversed(s.jobs)], s.jobs.get(float(n)), s.jobs == dict(s.jobs)),
    lambda s, n: n < 3 and s.jobs.clear(),
    lambda s, n: n < 9 and setattr(s, "jobs", Table(sorted(s.jobs.items()))),
    lambda s, n: s.places.setdefault(Point(n % 9), (n, n)) is s.places[Point(n % 9)],
    lambda s, n: [key is other for key, other in zip(s.places, [*s.places], strict=True)],
    lambda s, n: s.places.pop(Point(n % 9), None),
    lambda s, n: s.seen.update(range(n + 5, n, -1)),
    lambda s, n: (s.seen.discard(n), s.seen and s.seen.pop(), [*s.seen - {n + 1}], s.seen >= {n}),
    lambda s, n: s.seen.__ixor__({n}),
    lambda s, n: s.line.extend(map(Job, range(n % 7))),
    lambda s, n: s.line.extendleft(map(Job, range(n % 4))),
    lambda s, n: len(s.line) > 2 and (s.line.popleft(), s.line.pop()),
    lambda s, n: s.line and s.line[-n % len(s.line)].notes.append("in line"),
    lambda s, n: n < 2 and (s.line.clear(), s.line.appendleft(Job(n))),
    lambda s, n: (s.recent.append(n), s.recent.appendleft(-n), s.recent.rotate(n)),
    lambda s, n: room(s, n).guests.update(range(n + 3, n, -1)),
    lambda s, n: (room(s, n).guests.discard(n + 1), room(s, n + 1).notes.append(n)),
    lambda s, n: s.groups.setdefault(n % 4, {}).update({key: [n] for key in range(n, n + 3)}),
    lambda s, n: [notes.append(n) for notes in s.groups.get(n % 4, {}).values() if len(notes) < 2],
    lambda s, n: n < 9 and s.groups.update({n % 4: s.groups.pop(n % 3, {})}),
    swap,
]


@pytest.mark.ci
@pytest.mark.usefixtures("tiny")
@pytest.mark.parametrize("seed", seeds(range(2), soak=40))
def test_a_stored_container_behaves_like_one_of_an_ordinary_instance(seed: int) -> None:
    random, plain, stored = Random(seed), Large(), Stored(MODEL)
    for _ in range(200):
        steps = [(random.choice(CHANGES), random.randrange(40)) for _ in range(random.randrange(7))]
        outcomes: list[str] = []

        def change(large: Large, steps: Any = steps, outcomes: Any = outcomes) -> None:
            outcomes.append([repr(step(large, n)) for step, n in steps])

        if random.random() < 0.1:
            change(after := copy.deepcopy(plain))
            assert stored.is_refused(change) == (repr(after) != repr(plain))
        else:
            change(plain)
            stored.do(change)
            assert outcomes[0] == outcomes[1]
        assert repr(stored.loaded()) == repr(plain)
    assert stored.call("everything") == (plain.jobs, {*plain.seen}, deque(plain.recent))
    assert stored.call("numbers") == [*plain.recent]


def test_a_queue_does_what_a_deque_does() -> None:
    random, queue, plain = Random(1), TableQueue[int](maxlen=12), deque[int](maxlen=12)
    for _ in range(2000):
        n = random.randrange(-14, 14)
        name = random.choice(("append", "appendleft", "remove", "rotate", "__delitem__", "count"))
        outcomes = []
        for each in (queue, plain):
            try:
                outcomes.append(getattr(each, name)(n))
            except (IndexError, ValueError) as error:
                outcomes.append(type(error))
        assert (outcomes[0], queue) == (outcomes[1], plain)


def test_a_stored_table_passes_the_tests_of_cpython() -> None:
    mapping_tests = pytest.importorskip("test.mapping_tests", reason="Python lacks its tests")
    slot = slot_of("x", "x", codec_of(Table, "x"), None)

    class Mapping(Table[Any, Any]):
        def __new__(cls, /, *args: Any, **kwargs: Any) -> Any:
            items, saved = dict(*args, **kwargs), Fields(RowView({}))
            try:
                saved.save(slot, items)
            except Misfit:
                return Table(items)
            rows = RowView(saved.changes())  # type: ignore[arg-type]
            return Fields(rows, Loan(Cache(), ("", ""), rows, None, True)).load(slot)

    namespace = {"type2test": Mapping, "test_popitem": None}  # it expects that to take no argument
    case = type("Case", (mapping_tests.BasicTestMappingProtocol,), namespace)
    result = unittest.TestResult()
    unittest.defaultTestLoader.loadTestsFromTestCase(case).run(result)
    assert not "\n".join(text for _, text in result.errors + result.failures)
    assert result.testsRun >= 13


def fill(large: Large, count: int) -> None:
    large.jobs.update({key: Job(key) for key in range(count)})
    large.places.update({Point(key): (key, key) for key in range(count)})
    large.seen.update(range(count))
    large.line.extend(map(Job, range(count)))
    room(large, 1).guests.update(range(count))
    large.groups.update({key: {0: [key]} for key in range(count)})


@pytest.mark.parametrize("count", [1, 1000])
def test_a_container_claims_no_plain_type_and_ends_with_its_call(count: int) -> None:
    stored, kept = Stored(MODEL), []
    stored.do(lambda it: fill(it, count))

    def use(large: Large) -> None:
        kept.extend((large.jobs, large.line, large.rooms[1].guests))
        assert [*map(type, kept)] == [Table, TableQueue, TableSet]
        assert not any(isinstance(it, dict | set | deque) for it in kept)
        members = {0, -1}
        with pytest.raises(TypeError, match="cannot be combined with a TableSet"):
            members -= large.seen
        with pytest.raises(RuntimeError, match="during an iteration"):
            [large.seen.add(-1 - it) for it in large.seen]
        kept.append(pickle.loads(pickle.dumps(copy.deepcopy(large.jobs.copy()))))

    assert stored.is_refused(use)
    assert len(kept.pop()) == count
    for container in kept:
        with pytest.raises(RuntimeError, match="after its call had ended"):
            list(container)


@pytest.mark.parametrize(
    ("step", "message"),
    [
        (lambda s: s.jobs[0].notes.append(5), r"jobs\[0\]\.notes\[0\] is of the type int"),
        (lambda s: s.seen.add("1"), r"seen\['1'\] is of the type str"),
        (lambda s: s.line.append(s.jobs[0]), "is the same Job"),
        (lambda s: setattr(s.rooms[1], "guests", s.seen), "is the same TableSet"),
        (lambda s: setattr(s, "jobs", s.seen), "is of the type"),
    ],
)
def test_a_mistake_changes_nothing(step: Any, message: str) -> None:
    stored = Stored(MODEL)
    stored.do(lambda it: fill(it, 3))
    with pytest.raises(StateError, match=message):
        stored.do(step)
    assert stored.edits is None


def test_mutable_keys_are_refused() -> None:
    with pytest.raises(SchemaError, match="keys of a TableSet must be immutable"):
        codec_of(TableSet[Job], "x")


@pytest.fixture(scope="module")
def large() -> Any:
    stored = Stored(MODEL)
    stored.do(lambda it: fill(it, 5000))
    return stored.rows


@pytest.mark.parametrize(
    "step",
    [
        lambda s: s.jobs[500].notes.append("x"),
        lambda s: s.jobs.pop(next(iter(s.jobs))),
        lambda s: s.jobs.move_to_end(700),
        lambda s: s.jobs.move_to_end(700, last=False),
        lambda s: s.jobs.popitem(),
        lambda s: s.places.pop(Point(5)),
        lambda s: s.seen.add(-len(s.seen)),
        lambda s: s.line.appendleft(s.line.pop()),
        lambda s: s.rooms[1].guests.discard(5),
        lambda s: s.rooms.update({2: s.rooms.pop(1)}),
        lambda s: s.groups[77][0].append(1),
    ],
)
def test_one_item_reads_and_writes_little_also_on_a_new_leader(step: Any, large: Any) -> None:
    model, counted, STEPS[:] = Model(Large, ""), CountedRows(large), [step]
    method = model.methods["run"]
    _, edits = LiveCopy(model, "", RowView(counted)).call(method, method.pack((), {}))
    assert 0 < sum(len(data or b"") for data in (edits or {}).values()) < 2500
    assert counted.bytes_read < 12_000


@pytest.mark.ci
@pytest.mark.daily(
    "dict-Table-dict-<lambda>-10",
    "Counter-Table-Counter-<lambda>-10",
    "OrderedDict-Table-OrderedDict-<lambda>-10",
    "defaultdict-Table-defaultdict-<lambda>-10",
    "set-TableSet-set-<lambda>-10",
    "deque-TableQueue-deque-<lambda>-10",
)
@pytest.mark.parametrize("count", [10, 1000])
@pytest.mark.parametrize(
    ("plain", "lazy", "factory", "add"),
    [
        (dict[int, int], Table[int, int], dict, lambda it, n: it.setdefault(n, 1)),
        (Counter[int], Table[int, int], Counter, lambda it, n: it.setdefault(n, 1)),
        (OrderedDict[int, Job], Table[int, Job], OrderedDict, lambda it, n: it.update({n: Job(n)})),
        (defaultdict[int, int], Table[int, int], defaultdict, lambda it, n: it.setdefault(n, 1)),
        (set[int], TableSet[int], set, lambda it, n: it.add(n)),
        (deque[int], TableQueue[int], deque, lambda it, n: it.append(n)),
    ],
)
def test_a_field_changes_to_a_lazy_type_and_back(
    plain: Any, lazy: Any, factory: Any, add: Any, count: int
) -> None:
    def catalog(annotation: Any, factory: Any) -> Catalog:
        inner = make_dataclass("Inner", [("items", annotation, field(default_factory=factory))])
        own = [("items", annotation, field(default_factory=factory))]
        own += [("inner", inner, field(default_factory=inner))]
        return Catalog(make_dataclass("Shelf", own, namespace={"run": State.run}))

    make = (lambda: defaultdict(int)) if factory is defaultdict else factory
    catalogs = [catalog(plain, make), catalog(lazy, lazy.__origin__)]
    outlines = {"": catalogs[0].versions[""][0].stored}
    for first in (0, 1):  # either class may create the object
        stored = Stored()
        for turn in range(4):
            binding = catalogs[(first + turn) % 2].bind(outlines, may_lag=False)
            assert not binding.problem
            outlines |= binding.news
            stored.model, numbers = binding.models[""], range(turn * count, (turn + 1) * count)

            def step(shelf: Any, numbers: range = numbers, at: int = (first + turn) % 2) -> None:
                for items in (shelf.items, shelf.inner.items):
                    assert type(items) is (factory, lazy.__origin__)[at]
                    assert sorted(items) == [*range(numbers[0])]
                    assert numbers[0] - 1 in items or not items
                    for number in numbers:
                        add(items, number)

            stored.do(step)


# --- the methods of the built-in types, sweeps and scans -----------------------------------------


@pytest.mark.parametrize(
    ("lazy", "kind"), [(Table, OrderedDict), (TableSet, set), (TableQueue, deque)]
)
def test_no_method_of_the_built_in_type_is_missing(lazy: type, kind: type) -> None:
    assert {*dir(kind)} - {*dir(lazy)} <= {"__dict__", "__copy__"}


def outcome(use: Any, container: Any) -> Any:
    try:
        return ordinary(use(container)), ordinary(container)
    except (IndexError, TypeError) as error:
        return type(error)


USES = {
    "jobs": [
        lambda it: [[*reversed(view)] for view in (it.keys(), it.values(), it.items())],
        lambda it: (it.keys() & {1, -1}, Job(2) in it.values(), it.items().mapping[1]),
        lambda it: (it.items() & {1, 7}, it.keys() == it.items(), [1, Job(1)] in it.items()),
        lambda it: ([*(it | {1: 0, -1: 0}).items()], [*({1: 0, -1: 0} | it).items()]),
        lambda it: operator.ior(it, [(-1, Job(0))]),
        lambda it: it | [1],
        lambda it: it.fromkeys("ab", 1),
    ],
    "seen": [
        operator.methodcaller(name, *others)
        for name in (
            "union",
            "intersection",
            "difference",
            "symmetric_difference",
            "issubset",
            "issuperset",
            "intersection_update",
            "difference_update",
            "symmetric_difference_update",
        )
        for others in ([], [[1, 2, -1, -1]], [range(200)], [{1}], [{1, 2}, [2, 3]])
    ],
    "line": [
        *(operator.methodcaller("insert", at, Job(-1)) for at in (-200, -3, 0, 1, 9, 10, 200)),
        lambda it: it.reverse(),
        lambda it: it + deque([Job(1)]),
        lambda it: operator.add(it, [Job(1)]),
        lambda it: operator.iadd(it, [Job(1)]),
        lambda it: 2 * it,
        lambda it: operator.imul(it, 0),
        lambda it: (it < deque([Job(1)]), it <= it, it > deque(), it >= deque([Job(1)])),
    ],
}


@pytest.mark.parametrize("count", [10, 70])
@pytest.mark.parametrize("name", USES)
def test_each_method_does_what_that_of_the_built_in_type_does(name: str, count: int) -> None:
    (stored := Stored(MODEL)).do(lambda it: fill(it, count))
    rows, first, found = dict(stored.rows or {}), ordinary(getattr(stored.loaded(), name)), []
    for use in USES[name]:
        stored.rows, plain = rows.copy(), first.copy()
        stored.do(lambda it, use=use: found.append(outcome(use, getattr(it, name))))
        assert found.pop() == outcome(use, plain)
        stored.do(lambda it: found.append(ordinary(getattr(it, name))), "look")
        assert found.pop() == plain


@pytest.mark.parametrize(
    "jobs", [lambda s: s.jobs.values(), lambda s: map(s.jobs.get, s.jobs), lambda s: s.line]
)
def test_a_sweep_encodes_only_what_it_changes(jobs: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    (stored := Stored(MODEL)).do(lambda it: fill(it, 200))
    encode, encoded = fields.encode, []
    monkeypatch.setattr(fields, "encode", lambda plain: encoded.append(plain) or encode(plain))
    stored.do(lambda it: [job.notes.append("x") for job in jobs(it) if job.rank == 77])
    assert encoded == [{"rank": 77, "notes": ["x"]}]
    assert [job for job in jobs(stored.loaded()) if job.notes] == [Job(77, ["x"])]


@pytest.mark.parametrize("is_stored", [False, True])
@pytest.mark.parametrize("count", [10, 200])
def test_a_scan_goes_on_whatever_is_removed_meanwhile(count: int, is_stored: bool) -> None:
    stored, plain, cursors, met = Stored(MODEL), Large(), [None, None], []

    def step(large: Large) -> None:
        if not met:
            fill(large, count)  # the guests get their rows only after their first scan
        guests = large.rooms[1].guests
        cursors[0], items = large.jobs.scan(cursors[0], 4)
        cursors[1], keys = guests.scan(cursors[1], 4)
        assert items == [(key, Job(key)) for key in keys]
        met.extend(keys)
        for key in (keys[0], keys[-1], keys[-1] + 1):
            del large.jobs[key]
            guests.remove(key)

    for _ in range(count // 5):
        stored.do(step) if is_stored else step(plain)
    assert met == [key for key in range(count) if key % 5 < 4]
    assert plain.jobs.scan(cursors[0]) == (None, [])
    assert stored.do(lambda it: it.jobs.scan(cursors[0]), "look") == "(None, [])"
    with pytest.raises(ValueError, match="at least 1"):
        plain.jobs.scan(count=0)


@dataclass
class Part:
    keys: TableSet[int] = field(default_factory=TableSet)
    cursor: int | None = None


@dataclass
class Sweeps:
    """Each set has its cursor beside it, and moves with it."""

    keys: TableSet[int] = field(default_factory=TableSet)
    cursor: int | None = None
    spare: TableSet[int] = field(default_factory=TableSet)
    spare_cursor: int | None = None
    part: Part = field(default_factory=Part)
    parts: Table[int, Part] = field(default_factory=Table)
    jobs: Table[int, Job] = field(default_factory=Table)
    done: Table[int, Job] = field(default_factory=Table)
    cursors: list[int | None] = field(default_factory=lambda: [None, None])
    run, attempt = State.run, State.attempt

    def place(self, n: int) -> Any:
        return (self, self.part)[n % 4] if n % 4 < 2 else self.parts.setdefault(n % 4, Part())

    def scan(self, n: int) -> list[int]:
        own = self.place(n)
        own.cursor, keys = own.keys.scan(own.cursor, 1 + n % 5)
        own.keys.difference_update(keys[::2] if n % 3 else ())
        return keys  # type: ignore[no-any-return]

    def assign(self, n: int) -> list[int]:
        own = self.place(n)
        kept = [key for key in own.keys if key % 5 != n % 5] if n % 3 else []
        own.keys, own.cursor = TableSet([*kept, *range(n, n + n % 11)]), None
        return self.scan(n) if n % 7 < 4 else []

    def swap(self, n: int) -> None:
        one, other = self.place(n), self.place(n // 4)
        one.keys, other.keys = other.keys, one.keys
        one.cursor, other.cursor = other.cursor, one.cursor

    def swap_fields(self, n: int) -> None:
        self.keys, self.spare = self.spare, self.keys
        self.cursor, self.spare_cursor = self.spare_cursor, self.cursor
        self.jobs, self.done = self.done, self.jobs if n % 3 else Table()
        self.cursors = [self.cursors[1], self.cursors[0] if n % 3 else None]

    def scan_jobs(self, n: int) -> list[Any]:
        if n % 4 == 0:
            self.jobs = Table({key: Job(n) for key in range(n // 4, n // 2)})
            self.cursors[0] = None
        self.cursors[0], items = self.jobs.scan(self.cursors[0], 3)
        return items


SWEEPS: list[Any] = [
    *[Sweeps.scan] * 3,
    *(Sweeps.assign, Sweeps.swap, Sweeps.swap_fields, Sweeps.scan_jobs),
    lambda s, n: s.place(n).keys.update(range(n, n + 6)),
    lambda s, n: n < 12 and s.place(n).keys.clear(),
]


@pytest.mark.usefixtures("tiny")
@pytest.mark.parametrize("seed", seeds(range(2), soak=60))
def test_cursors_survive_assignments_and_swaps_as_in_an_ordinary_instance(seed: int) -> None:
    random, plain, stored = Random(seed), Sweeps(), Stored(Model(Sweeps, ""))
    for _ in range(150):
        steps = [(random.choice(SWEEPS), random.randrange(48)) for _ in range(random.randrange(5))]
        outcomes: list[str] = []

        def change(sweeps: Sweeps, steps: Any = steps, outcomes: Any = outcomes) -> None:
            outcomes.append(repr([step(sweeps, n) for step, n in steps]))

        change(plain)
        stored.do(change)
        assert outcomes[0] == outcomes[1]
    loaded = stored.loaded()
    assert [[*loaded.place(n).keys] for n in range(4)] == [[*plain.place(n).keys] for n in range(4)]


def test_an_assignment_without_a_scan_logs_only_the_difference() -> None:
    (stored := Stored(MODEL)).do(lambda it: it.seen.update(range(5000)))
    stored.do(lambda it: setattr(it, "seen", TableSet(range(1, 5000))))
    assert stored.written_bytes() < 2500


def test_a_set_may_stand_to_the_right_of_each_operator() -> None:
    table, other = TableSet([1, 2]), {2, 3}
    results = [table | other, table & other, table - other, table ^ other]
    assert results == [{1, 2, 3}, {2}, {1}, {1, 3}]
