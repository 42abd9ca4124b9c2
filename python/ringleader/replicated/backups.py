"""Saves all replicated objects to a backup file, and begins a new cluster from such a file.

A backup first logs a checkpoint in each shard, and then copies a replica whose checksum a majority
has confirmed there. That replica has every command acknowledged before, and has not diverged.

A restore depends only on the file, so the members need no token to agree on their first snapshots.
They refuse each other unless they began with the same file. Their new disk ids tell two restores of
one file apart, and the first log entry raises the fencing tokens (`ObjectMachine`).
"""

from __future__ import annotations

import contextlib
import hashlib
import secrets
import time
from functools import partial
from pathlib import Path

from ringleader.consensus.ready import BytesSource, SnapshotSource
from ringleader.errors import (
    FormatError,
    MisuseError,
    OutcomeUnknown,
    SettingError,
    SnapshotRefused,
    Unavailable,
)
from ringleader.limits import OBJECT_BACKUP_SLACK_S, POLL_PERIOD_S
from ringleader.replicated import operations
from ringleader.replicated.embedded import LOGGER, EmbeddedNode
from ringleader.replicated.settings import SERVICE
from ringleader.runtime.backup.file import BackupFile, BackupWriter, writing
from ringleader.runtime.backup.restore import write_directory
from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.config.layout import ShardLayout
from ringleader.runtime.datadir import identity
from ringleader.services.objects import entries, snapshots
from ringleader.services.objects.hosting.backups import (
    Answer,
    BackupService,
    Begin,
    Begun,
    End,
    Next,
    Piece,
    Refusal,
)
from ringleader.services.objects.hosting.service import ObjectService
from ringleader.services.objects.machine import ObjectMachine
from ringleader.services.objects.schema import Schema

# --- making a backup ----------------------------------------------------------------------------


def save(
    node: EmbeddedNode, objects: ObjectService, service: BackupService, path: Path, timeout_s: float
) -> None:
    """Write a backup of all shards on the calling thread. `Member.backup` lists the errors."""
    shards = range(node.runtime.router.shard_count)
    with writing(path) as writer:
        checkpoints = [_log_checkpoint(node, objects, shard, timeout_s) for shard in shards]
        for shard in shards:
            _copy_shard(node, service, writer, shard, checkpoints[shard], timeout_s)
        writer.finish(node.runtime.config.name, lambda step, done, count: None)


def _log_checkpoint(
    node: EmbeddedNode, objects: ObjectService, shard: int, timeout_s: float
) -> int:
    """Have the replicas of a shard compare their checksums, and return that entry's index."""
    args = entries.checkpoint_args()
    try:
        return int(operations.log_entry(node, objects, shard, args, "backup()", timeout_s))
    except OutcomeUnknown as error:
        raise Unavailable(f"no backup was made: {error}") from None


def _copy_shard(
    node: EmbeddedNode,
    service: BackupService,
    writer: BackupWriter,
    shard: int,
    checkpoint: int,
    timeout_s: float,
) -> None:
    """Copy a shard from any of its replicas, and retry for `timeout_s` once all have failed."""
    until_s = None
    while True:
        failures = {}
        for source in node.call(partial(service.sources, shard)):
            begin = Begin(secrets.randbits(60), shard, checkpoint)
            if (failure := _copy_replica(node, service, writer, source, begin)) is None:
                return
            code, _, failures[source] = failure.partition(" ")
            if code == "UNSAVABLE":
                raise SnapshotRefused(f"no backup was made: {failures[source]}")
        until_s = until_s or time.monotonic() + timeout_s
        if time.monotonic() >= until_s:
            details = "; ".join(f"{name}: {why}" for name, why in sorted(failures.items()))
            raise Unavailable(
                f"no backup was made: no replica has served shard {shard} within {timeout_s:g} s "
                f"({details}). See status(), and call backup() again"
            )
        time.sleep(POLL_PERIOD_S)


def _copy_replica(
    node: EmbeddedNode, service: BackupService, writer: BackupWriter, source: str, begin: Begin
) -> str | None:
    """Copy one member's snapshot into the file. Return None, or the text of its refusal."""

    def ask(request: Begin | Next) -> Answer:
        # The service ends the wait before this time, unless the member's event loop hangs.
        wait_s = node.runtime.router.timeout_s + 2 * OBJECT_BACKUP_SLACK_S
        return node.call(partial(service.ask, source, request)).result(wait_s)

    try:
        answer = begun = ask(begin)
        if isinstance(begun, Begun):
            writer.begin()
            while isinstance(answer := ask(Next(begin.transfer)), Piece):
                if not answer.data:
                    writer.end(begin.shard, source, begun.index, begun.objects)
                    return None
                writer.add(answer.data)
        return answer.text if isinstance(answer, Refusal) else "ERR its answer is out of order"
    finally:
        with contextlib.suppress(MisuseError, TimeoutError):  # this member has stopped, or hangs
            node.call(partial(service.send, source, End(begin.transfer)))


# --- restoring ----------------------------------------------------------------------------------


class ObjectBackup(BackupFile):
    """A backup file of replicated objects, which is open for reading with the classes of `schema`.

    Raises:
        FormatError: the file is no backup of objects, or its manifest is damaged.
        StorageError: the file cannot be read.
    """

    def __init__(self, path: Path, schema: Schema) -> None:
        super().__init__(path)
        self._schema = schema
        if self.service != SERVICE:
            raise FormatError(
                f"{path}: a backup of {identity.describe_service(self.service)}, not of replicated "
                "objects: pass a file that member.backup() has written"
            )

    def load(self, group: int) -> int:
        """Load a shard's snapshot as a member would, and return its number of objects."""
        machine = ObjectMachine(self._schema)
        machine.restore(self.sources[group])
        return machine.count


def restore(path: Path, schema: Schema, config: ClusterConfig, name: str, directory: Path) -> None:
    """Fill a new directory from a backup. If the directory has a member's data, change nothing.

    Raises:
        FormatError, VersionError: the file is damaged, or holds other data than these classes.
        SettingError: the backup has another number of shards.
        OSError: the file cannot be read, or the directory cannot be written.
    """
    if (directory / identity.FILE_NAME).exists():
        _warn_if_unused(path, name, directory)
        return
    backup = ObjectBackup(path, schema)
    manifest = backup.manifest
    if config.shards != manifest.shards:
        raise SettingError(
            f"{path}: a restore cannot change the number of shards from {manifest.shards} to "
            f"{config.shards}: set shards={manifest.shards}"
        )
    backup.verify()

    def source_of(shard: ShardLayout) -> tuple[int, SnapshotSource]:
        frames = snapshots.for_restore(backup.sources[shard.number], manifest.began * 1000)
        return 1, BytesSource(b"".join(frames))

    write_directory(config, name, directory, _mark(backup), source_of)
    made = time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(manifest.began))
    LOGGER.warning("%s had an empty directory, and has restored %s of %s", name, path, made)


def _mark(backup: BackupFile) -> bytes:
    """Return the id by which members recognize that they began with the same file."""
    return hashlib.sha256(backup.id).digest()[:16]


def _warn_if_unused(path: Path, name: str, directory: Path) -> None:
    """Log a warning unless the directory's cluster began with this file, which may be gone."""
    began_with = identity.read(directory).get(identity.RESTORED)
    try:
        is_used = began_with == _mark(BackupFile(path)).hex()
    except (OSError, FormatError):
        is_used = began_with is not None
    if not is_used:
        LOGGER.warning(
            "%s has not restored %s, because %s has data. To go back to that backup, stop all "
            "members, and move their directories away",
            *(name, path, directory),
        )
