"""An atomic command that another method calls never leaves a part of its changes behind."""

from __future__ import annotations

import contextlib
import copy
from concurrent.futures import ThreadPoolExecutor
from random import Random
from typing import Any

import pytest
from services.objects import test_containers as lazy
from services.objects import test_live_copies as plain
from services.objects.test_live_copies import STEPS, State, Stored, Words, tiny  # noqa: F401
from support.scale import seeds

from ringleader.errors import StateError
from ringleader.replicated import set_alarm
from ringleader.services.objects import context
from ringleader.services.objects.atomic import Monitor
from ringleader.services.objects.copies import Abandoned
from ringleader.services.objects.guard import Guard
from ringleader.services.objects.models import Model

REFUSAL = r"changed nothing: it called the atomic command attempt, which raised ZeroDivisionError"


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


@pytest.mark.parametrize("name", ["run", "attempt", "look"])
@pytest.mark.parametrize(
    "step",
    [
        lambda s: skip(s, rename),
        lambda s: skip(s, lambda it: setattr(it, "numbers", [])),
        lambda s: skip(s, lambda it: it.jobs[5].notes.append("x")),
        lambda s: skip(s, lambda it: it.used[5].notes.append("x")),
        lambda s: skip(s, lambda it: skip(it, rename)),
        lambda s: (s.numbers.append(s.numbers), skip(s, lambda it: it.numbers.pop())),
        on_a_thread,
    ],
)
def test_a_failure_after_a_change_undoes_the_whole_call(step: Any, name: str) -> None:
    (stored := Stored()).do(lambda it: plain.fill(it, 70))
    with pytest.raises(StateError, match=REFUSAL):
        stored.do(lambda it: (it.seen.add(-1), step(it), plain.text(it)), name)
    assert stored.edits is None


def test_only_an_atomic_outer_command_passes_such_an_exception_on() -> None:
    with pytest.raises(ZeroDivisionError):
        Stored().do(lambda it: fail(it, rename), "attempt")
    with pytest.raises(StateError, match=REFUSAL):
        Stored().do(lambda it: fail(it, rename))


@pytest.mark.parametrize("has_failures", [False, True])
def test_a_batch_needs_no_comparison(has_failures: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(Monitor, "look")
    monkeypatch.setattr(context.current, "context", context.CommandContext(0, 0, b""))
    runs = []

    def batch(state: State) -> None:
        runs.append(None)
        state.numbers.append(context.random().getrandbits(60))
        for _ in range(5):
            attempt(state, rename)
            if has_failures:
                skip(state, lambda it: attempt(it, repr))

    (stored := Stored()).do(batch)
    assert (stored.loaded().name, len(runs)) == ("xxxxx", 2 if has_failures else 1)


@pytest.mark.parametrize("failing", [[0, 0, 0], [0, 1, 2, 3]])
def test_a_method_that_differs_in_each_run_is_judged_by_its_last(failing: list[int]) -> None:
    def run(last: Any) -> Stored:
        left = failing.copy()

        def batch(state: State) -> None:
            for _ in range(left.pop(0)):
                attempt(state, repr)
            state.name += str(len(left))
            skip(state, repr if left else last)

        (stored := Stored()).do(batch)
        return stored

    assert run(repr).loaded().name == "0"
    with pytest.raises(StateError, match=REFUSAL):
        run(rename)


def test_a_change_is_noticed_although_a_later_call_reverses_it() -> None:
    def batch(state: State) -> None:
        skip(state, lambda it: it.counts.update({0: it.counts[0] - 1}))
        attempt(state, lambda it: it.counts.update({0: it.counts[0] + 1}))

    (stored := Stored()).do(lambda it: it.counts.update({0: 5}))
    with pytest.raises(StateError, match=REFUSAL):
        stored.do(batch)


@pytest.mark.parametrize(("seconds", "expected"), [(4.0, [False, False]), (6.0, [True])])
def test_each_run_has_one_deadline(seconds: float, expected: list[bool]) -> None:
    spent, revoked = [0.0], []
    guard, method = Guard(lambda: sum(spent)), plain.MODEL.methods["run"]

    def batch(state: State) -> None:
        skip(state, repr)
        spent.append(seconds)
        revoked.append(guard.revoke() is not None)

    STEPS[:] = [batch]
    guard.begin(5.0, "run")
    with contextlib.suppress(Abandoned):
        Stored().copy().call(method, method.pack((), {}), guard)
    assert revoked == expected


def test_an_alarm_is_a_change() -> None:
    def step(state: State) -> None:
        set_alarm("first", 0, state.run)
        skip(state, lambda it: set_alarm("second", 0, it.run))

    with pytest.raises(StateError, match=REFUSAL):
        Stored().do(step)


class AtomicWords(Words):
    run, attempt = State.run, State.attempt


def test_a_class_with_its_own_snapshot_is_compared_by_that() -> None:
    stored = Stored(Model(AtomicWords, ""))
    stored.do(lambda it: (it.add("a"), skip(it, lambda it: it.text)))
    with pytest.raises(StateError, match=REFUSAL):
        stored.do(lambda it: skip(it, lambda it: it.add("b")))
    assert stored.loaded().text == "a "


def test_an_ordinary_instance_undoes_nothing() -> None:
    skip(state := State(), rename)
    assert state.name == "x"


@pytest.mark.ci
@pytest.mark.usefixtures("tiny")
@pytest.mark.parametrize("module", [plain, lazy], ids=["plain", "lazy"])
@pytest.mark.parametrize("seed", seeds(range(1), soak=30))
def test_each_change_is_noticed_and_no_read_is(seed: int, module: Any) -> None:
    random, stored, expected = Random(seed), Stored(module.MODEL), module.MODEL.cls()
    show, refusals = plain.text if module is plain else repr, 0

    def draw() -> Any:
        change, number = random.choice(module.CHANGES), random.randrange(40)
        return lambda state: change(state, number)

    for _ in range(120):
        first, second, third = draw(), draw(), draw()

        def batch(state: Any, last: Any = show, first: Any = first, second: Any = second) -> None:
            first(state)
            attempt(state, second)
            skip(state, last)

        batch(expected)
        third(changed := copy.deepcopy(expected))
        if show(changed) != show(expected):
            refusals += 1
            with pytest.raises(StateError, match=REFUSAL):
                stored.do(lambda it, batch=batch, third=third: batch(it, third))
        stored.do(batch)
        assert show(stored.loaded()) == show(expected)
    assert refusals > 30
