"""Logs when a replica has lost acknowledged entries, and when its repair has ended.

The repair itself is part of the consensus cores; see `consensus.repair`.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Mapping
from typing import Final, final

from structlog.typing import FilteringBoundLogger

from ringleader.runtime.datadir.level import Level
from ringleader.runtime.datadir.replica_ids import node_of
from ringleader.runtime.groups.replica import Replica

#: From this level on, every node understands the messages of `consensus.repair`.
ANNOUNCED: Final = 5
#: The milliseconds between two checks of the cores.
PERIOD_MS: Final = 250


@final
class RepairMonitor:
    """Watches a node's replicas for members that lost acknowledged entries, and logs them.

    It also tells each core whether the active feature level allows the messages of a repair. The
    node's clock ticks it. `label` returns a group's name for the log.
    """

    def __init__(
        self,
        groups: Mapping[int, Replica],
        level: Level,
        logger: FilteringBoundLogger,
        label: Callable[[int], str],
        tick_ms: int,
    ) -> None:
        self._groups = groups
        self._level = level
        self._logger = logger
        self._label = label
        self._period_ticks = max(1, PERIOD_MS // tick_ms)
        self._due_ticks = 0
        #: For each group and member: how often it lost entries, and whether it was under repair.
        self._seen: dict[tuple[int, str], tuple[int, bool]] = {}

    def tick(self, count: int = 1) -> None:
        """Count `count` ticks, and check every `PERIOD_MS` for replicas that have lost entries."""
        self._due_ticks -= count
        if self._due_ticks <= 0:
            self._due_ticks = self._period_ticks
            self._check()

    def _check(self) -> None:
        """Log which replicas have lost or regained acknowledged entries since the last call."""
        announces = self._level.active >= ANNOUNCED
        before, self._seen = self._seen, {}
        lost: defaultdict[str, list[str]] = defaultdict(list)
        repaired: defaultdict[str, list[str]] = defaultdict(list)
        for number, replica in self._groups.items():
            core = replica.core
            core.announces_loss = announces
            for member, losses in core.losses.items():
                # A former leader cannot know how the repair of another member ends.
                state = core if member == core.id else core.progress.get(member)
                self._seen[number, member] = losses, state is not None and state.repairing
                logged, was_repairing = before.get((number, member), (0, False))
                if losses != logged:
                    lost[node_of(member)].append(self._label(number))
                if (was_repairing or losses != logged) and state and not state.repairing:
                    repaired[node_of(member)].append(self._label(number))
        for name, labels in lost.items():
            self._logger.error(
                "a replica lost entries that it had acknowledged",
                who=name,
                shards=",".join(labels),
                why="its disk lost the end of the log, or was put back to an older image",
                advice="check that disk; the repair begins as soon as all other replicas answer",
            )
        for name, labels in repaired.items():
            self._logger.info(
                "a replica has its lost entries back", who=name, shards=",".join(labels)
            )
