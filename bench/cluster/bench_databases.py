"""Databases with a home datacenter: their latency against the physical limit, and their cost.

The nodes delay their own messages, as with `ringleader up --wan`. The *limit* of a write is one
round trip to the nearest majority. Where that is zero, the *reference* is the same command in a
cluster with one datacenter, at a node with the same role. One client sends one command at a time.
"""

import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

import pytest
from cluster.processes import Cluster, Connection, wait_until

from bench.cluster import loads
from bench.cluster.generator import Work
from bench.cluster.loads import AtMost, Times
from bench.cluster.machine import real_disk
from bench.cluster.stores.ours import Ringleader
from bench.cluster.stores.zookeeper import mode_of
from bench.support.cases import scaled
from bench.support.harness import Record
from ringleader import limits

ROUND_TRIPS = {"eu": {"us": 80, "ap": 180}, "us": {"ap": 150}}
LIMIT_MS = {"eu": 80.0, "us": 80.0, "ap": 150.0}
#: The database that each datacenter leads, and the one that is stored only in eu.
HOMES, EU_ONLY = {"eu": 1, "us": 2, "ap": 3}, 4
ROUNDS = scaled(5, 2)
REFERENCE_ROUNDS = scaled(15, 2)
#: A turn repeats its command for this long, and counts the median.
TURN_SECONDS = 0.015
RATE_ROUNDS = scaled(24, 2)

Call = Callable[[], object]


@contextmanager
def folder() -> Iterator[Path]:
    with TemporaryDirectory(prefix="ringleader-databases-", dir=real_disk()) as name:
        yield Path(name)


def checked(connection: Connection, *command: object) -> None:
    reply = connection.call(*command)
    assert reply in (b"OK", b"v"), reply


def first_use_s(cluster: Cluster, node: str, database: int) -> float:
    """Return the seconds that the first write to a database takes."""
    with cluster.connect(node, seconds=20) as connection:
        checked(connection, "SELECT", database)
        began_s = time.perf_counter()
        checked(connection, "SET", "k", "v")
        return time.perf_counter() - began_s


def roles(cluster: Cluster, database: int, dc: str) -> dict[str, str]:
    """Wait until `dc` leads a database. Return a node of each role, if possible one in `dc`."""

    def led() -> dict[str, str] | None:
        status = cluster.admin("eu-1", "status", codes=(0, 1))
        (found,) = (it for it in status["databases"] if it["number"] == database)
        leader, held = found["leader"], found["replicas"]
        if not leader or cluster.nodes[leader].dc != dc:
            return None
        names = sorted(cluster.nodes, key=lambda name: cluster.nodes[name].dc != dc)
        return {
            "the leader": leader,
            "a follower": next(it for it in names if it in held and it != leader),
            "a node without a replica": next(it for it in names if it not in held),
        }

    return dict(wait_until(led, f"{dc} leads database {database}", step=0.2))


class Meter:
    """Times commands in turns with their references, and records the results."""

    def __init__(self, record: Record, stack: ExitStack, consensus: str) -> None:
        self._record, self._stack, self._consensus, self._count = record, stack, consensus, 0

    def command(self, cluster: Cluster, node: str, database: int, name: str) -> Call:
        """Return a call that sends "SET", "GET" or "READONLY GET" on a connection of its own."""
        connection = self._stack.enter_context(cluster.connect(node))
        checked(connection, "SELECT", database)
        if name.startswith("READONLY"):
            checked(connection, "READONLY")
        return partial(checked, connection, *(("SET", "k", "v") if name == "SET" else ("GET", "k")))

    def compare(self, title: str, ours: Call, other: Call | float, goal: float) -> None:
        """Time `ours` against a call in the reference cluster, or against a limit in ms."""
        calls = [ours, other] if callable(other) else [ours]
        for call in calls:
            call()
        if title.startswith("READONLY"):
            time.sleep(0.6)  # a follower's first READONLY read is answered by the leader
        found: list[list[float]] = [[] for _ in calls]
        for at in loads.in_turns(len(calls), REFERENCE_ROUNDS if callable(other) else ROUNDS):
            found[at].append(turn_ms(calls[at]))
        if callable(other):
            second = Times("the reference", found[1])
        else:
            second = Times("the limit", [other] * ROUNDS)
        goals = [AtMost(goal, second.name)]
        self.keep(title, "ms", [Times("ringleader", found[0], kind="ours"), second], goals)

    def keep(self, title: str, unit: str, entries: list[Times], goals: list[AtMost]) -> None:
        result = loads.compare_times(f"{title} ({self._consensus})", unit, entries, goals=goals)
        self._count += 1
        self._record(f"times {self._count}", result.as_json(), result.seconds())


def turn_ms(call: Call) -> float:
    waits_s: list[float] = []
    while sum(waits_s) < TURN_SECONDS:
        began_s = time.perf_counter()
        call()
        waits_s.append(time.perf_counter() - began_s)
    return 1e3 * median(waits_s)


def measure_store(meter: Meter, far: Cluster, near: Cluster) -> None:
    first_use_s(near, "eu-1", 1)
    references = roles(near, 1, "eu")
    for dc, database in HOMES.items():
        place(far, "--db", database, "leaders", dc)
    place(far, "--db", EU_ONLY, "replicas", "eu=3")
    for database in (*HOMES.values(), EU_ONLY):
        first_use_s(far, "eu-1", database)

    def compare(name: str, database: int, where: str, nodes: Mapping[str, str], role: str) -> None:
        ours = meter.command(far, nodes[role], database, name)
        title = f"{name} at {role}, in a database {where}"
        if name == "SET" and database != EU_ONLY:
            meter.compare(title, ours, LIMIT_MS[far.nodes[nodes[role]].dc], 1.1)
        else:
            goal = 1.5 if name.startswith("READONLY") else 1.2
            meter.compare(title, ours, meter.command(near, references[role], 1, name), goal)

    for dc, database in HOMES.items():
        nodes = roles(far, database, dc)
        for name in ("SET", "GET"):
            for role in ("the leader", "a node without a replica"):
                compare(name, database, f"led from the client's {dc}", nodes, role)
    nodes = roles(far, EU_ONLY, "eu")
    for name in ("SET", "GET"):
        for role in ("the leader", "a follower"):
            compare(name, EU_ONLY, "with replicas eu=3", nodes, role)
    in_ap = roles(far, HOMES["ap"], "ap")
    compare("READONLY GET", HOMES["ap"], "led from the client's ap", in_ap, "the leader")
    status = far.admin("eu-1", "status", codes=(0, 1))
    (held,) = (it["replicas"] for it in status["databases"] if it["number"] == HOMES["eu"])
    nodes = {
        "a follower" if name in held else "a node without a replica": name
        for name in ("ap-1", "ap-2")
    }
    for role in nodes:
        compare("READONLY GET", HOMES["eu"], "led from eu, with the client in ap", nodes, role)


def lock_leader_port(cluster: Cluster, dc: str) -> int | None:
    for node in cluster.nodes.values():
        with suppress(ConnectionRefusedError):  # the node has no replica of the lock service
            if node.dc == dc and mode_of(node.locks_port) == "leader":
                return node.locks_port
    return None


def place(cluster: Cluster, *words: object) -> None:
    """Run `ringleader cluster set`, without waiting for its effect."""
    cluster.admin("eu-1", "set", *map(str, words), "--wait", "0", codes=(0, 1))


def measure_locks(meter: Meter, far: Cluster) -> None:
    kazoo = pytest.importorskip("kazoo.client")
    for dc, limit_ms in LIMIT_MS.items():
        place(far, "lock-leaders", dc)
        leader = partial(lock_leader_port, far, dc)
        wait_until(leader, f"{dc} leads the lock service", 15)
        time.sleep(1.0)  # the leadership may move once more within the datacenter
        port = wait_until(leader, f"{dc} leads the lock service", 15)
        with closing(kazoo.KazooClient(f"127.0.0.1:{port}")) as client:
            client.start()
            lock = client.Lock("/bench")
            once = partial(lambda lock: (lock.acquire(), lock.release()), lock)
            meter.compare(
                f"kazoo's lock and unlock at the leader in {dc}", once, 2 * limit_ms, 1.15
            )
            client.stop()


def measure_first_uses(meter: Meter, far: Cluster) -> None:
    unused = iter(range(EU_ONLY + 1, limits.DATABASES))
    for state in ("all nodes up", "one node down"):
        if state == "one node down":
            far.kill("us-1")
        values = [first_use_s(far, node, next(unused)) for node in ("eu-1", "us-2", "ap-1")]
        entry = Times("ringleader", values, "once from each datacenter", "ours")
        meter.keep(f"the first write to a database, with {state}", "s", [entry], [AtMost(6)])


@pytest.mark.parametrize("consensus", ["raft", "paxos"])
def test_latency(record: Record, consensus: str) -> None:
    settings = {"consensus": consensus, "shards": 1, "locks": {}, "timing": {"settle_ms": 100}}
    with ExitStack() as stack:
        directory = stack.enter_context(folder())
        dcs = {"eu": 3, "us": 2, "ap": 2}
        far = stack.enter_context(Cluster(directory / "far", dcs, settings | {"wan": ROUND_TRIPS}))
        near = stack.enter_context(Cluster(directory / "near", {"eu": 4}, settings))
        for cluster in (far, near):
            cluster.launch()
        for cluster in (far, near):
            cluster.wait_ready()
            cluster.healthy("eu-1")
        meter = Meter(record, stack, consensus)
        measure_store(meter, far, near)
        measure_locks(meter, far)
        measure_first_uses(meter, far)


@pytest.mark.parametrize("consensus", ["raft", "paxos"])
def test_idle_databases(record: Record, consensus: str) -> None:
    # Six nodes share the cores. An election for lack of CPU would end the measurement.
    settings = {"consensus": consensus, "timing": {"election_ms": 1000, "heartbeat_ms": 50}}
    stores = [Ringleader(name, **settings) for name in ("15 idle databases", "none")]
    with ExitStack() as stack:
        for store in stores:
            directory = stack.enter_context(folder())
            stack.callback(store.stop)
            store.start(directory)
        stores[0].running.healthy("eu-1")
        for database in range(1, limits.DATABASES):
            first_use_s(stores[0].running, "eu-1", database)
        for store in stores:
            store.warm_up()
        work = Work("put", 32, 16)
        times = loads.take_times(stores, lambda it: 1e6 / it.load(work, 0.2).rate, RATE_ROUNDS)
        title = "SET in database 0, 32 connections x pipeline 16: the time for each"
        Meter(record, stack, consensus).keep(title, "µs", times, [AtMost(1 / 0.98, "none")])
