"""Measuring services that run in processes of their own, in turns, and how their results look.

As in `bench.support.harness`: every contestant has a turn in every round, the rounds begin with
another one each time, and what is reported are medians over the rounds, and of ratios within a
round.  A turn loads one service for about `TURN_SECONDS`; the others run, and are idle.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from statistics import median
from typing import Any

from bench.cluster.services import Sample, Service, Work
from bench.support.cases import SMALL
from bench.support.harness import Absent, Seconds, Spread, Verdict

ROUNDS = 2 if SMALL else 3
TURN_SECONDS = 0.1 if SMALL else 1.0
#: Few: far from the other members, one client gets only some dozen answers a second.
COUNT_MIN = 20
TRIES = 3


@dataclass(frozen=True)
class RateGoal:
    """At least so many operations a second."""

    rate: float
    of: str = "ringleader"


@dataclass(frozen=True)
class LatencyGoal:
    """At most so many milliseconds; `quantile` is 50 or 99."""

    ms: float
    quantile: int
    of: str = "ringleader"


Goal = RateGoal | LatencyGoal


@dataclass(frozen=True)
class Score:
    name: str
    kind: str
    note: str
    rate: Spread
    p50_ms: float
    p99_ms: float
    ratio: float  # of our rate to its rate, within a round
    failed: int
    rates: list[float]  # in the order of the rounds


@dataclass(frozen=True)
class Result:
    title: str
    scores: list[Score]
    absent: list[Absent]
    verdicts: list[Verdict] = field(default_factory=list)

    def as_json(self) -> dict[str, Any]:
        return asdict(self)

    def seconds(self) -> Seconds:
        return {score.name: [1 / rate for rate in score.rates] for score in self.scores}


def measure(
    title: str,
    work: Work,
    services: Sequence[Service],
    goals: Sequence[Goal] = (),
    absent: Sequence[Absent] = (),
) -> Result:
    """Load each service in turns.  The first one is ours.  A turn of another's that broke off is
    taken again.

    Raises:
        RuntimeError: a load generator broke off: ours, or another's `TRIES` times.
    """
    entered: list[Service] = []
    counts: list[int] = []
    left_out = list(absent)
    count_min = max(COUNT_MIN, 2 * work.connections * work.depth)
    for service in services:
        count = count_min
        # The first operations pay for connections, so that later estimates are better.
        for share in (0.1, 0.2, 1.0):
            found = _loaded(service, work, count)
            if found is None:
                break
            # redis-benchmark counts whole milliseconds: the rate of a short run may be infinite.
            count = max(count_min, int(min(found.rate * TURN_SECONDS * share, 50 * count)))
        else:
            entered.append(service)
            counts.append(count)
            continue
        left_out.append(Absent(service.name, "has no such thing"))
    samples: list[list[Sample]] = [[] for _ in entered]
    for round_number in range(ROUNDS):
        for turn in range(len(entered)):
            at = (turn + round_number) % len(entered)
            sample = _loaded(entered[at], work, counts[at])
            assert sample is not None
            samples[at].append(sample)
    scores = [
        _score(service, own, samples[0]) for service, own in zip(entered, samples, strict=True)
    ]
    by_name = {score.name: score for score in scores}
    return Result(title, scores, left_out, [_verdict(goal, by_name) for goal in goals])


def _loaded(service: Service, work: Work, count: int) -> Sample | None:
    for _ in range(0 if service.kind == "ours" else TRIES - 1):
        with suppress(RuntimeError):
            return service.load(work, count)
    return service.load(work, count)


def _score(service: Service, own: Sequence[Sample], ours: Sequence[Sample]) -> Score:
    return Score(
        service.name,
        service.kind,
        service.note,
        Spread.of([sample.rate for sample in own]),
        median(sample.p50_ms for sample in own),
        median(sample.p99_ms for sample in own),
        median(first.rate / sample.rate for first, sample in zip(ours, own, strict=True)),
        sum(sample.failed for sample in own),
        [sample.rate for sample in own],
    )


def _verdict(goal: Goal, scores: dict[str, Score]) -> Verdict:
    who = "" if goal.of == "ringleader" else f"{goal.of}: "
    score = scores.get(goal.of)
    if isinstance(goal, RateGoal):
        text = f"{who}≥ {goal.rate:,.0f} /s"
        if score is None:
            return Verdict(text, "not measured", None)
        return Verdict(text, f"{score.rate.median:,.0f} /s", score.rate.median >= goal.rate)
    text = f"{who}p{goal.quantile} ≤ {goal.ms:g} ms"
    if score is None:
        return Verdict(text, "not measured", None)
    value = score.p50_ms if goal.quantile == 50 else score.p99_ms
    return Verdict(text, f"{value:.3g} ms", value <= goal.ms)


# --- times that are measured a few times each -----------------------------------------------------


@dataclass(frozen=True)
class Times:
    """How long something took each time, in seconds; or how much it took, in another unit."""

    name: str
    values: list[float]
    note: str = ""


@dataclass(frozen=True)
class TimesResult:
    title: str
    unit: str
    entries: list[Times]
    absent: list[Absent]
    verdicts: list[Verdict] = field(default_factory=list)

    def as_json(self) -> dict[str, Any]:
        return asdict(self)

    def seconds(self) -> Seconds:
        """The time of one operation. It is empty if the unit is neither a time nor a rate."""
        if self.unit == "/s":
            return {each.name: [1 / rate for rate in each.values] for each in self.entries}
        if size := {"s": 1.0, "ms": 1e-3, "µs": 1e-6}.get(self.unit):
            return {each.name: [value * size for value in each.values] for each in self.entries}
        return {}


def measure_times(
    title: str,
    unit: str,
    entries: Sequence[tuple[str, str, Callable[[], float]]],
    *,
    rounds: int,
    at_most: float | None = None,
    absent: Sequence[Absent] = (),
) -> TimesResult:
    """Call each (name, note, call) in turns; the first is ours, its median has to be `at_most`.

    When another's call fails in some round, its note says so.
    """
    values: list[list[float]] = [[] for _ in entries]
    failures: list[list[str]] = [[] for _ in entries]
    for round_number in range(rounds):
        for turn in range(len(entries)):
            at = (turn + round_number) % len(entries)
            try:
                values[at].append(entries[at][2]())
            except RuntimeError as error:
                if at == 0:
                    raise
                failures[at].append(str(error))
    found = []
    missing = list(absent)
    for (name, note, _), own, failed in zip(entries, values, failures, strict=True):
        if failed:
            note = f"{note}; {len(failed)} of {rounds} rounds: {failed[0]}".removeprefix("; ")
        if own:
            found.append(Times(name, own, note))
        else:
            missing.append(Absent(name, note))
    verdicts = []
    if at_most is not None:
        worst = median(values[0])
        verdicts.append(Verdict(f"≤ {at_most:g} {unit}", f"{worst:.3g} {unit}", worst <= at_most))
    return TimesResult(title, unit, found, missing, verdicts)
