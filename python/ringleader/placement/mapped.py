"""Mapped ring files: a ring's tables in a file that processes share (docs/formats/mapped.md).

A ring has two other files. People edit TOML (ringfile.py), and `to_bytes` keeps all that is needed
to change the ring later (saved.py). Every reader of those builds tables of its own.

Opening a file and looking up single keys do not load NumPy.
"""

from __future__ import annotations

import mmap
import os
import stat
import sys

from ringleader import kernels
from ringleader._internal.lazy import LazyModule
from ringleader.errors import (
    BuildError,
    FormatError,
    PolicyError,
    SettingError,
    SettingTypeError,
    _int_keys_needed,
)
from ringleader.placement.snapshot import Snapshot

TYPE_CHECKING = False  # `typing` is slow to import
if TYPE_CHECKING:
    from ringleader.placement import basic_locator
else:
    basic_locator = LazyModule("ringleader.placement.basic_locator")

MAGIC = b"RLMR"
#: The file stores the position in this tuple.
_INT_KEYS = (None, "bytes", "text")


def save_mapped(
    ring: basic_locator.BasicLocator, path: str | os.PathLike[str], *, spread: str | None = None
) -> None:
    """Write the present state of a ring as a file that `open_mapped` and C programs can map.

    The file has the ring's points, its index and the names of its nodes. It has no weights, zones
    or addresses, so it cannot be turned back into a ring; keep the ring itself with `to_bytes`.

    The file is written under another name, synced, and then renamed. So a reader opens either the
    old file or the new one, and processes that have mapped the old one are not disturbed.

    A new file is read-only, because readers crash if it is overwritten in place. A file that
    replaces another gets its mode and owner. With `hash="siphash13"` the file holds the secret key.
    Then only the owner may read it, unless it replaces a file that was open to its group alone.

    Args:
        ring: a `HashRing`, `KetamaRing`, `NginxRing`, `EnvoyRing` or `TokenRing`.
        path: the file to create or replace.
        spread: must be "node" if the nodes are in several datacenters or zones. It confirms that
            readers of the file find replicas on any nodes.

    Raises:
        SettingTypeError: `ring` is not a ring of points, or `path` is not a path.
        SettingError: something other than a regular file has this path, or the ring has another
            system's format and no `int_keys`.
        PolicyError: `spread` is missing.
        EmptyRingError: no node has a positive weight.
        OSError: the file cannot be written. An old file stays as it was.
    """
    from ringleader._internal.atomic import replacing
    from ringleader.hashing import HASHES
    from ringleader.placement.points import PointRing

    path = _checked_path(path)
    if not isinstance(ring, PointRing):
        raise SettingTypeError(
            f"only a ring of points, such as a HashRing or a KetamaRing, can be saved as a mapped "
            f"ring file, not a {type(ring).__name__}; other locators are saved with to_bytes()"
        )
    if sys.byteorder != "little":
        raise BuildError("mapped ring files need a little-endian CPU")
    if os.path.exists(path) and not os.path.isfile(path):
        raise SettingError(f"{path} is not a regular file, so it is not replaced")
    snapshot = ring._lookup_snapshot(None, spread)  # an empty live ring raises an error of its own
    if snapshot._watcher is not None:
        raise _int_keys_needed("a mapped ring file")
    if snapshot._lacks_spread:
        raise PolicyError(
            "the nodes are in several datacenters or zones, which a mapped ring file does not "
            'keep, so its readers would find replicas on any nodes; pass spread="node" if they '
            "need only owners, or such replicas"
        )
    table = ring.table  # read once, because another thread may change the ring
    data = kernels.mapped.encode(table, _INT_KEYS.index(ring.int_keys))
    is_secret = kernels.mapped.hash_kind(table) == HASHES["siphash13"]
    mode = 0o666 if sys.platform == "win32" else 0o444  # Windows cannot replace a read-only file
    with replacing(path, mode=mode, is_secret=is_secret) as file:
        file.write(data)


def open_mapped(path: str | os.PathLike[str]) -> MappedRing:
    """Map a file that `save_mapped` wrote, check all of it, and return it as a snapshot.

    All processes that open one file share its memory. On Windows, which cannot replace a mapped
    file, and with `RINGLEADER_PURE=1`, each process has a copy instead.

    Raises:
        FormatError: the file is damaged, truncated, or of another kind. The message says which.
        VersionError: a newer release wrote the file.
        OSError: the file cannot be read.
        SettingTypeError: `path` is not a path.
    """
    return MappedRing(path)


class MappedRing(Snapshot):
    """The `Snapshot` that `open_mapped` returns. It never changes, even if its file is replaced.

    The file is unmapped when the last reference to the snapshot and to its copies is gone.
    """

    __slots__ = ("_identity", "_path")

    def __init__(self, path: str | os.PathLike[str]) -> None:
        path = _checked_path(path)
        # Without O_NONBLOCK, a named pipe would wait for a writer.
        no_wait = getattr(os, "O_NONBLOCK", 0)
        with open(path, "rb", 0, opener=lambda name, flags: os.open(name, flags | no_wait)) as file:
            status = os.fstat(file.fileno())
            data: bytes | mmap.mmap
            if not stat.S_ISREG(status.st_mode) or status.st_size == 0:
                data = b""
            elif sys.platform == "win32":
                data = file.readall()
            else:
                data = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)
        try:
            state, names, int_keys = kernels.mapped.parse(data)
        except FormatError as error:
            raise type(error)(f"{path}: {error}") from None
        super().__init__(state, names, _INT_KEYS[int_keys])
        # Links are not resolved, so that `latest` follows a link that is pointed elsewhere.
        self._path = path if os.path.isabs(path) else os.path.join(os.getcwd(), path)
        self._identity = _identity(status)

    @property
    def path(self) -> str:
        """The absolute path under which the file was opened."""
        return self._path

    def latest(self) -> MappedRing:
        """Open the file at `path` if it was replaced, and otherwise return this snapshot.

        While the file stays the same, a call costs one `stat`.

        Raises:
            FormatError, VersionError, OSError: as `open_mapped`. This snapshot stays usable.
        """
        is_same = _identity(os.stat(self._path)) == self._identity
        return self if is_same else MappedRing(self._path)

    def copy(self) -> MappedRing:
        """Another object for the same mapping, in O(1)."""
        clone = MappedRing.__new__(MappedRing)
        Snapshot.__init__(clone, self._state, self._names, self._int_keys)
        clone._path, clone._identity = self._path, self._identity
        return clone

    def __repr__(self) -> str:
        return f"<MappedRing of {len(self)} nodes from {self._path!r}>"


def _identity(status: os.stat_result) -> tuple[int, ...]:
    """What tells two files apart. If the old file was copied, a new one can reuse its inode."""
    return (status.st_dev, status.st_ino, status.st_size, status.st_mtime_ns)


def _checked_path(path: object) -> str:
    if not isinstance(path, (str, os.PathLike)):
        raise SettingTypeError(f"path must be a str or a Path, not {type(path).__name__}")
    return os.fsdecode(path)
