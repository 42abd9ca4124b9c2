"""Turns the attempts of a run into the figures of its row."""

import statistics
import sys
from collections.abc import Callable
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from bench.overload.clients import ANSWERED, OUTCOMES

#: How long requests arrive before the first peak.
BEFORE_SECONDS = 2
#: Service is normal while this part of each second's requests succeeds at the first attempt.
NORMAL = 0.99


class Result(NamedTuple):
    """The capacity per second, the parts of it that the peak has sent and got, and the recovery."""

    capacity: float
    sent: float
    answered: float
    normal_after_s: int


def summed_up(
    attempts: NDArray[Any], capacity: float, peak_seconds: int, after_seconds: int, number: int
) -> Result:
    """Return the figures of one peak of a run. The first has the number 0."""
    start = BEFORE_SECONDS + number * (peak_seconds + after_seconds)
    peak = slice(start, start + peak_seconds)
    end = peak.stop + after_seconds

    def per_second(times_s: NDArray[Any]) -> NDArray[Any]:
        return np.bincount(times_s.astype(int), minlength=end)[:end]

    is_first, is_answered = attempts["number"] == 0, attempts["outcome"] == ANSWERED
    sent = per_second(attempts["arrived_s"][is_first])
    answered = per_second(attempts["ended_s"][is_answered])
    at_once = per_second(attempts["arrived_s"][is_first & is_answered])
    abnormal = np.flatnonzero((at_once < NORMAL * np.maximum(sent, 1))[peak.stop :])
    normal_after_s = int(abnormal.max(initial=-1)) + 1
    sent_part, answered_part = (it[peak].mean() / capacity for it in (sent, answered))
    return Result(capacity, sent_part, answered_part, normal_after_s)


def worst(peaks: list[Result]) -> Result:
    """Return the worst value of each figure among the peaks of one round."""
    capacities, sent, answered, normal_after_s = zip(*peaks, strict=True)
    return Result(capacities[0], min(sent), min(answered), max(normal_after_s))


def print_timeline(attempts: NDArray[Any]) -> None:
    """Print how many attempts have ended in each second with each outcome."""
    print(*(f"{it:>11}" for it in ("second", *OUTCOMES)), file=sys.stderr)
    seconds = attempts["ended_s"].astype(int)
    for second in range(seconds.max() + 1):
        counts = np.bincount(attempts["outcome"][seconds == second], minlength=len(OUTCOMES))
        print(*(f"{it:11}" for it in (second, *counts)), file=sys.stderr)


def cells(results: list[Result], after_seconds: int) -> list[str]:
    """Format the median of each figure, and in parentheses its least and its greatest value."""

    def cell(values: tuple[float, ...], form: Callable[[float], str], unit: str) -> str:
        least, middle, most = map(form, (min(values), statistics.median(values), max(values)))
        return middle + unit + f" ({least} to {most})" * (least != most)

    capacities, sent, answered, normal_after_s = zip(*results, strict=True)
    return [
        cell(capacities, "{:,.0f}".format, ""),
        *(cell(parts, lambda it: f"{100 * it:.0f}", " %") for parts in (sent, answered)),
        cell(normal_after_s, lambda it: f"{'over ' * (it == after_seconds)}{it:g}", " s"),
    ]
