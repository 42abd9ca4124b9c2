"""ZooKeeper as a contestant."""

import socket
import time
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

from cluster.processes import wait_until
from support.ports import free_ports

from bench.cluster.generator import Sample, Work, fill, pause_after, run_load
from bench.cluster.machine import wait_until_idle
from bench.cluster.stores.service import Members, retried
from bench.support import servers
from bench.support.cases import progress, scaled

#: The settings of the `zoo.cfg` that ZooKeeper comes with.
TICK_MS, SYNC_TICKS, INIT_MS = 2000, 5, 20_000
#: TLS needs these, and the manifest of Debian's ZooKeeper does not name them.
TLS_JARS = "netty-codec.jar", "netty-resolver.jar", "netty-transport-native-unix-common.jar"
#: The loads that the JIT compiler sees before one that counts, and the time for each in a lap.
WRITES = (Work("put", 32, 16), Work("put", 32))
READS = (Work("get", 32), Work("local", 32, 16))
WORK_SECONDS = scaled(0.7, 0.1)
#: The warm-up ends when the compilers use less than this share of a core in two laps in a row.
COMPILING_SHARE_MAX = 0.1
#: It also ends after this time for each kind of load.
WARM_UP_SECONDS_MAX = scaled(15.0, 0.01)


def mode_of(port: int) -> str:
    """The role of a server of ZooKeeper's protocol; "" if it does not serve."""
    with (
        socket.create_connection(("127.0.0.1", port), 2) as sock,
        sock.makefile(encoding="utf-8") as answer,
    ):
        sock.sendall(b"srvr")
        return answer.read().partition("Mode: ")[2].partition("\n")[0]


class ZooKeeper(Members):
    """`timeout_ms` is the silence after which a follower gives its leader up.

    `works` are the loads of its warm-up.
    """

    note = "at the leader, a read with `sync` first; reads without it at all members"
    guarantee = (
        "A write is synced on a majority, and survives a failover. A read after `sync` can be "
        "stale while the leader changes."
    )

    def __init__(
        self, timeout_ms: int = TICK_MS * SYNC_TICKS, works: Sequence[Work] = WRITES + READS
    ) -> None:
        super().__init__()
        self._works, self._warmed_s = works, 0.0
        self.tick_ms = timeout_ms // SYNC_TICKS
        self.name = (
            "ZooKeeper" if self.tick_ms == TICK_MS else f"ZooKeeper, timeout set to {timeout_ms} ms"
        )

    def missing(self) -> str | None:
        if not servers.ZOOKEEPER_JAR.exists():
            return "ZooKeeper is not installed (Debian: apt-get install zookeeper)"
        return servers.needs("java", "default-jre-headless")

    def version(self) -> str:
        return f"{servers.version('ZooKeeper')} on Java {servers.version('Java')}"

    def settings(self) -> str:
        warmed = f", warmed up for {self._warmed_s:.0f} s" if self._warmed_s else ""
        return f"tickTime {self.tick_ms:,} ms, syncLimit {SYNC_TICKS}{warmed}"

    def start(self, directory: Path) -> None:
        self.directory, self._warmed_s = directory, 0.0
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
            own |= self._more_settings(member)
            text = "".join(f"{key}={value}\n" for key, value in own.items())
            (folder / "zoo.cfg").write_text(text, encoding="utf-8")
            self.launch(member)
        for member in range(self.member_count):
            self._wait_for(member)
        fill(self._protocol(), self.endpoint(self.leads()))

    def _more_settings(self, member: int) -> dict[str, object]:
        return {}

    def _protocol(self) -> str:
        return "zookeeper"

    def warm_up(self) -> None:
        """Load it in laps. The pauses leave the CPUs to the compilers, which then finish sooner."""
        seconds_max = WARM_UP_SECONDS_MAX * len(self._works)
        progress(f"Warming ZooKeeper up, for at most {seconds_max:.0f} s.")
        began_s, calm_laps = time.monotonic(), 0
        while calm_laps < 2 and time.monotonic() < began_s + seconds_max:
            lap_s, before_s = time.monotonic(), self._compiler_seconds()
            for work in self._works:
                retried(self, partial(self.load, work, WORK_SECONDS))
                wait_until_idle(self.pids())
            took_s = time.monotonic() - lap_s
            share = (self._compiler_seconds() - before_s) / took_s
            calm_laps = calm_laps + 1 if share < COMPILING_SHARE_MAX else 0
            self._warmed_s += took_s

    def _compiler_seconds(self) -> float:
        """Return the CPU time that the JIT compilers of all members have used."""
        total_ns = 0
        for pid in self.pids():
            for thread in Path(f"/proc/{pid}/task").iterdir():
                with suppress(OSError):  # the thread has ended
                    if "Compiler" in (thread / "comm").read_text("utf-8"):
                        total_ns += int((thread / "schedstat").read_text("utf-8").split()[0])
        return total_ns / 1e9

    def command(self, member: int) -> list[str]:
        """The heap is that of `zkServer.sh`. Unlike that script, this opens no port for JMX."""
        jars = [servers.ZOOKEEPER_JAR, *map(servers.ZOOKEEPER_JAR.with_name, TLS_JARS)]
        return [
            *("java", "-Xmx1000m", "-cp", ":".join(["/etc/zookeeper/conf", *map(str, jars)])),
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
        return run_load(self._protocol(), [*map(self.endpoint, members)], work, seconds)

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
