"""What a release of any feature level has stored opens whole, and the cluster goes on with it."""

import json
from contextlib import ExitStack
from pathlib import Path

import pytest
from cluster import archives
from cluster.cells import CellCluster
from cluster.processes import wait_until
from cluster.releases import release
from replicated.books import program
from support.ports import free_ports

from ringleader.runtime.datadir.level import OLDEST
from ringleader.runtime.datadir.refetch import Refetch

pytestmark = pytest.mark.soak


def unpacked(level: int, consensus: str, folder: Path) -> tuple[CellCluster, dict[str, str]]:
    """Return the store of an archive, which has not started yet, and all that it holds."""
    store = archives.unpack(level, consensus, folder) / "store"
    expected = json.loads((store / "expected.json").read_text("utf-8"))
    return CellCluster(store, settings=archives.settings(level, consensus)), expected


@pytest.mark.ci(*(f"raft-{level}" for level in archives.COMMITS))
@pytest.mark.soak(*(f"paxos-{level}" for level in archives.COMMITS))
@pytest.mark.parametrize("level", archives.COMMITS)
def test_a_killed_store_opens(tmp_path: Path, consensus: str, level: int) -> None:
    cluster, expected = unpacked(level, consensus, tmp_path)
    assert len(expected) > 60
    with cluster:
        cluster.start()
        for name in cluster.nodes:
            assert archives.contents(cluster, name, level) == expected
        assert cluster.call("eu-2", "INCR", "counter") == 15
        assert cluster.call("eu-3", "RPUSH", "jobs", "a", db=2) == 1  # this needs the map's level
        assert (status := cluster.healthy("eu-1"))["level"] == max(level, OLDEST)
        assert level < 11 or status["database_policies"]["3"]["redeliver"] is False


def test_a_cluster_without_a_map_serves_while_one_node_is_down_and_then_grows(
    tmp_path: Path,
) -> None:
    cluster, expected = unpacked(1, "raft", tmp_path)
    with cluster:
        cluster.start("eu-1", "eu-2")
        assert archives.contents(cluster, "eu-1", 1) == expected
        cluster.start("eu-3")
        cluster.healthy("eu-1")
        cluster.join("eu-4", "eu-1")
        cluster.wait_ready("eu-4")
        cluster.admin("eu-1", "rebalance")
        assert archives.contents(cluster, "eu-4", 1) == expected


def test_a_refetch_that_began_without_a_map_must_begin_again(tmp_path: Path) -> None:
    cluster, expected = unpacked(1, "raft", tmp_path)
    with cluster:
        node = cluster.nodes["eu-3"]
        refetch = Refetch(node.directory, starts_over=True)
        refetch.begin(range(2))
        refetch.move_log_aside()
        cluster.launch()
        assert node.process.wait(30) == 2
        assert "with --refetch" in cluster.logs()
        cluster.launch("eu-3", options=["--refetch"])
        wait_until(lambda: cluster.status("eu-3")["waiting"] is None, "it has fetched all")
        cluster.healthy("eu-1")
        cluster.kill("eu-1")
        assert wait_until(lambda: archives.contents(cluster, "eu-3", 1), "it votes") == expected


def test_a_node_that_still_runs_an_older_release_is_refused(tmp_path: Path) -> None:
    cluster, expected = unpacked(8, "raft", tmp_path)
    with cluster:
        old = release(archives.COMMITS[8], tmp_path / "old")
        cluster.nodes["eu-2"].release = cluster.nodes["eu-3"].release = old
        cluster.launch()
        wait_until(lambda: "upgrade it" in cluster.logs(), "they refuse each other")
        wait_until(lambda: cluster.call("eu-2", "SET", "beside", "v"), "the majority serves")
        cluster.stop("eu-2", "eu-3")
        cluster.nodes["eu-2"].release = cluster.nodes["eu-3"].release = None
        cluster.start("eu-2", "eu-3")
        cluster.healthy("eu-1")
        assert cluster.call("eu-1", "GETDEL", "beside") == b"v"
        assert archives.contents(cluster, "eu-1", 8) == expected


@pytest.mark.ci(*(f"raft-{level}" for level in range(5, 11)))
@pytest.mark.soak(*(f"paxos-{level}" for level in range(5, 11)))
@pytest.mark.parametrize("level", range(5, 11))
def test_killed_members_open(tmp_path: Path, consensus: str, level: int) -> None:
    root, count = archives.unpack(level, consensus, tmp_path) / "objects", archives.ORDERS
    peers = {name: f"127.0.0.1:{port}" for name, port in zip("abc", free_ports(3), strict=True)}
    with ExitStack() as stack:
        members = []
        for name in peers:
            options = {"me": name, "members": peers, "directory": name, "consensus": consensus}
            members.append(stack.enter_context(program(root, options, has_all_types=level > 5)))
        assert members[0]("book.add(Order('new'))") == count + 1
        expected = [*([str(at), "DONE"] for at in range(count)), ["new", "OPEN"]]
        for member in members:
            wait_until(lambda it=member: it("history()") == expected, "all orders are there")
        if level > 5:
            keyed = "it.get('keyed', timeout=120).add.with_key('key')(Order('once'))"
            assert members[1](keyed) == 1
