"""Transactions over two shards, each against a cheaper command on the same cluster in the same run.

A transaction is MULTI, two SETs and EXEC, sent at once. Each cluster has three nodes and three
shards, and all clients connect to the node that leads the first shard. In one datacenter, each node
leads one shard. Across datacenters, the clients' node leads all shards, and the nodes delay their
own messages, as with `ringleader up --wan`.
"""

import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from itertools import cycle
from statistics import median

import pytest
from cluster.processes import Connection, wait_until

from bench.cluster import loads
from bench.cluster.bench_databases import Call, turn_ms
from bench.cluster.bench_queues import VALUE, Turn, checked
from bench.cluster.generator import HERE, KEYS, Sample, Work, run_load
from bench.cluster.lineup import Field, Lineup
from bench.cluster.loads import AtLeast, AtMost, Times
from bench.cluster.stores.ours import PROBED_KEY, Ringleader, address
from bench.cluster.stores.service import Client
from bench.support.cases import scaled
from bench.support.harness import Record
from ringleader.placement import RedisSlots

SHARDS = 3
ROUND_TRIPS = {"eu": {"us": 30, "ap": 80}, "us": {"ap": 60}}
BACKUP_ROUNDS = scaled(3, 1)

#: The first and the last of some slots.
Slots = tuple[int, int]


class Sharded(Ringleader):
    """A cluster of three shards that knows the slots and the keys of each."""

    def __init__(self, where: str, leading_nodes: int, **more: object) -> None:
        super().__init__(shards=SHARDS, timing={"settle_ms": 100}, **more)
        self.where, self._leading_nodes = where, leading_nodes
        self.slots: list[Slots] = []
        self.node = ""

    def warm_up(self) -> None:
        """Wait for the preferred leaders, and choose the node for the clients."""
        shards = self.config.layout.slot_shards
        preferred = [shard.replicas[0] for shard in shards]
        assert len(set(preferred)) == self._leading_nodes, preferred
        self.running.healthy("eu-1")
        self.slots, self.node = [(it.slots[0], it.slots[-1]) for it in shards], preferred[0]

        def leaders() -> list[str]:
            # CLUSTER SLOTS may give a shard's first slots rows of their own.
            by_end = {last: name for (_, last), name in self.running.leaders().items()}
            return [by_end[last] for _, last in self.slots]

        wait_until(lambda: leaders() == preferred, "the preferred nodes lead")

    def keys(self, shard: int) -> Iterator[str]:
        """Return the keys of a shard in an endless cycle."""
        first, last = self.slots[shard]
        every = (f"key:{number:08}" for number in range(KEYS))
        return cycle([key for key in every if first <= RedisSlots.slot(key) <= last])


NEAR = Sharded("in one datacenter", SHARDS)
FAR = Sharded(
    "with the nearest other datacenter 30 ms away",
    1,
    dcs={"eu": 1, "us": 1, "ap": 1},
    leaders=["eu"],
    wan=ROUND_TRIPS,
)


class Transactions(Client):
    """Clients whose transactions write one key from each half of a pair of ranges of slots.

    Half of the connections name their keys in the opposite order.
    """

    runs_our_code = True
    store: Sharded

    def __init__(self, store: Sharded, pairs: Sequence[tuple[Slots, Slots]], baseline: str = ""):
        super().__init__(store, baseline or store.name)
        self._pairs = pairs
        self.kind = "floor" if baseline else "ours"
        self.note = baseline or "all connections at the node that leads the first shard"

    def load(self, work: Work, seconds: float) -> Sample:
        node = address(self.store.running.nodes[self.store.node])
        endpoints = [f"{node}/{first}-{last}" for pair in self._pairs for first, last in pair]
        return run_load("multi", endpoints, work, seconds)


class Serial:
    """A client that sends one request at a time, each with other keys than the one before."""

    def __init__(self, store: Sharded, connection: Connection) -> None:
        self._connection = connection
        self._keys = [store.keys(shard) for shard in range(SHARDS)]

    def set(self, shard: int) -> None:
        checked(self._connection, "SET", next(self._keys[shard]), VALUE)

    def transact(self) -> None:
        """Write a key of the first shard and one of the second."""
        writes = [("SET", next(keys), VALUE) for keys in self._keys[:2]]
        self._connection.send(("MULTI",), *writes, ("EXEC",))
        replies = [self._connection.reply() for _ in range(4)]
        assert replies == [b"OK", b"QUEUED", b"QUEUED", [b"OK", b"OK"]], replies


@contextmanager
def serial(store: Sharded) -> Iterator[Serial]:
    with store.running.connect(store.node) as connection:
        client = Serial(store, connection)
        client.transact()  # the node opens its sessions
        yield client


def once_ms(call: Call) -> float:
    began_s = time.perf_counter()
    call()
    return 1e3 * (time.perf_counter() - began_s)


def median_ms(call: Call) -> float:
    """Return the median of three calls in a row, so that a call meets what the last has left."""
    return median(once_ms(call) for _ in range(3))


def compare(
    record: Record, title: str, ours: Turn, baselines: Mapping[str, Turn], rounds: int, goal: float
) -> None:
    """Take the turns in rotation, and record one result for each baseline."""
    turns = [ours, *baselines.values()]
    found: list[list[float]] = [[] for _ in turns]
    for at in loads.in_turns(len(turns), rounds):
        found[at].append(turns[at]())
    for at, name in enumerate(baselines, 1):
        entries = [Times("ringleader", found[0], kind="ours"), Times(name, found[at], kind="floor")]
        result = loads.compare_times(title, "ms", entries, goals=[AtMost(goal, name)])
        record(f"times {at}", result.as_json(), result.seconds())


def measure_contention(record: Record, store: Sharded, connections: int) -> None:
    slot = RedisSlots.slot(PROBED_KEY)
    (own,) = (it for it in store.slots if it[0] <= slot <= it[1])
    other = next(it for it in store.slots if it != own)
    clients = [
        Transactions(store, [((slot, slot), other)]),
        Transactions(store, [((slot, slot), own)], "the same within one shard"),
    ]
    title = f"transactions over two shards that share a slot, {connections} connections"
    result = loads.measure(f"{title}, {store.where}", Work("put", connections), Field([*clients]))
    record("load", result.as_json(), result.seconds())


@pytest.fixture
def near(lineup: Lineup) -> Sharded:
    lineup.enter(NEAR)
    return NEAR


@pytest.fixture
def far(lineup: Lineup) -> Sharded:
    lineup.enter(FAR)
    return FAR


def test_latency(record: Record, near: Sharded) -> None:
    """The client's node leads one of the two shards, so a SET is measured in each."""
    with serial(near) as client:
        baselines: dict[str, Turn] = {
            "SET in the shard that the node leads": partial(turn_ms, partial(client.set, 0)),
            "SET in the other shard": partial(turn_ms, partial(client.set, 1)),
        }
        title = f"one transaction over two shards, {near.where}"
        compare(record, title, partial(turn_ms, client.transact), baselines, scaled(21, 2), 2)


def test_rate(record: Record, near: Sharded) -> None:
    """Both loads write equally to all three shards."""
    slots, baseline = near.slots, "the same within one shard"
    clients = [
        Transactions(near, [(slots[at - 1], slots[at]) for at in range(SHARDS)]),
        Transactions(near, [(each, each) for each in slots], baseline),
    ]
    title = f"transactions over two shards, 32 connections, {near.where}"
    result = loads.measure(title, Work("put", 32), Field([*clients]), [AtLeast(0.25, baseline)])
    record("load", result.as_json(), result.seconds())


def test_contention(record: Record, near: Sharded) -> None:
    measure_contention(record, near, 32)


def test_latency_across_datacenters(record: Record, far: Sharded) -> None:
    with serial(far) as client:
        baselines: dict[str, Turn] = {"SET": partial(median_ms, partial(client.set, 0))}
        title = f"one transaction over two shards, {far.where}"
        compare(record, title, partial(median_ms, client.transact), baselines, scaled(7, 2), 1.2)


def test_contention_across_datacenters(record: Record, far: Sharded) -> None:
    measure_contention(record, far, 4)


def test_backup_across_datacenters(record: Record, far: Sharded) -> None:
    """The longest wait includes the time that the transaction takes after the pause.

    The backup reads from the clients' node, because only messages between nodes are delayed.
    """
    cluster = far.running
    path = cluster.directory / "bench.backup"
    backup = [sys.executable, "-m", "ringleader", "backup", path, "--config", cluster.config]
    backup += ["--prefer", far.node]

    def longest_wait_ms() -> float:
        path.unlink(missing_ok=True)
        waits_ms = []
        with HERE.popen([*map(str, backup)], stdout=subprocess.DEVNULL) as process:
            while process.poll() is None:
                waits_ms.append(once_ms(client.transact))
        assert process.returncode == 0, "the backup has failed"
        return max(waits_ms)

    with serial(far) as client:
        baselines: dict[str, Turn] = {"SET": partial(median_ms, partial(client.set, 0))}
        title = f"the slowest transaction during a backup, {far.where}"
        compare(record, title, longest_wait_ms, baselines, BACKUP_ROUNDS, 5)
