"""Servers for the clients of ZooKeeper: a cell of real nodes, and Debian's ZooKeeper itself."""

import re
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from cluster.processes import Cluster, inside, wait_until
from support.listeners import exposed
from support.needs import needs
from support.ports import free_ports


def word(port: int, letters: bytes) -> bytes:
    with socket.create_connection(("127.0.0.1", port), 5) as sock, sock.makefile("rb") as file:
        sock.sendall(letters)
        return file.read()


class Ensemble(Cluster):
    """A cluster with a cell.  Its elections are slow, so that a busy machine causes none."""

    @property
    def ports(self) -> dict[str, int]:
        return {name: node.locks_port for name, node in self.nodes.items()}

    def write_config(self, **changes: object) -> None:
        usual = {"shards": 1, "timing": {"election_ms": 400}, "locks": {}}
        super().write_config(**{**usual, **self.settings, **changes})

    def _serves(self, name: str) -> bool:
        assert self.nodes[name].is_running, self.logs()
        if "tls" in self.settings:  # clients try until there is a leader
            return "the lock service begins" in self.nodes[name].log.read_text("utf-8")
        modes = (word(self.ports[node.name], b"srvr") for node in self.up())
        has_leader = any(re.search(b"leader|standalone", mode) for mode in modes)
        return has_leader and word(self.ports[name], b"isro") == b"rw"


def java(*jars: str) -> list[str]:
    """The command that runs Java with ZooKeeper and these libraries; without them, a skip."""
    paths = [Path(f"/usr/share/java/{jar}.jar") for jar in ("slf4j-nop", "zookeeper", *jars)]
    needs("java", "/usr/share/java/zookeeper.jar")
    frugal = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC")
    return [*inside(), "java", *frugal, "-cp", ":".join(map(str, paths))]


@contextmanager
def zookeeper(folder: Path) -> Iterator[int]:
    """The port of a single ZooKeeper server, which removes no container or TTL znode."""
    (port,) = free_ports(1)
    (folder / "zoo.cfg").write_text(
        f"dataDir={folder}\nclientPortAddress=127.0.0.1\nclientPort={port}\nforceSync=no\n"
        "admin.enableServer=false\nextendedTypesEnabled=true\nenforceQuota=true\n",
        encoding="utf-8",
    )
    main = "org.apache.zookeeper.server.ZooKeeperServerMain"
    command = [*java(), "-Dznode.container.checkIntervalMs=86400000", main, "zoo.cfg"]
    with subprocess.Popen(command, cwd=folder) as process:
        try:
            wait_until(lambda: b"standalone" in word(port, b"srvr"), "ZooKeeper serves")
            assert not exposed(process.pid)
            yield port
        finally:
            process.kill()
