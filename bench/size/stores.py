"""The two stores of the benchmark of size. Member 0 leads, and both sync each write."""

import shutil
from pathlib import Path
from typing import Any, Final

import redis
from cluster.pages import status
from cluster.processes import Cluster, wait_until
from support.ports import free_ports

from bench.cluster.stores.service import Members

WAIT_SECONDS: Final = 1800


class Ringleader:
    name = "ringleader"

    def __init__(self, directory: Path, members: int) -> None:
        self._names = [f"{dc}-1" for dc in "abc"[:members]]
        settings = {
            "shards": 1,
            "leaders": ["a"],
            "timing": {"election_ms": 2000},  # all nodes and the load share the machine
            "limits": {"patience_ms": 60_000},
        }
        self._cluster = Cluster(directory, dict.fromkeys("abc"[:members], 1), settings)
        self._leader = self._cluster.nodes["a-1"]
        self.port = self._leader.port

    def begin(self) -> None:
        self._cluster.start()
        self._cluster.healthy("a-1")
        wait_until(lambda: self._cluster.leader("key") == "a-1", "the first node leads")

    def stop(self) -> None:
        self._cluster.close()

    def pid(self) -> int:
        return self._leader.process.pid

    def is_saving(self) -> bool:
        return any(self._leader.directory.glob("log/0*.part"))

    def kill(self, member: int) -> None:
        self._cluster.kill(self._names[member])

    def launch(self, member: int) -> None:
        self._cluster.launch(self._names[member])

    def wipe(self, member: int) -> None:
        shutil.rmtree(self._cluster.nodes[self._names[member]].directory)

    def position(self, member: int) -> int:
        """Return how much of the log a member has applied, or 0 while it has no data."""
        try:
            shards = status(self._cluster, self._names[member]).get("shards")
        except OSError:
            return 0
        return shards[0].get("applied", 0) if shards else 0


class Valkey(Members):
    name = "Valkey"

    def __init__(self, directory: Path, members: int) -> None:
        super().__init__()
        self.directory, self._ports = directory, free_ports(members)
        self.port = self._ports[0]

    def command(self, member: int) -> list[str]:
        return [
            *("valkey-server", "--port", str(self._ports[member]), "--bind", "127.0.0.1"),
            *("--save", "", "--appendonly", "yes", "--appendfsync", "always"),
            *("--repl-diskless-sync-delay", "0"),
            *(("--replicaof", "127.0.0.1", str(self.port)) if member else ()),
        ]

    def begin(self) -> None:
        for member in range(len(self._ports)):
            self.launch(member)
            wait_until(lambda member=member: self.position(member), "Valkey serves")

    def pid(self) -> int:
        return self.pids()[0]

    def is_saving(self) -> bool:
        return any(self.directory.glob("member-0/temp-rewriteaof-*"))

    def wipe(self, member: int) -> None:
        shutil.rmtree(self.directory / f"member-{member}")

    def position(self, member: int) -> int:
        try:
            with redis.Redis("127.0.0.1", self._ports[member], retry=None) as client:
                info: Any = client.info("replication")
        except redis.RedisError:
            return 0
        return 0 if info.get("master_link_status") == "down" else 1 + info["master_repl_offset"]
