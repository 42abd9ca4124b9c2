"""Three nodes become six, then three others, while a client writes."""

from __future__ import annotations

import os
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from cluster.processes import Cluster, wait_until

from ringleader.node.elastic import kept

OLD, NEW = ("eu-1", "eu-2", "eu-3"), ("eu-4", "eu-5", "eu-6")
#: Enough for each shard to move as a snapshot.
VALUES = {f"key-{n}": b"%05d" % n * 4000 for n in range(100)}


def write(cluster: Cluster, name: str, stop: threading.Event) -> list[str]:
    """The keys that were acknowledged."""
    keys: list[str] = []
    with cluster.connect(name, seconds=60) as connection:
        while not stop.wait(0.05):
            reply = connection.call("SET", key := f"{name}-{len(keys)}", key)
            if reply == b"OK":
                keys.append(key)
            else:  # as at any change of leader
                assert str(reply).startswith(("UNCERTAIN", "TRYAGAIN")), reply
    return keys


def test_all_founders_are_replaced(tmp_path: Path, consensus: str) -> None:
    if consensus == "paxos" and "RINGLEADER_NEMESIS_SECONDS" not in os.environ:
        pytest.skip("only in long runs: set RINGLEADER_NEMESIS_SECONDS")
    stop = threading.Event()
    settings = {"consensus": consensus}
    with Cluster(tmp_path, settings=settings) as cluster, ThreadPoolExecutor(1) as pool:
        cluster.start()
        for key, value in VALUES.items():
            cluster.call("eu-1", "SET", key, value)
        for name in NEW:
            cluster.join(name, "eu-1")
        cluster.wait_ready(*NEW)
        writer = pool.submit(write, cluster, "eu-4", stop)
        try:
            cluster.admin("eu-4", "rebalance", "--wait", "90s")
            assert [node["shards"] for node in cluster.admin("eu-4", "status")["nodes"]] == [2] * 6
            for name in OLD:
                cluster.admin("eu-5", "remove", name, "--wait", "90s")
            wait_until(lambda: len(cluster.up()) == len(NEW), "the removed nodes stop")
        finally:
            stop.set()
        written = {key: key.encode() for key in writer.result()}
        assert written
        assert cluster.stop(*OLD) == dict.fromkeys(OLD, 0)
        for name in OLD:
            directory = cluster.nodes[name].directory
            assert kept.read(directory).held == {}
            assert not [*directory.rglob("*snap*")]
        assert [*cluster.nodes["eu-4"].directory.rglob("*snap*")]

        cluster.kill()
        cluster.start(*NEW)
        wanted = VALUES | written
        with cluster.connect("eu-6") as connection:
            assert {key: connection.call("GET", key) for key in wanted} == wanted
