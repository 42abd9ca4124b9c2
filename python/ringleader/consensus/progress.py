"""The leader's view of one other member, common to all algorithms."""

from __future__ import annotations

from ringleader.consensus.membership import NodeId


class CatchUp:
    """Decides how long the leader retains log entries for a member that got a snapshot.

    The member catches up in rounds, like a new server (Ongaro's dissertation, §4.2.1). A round ends
    when the member has all entries that existed at its start. The log is retained while the rounds
    get shorter. If the lag doubles, the leader gives up, or its log would grow without bound. The
    member then gets a newer snapshot.

    until   last index of the current round.
    count   the lag at its start, in entries.
    """

    __slots__ = ("count", "until")

    def __init__(self, held: int, last: int) -> None:
        self.until = last
        self.count = last - held

    def goes_on(self, held: int, last: int) -> bool:
        """Whether to retain the log, which ends at `last`, for a member that is at `held`."""
        count = last - held
        if held < self.until:
            return count <= 2 * self.count
        if count >= self.count:
            return False
        self.until = last
        self.count = count
        return count > 0


class CoreProgress:
    """One member as its leader sees it.

    match       highest index known to be durable on the member. Never decreases.
    next        next index to send. Invariant: match < next.
    commit      the highest commit index sent to it.
    round       the highest round that it answered. Invariant: <= the leader's round.
    round_sent  the round of the last message sent to it.
    heard       the tick of its last reply, or initially of its joining.
    active      it replied within an election timeout before the last quorum check, or since.
    """

    __slots__ = ("active", "commit", "heard", "id", "match", "next", "round", "round_sent")

    def __init__(self, id: NodeId, match: int, next: int) -> None:
        self.id = id
        self.match = match
        self.next = next
        self.commit = 0
        self.round = 0
        self.round_sent = 0
        self.heard = 0
        self.active = True

    def held(self) -> int:
        """The end of the member's durable log prefix."""
        return self.match

    def copying(self) -> tuple[int, int] | None:
        """(bytes received, all bytes) of the snapshot that the member gets, if any."""
        raise NotImplementedError
