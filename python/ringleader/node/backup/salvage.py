"""A backup from the directories of stopped nodes: the last way out when a majority is lost.

A replica does not know which of its last entries were committed.  So they are all applied, as a new
leader would if these replicas were a quorum.  If they are one, no acknowledged write is missing.
"""

from __future__ import annotations

import contextlib
import errno
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from ringleader.consensus.driver import Recovered
from ringleader.consensus.log import Entries, Log
from ringleader.errors import (
    FormatError,
    IdentityError,
    LogDamagedError,
    SettingError,
    StorageError,
)
from ringleader.limits import CELL_GROUP
from ringleader.node.backup.file import Backup, Report, Writer, machine_of, name_of, pieces
from ringleader.node.cluster import identity
from ringleader.node.cluster.refetch import Refetch
from ringleader.storage.directory import locked
from ringleader.storage.examine import ExaminedDisk
from ringleader.storage.recovery import Recovery


class _Survivor:
    """The content of a directory.  Its data is only read."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        if not (directory / identity.FILE_NAME).exists():
            raise IdentityError(
                f"{directory}: not a node's directory, which is data_dir/NAME and has "
                f"{identity.FILE_NAME}"
            )
        self.fields = fields = identity.read(directory)
        self.name: str = fields["node"]
        sets = tuple(map(tuple, fields["sets"]))
        self.cluster = identity.Identity(fields["cluster"], fields["consensus"], len(sets), sets)
        self.cluster.claim(directory, self.name)  # refuses the levels of newer releases
        self.refetch = Refetch(directory)
        owner = self.cluster.of_log(self.name, self.refetch.incarnation)
        recovery = Recovery(ExaminedDisk(directory / "log"), owner, shared=True, has_begun=True)
        with contextlib.ExitStack() as stack:
            try:
                stack.enter_context(locked(directory / "log"))
            except StorageError as error:
                if error.errno != errno.EROFS:  # a failing disk is often mounted read-only
                    raise
            try:
                recovery.run()
            except LogDamagedError as error:  # the files of all nodes have the same names
                raise FormatError(
                    f"{directory}: {error}.  Leave out this directory; `ringleader wal verify` "
                    "tells more"
                ) from error
        self.groups = {n: each.recovered() for n, each in recovery.groups.items() if each.log.last}

    def is_kin(self, other: _Survivor) -> bool:
        """Whether both have one history, as far as their identities tell."""
        mine, theirs = (set(each.fields.get(identity.FOUNDERS, ())) for each in (self, other))
        shares = any({self.name, other.name} <= set(names) for names in self.cluster.sets)
        return (
            self.cluster == other.cluster
            and self.fields.get(identity.RESTORED) == other.fields.get(identity.RESTORED)
            and not (shares and mine and theirs and mine.isdisjoint(theirs))
        )


def salvage(
    directories: Sequence[Path],
    writer: Writer,
    report: Report,
    *,
    with_locks: bool,
    older: Backup | None,
    allow_empty: bool,
) -> str:
    """Write all groups, and return the cluster's name.

    A group without any replica here comes from `older`, or else is empty if that is allowed.

    Raises:
        RingleaderError, OSError: a directory is in use, damaged or foreign, or a group is missing.
    """
    survivors: list[_Survivor] = []
    for directory in directories:
        report("reading logs", len(survivors), len(directories))
        new = _Survivor(directory)
        for other in survivors:
            if new.name == other.name or not new.is_kin(other):
                raise IdentityError(f"{other.directory}, {directory}: not two nodes of one cluster")
        survivors.append(new)
    cluster = survivors[0].cluster
    if older is not None:
        if (older.manifest.cluster, older.manifest.shards) != (cluster.cluster, cluster.shards):
            raise SettingError(f"{older.path}: is a backup of another cluster")
        older.verify(report)
    sets = dict(enumerate(cluster.sets))
    for each in survivors:
        if with_locks and identity.CELL in each.fields:
            sets[CELL_GROUP] = each.fields[identity.CELL]
    held = set(older.parts if older else ()).union(*(each.groups for each in survivors))
    if (lost := sorted(sets.keys() - held)) and not allow_empty:
        which = "; ".join(f"{name_of(group)} ({', '.join(sets[group])})" for group in lost)
        raise SettingError(
            f"no directory holds {which}: add one of those nodes, take the data from an older "
            "backup with --fill-from, or give it up with --allow-empty"
        )
    for done, (group, names) in enumerate(sets.items()):
        report("copying", done, len(sets))
        holders = [each for each in survivors if group in each.groups]
        if 2 * sum(group not in each.refetch.shards for each in holders) <= len(names):
            writer.doubtful.append(group)
        writer.begin()
        if not holders and older is not None and (part := older.parts.get(group)):
            for piece in pieces(older.sources[group]):
                writer.add(piece)
            writer.end(group, "(older backup)", part.index, part.count)
            continue
        machine, replicas = machine_of(group), [each.groups[group] for each in holders]
        index = replay(machine, replicas, cluster.consensus) if replicas else 0
        with contextlib.closing(machine.cut()) as cut:
            for piece in iter(cut.read, b""):
                writer.add(piece)
        writer.end(group, ",".join(each.name for each in holders) or "(lost)", index, machine.count)
        del machine
    return cluster.cluster


def replay(machine: Any, replicas: Sequence[Recovered], consensus: str) -> int:
    """Bring a new machine to the newest state that these replicas hold.  Returns its index."""
    if consensus == "raft":  # the log that would win an election
        best = max(replicas, key=lambda each: (each.log.last_term, each.log.last))
        last = best.log.last
    else:
        best = max(replicas, key=_committed)
        last = _committed(best)
    if best.snapshot is not None:
        machine.restore(best.snapshot.source)
    for index in range(best.snapshot.index + 1 if best.snapshot else 1, last + 1):
        machine.apply(best.log.entries(index, index + 1))
    for entry in _accepted(replicas, last + 1) if consensus != "raft" else ():
        machine.apply(entry)
        last += 1
    return last


def _committed(replica: Recovered) -> int:
    return max(replica.hard_state.commit, replica.snapshot.index if replica.snapshot else 0)


def _accepted(replicas: Sequence[Recovered], index: int) -> Iterator[Entries]:
    """Paxos: from this index on, the value with the highest ballot, up to the first gap."""
    logs = [each.log for each in replicas]
    for block in (block for each in replicas for block in each.aside):
        logs.append(Log(block.first - 1, min(1, block.first - 1)))
        logs[-1].append_block(block)
    while votes := {log.term(index): log for log in logs if log.base < index <= log.last}:
        yield votes[max(votes)].entries(index, index + 1)
        index += 1
