"""Builds a cluster's first map from its cluster file. No data is converted or moved."""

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


def initial_members(identity: Identity) -> tuple[str, ...]:
    """Return the nodes that are the first voters of the group that replicates the cluster map.

    Nodes are taken in order from shard 0, then from the next shards. Their number is the largest
    odd one up to five, except that two nodes both vote. Every node and every release must get the
    same result, so it depends only on the cluster's identity, and this rule must never change.
    """
    names = tuple(dict.fromkeys(name for names in identity.sets for name in names))
    return names if len(names) == 2 else names[: min(5, (len(names) - 1) | 1)]


def initial_map(
    config: ClusterConfig, disks: Mapping[str, bytes], admin_key: bytes, level: int = MAPPED
) -> ClusterMap:
    """Return the map that this node proposes as the cluster's first, built from the cluster file.

    The map has no lock service yet. A `Describe` request adds that later.

    Args:
        disks: the disk id of each node, as far as it is known.
        level: the cluster's feature level.
    """
    identity = config.identity()
    groups = [
        GroupDescriptor(
            it.number, tuple(map(ReplicaDescriptor, it.replicas)), it.slots.start, it.slots.stop
        )
        for it in config.layout.shards
    ]
    groups.append(
        GroupDescriptor(MAP_GROUP, tuple(map(ReplicaDescriptor, initial_members(identity))))
    )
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
    head = MapHeader(config.name, identity.cluster_id, config.consensus, level, admin_key)
    return (
        ClusterMap(head, 0, Policy(replicas, config.leaders))
        .with_nodes(*nodes)
        .with_groups(*groups)
    )
