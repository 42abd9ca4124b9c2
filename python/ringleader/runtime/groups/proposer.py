"""Decides when the replicas of a node propose their queued commands."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import final

from ringleader.limits import SHARD_GATHER_S
from ringleader.runtime.base.deadline import TIMER_STEP_S, Deadline
from ringleader.runtime.groups.replica import Replica


@final
class Proposer:
    """Lets all replicas of a node propose in the same turn, so that they share frames and syncs.

    The batches that one turn proposes are a *round*. While a round is in flight, all replicas
    collect commands for the next one, for about `SHARD_GATHER_S` at most.
    Reads do not wait for that.

    Args:
        wake: schedules a turn, which must call `flush`. A turn must also follow each commit.
        report: is called with the exception of a replica. The other replicas go on.

    Attributes:
        queues: `flush` has nothing to do while all of these are empty.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        wake: Callable[[], None],
        report: Callable[[Exception], None],
    ) -> None:
        self._wake = wake
        self._report = report
        #: The replicas with new work, and those whose commands wait for the next round.
        self._dirty: list[Replica] = []
        self._waiting: dict[Replica, None] = {}
        #: The replicas of the last round. It is empty once the next round may begin.
        self._round: list[Replica] = []
        self.queues = self._dirty, self._waiting, self._round
        self._deadline = Deadline(loop, self._end_round)

    def add(self, replica: Replica) -> None:
        """Note that a replica has queued commands or reads, and schedule a turn."""
        self._dirty.append(replica)
        self._wake()

    def flush(self) -> None:
        """Begin the reads that replicas have queued, and the next round if it is due."""
        if self._round:
            for replica in self._round:
                if replica.inflight:
                    break
            else:
                self._round.clear()
                self._deadline.clear()
        proposes = not self._round
        if proposes and self._waiting:
            self._dirty[:] = self._waiting | dict.fromkeys(self._dirty)
            self._waiting.clear()
        if not self._dirty:
            return
        dirty = self._dirty.copy()
        self._dirty.clear()
        for replica in dirty:
            try:
                has_commands = replica.queued
                if replica.flush(proposes):
                    self._waiting[replica] = None
                if proposes and has_commands:
                    self._round.append(replica)
            except Exception as error:
                self._report(error)
        if proposes and (self._round or self._waiting):
            self._deadline.set(SHARD_GATHER_S + TIMER_STEP_S)

    def _end_round(self) -> None:
        """Let the next round begin, although the last one is still in flight."""
        self._round.clear()
        if self._waiting:
            self._wake()
