"""Clients of Redis Sentinel against real nodes, which die or are cut off."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
import redis
from cluster.processes import Cluster, Connection, wait_until


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with Cluster(tmp_path, settings={"name": "demo", "shards": 1}) as cluster:
        cluster.start()
        yield cluster


def test_clients_leave_a_node_that_dies_or_is_cut_off(cluster: Cluster) -> None:
    addresses = [(node.host, node.port) for node in cluster.nodes.values()]
    ask = ("SENTINEL", "get-master-addr-by-name", "demo")
    with ExitStack() as stack:
        sentinel = redis.Sentinel(addresses, socket_timeout=10)
        for each in sentinel.sentinels:
            stack.enter_context(closing(each))
        client = stack.enter_context(closing(sentinel.master_for("demo")))

        def writes() -> bool:
            try:
                return bool(client.set("key", 1))
            except redis.RedisError:
                return False

        wait_until(lambda: cluster.call("eu-1", *ask), "eu-1 is ready")
        wait_until(writes, "the client writes")
        events = stack.enter_context(cluster.connect("eu-3", seconds=30))
        events.call("SUBSCRIBE", "+switch-master")
        cluster.kill("eu-1")
        wait_until(writes, "the client writes through another node")
        switch = "demo {} {} {} {}".format(*addresses[0], *addresses[2]).encode()
        while events.reply()[-1] != switch:  # on a busy machine, eu-2 may seem to be gone too
            pass

        wait_until(lambda: cluster.call("eu-3", "ROLE")[0] == b"master", "eu-3 is ready")
        idle, subscriber, worker, reader = (
            stack.enter_context(cluster.connect("eu-3", seconds=30)) for _ in range(4)
        )
        subscriber.call("SUBSCRIBE", "news")
        worker.send(["BRPOP", "jobs", 0])
        reader.call("READONLY", "MAXLAG", 600_000)
        wait_until(lambda: reader.call("GET", "key") == b"1", "the replica has the key")
        cluster.pause("eu-2")
        for connection in (idle, subscriber, worker):
            with pytest.raises(ConnectionError):
                connection.reply()
        assert reader.call("GET", "key") == b"1"
        assert reader.call(*ask) is None
        assert reader.call("ROLE")[0] == b"slave"
        cluster.resume("eu-2")
        wait_until(lambda: reader.call("ROLE")[0] == b"master", "eu-3 is ready again")

    node = cluster.nodes["eu-3"]
    with Connection(socket.create_connection((node.host, node.http_port), 10)) as lost:
        assert str(lost.call(*ask)).endswith(f"use its client port {node.port}")
