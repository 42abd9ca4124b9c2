"""A log in a folder, for programs that need no consensus.

It is a write-ahead log of one group (`storage.wal`). That format has no record for a truncation,
and may keep the first blocks of a large append after a crash. So the commit index of its hard state
says where the log ends. It is written after the blocks, and entries beyond it are dropped when the
folder is opened. A compaction is a snapshot without bytes.

Each write first takes its space on the disk (`storage.room`). So a full disk refuses a change while
the write-ahead log still works. Only an append begins a segment, and it leaves headroom there for
the records of truncations and compactions.
"""

from __future__ import annotations

import errno
import operator
import os
import threading
import weakref
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any, NoReturn, Self, SupportsIndex, TypeVar

from ringleader.consensus.log import ENTRY_BYTES, Block, Entries, Log, Payloads, Ragged
from ringleader.consensus.membership import Membership
from ringleader.consensus.ready import BytesSource, HardState, Ready, Snapshot, SnapshotChunk
from ringleader.errors import LogIndexError, MisuseError, StorageError
from ringleader.hashing import crc32c
from ringleader.limits import (
    DURABLE_LOG_BLOCK_BYTES,
    DURABLE_LOG_DISK_SEGMENTS_MIN,
    DURABLE_LOG_HEADROOM_BYTES,
    WAL_SEGMENT_BYTES,
)
from ringleader.storage import durable_folder, room
from ringleader.storage.directory import Advice, Directory, failure
from ringleader.storage.durable_folder import ADVICE, IDENTITY
from ringleader.storage.wal import Wal

if TYPE_CHECKING:
    from numpy.typing import DTypeLike, NDArray

_Result = TypeVar("_Result")

#: More than all records that one change writes beside its blocks, including a checkpoint.
_RECORDS_BYTES = 1024
#: The end of the headroom is left to changes that free space, so that a full log is never stuck.
_LAST_BYTES = 4 * _RECORDS_BYTES
_AFTER_REFUSAL = Advice(again="try again")

_logs: weakref.WeakSet[DurableLog] = weakref.WeakSet()


class DurableLog:
    """A `Log` that is kept in a folder, and found again after a kill or a loss of power.

    A change is durable when `append`, `truncate` or `compact` returns. Each of them waits for
    the disk's sync, so append many entries at once. If the process dies during a call, the folder
    has all of that change or nothing of it. `close` adds no durability, and only frees the folder,
    as does the garbage collector.

    A call that refuses its arguments, or that finds the disk full, changes nothing. A log on a full
    disk can still be opened, read, truncated and compacted. If the disk fails or a call is
    interrupted while it writes, the log closes itself. Open the folder again to see whether the
    change was made.

    All entries are also held in memory, and are read as those of a `Log`. Threads may share the
    log. Their calls take turns, and none of them sees an entry before it is durable. A forked child
    can read the entries that it has inherited, but cannot change the log.

    Args:
        path: the folder. It is created with its parents if it is missing. A new log needs an empty
            folder.
        read_only: read an existing log as it is now, and neither write to its folder nor lock it.
            Another `DurableLog` may be changing it. Later changes are not seen.
        salvage: as `read_only`, but a damaged log is read as it was before the damaged record. It
            lacks all later changes, including truncations and compactions.

    Raises:
        StorageError: the folder is in use, holds something else, or cannot be written.
        LogDamagedError: the files have damage that a crash cannot explain.
    """

    def __init__(
        self, path: str | os.PathLike[str], *, read_only: bool = False, salvage: bool = False
    ) -> None:
        self._path = Path(path).absolute()
        self._lock = threading.RLock()
        self._log: Log | None = None
        self._disk: Directory | None = None
        #: Why this object takes no changes, or "" if it does.
        self._why_unchangeable = ""
        #: Whether a change has begun, and whether it may have left the files and the memory apart.
        self._is_changing = self._is_writing = False
        try:
            if read_only or salvage:
                self._why_unchangeable = "this log is read-only; open the folder for writing"
                log = durable_folder.read(self._path, salvage=salvage)
            else:
                log = self._load()
            #: The last durable entry. During an append, `_log` has more.
            self._last = log.last
            self._log = log
            _logs.add(self)
        except BaseException:
            self.close()
            raise

    def _load(self) -> Log:
        durable_folder.check(self._path)
        disk = self._disk = Directory(self._path, frugal=True, advice=ADVICE)
        # At the exit, another handler may still append, and the system frees the folder.
        weakref.finalize(self, disk.close).atexit = False
        share = room.disk_bytes(self._path)[0] // DURABLE_LOG_DISK_SEGMENTS_MIN
        most = min(WAL_SEGMENT_BYTES, share)
        self._wal = Wal(disk, IDENTITY, segment_bytes=most, manual=True, shared=False, resumes=True)
        self._wal.load()
        self._storage = self._wal.group(0)
        self._storage.close_snapshot()
        return durable_folder.committed(self._storage.load().log, self._storage.stored_commit)

    def close(self) -> None:
        """Free the folder for another `DurableLog`. Views that were read stay valid."""
        with self._lock:
            self._log = None
            if self._disk is not None:
                self._disk.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def __reduce__(self) -> NoReturn:
        raise TypeError(
            "a DurableLog owns its folder, and cannot be copied or pickled; pass its entries"
        )

    def __repr__(self) -> str:
        with self._lock:
            state = "closed" if self._log is None else repr(self._log)
        return f"<DurableLog in {self._path}: {state}>"

    def _forked(self) -> None:
        """Become the copy in a forked child, which lacks the thread that may be amid a call."""
        self._lock = threading.RLock()
        self._why_unchangeable = "a forked child cannot change its parent's log"
        if self._log is not None:
            self._log.truncate(self._last + 1)

    # --- changes -----------------------------------------------------------------------------

    def append(self, term: SupportsIndex, payloads: Payloads) -> int:
        """Append entries durably, and return the index of the first; see `Log.append`.

        A program that has no terms passes 1.

        Raises:
            StorageError: the disk is full or has failed.
        """
        return self._change(self._append, term, payloads)

    def truncate(self, index: SupportsIndex) -> None:
        """Drop the entries from `index` on, durably; see `Log.truncate`.

        Their bytes stay in the files until a compaction passes them, or until the log is empty.
        """
        self._change(self._truncate, index)

    def compact(self, index: SupportsIndex) -> None:
        """Drop the entries up to `index`, durably; see `Log.compact`.

        The disk's space is freed in whole files of about 16 MiB, or an eighth of a smaller disk.
        """
        self._change(self._compact, index)

    def copy_to(self, path: str | os.PathLike[str]) -> None:
        """Write all entries durably to a new log in another folder, with their indices and terms.

        If this fails or the process dies, that log has all of the entries or none.

        Raises:
            StorageError: that folder has been used for entries, or cannot be written.
        """
        with self._lock:
            source = self._opened()
            with DurableLog(path) as copy:
                copy._change(copy._fill, source)

    def _change(self, change: Callable[..., _Result], *arguments: object) -> _Result:
        """Make one change. Close the log if it may have reached only a part of the disk."""
        with self._lock:
            log = self._opened()
            if self._why_unchangeable:
                raise MisuseError(f"{self._path}: {self._why_unchangeable}")
            if self._is_changing:
                raise self._nested()
            try:
                self._is_changing = True
                return change(log, *arguments)
            except BaseException:
                if self._is_writing:
                    self._log = None  # first, because another exception may prevent the call
                    self.close()
                else:
                    log.truncate(self._last + 1)
                raise
            finally:
                self._is_changing = self._is_writing = False

    def _append(self, log: Log, term: SupportsIndex, payloads: Payloads) -> int:
        first = log.append(term, payloads)
        self._write_entries(log, first)
        return first

    def _truncate(self, log: Log, index: SupportsIndex) -> None:
        if _has_entry(log, index):
            last = operator.index(index) - 1
            self._make_room(0, 0 if last == log.base else _LAST_BYTES)
            self._write_end(last)
        log.truncate(index)
        self._free_segments(log)

    def _compact(self, log: Log, index: SupportsIndex) -> None:
        if _has_entry(log, index):
            base = operator.index(index)
            is_freeing = base == log.last or self._storage.frees_segment(base + 1)
            self._refuse_if(self._directory().make_room_for_snapshot())
            self._make_room(0, 0 if is_freeing else _LAST_BYTES)
            self._storage.save_snapshot(_snapshot(base, log.term(base)), base + 1, _ignore)
            self._wait()
            self._storage.close_snapshot()
        log.compact(index)
        self._free_segments(log)

    def _fill(self, log: Log, source: Log) -> None:
        """Write another log to this new one, which must be closed afterwards."""
        if log.last:
            raise StorageError(f"{self._path}: there is a log already; give a copy an empty folder")
        if source.base:
            self._check_fits(source, source.first)  # the snapshot would count as a log in a retry
            self._make_room(0, DURABLE_LOG_HEADROOM_BYTES)
            ready = Ready(1)
            ready.snapshot = snapshot = _snapshot(source.base, source.base_term)
            ready.chunks = [SnapshotChunk(source.base, snapshot.term, 0, snapshot.checksum, 0, b"")]
            self._storage.write(ready, _ignore)
            self._write_end(source.base)
            self._storage.close_snapshot()
        self._write_entries(source, source.first)

    # --- writing -----------------------------------------------------------------------------

    def _write_entries(self, log: Log, first: int) -> None:
        """Make the entries from `first` on durable, if there are any."""
        at, end = first, log.last + 1
        while at < end:
            ready = Ready(1)
            block = ready.block = log.block(at, end, DURABLE_LOG_BLOCK_BYTES)
            if at == first and block.last < log.last:
                self._check_fits(log, first)
            at = block.last + 1
            self._wait()  # the disk has written the previous block while this one was encoded
            self._make_room(block.nbytes, DURABLE_LOG_HEADROOM_BYTES, self._wal.is_segment_full)
            self._storage.write(ready, _ignore)
            if at < end:
                self._wal.flush()
            else:
                self._write_end(block.last)

    def _write_end(self, last: int) -> None:
        """Record where the log ends, in one batch with the block that waits."""
        ready = Ready(1)
        ready.hard_state = HardState(commit=last)
        self._storage.write(ready, _ignore)
        self._wait()
        self._last = last

    def _free_segments(self, log: Log) -> None:
        """Delete the obsolete segments now, because no append may come that would do it."""
        wal = self._wal
        is_pinned_in_vain = not len(log) and wal.pinned_segments(0) > 0
        if not is_pinned_in_vain and wal.segment_count == wal.pinned_segments(0) + 1:
            return
        if not self._is_writing:  # otherwise the change has made room for this too
            self._make_room(0, 0)
        if is_pinned_in_vain:
            # An entry beyond the log's end overwrites all truncated ones, and is never read.
            ready = Ready(1)
            ready.block = Block.pack(log.first, max(1, log.base_term), [b""])
            self._storage.write(ready, _ignore)
            self._wait()
            self._storage.unpin()
        wal.mark()  # a segment is deleted only once the next one's checkpoint has a witness
        self._wait()

    def _check_fits(self, log: Log, first: int) -> None:
        """Refuse the entries from `first` on at once, before a part of the change is written."""
        end = log.last + 1
        count = log.payload_size(first, end) + ENTRY_BYTES * (end - first)
        free = room.disk_bytes(self._path)[1]
        headrooms = DURABLE_LOG_HEADROOM_BYTES * (count // DURABLE_LOG_BLOCK_BYTES + 2)
        if count + headrooms > free:
            self._refuse_if(OSError(errno.ENOSPC, os.strerror(errno.ENOSPC)))

    def _make_room(self, count: int, headroom: int, in_new_segment: bool = False) -> None:
        """Take the space for a block of `count` bytes and the other records of a change. All
        earlier writes must be durable."""
        self._is_writing = True
        name = None if in_new_segment else self._wal.segment_name
        self._refuse_if(self._directory().make_room(name, count + _RECORDS_BYTES, headroom))
        if in_new_segment:
            self._wal.roll()

    def _refuse_if(self, error: OSError | None) -> None:
        """If there is no room, refuse the change and leave the log open."""
        if error is not None:
            self._is_writing = False
            raise failure(self._path, "the log is unchanged", error, _AFTER_REFUSAL) from error

    def _wait(self) -> None:
        """Return when all writes are durable."""
        wal = self._wal
        while wal.failed is None and (wal.is_saving or not wal.idle):
            wal.flush()
            self._directory().wait()
        if wal.failed is not None:
            raise wal.failed

    def _directory(self) -> Directory:
        assert self._disk is not None, "a read-only log takes no changes"
        return self._disk

    # --- reading -----------------------------------------------------------------------------

    def _opened(self) -> Log:
        """Return the entries, which are all durable. The caller holds the lock."""
        log = self._log
        if log is None:
            raise self._closed()
        if log.last != self._last:
            raise self._nested()
        return log

    def _closed(self) -> MisuseError:
        return MisuseError(f"{self._path}: this log is closed; open the folder again")

    def _nested(self) -> MisuseError:
        return MisuseError(
            f"{self._path}: this thread is amid a change of the log, perhaps in a signal handler; "
            "make the call after that change"
        )

    @property
    def first(self) -> int:
        """The first index, even if the log is empty."""
        with self._lock:
            return self._opened().first

    @property
    def last(self) -> int:
        """The index of the last entry, or `first` - 1 if there is none. It waits for no change."""
        if self._log is None:
            raise self._closed()
        return self._last

    def __len__(self) -> int:
        with self._lock:
            return len(self._opened())

    def __getitem__(self, index: SupportsIndex) -> memoryview:
        with self._lock:
            return self._opened()[index]

    def __iter__(self) -> Iterator[tuple[int, bytes]]:
        with self._lock:
            return iter(self._opened())

    def __reversed__(self) -> Iterator[tuple[int, bytes]]:
        with self._lock:
            return reversed(self._opened())

    def term(self, index: SupportsIndex) -> int:
        """Return the term of an entry; see `Log.term`."""
        with self._lock:
            return self._opened().term(index)

    def rows(self, dtype: DTypeLike | None = None) -> NDArray[Any]:
        """Return a view of all payloads as rows or records; see `Ragged.rows`."""
        return self.ragged().rows(dtype)

    def ragged(self) -> Ragged:
        """Return a view of all payloads as one buffer with offsets."""
        with self._lock:
            return self._opened().ragged()

    def entries(self, lo: SupportsIndex, hi: SupportsIndex) -> Entries:
        """Return a view of the entries [lo, hi); see `Log.entries`."""
        with self._lock:
            return self._opened().entries(lo, hi)

    def block(
        self, lo: SupportsIndex, hi: SupportsIndex, max_bytes: SupportsIndex | None = None
    ) -> Block:
        """Encode the entries [lo, hi) for another log; see `Log.block`."""
        with self._lock:
            return self._opened().block(lo, hi, max_bytes)


def _has_entry(log: Log, index: SupportsIndex) -> bool:
    """Whether a log has this entry. If not, `truncate` and `compact` refuse it or do nothing."""
    try:
        log[index]
    except LogIndexError:
        return False
    return True


def _snapshot(index: int, term: int) -> Snapshot:
    return Snapshot(index, term, Membership(), BytesSource(b""), crc32c(b""))


def _ignore(*report: object) -> None:
    """Take the report of a durable write. `DurableLog._wait` asks the write-ahead log instead."""


def _in_child() -> None:
    for log in _logs:
        log._forked()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_in_child)
