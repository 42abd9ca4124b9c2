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
from ringleader.services.objects.models import Model

REFUSAL = r"changed nothing: it called the atomic command attempt, which raised ZeroDivisionError"


def fail(state: Any, step: Any) -> None:
    """Make a step in an inner atomic command, which then raises."""
    STEPS.append(lambda it: (step(it), 1 / 0))
    state.attempt()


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
        stored.do(lambda it: (it.seen.add(-1), step(it)), name)
    assert stored.edits is None


def test_only_an_atomic_outer_command_passes_such_an_exception_on() -> None:
    with pytest.raises(ZeroDivisionError):
        Stored().do(lambda it: fail(it, rename), "attempt")
    with pytest.raises(StateError, match=REFUSAL):
        Stored().do(lambda it: fail(it, rename))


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
            STEPS.append(second)
            state.attempt()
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
