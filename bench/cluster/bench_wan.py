"""Datacenters apart: what a write and a linearizable read cost, and how long a cut is felt.

A member in each of three datacenters, which are network namespaces on this machine with a router
between them (tests/cluster/wan.py): a round trip between any two takes the time that the case says.
The client is in the leader's datacenter; when that one is cut off, in another.
"""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import combinations
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from cluster import wan
from cluster.processes import Cluster, wait_until

from bench.cluster import loads
from bench.cluster.generator import Place, Sample, Work, fill, pause_after, run_load
from bench.cluster.lineup import Field
from bench.cluster.loads import AtLeast
from bench.cluster.machine import real_disk
from bench.cluster.stores.etcd import Etcd
from bench.cluster.stores.ours import Ringleader, address
from bench.support.cases import SMALL, scaled, wanted
from bench.support.harness import Absent, Record

DCS = ("eu", "us", "ap")
NEAREST_MS = 30
CUT_MS = (80,) if SMALL else (30, 80, 150)
CUT_ROUNDS = scaled(3, 1)
#: Writes pause when none is acknowledged for a round trip and so much more.
GAP_SECONDS = 0.05
#: The wait before eu takes the lead back after a cut. It doubles with each cut, so the default
#: would reach 32 s. It has no part in a failover.
SETTLE_MS = 100


class Far(Ringleader):
    """Ringleader with a node in each datacenter. It is led from eu, and knows the round trips."""

    protocol = "resp"
    note = "all connections at the node that leads"

    def __init__(self, network: wan.Wan) -> None:
        expected: dict[str, dict[str, float]] = {}
        for a, b in combinations(DCS, 2):
            expected.setdefault(a, {})[b] = 2e3 * network.links[a, b].delay
        one_each = dict.fromkeys(DCS, 1)
        super().__init__(
            dcs=one_each,
            leaders=["eu"],
            replicas=one_each,
            round_trips=expected,
            timing={"settle_ms": SETTLE_MS},
        )
        self.network = network

    def start(self, directory: Path) -> None:
        self.cluster = Cluster(directory, self._dcs, self._settings, self.network)
        self.cluster.start()
        self.lead_from(0)
        fill("resp", self.endpoint(0), place=Place(self.network, "eu"))

    def lead_from(self, member: int) -> None:
        """Wait until this member leads everything."""
        cluster, leader = self.running, f"{DCS[member]}-1"
        wait_until(lambda: set(cluster.leaders("us-1").values()) == {leader}, f"{leader} leads")

    def endpoint(self, member: int) -> str:
        return address(self.running.nodes[f"{DCS[member]}-1"])

    def load(self, work: Work, seconds: float) -> Sample:
        return run_load("resp", [self.endpoint(0)], work, seconds, Place(self.network, "eu"))


class FarEtcd(Etcd):
    """etcd with a member in each datacenter, led from eu."""

    protocol = "grpc"

    def start(self, directory: Path) -> None:
        super().start(directory)
        self.lead_from(0)


def cut_off(store: Far | FarEtcd) -> float:
    """Cut eu off and heal. Return the seconds from the cut to the next write in us."""
    network = store.network
    assert network is not None
    store.lead_from(0)  # the other store's cut has been one of its own, too
    try:
        return pause_after(
            store.protocol,
            [store.endpoint(1)],
            lambda: network.cut("eu"),
            place=Place(network, "us"),
            gap_seconds=2 * network.links["eu", "us"].delay + GAP_SECONDS,
        )
    finally:
        network.heal()


@contextmanager
def apart(round_trip_ms: float) -> Iterator[Field]:
    """Run both stores in one network. They listen only in its namespaces."""
    if reason := wan.missing():
        pytest.skip(reason)
    with ExitStack() as stack:
        network = stack.enter_context(wan.Wan(DCS))
        for pair in combinations(DCS, 2):
            network.round_trip(*pair, round_trip_ms)
        entered, etcd = Field([Far(network)]), FarEtcd(network)
        if wanted(etcd.name):
            if reason := etcd.missing():
                entered.absent.append(Absent(etcd.name, reason))
            else:
                entered.present.append(etcd)
        for store in entered.present:
            folder = TemporaryDirectory(prefix="ringleader-wan-", dir=real_disk())
            directory = Path(stack.enter_context(folder))
            stack.callback(store.stop)
            store.start(directory)
        yield entered


#: Both stores need one round trip for a write. For a read, only etcd does.
CASES = (
    ("SET", Work("put", 1), AtLeast(0.95, "etcd")),
    ("linearizable GET", Work("get", 1), AtLeast(30, "etcd")),
)


def test_latency(record: Record) -> None:
    where = f"the client in the leader's datacenter, the nearest other {NEAREST_MS} ms away"
    with apart(NEAREST_MS) as entered:
        for number, (title, work, goal) in enumerate(CASES):
            result = loads.measure(f"{title}, {where}", work, entered, [goal])
            record(f"load {number}", result.as_json(), result.seconds())


@pytest.mark.parametrize("round_trip_ms", CUT_MS)
def test_cut_off(record: Record, round_trip_ms: int) -> None:
    with apart(round_trip_ms) as entered:
        times = loads.take_times(entered.present, cut_off, CUT_ROUNDS)
    title = (
        f"the leader's datacenter is cut off, {round_trip_ms} ms away: until the next "
        "acknowledged write"
    )
    result = loads.compare_times(title, "s", times, entered.absent)
    record("times", result.as_json(), result.seconds())
