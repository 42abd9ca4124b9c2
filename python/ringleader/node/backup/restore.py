"""Creates a node's data directory from a backup.

Restored nodes bootstrap a new cluster, whose logs begin with the backup's snapshots. Each node does
this alone, so the result depends only on the backup, the cluster file, and the *token*, which is
the time of the restore. Nodes compare a hash of the backup and the token before they trust each
other.

A restored directory has a new disk id (`runtime.datadir.disks`). So a node that is restored a
second time, and has thus forgotten its votes, is recognized as one that lost its disk.
"""

from __future__ import annotations

import hashlib
import shutil
import time
from itertools import count
from pathlib import Path
from typing import Final

from ringleader.consensus.membership import Membership
from ringleader.consensus.paxos.ballot import next_ballot
from ringleader.consensus.ready import (
    BytesSource,
    HardState,
    Ready,
    Snapshot,
    SnapshotChunk,
    SnapshotSource,
)
from ringleader.errors import OutputExists, SettingError
from ringleader.limits import BACKUP_PIECE_BYTES, CELL_GROUP, RESTORE_AGE_S_MAX, RESTORE_SKEW_S_MAX
from ringleader.node.backup.file import Backup, ReportProgress, pieces
from ringleader.node.backup.gather import from_backup
from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.datadir import identity
from ringleader.services.locks import commands
from ringleader.services.locks.machine import CellStateMachine, RecordedDeadlines
from ringleader.storage import durable, examine
from ringleader.storage.directory import Directory
from ringleader.storage.snapshot import Received
from ringleader.storage.wal import Wal

#: This is more than a lock service can write in a second. So the token times this is above every
#: zxid used until then, even by a lock service that was restored from the same backup before.
ZXIDS_PER_SECOND: Final = 2**20


def restore(
    backup: Backup,
    config: ClusterConfig,
    name: str,
    directory: Path,
    token: int,
    report: ReportProgress,
) -> None:
    """Verify the backup, and write the directory of node `name`. A failure leaves it empty.

    Raises:
        SettingError: the cluster file or the token does not fit the backup.
        FormatError: the backup is damaged.
        OSError: the directory is not empty, or cannot be written.
    """
    _check(backup, config, directory, token)
    backup.verify(report)
    sources = dict(backup.sources)
    cell = config.cell.replicas if config.cell else ()
    if cell:
        sources[CELL_GROUP] = BytesSource(cell_without_sessions(sources.get(CELL_GROUP), token))
    term = 1 if config.consensus == "raft" else next_ballot(0, 0)
    specs, log = config.groups_of(name), directory / "log"
    durable.make_directory(directory)
    log.mkdir(durable.DIRECTORY_MODE)  # of two restores at once, one fails here
    try:
        with Directory(log) as disk:
            wal = Wal(disk, config.identity().log_identity(name, 0))
            wal.load()
            for done, spec in enumerate(specs):
                report("restoring", done, len(specs))
                part, source = backup.parts.get(spec.number), sources[spec.number]
                if backup.manifest.slots and spec.number != CELL_GROUP:
                    source = BytesSource(from_backup(spec.slots, backup).snapshot())
                index, members = max(1, part.index if part else 0), Membership(spec.replicas)
                snapshot = Snapshot(index, term, members, source, _checksum(source))
                _install(wal, disk, spec.number, snapshot)
            wal.mark()
            _wait_for_log(wal, disk)
        examine.verify(log)
        # The identity is written last, because no node starts on a log without an identity.
        mark = hashlib.sha256(backup.id + " ".join([str(token), *sorted(cell)]).encode()).digest()
        config.identity().claim_restored(directory, name, mark[:16], cell)
    except BaseException:
        (directory / identity.FILE_NAME).unlink(missing_ok=True)
        shutil.rmtree(log, ignore_errors=True)
        raise


def _check(backup: Backup, config: ClusterConfig, directory: Path, token: int) -> None:
    """Refuse a restore if the cluster file has another number of shards than the backup, the target
    directory is not empty, or `token`, the time at which the restore began, is implausible."""
    if config.shards != backup.manifest.shards:
        raise SettingError(
            f"{backup.path}: has {backup.manifest.shards} shards, but {config.path} has "
            f"{config.shards}: a restore cannot change their number: "
            f"write shards = {backup.manifest.shards}"
        )
    if not -RESTORE_SKEW_S_MAX <= int(time.time()) - token <= RESTORE_AGE_S_MAX:
        raise SettingError(
            f"--token {token}: not a time within the last day.  Begin a new restore without "
            "--token.  To add a node to a restored cluster that runs, use `serve --refetch`"
        )
    if token < backup.manifest.began - RESTORE_SKEW_S_MAX:
        raise SettingError(
            f"check --token and this machine's clock: the token {token} is older than the backup"
        )
    if directory.exists() and identity.contents(directory):
        raise OutputExists(
            f"{directory}: is not empty, and a restore replaces nothing: stop the node, and move "
            "the directory away"
        )


def cell_without_sessions(source: SnapshotSource | None, token: int) -> bytes:
    """Return the lock service's snapshot without sessions, and with a zxid above all earlier ones.
    Clients use zxids as fencing tokens.

    A session that stayed could hold a lock that it has given up since the backup.
    """
    machine = CellStateMachine()
    if source is not None:
        machine.restore(source)
    if machine.tree.zxid >= token * ZXIDS_PER_SECOND:
        raise SettingError(
            f"begin a new restore without --token: the token {token} is not newer than that of "
            "the last restore"
        )
    machine.tree.zxid, machine.term = token * ZXIDS_PER_SECOND, 0  # terms start over
    machine.recorded = RecordedDeadlines()  # the new cluster may begin at a lower level
    for attachment in sorted(machine.attached):
        machine.run(commands.Expire(attachment, machine.term))
    return machine.snapshot()


def _checksum(source: SnapshotSource) -> int:
    """Return the checksum by which the log identifies a snapshot."""
    received = Received()
    for piece in pieces(source):
        received.add(piece)
    return received.checksum


def _install(wal: Wal, disk: Directory, group: int, snapshot: Snapshot) -> None:
    """Write a group's snapshot to the log as if a leader had sent it."""
    index, term, size = snapshot.index, snapshot.term, snapshot.source.total_bytes
    for offset, piece in zip(count(0, BACKUP_PIECE_BYTES), pieces(snapshot.source)):
        ready = Ready(1)
        ready.chunks = [SnapshotChunk(index, term, size, snapshot.checksum, offset, piece)]
        if offset + len(piece) == size:
            ready.hard_state, ready.snapshot = HardState(term, None, index), snapshot
        wal.group(group).write(ready, lambda ready: None)
        _wait_for_log(wal, disk)


def _wait_for_log(wal: Wal, disk: Directory) -> None:
    """Wait until the log has written everything, and raise its error if it failed."""
    while not wal.idle and wal.failed is None:
        disk.wait()
    if wal.failed is not None:
        raise wal.failed
