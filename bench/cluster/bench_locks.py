"""The lock service beside ZooKeeper and etcd: three members each, all asked at their leader.

Locks are taken by Python clients (bench/cluster/lockers.py); `setData` comes from
bench/cluster/load.c.
"""

from __future__ import annotations

import importlib.util
import json
import os
import resource
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest
from cluster.processes import Cluster, wait_until

from bench.cluster import loads, services
from bench.cluster.services import Etcd, Ringleader, Sample, Service, Work, ZooKeeper, run_load
from bench.support.cases import scaled
from bench.support.harness import Absent, Record
from ringleader.locks import jute
from ringleader.runtime.config.parse import load_config

pytestmark = pytest.mark.page

IDLE_SESSIONS = scaled(10_000, 30)
IDLE_TIMEOUT_MS = 10_000
IDLE_PING_MS = scaled(IDLE_TIMEOUT_MS // 3, 100)


class Cell(Ringleader):
    """Three nodes with the lock service."""

    note = "bench/cluster/load.c at the cell's leader"

    def start(self, directory: Path) -> None:
        self.cluster = Cluster(directory, settings={"shards": 1, "locks": {}})
        self.cluster.start()
        self.nodes = list(self.cluster.nodes.values())
        at = [self.endpoint(self.leads())]
        run_load("zookeeper", at, Work("put", 1, 64), services.KEYS, operation="fill")

    def endpoint(self, member: int) -> str:
        return f"127.0.0.1:{self.nodes[member].locks_port}"

    def leads(self) -> int:
        """Waits for the preferred node, to which the lead returns."""
        cell = load_config(self.running.config).cell
        assert cell is not None
        node = self.running.nodes[cell.replicas[0]]
        wait_until(lambda: services.mode_of(node.locks_port) == "leader", "the cell has a leader")
        return self.nodes.index(node)

    def kill(self, member: int) -> None:
        self.running.kill(self.nodes[member].name)

    def revive(self, member: int) -> None:
        self.running.start(self.nodes[member].name)

    def load(self, work: Work, count: int) -> Sample | None:
        return run_load("zookeeper", [self.endpoint(self.leads())], work, count)


@dataclass
class Lockers(Service):
    """One library's locks on one store."""

    store: Cell | ZooKeeper | Etcd
    library: str

    def __post_init__(self) -> None:
        usual = {Cell: "ours", ZooKeeper: "kazoo", Etcd: "etcd"}[type(self.store)]
        other = {"ours": ", with our client", "kazoo": ", with kazoo"}
        self.name = self.store.name + ("" if self.library == usual else other[self.library])
        self.kind = self.store.kind

    def missing(self) -> str | None:
        module = {"ours": "ringleader", "kazoo": "kazoo", "etcd": "grpc"}[self.library]
        return None if importlib.util.find_spec(module) else f"{module} is not installed"

    def _command(self, members: list[int], threads: int, count: int) -> list[str]:
        hosts = ",".join(map(self.store.endpoint, members))
        script = str(Path(__file__).resolve().with_name("lockers.py"))
        return [sys.executable, "-P", script, self.library, hosts, str(threads), str(count)]

    def load(self, work: Work, count: int) -> Sample | None:
        shares = min(work.connections, 2)
        command = self._command(
            [self.store.leads()], work.connections // shares, count // work.connections
        )
        pipes: Any = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        with ExitStack() as stack:
            running: Any = [
                stack.enter_context(subprocess.Popen(command, **pipes)) for _ in range(shares)
            ]
            for each in running:
                each.stdout.readline()
            for each in running:
                each.stdin.close()
            said = [each.stdout.read() for each in running]
        if not all(said):
            raise RuntimeError(f"a client of {self.name} broke off")
        threads = [times for each in said for times in json.loads(each)]
        waits = sorted(1000 * (end - begin) for times in threads for begin, end in pairwise(times))
        seconds = max(map(max, threads)) - min(map(min, threads))
        count = len(waits)
        return Sample(count / seconds, waits[count // 2], waits[count * 99 // 100], 0)

    def fail_over(self) -> float:
        leader = self.store.leads()
        command = self._command([member for member in range(3) if member != leader], 1, 0)
        try:
            return services.pause_of(command, lambda: self.store.kill(leader))
        finally:
            self.store.kill(leader)
            self.store.revive(leader)


@dataclass
class Field:
    """What runs, ours first, and what cannot."""

    stores: list[Any]
    lockers: list[Lockers]
    absent: list[Absent]


@pytest.fixture(scope="module")
def folder() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="ringleader-bench-", dir=services.real_disk()) as name:
        yield Path(name)


@pytest.fixture(scope="module")
def field(folder: Path) -> Iterator[Field]:
    if reason := Cell().missing():
        pytest.skip(reason)
    found = Field([], [], [])
    with ExitStack() as stack:
        for store, libraries in (
            (Cell(), "ours kazoo"),
            (ZooKeeper(), "kazoo ours"),
            (Etcd(), "etcd"),
        ):
            for each in (Lockers(store, library) for library in libraries.split()):
                if reason := store.missing() or each.missing():
                    found.absent.append(Absent(each.name, reason))
                else:
                    found.lockers.append(each)
            if not store.missing():
                stack.callback(store.stop)
                store.start(folder / store.name)
                found.stores.append(store)
        yield found


def load(record: Record, title: str, connections: int, entered: Any, absent: Any = ()) -> None:
    result = loads.measure(title, Work("put", connections), entered, (), absent)
    record("load", result.as_json(), result.seconds())
    assert result.scores[0].failed == 0, "operations failed"


@pytest.mark.parametrize("count", scaled([1, 32, 256], [1]))
def test_set_data(record: Record, field: Field, count: int) -> None:
    title = f"setData, {count} connection{'s' * (count > 1)}"
    load(record, title, count, [each for each in field.stores if not isinstance(each, Etcd)])


@pytest.mark.parametrize("count", scaled([1, 32], [1]))
def test_lock(record: Record, field: Field, count: int) -> None:
    title = f"lock and unlock, {count} client{'s' * (count > 1)}"
    load(record, title, count, field.lockers, field.absent)


def test_leader_killed(record: Record, field: Field) -> None:
    entries = [(each.name, "", each.fail_over) for each in field.lockers if "," not in each.name]
    arguments = "leader killed: until the next lock", "s", entries
    result = loads.measure_times(*arguments, rounds=scaled(3, 1), at_most=0.4)
    record("times", result.as_json(), result.seconds())


def test_redis_beside_an_idle_cell(record: Record, field: Field, folder: Path) -> None:
    beside, alone = Ringleader(), Ringleader()
    beside.cluster, alone.name = field.stores[0].cluster, "without a cell"
    with ExitStack() as stack:
        stack.callback(alone.stop)
        alone.start(folder / "alone")
        load(record, "SET beside an idle cell, 32 connections", 32, [beside, alone])


def cpu_seconds(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text("utf-8").rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def idle_share(cell: Cell) -> float:
    """Percent of a core that the leader uses while sessions on all nodes ping as clients do."""
    process = cell.nodes[cell.leads()].process
    assert process is not None
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    hello = jute.buffer(jute.CONNECT.pack(0, 0, IDLE_TIMEOUT_MS, 0) + jute.buffer(bytes(16)))
    ping = jute.buffer(jute.REQUEST.pack(jute.Xid.PING, jute.Op.PING))
    step_s = IDLE_PING_MS / 1000 / IDLE_SESSIONS
    with ExitStack() as stack:
        sockets, began_s = [], time.monotonic()
        for step in range(4 * IDLE_SESSIONS):
            if (ahead_s := began_s + step * step_s - time.monotonic()) > 0:
                time.sleep(ahead_s)
            if step < IDLE_SESSIONS:
                address = "127.0.0.1", cell.nodes[step % 3].locks_port
                sockets.append(stack.enter_context(socket.create_connection(address, 10)))
                sockets[-1].sendall(hello)
                continue
            if step == 2 * IDLE_SESSIONS:
                since_s, used_s = time.monotonic(), cpu_seconds(process.pid)
            sock = sockets[step % IDLE_SESSIONS]
            assert sock.recv(4096), "an idle session was closed"
            sock.sendall(ping)
        return 100 * (cpu_seconds(process.pid) - used_s) / (time.monotonic() - since_s)


def test_idle_sessions(record: Record, field: Field) -> None:
    entries = [("ringleader", "", lambda: idle_share(field.stores[0]))]
    arguments = f"the leader, with {IDLE_SESSIONS:,} idle sessions", "% of a core", entries
    result = loads.measure_times(*arguments, rounds=1)
    record("times", result.as_json(), result.seconds())
