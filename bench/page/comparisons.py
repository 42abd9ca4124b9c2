"""The results of all suites in one form, and the rule that decides the outcome of a comparison."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import product
from math import comb, inf
from statistics import median
from typing import Any, Literal

from bench.page.contents import ONLY_PEER, WITHOUT_SIMD, is_shown

#: A lead or a loss is at least this factor in the median.
MARGIN = 1.05
NANOSECONDS, RATE = "ns", "/s"

Outcome = Literal["lead", "tie", "loss", "noisy"]


@dataclass(frozen=True)
class Entry:
    """What one contestant scored in each round. A `kind` of "floor" is a baseline.

    Only servers have the fields that have defaults.
    """

    name: str
    kind: str
    values: Sequence[float]
    waits_ms: tuple[float, float] | None = None  # the median and the 99th percentile
    cpu_us: float | None = None
    version: str = ""
    settings: str = ""
    clients: str = ""
    guarantee: str = ""

    @property
    def median(self) -> float:
        return median(self.values)


@dataclass(frozen=True)
class Ratio:
    """How many times better ours is than another, in the median of the rounds.

    `least` and `most` bound the confidence interval of that median.
    """

    median: float
    least: float
    most: float
    rounds: int

    @property
    def is_within_margin(self) -> bool:
        return self.least > 1 / MARGIN and self.most < MARGIN

    @property
    def outcome(self) -> Outcome:
        """A tie is within the margin, or has one side ahead throughout, but by less than that."""
        if self.least > 1 and self.median >= MARGIN:
            return "lead"
        if self.most < 1 and self.median <= 1 / MARGIN:
            return "loss"
        return "tie" if self.is_within_margin or self.least > 1 or self.most < 1 else "noisy"

    def inverse(self) -> Ratio:
        turned = (quotient(1, each) for each in (self.median, self.most, self.least))
        return Ratio(*turned, self.rounds)


@dataclass(frozen=True)
class Comparison:
    """One row of the page.

    Attributes:
        key: tells the results of one case apart.
        unit: more is better in `RATE`, and less is better in every other unit.
        per: the operation that a time is for, such as "key"; "" if the title says it.
        absent: why a contestant was not measured, by its name.
    """

    case: str
    key: str
    title: str
    unit: str
    ours: Entry
    others: Sequence[Entry]
    absent: dict[str, str]
    per: str = ""

    def _ratios(self, other: Entry) -> list[float]:
        """Pair the rounds. If one side lacks a round, pair each round with all of the other's."""
        own, theirs = self.ours.values, other.values
        pairs = zip(own, theirs, strict=True) if len(own) == len(theirs) else product(own, theirs)
        return [quotient(a, b) if self.unit == RATE else quotient(b, a) for a, b in pairs]

    def result(self, entry: Entry) -> float:
        """Return what a contestant scored in the round that has the median ratio to the best peer.

        So the two results of a row give its ratio. If rounds cannot be paired, it is their median.
        """
        peer, count = self.best_peer, len(self.ours.values)
        if peer is None or not len(peer.values) == len(entry.values) == count:
            return entry.median
        ranked = sorted(zip(self._ratios(peer), self.ours.values, entry.values, strict=True))
        return (ranked[(count - 1) // 2][-1] + ranked[count // 2][-1]) / 2

    def ratio(self, other: Entry) -> Ratio:
        own, theirs, ratios = self.ours.values, other.values, sorted(self._ratios(other))
        outside = outside_the_interval(len(ratios)) if len(own) == len(theirs) else 0
        least, most = ratios[outside], ratios[-1 - outside]
        return Ratio(median(ratios), least, most, min(len(own), len(theirs)))

    @property
    def best_peer(self) -> Entry | None:
        peers = [each for each in self.others if each.kind == "peer"]
        sign = -1 if self.unit == RATE else 1
        return min(
            peers, key=lambda each: (self.ratio(each).median, sign * each.median), default=None
        )

    @property
    def baseline(self) -> Entry | None:
        """A case lists last the baseline that comes closest to its work."""
        return next((each for each in reversed(self.others) if each.kind == "floor"), None)

    @property
    def outcome(self) -> Outcome | None:
        return self.ratio(self.best_peer).outcome if self.best_peer else None


def outside_the_interval(rounds: int) -> int:
    """How many rounds at each end lie outside the 95% interval of the median, by the sign test.

    Up to eight rounds, none does.
    """
    outside = 0
    while 2 * sum(comb(rounds, below) for below in range(outside + 2)) <= 0.05 * 2**rounds:
        outside += 1
    return outside


def quotient(above: float, below: float) -> float:
    """Divide counts, which may be zero."""
    if below == 0:
        return 1.0 if above == 0 else inf
    return above / below


def capitalized(text: str) -> str:
    """Begin with a capital, unless the first word is a name such as `setData`."""
    return text[:1].upper() + text[1:] if text.partition(" ")[0].islower() else text


def comparisons(benchmark: dict[str, Any]) -> Iterator[Comparison]:
    """Yield the rows of one case of a run."""
    case = benchmark["case"]
    for key, data in benchmark["extra_info"].items():
        reader = READERS.get(key.split()[0])
        if reader is None:
            continue
        unit, (ours, *others) = reader(data)
        absent = {each["name"]: each["reason"] for each in data.get("absent", ())}
        per = data["unit"] if key == "paired" else ""
        row = Comparison(case, key, capitalized(data["title"]), unit, ours, others, absent, per)
        yield row
        peers = [each for each in others if each.kind == "peer"]
        for each in others:
            if is_shown(case, each.name):
                title = row.title + each.name.removeprefix("ringleader")
                rivals = [it for it in peers if ONLY_PEER.get(each.name) in (None, it.name)]
                if each.name.endswith(WITHOUT_SIMD):
                    rivals = [it for it in peers if it.name.endswith(WITHOUT_SIMD)]
                yield replace(row, key=each.name, title=title, ours=each, others=rivals)


def _paired(data: dict[str, Any]) -> tuple[str, list[Entry]]:
    return NANOSECONDS, [Entry(it["name"], it["kind"], it["rounds_ns"]) for it in data["scores"]]


def _load(data: dict[str, Any]) -> tuple[str, list[Entry]]:
    return RATE, [
        Entry(it["note"], "floor", it["rates"])  # The note says what the baseline does.
        if it["kind"] == "floor"
        else Entry(
            it["name"],
            it["kind"],
            it["rates"],
            waits_ms=(it["p50_ms"], it["p99_ms"]),
            cpu_us=it["cpu_us"],
            version=it["version"],
            settings=it["settings"],
            clients=it["note"],
            guarantee=it["guarantee"],
        )
        for it in data["scores"]
    ]


def _times(data: dict[str, Any]) -> tuple[str, list[Entry]]:
    return data["unit"], [
        Entry(it["name"], it["kind"], it["values"], settings=it["note"]) for it in data["entries"]
    ]


def _memory(data: dict[str, Any]) -> tuple[str, list[Entry]]:
    before = Entry("the two rings alone", "floor", [data["before"] / 1e6])
    return "MB", [Entry("ringleader", "ours", [data["after"] / 1e6]), before]


#: By the first word of a result's key.
READERS = {"paired": _paired, "load": _load, "times": _times, "memory": _memory}
