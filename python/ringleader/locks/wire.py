"""One connection to one server: frames in, bytes out."""

from __future__ import annotations

import re
import socket
import ssl
import sys
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial

from ringleader.errors import FormatError, SettingError
from ringleader.locks.jute import INT, REPLY

PORT = 2181
#: A ZooKeeper can have far longer listings than a cell.
FRAME_BYTES_MAX = 2**24
_HOST = re.compile(r"(?:\[([\w:.%]+)\]|([\w.-]+))(?::([0-9]{1,5}))?")
_SERVERS_MAX = 64
_NOT_NOW = (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError)

#: Seconds on a steady clock that goes on while the machine sleeps, as the cell's timeouts do.
now: Callable[[], float]
if sys.platform == "linux":
    now = partial(time.clock_gettime, time.CLOCK_BOOTTIME)
elif sys.platform == "darwin":
    now = partial(time.clock_gettime, time.CLOCK_MONOTONIC)
else:
    now = time.monotonic


def addresses(hosts: str | Iterable[str]) -> list[tuple[str, int]]:
    found = []
    for host in hosts.split(",") if isinstance(hosts, str) else list(hosts) or [""]:
        parts = _HOST.fullmatch(str(host).strip())
        if not parts or not 0 < (port := int(parts[3] or PORT)) < 2**16:
            raise SettingError(f"{host!r} is not HOST, HOST:PORT or [IPV6]:PORT")
        found.append((parts[1] or parts[2], port))
    return found


def servers(config: bytes) -> list[tuple[str, int]]:
    """The addresses for clients in the data of /zookeeper/config.  Other lines are skipped."""
    found = []
    for line in config.split(b"\n", _SERVERS_MAX)[:_SERVERS_MAX]:
        with suppress(SettingError):
            found += addresses([line.partition(b";")[2].decode(errors="replace")])
    return found


class Wire:
    """A socket that never blocks once it is open.  One thread at a time may use it: TLS says so."""

    def __init__(self, address: tuple[str, int], tls: ssl.SSLContext | None, wait_s: float) -> None:
        self.socket = socket.create_connection(address, wait_s)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname=address[0])
        self.socket.setblocking(False)
        self.unsent = bytearray()
        self._received = bytearray()

    def flush(self) -> None:
        """Send what the socket takes.  The next `frames` reports a failure."""
        try:
            while self.unsent:
                del self.unsent[: self.socket.send(self.unsent)]
        except _NOT_NOW:
            pass
        except OSError:
            self.abort()

    def frames(self) -> list[bytes]:
        """The whole frames that have arrived.  Each is at least as long as a reply's header."""
        try:
            data = self.socket.recv(2**16)
        except _NOT_NOW:
            return []
        if not data:
            raise ConnectionError("the connection was closed")
        received, found = self._received, []
        received += data
        while len(received) >= 4:
            (size,) = INT.unpack_from(received)
            if not REPLY.size <= size <= FRAME_BYTES_MAX:
                raise FormatError(f"the server sent a frame of {size} bytes")
            if len(received) < 4 + size:
                break
            found.append(bytes(received[4 : 4 + size]))
            del received[: 4 + size]
        return found

    def abort(self) -> None:
        with suppress(OSError):
            # Not SSLSocket's own method, which would go on without TLS.
            socket.socket.shutdown(self.socket, socket.SHUT_RDWR)
        self.unsent.clear()
