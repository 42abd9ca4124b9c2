"""The words for one figure, one ratio or one contestant."""

import re
from collections.abc import Mapping
from math import inf

from bench.page.comparisons import MARGIN, NANOSECONDS, RATE, Comparison, Entry, Ratio
from bench.support.harness import duration, factor
from bench.support.report import figure

#: Nanoseconds in each unit of time.
TIMES = {NANOSECONDS: 1, "µs": 1e3, "ms": 1e6, "s": 1e9}
#: A time says which of these it is for. For other operations, it is the time of the whole work.
PARTS = {"key", "node", "point", "proposal", "voter", "entry", "message"}


def amount(row: Comparison, entry: Entry) -> str:
    """Return a contestant's result, with its unit."""
    result = row.result(entry)
    if row.unit in TIMES:
        return duration(result * TIMES[row.unit]) + f" per {row.per}" * (row.per in PARTS)
    if row.unit.startswith(("/", "x ", "% ")):
        return figure(result) + row.unit
    return f"{figure(result)} {row.unit}"


def value(row: Comparison, entry: Entry, *, with_wait: bool = True) -> str:
    """Return a contestant's `amount`, with what else is known of it."""
    text = amount(row, entry)
    if with_wait and entry.waits_ms:
        text += ", median wait {}, p99 {}".format(*(duration(it * 1e6) for it in entry.waits_ms))
    if entry.cpu_us is not None:
        text += f", {duration(entry.cpu_us * 1e3)} of CPU"
    if missed := len(row.ours.values) - len(entry.values):
        text += f" (it failed in {missed} of {len(row.ours.values)} rounds)"
    return text


def size(row: Comparison, ratio: Ratio) -> str:
    """Return how far ours is ahead or behind in the median, such as "5.44x faster"."""
    is_ahead = ratio.median >= 1
    is_speed = row.unit in (RATE, *TIMES)
    word = (("lower", "higher"), ("faster", "slower"))[is_speed][not is_ahead]
    times = (ratio if is_ahead else ratio.inverse()).median
    return word if times == inf else f"{factor(times)} {word}"


def _undecided(ratio: Ratio) -> str:
    """Return the words for an outcome that is neither a lead nor a loss, or else nothing."""
    if ratio.outcome != "tie":
        return "too noisy to tell" * (ratio.outcome == "noisy")
    if ratio.is_within_margin:
        return f"within {MARGIN - 1:.0%}"
    return "slightly ahead" if ratio.median > 1 else "slightly behind"


def verdict(row: Comparison, other: Entry) -> str:
    """Return the outcome against another contestant, with the interval of its ratio."""
    ratio = row.ratio(other)
    if words := _undecided(ratio):
        shown = ratio
        text = words + f": {factor(ratio.median)}" * (ratio.most < inf)
    else:
        shown, text = ratio if ratio.outcome == "lead" else ratio.inverse(), size(row, ratio)
    if ratio.rounds == 1:
        return f"{text} (one round)"
    if shown.most == inf:
        return text
    return f"{text} ({factor(shown.least)[:-1]} to {factor(shown.most)[:-1]})"


def glance(row: Comparison, other: Entry) -> str:
    """Return the median ratio alone. Noise does not hide which side was ahead in it."""
    ratio = row.ratio(other)
    if ratio.outcome == "noisy":
        return f"{_undecided(ratio)} ({size(row, ratio)})"
    return _undecided(ratio) or size(row, ratio)


def named_in(contestant: str, names: Mapping[str, object]) -> list[re.Match[str]]:
    """Find the names of libraries and servers in the name of a contestant."""
    longest_first = "|".join(map(re.escape, sorted(names, key=len, reverse=True)))
    return (
        list(re.finditer(rf"(?<![\w-])(?:{longest_first})(?![\w-])", contestant)) if names else []
    )


def with_versions(contestant: str, versions: Mapping[str, str]) -> str:
    """Put its version after the name of each library or server."""
    for found in reversed(named_in(contestant, versions)):
        contestant = f"{contestant[: found.end()]} {versions[found[0]]}{contestant[found.end() :]}"
    return contestant
