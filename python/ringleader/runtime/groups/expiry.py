"""Removes due keys with one budget for all shards that a node leads."""

from __future__ import annotations

from collections.abc import Sequence
from typing import final

from ringleader.limits import EXPIRY_BATCHES_IN_A_ROW, EXPIRY_KEYS_MANY
from ringleader.runtime.base.scheduler import Job, Later, Work
from ringleader.runtime.groups.replica import Shard


@final
class Expiry:
    """Visits the shards in turn, and waits for a batch that may be large before the next one."""

    def __init__(self, work: Work) -> None:
        self._work = work
        self._is_running = False

    def poll(self, shards: Sequence[Shard]) -> None:
        """Begin, if keys are due.  Called several times a second."""
        if not self._is_running and any(shard.has_due for shard in shards):
            self._is_running = True
            self._work.add(self._rounds(list(shards)))

    def _rounds(self, shards: list[Shard]) -> Job:
        try:
            is_behind = True
            while is_behind:
                is_behind = False
                for shard in shards:
                    if shard.has_due:
                        before = len(shard.machine.expires)
                        yield from _visit(shard)
                        is_behind |= before - len(shard.machine.expires) >= EXPIRY_KEYS_MANY
        finally:
            self._is_running = False


def _visit(shard: Shard) -> Job:
    """Followers apply a batch when the next one comes, else all shards' at the next heartbeat.  So
    a shard gets several in a row, up to one that removes little."""
    for _ in range(EXPIRY_BATCHES_IN_A_ROW):
        before = len(shard.machine.expires)
        later = Later()
        shard.pass_time(later.resolve)
        yield later if before >= EXPIRY_KEYS_MANY else None
        if before - len(shard.machine.expires) < EXPIRY_KEYS_MANY or not shard.leads:
            return
