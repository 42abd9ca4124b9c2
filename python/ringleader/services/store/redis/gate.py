"""Lets pipelines of writes wait, while a node has enough of their bytes in flight.

A node parses far faster than a shard commits. If it began all that a bulk load sends, the commands
would time out in the shard's queue. So a pipeline needs an *admission*, which covers the input that
has arrived by then. A connection that sends more than that queues again, behind the others.

Connections are admitted in the order of their arrival. A client that hears nothing for seconds
would time out and send its pipeline again. So about once a second, each connection that waits is
admitted for one command, and keeps its place.

That does not help clients with a deadline for the whole pipeline, and a queue that is longer than
it would answer nobody in time. So if clients leave a queue that keeps growing, most whole
admissions go to the newest connection (adaptive LIFO). The others go to the oldest, so none waits
without end.
"""

from __future__ import annotations

import math
from collections import OrderedDict, deque
from collections.abc import Callable
from typing import Final, Protocol, final

from ringleader.limits import (
    CLIENT_GIVE_UP_SECONDS,
    CLIENTS_FLIGHT_COMMANDS,
    OVERLOAD_REPORT_S,
    OVERLOAD_TARGET_S,
)
from ringleader.runtime.groups.overload import OverloadDetector, Sample

#: During an overload, the oldest connection gets one of so many admissions.
_OLDEST_EVERY: Final = 8


class Applicant(Protocol):
    """The part of a `RedisSession` that waits at a gate."""

    @property
    def is_waiting(self) -> bool:
        """Return whether commands are in flight."""

    def admit(self, is_whole: bool) -> int:
        """Let all received input begin soon, or one write. Return the bytes that count for it."""


@final
class Gate:
    """Bounds the bytes in flight of some connections, and queues those that find no room.

    Attributes:
        command_bytes: the work for one command, which counts in addition to its size.
        flight_bytes: the sum with which the admitted connections count.
        overloaded_s: when the queue was last seen to keep growing.
    """

    def __init__(self, bytes_max: int, now_s: Callable[[], float]) -> None:
        self._bytes_max, self._now_s = bytes_max, now_s
        self.command_bytes = bytes_max // CLIENTS_FLIGHT_COMMANDS
        self.flight_bytes = 0
        self.overloaded_s = -math.inf
        #: The bytes and the time of each connection's last admission.
        self._admitted: dict[Applicant, tuple[int, float]] = {}
        #: Since when each connection waits, oldest first.
        self._queue: OrderedDict[Applicant, float] = OrderedDict()
        #: Those that are due for one command, and when the last of them got it.
        self._due: deque[Applicant] = deque()
        self._due_served_s = -math.inf
        self._is_lifo = False
        self._queued_count = self._dequeued_count = 0
        self._detector = OverloadDetector()

    @property
    def is_overloaded(self) -> bool:
        """Whether the queue keeps growing, or did so a moment ago."""
        return self._now_s() < self.overloaded_s + OVERLOAD_REPORT_S

    def enter(self, applicant: Applicant) -> bool:
        """Admit a connection and return True, or queue it until its `admit` is called.

        Its own bytes do not hold it up, so a lone pipeline has only the limits of a connection.
        """
        own_bytes, _ = self._admitted.get(applicant, (0, 0))
        if not self._queue and self.flight_bytes - own_bytes < self._bytes_max:
            self._admitted[applicant] = own_bytes, self._now_s()
            return True
        if applicant not in self._queue:
            self._queue[applicant] = self._now_s()
            self._queued_count += 1
        return False

    def count(self, applicant: Applicant, size: int) -> None:
        """Note what an admitted connection has in flight now."""
        if entry := self._admitted.get(applicant):
            self._admitted[applicant] = size, entry[1]
            self.flight_bytes += size - entry[0]
            self._admit_queued()

    def leave(self, applicant: Applicant) -> None:
        """Forget a connection, whether it is admitted or waits."""
        self._queue.pop(applicant, None)
        self.flight_bytes -= self._admitted.pop(applicant, (0, 0))[0]
        self._admit_queued()

    def note_departure(self) -> None:
        """Note that a client has closed its connection before it had all its replies."""
        self._is_lifo = self.is_overloaded

    def poll(self) -> None:
        """Watch the queue, and stop counting old admissions. Those wait for something else than
        the node's capacity, such as a script or a WAIT. Call this several times a second."""
        now_s = self._now_s()
        for applicant, (size, since_s) in [*self._admitted.items()]:
            if now_s - since_s > OVERLOAD_REPORT_S:
                del self._admitted[applicant]
                self.flight_bytes -= size
        self._is_lifo &= self.is_overloaded
        long_ago_s = now_s - CLIENT_GIVE_UP_SECONDS  # a longer silence may make a client give up
        if not self._due and self._due_served_s < long_ago_s:
            self._due.extend(it for it, since_s in self._queue.items() if since_s < long_ago_s)
        self._admit_queued()
        wait_s = now_s - next(iter(self._queue.values()), now_s)
        self._detector.note(Sample(now_s, self._queued_count, self._dequeued_count), wait_s)
        if self._detector.is_overloaded and wait_s > OVERLOAD_TARGET_S:
            self.overloaded_s = now_s

    def _admit_queued(self) -> None:
        while self._due and self.flight_bytes < self._bytes_max:
            if (applicant := self._due.popleft()) in self._queue and not applicant.is_waiting:
                self._due_served_s = self._now_s()
                self._admit(applicant, is_whole=False)
        while self._queue and self.flight_bytes < self._bytes_max:
            self._dequeued_count += 1
            takes_newest = self._is_lifo and self._dequeued_count % _OLDEST_EVERY > 0
            self._admit(self._queue.popitem(last=takes_newest)[0], is_whole=True)

    def _admit(self, applicant: Applicant, is_whole: bool) -> None:
        size = applicant.admit(is_whole)
        self.flight_bytes += size - self._admitted.get(applicant, (0, 0))[0]
        self._admitted[applicant] = size, self._now_s()
