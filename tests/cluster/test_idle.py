"""Idle shards quiesce in real nodes, and still expire keys and outlive a node."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from cluster.pages import status
from cluster.processes import Cluster, wait_until


def replicas(cluster: Cluster) -> list[dict[str, Any]]:
    return [shard for node in cluster.up() for shard in status(cluster, node.name)["shards"]]


@pytest.mark.soak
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
