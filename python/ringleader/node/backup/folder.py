"""The folder with one node's scheduled backups, whose names tell when they began."""

from __future__ import annotations

import re
from datetime import UTC, datetime
from pathlib import Path
from typing import Final, NamedTuple

from ringleader.errors import StorageError
from ringleader.storage import durable

_TIME: Final = "%Y%m%dT%H%M%SZ"
#: The file with the name of the newest backup for which `backup.command` has succeeded.
_COPIED: Final = ".copied"


class KeptBackup(NamedTuple):
    """A backup in the folder, with its beginning in seconds since 1970."""

    began_s: float
    path: Path
    bytes: int


class BackupFolder:
    """Names, lists and deletes the files `root/NODE/CLUSTER-TIME.backup`, and deletes no others.

    A file gets such a name only after it has been verified. The methods block, and raise `OSError`.
    """

    def __init__(self, root: Path, node: str, cluster: str) -> None:
        self._path, self._cluster = root / node, cluster
        name = rf"{re.escape(cluster)}-([0-9]{{8}}T[0-9]{{6}}Z)\.backup"
        self._finished = re.compile(name)
        self._unfinished = re.compile(rf"\.{name}\.[0-9a-f]+\.partial")

    def prepare(self, now_s: float) -> Path:
        """Return the path for a backup that begins now, and delete what killed ones have left.

        The root is never created, because a missing one may be on a disk that is not mounted.
        """
        if not self._path.parent.is_dir():
            raise StorageError(f"backup.dir: {self._path.parent} is no directory: create it")
        durable.make_directory(self._path)
        for path in self._path.iterdir():
            if self._unfinished.fullmatch(path.name):
                path.unlink(missing_ok=True)
        return self._path / f"{self._cluster}-{datetime.fromtimestamp(now_s, UTC):{_TIME}}.backup"

    def backups(self, now_s: float) -> list[KeptBackup]:
        """Return the backups, newest first.

        Those from the future are left out. They come from a wrong clock, and would otherwise hold
        back new backups, or have them deleted as the oldest.
        """
        found = []
        for path in self._path.iterdir() if self._path.is_dir() else ():
            began_s = self._began_s(path.name)
            if began_s is not None and began_s <= now_s and path.is_file():
                found.append(KeptBackup(began_s, path, path.stat().st_size))
        return sorted(found, reverse=True)

    def prune(self, keep: int, now_s: float) -> None:
        """Delete all backups but the newest `keep`."""
        for old in self.backups(now_s)[keep:]:
            old.path.unlink(missing_ok=True)

    def note_copied(self, backup: KeptBackup) -> None:
        """Record that `backup.command` has succeeded for this backup."""
        durable.replace(self._path / _COPIED, backup.path.name.encode())

    def copied_s(self, now_s: float) -> float | None:
        """Return when the backup of the last `note_copied` began, even if it has been deleted."""
        if not (path := self._path / _COPIED).exists():
            return None
        began_s = self._began_s(path.read_text("utf-8", "replace"))
        return began_s if began_s is not None and began_s <= now_s else None

    def _began_s(self, name: str) -> float | None:
        """Return the time in a file's name, or None if that is not the name of a backup."""
        if match := self._finished.fullmatch(name):
            try:
                return datetime.strptime(match[1], _TIME).replace(tzinfo=UTC).timestamp()
            except ValueError:
                return None
        return None
