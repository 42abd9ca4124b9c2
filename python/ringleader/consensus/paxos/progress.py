"""A Multi-Paxos leader's replication state for one other member.

Slots may be accepted in any order, so a member holds a prefix plus ranges beyond gaps.
"""

from __future__ import annotations

from ringleader.consensus.membership import NodeId
from ringleader.consensus.progress import CoreProgress


class Progress(CoreProgress):
    """One member as its leader sees it. Extends `CoreProgress`.

    match       it has accepted all of this leader's open slots up to here. Quorums count this.
                `held()` gives its prefix of the whole log.
    beyond      ranges (first, last) accepted in this ballot beyond a gap, ascending and not
                adjacent. Invariant: the first begins after match + 1.
    floor       the initial `match`: the leader's commit index then, whatever the member held.
    known       the commit index that the member reported.
    mark        the last slot sent as of round `mark_round`. If the reply to that round shows less,
                messages were lost.
    fetched     the snapshot that it last asked for: (index, bytes received, all bytes).
    """

    __slots__ = ("beyond", "fetched", "floor", "known", "mark", "mark_round")

    def __init__(self, id: NodeId, floor: int) -> None:
        CoreProgress.__init__(self, id, floor, floor + 1)
        self.floor = floor
        self.known = 0
        self.beyond: list[tuple[int, int]] = []
        self.mark = 0
        self.mark_round = 0
        self.fetched = (0, 0, 0)

    def forget(self, commit: int, last: int) -> None:
        self.match = self.floor = commit
        self.next = commit + 1
        self.known = self.mark = self.mark_round = 0
        self.beyond = []
        self.fetched = (0, 0, 0)

    def copying(self) -> tuple[int, int] | None:
        return self.fetched[1:] if self.known < self.fetched[0] else None

    def held(self) -> int:
        """The end of the member's durable log prefix."""
        return self.match if self.known >= self.floor else self.known

    def holds(self, first: int, last: int) -> bool:
        """Record that it holds slots `first` ... `last`. Return whether `match` advanced."""
        if last <= self.match:
            return False
        if first > self.match + 1:
            self._holds_beyond(first, last)
            return False
        self.match = last
        while self.beyond and self.beyond[0][0] <= self.match + 1:
            end = self.beyond.pop(0)[1]
            if end > self.match:
                self.match = end
        if self.next <= self.match:
            self.next = self.match + 1
        return True

    def _holds_beyond(self, first: int, last: int) -> None:
        runs = []
        for run in self.beyond:
            if run[1] + 1 < first or last + 1 < run[0]:
                runs.append(run)
            else:
                first, last = min(first, run[0]), max(last, run[1])
        runs.append((first, last))
        runs.sort()
        self.beyond = runs
        if self.next <= last and self.next >= first:
            self.next = last + 1

    def gaps(self, after: int, upto: int) -> list[tuple[int, int]]:
        """The ranges within `after` + 1 ... `upto` that it has not acknowledged."""
        missing = []
        at = max(after, self.match) + 1
        for first, last in self.beyond:
            if first > upto:
                break
            if at < first:
                missing.append((at, first - 1))
            at = max(at, last + 1)
        if at <= upto:
            missing.append((at, upto))
        return missing
