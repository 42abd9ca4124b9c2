"""All disks fill up and get room again, under each of the three services."""

from functools import partial

import pytest
from sim.scenarios.cluster.cluster_mutants import settings
from sim.scenarios.cluster.test_simulated_cluster import sound
from support.scale import seeds

from ringleader.errors import StorageError
from ringleader.sim.runner import SECOND
from ringleader.sim.scenarios.cluster.scenario import ClusterScenario, OperatedCluster
from ringleader.sim.scenarios.members.scenario import MemberScenario
from ringleader.storage import group_log

pytestmark = pytest.mark.ci


class FullDisks:
    """For a while, no snapshot has room. Then the log of one node has none either."""

    def __init__(self, run: OperatedCluster, monkeypatch: pytest.MonkeyPatch) -> None:
        self.run, self.site, self.is_full = run, run.site, False
        self.site.is_calm = False
        self.site.sizes = self.site.sizes._replace(snapshot_bytes_min=1000)
        self.discarded: set[int] = set()
        attempt = group_log._Saving._attempt

        def failing(saving, error, step):
            """Fail before the file exists, at its first piece, or at its end."""
            if self.is_full and (step.__name__ != "_begin" or run.random.random() < 0.5):
                error = StorageError("the disk is full")
                self.discarded.add(saving.group.number)
            attempt(saving, error, step)

        monkeypatch.setattr(group_log._Saving, "_attempt", failing)

    def happen(self, write=lambda: None) -> None:
        run, nodes = self.run, self.site.running()
        self.is_full = True
        for node in nodes:
            node.run(node.process.runtime.snapshots.request)
        run.clock.run(run.clock.now_us + 3 * SECOND)
        assert [(it.boot, it.process.runtime.failed) for it in nodes] == [(1, None)] * len(nodes)
        assert all(it.process.runtime.status()["service_warnings"] for it in nodes)
        victim = run.random.choice(nodes)
        victim.disk.full = True
        write()
        run.wait(lambda: iter(["the node with the full log has not exited"] * victim.up))
        victim.disk.full = self.is_full = False
        run.wait(partial(self.failures, nodes))

    def failures(self, nodes):
        for node in nodes:
            if not node.is_serving or node.process.runtime.snapshots.failure:
                yield f"{node.id} has not recovered"


@pytest.mark.soak("2")
@pytest.mark.parametrize("seed", seeds([1, 2], soak=24))
def test_the_store_and_the_lock_service_go_on(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    class Scenario(ClusterScenario):
        def play(self) -> None:
            disks, self.operator.has_locks = FullDisks(self, monkeypatch), True
            self.operator.bootstrap(self.count, 3)
            self.locks.start()
            self.wait(self.unfinished)
            disks.happen()
            assert {0, self.site.config.cell.number} <= disks.discarded
            self.site.is_healed = True
            self.finish()

    sound(settings(seed, faults="none", nodes=3, clients=2), Scenario)


@pytest.mark.soak("5")
@pytest.mark.parametrize("seed", seeds([2, 5], soak=24))
def test_replicated_objects_go_on(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    class Scenario(MemberScenario):
        def _check(self) -> None:
            disks = FullDisks(self, monkeypatch)
            self.burst()
            self.wait(self._unsettled)
            disks.happen(self.burst)
            assert 0 in disks.discarded
            self.wait(self._unsettled)
            super()._check()

        def burst(self) -> None:
            for node in self._members():
                node.run(node.process.program.burst)

    sound(settings(seed, faults="none", nodes=3, duration_us=SECOND // 2), Scenario)
