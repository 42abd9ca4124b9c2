"""Aims the fault set `failovers` at the coordinators and participants of transactions."""

from __future__ import annotations

from collections.abc import Collection
from random import Random
from typing import Final

from ringleader.runtime.membership.planner import requests
from ringleader.services.store.machine.two_phase import COMMIT, PREPARE
from ringleader.sim.nemesis import Decision
from ringleader.sim.scenarios.cluster.operator import SHARDS_MAX, Operator
from ringleader.sim.scenarios.frontend.clients import Clients
from ringleader.sim.scenarios.frontend.faults import BURST_CLIENTS, SPLIT_US, BurstNemesis
from ringleader.sim.scenarios.transactions.process import Progress

#: The share of the faults at a prepare or a commit during which all sessions expire.
LEAP_RATE: Final = 0.3


class TransactionNemesis(BurstNemesis):
    """Injects the faults of a whole cluster, and those that strike between the steps of a commit."""

    def __init__(
        self, operator: Operator, workers: Clients, decisions: Collection[Decision]
    ) -> None:
        super().__init__(operator, workers, decisions)
        #: The faults that wait until a replica applies the next prepare, or the next commit.
        self._waiting: dict[bytes, tuple[Decision, Random]] = {}

    def _failover(self, decision: Decision, random: Random) -> None:
        """Begin a burst, and let a leader fail during it, or a node in the middle of a commit."""
        if random.random() < 0.4:
            super()._failover(decision, random)
            return
        self._load(random)
        fault = {random.choice((PREPARE, COMMIT)): (decision, random)}
        self.site.clock.after(random.randrange(self._burst_us // 2), self._waiting.update, fault)

    def on_progress(self, progress: Progress) -> None:
        """Inject the fault that waits for this step of a transaction."""
        if not self._healed and (fault := self._waiting.pop(progress.command, None)):
            self.site.clock.after(0, lambda _: self._strike(progress, *fault))

    def _strike(self, progress: Progress, decision: Decision, random: Random) -> None:
        """Crash or isolate a transaction's coordinator, or the leader that has applied its step."""
        site, role = self.site, random.choice(("coordinator", "coordinator", "participant"))
        node = site.nodes[progress.coordinator] if role == "coordinator" else progress.node
        if self._healed or not node.up:
            return
        site.checker.coverage[f"faults aimed at the {role} of a transaction"] += 1
        if random.random() < 0.4:
            node.power = random.random() < 0.5
            node.crash(decision.lasts_us)
        else:
            self.isolate(node.id, decision.lasts_us, hears=random.random() < 0.5)
            node.run(node.process.wire.reset, random.choice((0, decision.lasts_us)))
        if random.random() < LEAP_RATE:
            site.clock.after(random.randrange(decision.lasts_us), self._expire_sessions)

    def _reshape(self, decision: Decision, random: Random) -> None:
        """Split a shard while transactions use it, or replace a node."""
        count = len(self.site.checker.map.slot_shards)
        if count < SHARDS_MAX and random.random() < 0.7:
            self.operator.ask(requests.Split(count + 1))
            self.workers.burst(random, BURST_CLIENTS, SPLIT_US + self._burst_us)
            if random.randrange(2):
                self._failover(decision, random)
        else:
            self._replace(random)

    def _policy(self, decision: Decision, random: Random) -> None:
        """Do nothing, because the clients use only database 0."""
