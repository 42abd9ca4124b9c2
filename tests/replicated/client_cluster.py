"""Members with client ports in the test's own process, a raw client, and a faulty proxy."""

import contextlib
import socket
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from support.ports import free_ports

from ringleader.replicated import Member, command, query, replicate
from ringleader.services.objects.hosting import frames
from ringleader.services.objects.hosting.client_port import ClientPort
from ringleader.services.objects.hosting.client_tls import Credentials

HOST = "127.0.0.1"


@dataclass
class Counter:
    total: int = 0

    @command
    def add(self, number: int) -> int:
        if number < 0:
            raise ValueError("negative")
        self.total += number
        return self.total

    @command
    def echo(self, data: bytes) -> bytes:
        return data

    @query
    def value(self) -> int:
        return self.total

    @query
    def zeros(self, count: int) -> bytes:
        return bytes(count)


@contextlib.contextmanager
def alone(**arguments: Any) -> Iterator[tuple[Member[Counter], str]]:
    """Run a cluster of one, and yield it with the address of its client port."""
    port = arguments.pop("port", None) or free_ports(1)[0]
    with replicate(Counter, port=port, **arguments) as member:
        member.wait_ready(20)
        yield member, f"{HOST}:{port}"


@contextlib.contextmanager
def three(root: Path, **arguments: Any) -> Iterator[dict[str, Member[Counter]]]:
    """Run three members, and yield them by the addresses of their client ports."""
    ports = free_ports(6)
    peers = {name: f"{HOST}:{port}" for name, port in zip("abc", ports, strict=False)}
    members = {
        f"{HOST}:{port}": replicate(
            Counter, me=name, members=peers, directory=root / name, port=port, **arguments
        )
        for name, port in zip("abc", ports[3:], strict=True)
    }
    try:
        for member in members.values():
            member.start()
        for member in members.values():
            member.wait_ready(20)
        yield members
    finally:
        with ThreadPoolExecutor(3) as pool:
            list(pool.map(Member.stop, members.values()))


def port_of(member: Member[Any]) -> ClientPort:
    return next(it for it in member._node.runtime.services.all if isinstance(it, ClientPort))


def dial(address: str) -> socket.socket:
    return socket.create_connection((HOST, int(address.rpartition(":")[2])), timeout=10)


class RawClient:
    """Sends any frames to a client port."""

    def __init__(self, address: str, credentials: Credentials | None = None) -> None:
        self.socket = dial(address)
        if credentials is not None:
            name = credentials.server_name or None
            self.socket = credentials.context.wrap_socket(self.socket, server_hostname=name)
        self._parser = frames.FrameParser.of_member()

    def __enter__(self) -> RawClient:
        return self

    def __exit__(self, *_: object) -> None:
        self.socket.close()

    def send(self, *messages: Any) -> None:
        self.socket.sendall(b"".join(map(frames.frame, messages)))

    def greet(self) -> None:
        self.send(frames.Hello(frames.VERSION))
        assert self.receive(frames.Welcome)

    def receive(self, kind: type) -> Any:
        """Return the next message of this kind, or None if the connection ends first."""
        while not isinstance(message := self._parser.next(), kind):
            if message is None:
                if not (data := self.socket.recv(2**16)):
                    return None
                self._parser.buffer += data
        return message


class Proxy:
    """Forwards connections to a client port, and drops the member's bytes while `is_mute`."""

    def __init__(self, target: str) -> None:
        self.is_mute = False
        self._target = target
        self._listener = socket.create_server((HOST, free_ports(1)[0]))
        self.address = f"{HOST}:{self._listener.getsockname()[1]}"
        self._sockets: list[socket.socket] = []
        self._threads = [threading.Thread(target=self._accept)]

    def __enter__(self) -> Proxy:
        self._threads[0].start()
        return self

    def __exit__(self, *_: object) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self._threads[0].join()
        self.cut()
        for thread in self._threads:
            thread.join()
        for each in (self._listener, *self._sockets):
            each.close()

    def cut(self) -> None:
        for each in self._sockets.copy():
            with contextlib.suppress(OSError):
                each.shutdown(socket.SHUT_RDWR)

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                client, member = self._listener.accept()[0], dial(self._target)
                self._sockets += client, member
                for way in ((client, member, False), (member, client, True)):
                    self._threads.append(threading.Thread(target=self._copy, args=way))
                    self._threads[-1].start()

    def _copy(self, source: socket.socket, sink: socket.socket, is_from_member: bool) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(2**16):
                if not (is_from_member and self.is_mute):
                    sink.sendall(data)
