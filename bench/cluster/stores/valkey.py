"""Valkey as a contestant: the closest rival, because it speaks the same protocol."""

import shutil
import socket
import time
from pathlib import Path
from typing import Any

from cluster.processes import Connection, wait_until
from support.ports import free_ports

from bench.cluster.generator import KEYS, Sample, Work, fill, run_load
from bench.cluster.machine import resident_bytes
from bench.cluster.stores.service import Members
from bench.support import servers


class Valkey(Members):
    """A primary, which is member 0, and two replicas."""

    name = "Valkey"
    note = "at the primary, `WAIT 1` after each write or pipeline; stale reads at all members"
    guarantee = (
        "A write is synced on the primary, and has reached one replica. A failover needs Sentinel, "
        "and can lose acknowledged writes. Reads are not linearizable."
    )

    def missing(self) -> str | None:
        if shutil.which("valkey-server") is None:
            return "valkey-server is not on the PATH (conda-forge has it)"
        return None

    def version(self) -> str:
        return servers.version("Valkey")

    def settings(self) -> str:
        return "two replicas, appendfsync always"

    def start(self, directory: Path) -> None:
        self.directory, self.ports = directory, free_ports(self.member_count)
        for member in range(self.member_count):
            self.launch(member)
        self._wait_for_replicas()
        self.fill()

    def command(self, member: int) -> list[str]:
        return [
            *("valkey-server", "--port", str(self.ports[member]), "--bind", "127.0.0.1"),
            *("--appendonly", "yes", "--appendfsync", "always", "--save", ""),
            *("--repl-diskless-sync-delay", "0"),
            *(("--replicaof", "127.0.0.1", str(self.ports[0])) if member else ()),
        ]

    def _call(self, member: int, *command: str) -> Any:
        with Connection(socket.create_connection(("127.0.0.1", self.ports[member]), 10)) as to:
            return to.call(*command)

    def _wait_for_replicas(self) -> None:
        def is_ready(member: int) -> bool:
            said = str(self._call(member, "INFO", "replication", "persistence"))
            return "master_link_status:up" in said and "aof_rewrite_in_progress:0" in said

        wait_until(lambda: all(map(is_ready, (1, 2))), "Valkey's replicas have the data")

    def endpoint(self, member: int) -> str:
        return f"127.0.0.1:{self.ports[member]}"

    def fill(self, keys: int = KEYS) -> None:
        fill("wait", self.endpoint(0), keys=keys)

    def load(self, work: Work, seconds: float) -> Sample:
        members = range(self.member_count) if work.operation == "local" else [0]
        return run_load("wait", [*map(self.endpoint, members)], work, seconds)

    def restart(self) -> tuple[float, int]:
        """Kill all members and start them: seconds until the primary serves, and its memory."""
        self.stop()
        began_s = time.monotonic()
        for member in range(self.member_count):
            self.launch(member)
        wait_until(lambda: self._call(0, "PING") == b"PONG", "Valkey serves again")
        found = time.monotonic() - began_s, resident_bytes(self.pids()[0])
        self._wait_for_replicas()
        return found
