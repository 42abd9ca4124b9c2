"""A node's description of itself for its peers: the map at the end of its HELLO."""

from __future__ import annotations

from typing import Annotated

import msgspec
from msgspec import Meta

from ringleader.limits import CLUSTER_NODES_MAX, DISK_ID_BYTES, LEVEL_MAX

_Level = Annotated[int, Meta(ge=1, le=LEVEL_MAX)]


class About(msgspec.Struct, frozen=True, omit_defaults=True):
    """A map to which releases can add fields.

    Unknown fields are ignored.  Missing fields have their defaults, which describe a node of the
    first release: such a node sends no map.

    Attributes:
        level: the level in force at the sender (`runtime.datadir.level`).
        knows: the highest level that the sender knows.
        made_at: the highest level known to the release that made its directory.
        old: whether it knows that the cluster was created by a release without levels.
        no_room: whether its disk is nearly full, or has failed.
        disk: the id of its disk, or b"" (`runtime.datadir.disks`).
        part: its part in its shards; see `runtime.datadir.disks`.
        refetched: whether its directory was restored by --refetch.
        yours: the disk id that it recorded for the receiver's name, or b"".
        together: whether both nodes had empty directories at that time.
        founders: the ids of the disks with which it founded the cluster.
        cell: identifies the lock service's nodes in its file, or b""
        (`services.locks.hosting.membership`).
        has_cell: whether it has recorded these nodes.
        ahead_ms: how far its system's clock is ahead of the cluster's time, if it knows that
            (`runtime.base.clock`).
        restored: marks the restore that its cluster began with, or b"" (`node.backup.restore`).
            None: it waits to refetch, and takes the mark of the first peer that it meets.
        second_port: its port for cluster clients, or 0 (`services.store.redis.commands.cluster`).
        map: the label of its cluster map's admin key, or b"".  Two clusters that were founded from
            one file differ in it.
    """

    level: _Level = 1
    knows: _Level = 1
    made_at: _Level = 1
    old: bool = False
    disk: bytes = b""
    state: Annotated[str, Meta(max_length=32)] = msgspec.field(name="part", default="member")
    refetched: bool = False
    your_disk: bytes = msgspec.field(name="yours", default=b"")
    new_together: bool = msgspec.field(name="together", default=False)
    initial_disks: Annotated[tuple[bytes, ...], Meta(max_length=CLUSTER_NODES_MAX)] = msgspec.field(
        name="founders", default=()
    )
    cell: Annotated[bytes, Meta(max_length=16)] = b""
    has_cell: bool = False
    no_room: bool = False
    ahead_ms: int | None = None
    restored: Annotated[bytes, Meta(max_length=16)] | None = b""
    second_port: Annotated[int, Meta(ge=0, le=65_535)] = 0
    map: Annotated[bytes, Meta(max_length=16)] = b""

    def __post_init__(self) -> None:
        if self.level > self.knows:
            raise ValueError(f"level {self.level} in force, but the sender knows only {self.knows}")
        if {len(self.disk), len(self.your_disk), *map(len, self.initial_disks)} - {
            0,
            DISK_ID_BYTES,
        }:
            raise ValueError(f"a disk id must have {DISK_ID_BYTES} bytes")
