"""The scripts of libraries finish with a large backlog, through a node that does not lead."""

from __future__ import annotations

from pathlib import Path

from cluster.pages import status
from cluster.processes import Cluster, wait_until
from cluster.test_residency import database
from frameworks.test_killed_leader import PROGRAMS, SETTINGS, bullmq, running

INVALIDATE = """local keys = redis.call('keys', 'cache:*')
for _, key in ipairs(keys) do redis.call('del', key) end return #keys"""


def test_bullmq_drains_and_trims_and_a_cache_is_invalidated(tmp_path: Path) -> None:
    bullmq()
    with Cluster(tmp_path / "cluster", settings=SETTINGS) as cluster:
        cluster.start()
        cluster.healthy("eu-1")
        cluster.call("eu-1", "SET", "created", 1, db=1)
        leader, follower, _ = database(cluster, "eu-1", 1)["replicas"]
        wait_until(lambda: database(cluster, "eu-1", 1)["leader"] == leader, "the first leads")
        terms = [shard["term"] for shard in status(cluster, leader)["shards"]]

        command = ["node", PROGRAMS / "bull_backlog.js", "100000"]
        with running(command, cluster.nodes[follower].port, tmp_path) as program:
            assert program.wait(600) == 0
        pairs = (word for number in range(80_000) for word in (f"cache:{number}", "value"))
        cluster.call(follower, "MSET", *pairs, db=1)
        assert cluster.call(follower, "EVAL", INVALIDATE, 0, db=1, seconds=120) == 80_000
        assert cluster.call(follower, "KEYS", "cache:*", db=1) == []
        assert [shard["term"] for shard in status(cluster, leader)["shards"]] == terms
