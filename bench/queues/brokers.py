"""The two brokers. Each is led from the datacenter us, and outlives it in eu."""

import socket
import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from cluster.processes import Cluster, Connection, inside, socket_in, wait_until
from cluster.wan import Wan

HOME, DOOMED, THIRD = "eu", "us", "ap"
DB = 1
REDIS_PORT, PROXY_PORT = 6379, 6380


@dataclass
class Broker:
    #: Where the clients of each datacenter connect.
    urls: dict[str, str]
    #: Kills the server in DOOMED, and makes the failover if the broker does not do that itself.
    kill: Callable[[], None]
    #: Connects to the database in HOME.
    connect: Callable[[], Connection]
    is_led_from_doomed: Callable[[], bool] = lambda: True


@contextmanager
def ringleader(directory: Path, wan: Wan, consensus: str) -> Iterator[Broker]:
    """Run one node in each datacenter. Clients connect to the node in their own."""
    settings = {"consensus": consensus, "shards": 1}
    with Cluster(directory / "cluster", dict.fromkeys(wan.dcs, 1), settings, wan) as cluster:
        home = f"{HOME}-1"

        def is_led_from_doomed() -> bool:
            databases = cluster.admin(home, "status", codes=(0, 1))["databases"]
            return any(
                each["number"] == DB and each["leader"] == f"{DOOMED}-1" for each in databases
            )

        cluster.start()
        cluster.healthy(home)
        cluster.admin(home, "set", "--db", str(DB), "leaders", DOOMED)
        wait_until(is_led_from_doomed, f"{DOOMED} leads the database", step=0.5)
        nodes = (cluster.nodes[f"{dc}-1"] for dc in (HOME, DOOMED))
        yield Broker(
            {node.dc: f"redis://{node.host}:{node.port}/{DB}" for node in nodes},
            lambda: cluster.kill(f"{DOOMED}-1"),
            lambda: cluster.connect(home, db=DB),
            is_led_from_doomed,
        )


def _connect(wan: Wan, dc: str) -> socket.socket:
    """Connect from HOME to the Redis in this datacenter."""
    sock = socket_in(wan.namespace(HOME))
    try:
        sock.settimeout(2)
        sock.connect((wan.host(dc, 0), REDIS_PORT))
    except OSError:
        sock.close()
        raise
    sock.settimeout(None)
    return sock


class Proxy:
    """An address in HOME that leads to the primary, as HAProxy or a managed Redis offers."""

    def __init__(self, wan: Wan) -> None:
        self.wan, self.primary = wan, DOOMED
        self.clients: list[socket.socket] = []
        self.listener = socket_in(wan.namespace(HOME))
        self.listener.bind((wan.host(HOME, 0), PROXY_PORT))
        self.listener.listen()
        threading.Thread(target=self._accept, daemon=True).start()

    def switch(self, primary: str) -> None:
        """Send new connections to another primary, and close the old ones."""
        old, self.clients, self.primary = self.clients, [], primary
        for client in old:
            with suppress(OSError):
                client.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()
        self.switch(self.primary)

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                client = self.listener.accept()[0]
                self.clients.append(client)
                threading.Thread(target=self._serve, args=[client], daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with suppress(OSError), client, _connect(self.wan, self.primary) as server:
            replies = threading.Thread(target=self._copy, args=[server, client], daemon=True)
            replies.start()
            self._copy(client, server)
            replies.join()

    @staticmethod
    def _copy(source: socket.socket, target: socket.socket) -> None:
        with suppress(OSError):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(65536):
                target.sendall(data)
        with suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)


@contextmanager
def redis(directory: Path, wan: Wan, primary_options: str) -> Iterator[Broker]:
    """Run a primary in DOOMED and its replica in HOME. Both sync every write to disk."""

    def launch(dc: str, options: str) -> subprocess.Popen[bytes]:
        (directory / dc).mkdir()
        command = (
            f"redis-server --bind {wan.host(dc, 0)} --port {REDIS_PORT} --protected-mode no "
            f"--appendonly yes --appendfsync always --repl-diskless-sync-delay 0 {options}"
        )
        server = subprocess.Popen(
            [*inside(wan.namespace(dc)), *command.split(), "--logfile", "log"],
            cwd=directory / dc,
            pass_fds=[wan.namespace(dc)],
        )
        stack.callback(server.wait)
        stack.callback(server.kill)
        return server

    def call(dc: str, *command: str) -> bytes:
        with Connection(_connect(wan, dc)) as connection:
            return connection.call(*command)

    def fail_over() -> None:
        primary.kill()
        assert call(HOME, "REPLICAOF", "NO", "ONE") == b"OK"
        proxy.switch(HOME)

    def connect() -> Connection:
        connection = Connection(_connect(wan, HOME))
        connection.call("SELECT", DB)
        return connection

    with ExitStack() as stack:
        primary = launch(DOOMED, primary_options)
        wait_until(lambda: call(DOOMED, "PING"), "the primary serves")
        launch(HOME, f"--replicaof {wan.host(DOOMED, 0)} {REDIS_PORT}")
        wait_until(lambda: b"state=online" in call(DOOMED, "INFO"), "the replica follows")
        proxy = Proxy(wan)
        stack.callback(proxy.close)
        ports = {HOME: PROXY_PORT, DOOMED: REDIS_PORT}
        urls = {dc: f"redis://{wan.host(dc, 0)}:{port}/{DB}" for dc, port in ports.items()}
        yield Broker(urls, fail_over, connect)


BROKERS = {
    "raft": (ringleader, "raft"),
    "paxos": (ringleader, "paxos"),
    "redis": (redis, ""),
    # The lag is in whole seconds, and 0 would turn the check off.
    "redis-min-replicas": (redis, "--min-replicas-to-write 1 --min-replicas-max-lag 1"),
}
