"""Savepoints over a plain dict that is used by keys are exact, and cost only those items."""

import contextlib
import sys
from dataclasses import dataclass, field
from random import Random
from typing import Any

import pytest
from services.objects.test_inner_commands import Inner, attempt, poke, run, skip
from services.objects.test_live_copies import Job, State, Stored, tiny  # noqa: F401
from support.scale import seeds

from ringleader.services.objects import savepoints, tracker, watched
from ringleader.services.objects.bounded import uses_one_key
from ringleader.services.objects.models import Model
from ringleader.services.objects.tracker import Tracker
from ringleader.services.objects.watched import WatchedDict


@dataclass
class Bank:
    jobs: dict[int, Job] = field(default_factory=dict)
    counts: dict[int, int] = field(default_factory=dict)
    groups: dict[int, dict[int, list[int]]] = field(default_factory=dict)
    run, attempt = State.run, State.attempt


MODEL = Model(Bank, "")


def filled(count: int) -> Stored:
    (stored := Stored(MODEL)).do(lambda it: it.jobs.update({n: Job(n) for n in range(count)}))
    return stored


class Probe:
    """Notes what `uses_one_key` says of each read of its attribute."""

    def __init__(self) -> None:
        self.answers: list[bool] = []

    @property
    def items(self) -> dict[Any, Any]:
        frame = sys._getframe(1)
        self.answers.append(uses_one_key(frame.f_code, frame.f_lasti, "items"))
        return {1: 1, (1, 1): 1, "1": 1, "a1": 1}


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        *[
            (line, True)
            for line in (
                "it.items[k]",
                "it.items[k] = k",
                "it.items[k] += 1",
                "del it.items[k]",
                "it.items[k, k]",
                "it.items[k + 0].real",
                "it.items[k.real]",
                "it.items[str(k)]",
                "it.items[k.bit_length()]",
                "it.items[f'a{k}']",
                "it.items[other[0]]",
                "k not in it.items",
                "it.items.get(k)",
                "it.items.pop(k, None)",
                "it.items.setdefault(k, [])",
            )
        ],
        *[
            (line, False)
            for line in (
                "it.items",
                "own = it.items; own[k]",
                "(own := it.items)[k]",
                "get = it.items.get",
                "it.items.keys()",
                "len(it.items)",
                "it.items in other",
                "other[0] = it.items",
                "(it.items, k)[k]",
                "[it.items][0]",
                "max(it.items, {}, key=len)[k]",
                "isinstance(it.items, dict)",
                "(it.items | {})[k]",
                "f'{it.items}'[k]",
                "(it.items or other)[k]",
                "getattr(it, 'items')[k]",
                "[*it.items]",
            )
        ],
    ],
)
def test_only_a_use_of_one_key_is_recognized(line: str, expected: bool) -> None:
    space: dict[str, Any] = {}
    exec(f"def use(it, k, other):\n    {line}", space)
    space["use"](probe := Probe(), 1, [1])
    assert probe.answers == [expected]


def test_a_batch_compares_only_few_items(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(savepoints, "OBJECT_TRACKED_VALUES", 20)
    monkeypatch.delattr(Tracker, "adopt")
    sizes, changes = [], Tracker.changes
    monkeypatch.setattr(Tracker, "changes", lambda it: sizes.append(len(it)) or changes(it))

    def batch(bank: Bank) -> None:
        held = bank.jobs[0].notes
        for key in [*range(100)] * 2:
            skip(bank, lambda it, key=key: (it.jobs[key].notes.append("no"), held.append("no")))
            attempt(bank, lambda it, key=key: setattr(it.jobs[key], "notes", [str(key)]))
        assert held == []

    (stored := filled(100)).do(batch)
    assert stored.loaded().jobs == {key: Job(key, [str(key)]) for key in range(100)}
    assert max(sizes) < 50


@pytest.mark.parametrize(("uses", "exposures"), [(90, 0), (110, 1)])
def test_many_uses_between_few_savepoints_end_the_watching(
    uses: int, exposures: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(watched, "OBJECT_WATCHED_USES", 100)
    seen, expose = [], WatchedDict.expose
    monkeypatch.setattr(WatchedDict, "expose", lambda it: seen.append(None) or expose(it))
    filled(5).do(lambda it: (skip(it, bool), [it.jobs[0] for _ in range(uses)]))
    assert len(seen) == exposures


def test_an_undone_removal_keeps_the_order_and_causes_no_search(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.delattr(tracker, "_invalidate_iterators")
    (stored := filled(5)).do(lambda it: skip(it, lambda it: (put(it, 9), it.jobs.pop(2))))
    assert [*stored.loaded().jobs] == [*range(5)]


def put(bank: Bank, n: int) -> None:
    bank.jobs[n] = Job(n)


def count(bank: Bank, n: int) -> None:
    bank.counts.setdefault(n, 0)
    bank.counts[n] += 1


def move(bank: Bank, n: int) -> None:
    if n in bank.jobs:
        bank.jobs[n // 2] = bank.jobs[n]
        if n:
            del bank.jobs[n]


BY_KEY: list[Any] = [
    *(put, put, count),
    lambda s, n: n in s.jobs and s.jobs[n].notes.append("x"),
    lambda s, n: n in s.jobs and setattr(s.jobs[n], "notes", [str(n)]),
    lambda s, n: s.jobs.get(n, Job(0)).notes.append("got"),
    lambda s, n: s.jobs.setdefault(n, Job(n)).notes.append("set"),
    lambda s, n: repr((s.jobs.get(n), s.counts.get(n), s.groups.get(n % 4))),
    lambda s, n: s.groups.setdefault(n % 4, {}).setdefault(n % 9, []).append(n),
    lambda s, n: s.groups.get(n % 4, {}).pop(n % 9, None),
]
OTHERS: list[Any] = [
    move,
    lambda s, n: repr(s.jobs.pop(n, None)),
    lambda s, n: s.counts.pop(n, None),
    lambda s, n: repr(s),
    lambda s, n: [job.notes.append("all") for job in s.jobs.values() if job.rank == n],
    lambda s, n: s.counts.get(len(s.counts)),
    lambda s, n: setattr(s, "counts", {n: n}),
    lambda s, n: s.groups.setdefault(n % 4, {n: [len(s.groups)]}).clear(),
]


def hold(bank: Bank, held: list[Any], n: int) -> None:
    if n in bank.jobs:
        held.append(bank.jobs[n].notes if n % 3 else bank.jobs[n])
        skip(bank, bool)


def draw(random: Random, depth: int) -> list[Any]:
    steps: list[Any] = []
    for _ in range(random.randrange(12 if depth == 0 else 5)):
        kind, n = random.random(), random.randrange(10)
        change = random.choice(OTHERS if random.random() < 0.12 else BY_KEY)
        if kind < 0.35 and depth < 3:
            steps.append(Inner(draw(random, depth + 1), random.random() < 0.5, True))
        elif kind < 0.55:
            use = hold if depth == 0 and kind < 0.47 else poke
            steps.append(lambda bank, held, use=use, n=n: use(bank, held, n))
        else:
            steps.append(lambda bank, _, change=change, n=n: change(bank, n))
    return steps


@pytest.mark.ci
@pytest.mark.usefixtures("tiny")
@pytest.mark.parametrize("seed", seeds(range(2), soak=60))
def test_random_uses_equal_real_savepoints(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(savepoints, "OBJECT_TRACKED_VALUES", -(10**6) if seed % 2 == 0 else 5)
    parked, park = [], WatchedDict.park
    monkeypatch.setattr(WatchedDict, "park", lambda *args: parked.append(None) or park(*args))
    random, stored, model = Random(seed), Stored(MODEL), Bank()
    for _ in range(60):
        steps, outcomes = draw(random, 0), []

        def program(bank: Bank, steps: Any = steps, outcomes: Any = outcomes) -> None:
            seen: list[Any] = []
            with contextlib.suppress(ZeroDivisionError):
                run(bank, [], steps, seen, is_model=not outcomes)
            outcomes.append(seen)

        program(model)
        stored.do(program)
        assert outcomes[-1] == outcomes[0]
        assert repr(stored.loaded()) == repr(model)
    assert parked
