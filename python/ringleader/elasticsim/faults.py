"""The faults of `sim.nemesis` for a whole cluster, and crashes at a chosen step of a move."""

from __future__ import annotations

import contextlib
from collections.abc import Collection
from random import Random
from typing import Any, Final

from ringleader.consensus.driver import Driver
from ringleader.elasticsim.clients import Clients
from ringleader.elasticsim.computer import Computer, Site
from ringleader.elasticsim.operator import Operator
from ringleader.errors import MembershipError, NotLeader, ProposalRefused
from ringleader.node.elastic import requests
from ringleader.node.elastic.map import MAP_GROUP, Move, Step
from ringleader.sim.nemesis import Decision, Nemesis
from ringleader.sim.profiles import DiskFaults

ROLES: Final = ("coordinator", "source", "target", "leader")


def in_role(site: Site, role: str, number: int, move: Move) -> Computer | None:
    """The node that has this role in a group's move."""
    if role in ("source", "target"):
        end = getattr(move, role)
        return site.nodes.get(end.node) if end else None
    return site.nodes.get(site.truth.leader(number if role == "leader" else MAP_GROUP))


class _AsGroup:
    """A site, as a `Nemesis` sees its group.  The coordinator is the leader."""

    quiet_disk = DiskFaults()
    crash = staticmethod(Computer.crash)

    def __init__(self, site: Site, clients: Clients) -> None:
        self.site = site
        self.checker = site.truth
        self.workload = clients

    def __getattr__(self, name: str) -> Any:
        return getattr(self.site, name)

    def note(self, kind: str, _: int, what: object) -> None:
        self.checker.note(kind, what)

    def leader(self) -> Computer | None:
        node = self.site.nodes.get(self.checker.leader(MAP_GROUP))
        return node if node and node.up else None


class ClusterNemesis(Nemesis):
    """A change of membership is a wish here.  Some cancels and crashes wait for a move's step."""

    def __init__(
        self, operator: Operator, clients: Clients, decisions: Collection[Decision]
    ) -> None:
        self.site = operator.site
        self.operator = operator
        group: Any = _AsGroup(self.site, clients)
        super().__init__(group, decisions)
        self._ambushes: dict[Step, tuple[str, int]] = {}
        self._regrets: dict[Step, Random] = {}
        self.site.truth.on_step = self._spring

    def _crash(self, decision: Decision, random: Random) -> None:
        if random.randrange(3):
            super()._crash(decision, random)
        else:
            self._ambushes[random.choice([*Step])] = random.choice(ROLES), decision.lasts_us

    def _spring(self, number: int, move: Move, step: Step) -> None:
        if step in self._regrets:
            self.operator.regret(self._regrets.pop(step))
        if step in self._ambushes and not self._healed:
            role, down_us = self._ambushes.pop(step)
            if node := in_role(self.site, role, number, move):
                self.site.truth.coverage[f"crashes aimed at the {role}"] += 1
                self.site.clock.after(0, node.crash, down_us)

    def _change(self, decision: Decision, random: Random) -> None:
        self.operator.wish(random)
        if random.random() < 0.4:
            self._regrets[random.choice([Step.LEARN, Step.LEARN, *Step])] = random

    def _snapshot(self, decision: Decision, random: Random) -> None:
        number = random.choice(sorted(self.site.truth.groups) or [0])
        for node in self.site.running():
            if random.random() < 0.5:
                node.run(node.process.take_snapshot, number)

    def _transfer(self, decision: Decision, random: Random) -> None:
        def transfer(driver: Any) -> None:
            with contextlib.suppress(NotLeader, MembershipError, ProposalRefused):
                Driver.transfer(driver, random.choice(driver.core.membership.voters))

        truth = self.site.truth
        number = random.choice([MAP_GROUP, MAP_GROUP, *sorted(truth.groups)])
        node = self.site.nodes.get(truth.leader(number))
        driver = node.process.drivers.get(number) if node else None
        if node and driver and driver.core.role == "leader":
            node.run(transfer, driver)

    def _victim(self, decision: Decision, random: Random) -> Computer | None:
        """Stop a node whose data the cluster can spare: it has got over all earlier losses."""
        site, running = self.site, self.site.running()
        map = site.truth.map
        if self.operator.fewest < 2 or not map.epoch or not running:
            return None
        if any(it.lost or it.disk.flipped for it in site.nodes.values() if it.id in map.nodes):
            return None
        for number, group in map.groups.items():
            facts = site.truth.groups[number]
            if self.operator.fewest < 3 and (group.move or group.parent is not None):
                return None  # a pair survives the loss of its majority only between changes
            for each in (*group.replicas, group.move.target if group.move else None):
                if each and each.member in facts.disks:
                    is_lost = facts.disks[each.member] != site.nodes[each.node].disk_id
                    if is_lost or (each in group.replicas and not facts.cores[each.member].commit):
                        return None
                elif each in group.replicas:
                    return None
        node = random.choice(running)
        node.power = True
        node.crash(decision.lasts_us)
        return node

    def _flip(self, decision: Decision, random: Random) -> None:
        if self.operator.fewest > 2 and (node := self._victim(decision, random)):
            node.disk.flip_synced()

    def _lose(self, decision: Decision, random: Random) -> None:
        node = self._victim(decision, random)
        if node is None:
            return
        if self.operator.fewest < 3 or random.random() < 0.6:
            node.wipe()
            return
        node.lost = True
        self.site.truth.note(node.id, "is gone for good")
        self.site.truth.coverage["nodes gone for good"] += 1
        cures = (requests.Remove(node.id), requests.SetPolicy(repair_after_s=3))
        self._end(self.operator.ask, decision, random.choice(cures))
