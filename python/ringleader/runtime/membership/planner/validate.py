"""The checks of a wish.  Each raises `Refused` with what is wrong, and what to do instead."""

from __future__ import annotations

from typing import Final

from ringleader import limits
from ringleader.errors import RingleaderError, nearest
from ringleader.limits import CELL_GROUP
from ringleader.runtime.config import names
from ringleader.runtime.config.tables import listed
from ringleader.runtime.membership.map.cluster_map import MAP_GROUP, Map, Node, is_disk_id, title
from ringleader.runtime.membership.planner import goal
from ringleader.runtime.membership.planner.balance import Sliced, breath, in_all
from ringleader.runtime.membership.planner.goal import Facts
from ringleader.runtime.membership.planner.requests import Describe, SetPolicy

PORTS: Final = ("port", "peer_port", "http_port", "locks_port", "second_port")
DAYS_MAX: Final = 365


class Refused(RingleaderError):
    """A wish is invalid, or could never end.  Nothing has changed."""


def within(what: str, value: float | None, low: int, high: int) -> None:
    """A number is in its range, if it is given."""
    if value is not None and not low <= value <= high:  # refuses NaN, too
        raise Refused(f"{what}: {value} is not between {low:,} and {high:,}")


def check_time(what: str, seconds: int | None) -> None:
    """A time is in its range, if it is given."""
    if seconds is not None and not 0 <= seconds <= DAYS_MAX * 86_400:
        raise Refused(f"{what}: use a time of up to {DAYS_MAX}d")


def known(map: Map, name: str) -> Node:
    """The node of this name."""
    if name in map.nodes:
        return map.nodes[name]
    if name in map.invitations:
        raise Refused(f"{name} is invited, but has not joined yet")
    # No guess: names differ by a digit, and the wrong one would be removed.
    what = f"{name} was removed" if name in map.removed else f"no node {name[:80]!r}"
    raise Refused(f"{what}: the nodes are {listed(sorted(map.nodes))}")


def check_place(node: Node) -> None:
    """A node's name, place and weight would be valid in a cluster file."""
    for what, value, pattern, rule in (
        ("name", node.name, names.NAME, names.NAME_RULE),
        ("dc", node.dc, names.DC, names.DC_RULE),
        ("zone", node.zone, names.NAME, names.NAME_RULE),
    ):
        if (value or what == "name") and not pattern.fullmatch(value):
            raise Refused(f"invalid {what} {value[:80]!r}: use {rule}")
    within("weight", node.weight, 0, names.WEIGHT_MAX)


def check_node(disk: str, knows: int) -> None:
    """What a node says of its disk and its release is valid."""
    if not is_disk_id(disk):
        digits = 2 * limits.DISK_ID_BYTES
        raise Refused(f"invalid disk id {disk[:80]!r}: it must be {digits} digits of 0-9 and a-f")
    within("the level that the node knows", knows, 1, limits.LEVEL_MAX)


def check_description(wish: Describe) -> None:
    """All fields of a node's description of itself are valid.  Its address may still be another
    node's, because nodes that trade addresses restart one after the other."""
    check_node(wish.disk, wish.knows)
    for key, value in wish.address.items():
        if key in PORTS and isinstance(value, int):
            within(key, value, 0, 65_535)
        elif key == "host" and isinstance(value, str):
            _check_host(value)
        else:
            raise Refused(f"invalid address: {key[:80]!r} cannot be {str(value)[:80]!r}")
    cell = wish.cell or ()
    if len(set(cell)) < len(cell):
        raise Refused("the lock service: a node is listed twice")
    within("the nodes of the lock service", len(cell), 0, limits.VOTERS_MAX)
    within("lock-replicas", wish.cell_replicas, 0, limits.VOTERS_MAX)


def _check_host(host: str) -> None:
    if not names.HOST.fullmatch(host) or not names.is_host(host):
        raise Refused(f"invalid host {host[:80]!r}: use a name or address, without a port")


def check_new_name(map: Map, name: str) -> None:
    """There is room for a node of this name."""
    if name in map.nodes:
        raise Refused(f"{name} is in the cluster already: choose another name")
    others = sorted({*map.nodes, *map.invitations} - {name})
    for other in others:
        if other.casefold() == name.casefold():
            raise Refused(f"{name} and {other} differ only in case: choose another name")
    if len(others) >= limits.CLUSTER_NODES_MAX:
        raise Refused(f"a cluster has at most {limits.CLUSTER_NODES_MAX} nodes, with those invited")


def check_address(map: Map, node: Node, but: str = "") -> None:
    """A node's addresses are valid, and nobody else's.  It may take those of the node `but`."""
    for kind in PORTS:
        within(kind, getattr(node, kind), 0, 65_535)
    if not node.host and not any(other.host for other in map.nodes.values()):
        return  # a simulated cluster
    _check_host(node.host)
    if node.host in ("0.0.0.0", "::"):
        raise Refused(f"nobody can reach the host {node.host}: it is an address for `bind`")
    taken: dict[int, str] = {}
    beside = [each for each in map.nodes.values() if each.name not in (node.name, but)]
    for each in (*beside, node):
        for kind in PORTS:
            port = getattr(each, kind)
            if each.host != node.host or (kind == "locks_port" and CELL_GROUP not in map.groups):
                continue
            if port and each is node and port in taken:
                raise Refused(f"{kind}: {node.host}:{port} is already {taken[port]}")
            taken[port] = f"{each.name}'s {kind}"


def check_way_back(map: Map, node: Node, facts: Facts) -> None:
    """A node's new address can be corrected.  Only its restart will show whether it works."""
    if node.name in facts.down or node.name in facts.misplaced:
        return
    check_restarted(facts)
    group = map.groups[MAP_GROUP]
    for voters in (group.nodes, goal.wanted(group)):
        if 2 * len(set(voters) - {node.name, *facts.down}) <= len(voters):
            way = "edit the cluster file" if "host" in node.filed else "replace it"
            raise Refused(
                f"the map has no majority without {node.name}, so a wrong address could not be "
                f"corrected: start or add nodes, or {way}"
            )


def check_restarted(facts: Facts) -> None:
    """No node has an untried address."""
    if facts.misplaced:
        raise Refused(f"first restart {listed(facts.misplaced)} at the new address, or set it back")


def check_policy(map: Map, wish: SetPolicy) -> None:
    """The values are valid."""
    by_dc = wish.replicas if isinstance(wish.replicas, dict) else {}
    leaders = wish.leaders or ()
    dcs = sorted({node.dc for node in map.nodes.values()})
    for dc in (*by_dc, *leaders):
        if dc not in dcs:
            raise Refused(f"no node is in datacenter {dc[:80]!r}{nearest(dc, dcs)}: add one first")
    if len(set(leaders)) < len(leaders):
        raise Refused("leaders: a datacenter is listed twice")
    for count in () if wish.replicas is None else (*by_dc.values(), in_all(wish.replicas)):
        within("replicas", count, 1, limits.VOTERS_MAX)
    if wish.cell_replicas and CELL_GROUP not in map.groups:
        raise Refused("lock-replicas: this cluster has no lock service")
    within("lock-replicas", wish.cell_replicas, 0, limits.VOTERS_MAX)
    if wish.rate is not None and not 100_000 <= wish.rate <= 10**12:
        raise Refused("rate: use 100kB/s to 1TB/s")
    within("moves", wish.moves, 1, 64)
    check_time("repair-after", wish.repair_after_s)
    if wish.moved not in (None, *(ways := ("auto", "always", "never"))):
        raise Refused(f"moved: use auto, always or never{nearest(wish.moved, ways)}")


def check_room(map: Map) -> None:
    """There are enough nodes for the policy."""
    nodes, policy = goal.holders(map), map.policy
    cell = policy.cell_replicas if CELL_GROUP in map.groups else 0
    for what, key, replicas in (
        ("each shard", "replicas", policy.replicas),
        (title(CELL_GROUP), "lock-replicas", cell),
    ):
        for dc, missing in goal.shortage(replicas, nodes).items():
            there = [node.name for node in nodes if dc in (None, node.dc)]
            count = len(there) + missing
            raise Refused(
                f"{what} needs {count} node{'s' * (count > 1)}{f' in {dc}' if dc else ''}, but "
                f"{f'only {listed(there)}' if there else 'none'} could hold it: "
                f"add {missing} first, or set fewer {key}"
            )


def check_gone(map: Map, name: str, facts: Facts) -> None:
    """A node is down, and leaves no group of two without a replica."""
    if name not in facts.down:
        raise Refused(f"{name} is up: remove it without --gone, or stop it first")
    for number, group in map.groups.items():
        if name in group.nodes and len(group.nodes) == 2:
            (other,) = set(group.nodes) - {name}
            if map.nodes[other].is_gone or other in facts.down or number in facts.hurt:
                raise Refused(f"{name} may have the only copy of {title(number)}: see {other}")


def check_majorities(old: Map, new: Map, facts: Facts) -> Sliced[None]:
    """The groups that get other nodes can decide that, and can decide afterwards."""
    if set(goal.wanted(new.groups[MAP_GROUP])) != set(goal.wanted(old.groups[MAP_GROUP])):
        check_restarted(facts)
    for at, (number, group) in enumerate(new.groups.items() if facts.down else ()):
        if group.goal and set(group.goal) != set(goal.wanted(old.groups[number])):
            for nodes, verb in ((group.nodes, "has"), (group.goal, "would have")):
                if not goal.can_decide(new, nodes, facts):
                    down = sorted(name for name in nodes if name in facts.down)
                    cure = f"first start {listed(down)}"
                    if (verb, len(nodes), len(down)) == ("has", 2, 1):
                        cure += f", or `ringleader cluster remove {down[0]} --gone`"
                    raise Refused(f"{title(number)} {verb} no majority: {cure}")
        yield from breath(at)
