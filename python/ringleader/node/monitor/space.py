"""Free space on a node's disk, and when it is too little."""

from __future__ import annotations

import contextlib
import heapq
import shutil
import threading
from collections.abc import Iterable
from pathlib import Path

from ringleader.limits import ATTEND_PERIOD_S, SNAPSHOTS_SAVED_MAX, WAL_FILE_BYTES, WAL_SEGMENTS_MAX
from ringleader.node.monitor.logs import Logger

#: With less than this part of the disk free, a node warns.
LOW_PART = 0.1
#: A state ends only this far above its bound, or it would come and go with each file.
RECOVERED = 1.1


def reserve_bytes(total: int, sizes: Iterable[int]) -> int:
    """Return the room that a disk of `total` bytes needs for the log, and for the snapshots in
    progress of groups of these sizes."""
    log_bytes = min(WAL_SEGMENTS_MAX * WAL_FILE_BYTES, total // 4)
    return log_bytes + sum(heapq.nlargest(SNAPSHOTS_SAVED_MAX, sizes))


def low_bytes(total: int, reserve: int) -> float:
    """Return the free space below which a node warns."""
    return max(total * LOW_PART, 2 * reserve)


class Space:
    """See the module docstring.

    Attributes:
        usage: the disk's free and total bytes; None while they are unknown.
        is_low: it is time to warn.
        is_short: only the reserve is left: room for the log, and for snapshots in progress.
    """

    def __init__(self, logger: Logger) -> None:
        self.usage: tuple[int, int] | None = None
        self.is_low = self.is_short = False
        self._logger = logger
        self._stopped = threading.Event()

    def start(self, directory: Path) -> None:
        """Measure in a thread: a disk that hangs must stop neither the loop nor the exit."""
        threading.Thread(target=self._measure, args=[directory], name="space", daemon=True).start()

    def stop(self) -> None:
        self._stopped.set()

    def _measure(self, directory: Path) -> None:
        while not self._stopped.is_set():
            with contextlib.suppress(OSError):  # the log reports a broken disk
                total, _, free = shutil.disk_usage(directory)
                self.usage = (free, total) if total else None
            self._stopped.wait(ATTEND_PERIOD_S)

    def judge(self, sizes: Iterable[int]) -> None:
        """Compare the last measurement with what groups of these sizes need, and log a change."""
        if (usage := self.usage) is None:
            return
        free, total = usage
        reserve = reserve_bytes(total, sizes)
        before = self.is_low, self.is_short
        self.is_low = free < low_bytes(total, reserve) * (RECOVERED if self.is_low else 1)
        self.is_short = free < reserve * (RECOVERED if self.is_short else 1)
        if before == (self.is_low, self.is_short):
            return
        numbers = {"free_bytes": free, "reserve_bytes": reserve}
        if self.is_short:
            self._logger.error("the disk is nearly full", **numbers)
        elif self.is_low:
            self._logger.warning("disk space is low", **numbers)
        else:
            self._logger.info("the disk has room again", **numbers)
