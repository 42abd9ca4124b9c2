"""Bounds the time for which a connection waits to be accepted by an overloaded node.

The event loop accepts one connection in each iteration. If plain commands use up the node's CPU,
the shards' queues stay short, and the excess waits here. It is judged like a shard's queue.

A burst of connections looks the same, and its clients may be glad to wait. So refusing begins only
when clients give up, and then lasts until the overload ends.

A refusing node also tries to keep half of the queue free. A full one drops new connections
silently, so that their clients retry only after their timeouts, long after the overload has ended.
But each refusal brings a retry too, so refusing may take only a part of the node's time.
"""

from __future__ import annotations

from typing import final

from ringleader.limits import CLIENTS_GIVEN_UP_PART, CLIENTS_REFUSAL_SECONDS, OVERLOAD_TARGET_S
from ringleader.runtime.groups.arrivals import ArrivalTimes
from ringleader.runtime.groups.overload import OverloadDetector, Sample
from ringleader.runtime.net.backlog import Backlog


@final
class AcceptQueue:
    """Follows the connections of one port. Its owner raises `accepted_count` for each."""

    def __init__(self) -> None:
        self.detector = OverloadDetector()
        self.is_refusing = False
        self.accepted_count = 0
        self._refused_count = 0
        #: The arrivals that a full queue has turned away, counted as one queue for each poll.
        self._unseen_count = 0
        self._arrivals = ArrivalTimes()
        #: The connections that were accepted, and the clients that gave up, before the delays.
        self._accepted_before = self._given_up_before = 0

    def poll(self, backlog: Backlog, now_s: float, given_up_count: int) -> int:
        """Refuse the oldest connections during an overload, and return how many.

        Args:
            given_up_count: how many of the node's clients have ever left without their answer.
        """
        waiting_count, over_half_count, is_full = backlog.measure()
        self._unseen_count += waiting_count * is_full
        left_count = self.accepted_count + self._refused_count
        self._arrivals.note(left_count + waiting_count, now_s, left_count)
        arrived = left_count + waiting_count + self._unseen_count
        wait_s = now_s - self._arrivals.of(left_count + 1, now_s)
        self.detector.note(Sample(now_s, arrived, self.accepted_count), wait_s)
        is_overloaded = self.detector.allowance > 0
        if wait_s <= OVERLOAD_TARGET_S and not is_overloaded:
            self._accepted_before, self._given_up_before = self.accepted_count, given_up_count
        tolerated = CLIENTS_GIVEN_UP_PART * (self.accepted_count - self._accepted_before)
        are_giving_up = given_up_count - self._given_up_before > tolerated
        self.is_refusing = is_overloaded and (self.is_refusing or are_giving_up)
        if not self.is_refusing:
            return 0
        late_count = self._arrivals.last_by(now_s - OVERLOAD_TARGET_S) - left_count
        count = backlog.refuse(max(late_count, over_half_count), CLIENTS_REFUSAL_SECONDS)
        self._refused_count += count
        return count
