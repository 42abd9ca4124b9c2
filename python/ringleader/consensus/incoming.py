# cython: auto_pickle=False
"""The snapshot that a node is receiving (figure 13 of the Raft paper).

1. A snapshot is named by (index, term, total bytes, checksum). One is received at a time, and
   chunks of two are never mixed.
2. Chunks are added in order. The core ignores any other, and tells the sender where to go on.
3. A snapshot whose bytes do not have its checksum is dropped, and its last chunk is not stored.
4. Chunks and the complete snapshot wait here until a `Ready` takes them to storage.
"""

from __future__ import annotations

from ringleader.consensus.membership import Membership
from ringleader.consensus.ready import Received, Snapshot, SnapshotChunk
from ringleader.kernels import hashing


class IncomingSnapshot:
    """The progress of receiving a snapshot, and what storage has yet to get of it.

    name            that of the snapshot being received, or None.
    received_bytes  how much of it has arrived, or 0.
    chunks          the chunks for the next `Ready`, or None, which saves an idle group a list.
    complete        the snapshot that the next `Ready` installs, or None.

    Args:
        partial: what storage has of a snapshot, as in `Recovered.partial`.
    """

    __slots__ = ("_crc", "chunks", "complete", "name", "received_bytes")

    def __init__(self, partial: tuple[int, int, int, int, int, int] | None) -> None:
        self.name: tuple[int, int, int, int] | None = None
        self.received_bytes = 0
        self._crc = 0
        self.chunks: list[SnapshotChunk] | None = None
        self.complete: Snapshot | None = None
        if partial is not None:
            index, term, total_bytes, checksum, received, crc = partial
            if received < total_bytes:  # a complete one was never installed: fetch it again
                self.name = (index, term, total_bytes, checksum)
                self.received_bytes = received
                self._crc = crc

    def begin(self, name: tuple[int, int, int, int]) -> None:
        """Start receiving this snapshot, in place of any other."""
        self.drop()
        self.name = name
        self.chunks = None

    def drop(self) -> None:
        """Stop receiving."""
        self.name = None
        self.received_bytes = self._crc = 0

    def drop_if_obsolete(self, commit: int) -> None:
        """Stop receiving a snapshot whose entries are all committed here."""
        if self.name is not None and self.name[0] <= commit:
            self.drop()

    def add(self, data: bytes) -> bool:
        """Add the next chunk. If the final checksum is wrong, drop all and return False."""
        assert self.name is not None
        index, term, total_bytes, checksum = self.name
        offset = self.received_bytes
        self.received_bytes += len(data)
        self._crc = hashing.crc32c(data, self._crc)
        if self.received_bytes == total_bytes and self._crc != checksum:
            self.drop()
            return False
        if self.chunks is None:
            self.chunks = []
        self.chunks.append(SnapshotChunk(index, term, total_bytes, checksum, offset, data))
        return True

    def finish(self, membership: Membership) -> None:
        """Keep the snapshot, whose bytes have all arrived, for the next `Ready`."""
        assert self.name is not None
        index, term, _, checksum = self.name
        self.complete = Snapshot(index, term, membership, Received(), checksum)
        self.drop()

    def take_chunks(self) -> list[SnapshotChunk]:
        """Remove and return the chunks that storage has yet to get."""
        chunks, self.chunks = self.chunks or [], None
        return chunks

    def take_complete(self) -> Snapshot | None:
        """Remove and return the snapshot that storage has yet to install."""
        snapshot, self.complete = self.complete, None
        return snapshot
