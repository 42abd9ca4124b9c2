"""Removes due keys with one budget for all shards that a node leads."""

from __future__ import annotations

from collections.abc import Sequence
from typing import final

from ringleader.limits import EXPIRY_BATCHES_IN_A_ROW, EXPIRY_KEYS_MANY
from ringleader.runtime.base.scheduler import DeferredReply, Job, Scheduler
from ringleader.runtime.groups.replica import Replica


@final
class KeyExpiry:
    """Visits the shards in turn, and waits for a batch that may be large before the next one."""

    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler
        self._is_running = False

    def poll(self, replicas: Sequence[Replica]) -> None:
        """Begin, if keys are due.  Called several times a second."""
        if not self._is_running and any(replica.has_expired_keys for replica in replicas):
            self._is_running = True
            self._scheduler.add(self._rounds(list(replicas)))

    def _rounds(self, replicas: list[Replica]) -> Job:
        try:
            is_behind = True
            while is_behind:
                is_behind = False
                for replica in replicas:
                    if replica.has_expired_keys:
                        before = len(replica.machine.expires)
                        yield from _visit(replica)
                        is_behind |= before - len(replica.machine.expires) >= EXPIRY_KEYS_MANY
        finally:
            self._is_running = False


def _visit(replica: Replica) -> Job:
    """Followers apply a batch when the next one comes, else all shards' at the next heartbeat.  So
    a shard gets several in a row, up to one that removes little."""
    for _ in range(EXPIRY_BATCHES_IN_A_ROW):
        before = len(replica.machine.expires)
        later = DeferredReply()
        replica.propose_expiry(later.resolve)
        yield later if before >= EXPIRY_KEYS_MANY else None
        if before - len(replica.machine.expires) < EXPIRY_KEYS_MANY or not replica.leads:
            return
