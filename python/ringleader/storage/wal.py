"""The write-ahead log: segments of records that all groups of a node share, and snapshot files.

A segment begins with a checkpoint of each group: last entry, hard state, snapshot, blocks aside,
and progress of an incoming snapshot. So a segment can be deleted once all its entries are compacted
or overwritten. Segments are deleted oldest first, so a quiet group pins all segments after its
entries. The log then drops every entry that the group's snapshot covers, even those it was asked to
keep. If that is not enough, it asks the group for a new snapshot (`Wal.on_pressure`).

After a disk error the state of the files is unknown, so no write of any group is acknowledged.
`failed` holds the error. Only `load()` of a new `Wal` can tell what is durable. Any other exception
during a batch has the same effect, because a partial write cannot be undone. An exception from a
callback does not fail the log: it is raised to the caller at the end.

Implementation notes

Each write goes into its group's queue. When the disk is free, all queued writes become one batch
(group commit): one append to the segment, one sync, and then the callbacks in queue order. A record
may name a snapshot file only after the file and its name are durable. So a `Ready` that installs a
snapshot waits for that, and blocks its own group's queue only.

The records of a `Ready` are written in its order, except that old blocks aside are forgotten last,
after the entries that replace them. A crash between these records may leave an entry in both
places, but never in neither.

Before a batch is acknowledged, the watermark says that it is durable (`storage.record`). No write
waits for the watermark's own sync, which begins after `limits.WAL_WATERMARK_BATCHES` batches, with
each new segment, and at `Wal.mark`.
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Callable

from ringleader.consensus.driver import Recovered
from ringleader.errors import LimitError, MisuseError, RingleaderError, StorageError
from ringleader.limits import (
    SEGMENT_BYTES,
    SNAPSHOTS_SAVED_MAX,
    WAL_GROUP_MAX,
    WAL_JOIN_BYTES_MAX,
    WAL_SEGMENT_BYTES,
    WAL_SEGMENTS_MAX,
    WAL_WATERMARK_BATCHES,
)
from ringleader.storage import layout, record
from ringleader.storage.files import Bytes, Disk, has_watermark
from ringleader.storage.group_log import GroupLog, _Item, _Saving
from ringleader.storage.layout import SegmentRecord
from ringleader.storage.record import LogIdentity
from ringleader.storage.recovery import Recovery
from ringleader.storage.snapshot import SnapshotFile

__all__ = ["GroupLog", "GroupStorage", "Wal"]

_log = logging.getLogger("ringleader.storage")


class Wal:
    """The write-ahead log that all groups of a node share. It needs a directory of its own.

    Args:
        disk: holds the log's files, and nothing else.
        identity: the log's owner, with group 0. `load()` refuses a log of another identity.
        segment_bytes: a segment is full at this size, or at twice the size of its checkpoint if
            that is more.
        segments_max: groups with entries before the last N segments are reported to `on_pressure`.
            The attribute of this name may be changed.
        manual: if true, `flush()` starts a batch; otherwise any write does. In both cases the next
            batch starts as soon as the previous one is durable.
        on_failure: called once when the disk has failed, after `failed` is set.
        on_pressure: called with the number of a group that pins old segments and should take a
            snapshot. It is called at most once per group for each new segment and each `shrink`,
            and only while fewer than `limits.SNAPSHOTS_SAVED_MAX` snapshots are being saved.
        shared: if false, the log has only group 0 (`GroupStorage`).
        has_begun: if true, a log without records was lost, and `load()` refuses it.

    Call `load()` first, once; then `group(number)` for each group.
    """

    def __init__(
        self,
        disk: Disk,
        identity: LogIdentity,
        *,
        segment_bytes: int = WAL_SEGMENT_BYTES,
        segments_max: int = WAL_SEGMENTS_MAX,
        manual: bool = False,
        on_failure: Callable[[StorageError], None] | None = None,
        on_pressure: Callable[[int], None] | None = None,
        shared: bool = True,
        has_begun: bool = False,
        resumes: bool = False,
    ) -> None:
        if shared and identity.group:
            raise MisuseError("a shared log belongs to no group: omit `group` from its identity")
        if shared and resumes:
            raise MisuseError("a shared log begins a segment at each start: omit `resumes`")
        self.disk = disk
        self.identity = identity
        self.failed: StorageError | None = None
        self.on_failure = on_failure
        self.on_pressure = on_pressure
        #: The numbers of batches and of bytes made durable since the start.
        self.batch_count = 0
        self.written_bytes = 0
        self._shared = shared
        self._has_begun = has_begun
        self._manual = manual
        #: For a `DurableLog`: `load()` goes on in the last segment, and a full one is continued
        #: until `roll()`. So the caller knows which file each batch goes to.
        self._resumes = resumes
        self._segment_bytes_max = segment_bytes
        self.segments_max = segments_max
        self._loaded = False

        # Invariant: durable <= sequence, and all records after `durable` are in the current batch.
        self._sequence = 0
        self._durable = 0
        #: Whether the last records still lack a witness (see `storage.record`).
        self._unmarked = False
        #: The disk, if it keeps a watermark, and the batches since that was last synced.
        self._watermarks = disk if has_watermark(disk) else None
        self._unsynced_batches = 0
        #: Whether `_finish` has to write the watermark of the current batch.
        self._owes_watermark = False
        self._segments: list[int] = []
        #: Segment -> last sequence of its checkpoint, for segments created since the start.
        self._checkpoints: dict[int, int] = {}
        #: Whether a crash may have cut off the checkpoint of the segment that was resumed.
        self._owes_checkpoint = False
        #: The segment that is written to.
        self._segment_name = ""
        self._segment_bytes = 0
        self._segment_bytes_full = segment_bytes
        self._version = layout.VERSION_SHARED if shared else layout.VERSION_PLAIN
        self._next_file = 1

        self._groups: dict[int, GroupLog] = {}
        #: Groups with something to write, in order of arrival. Without any, `flush` does nothing.
        self.waiting: dict[GroupLog, None] = {}
        #: A batch is being written, or its callbacks are running.
        self._busy = False
        self._batch: list[_Item] = []
        self._syncs = 0
        #: Number of groups that install a snapshot whose file is not durable yet.
        self._installing = 0
        self._marking = False
        #: Number of local snapshots being written, and the queue of those that wait.
        self._saving = 0
        self._unsaved: deque[_Saving] = deque()
        #: Files to delete once the batch is durable.
        self._garbage: list[str] = []
        #: Whether a segment may be obsolete, or waits for a witness.
        self._untidy = True
        #: Groups that were asked for a snapshot since the last segment was begun.
        self._pressed: set[int] = set()
        #: The first exception from a callback. It is raised when `_steps`, the number of active
        #: calls of `_advance` and `_then`, is 0.
        self._raised: BaseException | None = None
        self._steps = 0

    # --- public interface --------------------------------------------------------------------

    def load(self) -> None:
        """Recover the log from the disk, and start a new segment. On return, all recovered data is
        durable. Whatever is cut off is reported to the logger `ringleader.storage`. See
        `ringleader.storage.recovery`.

        Raises:
            StorageError: the log has another identity or a newer format, or the disk fails.
            LogDamagedError: the log has damage that a crash cannot explain.
        """
        if self._loaded:
            raise MisuseError("load() was called already: to restart, create a new log object")
        recovery = Recovery(
            self.disk, self.identity, shared=self._shared, has_begun=self._has_begun
        )
        recovery.run()
        for notice in recovery.notices:
            _log.info("write-ahead log: %s", notice)
        self._sequence = self._durable = recovery.sequence
        self._write_watermark(None)
        self._segments = recovery.segments
        self._version = recovery.version
        self._next_file = recovery.next_file
        for number, state in recovery.groups.items():
            self._group(number)._adopt(state)
        if self._resumes and self._segments:
            self._resume(recovery.end)
        else:
            parts: list[Bytes] = []
            self._begin_segment(parts, self._version)
            self._append(parts)
            self.disk.settle()
            self._durable = self._sequence
            self._unmarked = False
        self._loaded = True

    def _resume(self, end: int) -> None:
        """Go on at byte `end` of the last segment. A block in it shows that its checkpoint is
        whole. Otherwise the next batch repeats that."""
        last, live = self._segments[-1], self._group(0)._live
        self._segment_name = layout.log_name(last)
        self._segment_bytes = end
        self._owes_checkpoint = not live or live[-1][0] != last
        self._unmarked = True

    @property
    def groups(self) -> list[int]:
        """The numbers of all groups that the log knows, in ascending order."""
        return sorted(self._groups)

    def group(self, number: int) -> GroupLog:
        """Return the storage of a group, which is empty if the group is new. Every call returns the
        same object until the group is dropped.

        Raises:
            LimitError: the number is not in 0 ... `limits.WAL_GROUP_MAX`.
            MisuseError: the group is being dropped.
        """
        self._check_usable()
        group = self._group(number)
        if group._droppers:
            raise MisuseError(f"group {number} is being dropped: wait until that is done")
        return group

    def drop(self, number: int, done: Callable[[], None]) -> None:
        """Forget a group, and delete its snapshots. Close its driver first.

        `done` is called when that is durable. The number is then free for a new, empty group. A
        crash before that leaves the whole group, or nothing of it. Earlier writes still finish,
        and later ones are ignored. Releases that lack this method cannot read the log afterwards.

        Raises:
            MisuseError: the log is not shared.
        """
        self._check_usable()
        if not self._shared:
            raise MisuseError("the log of a single group cannot drop it: delete its directory")
        if self.failed is not None:
            return
        group = self._groups.get(number)
        if group is None:
            done()
            return
        group._droppers.append(done)
        if len(group._droppers) == 1:
            group._enqueue(_Item(group, None, None, saved=lambda: self._dropped(group)))

    def flush(self) -> None:
        """Start a batch with all queued writes, if the disk is free."""
        self._check_usable()
        self._advance(False)

    def mark(self) -> None:
        """Record durably that all writes so far are durable, unless that is on record already.

        Call this every few seconds. If the machine loses power before that, damage to the last
        writes may look like a torn write (`storage.record`).
        """
        self._check_usable()
        if self._unsynced_batches:
            self._then(None, self._sync_watermark)
        if self.failed is None and self.idle and self._unmarked:
            self._marking = True
            self._advance(False)

    def shrink(self) -> None:
        """Work towards deleting the old segments without any write. Call this periodically.

        While no segment can go, as when a snapshot lacks the room, this writes nothing.
        """
        self._check_usable()
        if self.failed is None and self._is_old(self._segments[0]):
            if self._untidy or any(it._forgetting() is not None for it in self._holding()):
                self._marking = True  # the record is also the witness that a deletion waits for
            self._pressed.clear()
            self._then(None, self._press)
            self._advance(False)

    @property
    def is_saving(self) -> bool:
        """Whether a group is saving a snapshot."""
        return self._saving > 0

    @property
    def idle(self) -> bool:
        """Whether all writes are durable."""
        return not (self._busy or self.waiting or self._installing)

    @property
    def segment_count(self) -> int:
        """The number of segment files that the log has."""
        return len(self._segments)

    @property
    def segment_name(self) -> str:
        """The file that is written to."""
        return self._segment_name

    @property
    def is_segment_full(self) -> bool:
        """Whether that file has reached the size at which the next segment should begin."""
        return self._segment_bytes >= self._segment_bytes_full

    def roll(self) -> None:
        """Begin a new segment with the next batch."""
        self._segment_bytes = 0

    def pinned_segments(self, number: int) -> int:
        """Return how many segments a group's entries keep from being deleted."""
        group = self._groups.get(number)
        return self._segments[-1] - group._live[0][0] if group is not None and group._live else 0

    # --- the queues --------------------------------------------------------------------------

    def _group(self, number: int) -> GroupLog:
        group = self._groups.get(number)
        if group is None:
            if not 0 <= number <= WAL_GROUP_MAX:
                raise LimitError(f"group {number} of a log: not in 0 ... {WAL_GROUP_MAX}")
            group = self._groups[number] = GroupLog(self, number)
        return group

    def _dropped(self, group: GroupLog) -> None:
        del self._groups[group.number]
        group._snapshot_file = group._found = None  # an open file keeps its blocks
        for done in group._droppers:
            self._call(done)

    def _check_usable(self) -> None:
        if not self._loaded:
            raise MisuseError(
                "call load() before anything is written, and build the core from the stored "
                "state, as ringleader.consensus.load_core does"
            )

    def _wake(self, group: GroupLog, is_urgent: bool = False) -> None:
        """A group has something to write. If it is urgent, it does not wait for `flush`."""
        self.waiting[group] = None
        if is_urgent or not self._manual:
            self._advance(False)

    def _advance(self, is_synced: bool) -> None:
        """Finish the current batch if it is synced, and begin the next one if the disk is free."""
        self._steps += 1
        try:
            if is_synced:
                self._finish()
            while (self.waiting or self._marking) and not self._busy and self.failed is None:
                self._begin_batch()
        except BaseException as error:
            self._fail_in_step(error)
        finally:
            self._steps -= 1
        self._raise_late()

    def _begin_batch(self) -> None:
        self._busy = True
        groups = list(self.waiting)
        self.waiting.clear()
        for group in groups:
            group._take(self._batch)
        if self._batch or self._marking:
            self._write()
        else:
            self._busy = False

    def _fail_in_step(self, error: BaseException) -> None:
        """Fail the log because of an exception. Raise that again, unless it is the disk's."""
        if isinstance(error, StorageError):
            self._fail(error)
            return
        why = f"the log was left half written: {error!r}"
        self._fail(StorageError(str(error) if isinstance(error, RingleaderError) else why))
        raise error

    def _call(self, call: Callable[..., None], *args: object) -> None:
        """Run a callback, and keep its exception for `_raise_late`."""
        try:
            call(*args)
        except BaseException as error:
            self._raised = self._raised or error

    def _raise_late(self) -> None:
        """Raise a callback's exception, unless that would interrupt a step."""
        if self._raised is not None and not self._steps:
            raised, self._raised = self._raised, None
            raise raised

    def _fail(self, error: StorageError) -> None:
        if self.failed is None:
            self.failed = error
            for group in self._groups.values():
                group._queue.clear()
            self.waiting.clear()
            self._unsaved.clear()
            self._batch = []
            if self.on_failure is not None:
                self.on_failure(error)

    def _synced(self, error: StorageError | None) -> None:
        if self.failed is not None:
            return
        if error is not None:
            self._fail(error)
            return
        self._syncs -= 1
        if self._syncs == 0:
            self._advance(True)

    def _finish(self) -> None:
        """Finish a durable batch: delete obsolete files and run the callbacks."""
        witnessed, self._durable = self._durable, self._sequence
        batch, self._batch = self._batch, []
        self.batch_count += 1
        if batch:
            self._unsynced_batches += 1
        if self._owes_watermark:
            self._write_watermark(None)
        if self._owes_watermark or self._unsynced_batches >= WAL_WATERMARK_BATCHES:
            self._sync_watermark()
        for item in batch:
            if item.snapshot is not None:
                name = layout.snapshot_name(item.snapshot.file)
                item.group._snapshot_file = SnapshotFile(self.disk, name, self.identity.tag)
        if self._untidy:
            self._tidy(witnessed)
        self._call_back(batch)
        self._busy = False

    def _write_watermark(self, after: str | None) -> None:
        """Say that all records are durable: now, or after the next sync of the file `after`."""
        if self._watermarks is not None:
            data = record.watermark(self.identity.tag, self._sequence)
            self._watermarks.write_watermark(data, after)

    def _sync_watermark(self) -> None:
        self._unsynced_batches = 0
        if self._watermarks is not None:
            self._watermarks.sync_watermark()

    def _call_back(self, batch: list[_Item]) -> None:
        """Run all callbacks even if one raises, because they belong to different groups."""
        for item in batch:
            try:
                if item.done is not None and item.ready is not None:
                    item.done(item.ready)
                elif item.saved is not None:
                    item.saved()
            except BaseException as error:
                self._raised = self._raised or error
            item.group._pending -= 1

    def _tidy(self, witnessed: int) -> None:
        segments = self._segments
        needed = min(
            (group._live[0][0] for group in self._groups.values() if group._live),
            default=segments[-1],
        )
        # Delete a segment only when the checkpoint of the next one has a witness.
        while segments[0] < needed and self._checkpoints.get(segments[1], 0) <= witnessed:
            self._checkpoints.pop(segments[0], None)
            self.disk.delete(layout.log_name(segments.pop(0)))
        for name in self._garbage:
            self.disk.delete(name)
        self._garbage.clear()
        self._untidy = segments[0] < needed

    # --- a batch -----------------------------------------------------------------------------

    def _write(self) -> None:
        """Append the batch's records to the segment, and sync every changed file."""
        batch = self._batch
        has_records = self._marking
        version = self._version
        for item in batch:
            if item.writes:
                has_records = True
                if item.ready is None and item.snapshot is None:
                    version = layout.VERSION_DROP
                elif item.ready is not None and item.ready.aside:
                    version = max(version, layout.VERSION_ASIDE)
        if not has_records:
            self._finish_empty()
            return
        parts: list[Bytes] = []
        is_new = self._begin_segment(parts, version)
        is_marked, self._marking = self._marking, False
        if is_marked:
            self._encode(parts, record.MARK, 0, b"")
        received: dict[str, bool] = {}
        for item in batch:
            if item.writes:
                item.group._encode_item(parts, item, received)
        if is_new or is_marked:
            self._forget_covered(parts)
        if not parts:
            self._finish_empty()
            return
        self._append(parts)
        # The records of a new segment are durable only once its name is, too.
        self._owes_watermark = is_new
        if not is_new:
            self._write_watermark(self._segment_name)
        has_names = is_new or (len(received) > 0 and any(received.values()))
        self._syncs = 1 + len(received) + has_names
        for name in received:
            self.disk.sync(name, self._synced)
        self.disk.sync(self._segment_name, self._synced)
        if has_names:
            self.disk.sync_names(self._synced)
        if is_new:
            self._pressed.clear()
            self._press()

    def _finish_empty(self) -> None:
        """Finish a batch without records. All earlier batches are durable, so it needs no sync."""
        batch, self._batch = self._batch, []
        self._call_back(batch)
        self._busy = False

    def _begin_segment(self, parts: list[Bytes], version: int) -> bool:
        """Begin a segment with a checkpoint, unless one of this version is open and has room."""
        if self._version < version:
            self._version = version
        elif self._segment_bytes and (
            self._segment_bytes < self._segment_bytes_full or self._resumes
        ):
            if self._owes_checkpoint:
                self._group(0)._encode_all(parts)
                self._end_checkpoint()
            return False
        assert self._sequence == self._durable, "earlier segments must be durable"
        number = self._segments[-1] + 1 if self._segments else 1
        name = layout.log_name(number)
        self.disk.create(name)
        self._segments.append(number)
        self._segment_name = name
        self._segment_bytes = 0
        standing = 0
        if self._shared:
            head = SegmentRecord(number, 0, 0, self.identity, self._version)
            self._encode(parts, record.SEGMENT, 0, head.to_bytes())
            for group in self._groups.values():
                group._encode_all(parts)
            standing = sum(map(len, parts))
        else:
            group = self._group(0)
            head = SegmentRecord(
                number, group._last_index, group._last_term, self.identity, self._version
            )
            self._encode(parts, record.SEGMENT, 0, head.to_bytes())
            group._encode_all(parts)
            standing = sum(block.nbytes for block in group._aside.values())
        self._segment_bytes_full = max(self._segment_bytes_max, 2 * standing)
        self._end_checkpoint()
        return True

    def _end_checkpoint(self) -> None:
        self._checkpoints[self._segments[-1]] = self._sequence
        self._owes_checkpoint = False
        self._untidy = True

    def _append(self, parts: list[Bytes]) -> None:
        size = 0
        for data in parts:
            size += len(data)
        self._segment_bytes += size
        self.written_bytes += size
        if len(parts) > 1 and size <= WAL_JOIN_BYTES_MAX:
            parts = [b"".join(parts)]
        for data in parts:
            self.disk.append(self._segment_name, data)

    def _encode(self, parts: list[Bytes], kind: int, group: int, payload: Bytes) -> None:
        self._sequence += 1
        self._unmarked = kind != record.MARK or bool(payload)
        record.encode(parts, kind, payload, self.identity.tag, self._sequence, self._durable, group)

    def _is_old(self, segment: int) -> bool:
        return segment <= self._segments[-1] - self.segments_max

    def _holding(self) -> list[GroupLog]:
        """The groups that pin old segments, oldest segment first."""
        if not self._is_old(self._segments[0]):
            return []
        groups = [it for it in self._groups.values() if it._live and self._is_old(it._live[0][0])]
        return sorted(groups, key=lambda group: group._live[0])

    def _forget_covered(self, parts: list[Bytes]) -> None:
        """Drop the entries that pin old segments, if an existing snapshot covers them."""
        if self._shared:
            for group in self._holding():
                group._encode_forgotten(parts)

    def _press(self) -> None:
        """Ask the groups that pin old segments for snapshots, a few at a time."""
        if self.on_pressure is None:
            return
        for group in self._holding():
            if self._saving >= SNAPSHOTS_SAVED_MAX:
                return
            if group.number not in self._pressed and not (group._saving or group._droppers):
                self._pressed.add(group.number)
                self._call(self.on_pressure, group.number)

    def _take_file(self) -> int:
        number = self._next_file
        self._next_file += 1
        return number

    def _then(self, error: StorageError | None, step: Callable[[], None]) -> None:
        """Continue with `step` unless a sync has failed. Any exception from it fails the log."""
        if self.failed is not None:
            return
        if error is not None:
            self._fail(error)
            return
        self._steps += 1
        try:
            step()
        except BaseException as raised:
            self._fail_in_step(raised)
        finally:
            self._steps -= 1
        self._raise_late()

    # --- local snapshots ---------------------------------------------------------------------

    def _save(self, saving: _Saving) -> None:
        if self._saving < SNAPSHOTS_SAVED_MAX:
            self._saving += 1
            saving.begin()
        else:
            self._unsaved.append(saving)

    def _saved(self) -> None:
        """Start the next snapshot after one file is complete."""
        self._saving -= 1
        if self._unsaved:
            self._save(self._unsaved.popleft())
        else:
            self._press()


class GroupStorage(GroupLog):
    """The `consensus.driver.Storage` of a single group, in a directory of its own.

    Args:
        disk: holds the log's files, and nothing else.
        identity: the log's owner. `load()` refuses a log of another identity.
        segment_bytes: a segment is full at this size, or at twice the size of the blocks aside in
            its checkpoint if that is more.
        on_failure: called once when the disk has failed, after `failed` is set.

    Call `load()` first, once.
    """

    wal: Wal

    def __init__(
        self,
        disk: Disk,
        identity: LogIdentity,
        *,
        segment_bytes: int = SEGMENT_BYTES,
        on_failure: Callable[[StorageError], None] | None = None,
    ) -> None:
        wal = Wal(disk, identity, segment_bytes=segment_bytes, on_failure=on_failure, shared=False)
        super().__init__(wal, 0)
        wal._groups[0] = self
        self.disk = disk
        self.identity = identity

    def load(self) -> Recovered:
        """Recover the durable state; see `Wal.load`."""
        self.wal.load()
        return super().load()
