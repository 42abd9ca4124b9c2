"""What shards and snapshots add to the cost of a write."""

from statistics import quantiles

import pytest

from bench.cluster import loads
from bench.cluster.generator import KEYS, Work, fill, steady_waits
from bench.cluster.lineup import Lineup
from bench.cluster.loads import AtMost
from bench.cluster.machine import cpu_seconds
from bench.cluster.stores.etcd import Etcd
from bench.cluster.stores.ours import PROBED_KEY, Ringleader, address
from bench.support.cases import scaled
from bench.support.harness import Record

#: docs/howto/deploy.md advises twelve shards for three nodes that may become more.
TWELVE_SHARDS = Ringleader(shards=12)
ONE_SHARD = Ringleader("ringleader, one shard", shards=1)
ONE_SHARD.kind = "floor"
CPU_ROUNDS, CPU_SECONDS = scaled((7, 0.5), (2, 0.1))

#: At this rate, ringleader takes a snapshot of all keys about every 8 s, so each turn has one.
STEADY_RATE, STEADY_BYTES = 300, 4096
STEADY_ROUNDS, STEADY_SECONDS = scaled((3, 10.0), (2, 0.3))


@pytest.mark.parametrize(
    ("name", "work", "times_max"),
    [
        pytest.param("32 connections", Work("put", 32), 1.4, id="set-32"),
        pytest.param("32 connections x pipeline 16", Work("put", 32, 16), 1.2, id="set-pipelined"),
    ],
)
def test_shards(record: Record, lineup: Lineup, name: str, work: Work, times_max: float) -> None:
    """The client knows the slots, so no node forwards a command."""

    def cpu_us(store: Ringleader) -> float:
        before_s = cpu_seconds(store.pids())
        count = store.load(work, CPU_SECONDS).count
        return 1e6 * (cpu_seconds(store.pids()) - before_s) / count

    entered = lineup.enter(TWELVE_SHARDS, ONE_SHARD)
    loads.take_times(entered.present, cpu_us, 1)
    result = loads.compare_times(
        f"CPU time of all nodes for a SET, twelve shards, {name}",
        "µs",
        loads.take_times(entered.present, cpu_us, CPU_ROUNDS),
        entered.absent,
        [AtMost(times_max, ONE_SHARD.name)],
    )
    record("times", result.as_json(), result.seconds())


def _leader(store: Ringleader | Etcd) -> tuple[str, str]:
    """Return the protocol of a store, and the endpoint of its leader."""
    if isinstance(store, Etcd):
        return "grpc", store.endpoint(store.leads())
    return "resp", address(store.running.nodes[store.running.leader(PROBED_KEY)])


def test_snapshots(record: Record, lineup: Lineup) -> None:
    """The load is an open loop, so a pause counts for every write that is due in it."""

    def tail_ms(store: Ringleader | Etcd) -> float:
        waits_s = steady_waits(*_leader(store), STEADY_RATE, STEADY_BYTES, STEADY_SECONDS)
        return 1e3 * quantiles(waits_s, n=1000, method="inclusive")[-1]

    stores = Ringleader(shards=1), Etcd()
    entered = lineup.enter(*stores)
    for store in stores:
        if store in entered.present:
            fill(*_leader(store), value_bytes=STEADY_BYTES)
    result = loads.compare_times(
        f"the p99.9 of {STEADY_RATE} writes a second, to {KEYS:,} values of 4 KiB, with snapshots",
        "ms",
        loads.take_times(entered.present, tail_ms, STEADY_ROUNDS),
        entered.absent,
        [AtMost(1, stores[1].name)],
    )
    record("times", result.as_json(), result.seconds())
