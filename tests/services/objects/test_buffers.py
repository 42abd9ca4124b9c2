"""A batch that buffers the items of its tables gives the results and the state of plain Python."""

import contextlib
import copy
import threading
from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest
from services.objects.test_live_copies import Job, Point, tiny  # noqa: F401
from support.scale import seeds

from ringleader.errors import DeadlineExceeded, StateError
from ringleader.limits import OBJECT_BATCH_BYTES
from ringleader.replicated import Table, TableSet, command
from ringleader.runtime.groups.sessions import Session
from ringleader.services.objects import pages
from ringleader.services.objects.copies import Abandoned, LiveCopy
from ringleader.services.objects.guard import Guard, MethodCounters, Ticket
from ringleader.services.objects.jobs import CommandJob, Draft, Run
from ringleader.services.objects.keys import KeyIndex, hash_of
from ringleader.services.objects.models import Catalog
from ringleader.services.objects.pages import Pages
from ringleader.services.objects.rows import Rows, RowView, size_of

#: What `Store.run` does for each number.
STEPS: list[Callable[[Any], Any]] = []


@dataclass
class Flat:
    count: int = 0
    text: str = ""


@dataclass(frozen=True)
class Odd:
    """A key that no index can hold."""

    number: int

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Odd) and self.number == other.number

    def __hash__(self) -> int:
        return self.number


@dataclass
class Store:
    flat: Table[int, Flat] = field(default_factory=Table)
    spare: Table[int, Flat] = field(default_factory=Table)
    jobs: Table[str, Job] = field(default_factory=Table)
    places: Table[Point | Odd, int] = field(default_factory=Table)
    seen: TableSet[int] = field(default_factory=TableSet)
    groups: Table[int, dict[int, int]] = field(default_factory=Table)
    total: int = 0

    @command(atomic=True)
    def run(self, number: int) -> str:
        return repr(STEPS[number](self))

    @command(atomic=True)
    def fail(self, key: int) -> None:
        self.flat[key] = Flat(-1)
        self.seen.discard(key)
        if key % 7 == 0:
            self.jobs.clear()
        raise ZeroDivisionError


class StoppingGuard(Guard):
    """Revokes a method that has asked for that, when it ends."""

    wanted = False
    stopped: Ticket | None = None

    def end(self, ticket: Ticket) -> float:
        if StoppingGuard.wanted:
            StoppingGuard.wanted, self.stopped = False, self.revoke(at_once=True)
        return super().end(ticket)


class Leader:
    """Runs batches on one object, and commits them later."""

    def __init__(self) -> None:
        catalog, counters = Catalog(Store), MethodCounters()
        self.draft = Draft(1, Rows({}), catalog.bind({}, may_lag=False), (0, 0), {})
        self.model = self.draft.binding.models[""]
        self._machine: Any = SimpleNamespace(
            claim=0,
            catalog=catalog,
            lock=threading.Lock(),
            counters_of=lambda *_: counters,
        )

    def batch(self, steps: list[Any]) -> list[Any]:
        """Return the result or the class of the error of each step. None stands for a deletion."""
        STEPS[:], run, delete = steps, self.model.methods["run"], self.model.delete
        calls = [
            (at + 1, "", method.fingerprint, 0, method.pack((at,) if step else (), {}))
            for at, step in enumerate(steps)
            for method in [run if step else delete]
        ]
        request = Run((1, 1), 1, calls, Session(True, 0, 1, {}))
        self.draft.last = 1, self.draft.last[1] + 1
        self.job = job = CommandJob(self._machine, self.draft, self.draft.last, [request])
        while True:
            try:
                job.run(guard := StoppingGuard(float))
                break
            except Abandoned:
                assert guard.stopped is not None
                job.give_up(guard.stopped)
        assert not job.indexing
        self.draft.ahead[job.id] = job.changes
        outcomes: list[Any] = []
        for step, result in zip(steps, request.new.values(), strict=False):
            try:
                outcomes.append((run if step else delete).unpack(result))
            except Exception as error:
                outcomes.append(type(error))
        return outcomes

    def commit(self) -> RowView:
        for id in [*self.draft.ahead]:
            self.draft.rows.apply(self.draft.ahead.pop(id).values())
        return RowView(self.draft.rows.get("", "") or {})

    def loaded(self) -> Any:
        return LiveCopy(self.model, "", self.commit()).instance()


def fill(store: Store, count: int = 30) -> None:
    for n in range(count):
        store.flat[n], store.spare[n], store.jobs[str(n)] = Flat(n), Flat(-n), Job(n)
        store.places[Point(n)], store.groups[n] = n, {n: n}
        store.seen.add(n)


def filled(count: int) -> Leader:
    (leader := Leader()).batch([lambda it: fill(it, count)])
    leader.commit()
    return leader


def swap(store: Store, n: int) -> None:
    store.flat, store.spare = store.spare, store.flat


def skip(store: Store, n: int) -> None:
    if type(store) is not Store:  # an ordinary instance would undo nothing
        with contextlib.suppress(ZeroDivisionError):
            store.fail(n)


BY_KEY: list[Any] = [
    lambda s, n: s.flat.update({n: Flat(n, "x" * n)}),
    lambda s, n: n in s.flat and setattr(s.flat[n], "count", s.flat[n].count + 2 ** (2 * n)),
    lambda s, n: s.flat.pop(n, None),
    lambda s, n: s.flat.update({n: s.flat.pop(n, Flat())}),
    lambda s, n: (s.flat.setdefault(-n, Flat()), s.flat.pop(-n)),
    lambda s, n: (s.flat.get(float(n)), len(s.flat), len(s.seen), n in s.seen, s.jobs.get(str(n))),
    lambda s, n: s.jobs.setdefault(str(n), Job(n)).notes.append("x"),
    lambda s, n: s.jobs.pop(str(n), None),
    lambda s, n: s.seen.update(range(n, n + 3)),
    lambda s, n: s.seen.difference_update(range(n, n + 6)),
    lambda s, n: s.places.setdefault(Point(n % 7, n), n),
    lambda s, n: s.groups.setdefault(n % 9, {}).update({n: n, n + 1: n}),
    lambda s, n: s.groups.update({n % 9: s.groups.pop(n % 5, {})}),
    lambda s, n: setattr(s, "total", s.total + 1),
]
OTHERS: list[Any] = [
    *(swap, skip, skip),
    lambda s, n: [*s.flat.items()][n:],
    lambda s, n: s.flat and s.flat.popitem(last=n % 2),
    lambda s, n: n in s.flat and s.flat.move_to_end(n, n % 2),
    lambda s, n: s.seen.scan(None, 3)[1],
    lambda s, n: n < 9 and s.jobs.clear(),
    lambda s, n: setattr(s, "jobs", Table(sorted(s.jobs.items()))),
    lambda s, n: s.places.get(Odd(n % 3)),
    lambda s, n: n < 3 and s.places.setdefault(Odd(n), n),
    lambda s, n: s.flat.update({key: Flat(key) for key in range(70)}),
    lambda s, n: fill(s),
]
#: How a command can fail after its changes, and the error that its caller gets.
FAILURES: list[Any] = [
    (lambda s: 1 / 0, ZeroDivisionError),
    (lambda s: setattr(s, "total", "wrong"), StateError),
    (lambda s: s.flat.update(dict.fromkeys([1, 2], Flat())), StateError),
    (lambda s: setattr(StoppingGuard, "wanted", True), DeadlineExceeded),
]


def check_rows(leader: Leader, plain: Store) -> None:
    """Each key is in its index once, and no row is left that nothing refers to."""
    rows = leader.commit()
    for slot in leader.model.slots[:-1]:
        index, table = KeyIndex(rows, slot.key, slot.codec.scheme), getattr(plain, slot.name)
        numbers = [number for number, _ in Pages(rows, slot.key).all_items()]
        assert not index.is_stored or index.size == len(table)
        for number, key in zip(numbers, table, strict=True):
            assert not index.is_usable or index.candidates(hash_of(key)).count(number) == 1
    items = b"".join(Pages(rows, "groups").all_data().values())
    for name in {name.rstrip("/#") for name, _ in rows.base if name[0] == "@"} - {"@"}:
        assert b"\xd7\x01" + int(name[1:]).to_bytes(8, "little") in items


@pytest.mark.ci
@pytest.mark.usefixtures("tiny")
@pytest.mark.parametrize("seed", seeds(range(2), soak=60))
def test_random_batches_equal_plain_python(seed: int) -> None:
    random, leader, plain = Random(seed), filled(30), Store()
    fill(plain)
    for _ in range(30):
        steps: list[Any] = []
        expected: list[Any] = []
        for _ in range(random.choice([1, 5, 40])):
            if random.random() < 0.003:
                steps += [None, fill]
                expected += [True, repr(fill(plain := Store()))]
                continue
            changes = [
                (random.choice(OTHERS if random.random() < 0.08 else BY_KEY), random.randrange(40))
                for _ in range(random.choice([1, 1, 4]))
            ]
            end, error = random.choice(FAILURES) if random.random() < 0.15 else (id, None)

            def step(store: Store, changes: Any = changes, end: Any = end) -> Any:
                outcomes = [repr(change(store, n)) for change, n in changes]
                end(store)
                return outcomes

            steps.append(step)
            expected.append(error or repr(step(plain)))
        outcomes: list[Any] = []
        while len(outcomes) < len(steps):  # a deadline ends a batch
            outcomes += leader.batch(steps[len(outcomes) :])
        assert outcomes == expected
        if random.random() < 0.5:  # otherwise the next batch builds on this one in flight
            assert repr(leader.loaded()) == repr(plain)
            check_rows(leader, plain)


def test_a_batch_encodes_each_page_once(monkeypatch: pytest.MonkeyPatch) -> None:
    leader, encoded, encode = filled(100), [], pages.encode
    monkeypatch.setattr(pages, "encode", lambda plain: encoded.append(plain) or encode(plain))
    leader.batch([lambda it, n=n: it.flat.update({n: Flat(-n)}) for n in range(1, 20)])
    assert len(encoded) == 1
    assert [leader.loaded().flat[n] for n in (19, 20)] == [Flat(-19), Flat(20)]


def test_buffered_items_count_towards_the_size_of_a_batch() -> None:
    def step(store: Store) -> None:
        store.flat.update({len(store.flat) + n: Flat(n, "x" * 2000) for n in range(30)})

    assert len((leader := filled(100)).batch([step] * 50)) < 50
    assert size_of(leader.job.changes["", ""][3]) < OBJECT_BATCH_BYTES


def test_a_table_that_outlives_its_call_cannot_reach_the_batch() -> None:
    leader, kept = filled(100), []
    before = copy.deepcopy(leader.loaded())
    steps = [
        lambda it: setattr(it.flat[1], "count", 7),
        lambda it: kept.extend([it.flat, it.flat[1]]),
        lambda it: setattr(kept[1], "count", 8) or kept[0].update({-1: Flat()}),
        lambda it: kept[0][2],
    ]
    assert leader.batch(steps) == ["None", "None", "None", RuntimeError]
    before.flat[1].count = 7
    assert leader.loaded() == before
