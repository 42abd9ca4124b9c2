# cython: auto_pickle=False
"""The messages of Multi-Paxos.

    Prepare, Promise        phase 1, for all open slots at once. A `probe` is a pre-vote: it
                            promises nothing
    Accept, Accepted        phase 2, for a block of slots; without a block, the heartbeat
    Nack                    refuses either phase: a higher ballot is promised, or the candidate
                            lacks chosen entries
    Fetch, Learn, SnapshotPart
                            catch-up: a node fetches chosen entries from any other
    TimeoutNow, ReadRequest, ReadReply, Propose, ProposeReply
                            as in Raft (`ringleader.consensus.message`)

Sources: Lamport, "Paxos Made Simple" (2001), §2.2 and §3; van Renesse and Altinbuken, "Paxos Made
Moderately Complex" (2015), whose p1a, p1b, p2a, p2b are the first four.

`term` is a ballot (`ringleader.consensus.paxos.ballot`). In phases 1 and 2 it is the proposer's
ballot, in a `Nack` the sender's promise, and elsewhere the ballot that the sender follows. The
sender holds all slots up to `commit` and knows them to be chosen. `round` numbers a leader's
broadcasts, as in Raft.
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
from ringleader.consensus.paxos.ballot import number_of, owner_number
from ringleader.limits import INDEX_MAX, TERM_MAX

__all__ = [
    "Accept",
    "Accepted",
    "Fetch",
    "Learn",
    "Nack",
    "Prepare",
    "Promise",
    "Propose",
    "ProposeReply",
    "ReadReply",
    "ReadRequest",
    "SnapshotPart",
    "TimeoutNow",
    "accept",
    "accepted",
]


class Prepare(Message):
    """Phase 1a: asks for a promise of `term`, and for the values accepted after slot `commit`.

    In a probe, `attempt` counts the sender's tries, and replies to earlier ones are ignored. From
    2**62 on, it asks only for the next values after the slot `attempt` - 2**62, in ranges.
    `asked_in` is the ballot of the leader that asked for this election, or 0. That leader's
    followers do not protect it.
    """

    __slots__ = ("asked_in", "attempt", "commit", "probe")
    FIELDS = ("sender", "to", "term", "commit", "attempt", "probe", "asked_in")

    def __init__(
        self,
        sender: NodeId,
        to: NodeId,
        term: int,
        commit: int,
        attempt: int = 0,
        probe: bool = False,
        asked_in: int = 0,
    ) -> None:
        self.sender = sender
        self.to = to
        self.term = term
        self.commit = commit
        self.attempt = attempt
        self.probe = probe
        self.asked_in = asked_in

    def problem(self) -> str | None:
        if not 0 <= self.commit <= INDEX_MAX or self.attempt < 0:
            return "impossible index"
        if self.term <= 0 or owner_number(self.term) != number_of(self.sender):
            return "ballot of another proposer"
        if not 0 <= self.asked_in < self.term:
            return "impossible ballot"
        return Message.problem(self)


class Promise(Message):
    """Phase 1b: the sender will accept nothing below ballot `term`. `block` is part `part` (from 0)
    of `parts` of the values it accepted after the request's `commit`, or None if there are none.

    `report` is a checksum of all parts, and identifies those that belong together. The block's
    terms are the ballots of acceptance. A slot may appear in two parts, but in different ballots.

    If `report` is 2**32, the message is a range instead. It then has the values after the slot
    `part`, up to the end of `block`, and the sender has accepted nothing from the slot `parts` on.
    """

    __slots__ = ("attempt", "block", "part", "parts", "probe", "report")
    FIELDS = ("sender", "to", "term", "attempt", "probe", "report", "part", "parts", "block")

    def __init__(
        self,
        sender: NodeId,
        to: NodeId,
        term: int,
        attempt: int = 0,
        probe: bool = False,
        report: int = 0,
        part: int = 0,
        parts: int = 1,
        block: Block | None = None,
    ) -> None:
        self.sender = sender
        self.to = to
        self.term = term
        self.attempt = attempt
        self.probe = probe
        self.report = report
        self.part = part
        self.parts = parts
        self.block = block

    def problem(self) -> str | None:
        if owner_number(self.term) != number_of(self.to):
            return "promise of another proposer's ballot"
        if not 0 <= self.part < self.parts or self.attempt < 0:
            return "impossible part"
        block = self.block
        if block is not None:
            if not isinstance(block, Block):
                return "not a block"
            if block.last_term >= self.term:
                return "accepted at or above the promise"
        return Message.problem(self)


class Nack(Message):
    """Refuses phase 1 or 2 of `ballot`. `term` is the sender's promise. If that is not higher, the
    candidate lacks chosen entries up to `commit`, or the sender has a live leader."""

    __slots__ = ("ballot", "commit")
    FIELDS = ("sender", "to", "term", "ballot", "commit")

    def __init__(self, sender: NodeId, to: NodeId, term: int, ballot: int, commit: int) -> None:
        self.sender = sender
        self.to = to
        self.term = term
        self.ballot = ballot
        self.commit = commit

    def problem(self) -> str | None:
        if not 0 <= self.commit <= INDEX_MAX:
            return "impossible index"
        if not 0 < self.ballot < TERM_MAX:
            return "impossible term"
        if owner_number(self.ballot) != number_of(self.to):
            return "refusal of another proposer's ballot"
        return Message.problem(self)


class Accept(Message):
    """Phase 2a: asks to accept `block` in ballot `term`. A heartbeat has no block. All slots up to
    `commit` are chosen."""

    __slots__ = ("block", "commit", "round")
    FIELDS = ("sender", "to", "term", "commit", "round", "block")

    def __init__(
        self,
        sender: NodeId,
        to: NodeId,
        term: int,
        commit: int,
        round: int = 0,
        block: Block | None = None,
    ) -> None:
        self.sender = sender
        self.to = to
        self.term = term
        self.commit = commit
        self.round = round
        self.block = block

    def problem(self) -> str | None:
        if not 0 <= self.commit <= INDEX_MAX or self.round < 0:
            return "impossible index"
        if self.term <= 0 or owner_number(self.term) != number_of(self.sender):
            return "ballot of another proposer"
        if self.block is not None:
            if not isinstance(self.block, Block):
                return "not a block"
            block = self.block
            if block.last_term != self.term or block._c_term(block.first) != self.term:
                return "block of another ballot"
        return Message.problem(self)


class Accepted(Message):
    """Phase 2b: slots `first` ... `last` are durably accepted in ballot `term` (0, 0 for none). A
    heartbeat reply names the last such range. The sender also holds all slots up to `commit`."""

    __slots__ = ("commit", "first", "last", "round")
    FIELDS = ("sender", "to", "term", "first", "last", "commit", "round")

    def __init__(
        self,
        sender: NodeId,
        to: NodeId,
        term: int,
        first: int,
        last: int,
        commit: int,
        round: int = 0,
    ) -> None:
        self.sender = sender
        self.to = to
        self.term = term
        self.first = first
        self.last = last
        self.commit = commit
        self.round = round

    def problem(self) -> str | None:
        if not (0 <= self.first <= self.last <= INDEX_MAX and 0 <= self.commit <= INDEX_MAX):
            return "impossible index"
        if (self.first == 0) != (self.last == 0) or self.round < 0:
            return "impossible index"
        if owner_number(self.term) != number_of(self.to):
            return "acceptance of another proposer's ballot"
        return Message.problem(self)


class Fetch(Message):
    """Requests the chosen entries from `first` on, or the snapshot at `index` from `offset` on."""

    __slots__ = ("checksum", "first", "index", "offset")
    FIELDS = ("sender", "to", "term", "first", "index", "checksum", "offset")

    def __init__(
        self,
        sender: NodeId,
        to: NodeId,
        term: int,
        first: int,
        index: int = 0,
        checksum: int = 0,
        offset: int = 0,
    ) -> None:
        self.sender = sender
        self.to = to
        self.term = term
        self.first = first
        self.index = index
        self.checksum = checksum
        self.offset = offset

    def problem(self) -> str | None:
        if not 0 < self.first <= INDEX_MAX or not 0 <= self.index <= INDEX_MAX:
            return "impossible index"
        if self.offset < 0 or not 0 <= self.checksum < 2**32:
            return "impossible snapshot"
        return Message.problem(self)


class Learn(Message):
    """A block of chosen slots. Each term is at least the ballot in which the slot was chosen. The
    sender can serve slots up to `commit`."""

    __slots__ = ("block", "commit")
    FIELDS = ("sender", "to", "term", "commit", "block")

    def __init__(self, sender: NodeId, to: NodeId, term: int, commit: int, block: Block) -> None:
        self.sender = sender
        self.to = to
        self.term = term
        self.commit = commit
        self.block = block

    def problem(self) -> str | None:
        block = self.block
        if not isinstance(block, Block):
            return "not a block"
        if not block.last <= self.commit <= INDEX_MAX:
            return "impossible index"
        if block.last_term > self.term:
            return "chosen above the promise"
        return Message.problem(self)


class SnapshotPart(SnapshotChunk):
    """Part of a snapshot whose last slot, `index`, was accepted in `ballot`."""

    __slots__ = ("ballot",)
    FIELDS = (
        *("sender", "to", "term", "index", "ballot"),
        *("membership", "total_bytes", "checksum", "offset", "data"),
    )

    def __init__(
        self,
        sender: NodeId,
        to: NodeId,
        term: int,
        index: int,
        ballot: int,
        membership: bytes,
        total_bytes: int,
        checksum: int,
        offset: int,
        data: bytes,
    ) -> None:
        self.sender = sender
        self.to = to
        self.term = term
        self.index = index
        self.ballot = ballot
        self.membership = membership
        self.total_bytes = total_bytes
        self.checksum = checksum
        self.offset = offset
        self.data = data

    def problem(self) -> str | None:
        if not 0 < self.ballot <= self.term:
            return "impossible snapshot"
        return SnapshotChunk.problem(self)


def accept(
    sender: NodeId, to: NodeId, term: int, commit: int, round: int, block: Block | None
) -> Accept:
    """Build an `Accept`. Compiled, this is a C call."""
    message = Accept.__new__(Accept)
    message.sender = sender
    message.to = to
    message.term = term
    message.commit = commit
    message.round = round
    message.block = block
    return message


def accepted(
    sender: NodeId, to: NodeId, term: int, first: int, last: int, commit: int, round: int
) -> Accepted:
    """Build an `Accepted`. Compiled, this is a C call."""
    message = Accepted.__new__(Accepted)
    message.sender = sender
    message.to = to
    message.term = term
    message.first = first
    message.last = last
    message.commit = commit
    message.round = round
    return message
