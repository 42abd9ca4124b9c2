"""Real nodes notice a snapshot of their volume, and take nothing else for one."""

import re
import shutil
import time
from pathlib import Path
from urllib.request import urlopen

import pytest
from click.testing import CliRunner
from cluster.processes import Cluster, wait_until
from cluster.releases import LAST, release
from hiredis import ReplyError
from support import volumes

from ringleader.cli.app import app
from ringleader.runtime.datadir import addresses, counters

pytestmark = pytest.mark.soak

NOTICED = "disk is older than a peer remembers"


def said(cluster: Cluster, name: str, words: str) -> bool:
    return words in cluster.nodes[name].log.read_text("utf-8")


def snapshot(cluster: Cluster, name: str) -> Path:
    """Copy a running node's directory as of one moment."""
    cluster.pause(name)
    image = shutil.copytree(cluster.nodes[name].directory, cluster.directory / f"{name}.image")
    cluster.resume(name)
    return image


def write_until_heard(cluster: Cluster, name: str, witness: str) -> None:
    """Write until the disk of `witness` has a counter that `name` has made after this call."""
    since_ms = time.time() * 1000

    def is_heard() -> bool:
        cluster.call(name, "INCR", "count")
        heard = counters.read(cluster.nodes[witness].directory).heard.get(name)
        return heard is not None and heard.counter > since_ms

    wait_until(is_heard, f"{witness} hears {name}", step=0.2)


@pytest.mark.ci("raft")
@pytest.mark.parametrize("consensus", ["raft", "paxos"])
def test_an_image_decides_no_election(tmp_path: Path, consensus: str) -> None:
    with Cluster(tmp_path / "c", settings={"shards": 1, "consensus": consensus}) as cluster:
        cluster.start()
        image = snapshot(cluster, "eu-3")
        write_until_heard(cluster, "eu-3", "eu-2")
        cluster.kill("eu-2")
        wait_until(lambda: cluster.call("eu-1", "SET", "late", 1) == b"OK", "two nodes write")
        cluster.kill("eu-1", "eu-3")
        volumes.restore(image, cluster.nodes["eu-3"].directory)
        cluster.launch("eu-2", "eu-3")
        wait_until(lambda: addresses.is_copy(cluster.nodes["eu-3"].directory), "it is doubted")
        with pytest.raises(ReplyError, match="CLUSTERDOWN"):
            cluster.call("eu-2", "SET", "after", 1)
        cluster.start("eu-1")
        assert cluster.call("eu-2", "GET", "late") == b"1"
        wait_until(lambda: said(cluster, "eu-3", "vote counts again"), "it catches up")
        cluster.kill("eu-1", "eu-3")
        cluster.start("eu-3")
        assert cluster.call("eu-3", "GET", "late") == b"1"
        assert [said(cluster, name, NOTICED) for name in cluster.nodes] == [False, False, True]


@pytest.mark.parametrize("is_one_gone", [False, True])
def test_all_volumes_are_restored(tmp_path: Path, is_one_gone: bool) -> None:
    with Cluster(tmp_path / "c", settings={"shards": 1}) as cluster:
        cluster.start()
        cluster.call("eu-1", "SET", "k", "v")
        images = {}
        for name, witness in ("eu-1", "eu-2"), ("eu-2", "eu-3"), ("eu-3", "eu-1"):
            images[name] = snapshot(cluster, name)
            write_until_heard(cluster, name, witness)
        cluster.kill()
        for name, image in images.items():
            volumes.restore(image, cluster.nodes[name].directory)
        names = ["eu-1", "eu-2"] if is_one_gone else [*cluster.nodes]
        cluster.launch(*names)
        if is_one_gone:
            path = cluster.nodes["eu-1"].directory / addresses.FILE_NAME
            wait_until(lambda: said(cluster, "eu-1", NOTICED), "it is doubted")
            status = " ".join(cluster.run("eu-2", "status", codes=(0, 1)).split())
            assert f"gone for good, stop this node, delete {path}" in status
            assert "as long as the data on eu-3 is intact" in status
            cluster.stop("eu-1")
            path.unlink()
            cluster.launch("eu-1")
        cluster.wait_ready(*names)
        assert cluster.call("eu-1", "GETSET", "k", "w") == b"v"
        for name in names:
            directory = cluster.nodes[name].directory
            wait_until(lambda it=directory: not addresses.is_copy(it), "the doubt ends")


@pytest.mark.ci
def test_a_later_node_keeps_the_writes_that_restored_nodes_lack(tmp_path: Path) -> None:
    with Cluster(tmp_path / "c", settings={"shards": 1}) as cluster:
        older, later = ("eu-1", "eu-2"), cluster.nodes["eu-3"].directory
        cluster.start()
        cluster.healthy("eu-1")
        cluster.stop(*older)
        images = {name: snapshot(cluster, name) for name in older}
        cluster.start(*older)
        wait_until(lambda: cluster.call("eu-3", "SET", "k", "v", db=3), "a database opens")
        for number in range(50):
            wait_until(lambda it=number: cluster.call("eu-3", "SET", it, "v"), "it writes")
        for name in older:
            write_until_heard(cluster, name, "eu-3")
        cluster.call("eu-3", "BGREWRITEAOF")
        wait_until(lambda: len([*later.rglob("*.snapshot")]) >= 2, "both databases have a snapshot")
        cluster.kill()
        for name, image in images.items():
            volumes.restore(image, cluster.nodes[name].directory)
        cluster.start(*older)
        cluster.launch("eu-3")
        for name in older:
            wait_until(lambda it=name: said(cluster, it, NOTICED), f"{name} meets its witness")
        cluster.stop()
        options = ("--accept-loss", "--from-dir", str(later))
        saved = CliRunner().invoke(app, ["backup", str(tmp_path / "later.backup"), *options])
        assert "52 keys in 1 shard and 1 database" in saved.output


@pytest.mark.ci("raft")
@pytest.mark.parametrize("consensus", ["raft", "paxos"])
def test_a_fork_is_reported_until_the_later_node_refetches(tmp_path: Path, consensus: str) -> None:
    def metric(name: str) -> bytes:
        with urlopen(f"http://127.0.0.1:{cluster.nodes[name].http_port}/metrics") as page:
            return re.findall(rb"^ringleader_replicas_may_differ (\d)", page.read(), re.M)[0]

    with Cluster(tmp_path / "c", settings={"shards": 1, "consensus": consensus}) as cluster:
        older = "eu-1", "eu-2"
        cluster.start()
        cluster.healthy("eu-1")
        cluster.stop()
        images = {name: snapshot(cluster, name) for name in older}
        cluster.start()
        wait_until(lambda: cluster.call("eu-3", "SET", "earlier", 1), "it writes")
        for name in older:
            write_until_heard(cluster, name, "eu-3")
        cluster.kill()
        for name, image in images.items():
            volumes.restore(image, cluster.nodes[name].directory)
        cluster.start(*older)
        wait_until(lambda: cluster.call("eu-1", "SET", "since", 1), "the restored nodes write")
        cluster.launch("eu-3")
        wait_until(lambda: [*map(metric, cluster.nodes)] == [b"1", b"1", b"0"], "the alarm")
        status = " ".join(cluster.run("eu-1", "status", "--check", codes=(1,)).split())
        assert "without eu-3" in status
        assert status.index("--from-dir") < status.index("--refetch")
        cluster.kill("eu-3")
        cluster.launch("eu-3", options=["--refetch"])
        cluster.healthy("eu-1")
        with cluster.connect("eu-3") as client:
            client.call("READONLY")
            assert client.call("MGET", "earlier", "since") == [None, b"1"]


def test_a_mistaken_restore_of_two_nodes_can_be_undone(tmp_path: Path) -> None:
    with Cluster(tmp_path / "c", settings={"shards": 1}) as cluster:
        older, first = ("eu-1", "eu-2"), cluster.nodes["eu-1"].directory
        cluster.start()
        cluster.healthy("eu-1")
        cluster.stop(*older)
        images = {name: snapshot(cluster, name) for name in older}
        cluster.start(*older)
        wait_until(lambda: cluster.call("eu-1", "SET", "k", "latest"), "it writes")
        for name in older:
            write_until_heard(cluster, name, "eu-3")
        cluster.stop()
        latest = shutil.copytree(first, tmp_path / "latest")
        for name, image in images.items():
            volumes.restore(image, cluster.nodes[name].directory)
        cluster.start(*older)
        write_until_heard(cluster, "eu-1", "eu-2")
        cluster.stop()
        volumes.restore(latest, first)
        cluster.start("eu-1", "eu-3")
        cluster.launch("eu-2")
        wait_until(lambda: said(cluster, "eu-2", NOTICED), "the two histories meet")
        wait_until(lambda: said(cluster, "eu-1", "may differ"), "the fork is reported")
        cluster.kill("eu-2")
        cluster.launch("eu-2", options=["--refetch"])
        cluster.healthy("eu-1")
        assert cluster.call("eu-2", "GETSET", "k", "next") == b"latest"


def test_a_rollback_and_a_second_upgrade_raise_no_doubt(tmp_path: Path) -> None:
    last = release(LAST, tmp_path / "last")
    with Cluster(tmp_path / "c", settings={"shards": 1}) as cluster:
        cluster.nodes["eu-1"].release = last
        cluster.start()
        write_until_heard(cluster, "eu-3", "eu-2")
        for code in (last, None):
            cluster.kill("eu-3")
            cluster.nodes["eu-3"].release = code
            cluster.start("eu-3")
            wait_until(lambda: cluster.call("eu-3", "INCR", "count"), "it writes")
        write_until_heard(cluster, "eu-3", "eu-2")
        assert not any(said(cluster, name, "may lack acknowledged") for name in cluster.nodes)


def test_an_idle_cluster_writes_no_counters(tmp_path: Path) -> None:
    with Cluster(tmp_path / "c", settings={"shards": 1, "locks": {}}) as cluster:
        cluster.start()
        write_until_heard(cluster, "eu-1", "eu-2")
        paths = [node.directory / counters.FILE_NAME for node in cluster.nodes.values()]

        def rests() -> bool:
            before = [path.stat().st_mtime_ns for path in paths]
            time.sleep(10)
            return before == [path.stat().st_mtime_ns for path in paths]

        wait_until(rests, "no file is written")
