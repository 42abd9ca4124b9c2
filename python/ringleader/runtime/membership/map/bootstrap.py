"""The first map of a cluster, made from its cluster file.  No data is converted or moved."""

from __future__ import annotations

from collections.abc import Mapping

from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.datadir.identity import Identity
from ringleader.runtime.datadir.level import MAPPED
from ringleader.runtime.membership.map.cluster_map import (
    MAP_GROUP,
    ClusterMap,
    GroupDescriptor,
    MapHeader,
    NodeDescriptor,
    Policy,
    ReplicaDescriptor,
)
from ringleader.runtime.membership.map.effective import ADDRESS, PLACE


def initial_members(born: Identity) -> tuple[str, ...]:
    """The first voters of the map group: the nodes of shard 0, then those of the next shards.

    Every node and every release must find the same.  So only the identity counts, and this rule
    never changes.
    """
    names = tuple(dict.fromkeys(name for names in born.sets for name in names))
    return names if len(names) == 2 else names[: min(5, (len(names) - 1) | 1)]


def initial_map(
    config: ClusterConfig, disks: Mapping[str, bytes], admin_key: bytes, level: int = MAPPED
) -> ClusterMap:
    """What one node offers as the first map.  A `requests.Describe` adds the lock service."""
    born = config.identity()
    groups = [
        GroupDescriptor(
            it.number, tuple(map(ReplicaDescriptor, it.replicas)), it.slots.start, it.slots.stop
        )
        for it in config.layout.shards
    ]
    groups.append(GroupDescriptor(MAP_GROUP, tuple(map(ReplicaDescriptor, initial_members(born)))))
    nodes = [
        NodeDescriptor(
            node.name,
            disk=disks.get(node.name, b"").hex(),
            knows=level,
            file_fields=("name", *ADDRESS),
            **{key: getattr(node, key) for key in ADDRESS + PLACE},
        )
        for node in config.nodes
    ]
    replicas = config.replicas if isinstance(config.replicas, int) else dict(config.replicas)
    head = MapHeader(config.name, born.cluster_id, config.consensus, level, admin_key)
    return (
        ClusterMap(head, 0, Policy(replicas, config.leaders))
        .with_nodes(*nodes)
        .with_groups(*groups)
    )
