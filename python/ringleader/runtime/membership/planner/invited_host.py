"""Tells what a plan can know of the machine of an invited node.

Replicas spread over machines, but a node names its host only when it joins. Until then, a plan
takes it for a further machine, unless the cluster can be reached from only one.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from ringleader.runtime.config.names import is_loopback
from ringleader.runtime.membership.map.cluster_map import (
    ClusterMap,
    GroupDescriptor,
    NodeDescriptor,
)
from ringleader.runtime.membership.planner import goal
from ringleader.runtime.membership.planner.goal import Observations


def known(map: ClusterMap) -> str:
    """Return the host of each new node if all nodes share a loopback address, and otherwise ""."""
    machine, *others = {node.machine for node in map.nodes.values()}
    return machine if not others and is_loopback(machine) else ""


def caveats(map: ClusterMap, invited: NodeDescriptor) -> Iterator[str]:
    """Yield a note if the host of an invited node is unknown, and other nodes share machines."""
    if not invited.host and len({node.machine for node in map.nodes.values()}) < len(map.nodes):
        yield (
            f"this plan takes {invited.name} for a further machine: beside another node, it may "
            "get other replicas"
        )


def decides_goal(
    map: ClusterMap, group: GroupDescriptor, invited: str, observed: Observations
) -> bool:
    """Return whether an unknown host decides where a reserved group goes.

    `map` has the invited node already, and `group` is as before the invitation.
    """
    node = map.nodes[invited]
    if node.host:
        return False
    goals = set()
    holders = (map.nodes[name] for name in goal.planned_nodes(group))
    for host in {"", *(it.host for it in holders if it.dc == node.dc)}:
        joined = map.with_nodes(replace(node, host=host))
        goals.add(frozenset(goal.service_goal(joined, group, observed)))
    return len(goals) > 1
