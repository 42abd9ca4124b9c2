"""Each failure of a real cluster is one problem, for both status commands and the console."""

import asyncio
import json
from contextlib import suppress
from pathlib import Path

import hiredis
import pytest
from cluster import wan
from cluster.cells import rest
from cluster.processes import Cluster, wait_until

from ringleader.runtime.config.cluster import NodeConfig
from ringleader.runtime.config.parse import load_config
from ringleader.runtime.monitor import collect
from ringleader.runtime.monitor.causes import Down

SETTINGS = {
    "locks": {},
    "timing": {"election_ms": 400},
    "limits": {"memory_bytes_max": 2**20},
}


def get(cluster: Cluster, name: str, path: str) -> bytes:
    """Ask a node from within its own datacenter."""
    node = cluster.nodes[name]
    with cluster.socket_to(node) as sock:
        sock.settimeout(10)
        sock.connect((node.host, node.http_port))
        sock.sendall(f"GET {path} HTTP/1.1\r\nRingleader-Query: -\r\n\r\n".encode())
        return rest(sock).partition(b"\r\n\r\n")[2]


def views(cluster: Cluster) -> list[list[str]]:
    """The problems of the console, of a `status` that sees all sides, and of `cluster status`."""

    async def fetch(node: NodeConfig, path: str, seconds: float) -> bytes | str:
        is_running = cluster.nodes[node.name].is_running
        return get(cluster, node.name, path) if is_running else Down("connection refused")

    return [
        json.loads(get(cluster, "eu-1", "/console/now")).get("problems"),
        asyncio.run(collect.collect_status(load_config(cluster.config), get=fetch))["problems"],
        cluster.admin("eu-1", "status", codes=(0, 1)).get("problems"),
    ]


def expect(cluster: Cluster, *words: str) -> None:
    """Wait until each view has one problem with all these words, or none if there are no words."""
    seen: list[list[str]] = []

    def agree() -> bool:
        seen[:] = views(cluster)
        if not words:
            return seen == [[], [], []]
        return all(it and len(it) == 1 and all(word in it[0] for word in words) for it in seen)

    try:
        wait_until(agree, f"all views say {words}", 40, 0.5)
    finally:
        print(*seen, get(cluster, "eu-1", "/health/all"), "", sep="\n")
    assert get(cluster, "eu-1", "/health/all").count(b"\n") == 1


@pytest.mark.soak
def test_one_cause_is_one_problem(tmp_path: Path) -> None:
    if reason := wan.missing():
        pytest.skip(reason)
    dcs = {"eu": 1, "us": 1, "ap": 1}
    with wan.Wan(list(dcs)) as network, Cluster(tmp_path, dcs, SETTINGS, network) as cluster:
        cluster.start()
        cluster.healthy("eu-1")
        network.cut("ap")
        expect(cluster, "ap-1", "fewer replicas for shard 0, 1, 2, 3")
        network.heal()
        expect(cluster)
        with suppress(hiredis.ReplyError):  # -OOM
            for number in range(1000):
                cluster.call("eu-1", "SET", f"key:{number}", "x" * 100_000)
        expect(cluster, "memory_bytes_max", *cluster.nodes)
        cluster.call("eu-1", "FLUSHALL")
        cluster.kill("ap-1")
        expect(cluster, "ap-1", "down")
        cluster.kill("us-1")
        expect(cluster, "ap-1", "us-1", "no majority", "shard 0, 1, 2, 3", "the lock service")
