"""Looks into the kernel's queue of the connections that wait to be accepted. It needs Linux."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import struct
import sys
from typing import Final, TypeAlias, final

from ringleader.runtime.net.listener import TlsListener

Listener: TypeAlias = asyncio.Server | TlsListener

#: Linux's `struct tcp_info` of a listening socket, with the length of its queue and the limit.
_TCP_INFO: Final = struct.Struct("=24xII")


def backlog_of(listener: Listener) -> Backlog | None:
    """Return the queue of a listener, or None if this system does not show it."""
    return Backlog(listener) if sys.platform == "linux" else None


@final
class Backlog:
    """The queues of a listener's sockets, which are empty once it has closed."""

    def __init__(self, listener: Listener) -> None:
        self._listener = listener

    def measure(self) -> tuple[int, bool]:
        """Return how many connections wait, and whether the kernel turns further ones away."""
        count, is_full = 0, False
        with contextlib.suppress(OSError):
            for sock in self._listener.sockets or ():
                info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
                waiting, most = _TCP_INFO.unpack(info.ljust(_TCP_INFO.size, b"\0"))
                count, is_full = count + waiting, is_full or waiting >= most > 0
        return count, is_full

    def refuse(self, count: int) -> int:
        """Close up to `count` of the oldest connections unread, and return how many."""
        left = count
        for sock in self._listener.sockets or ():
            with (
                contextlib.suppress(OSError),  # its queue is empty, or no descriptor is left
                socket.fromfd(sock.fileno(), sock.family, socket.SOCK_STREAM) as own,
            ):
                own.setblocking(False)
                while left > 0:
                    own.accept()[0].close()
                    left -= 1
        return count - left
