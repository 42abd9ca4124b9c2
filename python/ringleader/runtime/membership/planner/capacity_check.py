"""Checks a plan against the memory and disk space of the nodes that it sends data to."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from ringleader.runtime.base.scheduler import Steps
from ringleader.runtime.config.tables import listed
from ringleader.runtime.membership.map.cluster_map import ClusterMap
from ringleader.runtime.membership.planner import goal
from ringleader.runtime.membership.planner.capacity import (
    Capacity,
    ProjectedUsage,
    megabytes,
    projected_usage,
)
from ringleader.runtime.membership.planner.validate import AdminRequestRefused

#: A node that gets less data than this is not mentioned, unless it has no room for it.
NOTED_BYTES_MIN: Final = 10**6
#: A refusal gives the figures of this many nodes.
NODES_SHOWN: Final = 3
_MEMORY_ADVICE: Final = "raise that limit and restart the node, delete keys"
_DISK_ADVICE: Final = "free or add disk space"


def check_plan(
    old: ClusterMap, new: ClusterMap, capacity: Capacity, *, may_refuse: bool
) -> Steps[list[str]]:
    """Return the notes for a plan that leads from the goals of `old` to those of `new`.

    Only nodes that get more than before are checked, so a full node never prevents a plan that
    relieves it.

    Raises:
        Refused: a node has no room, and `may_refuse` is set.  Otherwise, its moves will wait.
    """
    if not capacity.sizes or (new.groups is old.groups and new.policy is old.policy):
        return []
    before = yield from _planned_load(old, capacity)
    if new.policy.shards > old.policy.shards:
        if lacks := [
            lack for name in sorted(+before.disk) if (lack := before.split_shortage(name))
        ]:
            raise AdminRequestRefused(f"no room to split: {_joined(lacks)}.  First {_DISK_ADVICE}")
        return []
    load = yield from _planned_load(new, capacity)
    growing = sorted({*(load.disk - before.disk), *(load.memory - before.memory)})
    notes = []
    for lack_of, advice in (
        (load.memory_shortage, _MEMORY_ADVICE),
        (load.disk_shortage, _DISK_ADVICE),
    ):
        if lacks := [lack for name in growing if (lack := lack_of(name))]:
            words = f"{_joined(lacks)}.  First {advice}, or add a node to share the data"
            if may_refuse:
                raise AdminRequestRefused(f"no room for this plan: {words}")
            notes.append(f"some moves will wait for room: {words}")
    noted = [name for name in growing if load.disk[name] - before.disk[name] >= NOTED_BYTES_MIN]
    return notes or list(_warnings(old, load, noted))


def _planned_load(map: ClusterMap, capacity: Capacity) -> Steps[ProjectedUsage]:
    return projected_usage(
        capacity, ((n, goal.planned_nodes(group)) for n, group in map.groups.items())
    )


def _joined(lacks: list[str]) -> str:
    others = len(lacks) - NODES_SHOWN
    return "; ".join([*lacks[:NODES_SHOWN], *[f"and so on for {others} more"] * (others > 0)])


def _warnings(old: ClusterMap, load: ProjectedUsage, names: list[str]) -> Iterator[str]:
    states = load.capacity.states
    limit = min(filter(None, (state.memory_bytes_max for state in states.values())), default=0)
    for name in names:
        if name in states:
            if words := load.warning(name):
                yield words
        elif name not in old.nodes:
            yield (
                f"{name} will hold {megabytes(load.memory[name])} in memory and "
                f"{megabytes(load.disk[name])} on disk: moves wait while it has no room for them"
            )
            if 0 < limit <= load.memory[name]:
                yield (
                    f"{name} inherits a limits.memory_bytes_max of {megabytes(limit)}: join with "
                    "--no-serve, and raise it in its node.toml"
                )
    if unknown := [name for name in names if name in old.nodes and name not in states]:
        yield f"the memory and disk space of {listed(unknown)} are unknown: check them yourself"
