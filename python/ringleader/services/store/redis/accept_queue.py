"""Bounds the time for which a connection waits to be accepted by an overloaded node.

The event loop accepts one connection in each iteration. If plain commands use up the node's CPU,
the shards' queues stay short, and the excess waits here. It is judged like a shard's queue.
"""

from __future__ import annotations

from typing import final

from ringleader.limits import CLIENTS_REFUSED_PER_POLL, OVERLOAD_TARGET_S
from ringleader.runtime.groups.arrivals import ArrivalTimes
from ringleader.runtime.groups.overload import OverloadDetector, Sample
from ringleader.runtime.net.backlog import Backlog


@final
class AcceptQueue:
    """Follows the connections of one port. Its owner raises `accepted_count` for each."""

    def __init__(self) -> None:
        self.detector = OverloadDetector()
        self.accepted_count = 0
        self._refused_count = 0
        #: The polls that have found the queue full, so that arrivals were turned away unseen.
        self._full_count = 0
        self._arrivals = ArrivalTimes()

    def poll(self, backlog: Backlog, now_s: float) -> int:
        """Refuse the connections that have waited too long in an overload, and return how many."""
        waiting_count, is_full = backlog.measure()
        self._full_count += is_full
        left_count = self.accepted_count + self._refused_count
        self._arrivals.note(left_count + waiting_count, now_s, left_count)
        arrived = left_count + waiting_count + self._full_count * CLIENTS_REFUSED_PER_POLL
        wait_s = now_s - self._arrivals.of(left_count + 1, now_s)
        self.detector.note(Sample(now_s, arrived, self.accepted_count), wait_s)
        late_count = self._arrivals.last_by(now_s - OVERLOAD_TARGET_S) - left_count
        if not self.detector.allowance or late_count <= 0:
            return 0
        count = backlog.refuse(min(late_count, CLIENTS_REFUSED_PER_POLL))
        self._refused_count += count
        return count
