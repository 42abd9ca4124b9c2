"""A node that returns at once without its data is not judged by its previous process's report."""

import pytest
from sim.scenarios.cluster.test_simulated_cluster import sound

from ringleader.runtime.membership.map.cluster_map import MAP_GROUP
from ringleader.sim.profiles import SECOND
from ringleader.sim.runner import Settings
from ringleader.sim.scenarios.cluster.scenario import ClusterScenario


class QuickRestart(ClusterScenario):
    def __init__(self, settings: Settings) -> None:
        super().__init__(settings)
        self.site.is_calm, self.site.is_unattended = False, True

    def play(self) -> None:
        self.operator.bootstrap(self.count, 3)
        self.wait(self.unfinished)
        self.wait(self.health.problems)
        node = next(it for it in self.site.running() if it.id != self.checker.leader(MAP_GROUP))
        groups = {*node.process.drivers}
        node.power = False
        node.crash(SECOND)
        node.wipe(keeps_directory=False)
        self.clock.run(self.clock.now_us + SECOND // 2)
        for _ in range(500):
            self.clock.run(self.clock.now_us + SECOND // 100)
            is_whole = node.is_serving and groups <= node.process.drivers.keys()
            if not is_whole and not any(self.health.problems()):
                self.checker.violate(8, f"the status is healthy, but {node.id} lacks its data")
        self.wait(self.unfinished)
        self.finish()


@pytest.mark.ci
@pytest.mark.parametrize("consensus", ["raft", "paxos"])
def test_the_cluster_is_not_healthy_until_the_node_has_its_data(consensus: str) -> None:
    sound(Settings(1, "lan-3", faults="none", consensus=consensus), QuickRestart)
