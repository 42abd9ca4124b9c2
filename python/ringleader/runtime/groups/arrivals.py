"""Since when a shard's commands wait, without a look at the clock for each."""

from __future__ import annotations

from collections import deque


class ArrivalTimes:
    """Marks that say: all commands up to this number had arrived by this time."""

    def __init__(self) -> None:
        #: Invariant: numbers and times both grow.
        self._marks: deque[tuple[int, float]] = deque()

    def note(self, last: int, by_s: float, settled: int) -> None:
        """Add a mark, and forget the commands up to `settled`."""
        marks = self._marks
        while marks and marks[-1][1] >= by_s:
            marks.pop()
        if not marks or marks[-1][0] < last:
            marks.append((last, by_s))
        while marks and marks[0][0] <= settled:
            marks.popleft()

    def of(self, number: int, latest_s: float) -> float:
        """A time by which this command had arrived."""
        return next((min(at_s, latest_s) for last, at_s in self._marks if last >= number), latest_s)
