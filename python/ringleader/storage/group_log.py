"""One group's part of a write-ahead log: its queue, its records and its snapshot files.

`ringleader.storage.wal` collects the records of all groups into batches and segments.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Protocol

from ringleader.consensus.driver import Recovered
from ringleader.consensus.founding import Founding
from ringleader.consensus.log import Block
from ringleader.consensus.pacing import Pull
from ringleader.consensus.ready import HardState, Ready, Snapshot, SnapshotChunk, SnapshotSource
from ringleader.errors import MisuseError, StorageError
from ringleader.limits import (
    SNAPSHOT_PIECE_BYTES,
    SNAPSHOT_SYNC_BYTES,
    SNAPSHOTS_SAVED_MAX,
)
from ringleader.storage import layout, record
from ringleader.storage.files import Bytes, Disk
from ringleader.storage.layout import ChunkRecord, SnapshotRecord
from ringleader.storage.record import LogIdentity
from ringleader.storage.recovery import GroupState
from ringleader.storage.snapshot import Received, SnapshotFile

_NO_STATE = HardState()


class _Wal(Protocol):
    """The members of `wal.Wal` that its groups use. They are described there."""

    disk: Disk
    identity: LogIdentity
    failed: StorageError | None
    _shared: bool
    _segments: list[int]
    waiting: dict[GroupLog, None]
    _installing: int
    _saving: int
    _garbage: list[str]
    _untidy: bool

    def mark(self) -> None: ...
    def _check_usable(self) -> None: ...
    def _wake(self, group: GroupLog, is_urgent: bool = False) -> None: ...
    def _encode(self, parts: list[Bytes], kind: int, group: int, payload: Bytes) -> None: ...
    def _is_old(self, segment: int) -> bool: ...
    def _take_file(self) -> int: ...
    def _then(self, error: StorageError | None, step: Callable[[], None]) -> None: ...
    def _call(self, call: Callable[..., None], *args: object) -> None: ...
    def _save(self, saving: _Saving) -> None: ...
    def _saved(self) -> None: ...


class _Item:
    """An item in a group's queue: a `Ready`, a local snapshot whose file is complete, or, with
    neither, the drop of the group."""

    __slots__ = ("chunks", "done", "group", "ready", "saved", "snapshot", "writes")

    def __init__(
        self,
        group: GroupLog,
        ready: Ready | None,
        done: Callable[[Ready], None] | None,
        snapshot: SnapshotRecord | None = None,
        saved: Callable[[], None] | None = None,
    ) -> None:
        self.group = group
        self.ready = ready
        self.done = done
        #: Whether there is anything to persist.
        self.writes = ready is None or ready.writes
        #: The chunks of `ready` that are not in their file yet.
        self.chunks = None if ready is None else ready.chunks
        #: The record to write. The snapshot takes effect when it is durable.
        self.snapshot = snapshot
        self.saved = saved


class GroupLog:
    """The `consensus.driver.Storage` of one of the groups that share a `Wal`."""

    def __init__(self, wal: _Wal, number: int) -> None:
        self.wal = wal
        self.number = number
        #: Returns whether the group's state may be saved. While it may not, the log is kept whole.
        self.may_snapshot: Callable[[], bool] = _always
        #: If set, a local snapshot that cannot be written is deleted, and this is called in place
        #: of its `done`. Otherwise such an error fails the log.
        self.on_discard: Callable[[StorageError], None] | None = None
        #: The recovered state, until `load()` returns it.
        self._found: GroupState | None = None
        self._given = False

        # The state after all records encoded so far.
        self._live: list[tuple[int, int]] = []
        self._hard_state = HardState()
        self._founding: Founding | None = None
        self._last_index = 0
        self._last_term = 0
        self._snapshot: SnapshotRecord | None = None
        self._chunk: ChunkRecord | None = None
        self._received: Received | None = None
        self._aside: dict[int, Block] = {}
        self._next_aside = 1

        # The newest durable snapshot.
        self._snapshot_file: SnapshotFile | None = None

        #: Number of local snapshots that have no record yet.
        self._saving = 0

        self._queue: list[_Item] = []
        #: Number of items whose callbacks have not run yet.
        self._pending = 0
        #: State of the snapshot file that the first item installs. None: not started. False: being
        #: written. True: durable.
        self._prepared: bool | None = None
        #: Who waits for the group's drop. From the first on, it takes no more writes.
        self._droppers: list[Callable[[], None]] = []

    # --- the interface of the driver ---------------------------------------------------------

    @property
    def failed(self) -> StorageError | None:
        """The error that stopped the write-ahead log, or None while it works."""
        return self.wal.failed

    @property
    def stored_position(self) -> tuple[int, int, int]:
        """The stored term, and the term and index of the last stored entry."""
        return self._hard_state.term, self._last_term, self._last_index

    @property
    def stored_commit(self) -> int:
        """The stored commit index, which may be behind the core's."""
        return self._hard_state.commit

    def load(self) -> Recovered:
        """Return the state that was recovered for this group. Call it once, before any write."""
        self.wal._check_usable()
        if self._given or self._pending:
            raise MisuseError("load() was called already: to restart, create a new log object")
        self._given = True
        found, self._found = self._found, None
        return found.recovered() if found is not None else Recovered()

    def write(self, ready: Ready, done: Callable[[Ready], None]) -> None:
        """See `consensus.driver.Storage`."""
        if not self._given:
            self.wal._check_usable()
        if self.wal.failed is None and not self._droppers:
            if not self._pending and not ready.writes:
                done(ready)
            else:
                self._enqueue(_Item(self, ready, done))

    @property
    def takes_snapshots(self) -> bool:
        """See `consensus.driver.Storage`."""
        return self.wal._saving < SNAPSHOTS_SAVED_MAX and self.may_snapshot()

    def save_snapshot(self, snapshot: Snapshot, keep_from: int, done: Callable[[], None]) -> None:
        """See `consensus.driver.Storage`.  The file is written while other writes go on.

        If entries from `keep_from` on pin old segments, they are dropped too, up to the snapshot's
        index.
        """
        self.save_pieces(snapshot, None, keep_from, done)

    def save_pieces(
        self, snapshot: Snapshot, pull: Pull | None, keep_from: int, done: Callable[[], None]
    ) -> None:
        """Save a snapshot whose bytes come in pieces from `pull` (see `consensus.pacing`), or from
        `snapshot.source` if `pull` is None."""
        if not 0 < keep_from <= snapshot.index + 1:
            raise MisuseError(
                f"keep_from {keep_from}: not in 1 ... snapshot index {snapshot.index} + 1"
            )
        self.wal._check_usable()
        if self.wal.failed is None:
            self._saving += 1
            self.wal._save(_Saving(self, snapshot, pull, keep_from, done))

    def open_snapshot(self) -> SnapshotSource:
        """See `consensus.driver.Storage`."""
        if self._snapshot_file is None:
            raise StorageError("there is no snapshot yet")
        return self._snapshot_file

    def close_snapshot(self) -> None:
        """Close the snapshot's file, if nothing will read it. Otherwise it stays open until the
        garbage collector finds this log."""
        self._snapshot_file = None

    def mark(self) -> None:
        """Record in the log that all writes so far are durable; see `Wal.mark`."""
        self.wal.mark()

    def frees_segment(self, keep_from: int) -> bool:
        """Whether a segment becomes obsolete if the entries below `keep_from` are dropped."""
        left = self._live[:2]
        layout.live_from(left, keep_from)
        return left != self._live[:2]

    def unpin(self) -> None:
        """Keep only the segment of the last block. That block must begin right after the snapshot,
        which then gives recovery the term before it."""
        del self._live[:-1]
        self.wal._untidy = True

    @property
    def idle(self) -> bool:
        """Whether all writes are durable."""
        return not self._pending

    # --- the queue ---------------------------------------------------------------------------

    def _adopt(self, found: GroupState) -> None:
        self._found = found
        self._live = found.live
        recovered = found.recovered()
        self._hard_state = recovered.hard_state
        self._founding = found.founding
        self._last_index = recovered.log.last
        self._last_term = recovered.log.last_term
        self._snapshot = found.snapshot
        self._snapshot_file = found.snapshot_file
        self._chunk = found.chunk
        self._received = found.received
        self._aside = dict(found.aside)
        self._next_aside = found.next_aside

    def _enqueue(self, item: _Item) -> None:
        self._queue.append(item)
        self._pending += 1
        if self._prepared is None:
            self.wal._wake(self)

    def _take(self, batch: list[_Item]) -> None:
        """Move queued items to the batch. A `Ready` that installs a snapshot goes alone."""
        queue, count = self._queue, 1
        if not _installs(queue[0]):
            while count < len(queue) and not _installs(queue[count]):
                count += 1
        elif self._prepared is None:
            self._prepared = False
            self.wal._installing += 1
            self._install(queue[0])
            return
        self._prepared = None
        batch += queue[:count]
        del queue[:count]
        if queue:
            self.wal.waiting[self] = None

    # --- records -----------------------------------------------------------------------------

    def _encode_all(self, parts: list[Bytes]) -> None:
        """Encode the group's checkpoint."""
        wal = self.wal
        number = self.number
        if wal._shared:
            payload = layout.pack_group(self._last_index, self._last_term)
            wal._encode(parts, record.GROUP, number, payload)
        if self._founding is not None:
            payload = layout.pack_founding(self._founding)
            wal._encode(parts, record.MARK, number, payload)
        if self._hard_state != _NO_STATE:
            payload = layout.pack_hard_state(self._hard_state)
            wal._encode(parts, record.HARD_STATE, number, payload)
        if self._snapshot is not None:
            self._snapshot = self._snapshot._replace(installed=False)
            wal._encode(parts, record.SNAPSHOT, number, self._snapshot.to_bytes())
        for aside, block in self._aside.items():
            wal._encode(parts, record.ASIDE, number, layout.pack_aside(aside, block))
        if self._chunk is not None:
            wal._encode(parts, record.CHUNK, number, self._chunk.to_bytes())

    def _encode_item(self, parts: list[Bytes], item: _Item, received: dict[str, bool]) -> None:
        """Encode one item. Add the file of its chunks to `received`: name -> whether it is new."""
        ready = item.ready
        if ready is None:
            if item.snapshot is None:
                self._encode_drop(parts)
                return
            self._saving -= 1
            if not self._encode_own(parts, item.snapshot):
                item.snapshot = None
            return
        if ready.hard_state is not None:
            self._encode_hard_state(parts, ready.hard_state)
        forgets = self._next_aside if ready.clears_aside else 0
        if ready.aside is not None:
            for block in ready.aside:
                self._encode_aside(parts, block)
        if item.snapshot is not None:
            self._encode_installed(parts, item.snapshot)
        if item.chunks:
            before = self._chunk
            self._receive(item.chunks)
            assert self._chunk is not None
            if before is not None and before.file != self._chunk.file:
                received.pop(layout.part_name(before.file), None)
            name = layout.part_name(self._chunk.file)
            is_new = 0 in [chunk.offset for chunk in item.chunks]
            received[name] = is_new or received.get(name, False)
            self.wal._encode(parts, record.CHUNK, self.number, self._chunk.to_bytes())
        if ready.block is not None:
            self._encode_block(parts, ready.block)
        if forgets:
            self._encode_forget(parts, forgets)

    def _encode_drop(self, parts: list[Bytes]) -> None:
        wal = self.wal
        if self._snapshot is not None:
            wal._garbage.append(layout.snapshot_name(self._snapshot.file))
        if self._chunk is not None:
            wal._garbage.append(layout.part_name(self._chunk.file))
        self._live = []
        wal._untidy = True
        wal._encode(parts, record.DROP, self.number, b"")

    def _encode_hard_state(self, parts: list[Bytes], state: HardState) -> None:
        if state.term < self._hard_state.term:
            raise MisuseError(
                f"term {state.term} goes back from {self._hard_state.term}: build the core from "
                "the stored state, as ringleader.consensus.load_core does"
            )
        founding = getattr(state, "founding", None)
        if founding is not None and founding != self._founding:
            self._founding = founding
            payload = layout.pack_founding(founding)
            self.wal._encode(parts, record.MARK, self.number, payload)
        self._hard_state = state
        self.wal._encode(parts, record.HARD_STATE, self.number, layout.pack_hard_state(state))

    def _encode_block(self, parts: list[Bytes], block: Block) -> None:
        first = block.first
        covered = self._snapshot.of_index if self._snapshot is not None else 0
        if not covered < first <= self._last_index + 1:
            raise MisuseError(
                f"cannot write a block at {first}: the log ends with {self._last_index}, "
                f"and a snapshot covers {covered}"
            )
        wal = self.wal
        segment, overwrites = wal._segments[-1], first <= self._last_index
        if overwrites:
            wal._untidy = True
        if overwrites or not self._live or self._live[-1][0] != segment:
            layout.live_after(self._live, segment, first)
        self._last_index = block.last
        self._last_term = block.last_term
        wal._encode(parts, record.BLOCK, self.number, block.__bytes__())

    def _encode_aside(self, parts: list[Bytes], block: Block) -> None:
        if self._snapshot is not None and block.last <= self._snapshot.of_index:
            return
        number, self._next_aside = self._next_aside, self._next_aside + 1
        self._aside[number] = block
        self.wal._encode(parts, record.ASIDE, self.number, layout.pack_aside(number, block))

    def _encode_forget(self, parts: list[Bytes], below: int) -> None:
        """Forget the blocks aside with numbers under `below`: they are in the log, or obsolete."""
        forgotten = [number for number in self._aside if number < below]
        if forgotten:
            for number in forgotten:
                del self._aside[number]
            self.wal._encode(parts, record.FORGET, self.number, layout.pack_number(below))

    def _encode_own(self, parts: list[Bytes], snapshot: SnapshotRecord) -> bool:
        """Encode a local snapshot. If it is outdated, delete its file and return False."""
        wal = self.wal
        if self._snapshot is not None and snapshot.of_index <= self._snapshot.of_index:
            wal.disk.delete(layout.snapshot_name(snapshot.file))
            return False
        if snapshot.of_index > self._last_index:
            raise MisuseError(f"snapshot {snapshot.of_index} is ahead of the log")
        if wal._shared and self._live and wal._is_old(self._live[0][0]):
            snapshot = snapshot._replace(keep_from=snapshot.of_index + 1)
        self._replace_snapshot(snapshot)
        self._encode_kept(parts, snapshot)
        return True

    def _encode_forgotten(self, parts: list[Bytes]) -> None:
        """Drop all entries that the snapshot covers, if that frees an old segment."""
        if (snapshot := self._forgetting()) is not None:
            self._snapshot = snapshot
            self._encode_kept(parts, snapshot)

    def _forgetting(self) -> SnapshotRecord | None:
        """Return the snapshot's record without kept entries, if that frees an old segment."""
        snapshot = self._snapshot
        if snapshot is None or snapshot.keep_from == snapshot.of_index + 1:
            return None
        snapshot = snapshot._replace(keep_from=snapshot.of_index + 1, installed=False)
        left = [*self._live]
        layout.live_from(left, snapshot.keep_from)
        if snapshot.keep_from > self._last_index or left[0][0] > self._live[0][0]:
            return snapshot
        return None

    def _encode_kept(self, parts: list[Bytes], snapshot: SnapshotRecord) -> None:
        """Encode the record of a local snapshot, and drop the entries below its `keep_from`."""
        wal = self.wal
        wal._untidy = True
        layout.live_from(self._live, snapshot.keep_from)
        if wal._shared and snapshot.keep_from > self._last_index:
            self._live.clear()
        wal._encode(parts, record.SNAPSHOT, self.number, snapshot.to_bytes())

    def _encode_installed(self, parts: list[Bytes], snapshot: SnapshotRecord) -> None:
        self.wal._untidy = True
        self._replace_snapshot(snapshot)
        self._live.clear()
        self._last_index = snapshot.of_index
        self._last_term = snapshot.of_term
        self.wal._encode(parts, record.SNAPSHOT, self.number, snapshot.to_bytes())

    def _replace_snapshot(self, snapshot: SnapshotRecord) -> None:
        if self._snapshot is not None:
            self.wal._garbage.append(layout.snapshot_name(self._snapshot.file))
        self._snapshot = snapshot
        layout.aside_after(self._aside, snapshot.of_index)

    # --- incoming snapshots ------------------------------------------------------------------

    def _receive(self, chunks: list[SnapshotChunk]) -> None:
        """Add chunks to the file that they belong to."""
        wal = self.wal
        for chunk in chunks:
            name = (chunk.index, chunk.term, chunk.total_bytes, chunk.checksum)
            if chunk.offset == 0:
                if self._chunk is not None:
                    wal._untidy = True
                    wal._garbage.append(layout.part_name(self._chunk.file))
                self._chunk = ChunkRecord(*name, wal._take_file(), 0, 0)
                self._received = Received()
                wal.disk.create(layout.part_name(self._chunk.file))
            so_far = self._chunk
            received = self._received
            if so_far is None or received is None or so_far[:4] != name:
                raise MisuseError(f"{chunk!r}: the first chunk of its snapshot is missing")
            if chunk.offset != so_far.received:
                raise MisuseError(f"{chunk!r} does not follow byte {so_far.received}")
            received.add(chunk.data)
            wal.disk.append(layout.part_name(so_far.file), chunk.data)
            self._chunk = so_far._replace(received=received.total_bytes, crc=received.checksum)

    def _install(self, item: _Item) -> None:
        """Make the snapshot file durable under its final name. The records follow later."""
        ready = item.ready
        assert ready is not None
        assert ready.snapshot is not None
        snapshot = ready.snapshot
        mine = (snapshot.index, snapshot.term, snapshot.checksum)
        chunks = item.chunks or []
        self._receive([it for it in chunks if (it.index, it.term, it.checksum) == mine])
        item.chunks = [it for it in chunks if (it.index, it.term, it.checksum) != mine]
        chunk, received = self._chunk, self._received
        if chunk is None or received is None or chunk[:2] != (snapshot.index, snapshot.term):
            raise MisuseError(f"cannot install {snapshot!r}: it was not received")
        if received.total_bytes != chunk.total_bytes or received.checksum != snapshot.checksum:
            raise StorageError(
                f"cannot install {snapshot!r}: {received.total_bytes} of "
                f"{chunk.total_bytes} bytes with checksum {received.checksum:#x} were received"
            )
        item.snapshot = SnapshotRecord(
            chunk.of_index,
            chunk.of_term,
            chunk.total_bytes,
            chunk.checksum,
            chunk.file,
            chunk.of_index + 1,
            True,
            snapshot.membership,
        )
        part = layout.part_name(chunk.file)
        wal = self.wal
        wal.disk.append(part, received.footer(wal.identity.tag, chunk.of_index, chunk.of_term))
        wal.disk.sync(part, self._install_synced)

    def _install_synced(self, error: StorageError | None) -> None:
        self.wal._then(error, self._install_rename)

    def _install_rename(self) -> None:
        assert self._chunk is not None
        file = self._chunk.file
        disk = self.wal.disk
        disk.rename(layout.part_name(file), layout.snapshot_name(file))
        self._chunk = self._received = None
        disk.sync_names(self._install_named)

    def _install_named(self, error: StorageError | None) -> None:
        self.wal._then(error, self._install_whole)

    def _install_whole(self) -> None:
        wal = self.wal
        self._prepared = True
        wal._installing -= 1
        wal._wake(self, is_urgent=True)


class _Saving:
    """A local snapshot whose file is being written, one piece at a time."""

    __slots__ = (
        "done",
        "error",
        "group",
        "keep_from",
        "number",
        "pieces",
        "pull",
        "received",
        "snapshot",
        "syncs",
        "wal",
    )

    def __init__(
        self,
        group: GroupLog,
        snapshot: Snapshot,
        pull: Pull | None,
        keep_from: int,
        done: Callable[[], None],
    ) -> None:
        self.group = group
        self.wal = group.wal
        self.snapshot = snapshot
        self.pull = pull
        #: Pulled, and not yet in the file. More are pulled only when these are durable.
        self.pieces: deque[memoryview] = deque()
        #: The syncs of pieces that have not ended, and the first error among those that have.
        self.syncs = 0
        self.error: StorageError | None = None
        self.keep_from = keep_from
        self.done = done
        self.number = self.wal._take_file()
        self.received = Received()

    def begin(self) -> None:
        self._then(None, self._begin)

    def _then(self, error: StorageError | None, step: Callable[[], None]) -> None:
        """Go on writing the file, unless a sync of it has failed."""
        self.wal._then(None, lambda: self._attempt(error, step))

    def _attempt(self, error: StorageError | None, step: Callable[[], None]) -> None:
        try:
            if error is not None:
                raise error
            step()
        except StorageError as failure:
            if self.group.on_discard is None:
                raise
            self.wal._call(self.group.on_discard, failure)
            self._discard()

    def _discard(self) -> None:
        """Delete the file. No record names it yet, so the log is as it was."""
        name, disk = layout.part_name(self.number), self.wal.disk
        if name in disk.names():
            disk.delete(name)
        self.group._saving -= 1
        self.wal._saved()

    def _begin(self) -> None:
        self.wal.disk.create(layout.part_name(self.number))
        self._write_next()

    def _write_next(self) -> None:
        if self.pull is None:
            self._copy_source()
        elif self.pieces:
            self._write_pieces()
        else:
            self.pull(lambda pieces: self._then(None, lambda: self._take(pieces)))

    def _take(self, pieces: list[bytes] | None) -> None:
        if pieces is None:
            self._discard()
        elif pieces:
            self.pieces.extend(map(memoryview, pieces))
            self._write_pieces()
        else:
            self.snapshot.checksum = self.received.checksum
            self._end_file()

    def _write_pieces(self) -> None:
        """Give the disk the next pieces with all their syncs, so that it never waits for a busy
        event loop."""
        name, room = layout.part_name(self.number), SNAPSHOT_PIECE_BYTES
        self.syncs = 1  # the last one, so that no earlier one can seem to be the last
        while self.pieces and room:
            piece = self.pieces.popleft()
            most = (room - 1) % SNAPSHOT_SYNC_BYTES + 1
            if len(piece) > most:
                self.pieces.appendleft(piece[most:])
                piece = piece[:most]
            room -= len(piece)
            self.received.add(piece)
            self.wal.disk.append(name, piece)
            if len(piece) == most and self.pieces and room:
                self.syncs += 1
                self.wal.disk.sync(name, self._piece_synced)
        self.wal.disk.sync(name, self._piece_synced)

    def _piece_synced(self, error: StorageError | None) -> None:
        self.syncs -= 1
        self.error = self.error or error
        if not self.syncs:
            self._synced(self.error)

    def _copy_source(self) -> None:
        source, received, disk = self.snapshot.source, self.received, self.wal.disk
        name = layout.part_name(self.number)
        if received.total_bytes < source.total_bytes:
            piece = source.read(received.total_bytes, SNAPSHOT_PIECE_BYTES)
            if not piece:
                raise StorageError(f"{self.snapshot!r}: its source ends early")
            received.add(piece)
            disk.append(name, piece)
        if received.total_bytes < source.total_bytes:
            disk.sync(name, self._synced)
            return
        if received.checksum != self.snapshot.checksum:
            raise StorageError(f"{self.snapshot!r}: its bytes do not match its checksum")
        self._end_file()

    def _end_file(self) -> None:
        name, received, disk = layout.part_name(self.number), self.received, self.wal.disk
        tag = self.wal.identity.tag
        disk.append(name, received.footer(tag, self.snapshot.index, self.snapshot.term))
        disk.sync(name, self._whole)

    def _synced(self, error: StorageError | None) -> None:
        self._then(error, self._write_next)

    def _whole(self, error: StorageError | None) -> None:
        if error is None:
            self.wal._then(None, self._rename)
        else:
            self._synced(error)

    def _named(self, error: StorageError | None) -> None:
        self.wal._then(error, self._record)

    def _rename(self) -> None:
        disk = self.wal.disk
        disk.rename(layout.part_name(self.number), layout.snapshot_name(self.number))
        disk.sync_names(self._named)

    def _record(self) -> None:
        snapshot = self.snapshot
        entry = SnapshotRecord(
            snapshot.index,
            snapshot.term,
            self.received.total_bytes,
            snapshot.checksum,
            self.number,
            self.keep_from,
            False,
            snapshot.membership,
        )
        if self.group._droppers:
            self.wal.disk.delete(layout.snapshot_name(self.number))
        else:
            self.group._enqueue(_Item(self.group, None, None, entry, self.done))
        self.wal._saved()


def _always() -> bool:
    """Return True. Unlike a lambda, this function lets a log on a `MemoryDisk` be pickled."""
    return True


def _installs(item: _Item) -> bool:
    return item.ready is not None and item.ready.snapshot is not None
