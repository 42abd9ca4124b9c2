"""Computes the goal of each consensus group: the nodes that should hold its replicas.

Goals are computed when an admin request is made, and are stored in the cluster map. So the moves
are those that a dry run has shown, and a new coordinator continues with the same ones. `move_order`
turns goals into moves.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from msgspec.structs import replace

from ringleader.limits import CELL_GROUP
from ringleader.runtime.base.scheduler import Steps, yield_point
from ringleader.runtime.membership.map.cluster_map import (
    MAP_GROUP,
    ClusterMap,
    GroupDescriptor,
    NodeDescriptor,
)
from ringleader.runtime.membership.planner import spread
from ringleader.runtime.membership.planner.balance import ordered, placed
from ringleader.runtime.membership.planner.capacity import (
    Capacity,
    current_usage,
    projected_usage,
)

#: A node that has been down for this long gets no more replicas, if another node can take them.
TARGET_TIMEOUT_MS: Final = 60_000
#: The most voters of the map group, and of the lock service unless the policy sets their number.
SERVICE_REPLICAS: Final = 5

#: By group number, the nodes that should hold the group's replicas, preferred leaders first.
Goals = dict[int, tuple[str, ...]]


@dataclass(frozen=True, slots=True)
class Observations:
    """The state of the nodes that the planning of replica moves needs beside the cluster map.

    Attributes:
        now_ms: the wall-clock time.
        down: for each node that does not answer, the milliseconds since it last did.
        sizes: the bytes that a copy of each group takes.
        misplaced: the nodes that are up, but have not restarted since they got another address.
        patience_ms: the lowest `limits.patience_ms` of any node, or 0 if it is unknown.
        damaged_groups: the groups of which some node has lost its replica.
        capacity: the memory and disk space of the nodes.
        deleting_ms: for each leaving node, the milliseconds since it last deleted a former replica,
            or got another one to delete.
        can_split: whether the service that owns the shards can split them.
        round_trips: the expected round trips between datacenters, in ms.
    """

    now_ms: int = 0
    down: Mapping[str, float] = field(default_factory=dict)
    sizes: Mapping[int, int] = field(default_factory=dict)
    misplaced: Collection[str] = ()
    patience_ms: int = 0
    damaged_groups: Collection[int] = ()
    capacity: Capacity = field(default_factory=Capacity)
    deleting_ms: Mapping[str, float] = field(default_factory=dict)
    can_split: bool = True
    round_trips: Mapping[frozenset[str], float] = field(default_factory=dict)

    def has_majority(self, nodes: Collection[str]) -> bool:
        """Return whether more than half of these nodes are up."""
        return 2 * sum(name not in self.down for name in nodes) > len(nodes)

    def unavailable_targets(self) -> set[str]:
        """Return the nodes that are down for so long that no replica move should await them."""
        return {name for name, ms in self.down.items() if ms >= TARGET_TIMEOUT_MS}


def due_for_repair(map: ClusterMap, observed: Observations) -> set[str]:
    """Return the nodes that have been down for so long that their replicas are rebuilt elsewhere.

    The policy's `repair_after_s` sets that time. A drained node is never due.
    """
    return {
        name
        for name, node in map.nodes.items()
        if 0 < 1000 * map.policy.repair_after_s <= observed.down.get(name, 0)
        and not node.drained_until_ms
    }


def has_quorum(map: ClusterMap, nodes: Collection[str], observed: Observations) -> bool:
    """Return whether a consensus group with replicas on these nodes can commit entries now.

    In a group of two, a node that was removed with `--gone` does not count.
    """
    left = [name for name in nodes if not map.nodes[name].is_gone]
    return observed.has_majority(left if len(nodes) == 2 else nodes)


def eligible_nodes(map: ClusterMap, but: Collection[str] = ()) -> list[NodeDescriptor]:
    """Return the nodes that may hold replicas, sorted by name, except for those named in `but`.

    A node is eligible if it has a positive weight and is not leaving the cluster.
    """
    nodes = (map.nodes[name] for name in sorted(map.nodes) if name not in but)
    return [node for node in nodes if node.weight and not node.leaving]


def shortage(
    replicas: int | Mapping[str, int], nodes: Sequence[NodeDescriptor]
) -> dict[str | None, int]:
    """Return how many more nodes are needed to hold `replicas` replicas of a shard.

    The result is by datacenter, and is empty if there are enough nodes. Its key is None if
    `replicas` is a plain number, for which any datacenter will do.
    """
    if isinstance(replicas, int):
        return {None: replicas - len(nodes)} if replicas > len(nodes) else {}
    return dict((Counter(replicas) - Counter(node.dc for node in nodes)).items())


def nodes_after_move(group: GroupDescriptor) -> tuple[str, ...]:
    """Return the nodes that will hold a group once its current replica move, if any, has ended."""
    move = group.move
    if move is None or move.undo:
        return group.nodes
    return with_swap(
        group.nodes, *(each.node if each else "" for each in (move.source, move.target))
    )


def planned_nodes(group: GroupDescriptor) -> tuple[str, ...]:
    """Return the nodes that will hold a group's replicas once all its planned moves are done."""
    return group.goal or nodes_after_move(group)


def with_swap(nodes: Sequence[str], source: str, target: str) -> tuple[str, ...]:
    """Return `nodes` with `target` in place of `source`.

    Either may be "", to add or drop a node.
    """
    swapped = [target if name == source else name for name in (*nodes, "")]
    return tuple([name for name in swapped if name])


def balanced_goals(map: ClusterMap, observed: Observations) -> Steps[Goals]:
    """Choose the nodes of every group so that each node gets its share of replicas and leaders.

    The cluster must have enough eligible nodes for its policy, which `shortage` tells.
    """
    shards, policy = map.slot_shards, map.policy
    held = [nodes_after_move(shard) for shard in shards]
    yield None
    nodes = eligible_nodes(map)
    for name in sorted(
        due_for_repair(map, observed) | observed.unavailable_targets().difference(*held)
    ):
        others = [node for node in nodes if node.name != name]
        nodes = nodes if shortage(policy.replicas, others) else others
    # Goals that are still balanced stay. Otherwise a repeated request would restart the work.
    planned = [shard.goal or names for shard, names in zip(shards, held, strict=True)]
    sets = yield from placed(nodes, planned, policy.replicas)
    if sets != planned != held:
        sets = yield from placed(nodes, held, policy.replicas)
    sets = yield from ordered(map.nodes, sets, policy.leaders)
    goals = {shard.number: names for shard, names in zip(shards, sets, strict=True)}
    for group in service_groups(map):
        goals[group.number] = service_goal(map, group, observed)
    return (yield from with_replacements(map, goals, observed))


def leader_balanced_goals(map: ClusterMap) -> Steps[Goals]:
    """Reorder the planned nodes of each shard so that leaders are balanced. No replica moves."""
    shards = map.slot_shards
    sets = yield from ordered(map.nodes, [planned_nodes(it) for it in shards], map.policy.leaders)
    return {shard.number: names for shard, names in zip(shards, sets, strict=True)}


def planned_load(map: ClusterMap, but: int | None = None) -> spread.Load:
    """Count the planned replicas and leaders of all groups, except for the group `but`."""
    return spread.Load(planned_nodes(it) for it in map.groups.values() if it.number != but)


def database_goal(
    map: ClusterMap, group: GroupDescriptor, observed: Observations, load: spread.Load
) -> tuple[str, ...]:
    """Choose the nodes for a database, preferred leaders first."""
    replicas, leaders = map.replicas_of(group.number), map.leaders_of(group.number)
    held = planned_nodes(group)
    nodes = spread.chosen(
        eligible_nodes(map), replicas, leaders, load, held=held, avoided=observed.down
    )
    return spread.leader_first(nodes, leaders, load, held=held)


def service_groups(map: ClusterMap) -> list[GroupDescriptor]:
    """Return the groups that are not shards: the cluster map's, and the lock service's if any."""
    return [map.groups[number] for number in (MAP_GROUP, CELL_GROUP) if number in map.groups]


def service_candidates(
    map: ClusterMap, group: GroupDescriptor, observed: Observations
) -> tuple[list[NodeDescriptor], int]:
    """Return the nodes that can hold the cluster map's group or the lock service.

    The second result is how many of them should hold it.
    """
    nodes = eligible_nodes(
        map, (observed.unavailable_targets() | due_for_repair(map, observed)) - set(group.nodes)
    ) or eligible_nodes(map)
    if group.number == CELL_GROUP and map.policy.cell_replicas:
        return nodes, min(map.policy.cell_replicas, len(nodes))
    # Two nodes both get a replica: a single one could not be fetched after a lost disk.
    return nodes, 2 if len(nodes) == 2 else min(SERVICE_REPLICAS, (len(nodes) - 1) | 1)


def service_goal(
    map: ClusterMap, group: GroupDescriptor, observed: Observations
) -> tuple[str, ...]:
    """Choose the nodes for the cluster map's group or the lock service, preferred leaders first.

    These groups move only to spread better over datacenters and zones, never to balance the load,
    because ZooKeeper clients have a fixed list of hosts.
    """
    candidates, count = service_candidates(map, group, observed)
    up = [node for node in candidates if node.name not in observed.down]
    if count < len(group.replicas) and count <= len(up):
        candidates = up
    planned = planned_nodes(group)
    order = {node.name: [*planned, *group.nodes, node.name].index(node.name) for node in candidates}
    candidates.sort(
        key=lambda n: (n.name not in planned, n.name in observed.down, order[n.name], -n.weight)
    )
    dcs: Counter[str] = Counter()
    zones: Counter[tuple[str, str]] = Counter()
    rank = {}
    for _ in range(count):
        least = dict(
            sorted(((node.dc, zones[node.dc, node.zone]) for node in candidates), reverse=True)
        )
        spread = (node for node in candidates if zones[node.dc, node.zone] == least[node.dc])
        best = min(spread, key=lambda node: dcs[node.dc])
        candidates.remove(best)
        dcs[best.dc] += 1
        zones[best.dc, best.zone] += 1
        rank[best.name] = [*map.policy.leaders, best.dc].index(best.dc), order[best.name]
    return tuple(sorted(rank, key=rank.__getitem__))


def with_replacements(map: ClusterMap, goals: Goals, observed: Observations) -> Steps[Goals]:
    """Return each group's planned nodes, with leaving and long-dead nodes replaced by others.

    A node is replaced only where the policy allows, and nodes with enough memory and disk space are
    preferred. If a group has a voter on such a node that is down, a target without room is also
    replaced, provided that another node has room. Nothing else moves.
    """
    leaving = map.leaving
    out, absent = leaving | due_for_repair(map, observed), observed.unavailable_targets()
    if not out and not absent:
        return goals
    load = Counter([name for number in goals if number < MAP_GROUP for name in goals[number]])
    nodes, found = eligible_nodes(map), dict(goals)
    planned = yield from projected_usage(observed.capacity, goals.items())
    held, dead = (yield from current_usage(observed.capacity, map)), out.intersection(observed.down)
    for at, (number, names) in enumerate(goals.items()):
        group = map.groups[number]
        by_dc = not isinstance(map.replicas_of(number), int)
        is_short = not group.move and not dead.isdisjoint(group.nodes)
        for name in names:
            is_target = name not in group.nodes
            must_go = name in out or (is_target and name in absent)
            if not must_go and not (is_target and is_short and held.obstacle(number, name)):
                continue
            if name not in leaving and not observed.has_majority(group.nodes):
                continue  # without a majority, the group must wait for this node to return
            candidates = [
                node
                for node in nodes
                if node.name not in found[number]
                and (name in leaving or node.name not in observed.down)
                and (not by_dc or node.dc == map.nodes[name].dc)
            ]
            fitting = [
                node
                for node in candidates
                if node.name not in observed.down
                and not planned.obstacle(number, node.name)
                and (must_go or not held.obstacle(number, node.name))
            ]
            if fitting or (candidates and must_go):
                rest = [map.nodes[other] for other in found[number] if other != name]
                replacement = _best_replacement(
                    fitting or candidates, rest, group.nodes, load, observed
                )
                planned.add(number, replacement)
                found[number] = with_swap(found[number], name, replacement)
                load[replacement] += number < MAP_GROUP
        yield from yield_point(at)
    return found


def _best_replacement(
    candidates: Iterable[NodeDescriptor],
    rest: Sequence[NodeDescriptor],
    has: Sequence[str],
    load: Counter[str],
    observed: Observations,
) -> str:
    """Choose the node that takes over a group's replica from a leaving or dead node.

    The best one is up, spreads the group best, and has the least load for its weight.

    Args:
        candidates: the nodes to choose from.
        rest: the group's other planned nodes.
        has: the group's current nodes, which are preferred because they need no copy.
        load: the number of replicas of shards that each node is planned to hold.
    """
    dcs, zones = [node.dc for node in rest], [(node.dc, node.zone) for node in rest]
    return min(
        candidates,
        key=lambda node: (
            node.name in observed.down,
            dcs.count(node.dc),
            zones.count((node.dc, node.zone)),
            node.name not in has,
            (load[node.name] + 1) / node.weight,
        ),
    ).name


def with_goal(group: GroupDescriptor, goal: tuple[str, ...], job: int) -> GroupDescriptor:
    """Return a group with new planned nodes (its goal), and the id of the admin job that set them.

    An empty goal drops the plan. A move in progress that does not lead to the goal is marked to be
    undone. If only the order of the nodes differs, the goal is reached at once.
    """
    move = group.move
    if move and move.target and move.target.node not in (goal or group.nodes):
        move = replace(move, undo=True)
    replicas = group.replicas
    if not move and set(goal) == set(group.nodes):
        replicas, goal = tuple(sorted(replicas, key=lambda each: goal.index(each.node))), ()
    job = job if goal or move else 0
    return replace(group, replicas=replicas, goal=goal, job=job, move=move)
