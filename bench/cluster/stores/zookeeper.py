"""ZooKeeper as a contestant."""

from __future__ import annotations

import socket
from contextlib import suppress
from pathlib import Path

from cluster.processes import wait_until
from support.ports import free_ports

from bench.cluster.generator import Sample, Work, fill, pause_after, run_load
from bench.cluster.stores.service import Members
from bench.support import servers
from bench.support.cases import progress, scaled

#: The settings of the `zoo.cfg` that ZooKeeper comes with.
TICK_MS, SYNC_TICKS, INIT_MS = 2000, 5, 20_000
#: The load that the JIT compiler sees before a load that counts.
WARM_UP_SECONDS = scaled(40.0, 0.4)
WARM_UP = (Work("put", 32, 16), Work("get", 32), Work("put", 32), Work("local", 32, 16))


def mode_of(port: int) -> str:
    """The role of a server of ZooKeeper's protocol; "" if it does not serve."""
    with (
        socket.create_connection(("127.0.0.1", port), 2) as sock,
        sock.makefile(encoding="utf-8") as answer,
    ):
        sock.sendall(b"srvr")
        return answer.read().partition("Mode: ")[2].partition("\n")[0]


class ZooKeeper(Members):
    """`timeout_ms` is the silence after which a follower gives its leader up."""

    note = "at the leader, a read with `sync` first; reads without it at all members"
    guarantee = (
        "A write is synced on a majority, and survives a failover. A read after `sync` can be "
        "stale while the leader changes."
    )

    def __init__(self, timeout_ms: int = TICK_MS * SYNC_TICKS) -> None:
        super().__init__()
        self.tick_ms = timeout_ms // SYNC_TICKS
        self.name = "ZooKeeper" if self.tick_ms == TICK_MS else f"ZooKeeper, {timeout_ms} ms"

    def missing(self) -> str | None:
        if not servers.ZOOKEEPER_JAR.exists():
            return "ZooKeeper is not installed (Debian: apt-get install zookeeper)"
        return servers.needs("java", "default-jre-headless")

    def version(self) -> str:
        return f"{servers.version('ZooKeeper')} on Java {servers.version('Java')}"

    def settings(self) -> str:
        return f"tickTime {self.tick_ms:,} ms, syncLimit {SYNC_TICKS}"

    def start(self, directory: Path) -> None:
        self.directory = directory
        ports = free_ports(3 * self.member_count)
        self.ports = ports[:3]
        settings = {
            "tickTime": self.tick_ms,
            "syncLimit": SYNC_TICKS,
            "initLimit": INIT_MS // self.tick_ms,
            "maxSessionTimeout": 20 * TICK_MS,
            "clientPortAddress": "127.0.0.1",
            "clientPortListenBacklog": 4096,
            "maxClientCnxns": 0,
            "admin.enableServer": "false",
            **{f"server.{at + 1}": f"127.0.0.1:{ports[3 + at]}:{ports[6 + at]}" for at in range(3)},
        }
        for member in range(self.member_count):
            folder = directory / f"member-{member}"
            folder.mkdir(parents=True)
            (folder / "myid").write_text(f"{member + 1}\n", encoding="utf-8")
            own = {**settings, "dataDir": folder, "clientPort": self.ports[member]}
            text = "".join(f"{key}={value}\n" for key, value in own.items())
            (folder / "zoo.cfg").write_text(text, encoding="utf-8")
            self.launch(member)
        for member in range(self.member_count):
            self._wait_for(member)
        fill("zookeeper", self.endpoint(self.leads()))

    def warm_up(self) -> None:
        progress(f"Warming ZooKeeper up for {WARM_UP_SECONDS:g} s.")
        works = WARM_UP * scaled(5, 1)
        for work in works:
            self.load(work, WARM_UP_SECONDS / len(works))

    def command(self, member: int) -> list[str]:
        """The heap is that of `zkServer.sh`. Unlike that script, this opens no port for JMX."""
        return [
            *("java", "-Xmx1000m", "-cp", f"/etc/zookeeper/conf:{servers.ZOOKEEPER_JAR}"),
            *("-Dzookeeper.root.logger=ERROR,CONSOLE", "-Dzookeeper.log.dir=."),
            *("org.apache.zookeeper.server.quorum.QuorumPeerMain", "zoo.cfg"),
        ]

    def endpoint(self, member: int) -> str:
        return f"127.0.0.1:{self.ports[member]}"

    def _leaders(self) -> list[int]:
        found = []
        for member, port in enumerate(self.ports):
            with suppress(OSError):
                if mode_of(port) == "leader":
                    found.append(member)
        return found

    def leads(self) -> int:
        """Wait for a leader."""
        found: list[int] = wait_until(self._leaders, "ZooKeeper has a leader")
        return found[0]

    def load(self, work: Work, seconds: float) -> Sample:
        members = range(self.member_count) if work.operation == "local" else [self.leads()]
        return run_load("zookeeper", [*map(self.endpoint, members)], work, seconds)

    def fail_over(self) -> float:
        leader = self.leads()
        others = [self.endpoint(m) for m in range(self.member_count) if m != leader]
        try:
            return pause_after("zookeeper", others, lambda: self.kill(leader))
        finally:
            self.kill(leader)
            self.revive(leader)

    def revive(self, member: int) -> None:
        self.launch(member)
        self._wait_for(member)

    def _wait_for(self, member: int) -> None:
        wait_until(lambda: mode_of(self.ports[member]), "ZooKeeper serves")
