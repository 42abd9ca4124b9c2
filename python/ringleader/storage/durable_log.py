"""A log in a folder, for programs that need no consensus.

It is a write-ahead log of one group (`storage.wal`). That format has no record for a truncation,
and may keep the first blocks of a large append after a crash. So the commit index of its hard state
says where the log ends. It is written after the blocks, and entries beyond it are dropped when the
folder is opened. A compaction is a snapshot without bytes.
"""

from __future__ import annotations

import os
import weakref
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, NoReturn, Self, SupportsIndex

from ringleader.consensus.log import Block, Entries, Log, Payloads, Ragged
from ringleader.consensus.membership import Membership
from ringleader.consensus.ready import BytesSource, HardState, Ready, Snapshot
from ringleader.errors import MisuseError, StorageError
from ringleader.hashing import crc32c
from ringleader.limits import DURABLE_LOG_BLOCK_BYTES
from ringleader.storage import layout
from ringleader.storage.directory import LOCK_NAME, Directory, failure
from ringleader.storage.record import LogIdentity
from ringleader.storage.spares import is_spare
from ringleader.storage.wal import Wal

if TYPE_CHECKING:
    from numpy.typing import DTypeLike, NDArray

#: It is stored, and keeps this class and a replica from opening each other's folders.
_IDENTITY = LogIdentity("ringleader.DurableLog", 1)


class DurableLog:
    """A `Log` that is kept in a folder, and found again after a kill or a loss of power.

    A change is durable when `append`, `truncate` or `compact` returns. Each of them waits for
    the disk's sync, so append many entries at once. If the process dies during a call, the folder
    has all of that change or nothing of it. `close` adds no durability, and only frees the folder,
    as does the garbage collector.

    If a call fails or is interrupted while it writes, the log closes itself. Open the folder again
    to see whether the change was made. A call that refuses its arguments changes nothing.

    All entries are also held in memory, and are read as those of a `Log`. Use it from one thread at
    a time.

    Args:
        path: the folder. It is created with its parents if it is missing. A new log needs an empty
            folder.

    Raises:
        StorageError: the folder is in use, holds something else, or cannot be written.
        LogDamagedError: the files have damage that a crash cannot explain.
    """

    def __init__(self, path: str | os.PathLike[str]) -> None:
        with _own_advice():
            _check_folder(path)
            self._disk = Directory(path)
            # At the exit, another handler may still append, and the system frees the folder.
            weakref.finalize(self, self._disk.close).atexit = False
            self._log: Log | None = None
            try:
                self._wal = Wal(self._disk, _IDENTITY, manual=True, shared=False)
                self._wal.load()
                self._storage = self._wal.group(0)
                found = self._storage.load()
                found.log.truncate(found.hard_state.commit + 1)
            except BaseException:
                self._disk.close()
                raise
        self._log = found.log

    def close(self) -> None:
        """Free the folder for another `DurableLog`. Views that were read stay valid."""
        self._log = None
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
        state = "closed" if self._log is None else repr(self._log)
        return f"<DurableLog in {self._disk.path}: {state}>"

    # --- changes -----------------------------------------------------------------------------

    def append(self, term: SupportsIndex, payloads: Payloads) -> int:
        """Append entries durably, and return the index of the first; see `Log.append`.

        A program that has no terms passes 1.

        Raises:
            StorageError: the disk is full or has failed.
        """
        with self._changing() as log:
            first = at = log.append(term, payloads)
            while at <= log.last:
                ready = Ready(1)
                ready.block = log.block(at, log.last + 1, DURABLE_LOG_BLOCK_BYTES)
                at = ready.block.last + 1
                self._wait()  # the disk has written the previous block while this one was encoded
                self._storage.write(ready, _ignore)
                if at <= log.last:
                    self._wal.flush()
            self._write_end(log)
        return first

    def truncate(self, index: SupportsIndex) -> None:
        """Drop the entries from `index` on, durably; see `Log.truncate`.

        Their bytes are not erased from the files.
        """
        with self._changing() as log:
            log.truncate(index)
            self._write_end(log)

    def compact(self, index: SupportsIndex) -> None:
        """Drop the entries up to `index`, durably; see `Log.compact`.

        The disk's space is reused in whole files of about 16 MiB.
        """
        with self._changing() as log:
            before = log.base
            log.compact(index)
            if log.base > before:
                empty = BytesSource(b"")
                snapshot = Snapshot(log.base, log.base_term, Membership(), empty, crc32c(b""))
                self._storage.save_snapshot(snapshot, log.first, _ignore)
                self._wait()

    @contextmanager
    def _changing(self) -> Iterator[Log]:
        """Close the log if a change has reached the memory, and perhaps not the disk."""
        log = self._opened()
        before = log.base, log.last
        try:
            with _own_advice():
                yield log
        except BaseException:
            if (log.base, log.last) != before:
                self.close()
            raise

    def _write_end(self, log: Log) -> None:
        """Record where the log ends, in one batch with the block that waits."""
        if log.last != self._storage.stored_commit:
            ready = Ready(1)
            ready.hard_state = HardState(commit=log.last)
            self._storage.write(ready, _ignore)
            self._wait()

    def _wait(self) -> None:
        """Return when all writes are durable."""
        wal = self._wal
        while wal.failed is None and (wal.is_saving or not wal.idle):
            wal.flush()
            self._disk.wait()
        if wal.failed is not None:
            raise wal.failed

    # --- reading -----------------------------------------------------------------------------

    def _opened(self) -> Log:
        if self._log is None:
            raise MisuseError(f"{self._disk.path}: this log is closed; open the folder again")
        return self._log

    @property
    def first(self) -> int:
        """The first index, even if the log is empty."""
        return self._opened().first

    @property
    def last(self) -> int:
        """The index of the last entry, or `first` - 1 if there is none."""
        return self._opened().last

    def __len__(self) -> int:
        return len(self._opened())

    def __getitem__(self, index: SupportsIndex) -> memoryview:
        return self._opened()[index]

    def __iter__(self) -> Iterator[tuple[int, bytes]]:
        return iter(self._opened())

    def __reversed__(self) -> Iterator[tuple[int, bytes]]:
        return reversed(self._opened())

    def term(self, index: SupportsIndex) -> int:
        """Return the term of an entry; see `Log.term`."""
        return self._opened().term(index)

    def rows(self, dtype: DTypeLike | None = None) -> NDArray[Any]:
        """Return a view of all payloads as rows or records; see `Ragged.rows`."""
        return self._opened().rows(dtype)

    def ragged(self) -> Ragged:
        """Return a view of all payloads as one buffer with offsets."""
        return self._opened().ragged()

    def entries(self, lo: SupportsIndex, hi: SupportsIndex) -> Entries:
        """Return a view of the entries [lo, hi); see `Log.entries`."""
        return self._opened().entries(lo, hi)

    def block(
        self, lo: SupportsIndex, hi: SupportsIndex, max_bytes: SupportsIndex | None = None
    ) -> Block:
        """Encode the entries [lo, hi) for another log; see `Log.block`."""
        return self._opened().block(lo, hi, max_bytes)


@contextmanager
def _own_advice() -> Iterator[None]:
    """Reword the advice in errors of storage, which is written for the operator of a node."""
    try:
        yield
    except StorageError as error:
        text = str(error).replace("start the node again", "open the folder again")
        text = text.replace(
            f"another process (process {os.getpid()}) is using this directory: stop it first",
            "this process is using the folder already: close its other DurableLog first",
        )
        error.args = (text,)
        raise


def _check_folder(path: str | os.PathLike[str]) -> None:
    """Refuse a folder that has other files and no log.

    Storage would delete or overwrite those that have one of its names, such as `spare` or `LOCK`.
    """
    folder = Path(path).absolute()
    try:
        names = os.listdir(folder)
    except FileNotFoundError:
        return
    except OSError as error:
        raise failure(folder, "the directory cannot be read", error) from error
    if any(name.endswith(".log") and layout.parse_name(name) for name in names):
        return
    for name in sorted(names):
        is_of_system = name.startswith(".") or name == "lost+found"
        is_ours = name in (LOCK_NAME, layout.WATERMARK_NAME) or is_spare(name)
        if not (is_of_system or is_ours or layout.parse_name(name)):
            raise StorageError(
                f"{folder}: the folder has {name!r} and no log; give a new log an empty folder"
            )


def _ignore(*report: object) -> None:
    """Take the report of a durable write. `DurableLog._wait` asks the write-ahead log instead."""
