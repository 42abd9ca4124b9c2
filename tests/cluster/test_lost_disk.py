"""A node whose disk is gone: it must not vote as if it had promised nothing."""

import re
import shutil
import time
from functools import partial
from pathlib import Path

import hiredis
import pytest
from click.testing import CliRunner
from cluster.history import read_all
from cluster.pages import health, status
from cluster.processes import Cluster, wait_until

from ringleader.cli.app import app
from ringleader.runtime.datadir import identity

pytestmark = pytest.mark.soak

KEYS = [f"k{number}" for number in range(50)]


def write(cluster: Cluster, name: str, keys: list[str]) -> None:
    with cluster.connect(name) as client:
        client.send(*(("SET", key, f"v of {key}") for key in keys))
        assert [client.reply() for _ in keys] == [b"OK"] * len(keys)


def has_logged(cluster: Cluster, name: str, event: str) -> bool:
    return event in cluster.nodes[name].log.read_text("utf-8")


@pytest.mark.soak("paxos")
@pytest.mark.ci("raft")
def test_what_two_of_three_acknowledged_survives_a_lost_disk(
    tmp_path: Path, consensus: str
) -> None:
    with Cluster(tmp_path / "c", settings={"consensus": consensus, "shards": 2}) as cluster:
        a, b, c = cluster.nodes
        cluster.start()
        cluster.kill(c)
        cluster.wait_ready(a, b)
        write(cluster, a, KEYS)
        cluster.kill(a, b)
        shutil.rmtree(cluster.nodes[b].directory)
        cluster.launch(b, c)
        wait_until(lambda: status(cluster, b)["peers"][c]["connected"], "they meet")
        time.sleep(2)
        assert status(cluster, b)["shards"] == [], "it votes in none"
        assert {shard["leader"] for shard in status(cluster, c)["shards"]} == {None}
        with pytest.raises(hiredis.ReplyError, match=r"CLUSTERDOWN .* takes part in no shard"):
            cluster.call(b, "GET", KEYS[0])
        assert b"cluster_state:fail" in cluster.call(b, "CLUSTER", "INFO")
        cluster.launch(a)
        cluster.wait_ready(a, c)
        assert read_all(cluster, c, KEYS) == [f"v of {key}".encode() for key in KEYS]
        wait_until(lambda: status(cluster, b)["waiting"] is None, "it has fetched its data")
        assert read_all(cluster, b, KEYS[:5]) == [f"v of {key}".encode() for key in KEYS[:5]]


def test_a_disk_that_was_not_mounted(tmp_path: Path, consensus: str) -> None:
    with Cluster(tmp_path / "c", settings={"consensus": consensus, "shards": 2}) as cluster:
        a, b, c = cluster.nodes
        cluster.start()
        write(cluster, a, KEYS)
        cluster.healthy(b)
        cluster.kill(b, c)
        mounted = cluster.nodes[b].directory
        mounted.rename(tmp_path / "unmounted")
        cluster.launch(b)
        wait_until(lambda: f"{a} saw" in (status(cluster, b)["waiting"] or ""), "it is told")
        for words in ("lost its data", "Mount that disk", f"without data: {c}"):
            assert words in status(cluster, b)["waiting"]
        assert status(cluster, b)["shards"] == []
        code, page = health(cluster, b)
        assert code == 503
        assert "Mount that disk" in page
        for name, event in ((b, "this node votes in no shard"), (a, "a peer lost its disk")):
            wait_until(partial(has_logged, cluster, name, event), event)
        shown = CliRunner().invoke(app, ["status", "--config", str(cluster.config), "--check"])
        assert shown.exit_code == 1
        assert re.search(rf"^{b} .* waiting ", shown.output, re.MULTILINE)

        def mount() -> None:
            cluster.kill(b)
            shutil.rmtree(mounted)
            (tmp_path / "unmounted").rename(mounted)  # a copy would not vote
            cluster.launch(b)

        # The others cannot do without it yet, so nothing was given up.
        mount()
        cluster.wait_ready(a, b)
        assert not (mounted / "refetch.json").exists()
        # Now they can: it comes back as a new member, from an empty directory.
        cluster.start(c)
        cluster.kill(b)
        mounted.rename(tmp_path / "unmounted")
        cluster.launch(b)
        wait_until((mounted / "refetch.json").exists, "it fetches all data")
        cluster.healthy(a)
        # The first disk is out of date now, and is fetched again if it is mounted after all.
        mount()
        wait_until((mounted / "refetch.json").exists, "it fetches all data again")
        cluster.healthy(a)
        cluster.kill(a)
        cluster.wait_ready(b, c)
        assert read_all(cluster, b, KEYS) == [f"v of {key}".encode() for key in KEYS]
        write(cluster, b, ["more"])


@pytest.mark.parametrize("has_flag", [True, False])
def test_one_of_two_replicas(tmp_path: Path, consensus: str, has_flag: bool) -> None:
    """There is no quorum of the others; but the other one has everything."""
    settings = {"consensus": consensus, "shards": 2, "replicas": 2}
    with Cluster(tmp_path / "c", dcs={"eu": 2}, settings=settings) as cluster:
        a, b = cluster.nodes
        cluster.start()
        write(cluster, a, KEYS)
        cluster.kill(b)
        shutil.rmtree(cluster.nodes[b].directory)
        cluster.launch(b)
        wait_until((cluster.nodes[b].directory / "refetch.json").exists, "it fetches all data")
        wait_until(lambda: status(cluster, b)["waiting"] is None, f"{b} is back")
        cluster.wait_ready()
        assert read_all(cluster, b, KEYS) == [f"v of {key}".encode() for key in KEYS]
        # It is as good as the other one was.
        cluster.kill(a)
        shutil.rmtree(cluster.nodes[a].directory)
        cluster.launch(a, options=["--refetch"] * has_flag)
        wait_until((cluster.nodes[a].directory / "refetch.json").exists, "it fetches all data")
        cluster.wait_ready()
        assert read_all(cluster, a, KEYS) == [f"v of {key}".encode() for key in KEYS]


@pytest.mark.parametrize("count", [2, 3])
def test_the_only_replica(tmp_path: Path, count: int) -> None:
    """What it had is gone, as there is no other copy: the others say so, and all goes on."""
    with Cluster(tmp_path / "c", {"eu": count}, {"shards": 6, "replicas": 1}) as cluster:
        a, b, *_ = cluster.nodes
        cluster.start()
        write(cluster, a, KEYS)
        cluster.healthy(a)
        if count > 2:  # then its shards begin with other slots than they were founded with
            cluster.admin(a, "split", "--shards", "12")
        cluster.kill(b)
        shutil.rmtree(cluster.nodes[b].directory)
        cluster.start(b)
        wait_until(
            lambda: "a peer lost its disk" in cluster.nodes[a].log.read_text("utf-8"), "it is told"
        )
        left = read_all(cluster, b, KEYS)
        assert 0 < left.count(None) < len(KEYS)
        write(cluster, b, KEYS)
        directory = cluster.nodes[b].directory
        wait_until(
            lambda: identity.STATE not in identity.read(directory), "it is a member for good"
        )
