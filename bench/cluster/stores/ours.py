"""ringleader as a contestant: its store, and its lock service."""

from __future__ import annotations

import csv
import shutil
import subprocess
import time
from collections import defaultdict
from pathlib import Path

from cluster.pages import health
from cluster.processes import Cluster, Node, wait_until
from support.certificates import Authority

import ringleader
from bench.cluster.generator import KEYS, VALUE_BYTES, Sample, Work, fill, pause_after, run_load
from bench.cluster.machine import resident_bytes
from bench.cluster.stores.service import Client, Service
from bench.cluster.stores.zookeeper import mode_of
from bench.support.cases import SMALL
from ringleader.node.local import SHARDS
from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.config.parse import load_config

#: Within this time of its start, a node has caught up, and has taken the leads of a new cluster.
#: A node that fails again and again gets them back later, because that wait doubles each time.
SETTLED_SECONDS = 4.0
PROBED_KEY = "key:00000000"


def address(node: Node) -> str:
    return f"{node.host}:{node.port}"


class Ringleader(Service):
    """Three nodes with default timeouts. By default, they are in one datacenter, and have as many
    shards as `ringleader up` makes.
    """

    kind = "ours"
    note = "cluster-aware client: each connection sends the keys that its node leads"
    guarantee = (
        "A write is synced on a majority, and survives a failover. Reads are linearizable by a "
        "leader lease, if clocks run at the same rate within 10 %."
    )

    def __init__(
        self,
        name: str = "ringleader",
        shards: int = SHARDS,
        dcs: dict[str, int] | None = None,
        **more: object,
    ) -> None:
        self.name, self._dcs = name, dcs or {"eu": 3}
        self._settings = {"shards": shards, **more}
        self.cluster: Cluster | None = None
        self._started_s = 0.0

    @property
    def running(self) -> Cluster:
        assert self.cluster is not None, "it was started"
        return self.cluster

    @property
    def config(self) -> ClusterConfig:
        return load_config(self.running.config)

    def version(self) -> str:
        return ringleader.__version__

    def settings(self) -> str:
        config = self.config
        return (
            f"{config.shards} shard{'s' * (config.shards > 1)}, election timeout "
            f"{config.election_ms} ms, heartbeat {config.heartbeat_ms} ms, "
            f"lease {config.lease_ms} ms"
        )

    def start(self, directory: Path) -> None:
        self.cluster = Cluster(directory, self._dcs, self._settings)
        self._start_nodes()
        self.fill()

    def _start_nodes(self, *names: str) -> None:
        self.running.start(*names)
        self._started_s = time.monotonic()

    def _settle(self) -> None:
        time.sleep(max(0.0, self._started_s + SETTLED_SECONDS - time.monotonic()))

    def warm_up(self) -> None:
        if not SMALL:
            self._settle()

    def stop(self) -> None:
        if self.cluster is not None:
            self.cluster.close()

    def pids(self) -> list[int]:
        return [node.process.pid for node in self.running.nodes.values() if node.process]

    def _leaders(self) -> list[str]:
        """Return the endpoints of the leading nodes, each with the ranges of its slots."""
        slots: dict[str, str] = defaultdict(str)
        for (first, last), name in self.running.leaders().items():
            slots[name] += f"/{first}-{last}"
        return [address(self.running.nodes[name]) + ranges for name, ranges in slots.items()]

    def fill(self, keys: int = KEYS) -> None:
        fill("resp", *self._leaders(), keys=keys)

    def load(self, work: Work, seconds: float) -> Sample:
        if work.operation == "local":
            return run_load("readonly", [*map(address, self.running.nodes.values())], work, seconds)
        return run_load("resp", self._leaders(), work, seconds)

    def fail_over(self) -> float:
        cluster = self.running
        self._settle()
        leader = cluster.leader(PROBED_KEY)
        others = [address(node) for node in cluster.nodes.values() if node.name != leader]
        try:
            return pause_after("resp", others, lambda: cluster.kill(leader))
        finally:
            cluster.kill(leader)
            self._start_nodes(leader)

    def restart(self) -> tuple[float, int]:
        """Kill all nodes and start them: seconds until all serve, and the most memory of one."""
        self.running.kill()
        began_s = time.monotonic()
        self._start_nodes()
        return time.monotonic() - began_s, max(map(resident_bytes, self.pids()))


def tls_settings(directory: Path) -> dict[str, object]:
    """Make certificates for three nodes, and return the settings for mutual TLS between them."""
    authority = Authority(directory / "certificates")
    names = ",".join(f"DNS:eu-{number}" for number in (1, 2, 3))
    cert = authority.issue("nodes", f"subjectAltName={names},IP:127.0.0.1")
    files = {"cert": cert, "key": cert.with_suffix(".key"), "ca": authority.pem}
    return {"peers": True, **{key: str(path) for key, path in files.items()}}


class Encrypted(Ringleader):
    """Three nodes with mutual TLS between them."""

    def start(self, directory: Path) -> None:
        self._settings["tls"] = tls_settings(directory)
        super().start(directory)


class UnderRedisBenchmark(Ringleader):
    """Three nodes under redis-benchmark, which has TLS, unlike our load generator.

    Args:
        has_tls: whether all connections use TLS, those of the clients too.
    """

    note = "redis-benchmark at the leader, which fails on an error but checks no value"
    #: A turn is this much longer than others, so that its handshakes count little.
    _LONGER = 5

    def __init__(self, name: str, *, has_tls: bool) -> None:
        super().__init__(name)
        self._has_tls = has_tls
        #: The last rate of each work, because redis-benchmark takes a count and not a time.
        self._rates: dict[Work, float] = {}

    def missing(self) -> str | None:
        return None if shutil.which("redis-benchmark") else "redis-benchmark is not on the PATH"

    def start(self, directory: Path) -> None:
        if self._has_tls:
            self._settings["tls"] = tls_settings(directory) | {"clients": True}
        self.cluster = cluster = Cluster(directory, self._dcs, self._settings)
        cluster.launch()
        self._started_s = time.monotonic()
        wait_until(lambda: all(health(cluster, it)[0] == 200 for it in cluster.nodes), "all serve")
        self._run(Work("put", 8, 64), 10 * KEYS)

    def load(self, work: Work, seconds: float) -> Sample:
        count = round(self._rates.get(work, 1000) * seconds * self._LONGER)
        sample = self._run(work, max(count, 10 * work.connections))
        self._rates[work] = sample.rate
        return sample

    def _run(self, work: Work, count: int) -> Sample:
        config = self.config
        leader = self.running.nodes[config.layout.shards[0].replicas[0]]
        command = f"redis-benchmark --csv -p {leader.port} -r {KEYS} -d {VALUE_BYTES} -n {count}"
        command += f" -c {work.connections} -P {work.depth}"
        command += " -t set" if work.operation == "put" else " -t get"
        tls = ["--tls", "--cacert", config.tls.ca] if self._has_tls else []
        done = subprocess.run(
            [*command.split(), *tls], capture_output=True, encoding="utf-8", timeout=120
        )
        if done.returncode:
            raise RuntimeError(f"redis-benchmark has failed: {done.stderr.strip()}")
        (row,) = csv.DictReader(done.stdout.splitlines())
        p50_ms, p99_ms = float(row["p50_latency_ms"]), float(row["p99_latency_ms"])
        return Sample(float(row["rps"]), p50_ms, p99_ms, count)


class PlainClient(Client):
    """A client that knows one node. With one shard, that node does not lead."""

    note = "all connections at one node, which forwards what it does not lead"
    store: Ringleader

    def load(self, work: Work, seconds: float) -> Sample:
        cluster = self.store.running
        leader = cluster.leader(PROBED_KEY)
        node = next(node for node in cluster.nodes.values() if node.name != leader)
        protocol = "readonly" if work.operation == "local" else "resp"
        return run_load(protocol, [address(node)], work, seconds)


class Cell(Ringleader):
    """Three nodes with the lock service."""

    note = "ZooKeeper's protocol, at the leader"

    def __init__(self) -> None:
        super().__init__(locks={})

    def start(self, directory: Path) -> None:
        super().start(directory)
        fill("zookeeper", self.endpoint(self.leads()))

    @property
    def nodes(self) -> list[Node]:
        return list(self.running.nodes.values())

    def endpoint(self, member: int) -> str:
        return f"127.0.0.1:{self.nodes[member].locks_port}"

    def leads(self) -> int:
        """Wait for the preferred node, to which the lead returns."""
        cell = self.config.cell
        assert cell is not None
        node = self.running.nodes[cell.replicas[0]]
        wait_until(lambda: mode_of(node.locks_port) == "leader", "the cell has a leader")
        return self.nodes.index(node)

    def kill(self, member: int) -> None:
        self.running.kill(self.nodes[member].name)

    def revive(self, member: int) -> None:
        self._start_nodes(self.nodes[member].name)

    def load(self, work: Work, seconds: float) -> Sample:
        return run_load("zookeeper", [self.endpoint(self.leads())], work, seconds)
