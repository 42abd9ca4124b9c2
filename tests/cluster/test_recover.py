"""Real clusters after accidents that no majority survives, and the bootstrap that prevents one."""

import shutil
import time
from pathlib import Path

import hiredis
import pytest
from cluster.history import read_all
from cluster.pages import status
from cluster.processes import Cluster, wait_until
from cluster.test_lost_disk import KEYS, write
from cluster.test_lost_entries import only_holder
from cluster.test_refetch import damage, log_of

from ringleader import locks

pytestmark = pytest.mark.soak

VALUES = [f"v of {key}".encode() for key in KEYS]


def token(cluster: Cluster, name: str) -> int:
    hosts = f"127.0.0.1:{cluster.nodes[name].locks_port}"
    with locks.connect(hosts, timeout=10) as cell, cell.lock("/job") as held:
        return held.generation


@pytest.mark.ci("raft")
def test_one_command_recovers_from_a_dead_and_a_damaged_node(
    tmp_path: Path, consensus: str
) -> None:
    settings = {"consensus": consensus, "shards": 2, "locks": {"timeout_ms_max": 6000}}
    with Cluster(tmp_path / "c", settings=settings) as cluster:
        survivor, damaged, dead = cluster.nodes
        cluster.start()
        for name in cluster.nodes:
            cluster.healthy(name)
        write(cluster, survivor, KEYS)
        assert cluster.call(survivor, "ACL", "SETUSER", "ann") == b"OK"
        before = token(cluster, survivor)
        cluster.kill(damaged, dead)
        failed_s = time.monotonic()
        damage(log_of(cluster, damaged))
        cluster.launch(damaged)
        wait_until(lambda: "cannot be trusted" in status(cluster, damaged)["waiting"], "it waits")

        def refusal(*words: str) -> str:
            return str(cluster.admin(survivor, "recover", *words, codes=(1, 2)))

        wait_until(lambda: f"first start {dead}" in refusal(), "the dead node must be named")
        assert f"writes that {survivor} has not received will be lost" in refusal(dead)
        assert "a revoked password may work again" in refusal(dead)
        assert cluster.admin(survivor, "recover", dead, "--dry-run")["plan"]["warnings"]
        assert not (cluster.nodes[damaged].directory / "refetch.json").exists()

        cluster.admin(survivor, "recover", dead, "--accept-loss")
        assert time.monotonic() - failed_s > 5, "a session may have lasted so long"
        nodes = cluster.healthy(survivor)["nodes"]
        assert [(it["name"], it["shards"]) for it in nodes] == [(survivor, 2), (damaged, 2)]
        assert read_all(cluster, damaged, KEYS) == VALUES
        assert token(cluster, damaged) > before + 2**40
        assert "replica failed" not in cluster.nodes[survivor].log.read_text("utf-8")
        # The node that was declared lost returns, and learns of its removal.
        write(cluster, damaged, ["later"])
        cluster.launch(dead)
        wait_until(lambda: not cluster.nodes[dead].is_running, "the removed node stops")
        cluster.kill(survivor, damaged)
        cluster.start(survivor, damaged)
        assert read_all(cluster, survivor, ["later"]) == [b"v of later"]


@pytest.mark.soak("paxos")
def test_the_most_advanced_survivor_takes_over(tmp_path: Path, consensus: str) -> None:
    settings = {"consensus": consensus, "shards": 1, "replicas": 5}
    with Cluster(tmp_path / "c", {"eu": 5}, settings) as cluster:
        behind, ahead, *lost = cluster.nodes
        cluster.start()
        for name in cluster.nodes:
            cluster.healthy(name)
        cluster.kill(behind, lost[0])
        wait_until(lambda: cluster.call(ahead, "SET", "k", "newest"), "it is written")
        cluster.kill(ahead, *lost[1:])
        cluster.launch(behind)
        wait_until(lambda: status(cluster, behind)["shards"], "it runs")

        def plan() -> object:
            return cluster.admin(behind, "recover", *lost, "--dry-run", codes=(0, 1, 2))

        cluster.launch(ahead)
        wait_until(lambda: "first start" not in str(plan()), "both have met")
        assert f"{ahead} has not received will be lost from shard 0" in str(plan())
        cluster.admin(behind, "recover", *lost, "--accept-loss")
        assert wait_until(lambda: cluster.call(behind, "GET", "k"), "it serves") == b"newest"


def test_a_database_without_a_surviving_copy_starts_again_empty(tmp_path: Path) -> None:
    with Cluster(tmp_path / "c", settings={"shards": 1}) as cluster:
        cluster.start()
        cluster.healthy("eu-1")
        write(cluster, "eu-1", KEYS)
        holder = only_holder(cluster, "1")
        survivor, other = sorted(cluster.nodes.keys() - {holder})
        cluster.kill(holder, other)
        wait_until(lambda: "down" in str(cluster.admin(survivor, "status", codes=(0, 1))), "down")
        done = cluster.admin(survivor, "recover", holder, other, "--accept-loss")
        assert "no copy of database 1 has survived" in str(done["plan"]["warnings"])
        assert read_all(cluster, survivor, KEYS) == VALUES
        assert cluster.call(survivor, "GETSET", "only", "again", db=1) is None
        assert cluster.call(survivor, "GET", "only", db=1) == b"again"


def test_two_empty_volumes_wait_for_the_third_node(tmp_path: Path) -> None:
    with Cluster(tmp_path / "c", settings={"shards": 2}) as cluster:
        a, b, c = cluster.nodes
        cluster.start()
        write(cluster, a, KEYS)
        cluster.stop()
        for name in (b, c):
            cluster.nodes[name].directory.rename(tmp_path / name)
        cluster.launch(b, c)
        wait_until(lambda: status(cluster, b)["peers"][c]["connected"], "they meet")
        time.sleep(2)
        with pytest.raises(hiredis.ReplyError, match="CLUSTERDOWN"):
            cluster.call(b, "GET", KEYS[0])
        assert f"{a} cannot be asked" in status(cluster, b)["waiting"]
        assert "--new" in status(cluster, b)["waiting"]
        cluster.kill(b, c)
        for name in (b, c):
            shutil.rmtree(cluster.nodes[name].directory)
            (tmp_path / name).rename(cluster.nodes[name].directory)
        cluster.start(b, c)
        assert read_all(cluster, b, KEYS) == VALUES


@pytest.mark.parametrize("is_complete", [True, False])
def test_a_cluster_has_all_features_at_its_first_write(tmp_path: Path, is_complete: bool) -> None:
    with Cluster(tmp_path / "c", settings={"shards": 2}) as cluster:
        a, b, c = cluster.nodes
        if is_complete:
            cluster.launch()
        else:
            cluster.launch(a, b, options=["--new"])
        wait_until(lambda: cluster.call(a, "SET", "k", "v"), "it is written")
        with cluster.connect(a) as client:
            client.send(("MULTI",), ("SET", "a", "1"), ("SET", "b", "2"), ("EXEC",))
            assert [client.reply() for _ in range(4)][-1] == [b"OK", b"OK"]
        if not is_complete:
            cluster.start(c)
            cluster.healthy(c)
