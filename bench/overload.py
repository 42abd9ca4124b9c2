"""How much is answered in time during an overload, and how soon service is normal again.

    python -m bench.overload [--load scripts] [--system ringleader] [--follower] [--tls]

A closed loop first measures a system's capacity. Then requests arrive at 40 % of it, for five
seconds at 250 %, and again at 40 %, whether or not earlier ones are answered. A request has a
timeout of 2 s, and is tried four times, each time on another connection. A client of ringleader's
lock service keeps a session meanwhile. bench/OVERLOAD.md has the results.
"""

from __future__ import annotations

import argparse
import asyncio
import base64
import gc
import json
import os
import random
import resource
import socket
import ssl
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from itertools import product
from pathlib import Path
from typing import Any, NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests"))

import uvloop
from cluster.processes import Cluster, wait_until
from kazoo.client import KazooClient
from support.certificates import Authority
from support.resp import encoded

from bench.cluster.stores.etcd import Etcd
from bench.cluster.stores.valkey import Valkey
from bench.support import servers

HOST = "127.0.0.1"
USUAL, PEAK = 0.4, 2.5
#: The seconds at which the peak begins and ends, and at which the last request arrives.
PEAK_FROM, PEAK_UNTIL, END = 2, 7, 22
TIMEOUT_SECONDS, ATTEMPTS, BACKOFF_SECONDS = 2.0, 4, 0.2
CAPACITY_SECONDS, CAPACITY_CLIENTS = 4.0, 32
#: Service is normal while this part of each second's requests succeeds at the first attempt.
NORMAL = 0.99
SCRIPT = (
    "for i = 1, ARGV[1] do redis.call('HGET', KEYS[1], i) end return redis.call('SET', KEYS[2], 1)"
)
#: The calls with which the script takes some milliseconds.
CALLS = {"ringleader": 1500, "redis": 12_000}
#: The keys and values that one request of each load writes.
WRITES = {
    "values": [(b"key", os.urandom(50_000))],
    "pipelines": [(b"key%d" % at, bytes(100)) for at in range(128)],
}


class Target(NamedTuple):
    """A server's port, a request, and a function that says whether a reply is complete and good."""

    port: int
    request: bytes
    verdict: Callable[[bytes], bool | None]
    tls: ssl.SSLContext | None = None


def _resp(port: int, system: str, load: str) -> Target:
    commands = [encoded("SET", *it) for it in WRITES.get(load, ())]
    commands = commands or [encoded("EVAL", SCRIPT, 2, "stock", "runs", CALLS[system])]
    good = b"+OK\r\n" * (len(commands) + 1)
    request = encoded("SELECT", 1) + b"".join(commands)
    return Target(
        port, request, lambda got: (got == good or None) if good.startswith(got) else False
    )


def _http(port: int, load: str) -> Target:
    pairs = ([base64.b64encode(it).decode() for it in pair] for pair in WRITES[load])
    body = json.dumps({"success": [{"requestPut": {"key": k, "value": v}} for k, v in pairs]})
    head = f"POST /v3/kv/txn HTTP/1.1\r\nHost: etcd\r\nContent-Length: {len(body)}\r\n\r\n"

    def verdict(got: bytes) -> bool | None:
        is_complete = got.endswith(b"\r\n0\r\n\r\n" if b"chunked" in got else b"]}")
        return (is_complete or None) if got.startswith(b"HTTP/1.1 200") else False

    return Target(port, (head + body).encode(), verdict)


class Redis(Valkey):
    """A primary with two replicas, which syncs each write, and waits for no replica."""

    def missing(self) -> str | None:
        return servers.needs("redis-server", "redis-server")

    def command(self, member: int) -> list[str]:
        return ["redis-server", *super().command(member)[1:]]

    def fill(self, keys: int = 0) -> None:
        """Write nothing, because these loads read nothing."""


class EmptyEtcd(Etcd):
    def prepare(self, leader: int) -> None:
        """Write nothing, because these loads read nothing."""


PEERS = {"redis": Redis, "etcd": EmptyEtcd}


@contextmanager
def _peer(folder: Path, system: str, load: str) -> Iterator[Target]:
    peer = PEERS[system]()
    try:
        peer.start(folder)
        is_etcd = isinstance(peer, Etcd)
        yield (
            _http(peer.ports[peer.leads()], load) if is_etcd else _resp(peer.ports[0], system, load)
        )
    finally:
        peer.stop()


@contextmanager
def _ringleader(folder: Path, load: str, through_follower: bool, has_tls: bool) -> Iterator[Target]:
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
        cluster.start()
        wait_until(lambda: cluster.call("eu-1", "SET", "key", 1, db=1), "the database is open")
        time.sleep(4)  # its preferred leader takes over
        locks = KazooClient(f"127.0.0.1:{cluster.nodes['eu-1'].locks_port}", timeout=4, **for_kazoo)
        locks.start()
        stack.callback(locks.stop)
        locks.create("/held", ephemeral=True)
        port = cluster.nodes["us-1" if through_follower else "eu-1"].port
        yield _resp(port, "ringleader", load)._replace(tls=tls)
        if not locks.retry(locks.exists, "/held"):
            sys.exit("The overload has ended a session of the lock service.")


class Connection:
    """A socket on the event loop. The loop's own TLS costs too much for thousands of these."""

    def __init__(self, target: Target) -> None:
        self._target = target
        self._socket = socket.socket()
        self._socket.setblocking(False)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._is_open = False

    async def exchange(self) -> bool:
        """Send the request, and return whether its reply is good."""
        target, got, is_good = self._target, b"", None
        if not self._is_open:
            await self._open()
        rest = memoryview(target.request)
        while rest:
            rest = rest[await self._retry(self._socket.send, rest, writes=True) :]
        while is_good is None and (data := await self._retry(self._socket.recv, 2**14)):
            is_good = target.verdict(got := got + data)
        return bool(is_good)

    def close(self) -> None:
        self._socket.close()

    async def _open(self) -> None:
        self._socket.connect_ex((HOST, self._target.port))
        if tls := self._target.tls:
            await self._wait(writes=True)
            self._socket = secure = tls.wrap_socket(
                self._socket, server_hostname=HOST, do_handshake_on_connect=False
            )
            await self._retry(secure.do_handshake)
        self._is_open = True

    async def _retry(self, call: Callable[..., Any], *args: object, writes: bool = False) -> Any:
        while True:
            with suppress(BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError):
                return call(*args)
            await self._wait(writes)

    async def _wait(self, writes: bool) -> None:
        loop, number, ready = asyncio.get_running_loop(), self._socket.fileno(), asyncio.Event()
        (loop.add_writer if writes else loop.add_reader)(number, ready.set)
        try:
            await ready.wait()
        finally:
            (loop.remove_writer if writes else loop.remove_reader)(number)


class Application:
    """Sends requests through a pool of connections, and closes each on which one has failed."""

    def __init__(self, target: Target) -> None:
        self._target = target
        self._pool: list[Connection] = []

    async def attempt(self) -> bool:
        try:
            connection = self._pool.pop() if self._pool else Connection(self._target)
        except OSError:  # unanswered requests hold all descriptors of this process
            return False
        with suppress(OSError):
            async with asyncio.timeout(TIMEOUT_SECONDS):
                if await connection.exchange():
                    self._pool.append(connection)
                    return True
        connection.close()
        return False

    async def request(self) -> tuple[int, float] | None:
        """Return the number of failed attempts and the time of the answer, or None without one."""
        for failed in range(ATTEMPTS):
            if await self.attempt():
                return failed, time.monotonic()
            await asyncio.sleep(random.random() * BACKOFF_SECONDS)
        return None

    async def capacity(self) -> float:
        async def client() -> int:
            count = 0
            while time.monotonic() < began + CAPACITY_SECONDS:
                count += await self.attempt()
            return count

        began = time.monotonic()
        counts = await asyncio.gather(*(client() for _ in range(CAPACITY_CLIENTS)))
        return sum(counts) / (time.monotonic() - began)


async def measure(target: Target, peak_until: int) -> list[str]:
    """Return the capacity, the parts of it that the peak has sent and got, and the recovery."""
    application, end = Application(target), peak_until + END - PEAK_UNTIL
    asyncio.get_running_loop().set_exception_handler(lambda loop, context: None)  # of late resets
    capacity = await application.capacity()
    began, due, sent = time.monotonic(), 0.0, []
    while due < end:
        if (early := began + due - time.monotonic()) > 0:
            await asyncio.sleep(early)
        sent.append((int(time.monotonic() - began), asyncio.create_task(application.request())))
        due += 1 / capacity / (PEAK if PEAK_FROM <= due < peak_until else USUAL)
    outcomes = [(second, await task) for second, task in sent]
    peak = range(PEAK_FROM, peak_until)
    offered = sum(second in peak for second, _ in outcomes)
    answered = sum(int(it[1] - began) in peak for _, it in outcomes if it)
    normal_from = peak_until
    for second in range(peak_until, end):
        firsts = [bool(it and not it[0]) for at, it in outcomes if at == second]
        if not firsts or sum(firsts) < NORMAL * len(firsts):
            normal_from = second + 1
    parts = [f"{100 * it / len(peak) / capacity:.0f} %" for it in (offered, answered)]
    return [
        f"{capacity:,.0f}",
        *parts,
        f"{'over ' * (normal_from == end)}{normal_from - peak_until} s",
    ]


def main() -> None:
    parser = argparse.ArgumentParser("python -m bench.overload", description=__doc__.split("\n")[0])
    for name, known in {"load": ["scripts", *WRITES], "system": ["ringleader", *PEERS]}.items():
        parser.add_argument(f"--{name}", nargs="+", choices=known, default=known)
    parser.add_argument("--follower", action="store_true", help="use a follower of ringleader")
    parser.add_argument("--tls", action="store_true", help="use TLS to ringleader")
    parser.add_argument("--seconds", type=int, default=PEAK_UNTIL - PEAK_FROM, help="of the peak")
    options = parser.parse_args()
    if options.seconds < 1:
        parser.error("--seconds must be at least 1.")
    for system in PEERS.keys() & options.system:
        if reason := PEERS[system]().missing():
            sys.exit(reason)
    resource.setrlimit(resource.RLIMIT_NOFILE, [resource.getrlimit(resource.RLIMIT_NOFILE)[1]] * 2)
    gc.set_threshold(100_000)  # or the generator spends its time on its thousands of tasks
    print("| load | system | capacity per second | sent | answered in time | normal after |")
    print("| --- " * 6 + "|")
    for load, system in product(options.load, options.system):
        if (load, system) == ("scripts", "etcd"):
            continue
        with tempfile.TemporaryDirectory() as folder:
            if system in PEERS:
                running = _peer(Path(folder), system, load)
            else:
                running = _ringleader(Path(folder), load, options.follower, options.tls)
            with running as target:
                cells = uvloop.run(measure(target, PEAK_FROM + options.seconds))
                print("|", " | ".join([load, system, *cells]), "|", flush=True)


if __name__ == "__main__":
    main()
