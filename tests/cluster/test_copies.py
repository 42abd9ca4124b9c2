"""Copies of real clusters leave their originals alone, and moved clusters find together."""

import shutil
from pathlib import Path

import pytest
from cluster.cells import CellCluster
from cluster.processes import Cluster, wait_until
from cluster.test_join import refused, run
from support.ports import free_ports

from ringleader.runtime.datadir import addresses
from ringleader.runtime.membership.map.effective import stored_map

pytestmark = pytest.mark.soak


def says(cluster: Cluster, name: str, words: str) -> None:
    log = cluster.nodes[name].log
    wait_until(lambda: words in log.read_text("utf-8"), f"{name} says {words!r}")


def test_a_copy_of_the_founders_waits_and_is_forked_with_its_locks(tmp_path: Path) -> None:
    with (
        CellCluster(tmp_path / "production", {"eu": 2}, {"locks": {}}) as production,
        CellCluster(tmp_path / "staging", {"eu": 2}, {"locks": {}}) as staging,
    ):
        production.start()
        production.call("eu-1", "SET", "k", "v")
        production.join("eu-3", "eu-1")
        production.healthy("eu-1")
        production.admin("eu-1", "rebalance")
        production.stop("eu-1", "eu-2")
        for name, node in staging.nodes.items():
            shutil.copytree(production.nodes[name].directory, node.directory)
        original = stored_map(staging.nodes["eu-1"].directory)
        staging.launch()  # while its originals are stopped
        for name in staging.nodes:
            says(staging, name, "ringleader fork")
        assert "ringleader readdress" in run("status", "--config", staging.config).output
        refused(run("cluster", "pause", "--config", staging.config), "ringleader fork")
        production.start("eu-1", "eu-2")
        assert set(staging.stop().values()) == {0}

        assert run("fork", "--config", staging.config).exit_code == 0
        for path in staging.directory.glob("eu-*/**/*"):
            assert path.is_dir() or original.head.admin_key not in path.read_bytes()
        staging.whole()
        assert staging.call("eu-2", "GET", "k") == b"v"
        assert staging.client("eu-1").holds(staging.client("eu-2").take("/job"))
        assert staging.call("eu-1", "FLUSHALL") == b"OK"
        assert len(staging.healthy("eu-1")["nodes"]) == 2
        assert stored_map(staging.nodes["eu-1"].directory).head.admin_key != original.head.admin_key
        assert production.call("eu-3", "GET", "k") == b"v"
        assert len(production.healthy("eu-3")["nodes"]) == 3


def test_a_copy_with_only_new_addresses_forgets_those_of_its_original(tmp_path: Path) -> None:
    with (
        Cluster(tmp_path / "production", settings={"shards": 1}) as production,
        Cluster(tmp_path / "staging", settings={"shards": 1}) as staging,
    ):
        production.start()
        for name in production.nodes:
            wait_until(lambda it=name: stored_map(production.nodes[it].directory), "it has the map")
        production.healthy("eu-1")
        production.stop()
        # Like a snapshot of the disks, this keeps the inodes. eu-3 never runs here.
        for name in ("eu-1", "eu-2"):
            production.nodes[name].directory.rename(staging.nodes[name].directory)
        directory = staging.nodes["eu-1"].directory
        staging.launch("eu-1")
        says(staging, "eu-1", '"serving"')
        refused(run("cluster", "upgrade", "--dir", directory), "give --config")
        staging.start("eu-2")
        ports = [node.peer_port for node in staging.nodes.values()]
        wait_until(
            lambda: [node.peer_port for node in stored_map(directory).nodes.values()] == ports,
            "the map has only the addresses of the copy",
        )


def test_all_nodes_of_a_grown_cluster_take_each_other_s_addresses(tmp_path: Path) -> None:
    with Cluster(tmp_path / "c", dcs={"eu": 1}, settings={"shards": 1}) as cluster:
        cluster.start()
        cluster.call("eu-1", "SET", "k", "v")
        cluster.join("eu-2", "eu-1")
        cluster.healthy("eu-1")
        cluster.admin("eu-1", "set", "replicas", "2")
        cluster.stop()
        first, second = cluster.nodes.values()
        first.peer_port, second.peer_port = (
            stored_map(first.directory).nodes[name].peer_port for name in ("eu-2", "eu-1")
        )
        words = ["eu-1", f"peer-port={first.peer_port}", "eu-2", f"peer-port={second.peer_port}"]
        for node in (first, second):
            assert run("readdress", "--dir", node.directory, *words).exit_code == 0
        cluster.start()
        assert wait_until(lambda: cluster.call("eu-2", "GET", "k"), "it serves") == b"v"
        for node in (first, second):
            wait_until(lambda it=node: not addresses.read(it.directory).overrides, "it is mapped")
        mapped = stored_map(second.directory).nodes.values()
        assert [node.peer_port for node in mapped] == [first.peer_port, second.peer_port]
        cluster.healthy("eu-2")


def test_one_edited_address_needs_no_command(tmp_path: Path) -> None:
    with Cluster(tmp_path / "c", settings={"shards": 1}) as cluster:
        cluster.start()
        cluster.call("eu-1", "SET", "k", "v")
        cluster.stop("eu-3")
        (cluster.nodes["eu-3"].peer_port,) = free_ports(1)
        cluster.write_config()
        cluster.launch("eu-3")
        says(cluster, "eu-3", "waits at a new address")
        cluster.stop("eu-1")
        cluster.start("eu-1")
        cluster.stop("eu-2")
        assert wait_until(lambda: cluster.call("eu-3", "GET", "k") == b"v", "it is in the quorum")
