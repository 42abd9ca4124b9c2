"""Simulates the two accidents that no majority survives: empty volumes, and nodes lost for good.

The clients pause before each accident until all replicas have caught up. So no write may be lost,
and the usual check of their history applies.
"""

from collections.abc import Iterator

from ringleader.runtime.datadir.replica_ids import replica_id_of
from ringleader.runtime.membership.planner import requests
from ringleader.runtime.membership.report import RECOVERY_INTERRUPTED
from ringleader.sim.runner import Settings
from ringleader.sim.scenarios.cluster.computer import Computer
from ringleader.sim.scenarios.cluster.scenario import ClusterScenario


class Disaster(ClusterScenario):
    """A simulated run of a settled cluster, with an accident in its middle."""

    def __init__(self, settings: Settings) -> None:
        super().__init__(settings)
        self.site.is_calm, self.site.is_unattended = False, True

    def play(self) -> None:
        """Bootstrap and use the cluster, have the accident, and check the final state."""
        self.settle()
        self.accident([*self.site.nodes.values()])
        self.wait(self.unfinished)
        for client in range(self.settings.clients):
            self.clients.burst(self.site.running()[client % len(self.site.running())], self.random)
        self.finish()

    def settle(self) -> None:
        """Bootstrap and use the cluster, and let all replicas catch up."""
        operator = self.operator
        operator.has_locks = not self.site.has_databases and self.random.random() < 0.5
        operator.bootstrap(self.count, self.random.choice((3, 5)) if self.count >= 5 else 3)
        if operator.has_locks:
            self.locks.start()
        self.wait(self.unfinished)
        self.pass_elections(2)
        self.clients.is_stopped = self.locks.is_stopped = True
        self.wait(self.unsettled)
        self.pass_elections(2)

    def pass_elections(self, count: float) -> None:
        """Run the simulation for this many election timeouts."""
        self.clock.run(self.clock.now_us + round(count * self.site.election_us))

    def accident(self, nodes: list[Computer]) -> None:
        """Have the accident, and do what the operator must do afterwards."""
        raise NotImplementedError


class EmptyVolumes(Disaster):
    """All nodes stop. All but one start first, without their volumes, which are mounted later."""

    def accident(self, nodes: list[Computer]) -> None:
        """Check that the empty nodes vote in nothing, with and without the intact one."""
        intact, *empty = self.random.sample(nodes, len(nodes))
        for node in nodes:
            node.power = False
            node.crash(8 * self.site.election_us if node is intact else 0)
        volumes = [(it.disk.image(), it.directory.files.copy(), it.disk_id) for it in empty]
        for node in empty:
            node.wipe(keeps_directory=False)
        for _ in range(12):
            self.pass_elections(1)
            for node in empty:
                if node.up and node.process.drivers:
                    self.checker.violate(20, f"{node.id} votes, although its volume is empty")
        for node, (log, files, node.disk_id) in zip(empty, volumes, strict=True):
            node.crash(0)
            node.disk.revert(log)
            node.directory.files.clear()
            node.directory.files.update(files)
            node.is_wiped = False


class LostMajority(Disaster):
    """A majority of one shard's replicas is damaged or lost for good, and the operator recovers.

    Sometimes a node that was declared lost returns, or a survivor crashes before or during its
    takeover.
    """

    request = requests.Recover()

    def accident(self, nodes: list[Computer]) -> None:
        """Destroy a majority of a shard, and ask for a forced recovery until it has worked."""
        site, checker, random = self.site, self.checker, self.random
        holders = random.choice(checker.map.shards).nodes
        names = random.sample(holders, len(holders) // 2 + 1)
        self._survivors = sorted({*holders} - {*names})
        gone = tuple(names[: random.choice((0, 1, 1, len(names)))])
        for node in (site.nodes[name] for name in names):
            node.lost = node.id in gone
            node.crash(0)
            if not node.lost and not (random.randrange(2) and node.disk.flip_newest()):
                node.wipe()
        checker.expects_recovery = True
        checker.on_recovery, checker.on_takeover = self._on_recovery, self._on_takeover
        self.request = requests.Recover(gone, accepts_loss=True)
        for _ in range(10):
            self.pass_elections(4)
            self.operator.ask(self.request)
            self.wait(lambda: (f"{it} has no answer" for it in self.operator.open.values()))
            if any(group.takeover for group in checker.map.groups.values()):
                break
        else:
            checker.violate(12, "the cluster refuses to recover")
        if gone and random.randrange(2):
            site.nodes[gone[0]].revive()

    def unfinished(self) -> Iterator[str]:
        """Repeat the request if a node's status asks for that, and yield the unfinished work."""
        if self.checker.expects_recovery and not self.operator.open:
            for node in self.site.running():
                status = node.process.agent.status()
                is_current = status.epoch >= self.checker.map.epoch
                if is_current and any(RECOVERY_INTERRUPTED in it for it in status.problems):
                    self.checker.coverage["recoveries repeated"] += 1
                    self.operator.ask(self.request)
                    break
        yield from super().unfinished()

    def _on_recovery(self, number: int) -> None:
        """Sometimes crash a second survivor before it has saved the map that stops its replica."""
        coverage, heirs = self.checker.coverage, self.checker.map.groups[number].nodes
        others = [self.site.nodes[it] for it in self._survivors if it not in heirs]
        is_due = len(self._survivors) > 1 and not coverage["crashes before a takeover"]
        if is_due and self.random.random() < 0.3:
            coverage["crashes before a takeover"] += 1
            others[0].power = True
            self.clock.after(0, others[0].crash, 3 * self.site.election_us)

    def _on_takeover(self, number: int) -> None:
        """Check that no remaining node still runs an earlier replica of the group."""
        checker = self.checker
        for node in self.site.running():
            listed, driver = checker.map.nodes.get(node.id), node.process.drivers.get(number)
            runs = listed and not listed.is_gone and driver and driver.failed is None
            if runs and replica_id_of(driver.core.id) < checker.groups[number].first_id:
                checker.violate(20, f"{driver.core.id} still runs {checker.map.title(number)}")
        if not checker.coverage["crashes in a takeover"] and self.random.random() < 0.5:
            checker.coverage["crashes in a takeover"] += 1
            heirs = [it.nodes[0] for it in checker.map.groups.values() if it.takeover]
            node = self.site.nodes[self.random.choice(heirs)]
            node.power = True
            self.clock.after(self.random.randrange(5000), node.crash, self.site.election_us)
