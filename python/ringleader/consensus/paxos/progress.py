"""A Multi-Paxos leader's replication state for one other member.

Slots may be accepted in any order, so a member holds a prefix plus ranges beyond gaps.
"""

from __future__ import annotations

from ringleader.consensus.membership import NodeId
from ringleader.consensus.paxos.status import PeerStatus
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

    def status(self, last: int, inflight_bytes: int, promised: bool) -> PeerStatus:
        """This member, for monitoring. The leader's log ends at `last`."""
        return PeerStatus(
            id=self.id,
            match=self.held(),
            next=self.next,
            beyond=tuple(self.beyond),
            lag=last - self.held(),
            inflight_entries=self.next - 1 - self.match,
            inflight_bytes=inflight_bytes,
            active=self.active,
            promised=promised,
            repairing=self.repairing,
        )

    def shows_loss(self, last: int, commit: int, term_start: int) -> bool:
        """Whether an `Accepted` with these values, for a round after `match_round`, shows less than
        the member had acknowledged.

        A restart may lower an intact member's commit index. But slots after `term_start` are of
        this ballot in every log. So such a member names them in its answer to a heartbeat, and
        commits them again at once if it has committed `term_start`.
        """
        if term_start <= commit < self.known:
            return True
        return max(last, commit, term_start) < self.held()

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
