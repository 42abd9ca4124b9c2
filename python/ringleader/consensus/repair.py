"""The messages that repair a member that lost acknowledged entries, in Raft and Multi-Paxos.

A disk may lose the end of its log, or be put back to an older image. The member has then forgotten
entries that it acknowledged, and perhaps votes or promises. `CoreBase` repairs it:

 1. The leader notices. The member answers with less than it acknowledged, to a round that began
    after that acknowledgement arrived. So this is no delayed answer. The leader forgets what the
    member acknowledged, ignores its answers, and sends it a `LossNotice`.
 2. The member records `ABSTAINS` as its vote, in this term and in each later one, so that a restart
    does not end the repair. It neither votes nor campaigns. It accepts no entries, and answers each
    leader with a `RepairRequest`.
 3. The leader waits until every other voter has answered a new round in its term. A vote that the
    member forgot went to a voter, whose own term is at least as high. So there is no forgotten vote
    in a later term. A quorum would not prove that: the candidate could be outside it. The leader
    then sends a `RepairReply` and the missing entries, and counts the member's answers again.
 4. The member votes again once it has committed the index of that reply, durably. Every entry that
    was committed with its help lies at or below that index.

A Multi-Paxos leader that has inherited a change of members does not know all voters until that
change is chosen. Its reply is then provisional: the index is `INDEX_MAX`, which nobody reaches. The
member keeps asking, and the leader repeats step 3 with the new voters.

Meanwhile the member answers candidates with an `Abstention`. A candidate also wins if every voter
has either voted for it or abstained, because then it has all that the intact voters have. Without
this rule, a group of two could never elect the leader that repairs it.

A leader sends a `LossNotice` only if its `announces_loss` is set. Without one, none of these
messages is ever sent.

docs/design/repair.md lists the losses that cannot be noticed.
"""

from __future__ import annotations

from typing import Final

from ringleader.consensus.membership import NodeId
from ringleader.consensus.message import Message
from ringleader.limits import INDEX_MAX

__all__ = ["ABSTAINS", "Abstention", "LossNotice", "RepairReply", "RepairRequest"]

#: The vote of a member under repair. It has the form of a text id, so logs need no new record.
ABSTAINS: Final = "(abstains)"


class LossNotice(Message):
    """The leader of `term` tells a member that it has lost entries. `round` is the leader's."""

    __slots__ = ("round",)
    FIELDS = ("sender", "to", "term", "round")

    def __init__(self, sender: NodeId, to: NodeId, term: int, round: int) -> None:
        self.sender = sender
        self.to = to
        self.term = term
        self.round = round

    def problem(self) -> str | None:
        return "impossible round" if self.round < 0 else Message.problem(self)


class RepairRequest(Message):
    """Answers the leader's `round` in place of an acknowledgement. `nonce` is drawn for each loss
    and each start, so that a delayed reply to an earlier request is not taken for the answer."""

    __slots__ = ("nonce", "round")
    FIELDS = ("sender", "to", "term", "round", "nonce")

    def __init__(self, sender: NodeId, to: NodeId, term: int, round: int, nonce: int) -> None:
        self.sender = sender
        self.to = to
        self.term = term
        self.round = round
        self.nonce = nonce

    def problem(self) -> str | None:
        if self.round < 0 or not 0 < self.nonce < 2**31:
            return "impossible round"
        return Message.problem(self)


class RepairReply(Message):
    """The member may accept entries in `term`, and vote once it has committed `index`."""

    __slots__ = ("index", "nonce", "round")
    FIELDS = ("sender", "to", "term", "round", "nonce", "index")

    def __init__(
        self, sender: NodeId, to: NodeId, term: int, round: int, nonce: int, index: int
    ) -> None:
        self.sender = sender
        self.to = to
        self.term = term
        self.round = round
        self.nonce = nonce
        self.index = index

    def problem(self) -> str | None:
        if not 0 <= self.index <= INDEX_MAX:
            return "impossible index"
        return "impossible round" if self.round < 0 else Message.problem(self)


class Abstention(Message):
    """A member under repair does not vote in `term`. With `pre`, this answers a pre-vote."""

    __slots__ = ("pre",)
    FIELDS = ("sender", "to", "term", "pre")

    def __init__(self, sender: NodeId, to: NodeId, term: int, pre: bool = False) -> None:
        self.sender = sender
        self.to = to
        self.term = term
        self.pre = pre
