"""`Ready`, the batch of work that a core gives its caller, and the values in it.

A core does no I/O. Its caller, usually `ringleader.consensus.driver`, takes a `Ready` and must

    1. persist  `hard_state`, `chunks`, `aside`, `snapshot`, `block`, in this order;
    2. send     `messages`;
    3. apply    `committed`;

and then call `advance(ready)`. To overlap disk, network and state machine, call `persisted(ready)`
and `applied(index)` instead. The next `Ready` may then be taken at any time, under three rules:

- The first `early` messages may leave at once. The rest wait for this and all earlier writes.
- Each `Ready` becomes durable in the order in which it was taken.
- `committed` is already durable on this node and may be applied at once.
"""

from __future__ import annotations

from typing import Any, Protocol

from ringleader.consensus.founding import Founding
from ringleader.consensus.log import Block, Entries
from ringleader.consensus.membership import Membership, NodeId
from ringleader.errors import MisuseError

_IS_COMPILED = not __file__.endswith(".py")


class HardState:
    """The term, vote and commit index that a node keeps on disk. It is immutable.

    `commit` is a hint: a node may restart from an older one, and learns the rest from its leader.
    """

    __slots__ = ("commit", "term", "vote")

    def __init__(self, term: int = 0, vote: NodeId | None = None, commit: int = 0) -> None:
        self.term = term
        self.vote = vote
        self.commit = commit

    def __repr__(self) -> str:
        return f"HardState(term={self.term}, vote={self.vote!r}, commit={self.commit})"

    def __eq__(self, other: object) -> bool:
        return (
            isinstance(other, HardState)
            and self.term == other.term
            and self.vote == other.vote
            and self.commit == other.commit
        )

    def __hash__(self) -> int:
        return hash((self.term, self.vote, self.commit))


class FoundedState(HardState):
    """A hard state plus the founding record, which is checked at the next start.

    It equals a `HardState` with the same three values. A storage may keep only those and return a
    `HardState`. The check is then skipped.
    """

    __slots__ = ("founding",)

    def __init__(self, term: int, vote: NodeId | None, commit: int, founding: Founding) -> None:
        HardState.__init__(self, term, vote, commit)
        self.founding = founding

    def __reduce__(self) -> tuple[Any, ...]:
        return FoundedState, (self.term, self.vote, self.commit, self.founding)


class SnapshotSource(Protocol):
    """The bytes of a snapshot. They stay readable and unchanged while this object lives."""

    @property
    def total_bytes(self) -> int:
        """The size of the snapshot in bytes."""
        ...

    def read(self, offset: int, count: int) -> bytes:
        """Return `count` bytes from `offset`, or fewer at the end."""
        ...


class BytesSource:
    """A snapshot in memory."""

    __slots__ = ("data",)

    def __init__(self, data: bytes) -> None:
        self.data = data

    @property
    def total_bytes(self) -> int:
        return len(self.data)

    def read(self, offset: int, count: int) -> bytes:
        return self.data[offset : offset + count]


class Received:
    """Placeholder source of a received snapshot, whose bytes are in storage. Replace it with
    `Storage.open_snapshot()` before calling `persisted()`."""

    __slots__ = ()
    total_bytes = 0

    def read(self, offset: int, count: int) -> bytes:
        raise MisuseError("a received snapshot is read from the storage: open_snapshot()")


class Snapshot:
    """The state machine's state after entry `index` of `term`, with the membership at that entry.

    `checksum` is the CRC32C of the source's bytes. With index, term and length it identifies the
    snapshot, so another sender can resume a transfer without mixing two snapshots.
    """

    __slots__ = ("checksum", "index", "membership", "source", "term")

    def __init__(
        self,
        index: int,
        term: int,
        membership: Membership,
        source: SnapshotSource,
        checksum: int,
    ) -> None:
        self.index = index
        self.term = term
        self.membership = membership
        self.source = source
        self.checksum = checksum

    def __repr__(self) -> str:
        return f"Snapshot(index={self.index}, term={self.term}, membership={self.membership!r})"


class SnapshotChunk:
    """Part of an incoming snapshot, to write at `offset`. The current snapshot stays intact.

    Offset 0 starts over, and drops any partly received snapshot.
    """

    __slots__ = ("checksum", "data", "index", "offset", "term", "total_bytes")

    def __init__(
        self, index: int, term: int, total_bytes: int, checksum: int, offset: int, data: bytes
    ) -> None:
        self.index = index
        self.term = term
        self.total_bytes = total_bytes
        self.checksum = checksum
        self.offset = offset
        self.data = data

    def __repr__(self) -> str:
        return (
            f"SnapshotChunk(index={self.index}, offset={self.offset}, "
            f"{len(self.data)} of {self.total_bytes} bytes)"
        )


class ReadState:
    """A read that may be served once `index` is applied. Index 0 means refused."""

    __slots__ = ("context", "index")

    def __init__(self, context: bytes, index: int) -> None:
        self.context = context
        self.index = index

    def __repr__(self) -> str:
        return f"ReadState(context={self.context!r}, index={self.index})"


class Placed:
    """Tells where the leader appended a forwarded proposal: the index and term of its first entry.
    Index 0 means that the proposal was refused."""

    __slots__ = ("index", "term", "ticket")

    def __init__(self, ticket: int, index: int, term: int) -> None:
        self.ticket = ticket
        self.index = index
        self.term = term

    def __repr__(self) -> str:
        return f"Placed(ticket={self.ticket}, index={self.index}, term={self.term})"


class Ready:
    """A batch of work that a core gives its caller: what to persist, send and apply, in that order.

    number          sequence number, from 1.
    hard_state      to persist, or None when it has not changed.
    chunks          parts of an incoming snapshot, to persist beside the current one.
    aside           blocks to persist outside the log, or None. Their entries would leave a gap in
                    the log or make its terms decrease. They add to the earlier aside blocks. With
                    `clears_aside`, drop the earlier ones once the rest of this `Ready` is durable:
                    a crash may leave an entry both aside and in the log, never in neither.
    snapshot        a fully received snapshot to install, or None. Its `source` is `Received()`, and
                    its bytes are in storage. The log on disk restarts after it, with only the
                    entries of `block`. Restore the state machine before applying `committed`.
    block           entries to persist, or None. They replace the log from `block.first` on.
    messages        to send; the first `early` of them need not wait for the disk.
    committed       entries to apply, or None.
    reads           reads that may be served as soon as their index is applied.
    placed          answers to forwarded proposals.
    """

    __slots__ = (
        "applies",
        "aside",
        "block",
        "chunks",
        "clears_aside",
        "committed",
        "early",
        "hard_state",
        "last",
        "messages",
        "number",
        "placed",
        "reads",
        "snapshot",
    )

    def __init__(self, number: int) -> None:
        self.number = number
        self.hard_state: HardState | None = None
        self.chunks: list[SnapshotChunk] | None = None
        self.aside: list[Block] | None = None
        self.clears_aside = False
        self.snapshot: Snapshot | None = None
        self.block: Block | None = None
        self.messages: list[Any] = []
        self.early = 0
        self.committed: Entries | None = None
        self.reads: list[ReadState] | None = None
        self.placed: list[Placed] | None = None
        #: The last index that this `Ready` makes durable. The core lowers it on truncation.
        self.last = 0
        #: The last index of `committed`, or 0.
        self.applies = 0

    @property
    def writes(self) -> bool:
        """Whether there is anything to persist."""
        return self._writes()

    def _writes(self) -> bool:
        return (
            self.block is not None
            or self.hard_state is not None
            or self.snapshot is not None
            or self.chunks is not None
            or self.aside is not None
        )

    def __repr__(self) -> str:
        parts = [f"Ready {self.number}"]
        if self.hard_state is not None:
            parts.append(repr(self.hard_state))
        if self.chunks:
            parts.append(f"{len(self.chunks)} chunks")
        if self.aside is not None:
            kept = [f"{block.first}..{block.last}" for block in self.aside]
            parts.append(f"set aside {', '.join(kept) or 'nothing'}")
        if self.snapshot is not None:
            parts.append(repr(self.snapshot))
        if self.block is not None:
            parts.append(f"persist {self.block.first}..{self.block.last}")
        if self.messages:
            parts.append(f"send {len(self.messages)} ({self.early} early)")
        if self.committed is not None:
            parts.append(f"apply {self.committed.first}..{self.committed.last}")
        if self.reads:
            parts.append(f"{len(self.reads)} reads")
        return "<" + ", ".join(parts) + ">"


def new_ready(number: int) -> Ready:
    """`Ready(number)`, whose `messages` the core must set. Compiled, this is a C call."""
    if not _IS_COMPILED:
        return Ready(number)
    ready = Ready.__new__(Ready)  # all fields of a compiled object begin as None or 0
    ready.number = number
    return ready
