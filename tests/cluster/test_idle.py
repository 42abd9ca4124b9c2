"""Idle shards quiesce in real nodes, and still expire keys and outlive a node."""

import sys
import time
from contextlib import ExitStack
from pathlib import Path
from select import select
from typing import Any

import pytest
from cluster.pages import status
from cluster.processes import Cluster, wait_until

from ringleader.limits import STORE_KEY_BYTES_MAX

pytestmark = pytest.mark.soak


def replicas(cluster: Cluster) -> list[dict[str, Any]]:
    return [shard for node in cluster.up() for shard in status(cluster, node.name)["shards"]]


@pytest.mark.ci
@pytest.mark.skipif(sys.platform != "linux", reason="it reads /proc")
def test_a_node_sleeps_while_its_shard_is_awake_without_work(tmp_path: Path) -> None:
    """With this timeout, the shard stays awake for eight seconds after a write."""
    timing = {"tick_ms": 10, "heartbeat_ms": 200, "election_ms": 2000}
    with Cluster(tmp_path, {"eu": 1}, {"shards": 1, "timing": timing}) as cluster:
        cluster.start()
        cluster.healthy("eu-1")

        def wake_ups() -> int:
            text = Path(f"/proc/{cluster.nodes['eu-1'].process.pid}/status").read_text("utf-8")
            return int(text.partition("\nvoluntary_ctxt_switches:")[2].split()[0])

        def skips_most_ticks() -> bool:
            cluster.call("eu-1", "SET", "k", "v")
            before = wake_ups()
            time.sleep(2)
            return wake_ups() - before < 80

        wait_until(skips_most_ticks, "the node sleeps", 20)


def test_idle_shards_rest(tmp_path: Path, consensus: str) -> None:
    def rest_with(keys: int) -> bool:
        return all(it["rests"] and it["keys"] == keys for it in replicas(cluster))

    settings = {"shards": 1, "consensus": consensus, "timing": {"election_ms": 300}}
    with Cluster(tmp_path, settings=settings) as cluster:
        cluster.start()
        wait_until(lambda: rest_with(0), "all rest")
        cluster.call("eu-1", "SET", "kept", "v")
        cluster.call("eu-1", "SET", "brief", "v", "PX", 2000)
        wait_until(lambda: rest_with(1), "the key expires")
        cluster.pause(leader := cluster.leader("kept"))
        wait_until(lambda: any(it["role"] == "leader" for it in replicas(cluster)), "an election")
        cluster.call(cluster.up()[0].name, "DEL", "kept")
        wait_until(lambda: rest_with(0), "two rest without the third")
        cluster.resume(leader)
        assert cluster.call(leader, "GET", "kept") is None


@pytest.mark.parametrize("clients", [1, 4])
def test_a_leader_that_was_stopped_asleep_has_no_lease(tmp_path: Path, clients: int) -> None:
    """Its followers stand still too, so that only its own clock can tell it."""
    settings = {"shards": 1, "timing": {"election_ms": 300}}
    with Cluster(tmp_path, settings=settings) as cluster, ExitStack() as stack:
        cluster.start()
        cluster.call("eu-1", "SET", "k", "v")
        wait_until(lambda: all(it["rests"] for it in replicas(cluster)), "all rest")
        leader = cluster.leader("k")
        followers = [name for name in cluster.nodes if name != leader]
        connections = [stack.enter_context(cluster.connect(leader)) for _ in range(clients)]
        assert [each.call("GET", "k") for each in connections] == [b"v"] * clients
        for name in (*followers, leader):
            cluster.pause(name)
        time.sleep(0.6)
        for each in connections:
            each.send(("GET", "k"))
        cluster.resume(leader)
        answered, _, _ = select([each.sock for each in connections], [], [], 0.5)
        for name in followers:
            cluster.resume(name)
        assert not answered
        assert [each.reply() for each in connections] == [b"v"] * clients


def test_a_long_pipeline_through_an_idle_follower_keeps_its_order(tmp_path: Path) -> None:
    """Its arguments are as long as those of a forwarded pipeline can be."""
    size, count = STORE_KEY_BYTES_MAX, 100
    # Each command copies a string of up to 6 MiB, which takes a busy machine seconds in all.
    settings = {"shards": 1, "timing": {"election_ms": 1000}, "limits": {"patience_ms": 20_000}}
    with Cluster(tmp_path, settings=settings) as cluster:
        cluster.start()
        wait_until(lambda: all(it["rests"] for it in replicas(cluster)), "all rest")
        follower = next(name for name in cluster.nodes if name != cluster.leader("k"))
        with cluster.connect(follower) as connection:
            connection.send(*[("APPEND", "k", b"x" * size), ("INCR", "n"), ("INCR", "k")] * count)
            for number in range(1, count + 1):
                assert connection.reply() == number * size
                assert connection.reply() == number
                assert "not an integer" in str(connection.reply())
