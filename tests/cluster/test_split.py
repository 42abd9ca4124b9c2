"""Shards of real nodes are split while clients write."""

import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from cluster.processes import Cluster

KEYS = 96


def count_up(cluster: Cluster, name: str, stop: threading.Event) -> dict[str, int]:
    """Pipelines over all shards.  Each reply shows that nothing was lost, doubled or overtaken."""
    counts = dict.fromkeys((f"{name}:{number}" for number in range(KEYS)), 0)
    with cluster.connect(name) as client:
        while not stop.wait(0.1):
            client.send(*((verb, key) for verb in ("INCR", "GET") for key in counts))
            for key in counts:
                counts[key] += 1
                assert client.reply() == counts[key]
            assert [client.reply() for _ in counts] == [b"%d" % n for n in counts.values()]
    return counts


@pytest.mark.ci
def test_nothing_is_lost_and_no_command_fails(tmp_path: Path) -> None:
    # An election on a busy machine would be an excuse for errors.
    settings = {"shards": 2, "timing": {"election_ms": 1500}}
    stop = threading.Event()
    with Cluster(tmp_path, settings=settings) as cluster, ThreadPoolExecutor() as pool:
        cluster.start()
        writers = [pool.submit(count_up, cluster, name, stop) for name in cluster.nodes]
        try:
            cluster.admin("eu-1", "split", "--shards=5")
        finally:
            stop.set()
        counts = {key: b"%d" % n for each in writers for key, n in each.result().items()}
        cluster.kill(*cluster.nodes)
        cluster.start()
        assert len(cluster.call("eu-2", "CLUSTER", "SLOTS")) == 5
        assert cluster.call("eu-2", "MGET", *counts) == [*counts.values()]
        assert cluster.call("eu-3", "DBSIZE") == len(counts)
