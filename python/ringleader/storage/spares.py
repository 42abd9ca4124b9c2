"""Segment files that are prepared before the log needs them.

While one segment fills, the next is prepared in the background as the file `spare`. It is a deleted
segment with its first block wiped, or else a new file of zeros. Deleted segments are kept for this
as files `kept.N`: at most `limits.WAL_KEPT_MAX`, and only while the disk has room.
"""

from __future__ import annotations

import contextlib
import os
import re
from collections import deque
from pathlib import Path

from ringleader.kernels import writer
from ringleader.limits import WAL_KEPT_MAX, WAL_KEPT_ROOM_SEGMENTS
from ringleader.storage import durable
from ringleader.storage.files import Bytes

SPARE_NAME = "spare"
MAKING_NAME = "spare.part"
_KEPT = re.compile(r"kept\.[0-9]+")
#: Zeros are written, and flushed, in such pieces: one flush of all holds up the log's for 10 ms.
_PIECE_BYTES = 2**20
#: Token of the worker's jobs for the spare. Other tokens count from 1.
SPARE_TOKEN = 0
_BINARY = getattr(os, "O_BINARY", 0)


def is_spare(name: str) -> bool:
    """Whether `Spares` creates files of this name."""
    return name in (SPARE_NAME, MAKING_NAME) or _KEPT.fullmatch(name) is not None


class Spares:
    """The spare and the kept segments of one directory.

    The caller owns `directory_fd` and `worker`. It polls the worker, and calls `made` for each
    completed job with `SPARE_TOKEN`.
    """

    def __init__(
        self, path: Path, directory_fd: int, segment_bytes: int, worker: writer.Writer, lane: int
    ) -> None:
        self.path = path
        self._directory_fd = directory_fd
        self._segment_bytes = segment_bytes
        self._writer = worker
        self._lane = lane
        #: The descriptor of the spare segment that is being made, and how many pieces are missing.
        self._making: int | None = None
        self._missing = 0
        self._failed = False
        #: It is made of an old one, whose first record is still there.
        self.unwiped = False
        #: Segments that nothing needs, and that are made the next ones.
        self._kept: deque[Path] = deque()
        self._kept_count = 0
        #: Segments that go now are behind a log that goes on; what a recovery deletes may have
        #: records of sequences that come yet.
        self.recycles = False

    @property
    def busy(self) -> bool:
        """Whether a spare is being prepared."""
        return self._making is not None

    def is_ready(self) -> bool:
        """Whether the file `spare` can become the next segment."""
        return not self.busy and (self.path / SPARE_NAME).exists()

    def close(self) -> None:
        """Delete the kept segments and close the unfinished spare. Close the worker first."""
        while self._kept:
            self._drop(self._kept.pop())
        if self._making is not None:
            os.close(self._making)
            self._making = None

    def recycle(self, path: Path) -> bool:
        """Keep a segment that nothing needs for the next ones.  False: the file is still there."""
        if not self.recycles or self._directory_fd < 0:
            return False
        if os.stat(path).st_size != self._segment_bytes:
            return False
        self._kept_count += 1
        kept = self.path / f"kept.{self._kept_count}"
        try:
            os.rename(path, kept)
        except OSError:
            return False
        self._kept.append(kept)
        self.want()
        self.keep_what_fits()
        return True

    def keep_what_fits(self) -> None:
        """Delete those kept segments that are too many, or for which there is no room any more."""
        if not self._kept:
            return
        try:
            found = os.statvfs(self._directory_fd)
            free = found.f_bavail * found.f_frsize // self._segment_bytes
        except OSError:
            free = 0
        most = min(WAL_KEPT_MAX, len(self._kept) + free - WAL_KEPT_ROOM_SEGMENTS)
        while self._kept and len(self._kept) > most:
            self._drop(self._kept.pop())

    def _drop(self, path: Path) -> None:
        """Delete a file that nothing needs; if that fails, the next start does it."""
        with contextlib.suppress(OSError):
            os.unlink(path)

    def _reuse(self, kept: Path) -> bool:
        """Make the spare segment out of one that was kept; False: it went."""
        making = self.path / MAKING_NAME
        try:
            os.rename(kept, making)
            fd = os.open(making, os.O_RDWR | _BINARY)
        except OSError:  # no descriptor is left, perhaps
            self._drop(kept)
            self._drop(making)
            return False
        # No crash may bring a segment back that has lost its first record: first its name goes.
        self._making = fd
        self.unwiped = True
        self._make([(self._directory_fd, 0, [], writer.FILE)])
        return True

    def want(self) -> None:
        """Have the next segment made in the background.  What fails there is no harm: it is made
        when it is needed, then."""
        if not self._segment_bytes or self.busy or self.is_ready():
            return
        while self._kept:
            if self._reuse(self._kept.popleft()):
                return
        making = self.path / MAKING_NAME
        flags = os.O_RDWR | os.O_CREAT | os.O_EXCL | _BINARY
        try:
            # Never into one that is there: it may be a segment whose name a crash brings back.
            making.unlink(missing_ok=True)
            fd = self._making = os.open(making, flags, durable.FILE_MODE)
        except OSError:
            return
        zeros = bytes(min(_PIECE_BYTES, self._segment_bytes))
        offsets = range(0, self._segment_bytes, len(zeros))
        self._make(
            [
                (
                    fd,
                    at,
                    [memoryview(zeros)[: self._segment_bytes - at]],
                    writer.FILE if at == offsets[-1] else writer.DATA,
                )
                for at in offsets
            ]
        )

    def _make(self, steps: list[tuple[int, int, list[Bytes], int]]) -> None:
        """Hand over what is to be done for the spare segment."""
        self._missing = 0
        for step in steps:
            try:
                self._writer.submit(SPARE_TOKEN, *step, self._lane)
            except (OSError, MemoryError):
                self._failed = True
                break
            self._missing += 1
        if not self._missing:
            self._give_up()

    def made(self, number: int) -> None:
        """A step on the way to the spare segment is done; or it failed, then it is done without."""
        self._missing -= 1
        if self._making is None:
            return
        self._failed = self._failed or bool(number)
        if self._missing:
            return
        if self._failed:
            self._give_up()
        elif self.unwiped:
            self.unwiped = False
            # Without its first record it is no segment any more.
            self._make([(self._making, 0, [bytes(writer.BLOCK_BYTES)], writer.FILE)])
        else:
            os.close(self._making)
            self._making = None
            with contextlib.suppress(OSError):
                os.rename(self.path / MAKING_NAME, self.path / SPARE_NAME)

    def _give_up(self) -> None:
        """No spare segment is made this time."""
        assert self._making is not None
        os.close(self._making)
        self._making = None
        self.unwiped = self._failed = False
        with contextlib.suppress(OSError):
            os.unlink(self.path / MAKING_NAME)
