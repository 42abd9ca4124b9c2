"""Saves all replicated objects to a backup file, and begins a new cluster from such a file.

A backup first logs a checkpoint in each shard, and then copies a replica whose checksum a majority
has confirmed there. That replica has every command acknowledged before, and has not diverged.

A restore depends only on the file, so the members need no token to agree on their first snapshots.
They refuse each other unless they began with the same file. Their new disk ids tell two restores of
one file apart, and the first log entry raises the fencing tokens (`ObjectMachine`).
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import secrets
import time
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import TypeAlias

import msgspec

from ringleader.consensus.ready import BytesSource, SnapshotSource
from ringleader.errors import (
    FormatError,
    RefusedError,
    RingleaderError,
    SettingError,
    SnapshotRefused,
    Unavailable,
    UnreachableError,
)
from ringleader.limits import OBJECT_BACKUP_SLACK_S, PEER_RPC_SECONDS, POLL_PERIOD_S
from ringleader.replicated.embedded import LOGGER, EmbeddedNode
from ringleader.replicated.settings import SERVICE
from ringleader.runtime.backup.file import BackupFile, BackupWriter, ReportProgress, writing
from ringleader.runtime.backup.restore import write_directory
from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.config.layout import ShardLayout
from ringleader.runtime.datadir import identity
from ringleader.runtime.peers import admin
from ringleader.services.objects import entries, snapshots
from ringleader.services.objects.hosting.backup_gateway import (
    BackupGateway,
    Checkpoint,
    Locate,
    Located,
    Logged,
    Relay,
    Reply,
    Request,
    decode_reply,
)
from ringleader.services.objects.hosting.backups import Begin, Begun, End, Next, Piece, Refusal
from ringleader.services.objects.machine import ObjectMachine
from ringleader.services.objects.schema import Schema

#: Sends a request to a member's `BackupGateway`, and returns its reply.
Ask: TypeAlias = Callable[[Request], Reply]

# --- making a backup ----------------------------------------------------------------------------


def ask_own(node: EmbeddedNode, gateway: BackupGateway, request: Request) -> Reply:
    """Send a request to the gateway of a member in this process, and wait for the reply."""
    # The gateway ends the wait before this time, unless the member's event loop hangs.
    wait_s = request.wait_ms / 1000 if isinstance(request, Checkpoint) else 0
    wait_s += node.runtime.router.timeout_s + 2 * OBJECT_BACKUP_SLACK_S
    return node.call(partial(gateway.ask, request)).result(wait_s)


def ask_remote(directory: Path, addresses: deque[tuple[str, int]], request: Request) -> Reply:
    """Send a request to the first member that answers, with the admin key in `directory`.

    Args:
        addresses: the members' peer ports. Those that do not answer are moved to the end.

    Raises:
        Unavailable: no member answers.
        RefusedError: all members that answer refuse the admin key or the certificate.
    """
    data, refusals, failures = msgspec.msgpack.encode(request), [], []
    for _ in range(len(addresses)):
        call = admin.ask_node(directory, addresses[0], admin.BACKUP, data, PEER_RPC_SECONDS)
        try:
            return decode_reply(asyncio.run(call))
        except RefusedError as error:  # it may be starting, or lack a key that was just replaced
            refusals.append(error)
        except UnreachableError as error:
            failures.append(str(error))
        addresses.rotate(-1)
    if refusals:
        raise refusals[0]
    raise Unavailable(f"no backup was made: no member answers ({'; '.join(failures[:3])})")


def save(
    ask: Ask,
    path: Path,
    timeout_s: float,
    prefer: Sequence[str] = (),
    report: ReportProgress = lambda step, done, count: None,
) -> None:
    """Write a backup of all shards on the calling thread. `Member.backup` lists the errors.

    Args:
        prefer: the members whose replicas are tried first.
    """
    with writing(path) as writer:
        first = _locate(ask, 0)
        checkpoints = [_log_checkpoint(ask, shard, timeout_s) for shard in range(first.shards)]
        for shard, checkpoint in enumerate(checkpoints):
            report("saving", shard, first.shards)
            _copy_shard(ask, writer, shard, checkpoint, timeout_s, prefer)
        writer.finish(first.cluster, report)


def _locate(ask: Ask, shard: int) -> Located:
    """Return the members with a replica of a shard, and the cluster's name and size."""
    if isinstance(reply := ask(Locate(shard)), Located):
        return reply
    raise Unavailable(f"no backup was made: shard {shard} was not found: {_refusal(reply)}")


def _log_checkpoint(ask: Ask, shard: int, timeout_s: float) -> int:
    """Have the replicas of a shard compare their checksums, and return that entry's index."""
    until_s, cause = time.monotonic() + timeout_s, ""
    while (left_s := until_s - time.monotonic()) > 0:
        wait_s = min(left_s, PEER_RPC_SECONDS - OBJECT_BACKUP_SLACK_S)
        if isinstance(reply := ask(Checkpoint(shard, int(1000 * wait_s))), Logged):
            return int(entries.outcome(reply.result))
        cause = _refusal(reply).partition(" ")[2]
        time.sleep(POLL_PERIOD_S)
    raise Unavailable(
        f"no backup was made: shard {shard} has not answered within {timeout_s:g} s. "
        f"{cause}".rstrip()
    )


def _copy_shard(
    ask: Ask,
    writer: BackupWriter,
    shard: int,
    checkpoint: int,
    timeout_s: float,
    prefer: Sequence[str],
) -> None:
    """Copy a shard from any of its replicas, and retry for `timeout_s` once all have failed."""
    until_s = None
    while True:
        failures = {}
        for source in sorted(_locate(ask, shard).sources, key=lambda name: name not in prefer):
            begin = Begin(secrets.randbits(60), shard, checkpoint)
            if (failure := _copy_replica(ask, writer, source, begin)) is None:
                return
            code, _, failures[source] = failure.partition(" ")
            if code == "UNSAVABLE":
                raise SnapshotRefused(f"no backup was made: {failures[source]}")
        until_s = until_s or time.monotonic() + timeout_s
        if time.monotonic() >= until_s:
            details = "; ".join(f"{name}: {why}" for name, why in sorted(failures.items()))
            raise Unavailable(
                f"no backup was made: no replica has served shard {shard} within {timeout_s:g} s "
                f"({details}). Check the members' status, and try again"
            )
        time.sleep(POLL_PERIOD_S)


def _copy_replica(ask: Ask, writer: BackupWriter, source: str, begin: Begin) -> str | None:
    """Copy one member's snapshot into the file. Return None, or the text of its refusal."""
    try:
        reply = begun = ask(Relay(source, begin))
        if isinstance(begun, Begun):
            writer.begin()
            while isinstance(reply := ask(Relay(source, Next(begin.transfer))), Piece):
                if not reply.data:
                    writer.end(begin.shard, source, begun.index, begun.objects)
                    return None
                writer.add(reply.data)
        return _refusal(reply)
    finally:
        with contextlib.suppress(RingleaderError, TimeoutError):  # the gateway is gone, or hangs
            ask(Relay(source, End(begin.transfer)))


def _refusal(reply: Reply) -> str:
    """Return the error for a reply that is not the expected one. It begins with a code."""
    return reply.text if isinstance(reply, Refusal) else "ERR its answer is out of order"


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
