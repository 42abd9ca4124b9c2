"""Clusters with a lock service, and their clients: kazoo, and a bare socket."""

import json
import socket
import struct
from dataclasses import dataclass, field
from typing import Any

from click.testing import CliRunner
from cluster.processes import START_SECONDS_MAX, Cluster, wait_until
from kazoo.client import KazooClient
from kazoo.handlers.threading import SequentialThreadingHandler

from ringleader.cli.app import app
from ringleader.runtime.config.parse import load_config

#: The timeout of sessions that must survive, however slow the machine is.
LONG_S = 60.0
HELD = "/ringleader/held/"


class Client(KazooClient):
    """`states` has every change of state after the first connection."""

    states: list[str]

    def take(self, path: str) -> str:
        """Take a lock.  Returns its sequencer."""
        lock = self.Lock(path)
        assert lock.acquire(timeout=LONG_S)
        _, stat = self.retry(self.get, f"{path}/{lock.node}")
        return f"x-{stat.czxid}{path}"

    def holds(self, sequencer: str) -> bool:
        return self.retry(self.exists, HELD + sequencer) is not None

    def end(self) -> None:
        self.stop()
        self.close()


class _Handler(SequentialThreadingHandler):
    """Connects to each node from within that node's network namespace."""

    def __init__(self, cluster: CellCluster) -> None:
        super().__init__()
        self.cluster = cluster

    def create_connection(self, address: Any, timeout: float, **_: Any) -> socket.socket:
        (node,) = (each for each in self.cluster.nodes.values() if each.locks_port == address[1])
        return self.cluster.dial(node.name, seconds=timeout)


@dataclass(eq=False)
class CellCluster(Cluster):
    """A cluster of one shard.  Its `settings` say whether it has `locks`."""

    clients: list[Client] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.settings = {"shards": 1, **self.settings}
        super().__post_init__()

    def replicas(self) -> tuple[str, ...]:
        cell = load_config(self.config).cell
        return cell.replicas if cell else ()

    def dial(
        self, name: str, kind: str = "locks_port", *, dc: str | None = None, seconds: float = LONG_S
    ) -> socket.socket:
        node = self.nodes[name]
        sock = self.socket_to(node, dc)
        try:
            sock.settimeout(seconds)
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            sock.connect((node.host, getattr(node, kind)))
        except BaseException:
            sock.close()
            raise
        return sock

    def page(self, name: str, path: str) -> str:
        with self.dial(name, "http_port") as sock:
            sock.sendall(f"GET {path} HTTP/1.0\r\n\r\n".encode())
            return rest(sock).decode().partition("\r\n\r\n")[2]

    def status(self, name: str) -> Any:
        return json.loads(self.page(name, "/status"))

    def locks(self, name: str) -> Any:
        return self.status(name)["locks"] or {}

    def run(self, *command: str) -> tuple[int, str]:
        """A command that takes the cluster file: its exit code, and what it says."""
        done = CliRunner().invoke(app, [*command, "--config", str(self.config)])
        return done.exit_code, done.output

    def cell_leader(self, *names: str) -> str:
        """Wait until these replicas (all by default) agree that one of them leads."""
        asked = names or tuple(self.nodes)

        def agreed() -> Any:
            leader, *others = {self.locks(name).get("leader") for name in asked}
            return not others and leader in asked and leader

        return str(wait_until(agreed, f"one of {asked} leads the cell"))

    def whole(self) -> list[str]:
        """Start what is down.  Returns the cell's leader, then the other nodes."""
        for node in self.nodes.values():
            if not node.is_running:
                self.launch(node.name)
        leader = self.cell_leader()
        return [leader, *(name for name in self.nodes if name != leader)]

    def client(self, *names: str, timeout: float = LONG_S, **options: Any) -> Client:
        """A connected client that tries these nodes in order."""
        retry = {"max_tries": -1, "delay": 0.05, "max_delay": 0.2}
        client = Client(
            [f"{self.nodes[name].host}:{self.nodes[name].locks_port}" for name in names],
            timeout,
            randomize_hosts=False,
            connection_retry=retry,
            command_retry={**retry, "deadline": LONG_S},
            handler=_Handler(self) if self.network else None,
            **options,
        )
        self.clients.append(client)
        states = client.states = []
        client.add_listener(states.append)
        client.start(START_SECONDS_MAX)
        wait_until(lambda: states, "the listener has run", step=0.001)
        del states[0]
        return client

    def end_clients(self) -> None:
        while self.clients:
            self.clients.pop().end()

    def close(self) -> None:
        super().close()
        self.end_clients()


def rest(sock: socket.socket) -> bytes:
    """All that arrives until the other side closes."""
    return b"".join(iter(lambda: sock.recv(65536), b""))


def sized(data: bytes) -> bytes:
    return struct.pack(">i", len(data)) + data


def exchange(sock: socket.socket, frame: bytes) -> bytes:
    sock.sendall(sized(frame))
    with sock.makefile("rb") as replies:
        if len(head := replies.read(4)) < 4:
            raise ConnectionError("the server closed the connection")
        return replies.read(int.from_bytes(head))


def greet(sock: socket.socket, timeout_s: float) -> None:
    """Open a session that sends nothing by itself."""
    exchange(sock, struct.pack(">iqiq", 0, 0, int(timeout_s * 1000), 0) + sized(bytes(16)))
