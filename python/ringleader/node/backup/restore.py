"""Creates a node's data directory from a backup of the store and the lock service.

Restored nodes bootstrap a new cluster, whose logs begin with the backup's snapshots. Each node does
this alone, so the result depends only on the backup, the cluster file, and the *token*, which is
the time of the restore. Nodes compare a hash of the backup and the token before they trust each
other.
"""

from __future__ import annotations

import hashlib
import time
from pathlib import Path
from typing import Final

from ringleader.consensus.ready import BytesSource, SnapshotSource
from ringleader.errors import OutputExists, SettingError
from ringleader.limits import CELL_GROUP, RESTORE_AGE_S_MAX, RESTORE_SKEW_S_MAX
from ringleader.node.backup.file import Backup
from ringleader.node.backup.gather import from_backup
from ringleader.runtime.backup.file import ReportProgress
from ringleader.runtime.backup.restore import write_directory
from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.config.layout import ShardLayout
from ringleader.runtime.datadir import identity
from ringleader.services.locks import commands
from ringleader.services.locks.machine import CellStateMachine, RecordedDeadlines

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

    def source_of(spec: ShardLayout) -> tuple[int, SnapshotSource]:
        part, source = backup.parts.get(spec.number), sources[spec.number]
        if backup.manifest.slots and spec.number != CELL_GROUP:
            source = BytesSource(from_backup(spec.slots, backup).snapshot())
        return max(1, part.index if part else 0), source

    mark = hashlib.sha256(backup.id + " ".join([str(token), *sorted(cell)]).encode()).digest()
    write_directory(config, name, directory, mark[:16], source_of, report)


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
