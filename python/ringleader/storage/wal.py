"""A node's durable state: one log of records in segments, which all its groups share, and snapshot
files beside it.

Everything that is handed over goes into its group's queue.  Whatever waits there when the disk is
free becomes one batch: the groups' records one behind the other, one append to the segment, one
sync, and then, in the order of the queues, the callbacks (group commit).  A `Ready` that installs a
snapshot waits until its file is durable under its name, for only then may a record name it; its
group's queue waits with it, the others go on.

A segment begins with everything that is in force (of each group: where its log ends, hard state,
snapshot, what stands aside, what has arrived of the next snapshot), so that a segment whose entries
are all forgotten or overwritten can simply be deleted.  Segments go from the oldest on: a group
that has been quiet for long holds all that came after its last entries.  Then the log forgets all
that its snapshot covers, though it was asked to keep some of that; if that is not enough, the group
is asked for a newer one (`Wal.on_pressure`).

Of a `Ready` the records are written in its order, but for one: what stood aside before is forgotten
by the last of them.  The entries that are written into the log instead are durable then; a crash
between the records leaves some of them in both places, and none in neither.

After an error of the disk nothing is known, so nothing is acknowledged any more, of no group:
`failed` holds the error, and only a new life, which begins with `load()`, can tell what is durable.
The same holds for any other exception while a batch is made, since what was half written cannot be
taken back.  What callbacks raise is not the log's: it is raised to whoever called, at the end.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

from ringleader.consensus.driver import Recovered
from ringleader.errors import LimitError, MisuseError, RingleaderError, StorageError
from ringleader.limits import (
    SEGMENT_BYTES,
    SNAPSHOTS_SAVED_MAX,
    WAL_GROUP_MAX,
    WAL_SEGMENT_BYTES,
    WAL_SEGMENTS_MAX,
)
from ringleader.storage import layout, record
from ringleader.storage.files import Bytes, Disk
from ringleader.storage.group_log import GroupLog, _Item, _Saving
from ringleader.storage.layout import SegmentRecord
from ringleader.storage.record import LogIdentity
from ringleader.storage.recovery import Recovery
from ringleader.storage.snapshot import SnapshotFile

__all__ = ["GroupLog", "GroupStorage", "Wal"]


class Wal:
    """The log that the groups of one node share, on a disk (a directory) of its own.

    Args:
        disk: where its files are; nothing else may be there.
        identity: whose log it is; its group is 0.  A log of another identity is refused by
            `load()`.
        segment_bytes: a segment that has grown over this, and over twice what was in force when it
            was begun, is followed by another.
        segments_max: groups whose entries stand in older segments than the last so many are
            reported to `on_pressure`.
        manual: a batch begins when `flush()` is called; otherwise as soon as something waits.  In
            either case, what waits when a batch is durable is the next one.
        on_failure: called once when the disk has failed, after `failed` is set.
        on_pressure: called with the number of a group whose old entries keep old segments alive,
            at most once for each segment that is begun, and only while fewer than
            `limits.SNAPSHOTS_SAVED_MAX` snapshots are being saved: have it take one.
        shared: False: a log of group 0 alone (`GroupStorage`).
        has_begun: a log without any record is one that was lost, and `load()` refuses it.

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
    ) -> None:
        if shared and identity.group:
            raise MisuseError("a log that groups share belongs to no group: leave it out")
        self.disk = disk
        self.identity = identity
        self.failed: StorageError | None = None
        self.on_failure = on_failure
        self.on_pressure = on_pressure
        #: Since the start: batches that were durable, and bytes of their records.
        self.batch_count = 0
        self.written_bytes = 0
        self._shared = shared
        self._has_begun = has_begun
        self._manual = manual
        self._segment_bytes_max = segment_bytes
        self._segments_max = segments_max
        self._loaded = False

        # The log as it is written.  Invariant: durable <= sequence, and everything after
        # `durable` is in the batch that is under way.
        self._sequence = 0
        self._durable = 0
        #: Whether nothing on record says yet that the last records are durable.
        self._unmarked = False
        self._segments: list[int] = []
        #: Of this life's segments, the last of the records that each began with.
        self._checkpoints: dict[int, int] = {}
        #: The segment that is written to.
        self._segment_name = ""
        self._segment_bytes = 0
        self._segment_bytes_full = segment_bytes
        self._version = layout.VERSION_SHARED if shared else layout.VERSION_PLAIN
        self._next_file = 1

        self._groups: dict[int, GroupLog] = {}
        #: Those that have something to write, in the order in which they came.
        self._waiting: dict[GroupLog, None] = {}
        #: A batch is at the disk, or its callbacks are being called.
        self._busy = False
        self._batch: list[tuple[GroupLog, _Item]] = []
        self._syncs = 0
        #: The groups that install a snapshot whose file is not durable yet.
        self._installing = 0
        self._marking = False
        #: Own snapshots whose files are being written, and those that wait for that.
        self._saving = 0
        self._unsaved: deque[_Saving] = deque()
        #: Files that nothing needs once the batch is durable.
        self._garbage: list[str] = []
        #: Whether segments may have become needless, or wait for a witness.
        self._untidy = True
        #: Groups that were asked for a snapshot since the last segment was begun.
        self._pressed: set[int] = set()
        #: The first exception of a callback, and how many steps of the log's own are under way: it
        #: is raised behind them.
        self._raised: BaseException | None = None
        self._steps = 0

    # --- what a node calls -------------------------------------------------------------------

    def load(self) -> None:
        """Read what is durable; see `ringleader.storage.recovery`.  It is settled, then put on
        record as durable by the first records of a new segment, before this returns.

        Raises:
            StorageError: it belongs to another log, was written by a newer version, or the disk
                fails.
            LogDamagedError: it is damaged where no crash can have damaged it.
        """
        if self._loaded:
            raise MisuseError("load() was called already: make a new log for a new life")
        recovery = Recovery(
            self.disk, self.identity, shared=self._shared, has_begun=self._has_begun
        )
        recovery.run()
        self._sequence = self._durable = recovery.sequence
        self._segments = recovery.segments
        self._version = recovery.version
        self._next_file = recovery.next_file
        for number, state in recovery.groups.items():
            self._group(number)._adopt(state)
        parts: list[Bytes] = []
        self._begin_segment(parts, False)
        self._append(parts)
        self.disk.settle()
        self._durable = self._sequence
        self._unmarked = False
        self._loaded = True

    @property
    def groups(self) -> list[int]:
        """The numbers of all groups that the log knows, in ascending order."""
        return sorted(self._groups)

    def group(self, number: int) -> GroupLog:
        """A group's storage, always the same object; of a group that the log does not know yet, an
        empty one.

        Raises:
            LimitError: the number is not in 0 ... `limits.WAL_GROUP_MAX`.
        """
        self._check_usable()
        return self._group(number)

    def flush(self) -> None:
        """Begin a batch with all that waits, if the disk is free."""
        self._check_usable()
        self._pump()

    def mark(self) -> None:
        """Put on record that everything written is durable, if that is not on record yet.

        Until then, damage to the very last batch looks like a torn write
        (`storage.record`).  Whoever has a clock calls this when the log has been quiet for a
        while.
        """
        self._check_usable()
        if self.failed is None and self.idle and self._unmarked:
            self._marking = True
            self._pump()

    @property
    def idle(self) -> bool:
        """Whether all that was handed over is durable."""
        return not (self._busy or self._waiting or self._installing)

    @property
    def segment_count(self) -> int:
        return len(self._segments)

    # --- the queues --------------------------------------------------------------------------

    def _group(self, number: int) -> GroupLog:
        group = self._groups.get(number)
        if group is None:
            if not 0 <= number <= WAL_GROUP_MAX:
                raise LimitError(f"group {number} of a log: not in 0 ... {WAL_GROUP_MAX}")
            group = self._groups[number] = GroupLog(self, number)
        return group

    def _check_usable(self) -> None:
        if not self._loaded:
            raise MisuseError("call load() before anything is written")

    def _wake(self, group: GroupLog) -> None:
        """A group has something to write."""
        self._waiting[group] = None
        if not self._manual:
            self._pump()

    def _pump(self) -> None:
        """Begin the next batch, if the disk is free."""
        while (self._waiting or self._marking) and not self._busy and self.failed is None:
            self._busy = True
            self._step(self._begin_batch)
        self._raise_late()

    def _begin_batch(self) -> None:
        waiting, self._waiting = self._waiting, {}
        batch = self._batch
        for group in waiting:
            group._take(batch)
        if batch or self._marking:
            self._write()
        else:
            self._busy = False

    def _step(self, step: Callable[[], None]) -> None:
        """Do something that the log cannot go on without: any exception is its failure."""
        self._steps += 1
        try:
            step()
        except StorageError as error:
            self._fail(error)
        except RingleaderError as error:
            self._fail(StorageError(str(error)))
            raise
        except BaseException as error:
            self._fail(StorageError(f"the log was left half written: {error!r}"))
            raise
        finally:
            self._steps -= 1

    def _call(self, call: Callable[..., None], *args: object) -> None:
        """Call what is not the log's own."""
        try:
            call(*args)
        except BaseException as error:
            self._raised = self._raised or error

    def _raise_late(self) -> None:
        """Raise what a callback raised, when nothing is left half done by that."""
        if self._raised is not None and not self._steps:
            raised, self._raised = self._raised, None
            raise raised

    def _fail(self, error: StorageError) -> None:
        if self.failed is None:
            self.failed = error
            for group in self._groups.values():
                group._queue.clear()
            self._waiting.clear()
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
            self._step(self._finish)
            self._pump()

    def _finish(self) -> None:
        """The batch is durable: what it made needless goes, and its callbacks are called."""
        witnessed, self._durable = self._durable, self._sequence
        batch, self._batch = self._batch, []
        self.batch_count += 1
        for group, item in batch:
            if item.snapshot is not None:
                name = layout.snapshot_name(item.snapshot.file)
                group._snapshot_file = SnapshotFile(self.disk, name, self.identity.tag)
        if self._untidy:
            self._tidy(witnessed)
        self._call_back(batch)
        self._busy = False

    def _call_back(self, batch: list[tuple[GroupLog, _Item]]) -> None:
        """All are called, whatever one of them raises: they are different groups'."""
        for group, item in batch:
            if item.done is not None:
                self._call(item.done, item.ready)
            elif item.saved is not None:
                self._call(item.saved)
            group._pending -= 1

    def _tidy(self, witnessed: int) -> None:
        segments = self._segments
        needed = min(
            (group._live[0][0] for group in self._groups.values() if group._live),
            default=segments[-1],
        )
        # A segment goes when the next one's beginning, which repeats what it said, has a witness.
        while segments[0] < needed and self._checkpoints.get(segments[1], 0) <= witnessed:
            self._checkpoints.pop(segments[0], None)
            self.disk.delete(layout.log_name(segments.pop(0)))
        for name in self._garbage:
            self.disk.delete(name)
        self._garbage.clear()
        self._untidy = segments[0] < needed

    # --- a batch -----------------------------------------------------------------------------

    def _write(self) -> None:
        """Append the batch's records to the segment, and sync all that it touched."""
        batch = self._batch
        has_records = self._marking
        has_aside = False
        for _, item in batch:
            ready = item.ready
            if ready is None or ready.writes:
                has_records = True
                has_aside = has_aside or (ready is not None and bool(ready.aside))
        if not has_records:
            self._finish_empty()
            return
        parts: list[Bytes] = []
        is_new = self._begin_segment(parts, has_aside)
        if self._marking:
            self._marking = False
            self._encode(parts, record.MARK, 0, b"")
        received: dict[str, bool] = {}
        for group, item in batch:
            group._encode_item(parts, item, received)
        if is_new:
            self._forget_covered(parts)
        if not parts:
            self._finish_empty()
            return
        self._append(parts)
        has_names = is_new or any(received.values())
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
        """A batch that writes nothing is durable as all before it are."""
        batch, self._batch = self._batch, []
        self._call_back(batch)
        self._busy = False

    def _begin_segment(self, parts: list[Bytes], has_aside: bool) -> bool:
        """A new segment, when this life has none yet or the last one is full.  It begins with all
        that is in force."""
        if has_aside and self._version < layout.VERSION_ASIDE:
            self._version = layout.VERSION_ASIDE
        elif 0 < self._segment_bytes < self._segment_bytes_full:
            return False
        assert self._sequence == self._durable, "a segment follows durable ones only"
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
        self._checkpoints[number] = self._sequence
        self._untidy = True
        return True

    def _append(self, parts: list[Bytes]) -> None:
        data = parts[0] if len(parts) == 1 else b"".join(parts)
        self._segment_bytes += len(data)
        self.written_bytes += len(data)
        self.disk.append(self._segment_name, data)

    def _encode(self, parts: list[Bytes], kind: int, group: int, payload: Bytes) -> None:
        self._sequence += 1
        self._unmarked = kind != record.MARK or bool(payload)
        record.encode(parts, kind, payload, self.identity.tag, self._sequence, self._durable, group)

    def _is_old(self, segment: int) -> bool:
        return segment <= self._segments[-1] - self._segments_max

    def _holding(self) -> list[GroupLog]:
        """The groups that keep old segments alive, the oldest segment's first."""
        if not self._is_old(self._segments[0]):
            return []
        groups = [it for it in self._groups.values() if it._live and self._is_old(it._live[0][0])]
        return sorted(groups, key=lambda group: group._live[0])

    def _forget_covered(self, parts: list[Bytes]) -> None:
        """Where a snapshot covers what keeps old segments alive, no new one is needed."""
        if self._shared:
            for group in self._holding():
                group._encode_forgotten(parts)

    def _press(self) -> None:
        """Ask those who keep old segments alive for snapshots, a few at a time."""
        if self.on_pressure is None:
            return
        for group in self._holding():
            if self._saving >= SNAPSHOTS_SAVED_MAX:
                return
            if group.number not in self._pressed and not group._saving:
                self._pressed.add(group.number)
                self._call(self.on_pressure, group.number)

    def _take_file(self) -> int:
        number = self._next_file
        self._next_file += 1
        return number

    def _then(self, error: StorageError | None, step: Callable[[], None]) -> None:
        """What follows a sync beside the log."""
        if self.failed is not None:
            return
        if error is not None:
            self._fail(error)
            return
        self._step(step)
        self._raise_late()

    # --- own snapshots -----------------------------------------------------------------------

    def _save(self, saving: _Saving) -> None:
        if self._saving < SNAPSHOTS_SAVED_MAX:
            self._saving += 1
            saving.begin()
        else:
            self._unsaved.append(saving)

    def _saved(self) -> None:
        """The file of one is there: the next one's turn."""
        self._saving -= 1
        if self._unsaved:
            self._save(self._unsaved.popleft())
        else:
            self._press()


class GroupStorage(GroupLog):
    """The `consensus.driver.Storage` of one group on a disk of its own (or a directory of one).

    Args:
        disk: where its files are; nothing else may be there.
        identity: whose log it is.  A log of another identity is refused by `load()`.
        segment_bytes: a segment that has grown over this, and over twice what stood aside when it
            was begun, is followed by another.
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
        """What is durable; see `Wal.load`."""
        self.wal.load()
        return super().load()
