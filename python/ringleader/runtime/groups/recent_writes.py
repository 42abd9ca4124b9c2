"""Counts the commands that a replica has applied, by the time at which their leader proposed them.

So the console can show writes whose node has died. A replica that replays its log, or catches up,
adds nothing to the present period. The counts are no part of the replicated state.
"""

from typing import Final

from ringleader.limits import CONSOLE_SAMPLE_PERIOD_S

_PERIOD_MS: Final = 1000 * CONSOLE_SAMPLE_PERIOD_S


class RecentWrites:
    """The commands of the newest period that has any, and of the period before it."""

    __slots__ = ("_before", "_count", "_end_ms")

    def __init__(self) -> None:
        self._end_ms = self._count = self._before = 0

    def add(self, time_ms: int, count: int) -> None:
        """Count the commands of a log entry. Its time is not before that of an earlier one."""
        if time_ms >= self._end_ms:
            self._before = self._count if time_ms < self._end_ms + _PERIOD_MS else 0
            self._end_ms, self._count = (time_ms // _PERIOD_MS + 1) * _PERIOD_MS, 0
        self._count += count

    def of_period(self, end_s: int) -> int:
        """Return the commands of the period that ends at this second, or 0 if it is forgotten."""
        counts = {self._end_ms: self._count, self._end_ms - _PERIOD_MS: self._before}
        return counts.get(1000 * end_s, 0)
