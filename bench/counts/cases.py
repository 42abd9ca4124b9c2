"""The operations that are counted. `main` runs each case in a process of its own.

A case prepares its load, and returns a function that runs it, checks its answers and returns the
number of operations.
"""

import gc
import json
import os
import struct
import sys
import traceback
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final

import hiredis
import meter

from bench.counts.cluster import Client, Cluster
from ringleader import Exclusion, HashRing, Replicas, kernels, limits, placement
from ringleader.consensus.log import Block, Log
from ringleader.node.node import Node, replicated_services
from ringleader.replicated import command
from ringleader.replicated.handles import Handle
from ringleader.replicated.settings import SERVICE
from ringleader.runtime.datadir.identity import qualified_name
from ringleader.services.objects.guard import Job
from ringleader.services.objects.hosting.service import ObjectService
from ringleader.services.objects.hosting.workers import Workers
from ringleader.services.objects.models import Catalog
from ringleader.sim.comparison.algorithms import raft
from ringleader.sim.comparison.loop import Columns, DriverGroup, Lap
from ringleader.sim.profiles import SECOND

type Load = Callable[[], int]

KEYS: Final = [b"key:%08d" % number for number in range(100)]
VALUE: Final = b"v" * 100
BATCH: Final = [b"%064d" % number for number in range(64)]
LIMITER: Final = b"""local count = redis.call('INCR', KEYS[1])
redis.call('PEXPIRE', KEYS[1], ARGV[1])
return {count > 0, redis.call('PTTL', KEYS[1])}"""


def _nodes() -> Cluster:
    parts = {"make_services": replicated_services, "build": Node}
    return Cluster("counted", lambda: parts, has_locks=True)


def _exchange(cluster: Cluster, requests: dict[Client, list[bytes]]) -> list[bytes]:
    """Have each client send its requests, and return all replies."""
    cluster.count_input()
    for client, own in requests.items():
        client.send(own)
    cluster.run_until(lambda: all(client.is_done for client in requests))
    return [reply for client in requests for reply in client.replies]


def _store(name: bytes, connections: int, rounds: int) -> Load:
    cluster = _nodes()
    leader = cluster.leader(lambda runtime: next(iter(runtime.shards)))
    clients = [Client(leader, leader.own.port) for _ in range(connections)]
    sets = [hiredis.pack_command((b"SET", key, VALUE)) for key in KEYS]
    gets = [hiredis.pack_command((b"GET", key)) for key in KEYS]
    _exchange(cluster, {clients[0]: sets})
    commands, reply = (sets, b"+OK\r\n") if name == b"SET" else (gets, b"$100\r\n%b\r\n" % VALUE)
    requests = {
        client: [commands[(at * rounds + it) % len(KEYS)] for it in range(rounds)]
        for at, client in enumerate(clients)
    }

    def load() -> int:
        assert _exchange(cluster, requests) == [reply] * connections * rounds
        return connections * rounds

    return load


def _script(rounds: int) -> Load:
    limits.LUA_PAUSE_SECONDS = 3600  # this follows the real clock, and valgrind is slow
    cluster = _nodes()
    leader = cluster.leader(lambda runtime: next(iter(runtime.shards)))
    client = Client(leader, leader.own.port)
    (loaded,) = _exchange(cluster, {client: [hiredis.pack_command((b"SCRIPT", b"LOAD", LIMITER))]})
    request = hiredis.pack_command((b"EVALSHA", loaded.split()[1], 1, KEYS[0], 60_000))

    def load() -> int:
        replies = _exchange(cluster, {client: [request] * rounds})
        assert replies == [b"*2\r\n:1\r\n:60000\r\n"] * rounds
        return rounds

    return load


def _sized(data: bytes) -> bytes:
    """Return bytes as ZooKeeper's protocol writes a frame, a buffer or a string."""
    return struct.pack(">i", len(data)) + data


def _set_data(rounds: int) -> Load:
    cluster = _nodes()
    leader = cluster.leader(lambda runtime: runtime.locks.replica)
    client = Client(leader, leader.own.locks_port)
    path, anyone = _sized(b"/k"), struct.pack(">ii", 1, 31) + _sized(b"world") + _sized(b"anyone")
    connect = _sized(struct.pack(">iqiq", 0, 0, 30_000, 0) + _sized(bytes(16)) + b"\0")
    create = _sized(struct.pack(">ii", 1, 1) + path + _sized(b"") + anyone + bytes(4))
    set_data = _sized(struct.pack(">ii", 2, 5) + path + _sized(VALUE) + struct.pack(">i", -1))
    _exchange(cluster, {client: [connect, create]})

    def load() -> int:
        replies = _exchange(cluster, {client: [set_data] * rounds})
        errors = [struct.unpack_from(">iiqi", reply)[3] for reply in replies]
        assert errors == [0] * rounds
        return rounds

    return load


def _idle(seconds: int) -> Load:
    cluster = _nodes()
    cluster.count_input()
    for computer in cluster.computers.values():
        computer.loop.counts_timer = True

    def load() -> int:
        cluster.rest(seconds * SECOND)
        return seconds

    return load


@dataclass
class Account:
    balance: int = 0
    owner: str = ""


@dataclass
class Bank:
    accounts: dict[str, Account] = field(default_factory=dict)

    @command
    def open(self, count: int) -> None:
        self.accounts.update({str(it): Account(0, f"owner {it}") for it in range(count)})

    @command
    def deposit(self, name: str, amount: int) -> int:
        self.accounts[name].balance += amount
        return self.accounts[name].balance


class _InlineWorkers(Workers):
    """Runs each method on the node's loop, because real threads would not repeat their work."""

    def run(self, job: Job, done: Callable[[Exception | None], None]) -> None:
        done(self._run_here(job))


def _object_command(rounds: int) -> Load:
    services: list[ObjectService] = []

    def parts() -> dict[str, Any]:
        services.append(service := ObjectService(Catalog(Bank), make_workers=_InlineWorkers))
        return {"make_services": lambda: [service]}

    cluster = Cluster(qualified_name(SERVICE, "counted"), parts, has_locks=False)
    leader = cluster.leader(lambda runtime: next(iter(runtime.shards)))
    (service,) = (it for it in services if it.runtime is leader.runtime)
    bank: Any = Handle(service.calls, service.catalog.newest, "", None)

    def call(work: Any) -> Any:
        cluster.run_until((task := leader.spawn(work)).done)
        return task.result()

    async def deposits() -> list[int]:
        return [await bank.deposit.aio("7", 1) for _ in range(rounds)]

    async def open_accounts() -> None:
        await bank.open.aio(100)

    call(open_accounts())
    cluster.count_input()

    def load() -> int:
        balances = call(deposits())
        assert balances == [*range(balances[0], balances[0] + rounds)]
        return rounds

    return load


def _proposal(count: int) -> Load:
    lap = Lap(DriverGroup(3, Columns, raft(), eager_commit=False), 1, count)

    def load() -> int:
        lap.prepare()
        meter.counted(lap.run_and_settle)()
        assert lap.seen()[0] == count
        return count

    return load


def _lookup(count: int) -> Load:
    ring = HashRing([f"node-{number}" for number in range(100)])
    keys = [f"user:{number}" for number in range(count)]
    owners = [ring.names[position] for position in ring.lookup(keys)]

    def look_up() -> None:
        for key in keys:  # a growing list would cost more or less with the layout of the memory
            ring[key]

    def load() -> int:
        assert [ring[key] for key in keys] == owners
        meter.counted(look_up)()
        return count

    return load


def _replicas_down(count: int) -> Load:
    dcs, keys = ("eu", "us", "ap"), [f"user:{number}" for number in range(count)]
    ring = HashRing(placement.Node(f"node-{it}", 1, dcs[it % 3], f"{it % 9}") for it in range(100))
    down = Exclusion(node for node in ring.nodes if node.dc == "ap")
    policy = Replicas({"eu": 2, "us": 2, "ap": 1}, "even-zone")
    rows = ring.lookup_replicas(keys, policy, exclude=down, allow_fewer=True)
    last = ring.get_nodes(keys[-1], Replicas({"eu": 2, "us": 2}, "even-zone"))
    assert [ring.names[position] for position in rows[-1, :4]] == last

    def look_up() -> None:
        for key in keys:
            ring.get_nodes(key, policy, exclude=down, allow_fewer=True)

    def load() -> int:
        assert ring.get_nodes(keys[-1], policy, exclude=down, allow_fewer=True) == last
        meter.counted(look_up)()
        return count

    return load


def _log(follows: bool, count: int) -> Load:
    """Append batches as a leader or as a follower does, and compact after every sixteenth."""
    log = Log()

    def append(blocks: list[Block]) -> None:
        for number, block in enumerate(blocks):
            if follows:
                log.try_append(log.last, log.last_term, block)
            else:
                log.append(1, BATCH)
            if number % 16 == 0:
                log.compact(log.last)

    def load() -> int:
        blocks = [Block.pack(log.last + 1 + it * len(BATCH), 1, BATCH) for it in range(count)]
        meter.counted(partial(append, blocks))()
        assert (log.last, bytes(log[log.last])) == (blocks[-1].last, BATCH[-1])
        return count

    return load


CASES: Final[dict[str, Callable[[], Load]]] = {
    "set-1": partial(_store, b"SET", 1, 100),
    "set-32": partial(_store, b"SET", 32, 30),
    "get-32": partial(_store, b"GET", 32, 30),
    "script-1": partial(_script, 100),
    "setdata-1": partial(_set_data, 100),
    "object-command": partial(_object_command, 60),
    "idle-second": partial(_idle, 2),
    "proposal": partial(_proposal, 1000),
    "lookup": partial(_lookup, 20_000),
    "replicas-down": partial(_replicas_down, 20_000),
    "log-append": partial(_log, False, 320),
    "log-try-append": partial(_log, True, 320),
}


def _run(name: str) -> None:
    """Count one load, after one that lets the interpreter specialize its code."""
    load = CASES[name]()
    load()
    gc.disable()  # a short load would meet a collection only by chance
    meter.start()
    count = load()
    print(json.dumps([name, os.getpid(), count, kernels.simd()]), flush=True)


def main(names: list[str]) -> None:
    """Fork for each case, so that its memory does not depend on which cases ran before it."""
    if unknown := [name for name in names if name not in CASES]:
        sys.exit(f"{unknown[0]!r} is not one of the cases: {', '.join(CASES)}.")
    for name in names or CASES:
        if (child := os.fork()) == 0:
            try:
                _run(name)
            except BaseException:
                traceback.print_exc()
                os._exit(1)
            os._exit(0)  # the nodes were never stopped, so nothing may clean up after them
        if os.waitpid(child, 0)[1]:
            sys.exit(f"The case {name} has failed.")
