"""No change of a live copy is missed, and a mistake changes nothing.

The reference is a plain instance, which knows nothing of rows, pages or tracking.
"""

from __future__ import annotations

import bisect
import copy
import dataclasses
import heapq
import json
import pickle
from collections import Counter, defaultdict, deque
from collections.abc import Callable
from dataclasses import dataclass, field
from decimal import Decimal
from functools import cached_property
from random import Random
from typing import Any

import pytest
from support.scale import seeds

from ringleader.errors import StateError
from ringleader.services.objects import copies, pages
from ringleader.services.objects.copies import LiveCopy, RowEdits
from ringleader.services.objects.decorators import command, query
from ringleader.services.objects.models import Model
from ringleader.services.objects.rows import ObjectRows, changed

#: What `State.run` and `State.look` do next.
STEPS: list[Callable[[Any], Any]] = []


@dataclass(order=True)
class Job:
    rank: int
    notes: list[str] = field(default_factory=list)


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

    @cached_property
    def total(self) -> int:
        return sum(self.numbers)

    @command
    def run(self) -> None:
        STEPS.pop()(self)

    @command
    def number(self) -> int:
        return STEPS.pop()(self)  # type: ignore[no-any-return]

    @query
    def look(self) -> str:
        return str(STEPS.pop()(self))

    @query
    def all_counts(self) -> dict[int, int]:
        return self.counts


MODEL = Model(State, "")


class Stored:
    """One object's rows, with the copy that commands use and one that follows them."""

    def __init__(self, model: Model = MODEL) -> None:
        self.model = model
        self.rows: ObjectRows | None = None
        self.writer = LiveCopy(model, None)
        self.edits: RowEdits | None = None

    def call(self, name: str, *args: Any) -> Any:
        if not self.writer.is_valid:
            self.writer = self.loaded()
        method = self.model.methods[name]
        if not method.is_command:
            return method.unpack(self.writer.query("", method, method.pack(args, {})))
        result, self.edits = self.writer.command("", method, method.pack(args, {}))
        if self.edits is not None:
            self.rows = changed(self.rows, ("", "", False, self.edits))
        return method.unpack(result)

    def do(self, step: Callable[[Any], Any], name: str = "run") -> Any:
        STEPS.append(step)
        return self.call(name)

    def loaded(self) -> LiveCopy:
        return LiveCopy(self.model, self.rows)

    def written_bytes(self) -> int:
        return sum(len(data or b"") for data in (self.edits or {}).values())


def text(state: State) -> str:
    """Show a state with the order of its dicts. This marks no key as read."""
    values = [value for _, value in sorted(vars(state).items())]
    return repr([sorted(it) if type(it) is set else it for it in values])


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
]


@pytest.mark.parametrize("seed", seeds(range(3), soak=40))
def test_rows_and_all_copies_equal_a_plain_instance(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pages, "OBJECT_PAGE_ITEMS", 4)
    monkeypatch.setattr(pages, "OBJECT_PAGE_BYTES", 60)
    random, plain, stored = Random(seed), State(), Stored()
    reader, pending = stored.loaded(), RowEdits()
    for _ in range(200):
        steps = [(random.choice(CHANGES), random.randrange(40)) for _ in range(random.randrange(5))]

        def change(state: State, steps: Any = steps) -> None:
            for step, n in steps:
                step(state, n)

        if (kind := random.random()) < 0.1:
            stored.do(change, "look")
        elif kind < 0.2:
            with pytest.raises(StateError, match=r"State\.name is None"):
                stored.do(lambda it, change=change: (change(it), setattr(it, "name", None)))
        else:
            change(plain)
            stored.do(change)
            pending.update(stored.edits or {})
        assert text(stored.loaded().instance) == text(stored.writer.instance) == text(plain)
        if random.random() < 0.3:
            reader.follow(pending)
            pending = {}
            assert reader.is_valid
            assert text(reader.instance) == text(plain)
        if random.random() < 0.05:  # the leader changes
            stored.writer = stored.loaded()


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
        (lambda s: s.counts.update({1: 2**64}), r"State\.counts cannot be saved"),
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
    before, rows = text(stored.writer.instance), dict(stored.rows or {})
    with pytest.raises(StateError, match=rf"State\.run changed nothing: .*{message}"):
        stored.do(lambda it: (it.recent.append(1), it.counts.update({5: 5}), step(it)))
    stored.do(lambda it: None)
    assert (text(stored.writer.instance), stored.rows) == (before, rows)


def test_a_wrong_result_or_too_large_a_change_is_undone(monkeypatch: pytest.MonkeyPatch) -> None:
    stored = Stored()
    with pytest.raises(StateError, match="its result does not have the annotated type"):
        stored.do(lambda it: it.numbers.append(3), "number")
    monkeypatch.setattr(copies, "OBJECT_CHANGE_BYTES_MAX", 1000)
    with pytest.raises(StateError, match=r"State\.numbers changes by more than 1000 bytes"):
        stored.do(lambda it: it.numbers.extend(range(1000)))
    assert (stored.rows, stored.do(lambda it: it.numbers, "look")) == (None, "[1, 2]")


def test_an_exception_undoes_nothing_but_alone_makes_no_object() -> None:
    stored = Stored()
    with pytest.raises(KeyError):
        stored.do(lambda it: it.jobs[1])
    assert stored.rows is None
    with pytest.raises(KeyError):
        stored.do(lambda it: it.numbers.append(3) or it.jobs[1])
    assert stored.loaded().instance.numbers == [1, 2, 3]


def test_a_reference_that_outlives_its_command_changes_nothing() -> None:
    stored, job, numbers = Stored(), Job(1), [7]
    kept: list[Job] = []
    stored.do(lambda it: (it.jobs.update({1: job}), setattr(it, "numbers", numbers)))
    stored.do(lambda it: kept.append(it.jobs[1]))
    stored.do(lambda it: (job.notes.append("a"), kept[0].notes.append("b"), numbers.append(8)))
    assert text(stored.writer.instance) == text(stored.loaded().instance)
    assert (stored.writer.instance.jobs, stored.writer.instance.numbers) == ({1: Job(1)}, [7])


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
    assert stored.loaded().instance == stored.writer.instance == Pair({1: [2, 2]}, {1: [1, 2]})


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
    assert stored.call("take") == stored.call("take") == stored.loaded().instance.text == "a b c "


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
    assert stored.loaded().instance.jobs == {1: Job(7, ["a", "b"])}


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
    assert stored.loaded().instance == Twins(Job(1, ["a"]), Job(2))


def test_the_cost_of_a_switch_counts_the_mutable_values_of_dicts() -> None:
    def cost(step: Any) -> int:
        stored = Stored()
        stored.do(step)
        return MODEL.compared_bytes(stored.rows or {})

    assert cost(lambda it: it.groups[1].extend(range(5000))) > 10_000
    assert cost(lambda it: it.counts.update(dict.fromkeys(range(5000), 0))) < 100


def test_a_tracked_dict_passes_for_a_dict() -> None:
    stored, plain = Stored(), State()

    def fill(state: State) -> None:
        state.jobs[1], state.groups[2] = Job(1), [3]

    def use(it: State) -> Any:
        copied = copy.deepcopy(it.jobs), pickle.loads(pickle.dumps(it.groups)), it.groups.copy()
        kinds = [type(each) for each in copied], isinstance(it.jobs, dict)
        views = (4, []) in it.groups.items(), Job(1) in it.jobs.values(), len(it.jobs.items())
        return copied, kinds, views, json.dumps(it.groups), dataclasses.asdict(Job(1, it.jobs))  # type: ignore[arg-type]

    fill(plain)
    stored.do(fill)
    assert stored.do(use, "look") == str(use(plain))
    assert stored.call("all_counts") == {0: 1}


@pytest.mark.parametrize(
    "step",
    [
        lambda s: s.jobs[500].notes.append("x"),
        lambda s: s.counts.pop(500),
        lambda s: setattr(s, "counts", {**s.counts, -1: 0}),
        lambda s: s.numbers.append(s.numbers.pop(0)),
        lambda s: s.seen.add(-1),
    ],
)
def test_a_small_change_of_a_large_field_writes_little(step: Any) -> None:
    def fill(state: State) -> None:
        state.jobs.update({key: Job(key) for key in range(1000)})
        state.counts.update(dict.fromkeys(range(1000), 0))
        state.numbers += range(1000)
        state.seen.update(range(1000))

    stored = Stored()
    stored.do(fill)
    assert stored.written_bytes() > 30_000
    stored.do(step)
    assert 0 < stored.written_bytes() < 1000
    stored.do(lambda it: [job.rank for job in it.jobs.values()])
    assert stored.edits == {}
