"""Runs a simulated cluster: admin requests under faults, then recovery, then the final checks."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from random import Random
from typing import Final

from ringleader.runtime.membership.map.cluster_map import MAP_GROUP, Move, MoveStep, encode
from ringleader.runtime.membership.planner import requests
from ringleader.sim import profiles
from ringleader.sim.runner import Settings, Simulation
from ringleader.sim.scenarios.cluster import copies, ending
from ringleader.sim.scenarios.cluster.clients import THINK_US, AppendClients, keys_of
from ringleader.sim.scenarios.cluster.computer import Site
from ringleader.sim.scenarios.cluster.faults import ClusterNemesis, fail_replica, in_role
from ringleader.sim.scenarios.cluster.health import HealthCheck
from ringleader.sim.scenarios.cluster.locks import LockClients
from ringleader.sim.scenarios.cluster.operator import Operator
from ringleader.sim.scenarios.cluster.process import Process

#: The limit for each wait after the faults have ended. A move waits a minute for a dead target.
TIMEOUT_US: Final = 180_000_000
LOOK_US: Final = 250_000


class OperatedCluster:
    """A simulated cluster with its operator. A subclass adds the clients and the course of a run.

    Attributes:
        count: the number of nodes at the bootstrap.
    """

    timeout_us = TIMEOUT_US

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        profile, faults = profiles.profile(settings.profile), profiles.faults(settings.faults)
        self.site = site = Site(profile, faults, settings.seed, settings.consensus, Process)
        self.clock, self.network, self.checker = site.clock, site.network, site.checker
        self.random = Random(f"{settings.seed}:cluster")
        self.count = settings.nodes or self.random.randint(3, len(profile.nodes))
        self.operator = Operator(site, min(self.count, self.random.choice((1, 2, 2, 3, 3, 3))))

    def run(self) -> None:
        """Play the run, and end its processes whatever happens."""
        try:
            self.play()
        finally:
            self.site.close()

    def play(self) -> None:
        """Bootstrap the cluster, use it, and check it."""
        raise NotImplementedError

    def wait(self, reasons: Callable[[], Iterator[str]], timeout_us: int = 0) -> None:
        """Run the simulation until `reasons` yields nothing. Fail the run after `timeout_us`."""
        timeout_us = timeout_us or self.timeout_us
        due_us = self.clock.now_us + timeout_us
        while why := next(reasons(), ""):
            if self.clock.now_us > due_us:
                self.checker.violate(12, f"after {timeout_us // 10**6} s without faults, {why}")
            self.clock.run(self.clock.now_us + LOOK_US)

    def unfinished(self) -> Iterator[str]:
        """Let the simulated operator take any manual steps of recovery, and then yield a
        description of each unanswered admin request and each unfinished replica move, admin job or
        cleanup."""
        self.operator.intervene()
        yield from (f"{request} has no answer" for request in self.operator.open.values())
        yield from ending.unfinished(self.site)
        coordinator = self.site.nodes.get(self.checker.leader(MAP_GROUP))
        heard = (
            coordinator.process.agent.liveness.up()
            if coordinator and coordinator.is_serving
            else {}
        )
        yield from (
            f"the coordinator misses {it}" for it in self.checker.map.nodes if it not in heard
        )


class ClusterScenario(OperatedCluster):
    """One simulated run of a whole cluster with random admin requests and faults.

    It implements `sim.runner.Simulation`. The first request always makes replicas move.
    """

    def __init__(self, settings: Settings) -> None:
        super().__init__(settings)
        self.clients = AppendClients(self.site, settings.clients)
        self.health = HealthCheck(self.site)
        self.locks = LockClients(self.site)

    def play(self) -> None:
        """Bootstrap the cluster, run it under faults, let it recover, and check the final state."""
        site, operator = self.site, self.operator
        operator.has_locks = (
            self.count >= 3 and not site.has_databases and self.random.random() < 0.5
        )
        operator.bootstrap(self.count, operator.fewest)
        if operator.has_locks:
            self.locks.start()
        if self.random.random() < 0.5:
            operator.replace(site.draft.shards[0].nodes[0])
        else:
            operator.add(self.random)
        nemesis = ClusterNemesis(operator, self.clients, self.settings.decisions())
        random = Random(f"{site.seed}:failed replica")
        if "crash" in site.faults.parts and random.random() < 0.4:
            at_us = random.randrange(self.settings.duration_us)
            self.clock.after(at_us, lambda _: fail_replica(site, random, self.settings.end_us))
        if not site.is_calm:
            copies.plan(site, self.settings.end_us)
        self.clock.run(self.settings.end_us)
        site.checker.note("all is healed")
        site.is_healed = True
        nemesis.heal()
        for node in site.nodes.values():
            node.start(node.boot)
        self.wait(self._unconnected)
        # Cancelled jobs and repairs may have left the replicas unevenly spread.
        operator.ask(requests.Rebalance())
        self.finish()
        ending.check_placement(site)

    def _unconnected(self) -> Iterator[str]:
        """Yield all unfinished work, and each node that another one regards as down.

        Any node may become the coordinator, and would then plan without the nodes that it misses.
        """
        yield from self.unfinished()
        names = self.checker.map.nodes
        for name in names:
            heard = self.site.nodes[name].process.agent.liveness.up()
            yield from (f"{name} misses {other}" for other in names if other not in heard)

    def unsettled(self) -> Iterator[str]:
        """Yield all unfinished work, unanswered commands and replicas that have not converged."""
        yield from self.unfinished()
        yield from (f"{call} has no answer" for call in self.clients.waiting())
        yield from ending.unsettled(self.site)
        yield from self.locks.unsettled()

    def finish(self) -> None:
        """Let the cluster settle, read all keys, and check the clients' history."""
        self.wait(self.unfinished)
        self.clients.is_stopped = self.locks.is_stopped = True
        self.wait(self.unsettled)
        nodes = [self.site.nodes[name] for name in self.checker.map.nodes]
        keys = [(number, key) for number in (0, *self.clients.databases) for key in keys_of(number)]
        reads = [
            self.clients.send(at, nodes[at % len(nodes)], number, key, [False])[0]
            for at, (number, key) in enumerate(keys)
        ]
        self.wait(self.unsettled)
        for read in reads:
            if not read.is_ok:
                self.checker.violate(12, f"a settled cluster refuses {read}")
        self.wait(self.health.problems)
        self.clients.check(ending.values(self.site))
        self.locks.check()

    def digest(self) -> str:
        """Return a hash of the run's event count, replies and final map, to compare replays."""
        replies = [(call.returned_us, call.is_ok and call.reply) for call in self.clients.calls]
        seen = repr((self.clock.scheduled_count, replies)).encode() + encode(self.checker.map)
        return hashlib.blake2b(seen, digest_size=16).hexdigest()


@dataclass(frozen=True)
class KillAtStep:
    """Creates simulated runs in which one node loses power at a chosen step of a replica move.

    A node is replaced. When a shard's move reaches `step`, the node in `role` loses power. The move
    must finish without another admin request.
    """

    step: MoveStep
    role: str

    def __call__(self, settings: Settings) -> Simulation:
        return _KillScenario(settings, self)


class _KillScenario(ClusterScenario):
    """A simulated run that replaces a node, and cuts one node's power at a chosen step of a replica
    move."""

    def __init__(self, settings: Settings, kill: KillAtStep) -> None:
        super().__init__(settings)
        self.kill = kill
        self.site.is_calm = False
        # Without retained entries, every move copies a snapshot.
        self.site.sizes = self.site.sizes._replace(keep_entries_max=0)
        self.clients.think_us = THINK_US[0]
        self.checker.on_step = self._on_step

    def play(self) -> None:
        """Replace a node of a settled cluster, and check the final state."""
        site, checker = self.site, self.checker
        self.operator.bootstrap(self.count, 3)
        self.wait(self.unfinished)
        self.clock.run(self.clock.now_us + 2 * site.election_us)
        for node in site.running():
            for number in node.process.shards:
                node.later(20_000 * number, node.process.take_snapshot, number)
        # The source leads some shards and not others, and if possible not the map.
        leaders = [checker.leader(shard.number) for shard in checker.map.shards]
        self.operator.replace(min(leaders, key=checker.leader(MAP_GROUP).__eq__))
        self.finish()

    def _on_step(self, number: int, move: Move, step: MoveStep) -> None:
        """Crash the chosen node when the move of a shard's replica first reaches the chosen
        step."""
        coverage = self.checker.coverage
        node = in_role(self.site, self.kill.role, number, move)
        if node and step == self.kill.step and number != MAP_GROUP and not coverage["kills"]:
            coverage["kills"] += 1
            self.clock.after(0, node.crash, self.random.choice((1, 4)) * self.site.election_us)


@dataclass(frozen=True)
class HungDisk:
    """Creates simulated runs in which a node's disk hangs forever and the node is taken out.

    Attributes:
        is_replaced: the node is replaced. Otherwise it is removed.
        step: the step of the first replica move at which the disk hangs. With None, it hangs before
            the admin request.
        is_idle: no client writes meanwhile, and each move needs a new snapshot.
    """

    is_replaced: bool = True
    step: MoveStep | None = None
    is_idle: bool = False

    def __call__(self, settings: Settings) -> Simulation:
        return _HungDiskScenario(settings, self)


class _HungDiskScenario(ClusterScenario):
    """A simulated run in which a node's disk hangs forever, and the node is replaced or removed."""

    def __init__(self, settings: Settings, plan: HungDisk) -> None:
        super().__init__(settings)
        self.plan = plan
        self.site.is_calm = False
        self.count = max(self.count, 4)

    def play(self) -> None:
        """Hang a leader's disk, replace or remove its node, and check the final state."""
        site, checker = self.site, self.checker
        self.operator.bootstrap(self.count, 3)
        self.wait(self.unfinished)
        self.clock.run(self.clock.now_us + 2 * site.election_us)
        if self.plan.is_idle:
            self.clients.is_stopped = True
            self.wait(self.unsettled)
            for each in site.running():
                each.process.agent.executor.log_bytes_max = 0
        node = site.nodes[checker.leader(self.random.choice((0, MAP_GROUP)))]

        def on_step(number: int, move: Move, step: MoveStep) -> None:
            if step == self.plan.step and not node.is_broken:
                node.hang_for_good()

        checker.on_step = on_step
        if self.plan.step is None:
            node.hang_for_good()
        if self.plan.is_replaced:
            before = checker.map.nodes.keys()
            self.operator.replace(node.id)
            self.wait(lambda: iter(["no node has joined"] * (checker.map.nodes.keys() <= before)))
        else:
            self.operator.ask(requests.Remove(node.id))
        self.finish()
