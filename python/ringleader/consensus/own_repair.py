# cython: auto_pickle=False
"""A member's side of the repair of its lost entries. `consensus.repair` has the steps.

 1. From the notice of a loss until the repair ends, the member neither votes nor campaigns.
 2. It accepts no entries in a term until that term's leader has answered its request, because it
    may have forgotten a later term.
 3. Only a reply with the nonce of the present loss and start counts.
 4. The repair ends once the index of that reply is committed and durable here.

The leader's side stays in `CoreBase`, since each of its steps asks about the other voters.
"""

from __future__ import annotations

from ringleader.consensus.membership import NodeId
from ringleader.consensus.repair import RepairReply
from ringleader.limits import INDEX_MAX


class OwnRepair:
    """The repair of this node.

    is_active   this node has lost entries that it acknowledged, and does not have them back.
    nonce       that of its requests.
    """

    __slots__ = ("_reply", "is_active", "nonce")

    def __init__(self) -> None:
        self.is_active = False
        self.nonce = 0
        #: The leader's reply. It stays after the repair, so that delayed notices are recognized.
        self._reply: RepairReply | None = None

    def begin(self, nonce: int) -> None:
        """Begin a repair, or begin it again."""
        self.is_active = True
        self.nonce = nonce
        self._reply = None

    def is_news(self, term: int, round: int) -> bool:
        """Whether the notice of a loss, sent in this round of the current term, begins a repair."""
        reply = self._reply
        if reply is not None and (term, round) <= (reply.term, reply.round):
            return False  # delayed: that loss is being repaired, or was
        return not self.awaits_reply(term)

    def awaits_reply(self, term: int) -> bool:
        """Whether this node must not accept entries in `term`."""
        return self.is_active and (self._reply is None or self._reply.term != term)

    def take_reply(self, reply: RepairReply) -> None:
        """Keep the current leader's reply, if it answers this repair's request."""
        if self.is_active and reply.nonce == self.nonce:
            self._reply = reply

    def is_provisional(self) -> bool:
        """Whether the leader has yet to name the index at which the repair ends."""
        return self._reply is not None and self._reply.index == INDEX_MAX

    def try_end(self, term: int, durable_commit: int) -> NodeId | None:
        """End the repair if enough is committed and durable. Then return the leader of `term`."""
        reply = self._reply
        if reply is None or self.awaits_reply(term) or durable_commit < reply.index:
            return None
        self.is_active = False
        return reply.sender
