"""Whole clusters beside each other: durable writes, reads, idling, a killed leader, a restart.

Each has three members on this one machine, whose CPUs and disk all of them share. Under the loads
and while idle, ours is the cluster of `ringleader init`, and all have TLS and a user.
"""

import time
from collections import defaultdict
from operator import methodcaller
from pathlib import Path
from statistics import mean

import pytest

from bench.cluster import heartbeats, loads
from bench.cluster.generator import KEY_BYTES, KEYS, VALUE_BYTES, Work
from bench.cluster.lineup import Field, Lineup
from bench.cluster.loads import AtLeast, AtMost, Times
from bench.cluster.machine import CpuMeter, resident_bytes
from bench.cluster.stores.etcd import Etcd
from bench.cluster.stores.floor import Floor
from bench.cluster.stores.ours import PlainClient, Ringleader
from bench.cluster.stores.secured import Deployed, SecuredEtcd, SecuredValkey, SecuredZooKeeper
from bench.cluster.stores.service import Service
from bench.cluster.stores.valkey import Valkey
from bench.cluster.stores.zookeeper import READS, WRITES, ZooKeeper
from bench.support.cases import ONLY_PAGE, SMALL, scaled
from bench.support.harness import Absent, Record
from ringleader.node.local import DCS, Options, plan_config

#: The time without load before idle nodes are measured, and the time of one round.
REST_SECONDS, IDLE_SECONDS = scaled((5.0, 2.0), (0.0, 0.3))
FAILOVER_ROUNDS = scaled(3 if ONLY_PAGE else 5, 1)
RESTART_KEYS = scaled(1_000_000, 2_000)
RESTART_ROUNDS = scaled(2 if ONLY_PAGE else 3, 1)

DIRECT = Ringleader("ringleader, at the leader", shards=1)
FORWARDED = PlainClient(DIRECT, "ringleader")
OURS, VALKEY, ETCD = Deployed(), SecuredValkey(), SecuredEtcd()
ZOOKEEPER = SecuredZooKeeper(works=WRITES if ONLY_PAGE else WRITES + READS)
#: On the page, ZooKeeper's writes stand once, beside those of the lock service.
PEERS = (VALKEY, ETCD) if ONLY_PAGE else (VALKEY, ETCD, ZOOKEEPER)

LOADS = [
    pytest.param(
        "SET, 1 connection",
        Work("put", 1),
        [AtLeast(1.1, VALKEY.name), AtLeast(1.1, ZOOKEEPER.name)],
        id="set-1",
    ),
    pytest.param(
        "SET, 32 connections",
        Work("put", 32),
        [AtLeast(1, VALKEY.name), AtLeast(1, ZOOKEEPER.name)],
        id="set-32",
    ),
    pytest.param("SET, 256 connections", Work("put", 256), [], id="set-256"),
    pytest.param(
        "SET, 32 connections x pipeline 16",
        Work("put", 32, 16),
        [AtLeast(1.5, VALKEY.name)],
        id="set-pipelined",
    ),
    pytest.param(
        "linearizable GET, 1 connection", Work("get", 1), [AtLeast(1, VALKEY.name)], id="get-1"
    ),
    pytest.param(
        "linearizable GET, 32 connections",
        Work("get", 32),
        [AtLeast(0.9, VALKEY.name)],
        id="get-32",
    ),
    pytest.param(
        "READONLY GET, 32 connections x pipeline 16",
        Work("local", 32, 16),
        [],
        id="readonly-pipelined",
    ),
]


@pytest.mark.headline("set-32", "get-32")
@pytest.mark.parametrize(("title", "work", "goals"), LOADS)
@pytest.mark.usefixtures("tls")
def test_load(
    record: Record,
    lineup: Lineup,
    schedule: loads.Schedule,
    title: str,
    work: Work,
    goals: list[AtLeast],
) -> None:
    floor = [Floor()] if work == Work("put", 1) else []
    result = loads.measure(
        title, work, lineup.enter(OURS, *PEERS, *floor), goals, schedule=schedule
    )
    record("load", result.as_json(), result.seconds())


def measure_idle(record: Record, entered: Field, timeouts: str, heartbeat_ms: int) -> None:
    """All stores are measured at once. A value is the mean of a store's three members."""
    entries = [Times.of(each, []) for each in entered.present]
    note = f"three processes that only exchange heartbeats, every {heartbeat_ms} ms"
    entries.append(Times("heartbeats alone", [], note, "floor"))
    with heartbeats.running(heartbeat_ms / 1000) as baseline:
        members = [*(each.pids() for each in entered.present), baseline]
        time.sleep(REST_SECONDS)
        for _ in range(loads.ROUNDS):
            meters = [CpuMeter(pids) for pids in members]
            time.sleep(IDLE_SECONDS)
            for pids, entry, meter in zip(members, entries, meters, strict=True):
                entry.values.append(100 * meter.share() / len(pids))
    goals = AtMost(1), AtMost(1.1, ETCD.name)
    title = f"CPU of an idle node, {timeouts} timeouts"
    result = loads.compare_times(title, "% of a core", entries, entered.absent, goals)
    record("times", result.as_json())


@pytest.mark.usefixtures("tls")
def test_idle(record: Record, lineup: Lineup) -> None:
    entered = lineup.enter(OURS, VALKEY, ETCD, ZOOKEEPER)
    measure_idle(record, entered, "default", OURS.config.heartbeat_ms)


@pytest.mark.usefixtures("tls")
def test_idle_at_equal_timeouts(record: Record, lineup: Lineup) -> None:
    """All get etcd's default timeout. At ours, the peers would send more heartbeats than we do."""
    ours = Deployed(election_ms=ETCD.election_ms, heartbeat_ms=ETCD.heartbeat_ms)
    entered = lineup.enter(ours, ETCD, SecuredZooKeeper(ETCD.election_ms, WRITES))
    entered.absent.append(Absent(VALKEY.name, "it detects no failure without Sentinel"))
    measure_idle(record, entered, "equal", ours.config.heartbeat_ms)


@pytest.mark.usefixtures("tls")
def test_idle_memory(record: Record, lineup: Lineup) -> None:
    """The stores are new, because they keep memory that a load has made them allocate."""
    lineup.close()
    entered = lineup.enter(OURS, VALKEY, ETCD, ZOOKEEPER, is_warm=False)
    time.sleep(REST_SECONDS)
    entries = [
        Times.of(each, [mean(map(resident_bytes, each.pids())) / 1e6]) for each in entered.present
    ]
    title = f"memory of an idle node with {KEYS:,} keys"
    result = loads.compare_times(title, "MB", entries, entered.absent, [AtMost(50)])
    record("times", result.as_json())


def test_leader_killed(record: Record, lineup: Lineup) -> None:
    """Each peer runs twice: with its own timeout, and with ours for one datacenter.

    Our default is longer for several datacenters, such as the three of `ringleader up`.
    """
    timeout_ms = plan_config(Path(), Options(dcs=["eu"], nodes_per_dc=3)).election_ms
    ours = Ringleader()
    apart = Ringleader("ringleader, three datacenters", dcs=dict.fromkeys(DCS, 1))
    peers: dict[str, list[Service]] = {
        "default": [apart, Etcd(), ZooKeeper()],
        "equal": [Etcd(election_ms=timeout_ms), ZooKeeper(timeout_ms)],
    }
    entered = lineup.enter(ours, *peers["default"], *peers["equal"], is_warm=False)
    times = loads.take_times(entered.present, methodcaller("fail_over"), FAILOVER_ROUNDS)
    for key, timeouts in (("times", "default"), ("times at equal timeouts", "equal")):
        names = {each.name for each in (ours, *peers[timeouts])}
        absent = [each for each in entered.absent if each.name in names]
        result = loads.compare_times(
            f"leader killed, {timeouts} timeouts: until the next acknowledged write",
            "s",
            [each for each in times if each.name in names],
            [*absent, Absent(VALKEY.name, "it needs Sentinel, and can lose acknowledged writes")],
        )
        record(key, result.as_json(), result.seconds())


@pytest.mark.parametrize(
    ("title", "work", "goal"),
    [
        pytest.param(
            "SET through another node, one shard, 32 connections x pipeline 16",
            Work("put", 32, 16),
            0.85,
            id="set-pipelined",
        ),
        pytest.param(
            "GET through another node, one shard, 32 connections", Work("get", 32), 0.6, id="get-32"
        ),
    ],
)
def test_forwarded(record: Record, lineup: Lineup, title: str, work: Work, goal: float) -> None:
    entered = lineup.enter(FORWARDED, DIRECT)
    result = loads.measure(title, work, entered, [AtLeast(goal, DIRECT.name)])
    record("load", result.as_json(), result.seconds())


def test_restart(record: Record, lineup: Lineup) -> None:
    """Every member of a new cluster is killed, and started on what it has on disk."""
    stores = Ringleader(), Valkey()
    entered = lineup.enter(*stores, is_warm=False)
    for store in stores:
        if store in entered.present:
            store.fill(RESTART_KEYS)
    memory: dict[Service, list[float]] = defaultdict(list)

    def restart(store: Ringleader | Valkey) -> float:
        seconds, size = store.restart()
        memory[store].append(size / (RESTART_KEYS * (KEY_BYTES + VALUE_BYTES)))
        return seconds

    result = loads.compare_times(
        f"restart of all members with {RESTART_KEYS:,} keys, after a kill",
        "s",
        loads.take_times(entered.present, restart, RESTART_ROUNDS),
        entered.absent,
    )
    record("times", result.as_json(), result.seconds())
    used = loads.compare_times(
        f"memory of a restarted member, {RESTART_KEYS:,} keys of {KEY_BYTES + VALUE_BYTES} bytes",
        "x the data",
        [Times.of(store, memory[store]) for store in entered.present],
        entered.absent,
        [] if SMALL else [AtMost(2.5)],
    )
    record("times of memory", used.as_json())
