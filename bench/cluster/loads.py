"""Measuring services that run in processes of their own, in turns, and how their results look.

As in `bench.support.harness`, every contestant has a turn in every round, and the rounds begin with
another one each time. A result has the medians over the rounds, and those of the ratios within a
round. A turn begins when all services have become idle.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import asdict, dataclass, field, replace
from functools import partial
from statistics import median
from typing import Any

from bench.cluster.generator import KEYS, VALUE_BYTES, NoPauseError, Sample, Work
from bench.cluster.lineup import Field
from bench.cluster.machine import CpuMeter, cpu_seconds, wait_until_idle
from bench.cluster.stores.service import Service, retried
from bench.support.cases import HEADLINES, scaled
from bench.support.harness import Absent, Seconds, Spread, Verdict, factor

ROUNDS = scaled(5, 2)
TURN_SECONDS = scaled(0.3 if HEADLINES else 0.4, 0.1)
#: For the page's headline rows. In a short turn, one slow sync or snapshot can turn a round over.
LONG_TURN_SECONDS = scaled(TURN_SECONDS if HEADLINES else 2.0, TURN_SECONDS)
#: For those of them that five rounds leave undecided.
CLOSE_ROUNDS = scaled(ROUNDS if HEADLINES else 25, ROUNDS)
UNIFORM_KEYS = f"Values have {VALUE_BYTES} bytes, and keys are chosen uniformly from {KEYS:,}."


@dataclass(frozen=True)
class Schedule:
    """How many rounds a load has, and how long each contestant's turn lasts."""

    rounds: int = ROUNDS
    turn_s: float = TURN_SECONDS


USUAL = Schedule()


@dataclass(frozen=True)
class AtLeast:
    """Our rate is at least so many times that of `peer`."""

    times: float
    peer: str


@dataclass(frozen=True)
class AtMost:
    """Our value is at most so many times that of `peer`. Without a peer, the unit is a ratio."""

    times: float
    peer: str = ""


@dataclass(frozen=True)
class Score:
    """One contestant's part of a result.

    Attributes:
        rates: operations a second in each round.
        ratio: our rate divided by its rate, within a round.
        cpu_us: the CPU time of all its servers for one operation, without that of the clients.
        idle_percent: the share of a core that the other stores took during its turns.
    """

    name: str
    kind: str
    note: str
    version: str
    settings: str
    guarantee: str
    rate: Spread
    rates: list[float]
    ratio: Spread
    p50_ms: float
    p99_ms: float
    p999_ms: float
    cpu_us: float
    idle_percent: float


@dataclass(frozen=True)
class Turn:
    """What a load measured, with the CPU time of its servers and the share that the others took."""

    sample: Sample
    cpu_s: float
    share_of_others: float


@dataclass(frozen=True)
class Result:
    title: str
    setting: str
    scores: list[Score]
    absent: list[Absent]
    verdicts: list[Verdict]

    def as_json(self) -> dict[str, Any]:
        return asdict(self)

    def seconds(self) -> Seconds:
        return {score.name: [1 / rate for rate in score.rates] for score in self.scores}


def in_turns(count: int, rounds: int) -> Iterator[int]:
    """Yield the numbers of `count` contestants in the order of their turns."""
    return ((turn + first) % count for first in range(rounds) for turn in range(count))


def measure(
    title: str,
    work: Work,
    entered: Field,
    goals: Sequence[AtLeast] = (),
    setting: str = UNIFORM_KEYS,
    schedule: Schedule = USUAL,
) -> Result:
    """Load each service in turns, after a short turn that does not count. The first one is ours.

    Raises:
        RuntimeError: a load broke off or got a wrong reply: ours once, or a peer's in every try.
    """
    services = entered.present
    pids = sorted({pid for service in services for pid in service.pids()})
    for service in services:
        _turn(service, work, pids, TURN_SECONDS)
    turns: list[list[Turn]] = [[] for _ in services]
    for at in in_turns(len(services), schedule.rounds):
        turns[at].append(_turn(services[at], work, pids, schedule.turn_s))
    ours = [turn.sample.rate for turn in turns[0]]
    scores = [_score(service, own, ours) for service, own in zip(services, turns, strict=True)]
    ratios = {score.name: score.ratio.median for score in scores}
    absent = {each.name for each in entered.absent}
    verdicts = []
    for goal in goals:
        text = f"≥ {goal.times:g}x {goal.peer}"
        if ratio := ratios.get(goal.peer):
            verdicts.append(Verdict(text, factor(ratio), ratio >= goal.times))
        elif goal.peer in absent:
            verdicts.append(Verdict(text, "not measured", None))
    return Result(title, setting, scores, entered.absent, verdicts)


def _turn(service: Service, work: Work, pids: Sequence[int], seconds: float) -> Turn:
    def take() -> Turn:
        wait_until_idle(pids)
        own = service.pids()
        others, before_s = CpuMeter(set(pids) - set(own)), cpu_seconds(own)
        sample = service.load(work, seconds)
        return Turn(sample, sample.cpu_s or cpu_seconds(own) - before_s, others.share())

    return retried(service, take)


def _score(service: Service, turns: list[Turn], ours: list[float]) -> Score:
    rates = [turn.sample.rate for turn in turns]
    return Score(
        name=service.name,
        kind=service.kind,
        note=service.note,
        version=service.store.version(),
        settings=service.store.settings(),
        guarantee=service.guarantee,
        rate=Spread.of(rates),
        rates=rates,
        ratio=Spread.of([first / own for first, own in zip(ours, rates, strict=True)]),
        p50_ms=median(turn.sample.p50_ms for turn in turns),
        p99_ms=median(turn.sample.p99_ms for turn in turns),
        p999_ms=median(turn.sample.p999_ms for turn in turns),
        cpu_us=1e6 * median(turn.cpu_s / turn.sample.count for turn in turns),
        idle_percent=100 * median(turn.share_of_others for turn in turns),
    )


# --- times and amounts, of which less is better --------------------------------------------------


@dataclass(frozen=True)
class Times:
    """How long something took in each round, or how much it took.

    Attributes:
        ratio: its value divided by ours, within a round. None if it missed a round.
    """

    name: str
    values: list[float]
    note: str = ""
    kind: str = "peer"
    ratio: Spread | None = None

    @classmethod
    def of(cls, service: Service, values: list[float]) -> Times:
        return cls(service.name, values, service.store.settings(), service.kind)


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


def take_times(
    services: Sequence[Service], call: Callable[[Any], float], rounds: int
) -> list[Times]:
    """Call with each service in turns. If a peer's call fails in some round, its note says so.

    A turn whose strike has missed the leader has measured nothing, and is taken again.
    """

    def take(service: Service) -> float:
        wait_until_idle([pid for each in services for pid in each.pids()])
        return call(service)

    values: list[list[float]] = [[] for _ in services]
    failures: list[list[str]] = [[] for _ in services]
    for at in in_turns(len(services), rounds):
        try:
            values[at].append(retried(services[at], partial(take, services[at]), (NoPauseError,)))
        except RuntimeError as error:
            if services[at].runs_our_code:
                raise
            failures[at].append(str(error))
    found = [*map(Times.of, services, values)]
    for at, failed in enumerate(failures):
        if failed:
            note = f"{found[at].note}; {len(failed)} of {rounds} rounds: {failed[0]}"
            found[at] = replace(found[at], note=note)
    return found


def compare_times(
    title: str,
    unit: str,
    entries: Sequence[Times],
    absent: Sequence[Absent] = (),
    goals: Sequence[AtMost] = (),
) -> TimesResult:
    """Add the ratios and the verdicts. The first entry is ours."""
    ours = entries[0].values
    absent = [*absent, *(Absent(each.name, each.note) for each in entries if not each.values)]
    measured = {each.name: each for each in entries if each.values}
    for name, each in measured.items():
        if len(each.values) == len(ours):
            ratios = [own / first for first, own in zip(ours, each.values, strict=True)]
            # Quartiles need two values.
            measured[name] = replace(each, ratio=Spread.of(ratios if ratios[1:] else ratios * 2))
    verdicts = []
    for goal in goals:
        text, peer = f"≤ {goal.times:g}x {goal.peer}", measured.get(goal.peer)
        if not goal.peer:
            value = median(ours)
            text = f"≤ {goal.times:g} {unit}"
            verdicts.append(Verdict(text, f"{value:.3g} {unit}", value <= goal.times))
        elif peer and peer.ratio:
            value = 1 / peer.ratio.median
            verdicts.append(Verdict(text, factor(value), value <= goal.times))
        elif peer or any(each.name == goal.peer for each in absent):
            verdicts.append(Verdict(text, "not measured", None))
    return TimesResult(title, unit, [*measured.values()], absent, verdicts)
