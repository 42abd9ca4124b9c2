"""Starts each system, and describes the request of each load for it."""

import base64
import json
import os
import ssl
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from cluster.processes import Cluster, wait_until
from kazoo.client import KazooClient
from support.certificates import Authority
from support.resp import encoded

from bench.cluster.stores.etcd import Etcd
from bench.cluster.stores.valkey import Valkey
from bench.overload.clients import Target
from bench.support import servers

SCRIPT = (
    "for i = 1, ARGV[1] do redis.call('HGET', KEYS[1], i) end return redis.call('SET', KEYS[2], 1)"
)
#: The calls with which the script takes some milliseconds.
CALLS = {"ringleader": 1500, "redis": 12_000}
#: The keys and values that one request of each load writes.
WRITES = {
    "writes": [(b"key", bytes(100))],
    "values": [(b"key", os.urandom(50_000))],
    "pipelines": [(b"key%d" % at, bytes(100)) for at in range(128)],
    "long-pipelines": [(b"key%d" % at, bytes(100)) for at in range(1000)],
}


def _resp(port: int, system: str, load: str) -> Target:
    commands = [encoded("SET", *it) for it in WRITES.get(load, ())]
    commands = commands or [encoded("EVAL", SCRIPT, 2, "stock", "runs", CALLS[system])]
    return Target(port, b"".join(commands), "+OK\r\n" * len(commands))


def _http(port: int, load: str) -> Target:
    pairs = ([base64.b64encode(it).decode() for it in pair] for pair in WRITES[load])
    body = json.dumps({"success": [{"requestPut": {"key": k, "value": v}} for k, v in pairs]})
    head = f"POST /v3/kv/txn HTTP/1.1\r\nHost: etcd\r\nContent-Length: {len(body)}\r\n\r\n"
    end = "\r\n0\r\n\r\n" if len(WRITES[load]) > 1 else "]}"  # a long reply comes in chunks
    return Target(port, (head + body).encode(), "HTTP/1.1 200", end)


class Redis(Valkey):
    """A primary with two replicas, which syncs each write, and waits for no replica."""

    def missing(self) -> str | None:
        return servers.needs("redis-server", "redis-server")

    def command(self, member: int) -> list[str]:
        """It listens on loopback alone. Protected mode would admit only one of those addresses."""
        return ["redis-server", *super().command(member)[1:], "--protected-mode", "no"]

    def fill(self, keys: int = 0) -> None:
        """Write nothing, because these loads read nothing."""


class EmptyEtcd(Etcd):
    def prepare(self, leader: int) -> None:
        """Write nothing, because these loads read nothing."""


PEERS = {"redis": Redis, "etcd": EmptyEtcd}


@contextmanager
def peer(folder: Path, system: str, load: str) -> Iterator[Target]:
    """Run Redis or etcd, and yield the request for its leader."""
    store = PEERS[system]()
    try:
        store.start(folder)
        if isinstance(store, Etcd):
            yield _http(store.ports[store.leads()], load)
        else:
            yield _resp(store.ports[0], system, load)
    finally:
        store.stop()


@contextmanager
def ringleader(
    folder: Path, load: str, through_follower: bool, has_tls: bool, code: Path | None = None
) -> Iterator[Target]:
    """Run three nodes, and check afterwards that a session of the lock service has survived.

    `code` is the folder with the compiled package of another commit.
    """
    settings = {"shards": 1, "leaders": ["eu"], "locks": {}, "timing": {"election_ms": 1000}}
    tls, for_kazoo = None, {}
    if has_tls:
        authority = Authority(folder / "ca")
        cert = authority.issue("nodes", "subjectAltName=IP:127.0.0.1")
        settings["tls"] = {"cert": str(cert), "key": str(cert.with_suffix(".key")), "clients": True}
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.load_verify_locations(authority.pem)
        for_kazoo = {"use_ssl": True, "ca": str(authority.pem)}
    dcs = {"eu": 1, "us": 1, "ap": 1}
    with Cluster(folder, dcs, settings, tls=tls) as cluster, ExitStack() as stack:
        if code:
            cluster.environment = {**cluster.environment, "PYTHONPATH": str(code)}
        cluster.start()
        wait_until(lambda: cluster.call("eu-1", "SET", "key", 1), "the shard has a leader")
        time.sleep(4)  # its preferred leader takes over
        locks = KazooClient(f"127.0.0.1:{cluster.nodes['eu-1'].locks_port}", timeout=4, **for_kazoo)
        locks.start()
        stack.callback(locks.stop)
        locks.create("/held", ephemeral=True)
        port = cluster.nodes["us-1" if through_follower else "eu-1"].port
        yield _resp(port, "ringleader", load)._replace(has_tls=has_tls)
        if not locks.retry(locks.exists, "/held"):
            sys.exit("The overload has ended a session of the lock service.")
