"""Tells an overloaded shard from one that works off a backlog.

As in CoDel, a queue is judged by how long its commands wait. It is overloaded if that time has
stayed above `OVERLOAD_TARGET_S` for a whole `OVERLOAD_INTERVAL_S`. A refusal costs more than a lost
packet, so two more conditions hold:

1. More commands have arrived in that interval than were executed. The queue after a failover or a
   burst shrinks, and that of clients which wait for their replies does not grow.
2. The shard has made progress. While it stands still, as behind one long script, nothing is known
   of its capacity, and refusing a command would serve no other one sooner.
"""

from __future__ import annotations

import math
from typing import NamedTuple, final

from ringleader.limits import OVERLOAD_INTERVAL_S, OVERLOAD_RATIO, OVERLOAD_TARGET_S


class Sample(NamedTuple):
    """How many commands had arrived at a queue by some time, and how many were executed."""

    at_s: float
    arrived: int
    executed: int


@final
class OverloadDetector:
    """Follows one queue.

    Attributes:
        allowance: 0, or during an overload, the commands that the shard executes within the target.
        overloaded_s: when the queue was last overloaded.
    """

    def __init__(self) -> None:
        self.allowance = 0
        self.overloaded_s = -math.inf
        #: The last sample that has shown progress, and the one that began the present interval.
        self._last = Sample(-math.inf, 0, 0)
        self._first: Sample | None = None

    def note(self, sample: Sample, wait_s: float) -> None:
        """Take a sample, and the age of the oldest command. Call this several times an interval."""
        has_stalled = sample.at_s - self._last.at_s > OVERLOAD_INTERVAL_S
        is_late = wait_s > OVERLOAD_TARGET_S
        if has_stalled or not (is_late or self.allowance):
            self._first, self.allowance = None, 0
        if sample.executed == self._last.executed:
            return
        self._last = sample
        if self._first is None:
            self._first = sample if is_late else None
        elif sample.at_s - self._first.at_s >= OVERLOAD_INTERVAL_S:
            self._end_interval(self._first, sample)

    def _end_interval(self, first: Sample, last: Sample) -> None:
        self._first, self.allowance = last, 0
        executed = last.executed - first.executed
        if last.arrived - first.arrived > OVERLOAD_RATIO * executed + 1:
            self.allowance = max(1, int(executed * OVERLOAD_TARGET_S / (last.at_s - first.at_s)))
            self.overloaded_s = last.at_s
