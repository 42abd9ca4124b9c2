# cython: auto_pickle=False
"""Base classes of messages, and the messages that all cores share.

TimeoutNow                          leadership transfer: campaign at once
ReadRequest, ReadReply              a follower asks its leader for a read index
Propose, ProposeReply               a follower forwards its clients' commands
SnapshotChunk                       base of messages that carry part of a snapshot
"""

from __future__ import annotations

from typing import cast

from ringleader.consensus.membership import NodeId
from ringleader.limits import INDEX_MAX, TERM_MAX


class MessageBase:
    """Sender and receiver of any message, including single-decree Paxos. `FIELDS` lists the
    constructor's arguments, and drives repr, equality, hashing and pickling."""

    __slots__ = ("sender", "to")

    FIELDS = cast("tuple[str, ...]", ("sender", "to"))  # Cython warns of an annotation here

    sender: NodeId
    to: NodeId

    def __repr__(self) -> str:
        fields = ", ".join(f"{name}={getattr(self, name)!r}" for name in self.FIELDS)
        return f"{type(self).__name__}({fields})"

    def __eq__(self, other: object) -> bool:
        return type(other) is type(self) and all(
            getattr(self, name) == getattr(other, name) for name in self.FIELDS
        )

    def __hash__(self) -> int:
        return hash((type(self).__name__, *(getattr(self, name) for name in self.FIELDS)))

    def __reduce__(self) -> tuple[type[MessageBase], tuple[object, ...]]:
        return type(self), tuple(getattr(self, name) for name in self.FIELDS)


class Message(MessageBase):
    """A message of a core. It carries the sender's term."""

    __slots__ = ("term",)

    FIELDS = (*MessageBase.FIELDS, "term")

    term: int

    def problem(self) -> str | None:
        """Why this message is malformed, or None. The receiver checks it against its own state."""
        if not 0 <= self.term < TERM_MAX:  # the last term has no successor
            return "impossible term"
        if self.sender == self.to:
            return "sent by the receiver itself"
        return None


class TimeoutNow(Message):
    """Tells the target of a leadership transfer to campaign at once."""

    __slots__ = ()

    def __init__(self, sender: NodeId, to: NodeId, term: int) -> None:
        self.sender = sender
        self.to = to
        self.term = term


class ReadRequest(Message):
    """Asks the leader for the index that must be applied before the read `context` is served."""

    __slots__ = ("context",)
    FIELDS = ("sender", "to", "term", "context")

    def __init__(self, sender: NodeId, to: NodeId, term: int, context: bytes) -> None:
        self.sender = sender
        self.to = to
        self.term = term
        self.context = context


class ReadReply(Message):
    """Answers a `ReadRequest`: the read may be served once `index` is applied. Index 0 means that
    the request was refused, and must be sent again."""

    __slots__ = ("context", "index")
    FIELDS = ("sender", "to", "term", "context", "index")

    def __init__(self, sender: NodeId, to: NodeId, term: int, context: bytes, index: int) -> None:
        self.sender = sender
        self.to = to
        self.term = term
        self.context = context
        self.index = index

    def problem(self) -> str | None:
        if not 0 <= self.index <= INDEX_MAX:
            return "impossible index"
        return Message.problem(self)


class Propose(Message):
    """Forwards proposed commands to the leader. The reply repeats the sender's `ticket`."""

    __slots__ = ("payloads", "ticket")
    FIELDS = ("sender", "to", "term", "ticket", "payloads")

    def __init__(
        self, sender: NodeId, to: NodeId, term: int, ticket: int, payloads: tuple[bytes, ...]
    ) -> None:
        self.sender = sender
        self.to = to
        self.term = term
        self.ticket = ticket
        self.payloads = payloads


class ProposeReply(Message):
    """Answers the `Propose` with this `ticket`: its commands were appended from `index` on, in
    `term`. Index 0 means that they were refused."""

    __slots__ = ("index", "ticket")
    FIELDS = ("sender", "to", "term", "ticket", "index")

    def __init__(self, sender: NodeId, to: NodeId, term: int, ticket: int, index: int) -> None:
        self.sender = sender
        self.to = to
        self.term = term
        self.ticket = ticket
        self.index = index

    def problem(self) -> str | None:
        if not 0 <= self.index <= INDEX_MAX:
            return "impossible index"
        return Message.problem(self)


class SnapshotChunk(Message):
    """Bytes from `offset` of the snapshot at `index`. `total_bytes` and `checksum` (CRC32C)
    describe the whole snapshot. `membership` is the encoded membership in force after it."""

    __slots__ = ("checksum", "data", "index", "membership", "offset", "total_bytes")

    index: int
    membership: bytes
    total_bytes: int
    checksum: int
    offset: int
    data: bytes

    def problem(self) -> str | None:
        if not 0 < self.index <= INDEX_MAX:
            return "impossible snapshot"
        if not 0 <= self.offset <= self.offset + len(self.data) <= self.total_bytes:
            return "impossible snapshot"
        if (not self.data and self.total_bytes) or not 0 <= self.checksum < 2**32:
            return "impossible snapshot"
        return Message.problem(self)
