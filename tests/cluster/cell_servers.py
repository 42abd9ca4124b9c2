"""Servers for tests of the lock service's client, and a relay that loses what they say."""

import select
import socket
import ssl
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from cluster.processes import Cluster, inside
from support.certificates import Authority
from support.listeners import exposed
from support.needs import needs
from support.ports import free_ports

from ringleader import locks

JAR = Path("/usr/share/java/zookeeper.jar")


@contextmanager
def cell_of(directory: Path, count: int, **settings: object) -> Iterator[str]:
    """The hosts of a cell that is starting."""
    with Cluster(directory, {"eu": count}, {"shards": 1, "locks": {}, **settings}) as cluster:
        ports = free_ports(count)
        lines = cluster.config.read_text("utf-8").splitlines(keepends=True)
        top, *nodes = "".join(x for x in lines if not x.startswith("locks_port")).split("[[nodes]]")
        nodes = [f"\nlocks_port = {port}{node}" for port, node in zip(ports, nodes, strict=True)]
        cluster.config.write_text("[[nodes]]".join([top, *nodes]), encoding="utf-8")
        cluster.launch()
        yield ",".join(f"127.0.0.1:{port}" for port in ports)


def secure(folder: Path, hosts: dict[str, str] | None = None) -> dict[str, object]:
    """The setting `tls` for nodes with these names and addresses.  Clients trust ca.pem."""
    names = [f"DNS:{name},IP:{ip}" for name, ip in (hosts or {"eu-1": "127.0.0.1"}).items()]
    Authority(folder).issue("node", f"subjectAltName={','.join(names)}")
    return {"cert": "node.pem", "key": "node.key", "ca": "ca.pem", "clients": True}


def ready(hosts: str, tls: ssl.SSLContext | None = None) -> str:
    for host in hosts.split(","):
        locks.connect(host, timeout=60, tls=tls).close()
    return hosts


@contextmanager
def zookeeper_in(directory: Path, port: int = 0) -> Iterator[str]:
    needs("java", str(JAR))
    port = port or free_ports(1)[0]
    (directory / "zoo.cfg").write_text(
        f"tickTime=1000\ndataDir={directory}\nclientPort={port}\nclientPortAddress=127.0.0.1\n"
        "admin.enableServer=false\n",
        encoding="utf-8",
    )
    command = [*inside(), "java", "-Xmx128m", "-XX:TieredStopAtLevel=1", "-cp", str(JAR)]
    command += ["-Dznode.container.checkIntervalMs=500"]
    command += ["org.apache.zookeeper.server.ZooKeeperServerMain", "zoo.cfg"]
    with subprocess.Popen(command, cwd=directory) as process:
        try:
            yield f"127.0.0.1:{port}"
            assert not exposed(process.pid)
        finally:
            process.kill()


class Relay:
    """Stands between one client and a server.

    is_down        no connection lasts.
    is_silent      connections stay open, but all their bytes are lost.
    lose_request   once, the connection breaks instead of passing on a request with these bytes.
    lose_reply     the same for a reply.
    stays_down     after such a loss.
    """

    def __init__(self, hosts: str) -> None:
        self.is_down = self.is_silent = self.stays_down = self._is_closed = False
        self.lose_request = self.lose_reply = b""
        self._port = int(hosts.rpartition(":")[2])
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._listener.settimeout(0.02)
        self.host = f"127.0.0.1:{self._listener.getsockname()[1]}"
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def close(self) -> None:
        self.is_down = self._is_closed = True
        self._thread.join()
        self._listener.close()

    def _run(self) -> None:
        while not self._is_closed:
            with (
                suppress(OSError),
                self._listener.accept()[0] as client,
                socket.create_connection(("127.0.0.1", self._port)) as server,
            ):
                self._pass_on(client, server)

    def _pass_on(self, client: socket.socket, server: socket.socket) -> None:
        for each in (client, server):
            each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        has_lost = False
        while not self.is_down and (self.is_silent or not has_lost):
            for source in select.select([client, server], [], [], 0.02)[0]:
                if not (data := source.recv(2**16)) or self.is_down:
                    return
                if has_lost := has_lost or self.is_silent:
                    continue
                lost = self.lose_request if source is client else self.lose_reply
                if lost and lost in data:
                    self.lose_request = self.lose_reply = b""
                    self.is_down = self.stays_down
                    return
                (server if source is client else client).sendall(data)
