"""The faults of `sim.nemesis` for a whole cluster, and those aimed at a step of a move."""

from __future__ import annotations

import contextlib
from collections.abc import Collection
from random import Random
from typing import Any, Final

import msgspec

from ringleader.consensus.driver import Driver
from ringleader.errors import MembershipError, NotLeader, ProposalRefused
from ringleader.runtime.datadir.replica_ids import node_of
from ringleader.runtime.membership.map.cluster_map import MAP_GROUP, Move, MoveStep, title
from ringleader.runtime.membership.moves.local_replicas import placed
from ringleader.runtime.membership.moves.messages import MoveOrder
from ringleader.runtime.membership.planner import requests
from ringleader.sim.nemesis import Decision, Nemesis
from ringleader.sim.profiles import DiskFaults
from ringleader.sim.scenarios.cluster.clients import AppendClients
from ringleader.sim.scenarios.cluster.computer import Computer, Site
from ringleader.sim.scenarios.cluster.operator import Operator
from ringleader.sim.scenarios.cluster.rollback import Rollback
from ringleader.sim.scenarios.cluster.wire import Frame

ROLES: Final = ("coordinator", "source", "target", "leader")
#: How long a failed replica waits for the restart of its node.
FAILED_US: Final = 10_000_000


def in_role(site: Site, role: str, number: int, move: Move) -> Computer | None:
    """The node that has this role in a group's move."""
    if role in ("source", "target"):
        end = getattr(move, role)
        return site.nodes.get(end.node) if end else None
    return site.nodes.get(site.checker.leader(number if role == "leader" else MAP_GROUP))


def repeat(node: Computer, order: bytes, delay_us: int) -> None:
    """Let one of the orders that were sent to a node arrive again."""
    frame = Frame(node.orders[order], node.id)
    frame.data.append(order)
    node.site.checker.coverage["old orders repeated"] += 1
    node.later(delay_us, node.process.receive, frame)


def fail_replica(site: Site, random: Random, until_us: int) -> None:
    """Stop one replica, as an error of its machine does.  Its node restarts by `until_us`."""
    nodes = [node for node in site.running() if node.process.drivers]
    if nodes and not site.is_healed:
        node = random.choice(nodes)
        number = random.choice(sorted(node.process.drivers))
        site.checker.note(node.id, "has a failed replica of", title(number))
        site.checker.coverage["replicas failed"] += 1
        node.run(node.process.drivers[number].close)
        boot, lasts_us = node.boot, max(0, min(FAILED_US, until_us - site.clock.now_us))
        site.clock.after(lasts_us, lambda _: node.crash(0) if node.boot == boot else None)


def _group_of(order: bytes) -> int:
    return msgspec.msgpack.decode(order, type=MoveOrder).group


def _is_in_repair(core: Any) -> bool:
    return bool(core.repairing or any(peer.repairing for peer in core.progress.values()))


class _AsGroup:
    """A site, as a `Nemesis` sees its group.  The coordinator is the leader."""

    quiet_disk = DiskFaults()
    crash = staticmethod(Computer.crash)

    def __init__(self, site: Site, clients: AppendClients) -> None:
        self.site = site
        self.checker = site.checker
        self.workload = clients

    def __getattr__(self, name: str) -> Any:
        return getattr(self.site, name)

    def note(self, kind: str, _: int, what: object) -> None:
        self.checker.note(kind, what)

    def leader(self) -> Computer | None:
        node = self.site.nodes.get(self.checker.leader(MAP_GROUP))
        return node if node and node.up else None


class ClusterNemesis(Nemesis):
    """A change of membership is a wish here.  Some cancels, crashes and lost disks wait for a
    move's step.  A new leader may get an order that was sent long ago."""

    def __init__(
        self, operator: Operator, clients: AppendClients, decisions: Collection[Decision]
    ) -> None:
        self.site = operator.site
        self.operator = operator
        group: Any = _AsGroup(self.site, clients)
        super().__init__(group, decisions)
        self._ambushes: dict[MoveStep, tuple[str, int]] = {}
        self._regrets: dict[MoveStep, Random] = {}
        self._losses: dict[MoveStep, tuple[str, Decision, Random]] = {}
        self._random = Random(f"{self.site.seed}:old orders")
        self.site.checker.on_step = self._spring
        self.site.checker.on_leader = self._haunt

    def _crash(self, decision: Decision, random: Random) -> None:
        if random.randrange(3):
            super()._crash(decision, random)
        else:
            self._ambushes[random.choice([*MoveStep])] = random.choice(ROLES), decision.lasts_us

    def _spring(self, number: int, move: Move, step: MoveStep) -> None:
        if step in self._regrets:
            self.operator.cancel_or_pause(self._regrets.pop(step))
        if step in self._ambushes and not self._healed:
            role, down_us = self._ambushes.pop(step)
            if node := in_role(self.site, role, number, move):
                self.site.checker.coverage[f"crashes aimed at the {role}"] += 1
                self.site.clock.after(0, node.crash, down_us)
        if step in self._losses:
            role, decision, random = self._losses.pop(step)
            node = in_role(self.site, role, number, move)
            # Any moment of the step will do: a swap alone has several states.
            delay_us = random.randrange(10 ** random.randint(3, 5) * 3)
            self.site.clock.after(delay_us, lambda _: self._destroy(node, decision, random))

    def _haunt(self, number: int, name: str) -> None:
        site, random, node = self.site, self._random, self.site.nodes[name]
        if self._healed or not site.faults.network.duplicate_rate:
            return
        old = [data for data in node.orders if _group_of(data) == number]
        if old:
            repeat(node, random.choice(old), random.randrange(site.election_us))

    def _change(self, decision: Decision, random: Random) -> None:
        self.operator.submit_random(random)
        if random.random() < 0.4:
            self._regrets[random.choice([MoveStep.LEARN, MoveStep.LEARN, *MoveStep])] = random

    def _snapshot(self, decision: Decision, random: Random) -> None:
        number = random.choice(sorted(self.site.checker.groups) or [0])
        for node in self.site.running():
            if random.random() < 0.5:
                node.run(node.process.take_snapshot, number)

    def _transfer(self, decision: Decision, random: Random) -> None:
        def transfer(driver: Any) -> None:
            with contextlib.suppress(NotLeader, MembershipError, ProposalRefused):
                Driver.transfer(driver, random.choice(driver.core.membership.voters))

        checker = self.site.checker
        number = random.choice([MAP_GROUP, MAP_GROUP, *sorted(checker.groups)])
        node = self.site.nodes.get(checker.leader(number))
        driver = node.process.drivers.get(number) if node else None
        if node and driver and driver.core.role == "leader":
            node.run(transfer, driver)

    def _is_spare(self, node: Computer) -> bool:
        """Whether the cluster promises to survive the loss of this disk: it has got over all
        earlier losses, and the node is not the only voter of a group."""
        site = self.site
        map = site.checker.map
        if self._healed or not map.epoch or not node.up:
            return False
        for name, listed in map.nodes.items():
            if listed.is_gone or (
                (it := site.nodes.get(name)) and (it.is_broken or it.disk.flipped or it.rollback)
            ):
                return False
        if any(getattr(request, "is_gone", False) for request in self.operator.open.values()):
            return False
        for number, group in map.groups.items():
            record = site.checker.groups[number]
            if group.nodes == (node.id,) or (record.alone and node_of(record.alone) == node.id):
                return False
            if any(
                _is_in_repair(record.cores[id])
                for id in record.membership.members
                if id in record.cores
            ):
                return False
            for each in placed(group):
                if (disk := record.disks.get(each.member)) is None:
                    # It has yet to begin.  A founder or a split's child cannot on a later disk.
                    it = site.nodes.get(each.node)
                    if each in group.replicas and it and it.wiped_epoch >= record.first_epoch:
                        return False
                elif disk != site.nodes[each.node].disk_id:
                    return False
        return True

    def _stop(self, node: Computer, decision: Decision) -> bool:
        if not self._is_spare(node):
            return False
        node.power = True
        node.crash(decision.lasts_us)
        return True

    def _hang(self, decision: Decision, random: Random) -> None:
        """Half of the disks hang for good, if the cluster can spare them.  The node is one that is
        leaving already, or the operator then replaces or removes it."""
        map, nodes = self.site.checker.map, self.site.nodes
        node = nodes.get(random.choice(sorted(map.leaving or map.nodes or nodes)))
        if node is None or random.randrange(2) or not self._is_spare(node):
            super()._hang(decision, random)
            return
        node.hang_for_good()
        if node.id not in map.leaving and random.randrange(2):
            self._end(self.operator.replace, decision, node.id)
        else:
            self._end(self.operator.ask, decision, requests.Remove(node.id))

    def _flip(self, decision: Decision, random: Random) -> None:
        node = random.choice([*self.site.nodes.values()])
        if self._stop(node, decision):
            node.disk.flip_synced()

    def _rollback(self, decision: Decision, random: Random) -> None:
        nodes = [node for node in self.site.running() if self._is_spare(node)]
        if nodes:
            Rollback(random.choice(nodes), decision.lasts_us, random, self._is_spare)

    def _lose(self, decision: Decision, random: Random) -> None:
        if random.randrange(2):
            step = random.choice([MoveStep.SWAP] * 3 + [*MoveStep])
            self._losses[step] = random.choice(ROLES), decision, random
        else:
            self._destroy(random.choice([*self.site.nodes.values()]), decision, random)

    def _destroy(self, node: Computer | None, decision: Decision, random: Random) -> None:
        if node is None or not self._stop(node, decision):
            return
        checker = self.site.checker
        for group, _ in checker.map.moves():
            if len(group.replicas) < 3 and group.on(node.id):
                checker.coverage["disks lost in a move of one or two replicas"] += 1
        if random.random() < 0.6:
            node.wipe()
            return
        node.lost = True
        checker.note(node.id, "is gone for good")
        checker.coverage["nodes gone for good"] += 1
        gone = requests.Remove(node.id, is_gone=True)
        cure = random.choice((gone, requests.Remove(node.id), requests.SetPolicy(repair_after_s=3)))
        self._end(self.operator.ask, decision, cure)
        if cure is gone and random.randrange(2):  # the operator was wrong
            self.site.clock.after(random.randrange(8_000_000), lambda _: node.revive())
