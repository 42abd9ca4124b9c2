"""Three stores that grow from three servers to six, each in its own way.  `bench.grow` measures.

Each is filled so that the new servers get the same bytes of keys and values.
"""

import json
import subprocess
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

from cluster.processes import Cluster, wait_until
from support.ports import free_ports

from bench.cluster.generator import KEY_BYTES, load_program
from bench.cluster.stores.etcd import Etcd
from bench.cluster.stores.service import Members
from bench.stalls import connect
from bench.support import yardstick
from bench.support.programs import compiled
from bench.support.servers import needs

OLD, NEW = range(3), range(3, 6)
GROW_SECONDS_MAX = 900.0
#: Of one MSET.
FILL_BYTES = 500_000


@dataclass(frozen=True)
class Size:
    """`moved_bytes` are those of the keys and values that the new servers get, all together."""

    moved_bytes: int
    value_bytes: int

    def keys(self, copies: float) -> int:
        """How many a store needs, if the new servers get so many copies of each."""
        return round(self.moved_bytes / copies / (KEY_BYTES + self.value_bytes))


def timed(directory: Path) -> dict[str, str]:
    """The environment in which a server writes its turns there: see bench/cluster/turns.c."""
    directory.mkdir(parents=True, exist_ok=True)
    return {"LD_PRELOAD": _turns_library(), "TURNS": str(directory)}


@cache
def _turns_library() -> str:
    source = Path(__file__).resolve().with_name("turns.c")
    command = [*(yardstick.compiler() or ["cc"]), "-O2", "-shared", "-fPIC", str(source), "-ldl"]
    built = compiled("turns", [source], lambda target: [*command, "-o", str(target)])
    if isinstance(built, str):
        raise RuntimeError(built)
    return built[0]


class Growing:
    """What `bench.grow` calls, in this order.  `close` is always called."""

    name = ""
    protocol = "resp"
    #: The parts in which its slots move.
    ranges = 2**14
    #: The bytes and seconds that the store has announced, if it does.
    forecast: tuple[int, float] | None = None

    def __init__(self, size: Size, copies: float) -> None:
        self.size, self.keys = size, size.keys(copies)
        #: Where clients begin.
        self.endpoints: list[str] = []

    def missing(self) -> str | None:
        return None

    def start(self, directory: Path) -> None:
        """Start three servers, and fill them."""
        raise NotImplementedError

    def prepare(self) -> None:
        """Start the new servers, if they can run before they get data."""

    def grow(self) -> None:
        """Return when the new servers have their share, and serve."""
        raise NotImplementedError

    def arrived_bytes(self) -> int:
        """What the new servers have got."""
        raise NotImplementedError

    def pids(self) -> Sequence[int]:
        """Of the old servers, then of the new ones."""
        raise NotImplementedError

    def close(self) -> None:
        raise NotImplementedError

    def _fill(self, endpoints: Sequence[str], connections: int, depth: int) -> int:
        """Write each key once.  Returns how many were taken."""
        words = (connections, self.keys, "fill", self.size.value_bytes, self.keys, depth)
        command = [str(load_program()), self.protocol, ",".join(endpoints), *map(str, words)]
        done = subprocess.run(command, capture_output=True, check=True)
        return self.keys - int(json.loads(done.stdout)["failed"])


class Ours(Growing):
    """The nodes join a paused cluster, so that one plan covers all moves.

    One shard cannot be shared out, so its leader gives it away.
    """

    name = "ringleader"

    def __init__(self, size: Size, shards: int, consensus: str, is_plain: bool) -> None:
        super().__init__(size, 1 if shards == 1 else 1.5)
        self._settings = {"shards": shards, "consensus": consensus}
        self._is_plain = is_plain
        self.ranges = shards

    def start(self, directory: Path) -> None:
        self.cluster = cluster = Cluster(
            directory, settings=self._settings, environment=timed(directory / "turns")
        )
        cluster.start()
        self.endpoints = [f"{node.host}:{node.port}" for node in cluster.nodes.values()]
        padding = b"x" * (self.size.value_bytes - KEY_BYTES)  # a value begins with its key
        step = max(1, FILL_BYTES // (KEY_BYTES + self.size.value_bytes))

        def write(first: int) -> None:
            keys = [b"key:%08d" % number for number in range(first, min(first + step, self.keys))]
            pairs = [item for key in keys for item in (key, key + padding)]
            wait_until(lambda: cluster.call("eu-1", "MSET", *pairs), "keys are written")

        with ThreadPoolExecutor(4) as pool:
            list(pool.map(write, range(0, self.keys, step)))
        if not self._is_plain:
            cluster.admin("eu-1", "set", "moved", "always")

    def _admin(self, *words: str) -> Any:
        """Exit code 1 is no failure here: it means "not yet"."""
        return self.cluster.admin("eu-1", *words, codes=(0, 1))

    def prepare(self) -> None:
        cluster = self.cluster
        cluster.admin("eu-1", "pause")
        for number in NEW:
            cluster.join(f"eu-{number + 1}", "eu-1")
        cluster.wait_ready()
        if self._settings["shards"] == 1:
            self._admin("set", cluster.leader("key"), "weight=0", "--wait", "0")
        plan = cluster.admin("eu-1", "rebalance", "--dry-run")["plan"]
        self.forecast = plan["bytes"], plan["seconds"]

    def grow(self) -> None:
        def is_balanced() -> bool:
            status = self._admin("status")
            left = [node["debts"] or node["shards"] != node["goal"] for node in status["nodes"]]
            return bool(left) and not status["moves"] and not any(left)

        self.cluster.admin("eu-1", "resume")
        wait_until(is_balanced, "all moves are over", GROW_SECONDS_MAX, step=0.5)

    def arrived_bytes(self) -> int:
        """The size of their snapshots."""
        new = [node.directory for node in self.cluster.nodes.values() if node.has_joined]
        return sum(path.stat().st_size for each in new for path in each.rglob("*.snapshot"))

    def pids(self) -> Sequence[int]:
        return [node.process.pid for node in self.cluster.nodes.values() if node.process]

    def close(self) -> None:
        if hasattr(self, "cluster"):
            self.cluster.close()


class _Servers(Members):
    def __init__(self, directory: Path, command: Callable[[int], list[str]]) -> None:
        super().__init__()
        self.directory, self.command = directory, command  # type: ignore[assignment]


class _Peer(Growing):
    servers: _Servers

    def pids(self) -> Sequence[int]:
        return self.servers.pids()

    def close(self) -> None:
        if hasattr(self, "servers"):
            self.servers.stop()


class RedisCluster(_Peer):
    """Masters without replicas, which sync their logs once a second."""

    name = "Redis Cluster"

    def __init__(self, size: Size) -> None:
        super().__init__(size, 0.5)
        self._ports = free_ports(12)

    def missing(self) -> str | None:
        return needs("redis-server", "redis-server") or needs("redis-cli", "redis-tools")

    def _command(self, member: int) -> list[str]:
        environment = timed(self.servers.directory / "turns")
        return [
            *("env", *map("=".join, environment.items()), "redis-server", "--bind", "127.0.0.1"),
            *("--port", str(self._ports[member]), "--cluster-port", str(self._ports[6 + member])),
            *("--cluster-enabled", "yes", "--save", "", "--appendonly", "yes"),
        ]

    def _call(self, member: int, *command: object) -> bytes:
        with connect(self._ports[member]) as connection:
            reply: bytes = connection.call(*command)
            return reply

    def _meet(self, members: range) -> None:
        def is_met(member: int) -> bool:
            said = self._call(member, "CLUSTER", "INFO")
            return b"state:ok" in said and b"known_nodes:%d" % members.stop in said

        for member in members:
            self.servers.launch(member)
            wait_until(lambda member=member: self._call(member, "PING"), "Redis serves")  # type: ignore[misc]
            if member in OLD:
                first, end = (2**14 * at // len(OLD) for at in (member, member + 1))
                self._call(member, "CLUSTER", "ADDSLOTSRANGE", first, end - 1)
            self._call(member, "CLUSTER", "MEET", "127.0.0.1", self._ports[0], self._ports[6])
        wait_until(lambda: all(map(is_met, range(members.stop))), "Redis Cluster has met")

    def start(self, directory: Path) -> None:
        self.servers = _Servers(directory, self._command)
        self._meet(OLD)
        self.endpoints = [f"127.0.0.1:{self._ports[member]}" for member in OLD]
        # Each master is offered all keys, and takes its own.
        assert sum(self._fill([each], 4, 128) for each in self.endpoints) == self.keys

    def prepare(self) -> None:
        self._meet(NEW)

    def grow(self) -> None:
        options = ("--cluster-use-empty-masters", "--cluster-pipeline", "100")
        command = ["redis-cli", "--cluster", "rebalance", self.endpoints[0], *options]
        subprocess.run(command, check=True, capture_output=True, timeout=GROW_SECONDS_MAX)

    def arrived_bytes(self) -> int:
        keys = sum(int(self._call(member, "DBSIZE")) for member in NEW)
        return keys * (KEY_BYTES + self.size.value_bytes)


class EtcdCluster(_Peer):
    """Each new member gets everything.  etcd admits one learner at a time."""

    name = "etcd"
    protocol = "grpc"

    def __init__(self, size: Size) -> None:
        super().__init__(size, len(NEW))
        self._etcd = Etcd()
        self._etcd.ports = (ports := free_ports(12))[:6]
        self._peers = [f"http://127.0.0.1:{port}" for port in ports[6:]]
        self._arrived_bytes = 0

    def missing(self) -> str | None:
        return self._etcd.missing()

    def _command(self, member: int) -> list[str]:
        peers = self._peers[: max(len(OLD), member + 1)]
        client = f"http://{self._etcd.endpoint(member)}"
        return [
            *("etcd", "--name", f"m{member}", "--data-dir", "data"),
            *("--listen-client-urls", client, "--advertise-client-urls", client),
            *("--listen-peer-urls", peers[member], "--initial-advertise-peer-urls", peers[member]),
            *("--initial-cluster", ",".join(f"m{at}={peer}" for at, peer in enumerate(peers))),
            *("--initial-cluster-state", "new" if member in OLD else "existing"),
            *("--quota-backend-bytes", str(8 * 2**30)),
        ]

    def _leader(self) -> list[int]:
        said = [self._etcd.status(member) for member in OLD]
        ids = [each.get("header", {}).get("member_id", "") for each in said]
        return [member for member in OLD if said[member].get("leader") == ids[member]]

    def start(self, directory: Path) -> None:
        self.servers = _Servers(directory, self._command)
        for member in OLD:
            self.servers.launch(member)
        self.endpoints = [self._etcd.endpoint(wait_until(self._leader, "etcd serves")[0])]
        assert self._fill(self.endpoints, 256, 1) == self.keys

    def _ask(self, verb: str, body: dict[str, object], key: str) -> dict[str, str]:
        """etcd refuses a change while a member is new, or the learner lags."""

        def answer() -> object:
            return self._etcd.post(0, f"/v3/cluster/member/{verb}", body).get(key)

        found: dict[str, str] = wait_until(answer, f"etcd: {verb}", GROW_SECONDS_MAX, step=0.2)
        return found

    def grow(self) -> None:
        for member in NEW:
            added = self._ask(
                "add", {"peerURLs": [self._peers[member]], "isLearner": True}, "member"
            )
            self.servers.launch(member)
            self._ask("promote", {"ID": added["ID"]}, "members")
            status = wait_until(lambda member=member: self._etcd.status(member), "it serves")  # type: ignore[misc]
            self._arrived_bytes += int(status["dbSize"])

    def arrived_bytes(self) -> int:
        """The size of their databases when they were promoted, with old revisions."""
        return self._arrived_bytes
