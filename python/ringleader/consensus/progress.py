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

    match       highest index known to be durable on the member. Only a repair lowers it.
    next        next index to send. Invariant: match < next.
    commit      the highest commit index sent to it.
    round       the highest round that it answered. Invariant: <= the leader's round.
    round_sent  the round of the last message sent to it.
    heard       the tick of its last reply, or initially of its joining.
    active      it replied within an election timeout before the last quorum check, or since.

    For a member that has lost entries (`ringleader.consensus.repair`):

    match_round     the leader's round when it last learned that the member holds more. Only the
                    answer to a later round can show a loss.
    counts_from     answers to earlier rounds are ignored. NEVER while `check_round` is set.
    ignored_round   the highest round of an ignored answer.
    check_round     the round that all other voters must answer before the repair begins, or 0.
    repair_index    the repair ends when the member holds this index.
    nonce           that of its `RepairRequest`, or 0 if it has sent none.
    """

    __slots__ = (
        "active",
        "check_round",
        "commit",
        "counts_from",
        "heard",
        "id",
        "ignored_round",
        "match",
        "match_round",
        "next",
        "nonce",
        "repair_index",
        "round",
        "round_sent",
    )

    def __init__(self, id: NodeId, match: int, next: int) -> None:
        self.id = id
        self.match = match
        self.next = next
        self.commit = 0
        self.round = 0
        self.round_sent = 0
        self.heard = 0
        self.active = True
        self.match_round = 0
        self.counts_from = 0
        self.ignored_round = 0
        self.check_round = 0
        self.repair_index = 0
        self.nonce = 0

    @property
    def repairing(self) -> bool:
        """Whether the member has lost entries that it acknowledged, and does not have them back."""
        return self.check_round != 0 or self.held() < self.repair_index

    def forget(self, commit: int, last: int) -> None:
        """Forget what the member acknowledged. `commit` and `last` are the leader's."""
        raise NotImplementedError

    def held(self) -> int:
        """The end of the member's durable log prefix."""
        return self.match

    def copying(self) -> tuple[int, int] | None:
        """(bytes received, all bytes) of the snapshot that the member gets, if any."""
        raise NotImplementedError
