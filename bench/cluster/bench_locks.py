"""The lock service beside ZooKeeper and etcd: three members each, all asked at their leader.

Locks are taken by Python clients (bench/cluster/lockers.py); `setData` comes from
bench/cluster/load.c. For both, ours is the cluster of `ringleader init`, and all have TLS and a
user.
"""

import importlib.util
import json
import multiprocessing
import subprocess
import sys
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack
from itertools import pairwise, repeat
from operator import methodcaller
from pathlib import Path
from typing import Any

import pytest

from bench.cluster import loads, ping_server
from bench.cluster.generator import Sample, Work, pause_of
from bench.cluster.lineup import Lineup
from bench.cluster.loads import AtMost, Times
from bench.cluster.sessions import IDLE_SESSIONS, idle_shares
from bench.cluster.stores.ours import Cell, Ringleader
from bench.cluster.stores.secured import LOGIN, USER, DeployedCell, SecuredEtcd, SecuredZooKeeper
from bench.cluster.stores.service import Client
from bench.cluster.stores.zookeeper import WRITES, ZooKeeper
from bench.support.cases import scaled
from bench.support.harness import Record

#: By the name of a client library: its module, and what the results say about it.
LIBRARIES = {
    "ours": ("ringleader", "our client, with sessions of 10 s"),
    "kazoo": ("kazoo", "kazoo, with sessions of 10 s"),
    "etcd": ("grpc", "the server's Lock and Unlock by grpcio, with one lease for each client"),
}

CELL, ETCD = DeployedCell(), SecuredEtcd()
#: The headlines give its JIT compiler twice the usual time, because TLS adds to its work.
ZOOKEEPER = SecuredZooKeeper(works=2 * WRITES)

Store = DeployedCell | SecuredZooKeeper | SecuredEtcd


class Lockers(Client):
    """One library's locks on one store. Its processes live until `close`."""

    store: Store

    def __init__(self, store: Store, name: str, library: str, is_contended: bool) -> None:
        super().__init__(store, name)
        self._library, self._locks = library, "shared" if is_contended else "own"
        self._module, self.note = LIBRARIES[library]
        self._processes: list[Any] = []

    @property
    def runs_our_code(self) -> bool:
        return self._library == "ours" or self.store.runs_our_code

    def missing(self) -> str | None:
        if importlib.util.find_spec(self._module) is None:
            return f"{self._module} is not installed"
        return super().missing()

    def _command(self, members: list[int], threads: int, locks: str) -> list[str]:
        hosts = ",".join(map(self.store.endpoint, members))
        script = str(Path(__file__).resolve().with_name("lockers.py"))
        is_etcd = isinstance(self.store, SecuredEtcd)
        access = self.store.ca, f"{USER}:{self.store.users_token}" if is_etcd else LOGIN
        return [sys.executable, "-P", script, self._library, hosts, *access, str(threads), locks]

    def _answers(self) -> list[str]:
        said = [each.stdout.readline() for each in self._processes]
        if not all(said):
            self.close()
            raise RuntimeError(f"a client of {self.name} broke off")
        return said

    def load(self, work: Work, seconds: float) -> Sample:
        if not self._processes:
            shares = min(work.connections, 2)
            command = self._command([self.store.leads()], work.connections // shares, self._locks)
            pipes: Any = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "encoding": "utf-8"}
            self._processes = [subprocess.Popen(command, **pipes) for _ in range(shares)]
            self._answers()
        for each in self._processes:
            print(seconds, file=each.stdin, flush=True)
        threads = [times for line in self._answers() for times in json.loads(line)]
        waits = [end - begin for times in threads for begin, end in pairwise(times)]
        return Sample.of(waits, max(map(max, threads)) - min(map(min, threads)))

    def close(self) -> None:
        while self._processes:
            self._processes.pop().communicate()

    def fail_over(self) -> float:
        leader = self.store.leads()
        command = self._command([member for member in range(3) if member != leader], 1, "probe")
        try:
            return pause_of(command, lambda: self.store.kill(leader))
        finally:
            self.store.kill(leader)
            self.store.revive(leader)


def lockers(is_contended: bool = False) -> list[Lockers]:
    """Return each store with its usual client, and then ours and ZooKeeper with the other's."""
    return [
        Lockers(CELL, "ringleader", "ours", is_contended),
        Lockers(ZOOKEEPER, "ZooKeeper", "kazoo", is_contended),
        Lockers(ETCD, "etcd", "etcd", is_contended),
        Lockers(CELL, "ringleader, with kazoo", "kazoo", is_contended),
        Lockers(ZOOKEEPER, "ZooKeeper, with our client", "ours", is_contended),
    ]


@pytest.mark.parametrize("count", scaled([1, 32, 256], [1, 32]))
@pytest.mark.usefixtures("tls")
def test_set_data(record: Record, lineup: Lineup, schedule: loads.Schedule, count: int) -> None:
    title = f"setData, {count} connection{'s' * (count > 1)}"
    result = loads.measure(
        title, Work("put", count), lineup.enter(CELL, ZOOKEEPER), schedule=schedule
    )
    record("load", result.as_json(), result.seconds())


@pytest.mark.parametrize(
    ("who", "count", "is_contended"),
    [
        pytest.param("client", 1, False, id="1"),
        pytest.param("clients, a lock each", scaled(32, 2), False, id="32"),
        pytest.param("clients, one lock", scaled(8, 2), True, id="contended"),
    ],
)
@pytest.mark.usefixtures("tls")
def test_lock(
    record: Record,
    lineup: Lineup,
    schedule: loads.Schedule,
    who: str,
    count: int,
    is_contended: bool,
) -> None:
    clients = lockers(is_contended)
    setting = "All clients wait for the same lock." if is_contended else "No lock is contended."
    with ExitStack() as stack:
        for each in clients:
            stack.callback(each.close)
        entered = lineup.enter(*clients)
        result = loads.measure(
            f"lock and unlock, {count} {who}", Work("put", count), entered, (), setting, schedule
        )
    record("load", result.as_json(), result.seconds())


def test_idle_sessions(record: Record, lineup: Lineup) -> None:
    """All are measured at once, without TLS, and are stopped before their sessions expire."""
    both = Cell(), ZooKeeper(works=WRITES)
    entered = lineup.enter(*both)
    stores = [store for store in both if store in entered.present]
    leaders = [store.pids()[store.leads()] for store in stores]
    ports = [[int(store.endpoint(at).rpartition(":")[2]) for at in range(3)] for store in stores]
    try:
        with (
            ping_server.running(3) as (bare_pids, bare_ports),
            # One process may not be allowed to open the sockets for all.
            ProcessPoolExecutor(len(stores) + 1, multiprocessing.get_context("spawn")) as pool,
        ):
            *shares, floor = pool.map(
                idle_shares, [*leaders, bare_pids[0]], [*ports, bare_ports], repeat(loads.ROUNDS)
            )
        note = "one of three processes that only answer the pings"
        entries = [*map(Times.of, stores, shares), Times("pings alone", floor, note, "floor")]
    finally:
        lineup.stop(*stores)
    title = f"the leader, with {IDLE_SESSIONS:,} idle sessions"
    goals = AtMost(5), AtMost(1, ZOOKEEPER.name)
    result = loads.compare_times(title, "% of a core", entries, entered.absent, goals)
    record("times", result.as_json())


@pytest.mark.usefixtures("tls")
def test_leader_killed(record: Record, lineup: Lineup) -> None:
    """Each store has its default timeouts."""
    entered = lineup.enter(*lockers()[:3], is_warm=False)
    times = loads.take_times(entered.present, methodcaller("fail_over"), scaled(3, 1))
    result = loads.compare_times("leader killed: until the next lock", "s", times, entered.absent)
    record("times", result.as_json(), result.seconds())


def test_redis_beside_an_idle_cell(record: Record, lineup: Lineup) -> None:
    entered = lineup.enter(Ringleader(locks={}), Ringleader("ringleader, without a cell"))
    result = loads.measure("SET beside an idle cell, 32 connections", Work("put", 32), entered)
    record("load", result.as_json(), result.seconds())
