# cython: auto_pickle=False
"""Raft's messages: the RPCs of figure 2, and their extensions.

    RequestVote, VoteReply              §5.2; `pre` marks the pre-vote of the dissertation's §9.6
    AppendEntries, AppendReply          §5.3; without a block it is the heartbeat
    InstallSnapshot, SnapshotReply      §7, in chunks
    TimeoutNow                          dissertation §3.10, leadership transfer
    ReadRequest, ReadReply              dissertation §6.4, a follower asks for a read index
    Propose, ProposeReply               a follower forwards its clients' commands

`term` is the sender's current term. In a pre-vote it is the term in which the sender would
campaign. `round` numbers a leader's broadcasts, and replies echo it. A quorum of replies proves
that the sender still led when it sent that round. Reads and leases rely on this.
"""

from __future__ import annotations

from ringleader.consensus.log import Block
from ringleader.consensus.membership import NodeId
from ringleader.consensus.message import (
    Message,
    Propose,
    ProposeReply,
    ReadReply,
    ReadRequest,
    SnapshotChunk,
    TimeoutNow,
)
from ringleader.limits import INDEX_MAX, TERM_MAX

__all__ = [
    "AppendEntries",
    "AppendReply",
    "InstallSnapshot",
    "Propose",
    "ProposeReply",
    "Quiesce",
    "ReadReply",
    "ReadRequest",
    "RequestVote",
    "SnapshotReply",
    "TimeoutNow",
    "VoteReply",
    "accepted",
    "append_entries",
]


class RequestVote(Message):
    """Asks for a vote. `last_index` and `last_term` describe the candidate's last entry. `transfer`
    means that the leader asked for this election, so a node may vote although it still hears the
    leader (§4.2.3)."""

    __slots__ = ("last_index", "last_term", "pre", "transfer")
    FIELDS = ("sender", "to", "term", "last_index", "last_term", "pre", "transfer")

    def __init__(
        self,
        sender: NodeId,
        to: NodeId,
        term: int,
        last_index: int,
        last_term: int,
        pre: bool = False,
        transfer: bool = False,
    ) -> None:
        self.sender = sender
        self.to = to
        self.term = term
        self.last_index = last_index
        self.last_term = last_term
        self.pre = pre
        self.transfer = transfer

    def problem(self) -> str | None:
        if not 0 <= self.last_index <= INDEX_MAX:
            return "impossible index"
        if not 0 <= self.last_term < self.term or (self.last_index == 0) != (self.last_term == 0):
            return "impossible term"
        return Message.problem(self)


class VoteReply(Message):
    """Grants or refuses a vote. `pre` is true if it answers the request for a pre-vote."""

    __slots__ = ("granted", "pre")
    FIELDS = ("sender", "to", "term", "granted", "pre")

    def __init__(
        self, sender: NodeId, to: NodeId, term: int, granted: bool, pre: bool = False
    ) -> None:
        self.sender = sender
        self.to = to
        self.term = term
        self.granted = granted
        self.pre = pre


class AppendEntries(Message):
    """Carries entries from the leader to a follower. `block` follows the entry (`prev_index`,
    `prev_term`). It is None in a heartbeat."""

    __slots__ = ("block", "commit", "prev_index", "prev_term", "round")
    FIELDS = ("sender", "to", "term", "prev_index", "prev_term", "commit", "round", "block")

    def __init__(
        self,
        sender: NodeId,
        to: NodeId,
        term: int,
        prev_index: int,
        prev_term: int,
        commit: int,
        round: int = 0,
        block: Block | None = None,
    ) -> None:
        self.sender = sender
        self.to = to
        self.term = term
        self.prev_index = prev_index
        self.prev_term = prev_term
        self.commit = commit
        self.round = round
        self.block = block

    def problem(self) -> str | None:
        if not (0 <= self.prev_index <= INDEX_MAX and 0 <= self.commit <= INDEX_MAX):
            return "impossible index"
        if not 0 <= self.prev_term <= self.term or self.round < 0 or self.term == 0:
            return "impossible term"
        if (self.prev_index == 0) != (self.prev_term == 0):
            return "impossible term"
        if self.block is not None:
            if not isinstance(self.block, Block):
                return "not a block"
            block = self.block
            if block.first != self.prev_index + 1:
                return "block does not follow its predecessor"
            if block.last_term > self.term or block._c_term(block.first) < self.prev_term:
                return "impossible term"
        return Message.problem(self)


class AppendReply(Message):
    """On success, the follower's log matches the leader's up to `match`. If `refused`, the
    consistency check failed at `match`, the request's `prev_index`. The hint is then the follower's
    last entry up to there with a term of at most `prev_term` (end of §5.3)."""

    __slots__ = ("hint_index", "hint_term", "match", "refused", "round")
    FIELDS = ("sender", "to", "term", "match", "round", "refused", "hint_index", "hint_term")

    def __init__(
        self,
        sender: NodeId,
        to: NodeId,
        term: int,
        match: int,
        round: int = 0,
        refused: bool = False,
        hint_index: int = 0,
        hint_term: int = 0,
    ) -> None:
        self.sender = sender
        self.to = to
        self.term = term
        self.match = match
        self.round = round
        self.refused = refused
        self.hint_index = hint_index
        self.hint_term = hint_term

    def problem(self) -> str | None:
        if not (0 <= self.match <= INDEX_MAX and 0 <= self.hint_index <= INDEX_MAX):
            return "impossible index"
        if not 0 <= self.hint_term <= TERM_MAX or self.round < 0:
            return "impossible term"
        return Message.problem(self)


class InstallSnapshot(SnapshotChunk):
    """Carries a part of the leader's snapshot to a follower. `index` and `index_term` identify the
    last entry that the snapshot covers."""

    __slots__ = ("index_term", "round")
    FIELDS = (
        "sender",
        "to",
        "term",
        "index",
        "index_term",
        "membership",
        "total_bytes",
        "checksum",
        "offset",
        "data",
        "round",
    )

    def __init__(
        self,
        sender: NodeId,
        to: NodeId,
        term: int,
        index: int,
        index_term: int,
        membership: bytes,
        total_bytes: int,
        checksum: int,
        offset: int,
        data: bytes,
        round: int = 0,
    ) -> None:
        self.sender = sender
        self.to = to
        self.term = term
        self.index = index
        self.index_term = index_term
        self.membership = membership
        self.total_bytes = total_bytes
        self.checksum = checksum
        self.offset = offset
        self.data = data
        self.round = round

    def problem(self) -> str | None:
        if not 0 < self.index_term <= self.term:
            return "impossible snapshot"
        if self.round < 0:
            return "impossible term"
        return SnapshotChunk.problem(self)


class SnapshotReply(Message):
    """The follower has the first `offset` bytes of the snapshot at `index`. If `installed`, it
    needs no more: its log matches the leader's up to `index`."""

    __slots__ = ("index", "installed", "offset", "round")
    FIELDS = ("sender", "to", "term", "index", "offset", "installed", "round")

    def __init__(
        self,
        sender: NodeId,
        to: NodeId,
        term: int,
        index: int,
        offset: int,
        installed: bool = False,
        round: int = 0,
    ) -> None:
        self.sender = sender
        self.to = to
        self.term = term
        self.index = index
        self.offset = offset
        self.installed = installed
        self.round = round

    def problem(self) -> str | None:
        if not 0 < self.index <= INDEX_MAX or self.offset < 0 or self.round < 0:
            return "impossible snapshot"
        return Message.problem(self)


class Quiesce(Message):
    """All members have committed the log up to `index`, so timers may stop until there is work. See
    `ringleader.consensus.raft.groups`."""

    __slots__ = ("index",)
    FIELDS = ("sender", "to", "term", "index")

    def __init__(self, sender: NodeId, to: NodeId, term: int, index: int) -> None:
        self.sender = sender
        self.to = to
        self.term = term
        self.index = index

    def problem(self) -> str | None:
        if not 0 <= self.index <= INDEX_MAX:
            return "impossible index"
        return Message.problem(self)


def append_entries(
    sender: NodeId,
    to: NodeId,
    term: int,
    prev_index: int,
    prev_term: int,
    commit: int,
    round: int,
    block: Block | None,
) -> AppendEntries:
    """Build an `AppendEntries`. Compiled, this is a C call."""
    message = AppendEntries.__new__(AppendEntries)
    message.sender = sender
    message.to = to
    message.term = term
    message.prev_index = prev_index
    message.prev_term = prev_term
    message.commit = commit
    message.round = round
    message.block = block
    return message


def accepted(sender: NodeId, to: NodeId, term: int, match: int, round: int) -> AppendReply:
    """Build a successful `AppendReply`. Compiled, this is a C call."""
    message = AppendReply.__new__(AppendReply)
    message.sender = sender
    message.to = to
    message.term = term
    message.match = match
    message.round = round
    message.refused = False
    message.hint_index = 0
    message.hint_term = 0
    return message
