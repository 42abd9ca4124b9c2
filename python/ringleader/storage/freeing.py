"""Deletes and closes files without waiting until the file system has freed their blocks."""

from __future__ import annotations

import _thread
import contextlib
import os
from pathlib import Path

from ringleader.limits import FILE_LARGE_BYTES


def unlink(path: Path) -> None:
    """Remove a file's name now, and leave the freeing of its blocks to `close`."""
    fd = -1
    if os.name == "posix":  # elsewhere an open file cannot be deleted
        with contextlib.suppress(OSError):
            fd = os.open(path, os.O_RDONLY)
    try:
        os.unlink(path)
    finally:
        if fd >= 0:
            close(fd)


def close(fd: int) -> None:
    """Close a file. For a large, deleted one that takes long, so another thread does it."""
    with contextlib.suppress(OSError, RuntimeError):
        found = os.fstat(fd)
        if not found.st_nlink and found.st_size >= FILE_LARGE_BYTES:
            # Not `threading`: it takes locks, and a finalizer may call this while they are held.
            _thread.start_new_thread(os.close, (fd,))
            return
    os.close(fd)
