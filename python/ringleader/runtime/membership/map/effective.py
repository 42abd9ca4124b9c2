"""The settings that a node runs with: its own, with the nodes and groups of the cluster map.

The map says which nodes there are, and what they hold.  The addresses of the founders follow the
cluster file, so that a whole cluster can move to other addresses.  An address that was changed by
`ringleader cluster set` or `ringleader readdress` follows the map from then on.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from functools import lru_cache
from pathlib import Path
from types import MappingProxyType
from typing import Final

from ringleader.errors import IdentityError
from ringleader.limits import CELL_GROUP, SHARDS_MAX
from ringleader.runtime.config.cluster import (
    LOCKS_PORT,
    ClusterConfig,
    Locks,
    MapPlacement,
    NodeConfig,
)
from ringleader.runtime.config.layout import Layout, ShardLayout
from ringleader.runtime.datadir import addresses, identity
from ringleader.runtime.datadir.identity import Identity
from ringleader.runtime.membership.map import map_file
from ringleader.runtime.membership.map.cluster_map import (
    PORTS,
    ClusterMap,
    GroupDescriptor,
    NodeDescriptor,
    total_replicas,
)
from ringleader.runtime.membership.map.relocation import overridden

ADDRESS: Final = ("host", *PORTS)
PLACE: Final = ("dc", "zone", "weight")


def effective(
    config: ClusterConfig,
    map: ClusterMap,
    born: Identity | None = None,
    cell: ShardLayout | None = None,
) -> ClusterConfig:
    """See the module's docstring.

    Args:
        born: the identity that the cluster began with; default: that of `config`.
        cell: a lock service that has begun, and may not be in the map yet.
    """
    written = {node.name: node for node in config.nodes}
    shards = tuple([layout_of(group) for group in map.shards])
    if CELL_GROUP in map.groups:
        cell = layout_of(map.groups[CELL_GROUP])
    return replace(
        config,
        nodes=tuple(_node(it, written.get(it.name), config.is_local) for it in map.nodes.values()),
        shards=len(shards),
        replicas=map.policy.replicas,
        leaders=map.policy.leaders,
        locks=config.locks or (Locks() if cell else None),
        epoch=map.epoch,
        moved=map.policy.moved,
        mapped=MapPlacement(Layout.of_shards(shards), cell, born or config.identity()),
    )


def layout_of(group: GroupDescriptor) -> ShardLayout:
    """A group of the map, as the rest of the node sees it."""
    return _spec(group.number, group.slots, group.nodes, group.generation)


@lru_cache(maxsize=2 * SHARDS_MAX)  # few groups differ from one map to the next
def _spec(number: int, slots: range, nodes: tuple[str, ...], generation: int) -> ShardLayout:
    priorities = {name: len(nodes) - at for at, name in enumerate(nodes)}
    return ShardLayout(number, slots, nodes, MappingProxyType(priorities), generation)


def _node(node: NodeDescriptor, written: NodeConfig | None, is_local: bool) -> NodeConfig:
    file_fields = node.file_fields if written and not is_local else ()
    fields = {key: getattr(written if key in file_fields else node, key) for key in ADDRESS + PLACE}
    fields["locks_port"] = fields["locks_port"] or LOCKS_PORT
    return NodeConfig(node.name, bind=written.bind if written else "", **fields)


def stored_map(directory: Path, *, refetch: bool = False) -> ClusterMap | None:
    """The map in a directory.  With `refetch`, a damaged one counts as none.  Raises as `read`."""
    try:
        found = map_file.read(directory)
        has_identity = (directory / identity.FILE_NAME).exists()
        if not found and has_identity and identity.MAPPED in identity.read(directory):
            raise IdentityError(f"{directory / map_file.FILE_NAME}: missing; {map_file.REMEDY}")
    except IdentityError:
        if refetch:
            return None
        raise
    return found.map if found else None


def config_at_start(
    config: ClusterConfig, name: str, directory: Path, *, refetch: bool = False
) -> ClusterConfig:
    """The settings with which a node starts on this directory.  Nothing is written.

    Raises:
        IdentityError: the directory is damaged or another node's, or the node was removed.
    """
    map = stored_map(directory, refetch=refetch and not config.is_local)
    if map is None:
        return config
    born = identity.read_cluster(directory) if config.is_local else config.identity()
    born.claim(directory, name)
    fields = identity.read(directory)
    if not map.has(name, fields[identity.DISK]):
        raise IdentityError(
            f"{directory}: {name} was removed from {map.head.name}.  To use this machine again, "
            "empty the directory, and run `ringleader cluster add` on a node of the cluster"
        )
    has_cell = not config.is_local and identity.CELL in fields
    map = overridden(map, addresses.read(directory).overrides)
    return effective(config, map, born, config.cell if has_cell else None)


def differs_from_file(config: ClusterConfig, map: ClusterMap) -> bool:
    """Whether nodes or replicas have changed since this cluster file founded the cluster."""
    has_others = map.nodes.keys() != {node.name for node in config.nodes}
    has_moved = any(group.next_replica_id > 1 for group in map.groups.values())
    return not config.is_local and (has_others or has_moved)


def ignored_settings(config: ClusterConfig, map: ClusterMap) -> Iterator[str]:
    """What a cluster file says in vain, each with the command that does it."""
    if config.is_local:
        return
    say = "{}: the cluster map has {}; to change that, run `ringleader cluster {}`".format
    if config.leaders != map.policy.leaders:
        wish = ",".join(config.leaders) or '""'
        yield say("leaders", list(map.policy.leaders), f"set leaders {wish}")
    cell = map.groups.get(CELL_GROUP)
    if cell and not config.locks:
        yield "locks: the cluster has a lock service: add [locks], or it has default settings here"
    has_grown = total_replicas(map.policy.replicas) > 1 or differs_from_file(config, map)
    if total_replicas(config.replicas) == 1 and has_grown:
        yield (
            "replicas: start this node with `ringleader serve --dir` alone: by this file, it could "
            "take a missing disk for a new cluster"
        )
    if cell and config.locks and config.locks.replicas not in (0, len(cell.replicas)):
        wish = f"set lock-replicas {config.locks.replicas}"
        yield say("locks.replicas", len(cell.replicas), wish)
    written = {node.name: node for node in config.nodes}
    for name in sorted(written.keys() - map.nodes.keys() - map.removed.keys()):
        yield say("nodes", f"no {name}", f"add {name}")
    for name, node in map.nodes.items():
        if name not in written and node.file_fields:
            yield say("nodes", name, f"remove {name}")
        for key in ADDRESS + PLACE if name in written else ():
            value, mapped = getattr(written[name], key), getattr(node, key)
            if value != mapped and key not in node.file_fields:
                yield say(f"{key} of {name}", repr(mapped), f"set {name} {key}={value}")
