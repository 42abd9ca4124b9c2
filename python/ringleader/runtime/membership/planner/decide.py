"""Decides what a wish makes of the map.

A wish is refused with nothing changed, or it is written into the map whole.  The same wish again
changes nothing, and names the same job: so it may be repeated when its answer was lost.
"""

from __future__ import annotations

import dataclasses
import hmac
import math
from collections.abc import Iterator
from typing import Any, Final, assert_never

from msgspec.structs import asdict, replace

from ringleader import limits
from ringleader.runtime.config.tables import listed
from ringleader.runtime.membership.map.cluster_map import (
    MAP_GROUP,
    Group,
    Invitation,
    Job,
    Map,
    Node,
    Replica,
    title,
)
from ringleader.runtime.membership.planner import (
    admin_key,
    capacity_check,
    goal,
    jobs,
    requests,
    validate,
)
from ringleader.runtime.membership.planner.balance import Sliced, breath, in_all
from ringleader.runtime.membership.planner.forecast import SPLIT_SECONDS, forecast
from ringleader.runtime.membership.planner.goal import Facts
from ringleader.runtime.membership.planner.requests import Plan, Wish
from ringleader.runtime.membership.planner.validate import Refused as Refused

INVITATION_MS: Final = 3_600_000
#: With fewer shards for each node, `add` proposes a split.
LEADS_MIN: Final = 2


@dataclasses.dataclass(frozen=True, slots=True)
class Decision:
    """The map to propose, unless it is a dry run, and what to tell the operator."""

    map: Map
    plan: Plan


def decide(map: Map, wish: Wish, facts: Facts) -> Sliced[Decision]:
    """What follows from a wish.

    Raises:
        Refused: it is invalid, or could never end.
    """
    draft = _Draft(map, facts)
    yield from draft.grant(wish)
    future = _Draft(draft.map, facts)
    if draft.invited:
        invitation = draft.map.invitations[draft.invited]
        yield from future.admit(invitation.node, invitation.replaces)
    # A new machine gets in, also while others are still starting.  Its replicas can wait.
    if not isinstance(wish, requests.Add | requests.Join | requests.Describe):
        yield from validate.check_majorities(map, future.map, facts)
    # These must work in any state of the cluster.  Their moves wait where there is no room.
    is_urgent = isinstance(wish, requests.Join | requests.Describe | requests.Cancel) or (
        isinstance(wish, requests.Remove) and wish.is_gone
    )
    room = yield from capacity_check.check_plan(
        map, future.map, facts.capacity, may_refuse=not is_urgent and not draft.invited
    )
    plan = yield from forecast(map, future.map, facts)
    notes = (*draft.notes, *future.notes, *room)
    if not isinstance(wish, requests.Drain):  # its notes say that a stop is not safe
        notes += (
            *_lock_hosts(map, future.map),
            *_hindrances(future.map, plan, facts, map.policy.paused),
        )
    job = draft.job if draft.job in draft.map.jobs else 0
    plan = replace(plan, changes=draft.map != map, job=job, invited=draft.invited, notes=notes)
    return Decision(draft.map, plan)


def _lock_hosts(old: Map, new: Map) -> Iterator[str]:
    if limits.CELL_GROUP in old.groups:
        before, after = (sorted(goal.wanted(it.groups[limits.CELL_GROUP])) for it in (old, new))
        if before != after:
            yield f"the lock service will be on {listed(after)}: update ZooKeeper clients' hosts"


def _hindrances(map: Map, plan: Plan, facts: Facts, was_paused: bool) -> Iterator[str]:
    if down := sorted({move.target for move in plan.moves} & facts.down.keys()):
        yield f"some moves wait for nodes that are down: {listed(down)}"
    if plan.moves and was_paused and map.policy.paused:
        yield "nothing moves until `ringleader cluster resume`"


def _given(wish: Wish, *but: str) -> dict[str, Any]:
    return {k: value for k, value in asdict(wish).items() if value is not None and k not in but}


def _doubled(count: int, least: int) -> int:
    while count < least:
        count *= 2
    return count


def _shown(value: object) -> str:
    if isinstance(value, dict):
        return ",".join(f"{dc}={count}" for dc, count in sorted(value.items()))
    return f"{value:g}" if isinstance(value, float) else str(value)


class _Draft:
    """A map while a wish is worked into it."""

    def __init__(self, map: Map, facts: Facts) -> None:
        self.map = map
        self.facts = facts
        self.job = 0
        self.invited = ""
        self.notes: list[str] = []

    def grant(self, wish: Wish) -> Sliced[None]:
        match wish:
            case requests.Add():
                self._add(wish)
            case requests.Join():
                yield from self._join(wish)
            case requests.Describe():
                self._describe(wish)
            case requests.SetNode():
                yield from self._set_node(wish)
            case requests.SetPolicy():
                yield from self._set_policy(wish)
            case requests.Drain():
                self._drain(wish)
            case requests.Remove():
                yield from self._remove(wish.name, wish.is_gone)
            case requests.Replace():
                yield from self._replace(wish)
            case requests.Rebalance():
                yield from self._balance(self._job("rebalance", "rebalance"))
            case requests.Pause() | requests.Resume():
                self._set(paused=isinstance(wish, requests.Pause))
            case requests.Cancel():
                yield from self._cancel(wish.job)
            case requests.Split():
                self._split(wish.shards)
            case requests.RotateKey():
                self.map, self.notes = admin_key.rotated(self.map, wish.key, self.facts)
            case _:
                assert_never(wish)

    def _set(self, **policy: Any) -> None:
        self.map = replace(self.map, policy=replace(self.map.policy, **policy))

    def _job(self, kind: str, title: str, node: str = "") -> Job:
        job = jobs.drafted(self.map, self.facts, kind, title, node)
        self.job = job.id
        return job

    def _balance(self, job: Job) -> Sliced[None]:
        validate.check_room(self.map)
        goals = yield from goal.balanced(self.map, self.facts)
        self.map = yield from jobs.assigned(self.map, goals, job, self.facts)

    # --- nodes come -----------------------------------------------------------------------------

    def _add(self, wish: requests.Add) -> None:
        dcs = sorted({node.dc for node in self.map.nodes.values()})
        dc = dcs[0] if wish.dc is None else wish.dc
        self._invite(Node(wish.name, dc, wish.zone, weight=wish.weight), wish.secret)
        if wish.dc is None and len(dcs) > 1:
            raise Refused(f"name its datacenter with --dc: there are {listed(dcs)}")
        if dc not in dcs and isinstance(self.map.policy.replicas, int):
            self.notes.append(
                f"{dc!r} is a new datacenter, and shards will spread to it: to prevent that, first "
                "`set replicas` by datacenter"
            )
        first, *others = self.map.nodes.values()
        if not others and not first.has_joined:
            self.notes.append(
                f"from now on, start {first.name} with `serve --dir` alone: by its cluster file, "
                "a missing disk is a new cluster"
            )
        zones = sorted({node.zone for node in self.map.nodes.values() if node.dc == dc})
        if not wish.zone and zones and all(zones):
            self.notes.append(f"without --zone, it counts as a zone beside {listed(zones)}")
        if unknown := [it.name for it in self.map.nodes.values() if it.port and not it.second_port]:
            self.notes.append(
                f"running cluster clients may not find it: no second_port on {listed(unknown)}"
            )

    def _invite(self, node: Node, secret: bytes, replaces: str = "") -> None:
        validate.check_place(node)
        validate.check_new_name(self.map, node.name)
        validate.within("the secret's length", len(secret), 1, 64)
        self.invited = node.name
        new = Invitation(node, secret, self.facts.now_ms + INVITATION_MS, replaces)
        if old := self.map.invitations.get(node.name):
            if replace(old, expires_ms=new.expires_ms) == new:
                return
            self.notes.append(f"the new secret voids the earlier one for {node.name}")
        self.map = replace(self.map, invitations=self.map.invitations | {node.name: new})

    def _join(self, wish: requests.Join) -> Sliced[None]:
        map, name = self.map, wish.name
        invitation = map.invitations.get(name)
        again = "get a new one with `ringleader cluster add`"
        if invitation is None or not hmac.compare_digest(invitation.secret, wish.secret):
            raise Refused(f"the secret is wrong, or has expired: {again}")
        validate.check_node(wish.disk, wish.knows)
        if invitation.disk not in ("", wish.disk):
            raise Refused(f"the secret was used by another machine: {again}")
        if not invitation.disk and invitation.expires_ms <= self.facts.now_ms:
            raise Refused(f"the secret has expired: {again}")
        if wish.knows < map.head.level:
            raise Refused(f"the cluster is at level {map.head.level}: upgrade {name} first")
        node = replace(map.nodes.get(name, invitation.node), **_given(wish, "secret"))
        old = invitation.replaces
        validate.check_address(map, node, but=old if old in self.facts.down else "")
        if invitation.disk:
            self.map = map.with_nodes(node)
            self._job("add", f"replace {old} by {name}" if old else f"add {name}")
            return
        used = replace(invitation, disk=wish.disk, expires_ms=self.facts.now_ms + INVITATION_MS)
        self.map = replace(map, invitations=map.invitations | {name: used})
        yield from self.admit(node, old)

    def admit(self, node: Node, replaces: str) -> Sliced[None]:
        """Add a node, and plan what it gets."""
        removed = {name: disk for name, disk in self.map.removed.items() if name != node.name}
        self.map = replace(self.map.with_nodes(node), removed=removed)
        # A name that is used again has not been down for as long as its former bearer.
        down = {name: ms for name, ms in self.facts.down.items() if name != node.name}
        self.facts = dataclasses.replace(self.facts, down=down)
        if replaces in self.map.nodes and not self.map.nodes[replaces].leaving:
            yield from self._hand_over(self.map.nodes[replaces], node)
            return
        yield from self._balance(self._job("add", f"add {node.name}", node.name))
        replicas, shards = self.map.policy.replicas, len(self.map.shards)
        nodes = len(goal.holders(self.map))
        if isinstance(replicas, dict) and node.dc not in replicas:
            self.notes.append(f"{node.name} gets no shards until `set replicas` names {node.dc!r}")
        elif shards < LEADS_MIN * nodes:
            more = _doubled(shards, LEADS_MIN * nodes)
            self.notes.append(
                f"few shards for {nodes} nodes: consider `ringleader cluster split --shards {more}`"
            )

    # --- nodes go -------------------------------------------------------------------------------

    def _leave(self, node: Node, kind: str, title: str) -> Job:
        job = self._job(kind, title, node.name)
        self.map = self.map.with_nodes(replace(node, leaving=True)).with_jobs(job)
        return job

    def _leaving_job(self, name: str) -> Job:
        leaving = (job for job in jobs.running(self.map) if job.kind in ("remove", "replace"))
        return next(job for job in leaving if job.node == name)

    def _remove(self, name: str, is_gone: bool) -> Sliced[None]:
        map = self.map
        if is_gone and name in map.nodes and not map.nodes[name].is_gone:
            validate.check_gone(map, name, self.facts)
            self.map = map = map.with_nodes(replace(map.nodes[name], is_gone=True))
            self.notes.append(f"groups of two go on without {name}: this cannot be cancelled")
        if name not in map.nodes and (name in map.invitations or name in map.removed):
            others = {other: each for other, each in map.invitations.items() if other != name}
            self.map = replace(map, invitations=others)
        elif (node := validate.known(map, name)).leaving:
            self.job = self._leaving_job(name).id
        else:
            yield from self._balance(self._leave(node, "remove", f"remove {name}"))

    def _replace(self, wish: requests.Replace) -> Sliced[None]:
        if wish.old in self.map.removed and wish.new in self.map.nodes:
            return
        old = validate.known(self.map, wish.old)
        if wish.old == wish.new:
            unless = ", unless its directory is lost" if old.has_joined else ""
            raise Refused(
                f"choose another name, or start {old.name} with `serve --refetch`{unless}"
            )
        if old.leaving:
            job = self._leaving_job(old.name)
            if job.title != f"replace {old.name} by {wish.new}":
                raise Refused(f"{old.name} is leaving already: first cancel job {job.id}")
            self.job = job.id
        elif new := self.map.nodes.get(wish.new):
            yield from self._hand_over(old, new)
        else:
            self._invite(Node(wish.new, old.dc, old.zone, weight=old.weight), wish.secret, old.name)

    def _hand_over(self, old: Node, new: Node) -> Sliced[None]:
        instead = f"use `ringleader cluster remove {old.name}`, or a new name"
        if new.leaving or new.dc != old.dc:
            why = "is leaving" if new.leaving else "is in another datacenter"
            raise Refused(f"{new.name} {why}: {instead}")
        job = self._leave(old, "replace", f"replace {old.name} by {new.name}")
        self.map = map = self.map.with_nodes(replace(new, weight=new.weight or old.weight))
        validate.check_room(map)
        goals = {}
        for at, (number, group) in enumerate(map.groups.items()):
            before = goal.wanted(group)
            goals[number] = after = tuple(new.name if n == old.name else n for n in before)
            twice = after.count(new.name) > 1
            if twice or goal.crowding(map, after) > goal.crowding(map, before):
                if number < MAP_GROUP:
                    who = new.name if twice else f"the zone of {new.name}"
                    raise Refused(f"{who} holds {title(number)} already: {instead}")
                goals[number] = goal.service_goal(map, group, self.facts)
            yield from breath(at)
        self.map = yield from jobs.assigned(map, goals, job, self.facts)

    def _drain(self, wish: requests.Drain) -> None:
        node = validate.known(self.map, wish.name)
        validate.check_time("--for", wish.seconds)
        until = self.facts.now_ms + 1000 * wish.seconds if wish.seconds else 0
        self.map = map = self.map.with_nodes(replace(node, drained_until_ms=until))
        away = {name for name, each in map.nodes.items() if each.drained_until_ms}
        away.update(self.facts.down)
        for number, group in map.groups.items() if until else ():
            if node.name in group.nodes and away.issuperset(group.nodes):
                raise Refused(f"no other node can lead {title(number)}")

    # --- settings -------------------------------------------------------------------------------

    def _describe(self, wish: requests.Describe) -> None:
        node = validate.known(self.map, wish.name)
        validate.check_description(wish)
        if not self.map.has(wish.name, wish.disk):
            raise Refused(f"another machine has joined as {wish.name}")
        address = {key: value for key, value in wish.address.items() if key in node.filed}
        self.map = self.map.with_nodes(replace(node, disk=wish.disk, knows=wish.knows, **address))
        if wish.cell is not None and limits.CELL_GROUP not in self.map.groups:
            self._set(cell_replicas=wish.cell_replicas)
            cell = Group(limits.CELL_GROUP, ())
            names = wish.cell or goal.service_goal(self.map, cell, self.facts)
            replicas = tuple(Replica(validate.known(self.map, name).name) for name in names)
            head = replace(self.map.head, cell_founders=names)
            self.map = replace(self.map, head=head).with_groups(replace(cell, replicas=replicas))

    def _set_node(self, wish: requests.SetNode) -> Sliced[None]:
        old, given = validate.known(self.map, wish.name), _given(wish, "name")
        new = replace(old, filed=tuple(key for key in old.filed if key not in given), **given)
        place = [key for key in given if key in ("weight", "dc", "zone")]
        if place and old.leaving:
            raise Refused(
                f"{old.name} is leaving: first cancel job {self._leaving_job(old.name).id}"
            )
        validate.check_place(new)
        if len(place) < len(given):
            for kind in validate.PORTS:
                validate.within(kind, given.get(kind), int(kind != "second_port"), 65_535)
            # After `readdress`, a node may have the address that the map still gives to another.
            stale = {*self.facts.misplaced, *self.facts.down}
            is_moving = new.name in self.facts.misplaced
            nodes = {n: it for n, it in self.map.nodes.items() if not (is_moving and n in stale)}
            validate.check_address(replace(self.map, nodes=nodes), new)
        self.map = self.map.with_nodes(new)
        differing = {key for key in given if getattr(old, key) != given[key]}
        if differing.difference(place):
            validate.check_way_back(self.map, old, self.facts)
            unless = ", unless it still does" * (new.name in self.facts.misplaced)
            self.notes.append(f"restart {new.name}, so that it listens there{unless}")
        said = " ".join(f"{key}={_shown(given[key])}" for key in place)
        job = self._job("set", f"set {new.name} {said}", new.name)
        if differing.intersection(place):
            yield from self._balance(job)

    def _set_policy(self, wish: requests.SetPolicy) -> Sliced[None]:
        validate.check_policy(self.map, wish)
        old = self.map.policy
        self._set(**_given(wish))
        new = self.map.policy
        by_dc = new.replicas if isinstance(new.replicas, dict) else new.leaders
        idle = [dc for dc in new.leaders if dc not in by_dc]
        if idle and (wish.leaders or wish.replicas):
            self.notes.append(f"leaders: nothing is led in {listed(idle)}, which has no replicas")
        counts = {"replicas": wish.replicas, "lock-replicas": wish.cell_replicas}
        said = " ".join(f"{key} {_shown(n)}" for key, n in counts.items() if n is not None)
        job = self._job("set", f"set {said}")
        if new.replicas != old.replicas:
            yield from self._balance(replace(job, before=old.replicas))
            if (count := in_all(new.replicas)) % 2 == 0:
                self.notes.append(f"{count} replicas survive no more lost nodes than {count - 1}")
        elif wish.leaders is not None or new.cell_replicas != old.cell_replicas:
            validate.check_room(self.map)
            goals = yield from goal.reordered(self.map)
            for group in goal.services(self.map):
                goals[group.number] = goal.service_goal(self.map, group, self.facts)
            self.map = yield from jobs.assigned(self.map, goals, job if said else None, self.facts)

    def _split(self, shards: int) -> None:
        there = len(self.map.shards)
        if shards < there:
            raise Refused(f"there are {there} shards already, and shards cannot be merged")
        validate.within("shards", shards, there, limits.SHARDS_MAX)
        job = self._job("split", f"split into {shards} shards")
        for other in jobs.running(self.map):
            if other.kind == "split" and other != job:
                raise Refused(f"job {other.id} is splitting: wait for it, or cancel it")
        if shards > there:
            self.map = self.map.with_jobs(job)
            self._set(shards=shards)
            self.notes.append(
                f"each shard pauses for up to about {SPLIT_SECONDS} s; longer with distant, slow "
                "or overloaded nodes"
            )
            # The pause is only an estimate.
            if 0 < self.facts.patience_ms < (advised_ms := round(2000 * SPLIT_SECONDS)):
                self.notes.append(
                    f"commands that wait over {self.facts.patience_ms} ms get -CLUSTERDOWN: to "
                    f"prevent that, first raise limits.patience_ms to {advised_ms} on all nodes"
                )
            self.notes.append("a MULTI or MSETNX over keys without a common {tag} may now fail")
            widths = [len(shard.slots) for shard in self.map.shards]
            # The count at which all are as narrow as the narrowest, or half of that, and so on.
            even = sum(1 << round(math.log2(width / min(widths))) for width in widths)
            if shards < (even := _doubled(even, shards)) <= limits.SHARDS_MAX:
                self.notes.append(f"shards are split in halves: {even} would be of equal size")
            if down := sorted(self.facts.down):
                self.notes.append(f"shards wait for their nodes that are down: {listed(down)}")

    # --- going back -----------------------------------------------------------------------------

    def _cancel(self, id: int) -> Sliced[None]:
        job = self.map.jobs.get(id)
        if job is None:
            raise Refused(f"no job {id}: `ringleader cluster status` lists the jobs")
        self.job = id
        if job.state == "cancelled":
            return
        if job.state == "done":
            raise Refused(f"job {id} ({job.title}) is done already")
        if job.kind == "repair" and job.node in goal.lost(self.map, self.facts):
            raise Refused(f"the repair would begin again: first drain {job.node}")
        leaves = job.kind in ("remove", "replace") and job.node in self.map.nodes
        if leaves and self.map.nodes[job.node].is_gone:
            raise Refused(f"{job.node} was given up with --gone: it can only join anew")
        if job.title.startswith("set lock-replicas"):
            raise Refused("the job would begin again: set lock-replicas back instead")
        self.map = jobs.ended(self.map, job, self.facts, cancelled=True)
        if job.kind == "split":
            self._set(shards=0)
            return
        if leaves:
            self.map = self.map.with_nodes(replace(self.map.nodes[job.node], leaving=False))
        if job.before and not any(each.before for each in self.map.jobs.values() if each.id > id):
            self._set(replicas=job.before)
            validate.check_room(self.map)
            self.notes.append(f"replicas is {_shown(job.before)} again")
        yield from self._stop(job)

    def _stop(self, job: Job) -> Sliced[None]:
        """Drop a job's goals.  One goal can serve several jobs: `upkeep` makes new ones for
        leaving and lost nodes, and other jobs learn that they were cut short."""
        map, stopped, cut = self.map, [], {}
        others = [each for each in jobs.running(map) if each.kind != "split"]
        note = f"cut short when job {job.id} was cancelled: rebalance to finish it"
        for at, group in enumerate(map.groups.values()):
            if jobs.waits_for(job, group):
                stopped.append(goal.aimed(group, (), job.id))
                for each in others:
                    if each.kind in ("add", "set", "rebalance") and jobs.waits_for(each, group):
                        cut[each.id] = replace(each, note=note)
            yield from breath(at)
        self.map = map.with_groups(*stopped).with_jobs(*cut.values())
