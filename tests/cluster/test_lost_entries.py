"""A follower whose disk is put back to an older image says so, and fetches all data again."""

import shutil
from functools import partial
from pathlib import Path

import pytest
from cluster.pages import health
from cluster.processes import Cluster, wait_until

pytestmark = pytest.mark.soak


def only_holder(cluster: Cluster, replicas: str) -> str:
    """Give database 1 one replica and the key "only", and return the node that holds it."""
    cluster.admin("eu-1", "set", "--db", "1", "replicas", replicas)
    assert wait_until(lambda: cluster.call("eu-1", "SET", "only", "copy", db=1), "it opens")
    (database,) = cluster.healthy("eu-1")["databases"]
    (holder,) = database["replicas"]
    return holder


def test_an_older_image_keeps_the_database_that_only_it_has(tmp_path: Path) -> None:
    timing = {"election_ms": 2000, "heartbeat_ms": 100, "tick_ms": 50}
    settings = {"shards": 1, "timing": timing, "leaders": ["eu"]}
    with Cluster(tmp_path / "c", {"eu": 2, "us": 1}, settings) as cluster:
        cluster.start()
        cluster.healthy("eu-1")
        holder = only_holder(cluster, "us=1")
        leader, third = "eu-1", "eu-2"
        wait_until(lambda: cluster.leader("k") == leader, "the preferred node leads")
        put_back_older_image(cluster, holder, leader, third)
        log = cluster.nodes[holder].log
        wait_until(lambda: "this node lost entries" in log.read_text("utf-8"), "it is told")
        cluster.healthy(leader)
        cluster.kill(holder, third)
        cluster.launch(holder)
        assert wait_until(lambda: cluster.call(leader, "GET", "k"), "it votes") == b"new"
        assert wait_until(lambda: cluster.call(holder, "GET", "only", db=1), "it serves") == b"copy"


def put_back_older_image(cluster: Cluster, name: str, leader: str, third: str) -> None:
    """Restart a follower on an image from before it acknowledged a write of the key "k"."""
    directory, image = cluster.nodes[name].directory, cluster.directory / "image"
    cluster.pause(name)
    shutil.copytree(directory, image)
    cluster.resume(name)
    cluster.pause(third)  # so that the reply proves that the follower has acknowledged
    assert cluster.call(leader, "SET", "k", "new") == b"OK"
    cluster.resume(third)
    cluster.kill(name)
    shutil.rmtree(directory)
    shutil.copytree(image, directory)
    cluster.start(name)


@pytest.mark.ci("paxos")
@pytest.mark.parametrize("consensus", ["raft", "paxos"])
def test_a_follower_with_an_older_image_counts_again(tmp_path: Path, consensus: str) -> None:
    # Only the leader that got the acknowledgements can notice, so no election may come between.
    timing = {"election_ms": 2000, "heartbeat_ms": 100, "tick_ms": 50}
    settings = {"consensus": consensus, "shards": 1, "timing": timing}
    with Cluster(tmp_path / "c", settings=settings) as cluster:
        cluster.start()
        cluster.healthy("eu-1")
        wait_until(lambda: cluster.leader("k") == "eu-1", "the preferred node leads")
        directory = cluster.nodes["eu-3"].directory
        put_back_older_image(cluster, "eu-3", "eu-1", "eu-2")

        def leader_has_logged(event: str) -> bool:
            return event in cluster.nodes["eu-1"].log.read_text("utf-8")

        wait_until(partial(leader_has_logged, "lost entries that it had"), "the leader notices")
        wait_until(lambda: [*directory.glob("log.replaced-*")], "the old log is moved aside")
        wait_until(lambda: health(cluster, "eu-3")[0] == 200, "the node is healthy")
        cluster.kill("eu-2")
        assert cluster.call("eu-1", "GETSET", "k", "next") == b"new"
