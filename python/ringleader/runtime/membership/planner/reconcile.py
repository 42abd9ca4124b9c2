"""The changes of the map that need no operator.  The coordinator calls `tidy` now and then."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from ringleader.runtime.membership.map.cluster_map import Map
from ringleader.runtime.membership.planner import goal, jobs
from ringleader.runtime.membership.planner.balance import SLICE, Sliced, breath
from ringleader.runtime.membership.planner.goal import Facts, Goals

#: How long an emptied node may be down before it is forgotten with its files undeleted.
DEBT_PATIENCE_MS: Final = 5_000
#: The same for a node that answers, but deletes nothing, as when its disk hangs.
DELETE_TIMEOUT_MS: Final = 10_000
#: Removed nodes that the map remembers.  Earlier ones are refused as strangers.
REMOVED_KEPT: Final = 256


def tidy(map: Map, facts: Facts) -> Sliced[Map]:
    """End what is over, and find other nodes for those that are gone.  Mostly nothing changes."""
    map = _expired(map, facts.now_ms)
    if not map.policy.paused:
        map = yield from _repaired(map, facts)
        for group in goal.services(map):
            if goal.service_room(map, group, facts)[1] != len(goal.wanted(group)):
                names = goal.service_goal(map, group, facts)
                map = yield from jobs.assigned(map, {group.number: names}, None, facts)
    map = yield from _arrived(map)
    for name in sorted(map.leaving):
        map = _forgotten(map, name, facts)
        yield
    return (yield from _finished(map, facts))


def _expired(map: Map, now_ms: int) -> Map:
    over = [node for node in map.nodes.values() if 0 < node.drained_until_ms <= now_ms]
    valid = {name: each for name, each in map.invitations.items() if each.expires_ms > now_ms}
    map = map.with_nodes(*(replace(node, drained_until_ms=0) for node in over))
    return replace(map, invitations=valid)


def _repaired(map: Map, facts: Facts) -> Sliced[Map]:
    lost = goal.lost(map, facts)
    leaving = map.leaving
    if not lost and not leaving and not facts.absent():
        return map
    before = {number: goal.wanted(group) for number, group in map.groups.items()}
    yield
    after = yield from goal.avoiding(map, before, facts)
    if not all(leaving.isdisjoint(names) for names in after.values()):
        # After a cancel, a group can have more replicas than there are nodes to stand in.
        whole = yield from goal.balanced(map, facts)
        after |= {n: whole[n] for n, names in after.items() if not leaving.isdisjoint(names)}
    by_cause: dict[str, Goals] = {}
    for number, names in after.items():
        if names != before[number]:
            gone = set(before[number]) - set(names)
            by_cause.setdefault(min(gone & leaving or gone & lost or gone), {})[number] = names
    for name, goals in by_cause.items():
        groups = [map.groups[number] for number in goals]
        job = None
        if name in leaving:
            job = next((each for each in jobs.running(map)[::-1] if each.node == name), None)
        elif name in lost and any(name in group.nodes for group in groups):
            job = jobs.drafted(map, facts, "repair", f"repair {name}", name)
        else:
            note = f"{name} was down and did not get its share: rebalance when it is back"
            if name not in facts.down:
                note = f"{name} had no room and did not get its share: rebalance when it has room"
            hit = {group.job for group in groups}
            map = map.with_jobs(*(replace(j, note=note) for j in jobs.running(map) if j.id in hit))
        map = yield from jobs.assigned(map, goals, job, facts)
    return map


def _arrived(map: Map) -> Sliced[Map]:
    """Without the goals that are reached."""
    groups = []
    for at, group in enumerate(map.groups.values()):
        if (group.goal or group.job) and set(goal.wanted(group)) == set(group.nodes):
            groups.append(group if group.move else goal.aimed(group, group.goal, group.job))
        yield from breath(at, 8 * SLICE)
    return map.with_groups(*groups)


def _forgotten(map: Map, name: str, facts: Facts) -> Map:
    """Without a leaving node, if it is empty.  Its former replicas are members of no group, so it
    is safe to leave their files behind."""
    if any(name in group.goal or group.on(name) for group in map.groups.values()):
        return map
    cleared = [
        replace(group, debts=debts)
        for group in map.groups.values()
        if group.debts and (debts := tuple(d for d in group.debts if d.node != name)) != group.debts
    ]
    is_deleting = facts.owing.get(name, 0) < DELETE_TIMEOUT_MS
    if cleared and is_deleting and facts.down.get(name, 0) < DEBT_PATIENCE_MS:
        return map
    return replace(
        map.with_groups(*cleared),
        nodes={other: node for other, node in map.nodes.items() if other != name},
        invitations={other: each for other, each in map.invitations.items() if other != name},
        removed=dict([*map.removed.items(), (name, map.nodes[name].disk)][-REMOVED_KEPT:]),
    )


def _finished(map: Map, facts: Facts) -> Sliced[Map]:
    """Without the running jobs that have nothing left to do."""
    leaving = map.leaving
    for job in jobs.running(map):
        if job.kind == "split":
            if len(map.shards) < map.policy.shards or map.splitting:
                continue
            # A child is led where its parent is.  More shards can be shared out more evenly.
            goals = yield from goal.reordered(map)
            map = yield from jobs.assigned(map, goals, None, facts)
            map = jobs.ended(replace(map, policy=replace(map.policy, shards=0)), job, facts)
        elif job.kind in ("remove", "replace") and job.node in leaving:
            continue
        elif not any(jobs.waits_for(job, group) for group in map.groups.values()):
            map = jobs.ended(map, job, facts)
        yield
    return map
