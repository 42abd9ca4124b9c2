"""Simulates the two ways in which a cluster gets its first map: as a new one, and with old data."""

from dataclasses import dataclass

from ringleader.runtime.datadir import identity, level
from ringleader.runtime.membership.map.cluster_map import ClusterMap
from ringleader.sim.runner import Settings, Simulation
from ringleader.sim.scenarios.cluster.computer import Computer
from ringleader.sim.scenarios.cluster.scenario import ClusterScenario


@dataclass(frozen=True)
class Founding:
    """Creates runs in which nodes crash and lose their directories while the cluster is founded.

    Attributes:
        is_from_environment: the nodes have variables instead of a cluster file.
    """

    is_from_environment: bool = False

    def __call__(self, settings: Settings) -> Simulation:
        return _FoundingScenario(settings, self)


class _FoundingScenario(ClusterScenario):
    """One node starts late. Any directory may be lost before that, and one is lost afterwards."""

    def __init__(self, settings: Settings, plan: Founding) -> None:
        super().__init__(settings)
        site = self.site
        site.is_calm, site.is_unattended = False, True
        site.is_from_environment = plan.is_from_environment

    def play(self) -> None:
        """Found the cluster under faults, and check its first map and its final state."""
        site, random, checker = self.site, self.random, self.checker
        self.operator.has_locks = random.random() < 0.5
        self.operator.bootstrap(self.count, 3)
        late, *early = nodes = random.sample([*site.nodes.values()], self.count)
        late.lost = True
        for node in random.choices(early, k=2):
            self._pass(2 * site.election_us)
            node.crash(random.randrange(site.election_us))
            node.wipe(keeps_directory=False)
            node.is_wiped = False  # it must not be taken for a node that has lost data
        self._pass(2 * site.election_us)
        late.revive()
        due_us = self.clock.now_us + 6 * site.election_us
        while not checker.map.epoch and self.clock.now_us < due_us:
            self._pass(site.election_us // 2)
            random.choice(nodes).crash(random.randrange(site.election_us // 2))
        self.wait(self.unfinished)
        if self.operator.has_locks:
            self.locks.start()
        self._check(checker.maps[1], nodes)
        self._pass(2 * site.election_us)
        late.crash(site.election_us)
        late.wipe(keeps_directory=False)
        self.finish()

    def _pass(self, most_us: int) -> None:
        """Run the simulation for a random time."""
        self.clock.run(self.clock.now_us + self.random.randrange(most_us))

    def _check(self, first: ClusterMap, nodes: list[Computer]) -> None:
        """Check the first map's level, admin key and locks, and the place and disk of each node."""
        has_locks = bool(first.reserved_groups) == self.operator.has_locks
        if first.head.level != level.NEWEST or not first.head.admin_key or not has_locks:
            self.checker.violate(20, f"the first map is not complete: {first}")
        for node in nodes:
            own, listed = self.site.config.node(node.id), first.nodes[node.id]
            has_disk = listed.disk in ("", identity.read(node.directory)[identity.DISK])
            if not has_disk or (listed.dc, listed.zone) != (own.dc, own.zone):
                self.checker.violate(20, f"the first map is wrong about {listed}")


class OldDirectories(ClusterScenario):
    """The usual run, whose nodes begin with directories of the first level, which have no map."""

    def __init__(self, settings: Settings) -> None:
        super().__init__(settings)
        self.site.is_old = True
