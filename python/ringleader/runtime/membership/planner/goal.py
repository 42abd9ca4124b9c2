"""Where each group should be, and the moves that lead there.

Goals are computed when a wish is made, and stored in the map.  So the moves are those that a dry
run has shown, and a new coordinator goes on with the same ones.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from msgspec.structs import replace

from ringleader.limits import CELL_GROUP
from ringleader.runtime.base.scheduler import Steps
from ringleader.runtime.membership.map.cluster_map import (
    MAP_GROUP,
    ClusterMap,
    GroupDescriptor,
    NodeDescriptor,
)
from ringleader.runtime.membership.planner.balance import finish as finish
from ringleader.runtime.membership.planner.balance import ordered, placed, yield_point
from ringleader.runtime.membership.planner.capacity import (
    Capacity,
    current_usage,
    projected_usage,
)

#: A node that is gone for this long gets no more replicas, if another can take them.
TARGET_TIMEOUT_MS: Final = 60_000
#: Voters of the map group, and of the cell unless the policy says otherwise.
SERVICE_REPLICAS: Final = 5

#: The nodes that should hold each group, preferred leaders first.
Goals = dict[int, tuple[str, ...]]


@dataclass(frozen=True, slots=True)
class Observations:
    """What the coordinator knows beside the map.

    Attributes:
        down: for each node that does not answer, the ms since it last did.
        sizes: the bytes that a copy of each group takes.
        misplaced, patience_ms: see `Census`.
        hurt: the groups of which a node has lost its replica.
        capacity: the memory and disk space of the nodes.
        owing: for each leaving node, the ms since it last got or deleted a former replica.
    """

    now_ms: int = 0
    down: Mapping[str, float] = field(default_factory=dict)
    sizes: Mapping[int, int] = field(default_factory=dict)
    misplaced: Collection[str] = ()
    patience_ms: int = 0
    damaged_groups: Collection[int] = ()
    capacity: Capacity = field(default_factory=Capacity)
    deleting_ms: Mapping[str, float] = field(default_factory=dict)

    def has_majority(self, nodes: Collection[str]) -> bool:
        """Whether most of these nodes are up."""
        return 2 * sum(name not in self.down for name in nodes) > len(nodes)

    def unavailable_targets(self) -> set[str]:
        """The nodes that are not worth waiting for as targets."""
        return {name for name, ms in self.down.items() if ms >= TARGET_TIMEOUT_MS}


def due_for_repair(map: ClusterMap, observed: Observations) -> set[str]:
    """The nodes whose replicas are due for repair."""
    return {
        name
        for name, node in map.nodes.items()
        if 0 < 1000 * map.policy.repair_after_s <= observed.down.get(name, 0)
        and not node.drained_until_ms
    }


def has_quorum(map: ClusterMap, nodes: Collection[str], observed: Observations) -> bool:
    """Whether a group on these nodes has a quorum.  Of two, one may be gone for good."""
    left = [name for name in nodes if not map.nodes[name].is_gone]
    return observed.has_majority(left if len(nodes) == 2 else nodes)


def eligible_nodes(map: ClusterMap, but: Collection[str] = ()) -> list[NodeDescriptor]:
    """The nodes that may hold replicas, by name."""
    nodes = (map.nodes[name] for name in sorted(map.nodes) if name not in but)
    return [node for node in nodes if node.weight and not node.leaving]


def shortage(
    replicas: int | Mapping[str, int], nodes: Sequence[NodeDescriptor]
) -> dict[str | None, int]:
    """How many nodes are missing for these replicas, by datacenter; None: in any."""
    if isinstance(replicas, int):
        return {None: replicas - len(nodes)} if replicas > len(nodes) else {}
    return dict((Counter(replicas) - Counter(node.dc for node in nodes)).items())


def nodes_after_move(group: GroupDescriptor) -> tuple[str, ...]:
    """A group's nodes after the move under way."""
    move = group.move
    if move is None or move.undo:
        return group.nodes
    return with_swap(
        group.nodes, *(each.node if each else "" for each in (move.source, move.target))
    )


def planned_nodes(group: GroupDescriptor) -> tuple[str, ...]:
    """A group's nodes after all that is planned."""
    return group.goal or nodes_after_move(group)


def with_swap(nodes: Sequence[str], source: str, target: str) -> tuple[str, ...]:
    swapped = [target if name == source else name for name in (*nodes, "")]
    return tuple([name for name in swapped if name])


def balanced_goals(map: ClusterMap, observed: Observations) -> Steps[Goals]:
    """The goals that give every node its share.  There must be no `shortage` of `holders`."""
    shards, policy = map.shards, map.policy
    held = [nodes_after_move(shard) for shard in shards]
    yield
    nodes = eligible_nodes(map)
    for name in sorted(
        due_for_repair(map, observed) | observed.unavailable_targets().difference(*held)
    ):
        others = [node for node in nodes if node.name != name]
        nodes = nodes if shortage(policy.replicas, others) else others
    # Goals that are still good stay, or a repeated wish would begin the work anew.
    planned = [shard.goal or names for shard, names in zip(shards, held, strict=True)]
    sets = yield from placed(nodes, planned, policy.replicas)
    if sets != planned != held:
        sets = yield from placed(nodes, held, policy.replicas)
    goals = dict(enumerate((yield from ordered(map.nodes, sets, policy.leaders))))
    for group in service_groups(map):
        goals[group.number] = service_goal(map, group, observed)
    return (yield from with_replacements(map, goals, observed))


def leader_balanced_goals(map: ClusterMap) -> Steps[Goals]:
    """The goals of the shards that balance their leads, and copy nothing."""
    sets = [planned_nodes(shard) for shard in map.shards]
    return dict(enumerate((yield from ordered(map.nodes, sets, map.policy.leaders))))


def service_groups(map: ClusterMap) -> list[GroupDescriptor]:
    """The groups that are no shards."""
    return [map.groups[number] for number in (MAP_GROUP, CELL_GROUP) if number in map.groups]


def service_candidates(
    map: ClusterMap, group: GroupDescriptor, observed: Observations
) -> tuple[list[NodeDescriptor], int]:
    """The nodes that can hold the map group or the cell, and how many of them should."""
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
    """The goal of the map group or the cell.  They move to be spread better, never for balance:
    ZooKeeper clients have a fixed list of hosts."""
    room, count = service_candidates(map, group, observed)
    up = [node for node in room if node.name not in observed.down]
    if count < len(group.replicas) and count <= len(up):
        room = up
    planned = planned_nodes(group)
    order = {node.name: [*planned, *group.nodes, node.name].index(node.name) for node in room}
    room.sort(
        key=lambda n: (n.name not in planned, n.name in observed.down, order[n.name], -n.weight)
    )
    dcs: Counter[str] = Counter()
    zones: Counter[tuple[str, str]] = Counter()
    rank = {}
    for _ in range(count):
        least = dict(sorted(((node.dc, zones[node.dc, node.zone]) for node in room), reverse=True))
        spread = (node for node in room if zones[node.dc, node.zone] == least[node.dc])
        best = min(spread, key=lambda node: dcs[node.dc])
        room.remove(best)
        dcs[best.dc] += 1
        zones[best.dc, best.zone] += 1
        rank[best.name] = [*map.policy.leaders, best.dc].index(best.dc), order[best.name]
    return tuple(sorted(rank, key=rank.__getitem__))


def with_replacements(map: ClusterMap, goals: Goals, observed: Observations) -> Steps[Goals]:
    """The goals of all groups, with stand-ins for leaving nodes, lost nodes and absent targets,
    where the policy allows.  Nodes with enough memory and disk come first.  A group that has lost a
    voter also gets a stand-in for a target without room, if one has room.  Nothing else moves."""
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
        by_dc = number < MAP_GROUP and not isinstance(map.policy.replicas, int)
        is_short = not group.move and not dead.isdisjoint(group.nodes)
        for name in names:
            is_target = name not in group.nodes
            must_go = name in out or (is_target and name in absent)
            if not must_go and not (is_target and is_short and held.obstacle(number, name)):
                continue
            if name not in leaving and not observed.has_majority(group.nodes):
                continue  # it cannot move, and can only hope for this node
            room = [
                node
                for node in nodes
                if node.name not in found[number]
                and (name in leaving or node.name not in observed.down)
                and (not by_dc or node.dc == map.nodes[name].dc)
            ]
            able = [
                node
                for node in room
                if node.name not in observed.down
                and not planned.obstacle(number, node.name)
                and (must_go or not held.obstacle(number, node.name))
            ]
            if able or (room and must_go):
                rest = [map.nodes[other] for other in found[number] if other != name]
                receiver = _best_replacement(able or room, rest, group.nodes, load, observed)
                planned.add(number, receiver)
                found[number] = with_swap(found[number], name, receiver)
                load[receiver] += number < MAP_GROUP
        yield from yield_point(at)
    return found


def _best_replacement(
    room: Iterable[NodeDescriptor],
    rest: Sequence[NodeDescriptor],
    has: Sequence[str],
    load: Counter[str],
    observed: Observations,
) -> str:
    dcs, zones = [node.dc for node in rest], [(node.dc, node.zone) for node in rest]
    return min(
        room,
        key=lambda node: (
            node.name in observed.down,
            dcs.count(node.dc),
            zones.count((node.dc, node.zone)),
            node.name not in has,
            (load[node.name] + 1) / node.weight,
        ),
    ).name


def with_goal(group: GroupDescriptor, goal: tuple[str, ...], job: int) -> GroupDescriptor:
    """A group with this goal; (): with none.  A move that does not lead there is taken back.  If
    only the order of the nodes differs, the goal is reached at once."""
    move = group.move
    if move and move.target and move.target.node not in (goal or group.nodes):
        move = replace(move, undo=True)
    replicas = group.replicas
    if not move and set(goal) == set(group.nodes):
        replicas, goal = tuple(sorted(replicas, key=lambda each: goal.index(each.node))), ()
    job = job if goal or move else 0
    return replace(group, replicas=replicas, goal=goal, job=job, move=move)
