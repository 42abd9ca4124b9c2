"""An atomic command that another method calls is undone like a savepoint of a database."""

import contextlib
import copy
import traceback
from collections import OrderedDict, defaultdict, deque
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from random import Random
from typing import Any

import attrs
import msgspec
import numpy as np
import pydantic
import pytest
from services.objects import test_containers as lazy
from services.objects import test_live_copies as plain
from services.objects.test_live_copies import STEPS, Job, State, Stored, Words, tiny  # noqa: F401
from support.scale import seeds

from ringleader import HashRing
from ringleader.errors import StateError
from ringleader.limits import OBJECT_CONVERSION_S
from ringleader.replicated import Table, cancel_alarm, command, list_alarms, set_alarm
from ringleader.services.objects import context, fields, savepoints, tracker
from ringleader.services.objects.copies import Abandoned
from ringleader.services.objects.guard import Guard
from ringleader.services.objects.models import Model
from ringleader.services.objects.tracker import Tracker


def attempt(state: Any, step: Any) -> None:
    """Make a step in an inner atomic command."""
    STEPS.append(step)
    try:
        state.attempt()
    finally:
        STEPS.pop()


def fail(state: Any, step: Any) -> None:
    """Make a step in an inner atomic command, which then raises."""
    attempt(state, lambda it: (step(it), 1 / 0))


def skip(state: Any, step: Any) -> None:
    with contextlib.suppress(ZeroDivisionError):
        fail(state, step)


def rename(state: State) -> None:
    state.name += "x"


def on_a_thread(state: State) -> None:
    with ThreadPoolExecutor(1) as pool:
        pool.submit(skip, state, rename).result()


def catch_all(state: State) -> None:
    with contextlib.suppress(BaseException):
        fail(state, rename)


@pytest.mark.ci
@pytest.mark.daily(every=7)
@pytest.mark.parametrize("name", ["run", "attempt", "look"])
@pytest.mark.parametrize(
    "step",
    [
        lambda s: skip(s, lambda it: setattr(it, "numbers", [])),
        lambda s: skip(s, lambda it: delattr(it, "name")),
        lambda s: skip(s, lambda it: (it.numbers.append(5), it.total)),
        lambda s: skip(s, lambda it: it.used[5].notes.append("x")),
        lambda s: skip(s, lambda it: (attempt(it, rename), skip(it, rename))),
        lambda s: (s.heap.append(s.heap), skip(s, lambda it: it.heap.pop()), s.heap.pop()),
        on_a_thread,
        catch_all,
    ],
)
def test_a_failure_undoes_only_the_inner_call(step: Any, name: str) -> None:
    (stored := Stored()).do(lambda it: plain.fill(it, 70))
    (expected := stored.loaded()).seen.add(-1)
    seen = []
    with pytest.raises(StateError, match="`seen`") if name == "look" else contextlib.nullcontext():
        stored.do(lambda it: (it.seen.add(-1), step(it), seen.append(plain.text(it))), name)
    assert seen[-1] == plain.text(expected)
    assert name == "look" or stored.loaded() == expected


@pytest.mark.parametrize(("name", "expected"), [("persist", "x"), ("run", ""), ("attempt", "")])
def test_an_exception_that_is_not_caught_reaches_the_caller(name: str, expected: str) -> None:
    with pytest.raises(ZeroDivisionError):
        (stored := Stored()).do(lambda it: (rename(it), fail(it, rename)), name)
    assert stored.loaded().name == expected


@pytest.mark.parametrize("has_failures", [False, True])
def test_only_a_failure_causes_a_second_run(
    has_failures: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(context.current, "context", context.CommandContext(0, 0, b""))
    drawn = []

    def batch(state: State) -> None:
        drawn.append(context.random().getrandbits(60))
        for _ in range(5):
            attempt(state, rename)
            if has_failures:
                skip(state, rename)

    (stored := Stored()).do(batch)
    assert stored.loaded().name == "xxxxx"
    assert drawn == drawn[:1] * (2 if has_failures else 1)


def test_other_calls_may_fail_in_the_second_run() -> None:
    runs = []

    def batch(state: State) -> None:
        runs.append(None)
        for number in range(4):
            call = skip if number == len(runs) else attempt
            call(state, lambda it, number=number: it.numbers.append(number))

    (stored := Stored()).do(batch)
    assert stored.loaded().numbers == [1, 2, 0, 1, 2]


def test_a_call_that_raises_only_because_of_an_earlier_one_succeeds() -> None:
    def batch(state: State) -> None:
        skip(state, lambda it: it.counts.update({0: 0}))
        with contextlib.suppress(ZeroDivisionError):
            attempt(state, lambda it: it.numbers.append(7 // it.counts[0]))

    (stored := Stored()).do(batch)
    assert stored.loaded().numbers == [1, 2, 7]


def test_a_loop_ends_that_only_the_changes_of_failed_calls_keep_going() -> None:
    def batch(state: State) -> None:
        while state.counts[0] < 3:
            skip(state, lambda it: it.counts.update({0: 0}))
            state.counts[0] += 1

    (stored := Stored()).do(batch)
    assert stored.loaded().counts == {0: 3}


def test_only_the_calls_that_raise_cost_comparisons(monkeypatch: pytest.MonkeyPatch) -> None:
    looks, changes = [], Tracker.changes
    monkeypatch.setattr(Tracker, "changes", lambda it: looks.append(None) or changes(it))
    Stored().do(lambda it: [(attempt if n % 10 else skip)(it, rename) for n in range(30)])
    assert len(looks) == 2 * 3


@pytest.mark.parametrize("module", [plain, lazy], ids=["plain", "lazy"])
def test_a_value_that_was_taken_out_is_restored_too(module: Any) -> None:
    def batch(state: Any) -> None:
        job = state.jobs.pop(1)
        skip(state, lambda _: job.notes.append("lost"))
        state.jobs[-1] = job

    (stored := Stored(module.MODEL)).do(lambda it: module.fill(it, 5))
    before = stored.loaded().jobs[1]
    stored.do(batch)
    assert stored.loaded().jobs[-1] == before


def test_alarms_are_restored() -> None:
    def step(state: State) -> list[str]:
        skip(state, lambda it: set_alarm("early", 0, it.run))
        set_alarm("first", 0, state.run)
        skip(state, lambda it: (set_alarm("second", 0, it.run), cancel_alarm("first")))
        return [alarm.key for alarm in list_alarms()]

    found: list[list[str]] = []
    Stored().do(lambda it: found.append(step(it)))
    assert found[-1] == ["first"]


def test_the_calls_of_several_threads_take_turns() -> None:
    def count(state: State, number: int) -> None:
        with contextlib.suppress(ZeroDivisionError):
            state.attempt()

    def step(state: State) -> None:
        state.numbers.append(0)
        state.numbers[-1] = 1 // next(outcomes)

    def batch(state: State) -> None:
        nonlocal outcomes
        outcomes = iter([0, 1] * 100)
        STEPS.append(step)
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(count, [state] * 200, range(200)))
        STEPS.pop()

    outcomes = iter([0])
    (stored := Stored()).do(batch)
    assert stored.loaded().numbers == [1, 2] + [1] * 100


def test_an_ordinary_instance_undoes_nothing() -> None:
    skip(state := State(), rename)
    assert state.name == "x"


# --- the types of values --------------------------------------------------------------------------


class WithSpareSlot:
    __slots__ = ("spare",)


@dataclass(slots=True)
class Slotted(WithSpareSlot):
    rank: int = 0


@attrs.define
class Defined:
    rank: int = 0


class Validated(pydantic.BaseModel):
    rank: int = 0


class Struct(msgspec.Struct):
    rank: int = 0


@dataclass
class Varied:
    records: tuple[Slotted, Defined, Validated, Struct] = field(
        default_factory=lambda: (Slotted(), Defined(), Validated(), Struct())
    )
    data: bytearray = field(default_factory=lambda: bytearray(b"ab"))
    array: np.ndarray = field(default_factory=lambda: np.arange(6.0).reshape(2, 3))
    ring: HashRing = field(default_factory=lambda: HashRing(["a", "b"], vnodes=4))
    run, attempt = State.run, State.attempt


def show(it: Varied) -> str:
    has_spare, unset = hasattr(it.records[0], "spare"), it.records[2].model_fields_set
    return repr((it.records, has_spare, unset, it.data, it.array, it.ring.to_bytes()))


@pytest.mark.parametrize(
    "step",
    [
        lambda s: [setattr(record, "rank", 7) for record in s.records],
        lambda s: (delattr(s.records[0], "rank"), setattr(s.records[0], "spare", 1)),
        lambda s: s.data.extend(b"c"),
        lambda s: s.array[1].fill(9),
        lambda s: (s.array.resize(3, 2), s.array.setflags(write=False)),
        lambda s: (s.ring.add_node("c"), s.ring.remove_node("a")),
    ],
)
def test_each_mutable_type_is_restored(step: Any) -> None:
    def finish(it: Varied) -> None:
        it.ring.add_node("d")
        it.array[0, 0] = -1

    (stored := Stored(Model(Varied, ""))).do(repr)
    seen = []
    stored.do(lambda it: (skip(it, step), finish(it), seen.append(show(it))))
    finish(expected := Varied())
    assert seen[-1] == show(stored.loaded()) == show(expected)


def test_a_value_that_cannot_be_restored_undoes_the_whole_call(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.delattr(tracker, "put_parts")
    stored = Stored()
    with pytest.raises(StateError, match="after a change, which could not be undone"):
        stored.do(lambda it: (rename(it), skip(it, lambda it: it.numbers.clear())))
    assert stored.edits is None


class AtomicWords(Words):
    run, attempt = State.run, State.attempt


def test_a_class_with_its_own_snapshot_can_undo_only_a_whole_call() -> None:
    stored = Stored(Model(AtomicWords, ""))
    stored.do(lambda it: (it.add("a"), skip(it, lambda it: it.text)))
    with pytest.raises(StateError, match=r"attempt raised ZeroDivisionError .* own `snapshot`"):
        stored.do(lambda it: (it.add("b"), skip(it, lambda it: it.add("c"))))
    assert stored.loaded().text == "a "


# --- loops of the outer method --------------------------------------------------------------------


@dataclass
class Containers:
    mapping: dict[int, int] = field(default_factory=dict)
    ordered: OrderedDict[int, int] = field(default_factory=OrderedDict)
    table: Table[int, int] = field(default_factory=Table)
    line: deque[int] = field(default_factory=deque)
    members: set[int] = field(default_factory=set)
    nested: Table[int, dict[int, int]] = field(default_factory=Table)
    run, attempt = State.run, State.attempt

    def get(self, name: str) -> Any:
        return self.nested.setdefault(0, {}) if name == "nested" else getattr(self, name)

    def add(self, name: str, number: int) -> None:
        if name in ("line", "members"):
            (self.line.append if name == "line" else self.members.add)(number)
        else:
            self.get(name)[number] = number


def containers(name: str, count: int) -> Stored:
    stored = Stored(Model(Containers, ""))
    stored.do(lambda it: [it.add(name, number) for number in range(count)])
    return stored


@pytest.mark.parametrize("count", [5, 100])
@pytest.mark.parametrize("name", ["mapping", "ordered", "table", "line", "nested"])
def test_a_loop_goes_on_after_the_undoing_of_assignments(name: str, count: int) -> None:
    def batch(state: Containers) -> None:
        met.clear()
        for key in state.get(name):
            skip(state, lambda it, key=key: it.get(name).__setitem__(key, -1))
            met.append(state.get(name)[key])

    met: list[int] = []
    containers(name, count).do(batch)
    assert met == [*range(count)]


@pytest.mark.parametrize("is_new", [False, True])
@pytest.mark.parametrize("count", [5, 100])
@pytest.mark.parametrize("name", ["mapping", "ordered", "table", "line", "members", "nested"])
def test_a_loop_raises_after_the_undoing_of_an_insertion(
    name: str, count: int, is_new: bool
) -> None:
    """It does so in plain Python too. If it went on, it could skip items."""

    def batch(state: Containers) -> None:
        if is_new and name == "nested":
            state.nested[0] = state.nested[0].copy()
        elif is_new:
            setattr(state, name, state.get(name).copy())
        for _ in state.get(name):
            skip(state, lambda it: it.add(name, -1))

    with pytest.raises(RuntimeError, match=r"during (an )?iteration"):
        containers(name, count).do(batch)


@pytest.mark.parametrize("name", ["mapping", "members", "nested"])
def test_without_a_loop_nothing_searches_for_one(
    name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delattr(tracker, "_invalidate_iterators")
    (stored := containers(name, 5)).do(lambda it: skip(it, lambda it: it.add(name, -1)))
    assert sorted(stored.loaded().get(name)) == [*range(5)]


def insert_and_raise(state: Containers) -> None:
    mapping = state.mapping
    mapping[-1] = 1 // len(mapping)
    mapping[-2] = 1 // 0


def raise_another(state: Containers) -> None:
    try:
        insert_and_raise(state)
    except ZeroDivisionError as error:
        raise ZeroDivisionError("another") from error


def raise_in_a_generator(state: Containers) -> None:
    def keys(mapping: Any) -> Any:
        yield -1
        insert_and_raise(state)

    list(keys(state.mapping))


@pytest.mark.parametrize("step", [insert_and_raise, raise_another, raise_in_a_generator])
def test_the_variables_of_a_failed_call_cause_no_search(
    step: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    def batch(state: Containers) -> None:
        try:
            attempt(state, step)
        except ZeroDivisionError as error:
            texts.append("".join(traceback.format_exception(error)))

    texts: list[str] = []
    monkeypatch.delattr(tracker, "_invalidate_iterators")
    (stored := containers("mapping", 5)).do(batch)
    assert [*stored.loaded().mapping] == [*range(5)]
    assert "mapping[-2] = 1 // 0" in texts[-1]


def test_a_generator_of_a_failed_call_ends_before_the_rollback() -> None:
    def renaming(state: State) -> Any:
        try:
            yield
        finally:
            rename(state)

    def step(state: State) -> None:
        next(generator := renaming(state))
        raise ZeroDivisionError(type(generator))

    (stored := Stored()).do(lambda it: skip(it, step))
    assert stored.loaded().name == ""


def raise_it(error: Exception) -> None:
    raise error


def raise_from_it(error: Exception) -> None:
    raise ZeroDivisionError from error


def raise_it_and_another(error: Exception) -> None:
    try:
        raise error
    except ZeroDivisionError as own:
        raise ZeroDivisionError from own


@pytest.mark.parametrize("use", [raise_it, raise_from_it, raise_it_and_another])
def test_a_generator_of_the_outer_method_outlives_a_failed_call(use: Any) -> None:
    def errors() -> Any:
        try:
            raise ZeroDivisionError
        except ZeroDivisionError as error:
            yield error
        yield "still running"

    def batch(state: State) -> None:
        generator = errors()
        skip(state, lambda _: use(next(generator)))
        state.name = next(generator, "closed")

    (stored := Stored()).do(batch)
    assert stored.loaded().name == "still running"


# --- costs ----------------------------------------------------------------------------------------


@pytest.mark.parametrize(("seconds", "expected"), [(4.0, [False, False]), (6.0, [True])])
def test_each_run_has_one_deadline(seconds: float, expected: list[bool]) -> None:
    spent, revoked = [0.0], []
    guard, method = Guard(lambda: sum(spent)), plain.MODEL.methods["run"]

    def batch(state: State) -> None:
        spent.append(seconds)
        revoked.append(guard.revoke() is not None)
        skip(state, repr)

    STEPS[:] = [batch]
    guard.begin(5.0, "run")
    with contextlib.suppress(Abandoned):
        Stored().copy().call(method, method.pack((), {}), guard)
    assert revoked == expected


def test_savepoints_count_towards_the_deadline_only_beyond_their_limit(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(savepoints, "OBJECT_INNER_FAILURES_MAX", 1)
    spent, changes = [0.0], Tracker.changes
    guard, method = Guard(lambda: sum(spent)), plain.MODEL.methods["run"]
    monkeypatch.setattr(Tracker, "changes", lambda it: spent.append(1.0) or changes(it))

    def endless(state: State) -> None:
        while guard.revoke() is None:
            skip(state, rename)

    STEPS[:] = [endless]
    guard.begin(5.0, "run")
    Stored().copy().call(method, method.pack((), {}), guard)
    assert sum(spent) == OBJECT_CONVERSION_S + 6


def test_the_cost_of_a_large_plain_field_includes_its_savepoints(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The status names that cost, and advises a `Table`."""
    (stored := Stored(model := Model(State, ""))).do(lambda it: plain.fill(it, 70))
    spent, changes, method = [0.0], Tracker.changes, model.methods["run"]
    monkeypatch.setattr(fields, "OBJECT_COSTLY_BYTES", 100)
    monkeypatch.setattr(Tracker, "changes", lambda it: spent.append(1.0) or changes(it))
    STEPS[:] = [lambda it: skip(it, lambda it: it.jobs.clear())]
    stored.copy().call(method, method.pack((), {}), Guard(lambda: sum(spent)))
    assert model.cache.costs["", "jobs"].seconds == 2


def test_a_batch_over_a_table_compares_only_few_items(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(savepoints, "OBJECT_TRACKED_VALUES", 20)
    sizes, changes = [], Tracker.changes
    monkeypatch.setattr(Tracker, "changes", lambda it: sizes.append(len(it)) or changes(it))

    def batch(large: lazy.Large) -> None:
        held = large.jobs[0].notes
        for key in [*range(200)] * 2:
            skip(large, lambda it, key=key: (it.jobs[key].notes.append("no"), held.append("no")))
            attempt(large, lambda it, key=key: setattr(it.jobs[key], "notes", [str(key)]))
        assert held == []

    (stored := Stored(lazy.MODEL)).do(lambda it: it.jobs.update({n: Job(n) for n in range(200)}))
    stored.do(batch)
    assert stored.loaded().jobs == {key: Job(key, [str(key)]) for key in range(200)}
    assert max(sizes) < 50


class NotCovered(Exception):
    """It has no code of its own."""


class Meddling(Exception):
    def __init__(self, job: Job) -> None:
        job.rank = -1


@dataclass
class Bank:
    jobs: dict[int, Job] = field(default_factory=lambda: {0: Job(0)})
    counts: defaultdict[int, int] = field(default_factory=lambda: defaultdict(int))
    run = State.run

    @command(atomic=True)
    def checks_first(self, key: int) -> None:
        if self.jobs[key].rank < 1:
            raise NotCovered(f"{key} is not covered")
        self.counts[key] += 1

    @command(atomic=True)
    def checks_last(self, key: int) -> None:
        self.jobs[0].rank += 1
        self.jobs[key].rank += 1

    @command(atomic=True)
    def looks_up(self, key: int) -> None:
        raise NotCovered(self.counts[key])

    @command(atomic=True)
    def looks_into(self, counts: dict[int, int]) -> None:
        raise NotCovered(counts[0])

    @command(atomic=True)
    def loops(self, key: int) -> None:
        while True:
            if self.jobs[key].rank > 1:
                raise NotCovered
            self.jobs[key].rank += 1

    @command(atomic=True)
    def cleans_up(self, key: int) -> None:
        try:
            raise NotCovered
        finally:
            self.jobs[key].rank += 1

    @command(atomic=True)
    def meddles(self, key: int) -> None:
        raise Meddling(self.jobs[key])


@pytest.mark.parametrize(
    ("step", "run_count"),
    [
        (lambda s: s.checks_first(0), 1),
        (lambda s: s.checks_first(key=1), 1),
        (lambda s: s.checks_last(1), 2),
        (lambda s: s.looks_up(0), 2),
        (lambda s: s.looks_into(s.counts), 2),
        (lambda s: s.loops(0), 2),
        (lambda s: s.cleans_up(0), 2),
        (lambda s: s.meddles(0), 2),
    ],
)
def test_a_command_that_has_only_read_needs_no_savepoint(step: Any, run_count: int) -> None:
    runs = []

    def batch(bank: Bank) -> None:
        runs.append(None)
        with pytest.raises((NotCovered, Meddling, KeyError)):
            step(bank)

    (stored := Stored(Model(Bank, ""))).do(batch)
    assert (stored.loaded(), len(runs)) == (Bank(), run_count)


# --- random programs ------------------------------------------------------------------------------


@dataclass
class Inner:
    """An inner atomic call in a program, whose other steps are functions."""

    steps: list[Any]
    fails: bool
    is_caught: bool


def hold(state: Any, held: list[Any], n: int) -> None:
    """Keep a part of the object in a variable. The next savepoint finds it in the object."""
    jobs = state.jobs
    job = jobs[[*jobs][n % len(jobs)]] if jobs and n % 4 else next(iter(state.line), None)
    if job is not None:
        held.append(job.notes if n % 3 else job)
        skip(state, bool)


def poke(state: Any, held: list[Any], n: int) -> str:
    if held:
        value = held[n % len(held)]
        (value if type(value) is list else value.notes).append(str(n))
    return repr(held)


def draw(random: Random, changes: list[Any], depth: int) -> list[Any]:
    steps: list[Any] = []
    for _ in range(random.randrange(7 - depth)):
        kind, n, change = random.random(), random.randrange(40), random.choice(changes)
        if kind < 0.4 and depth < 3:
            inner = draw(random, changes, depth + 1)
            steps.append(Inner(inner, random.random() < 0.5, random.random() < 0.9))
        elif kind < 0.55:
            use = hold if depth == 0 and kind < 0.5 else poke
            steps.append(lambda state, held, use=use, n=n: use(state, held, n))
        else:
            steps.append(lambda state, _, change=change, n=n: change(state, n))
    return steps


def run(state: Any, held: list[Any], steps: list[Any], seen: list[Any], is_model: bool) -> None:
    """Run a program. The model tries each inner call on a copy, and leaves it out if it raises."""
    for step in steps:
        if not isinstance(step, Inner):
            outcome = step(state, held)
            seen.append(repr(outcome) if type(outcome) in (tuple, list, int, str) else None)
            continue

        def body(own: Any, own_held: Any = held, own_seen: Any = seen, step: Inner = step) -> None:
            run(own, own_held, step.steps, own_seen, is_model)
            if step.fails:
                raise ZeroDivisionError

        try:
            if is_model:
                body(*copy.deepcopy((state, held)))
                body(state, held, [])
            else:
                attempt(state, body)
        except ZeroDivisionError:
            if not step.is_caught:
                raise
            seen.append("undone")


@pytest.mark.ci
@pytest.mark.usefixtures("tiny")
@pytest.mark.parametrize("module", [plain, lazy], ids=["plain", "lazy"])
@pytest.mark.parametrize("seed", seeds(range(1), soak=60))
def test_random_nested_calls_equal_real_savepoints(
    seed: int, module: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(savepoints, "OBJECT_TRACKED_VALUES", -(10**6) if seed % 2 == 0 else 5)
    random, stored, model = Random(seed), Stored(module.MODEL), module.MODEL.cls()
    show, undone = plain.text if module is plain else repr, 0
    for _ in range(60):
        steps, outcomes = draw(random, module.CHANGES, 0), []

        def program(state: Any, steps: Any = steps, outcomes: Any = outcomes) -> None:
            seen: list[Any] = []
            with contextlib.suppress(ZeroDivisionError):
                run(state, [], steps, seen, is_model=not outcomes)
            outcomes.append(seen)

        if random.random() < 0.1:
            program(copy.deepcopy(model))
            stored.is_refused(program)
        else:
            program(model)
            stored.do(program)
        assert outcomes[-1] == outcomes[0]
        assert show(stored.loaded()) == show(model)
        undone += outcomes[0].count("undone")
    assert undone > 20
