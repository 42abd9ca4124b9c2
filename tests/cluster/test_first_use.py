"""Databases of real nodes begin at their first use, and survive restarts, losses and splits."""

import shutil
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from cluster.processes import Cluster, wait_until
from cluster.test_identity import refusal

from ringleader.runtime.membership.map.cluster_map import ClusterMap
from ringleader.runtime.membership.map.effective import stored_map

pytestmark = [pytest.mark.soak, pytest.mark.parametrize("consensus", ["raft", "paxos"])]


def started(tmp_path: Path, consensus: str) -> Cluster:
    # An election on a busy machine would be an excuse for errors.
    settings = {"consensus": consensus, "shards": 1, "timing": {"election_ms": 1000}}
    cluster = Cluster(tmp_path, settings=settings)
    cluster.launch()
    return cluster


def call(cluster: Cluster, name: str, database: int, *command: Any) -> Any:
    with cluster.connect(name, seconds=20) as client:
        assert client.call("SELECT", database) == b"OK"
        return client.call(*command)


def map_of(cluster: Cluster, name: str) -> ClusterMap:
    found = stored_map(cluster.nodes[name].directory)
    assert found is not None
    return found


def test_first_uses_beside_splits_survive_a_restart(tmp_path: Path, consensus: str) -> None:
    with started(tmp_path, consensus) as cluster, ThreadPoolExecutor(9) as pool:
        cluster.wait_ready()
        counts = pool.map(lambda name: call(cluster, name, 1, "INCR", "n"), [*cluster.nodes] * 3)
        assert sorted(counts) == [*range(1, 10)]
        keys = {f"k{number}": b"%d" % number for number in range(40)}
        assert cluster.call("eu-1", "MSET", *(it for pair in keys.items() for it in pair)) == b"OK"
        splitting, used = pool.submit(cluster.admin, "eu-1", "split", "--shards=4"), [1]
        wait_until(lambda: map_of(cluster, "eu-1").policy.shards or splitting.done(), "it splits")
        for database in range(2, 6):
            assert call(cluster, f"eu-{1 + database % 3}", database, "SET", "n", database) == b"OK"
            used.append(database)
        splitting.result()
        for _ in range(2):
            for name in cluster.nodes:
                values = [call(cluster, name, database, "GET", "n") for database in used]
                assert values == [b"9", b"2", b"3", b"4", b"5"]
                assert cluster.call(name, "MGET", *keys) == [*keys.values()]
                assert cluster.call(name, "DBSIZE") == len(keys)
            map = map_of(cluster, "eu-1")
            assert ([*map.databases], len(map.slot_shards), len(map.shards)) == (used, 4, 9)
            cluster.kill(*cluster.nodes)
            cluster.start()


def test_a_node_that_missed_the_first_use_becomes_a_voter(tmp_path: Path, consensus: str) -> None:
    with started(tmp_path, consensus) as cluster:
        coordinator = cluster.healthy("eu-1")["coordinator"]
        one, other = (name for name in cluster.nodes if name != coordinator)
        cluster.kill(coordinator)
        assert call(cluster, one, 7, "SET", "k", "v") == b"OK"
        cluster.start(coordinator)

        def is_rebuilt() -> bool:
            replicas = map_of(cluster, one).databases[7].replicas
            return any(it.node == coordinator and it.replica_id > 3 for it in replicas)

        wait_until(is_rebuilt, "its replica has a new id")
        cluster.healthy(one)
        cluster.kill(one)
        assert call(cluster, coordinator, 7, "APPEND", "k", "w") == 2
        assert call(cluster, other, 7, "GET", "k") == b"vw"


def test_an_open_database_serves_without_a_coordinator(tmp_path: Path, consensus: str) -> None:
    with started(tmp_path, consensus) as cluster:
        cluster.healthy("eu-1")
        cluster.admin("eu-1", "set", "--db", "1", "replicas", "1")
        assert call(cluster, "eu-1", 1, "SET", "k", "v") == b"OK"
        (holder,) = map_of(cluster, "eu-1").databases[1].nodes
        wait_until(lambda: not map_of(cluster, holder).databases[1].is_opening, "that is saved")
        cluster.kill(*cluster.nodes)
        cluster.launch(holder)
        assert wait_until(lambda: call(cluster, holder, 1, "GET", "k"), "it serves") == b"v"
        assert call(cluster, holder, 1, "APPEND", "k", "w") == 2


@pytest.mark.parametrize("loss", ["log", "directory"])
def test_a_lost_disk_is_fetched_again(tmp_path: Path, consensus: str, loss: str) -> None:
    with started(tmp_path, consensus) as cluster:
        cluster.healthy("eu-1")
        cluster.admin("eu-1", "set", "--db", "2", "replicas", "1")
        for database in (1, 2):
            assert call(cluster, "eu-1", database, "SET", "k", "v") == b"OK"
        (lost,) = map_of(cluster, "eu-1").databases[2].nodes
        one, other = (name for name in cluster.nodes if name != lost)
        directory = cluster.nodes[lost].directory
        cluster.stop(lost)
        if loss == "log":
            assert "database 2" in refusal(cluster, lost, "--refetch")
        shutil.rmtree(directory / "log" if loss == "log" else directory)
        cluster.launch(lost, options=["--refetch"])
        cluster.wait_ready(lost)
        marker = directory / "refetch.json"
        wait_until(lambda: '"shards": []' in marker.read_text("utf-8"), "all groups are back")
        assert "database 2 starts again empty" in cluster.nodes[lost].log.read_text("utf-8")
        cluster.kill(one)
        assert call(cluster, lost, 1, "APPEND", "k", "w") == 2
        assert call(cluster, other, 2, "APPEND", "k", "w") == 1
