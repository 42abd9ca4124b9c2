"""A node whose log is damaged or lost fetches everything again, without an operator."""

import shutil
from functools import partial
from pathlib import Path

import pytest
from cluster.pages import health, status
from cluster.processes import Cluster, wait_until

pytestmark = pytest.mark.soak


def log_of(cluster: Cluster, name: str) -> Path:
    return cluster.nodes[name].directory / "log"


def damage(directory: Path) -> str:
    """Spoil bytes in the middle of what was durable; the file's name."""
    path = max(directory.glob("*.log"))
    data = bytearray(path.read_bytes())
    written = len(data.rstrip(b"\0"))
    assert written > 1000
    data[written // 2 : written // 2 + 8] = b"spoiled!"
    path.write_bytes(data)
    return path.name


@pytest.mark.soak("damaged-paxos")
@pytest.mark.parametrize("consensus", ["raft", "paxos"])
@pytest.mark.parametrize("loss", ["damaged", "emptied", "gone"])
def test_a_node_that_lost_its_log_becomes_a_voter_again(
    tmp_path: Path, consensus: str, loss: str
) -> None:
    with Cluster(tmp_path / "c", settings={"consensus": consensus}) as cluster:
        cluster.start()
        for number in range(50):  # on a busy machine, an election can interrupt a write
            write = partial(cluster.call, "eu-1", "SET", f"k{number}", f"v{number}")
            assert wait_until(write, "the write is acknowledged") == b"OK"
        wait_until((cluster.nodes["eu-3"].directory / "admin.key").exists, "it has the map")
        cluster.kill("eu-3")
        said = "another disk"
        if loss == "damaged":
            said = damage(log_of(cluster, "eu-3"))
        elif loss == "emptied":
            shutil.rmtree(log_of(cluster, "eu-3"))
            said = "the log is gone"
        else:
            shutil.rmtree(cluster.nodes["eu-3"].directory)
        cluster.start("eu-3")
        marker = cluster.nodes["eu-3"].directory / "refetch.json"
        wait_until(lambda: '"shards": []' in marker.read_text("utf-8"), "all shards are back")
        assert said in cluster.nodes["eu-3"].log.read_text("utf-8")
        assert len([*cluster.nodes["eu-3"].directory.glob("log.replaced-*")]) == 1
        # It counts: the others may lose one.
        cluster.kill("eu-1")
        assert cluster.call("eu-3", "GET", "k7") == b"v7"
        assert cluster.call("eu-3", "SET", "k7", "new") == b"OK"
        # And it is not forgotten at a restart.
        cluster.kill("eu-2", "eu-3")
        cluster.start("eu-2", "eu-3")
        assert cluster.call("eu-2", "GET", "k7") == b"new"
        assert cluster.call("eu-3", "GET", "k49") == b"v49"


def test_where_there_is_nobody_to_fetch_from(tmp_path: Path) -> None:
    with Cluster(tmp_path / "c", dcs={"eu": 1}) as cluster:
        cluster.start()
        assert cluster.call("eu-1", "SET", "k", "v") == b"OK"
        cluster.stop()
        cluster.launch("eu-1", options=["--refetch"])
        process = cluster.nodes["eu-1"].process
        assert process is not None
        assert process.wait(30) == 2
        assert "backup" in cluster.logs()
        cluster.start()
        assert cluster.call("eu-1", "GET", "k") == b"v", "nothing was changed"


def waits_for(cluster: Cluster, name: str, other: str) -> None:
    def holds() -> bool:
        own = status(cluster, name)
        return own["peers"][other]["connected"] and f"without data: {other})" in own["waiting"]

    wait_until(holds, f"{name} waits for {other}")
    code, page = health(cluster, name)
    assert code == 503
    assert "without --refetch" in page
    assert not (cluster.nodes[name].directory / "refetch.json").exists()


@pytest.mark.parametrize("is_mounted", [True, False])
def test_two_of_three_at_once_give_up_nothing(tmp_path: Path, is_mounted: bool) -> None:
    with Cluster(tmp_path / "c", settings={"shards": 2, "locks": {}}) as cluster:
        a, b, c = cluster.nodes
        cluster.start()
        wait_until(lambda: cluster.call(a, "SET", "k", "v"), "it is written")
        wait_until(lambda: all(status(cluster, n)["locks"].get("leader") for n in (b, c)), "a cell")
        cluster.kill(b, c)
        directory = cluster.nodes[c].directory
        if not is_mounted:
            directory.rename(tmp_path / "disk")
        cluster.launch(b, c, options=["--refetch"])
        waits_for(cluster, b, c)
        waits_for(cluster, c, b)
        assert "shard 0, 1 and the lock service" in status(cluster, b)["waiting"]
        assert cluster.stop(c) == {c: 0}
        if not is_mounted:
            shutil.rmtree(directory)
            (tmp_path / "disk").rename(directory)
        cluster.launch(c)
        wait_until(lambda: status(cluster, b)["waiting"] is None, f"{b} goes on by itself")
        cluster.kill(a)
        assert wait_until(lambda: cluster.call(b, "GET", "k"), "both count") == b"v"
