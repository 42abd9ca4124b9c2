"""Runs task queues in a simulated cluster: calls under faults, recovery, and the final checks."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from functools import partial

from ringleader.runtime.base.replies import INT64_MAX
from ringleader.runtime.config.slots import slot_of
from ringleader.runtime.membership.planner import requests
from ringleader.sim.runner import Settings
from ringleader.sim.scenarios.cluster import ending
from ringleader.sim.scenarios.cluster.checker import GroupText
from ringleader.sim.scenarios.cluster.scenario import OperatedCluster
from ringleader.sim.scenarios.queues.clients import QUEUES, QueueClients
from ringleader.sim.scenarios.queues.faults import QueueNemesis
from ringleader.sim.scenarios.queues.history import Histories
from ringleader.sim.scenarios.queues.process import QueueProcess


class QueueScenario(OperatedCluster):
    """One simulated run of task queues in databases 0 and 1. It implements `sim.runner.Simulation`.

    The times of the faults count from the moment at which all nodes know of database 1.
    """

    def __init__(self, settings: Settings) -> None:
        super().__init__(settings)
        self.operator.fewest = min(self.count, 3)
        self.histories = Histories(self.checker, QUEUES)
        self.site.make_process = partial(QueueProcess, self.histories)
        self.clients = QueueClients(self.site)

    def run(self) -> None:
        """Bootstrap the cluster, use its queues under faults, let it recover, and check it."""
        site, clients = self.site, self.clients
        self.operator.bootstrap(self.count, self.operator.fewest)
        self.wait(self._unopened)
        begun_us = self.clock.now_us
        decisions = [it._replace(at_us=begun_us + it.at_us) for it in self.settings.decisions()]
        nemesis = QueueNemesis(self.operator, clients, decisions)
        clients.start(self.settings.clients)
        self.clock.run(begun_us + self.settings.end_us)
        self.checker.note("all is healed")
        site.is_healed = clients.is_stopped = True
        nemesis.heal()
        for node in site.nodes.values():
            node.start(node.boot)
        self.clock.run(self.clock.now_us + site.election_us // 2)
        self.wait(self._unsettled)
        self.check()

    def _unopened(self) -> Iterator[str]:
        """Ask for the queues' database unless it exists, and yield a reason if some node cannot
        serve it yet."""
        if not self.operator.open and not self.checker.map.databases:
            self.operator.ask(requests.OpenDatabase(QUEUES[0].database))
        self.operator.intervene()
        if not self.checker.map.epoch or len(self.clients.nodes()) < len(self.site.running()):
            yield "the queues' database is not open on all nodes"

    def _unsettled(self) -> Iterator[str]:
        """Yield all unanswered calls, unfinished work, and replicas that have not converged."""
        for connection in self.clients.connections:
            yield from (f"{call} has no answer" for call in connection.unanswered)
        yield from self.unfinished()
        for node in self.site.running():
            if node.id in self.checker.map.nodes and node.process.is_busy:
                yield f"{node.id} still has requests"
        yield from ending.unsettled(self.site)

    def check(self) -> None:
        """Check that the replicas are equal and hold the queues, and check the clients' calls."""
        checker, histories = self.checker, self.histories.by_key
        for shard in checker.map.shards:
            nodes = [self.site.nodes[name] for name in shard.nodes]
            first, *others = (node.process.shards[shard.number].machine for node in nodes)
            if any(other.snapshot() != first.snapshot() for other in others):
                checker.violate(6, f"the replicas of {GroupText(shard)} differ")
            database = shard.database.number if shard.database else 0
            for queue in QUEUES:
                is_own = database == queue.database and (
                    database or slot_of(queue.key) in shard.slots
                )
                value = first.list_at(queue.key)
                held = tuple(value.listed(0, len(value), INT64_MAX)[1]) if value else ()
                if held != (histories[queue.key].states[-1] if is_own else ()):
                    checker.violate(6, f"{GroupText(shard)} ends with {held} in {queue}")
        self.clients.excuse_losses()
        for queue in QUEUES:
            histories[queue.key].check([it for it in self.clients.calls if it.queue == queue])

    def digest(self) -> str:
        """Return a hash of the run's event count, replies and queues, to compare replays."""
        replies = [(call.returned_us, call.is_ok and call.reply) for call in self.clients.calls]
        states = [history.states for history in self.histories.by_key.values()]
        seen = repr((self.clock.scheduled_count, replies, states)).encode()
        return hashlib.blake2b(seen, digest_size=16).hexdigest()
