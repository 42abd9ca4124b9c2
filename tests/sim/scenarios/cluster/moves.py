"""Simulated runs in which a node dies, or its disk hangs, at a chosen step of a replica move."""

from dataclasses import dataclass

from ringleader.runtime.membership.map.cluster_map import MAP_GROUP, Move, MoveStep
from ringleader.runtime.membership.planner import requests
from ringleader.sim.runner import Settings, Simulation
from ringleader.sim.scenarios.cluster.clients import THINK_US
from ringleader.sim.scenarios.cluster.faults import in_role
from ringleader.sim.scenarios.cluster.scenario import ClusterScenario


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
