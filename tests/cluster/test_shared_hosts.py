"""Real nodes that share hosts."""

import json
from pathlib import Path

import pytest
from cluster.cells import CellCluster
from cluster.processes import wait_until


@pytest.mark.soak
def test_a_new_cluster_spreads_over_its_hosts_and_survives_the_loss_of_one(tmp_path: Path) -> None:
    def warnings() -> list[str]:
        return json.loads(cluster.run("status", "--json")[1])["warnings"]

    settings = {"shards": 6, "locks": {"replicas": 3}, "timing": {"election_ms": 1500}}
    settings["limits"] = {"memory_bytes_max": 10**8}
    with CellCluster(tmp_path, {"eu": 6}, settings) as cluster:
        for at, node in enumerate(cluster.nodes.values()):
            node.host = f"127.0.0.{at // 2 + 1}"
        cluster.write_config()
        cluster.start()
        (job,) = wait_until(
            lambda: cluster.admin("eu-1", "status", codes=(0, 1, 2)).get("jobs"), "a job"
        )
        assert job["kind"] == "rebalance"
        wait_until(lambda: not warnings(), "no host can stop a group", 90, 1)
        cluster.kill("eu-5", "eu-6")
        wait_until(lambda: cluster.call("eu-1", "DBSIZE") == 0, "all shards answer")
