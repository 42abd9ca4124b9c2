"""Logs when a replica has lost acknowledged entries, and when `consensus.repair` has ended."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final, final

from structlog.typing import FilteringBoundLogger

from ringleader.node.cluster.level import Level
from ringleader.node.cluster.lives import node_of
from ringleader.node.shards.shard import Shard

#: From this level on, every node understands the messages of `consensus.repair`.
ANNOUNCED: Final = 5
#: Milliseconds between two looks at the cores.
PERIOD_MS: Final = 250

_CAUSE: Final = "its disk lost the end of the log, or was put back to an older image"
_WAITS: Final = "it is repaired as soon as all other replicas answer; check that disk"


@final
class Repairs:
    """A `clock.Ticking` that watches the replicas in `groups`, and tells them the level.

    `title` names a group for the log.
    """

    def __init__(
        self,
        groups: Mapping[int, Shard],
        level: Level,
        logger: FilteringBoundLogger,
        title: Callable[[int], str],
        tick_ms: int,
    ) -> None:
        self._groups = groups
        self._level = level
        self._logger = logger
        self._title = title
        self._period_ticks = max(1, PERIOD_MS // tick_ms)
        self._due_ticks = 0
        #: The losses that were logged, by group and member, and those that are not repaired yet.
        self._logged: dict[tuple[int, str], int] = {}
        self._open: set[tuple[int, str]] = set()

    def tick(self, count: int = 1) -> None:
        self._due_ticks -= count
        if self._due_ticks > 0:
            return
        self._due_ticks = self._period_ticks
        announces = self._level.in_force >= ANNOUNCED
        for number, shard in self._groups.items():
            core = shard.core
            core.announces_loss = announces
            if core.losses:
                for member, losses in core.losses.items():
                    self._log(number, shard, member, losses)

    def _log(self, number: int, shard: Shard, member: str, losses: int) -> None:
        core, key = shard.core, (number, member)
        fields = {"who": node_of(member), "group": self._title(number)}
        if self._logged.get(key) != losses:
            self._logged[key] = losses
            self._open.add(key)
            event = "a replica lost entries that it had acknowledged"
            self._logger.error(event, why=_CAUSE, advice=_WAITS, **fields)
        if key not in self._open:
            return
        replica = core if member == core.id else core.progress.get(member)
        if replica is None:  # this node leads no longer
            self._open.remove(key)
        elif not replica.repairing:
            self._open.remove(key)
            self._logger.info("a replica has its lost entries back", **fields)
