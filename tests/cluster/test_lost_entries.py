"""A follower whose disk is put back to an older image is repaired, and says so."""

from __future__ import annotations

import shutil
from functools import partial
from pathlib import Path

import pytest
from cluster.pages import health
from cluster.processes import Cluster, wait_until

pytestmark = pytest.mark.soak


@pytest.mark.parametrize("consensus", ["raft", "paxos"])
@pytest.mark.parametrize("has_map", [True, False])
def test_a_follower_with_an_older_image_counts_again(
    tmp_path: Path, consensus: str, has_map: bool
) -> None:
    # Only the leader that got the acknowledgements can notice, so no election may come between.
    timing = {"election_ms": 2000, "heartbeat_ms": 100, "tick_ms": 50}
    settings = {"consensus": consensus, "shards": 1, "timing": timing}
    with Cluster(tmp_path / "c", settings=settings, has_map=has_map) as cluster:
        cluster.start()
        if has_map:
            cluster.healthy("eu-1")
        wait_until(lambda: cluster.leader("k") == "eu-1", "the preferred node leads")
        directory = cluster.nodes["eu-3"].directory
        cluster.pause("eu-3")
        shutil.copytree(directory, tmp_path / "image")
        cluster.resume("eu-3")
        cluster.pause("eu-2")  # so that the reply proves that eu-3 has acknowledged
        assert cluster.call("eu-1", "SET", "k", "new") == b"OK"
        cluster.resume("eu-2")
        cluster.kill("eu-3")
        shutil.rmtree(directory)
        shutil.copytree(tmp_path / "image", directory)
        cluster.start("eu-3")

        def leader_has_logged(event: str) -> bool:
            return event in cluster.nodes["eu-1"].log.read_text("utf-8")

        for event in ("lost entries that it had acknowledged", "has its lost entries back"):
            wait_until(partial(leader_has_logged, event), f"the log says: {event}")
        wait_until(lambda: health(cluster, "eu-3")[0] == 200, "the node is healthy")
        cluster.kill("eu-2")
        assert cluster.call("eu-1", "GETSET", "k", "next") == b"new"
