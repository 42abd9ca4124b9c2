"""etcd as a contestant."""

import http.client
import json
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

from cluster.processes import wait_until
from cluster.wan import Wan
from support.ports import free_ports

from bench.cluster.generator import HERE, Place, Sample, Work, fill, pause_after, run_load
from bench.cluster.stores.service import Members
from bench.support import servers

#: etcd's defaults.
ELECTION_MS, HEARTBEAT_MS = 1000, 100


class Etcd(Members):
    """On this machine's loopback, or with a member in each datacenter of a network."""

    scheme = "http"
    note = "gRPC at the leader; serializable reads at all members"
    guarantee = (
        "A write is synced on a majority, and survives a failover. Reads are linearizable by "
        "asking a majority, whatever the clocks do."
    )

    def __init__(self, network: Wan | None = None, election_ms: int = ELECTION_MS) -> None:
        super().__init__()
        self.name = (
            "etcd" if election_ms == ELECTION_MS else f"etcd, timeout set to {election_ms} ms"
        )
        self.network, self.election_ms = network, election_ms
        # etcd needs five heartbeats within one election timeout.
        self.heartbeat_ms = min(HEARTBEAT_MS, election_ms // 5)
        self.ports: list[int] = []

    def missing(self) -> str | None:
        return servers.needs("etcd", "etcd-server")

    def version(self) -> str:
        return servers.version("etcd")

    def settings(self) -> str:
        return f"election timeout {self.election_ms:,} ms, heartbeat {self.heartbeat_ms} ms"

    def place(self, member: int) -> Place:
        return Place(self.network, self.network.dcs[member]) if self.network else HERE

    def start(self, directory: Path) -> None:
        self.directory = directory
        ports = free_ports(2 * self.member_count)
        self.ports, self._peer_ports = ports[: self.member_count], ports[self.member_count :]
        for member in range(self.member_count):
            self.launch(member)
        self.prepare(self.leads())

    def prepare(self, leader: int) -> None:
        """Write the keys that the loads read."""
        fill("grpc", self.endpoint(leader), place=self.place(leader))

    def host(self, member: int) -> str:
        return self.network.host(self.network.dcs[member], 0) if self.network else "127.0.0.1"

    def endpoint(self, member: int) -> str:
        return f"{self.host(member)}:{self.ports[member]}"

    def command(self, member: int) -> list[str]:
        peers = [
            f"{self.scheme}://{self.host(number)}:{port}"
            for number, port in enumerate(self._peer_ports)
        ]
        cluster = ",".join(f"m{number}={peer}" for number, peer in enumerate(peers))
        client = f"{self.scheme}://{self.endpoint(member)}"
        return [
            *("etcd", "--name", f"m{member}", "--data-dir", "data", "--log-level", "error"),
            *("--listen-client-urls", client, "--advertise-client-urls", client),
            *("--listen-peer-urls", peers[member]),
            *("--initial-advertise-peer-urls", peers[member]),
            *("--initial-cluster", cluster, "--initial-cluster-state", "new"),
            f"--election-timeout={self.election_ms}",
            f"--heartbeat-interval={self.heartbeat_ms}",
        ]

    def post(self, member: int, path: str, body: dict[str, Any]) -> dict[str, Any]:
        """JSON to a member and back.

        Raises:
            OSError, http.client.HTTPException, ValueError: it does not answer, or not with JSON.
        """
        connection = http.client.HTTPConnection(self.host(member), self.ports[member])
        with closing(self.place(member).socket()) as sock:
            sock.settimeout(5.0)
            sock.connect((self.host(member), self.ports[member]))
            connection.sock = sock
            connection.request("POST", path, json.dumps(body))
            answer: dict[str, Any] = json.loads(connection.getresponse().read())
            return answer

    def status(self, member: int) -> dict[str, Any]:
        """Of a member; nothing when it does not answer."""
        with suppress(OSError, ValueError, http.client.HTTPException):
            return self.post(member, "/v3/maintenance/status", {})
        return {}

    def leaders(self) -> list[int]:
        """Return the members that say that they lead."""
        statuses = {member: self.status(member) for member in range(self.member_count)}
        return [
            member
            for member, status in statuses.items()
            if status.get("leader") and status["header"]["member_id"] == status["leader"]
        ]

    def lead_from(self, member: int) -> None:
        """Have this member lead, and all members know it."""

        def leads() -> bool:
            leaders = self.leaders()
            statuses = [self.status(each) for each in range(self.member_count)]
            # After a cut, the old leader believes for a while that it still leads.
            named = {status.get("leader") for status in statuses}
            if not leaders or len(named) > 1 or None in named:
                return False
            to = statuses[member]["header"]["member_id"]
            if named == {to}:
                return True
            self.post(leaders[0], "/v3/maintenance/transfer-leadership", {"targetID": to})
            return False

        wait_until(leads, "etcd leads from where it should", step=0.1)

    def load(self, work: Work, seconds: float) -> Sample:
        if work.operation == "local":
            everywhere = [self.endpoint(member) for member in range(self.member_count)]
            return run_load("grpc", everywhere, work, seconds)
        leader = self.leads()
        return run_load("grpc", [self.endpoint(leader)], work, seconds, self.place(leader))

    def leads(self) -> int:
        """Wait for a leader."""
        found: list[int] = wait_until(self.leaders, "etcd has a leader")
        return found[0]

    def fail_over(self) -> float:
        leader = self.leads()
        others = [self.endpoint(m) for m in range(self.member_count) if m != leader]
        try:
            return pause_after("grpc", others, lambda: self.kill(leader))
        finally:
            self.kill(leader)
            self.revive(leader)

    def revive(self, member: int) -> None:
        self.launch(member)
        wait_until(lambda: self.status(member).get("leader"), "etcd is back")
