"""A cluster is founded once and whole, and finishes an upgrade, whatever fails meanwhile."""

from collections.abc import Iterator

import pytest
from sim.scenarios.cluster.cluster_mutants import settings
from sim.scenarios.cluster.founding import Founding, OldDirectories
from sim.scenarios.cluster.test_simulated_cluster import sound
from support.scale import seeds

from ringleader.sim.runner import SECOND
from ringleader.sim.scenarios.cluster.scenario import ClusterScenario


@pytest.mark.soak
@pytest.mark.ci("1-False", "1-True")
@pytest.mark.parametrize("is_from_environment", [False, True])
@pytest.mark.parametrize("seed", seeds(range(1, 3), soak=24))
def test_a_cluster_forms_although_directories_are_lost(
    seed: int, is_from_environment: bool
) -> None:
    coverage = sound(
        settings(seed, faults="none", clients=2), Founding(is_from_environment)
    ).coverage
    assert coverage["directories lost"] == 3


class LostPartner(ClusterScenario):
    """Of two nodes that share no shard, one loses its directory just before the first map."""

    def play(self) -> None:
        site = self.site
        site.is_calm, site.is_unattended, self.operator.has_locks = False, True, True
        self.operator.bootstrap(2, 1)
        while not any(it.process.runtime.peers.disks.state == "member" for it in site.running()):
            self.clock.run(self.clock.now_us + 200)
        assert not self.checker.map.epoch
        site.nodes["n1"].crash(site.election_us)
        site.nodes["n1"].wipe(keeps_directory=False)
        self.wait(self.incomplete, 30 * SECOND)

    def incomplete(self) -> Iterator[str]:
        for name, node in self.site.nodes.items():
            agent = node.process.agent if node.is_serving else None
            if not (agent and agent.map.reserved_groups) or agent.replicas.lost():
                yield f"{name} lacks replicas"


def test_two_nodes_with_single_replicas_form_a_cluster_although_one_is_lost() -> None:
    LostPartner(settings(1, faults="none", clients=0, nodes=2)).run()


@pytest.mark.soak
@pytest.mark.ci("1")
@pytest.mark.parametrize("seed", seeds(range(1, 3), soak=12))
def test_directories_without_a_map_get_one_under_faults(seed: int) -> None:
    sound(settings(seed, duration_us=8 * SECOND), OldDirectories)
