"""Nodes of the last release and of today in one cluster, under kills, stops, moves and splits."""

import shutil
import time
from pathlib import Path

import pytest
from cluster.history import Load
from cluster.nemesis import Nemesis
from cluster.pages import status as node_status
from cluster.processes import Cluster, wait_until
from cluster.releases import LAST, release
from support.scale import SEED, scaled

from ringleader.runtime.datadir.level import NEWEST

pytestmark = pytest.mark.soak

#: Snapshots go from one version to the other.  And logs stay short: an uncompiled log is slow.
BALLAST_BYTES = 30_000
REST_SECONDS = 10.0


class Mixer(Nemesis):
    """A node that went down comes back as either version; there is always one of each."""

    def __init__(self, cluster: Cluster, load: Load, seed: int, old: Path) -> None:
        super().__init__(cluster, load, seed)
        self.old = old

    def heal(self) -> None:
        nodes = self.cluster.nodes.values()
        for node in (each for each in nodes if not each.is_running):
            node.release = self.rng.choice((self.old, None))
            if len({each.release for each in nodes}) == 1:
                node.release = None if node.release else self.old
            self._tell(f"{node.name} will run {LAST if node.release else 'this tree'}")
        super().heal()
        time.sleep(REST_SECONDS)


def test_versions_are_mixed(tmp_path: Path, consensus: str) -> None:
    old = release(LAST, tmp_path / "last")
    settings = {"consensus": consensus, "shards": 2, "timing": {"election_ms": 400}}
    with Cluster(tmp_path / "c", settings=settings) as cluster:
        for node in cluster.nodes.values():
            node.release = old
        cluster.start()
        cluster.stop("eu-1")
        cluster.nodes["eu-1"].release = None
        cluster.start("eu-1")
        load = Load(cluster, SEED, clients=3, think_seconds=0.1, ballast_bytes=BALLAST_BYTES)
        nemesis = Mixer(cluster, load, SEED, old)
        with load:
            load.wait_for_progress()
            nemesis.run(scaled(15, 40))
        load.verify()
        print(*nemesis.story, sep="\n")


@pytest.mark.soak("paxos")
@pytest.mark.ci("raft")
def test_a_mixed_cluster_joins_moves_splits_and_refetches(tmp_path: Path, consensus: str) -> None:
    old = release(LAST, tmp_path / "last")
    # On a busy machine, the uncompiled release needs half a second for a round trip.
    settings = {"consensus": consensus, "shards": 2, "timing": {"election_ms": 1500}}
    with Cluster(tmp_path / "c", settings=settings) as cluster:
        cluster.nodes["eu-2"].release = cluster.nodes["eu-3"].release = old
        cluster.start()
        with Load(cluster, SEED, clients=2, think_seconds=0.1) as load:
            load.wait_for_progress()
            cluster.join("eu-4", "eu-2")
            cluster.wait_ready("eu-4")
            cluster.admin("eu-1", "split", "--shards=4")
            cluster.admin("eu-4", "rebalance")
            for name in ("eu-1", "eu-3"):
                cluster.healthy("eu-4")
                cluster.kill(name)
                shutil.rmtree(cluster.nodes[name].directory / "log")
                cluster.launch(name, options=["--refetch"])
                cluster.wait_ready(name)
                marker = cluster.nodes[name].directory / "refetch.json"
                wait_until(
                    lambda marker=marker: '"shards": []' in marker.read_text("utf-8"),
                    f"all shards of {name} are back",
                )
                load.wait_for_progress()
        load.verify()
        status = cluster.healthy("eu-1")
        assert status["level"] == NEWEST
        assert node_status(cluster, "eu-4")["shards"]
        assert len(cluster.call("eu-2", "CLUSTER", "SLOTS")) == 4
