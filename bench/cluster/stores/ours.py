"""ringleader as a contestant: its store, and its lock service."""

import time
from collections import defaultdict
from pathlib import Path

from cluster.processes import Cluster, Node, wait_until

import ringleader
from bench.cluster.generator import KEYS, Sample, Work, fill, pause_after, run_load
from bench.cluster.machine import resident_bytes
from bench.cluster.stores.service import Client, Service
from bench.cluster.stores.zookeeper import mode_of
from bench.support.cases import SMALL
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
        shards: int = 1,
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
    """Three nodes with the lock service, without TLS."""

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
