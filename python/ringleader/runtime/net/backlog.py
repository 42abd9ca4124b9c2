"""Looks into the kernel's queue of the connections that wait to be accepted. It needs Linux."""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
import struct
import sys
import time
from typing import Final, NamedTuple, TypeAlias, final

from ringleader.runtime.net.listener import TlsListener

Listener: TypeAlias = asyncio.Server | TlsListener

#: Linux's `struct tcp_info` of a listening socket, with the length of its queue and the limit.
_TCP_INFO: Final = struct.Struct("=24xII")


class Occupancy(NamedTuple):
    """How many connections wait, how many of them are in the second half of a socket's queue, and
    whether the kernel turns further ones away."""

    waiting_count: int
    over_half_count: int
    is_full: bool


def backlog_of(listener: Listener) -> Backlog | None:
    """Return the queue of a listener, or None if this system does not show it."""
    return Backlog(listener) if sys.platform == "linux" else None


@final
class Backlog:
    """The queues of a listener's sockets, which are empty once it has closed."""

    def __init__(self, listener: Listener) -> None:
        self._listener = listener

    def measure(self) -> Occupancy:
        """Return how full the queues are."""
        count, over_half_count, is_full = 0, 0, False
        with contextlib.suppress(OSError):
            for sock in self._listener.sockets or ():
                info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
                waiting, most = _TCP_INFO.unpack(info.ljust(_TCP_INFO.size, b"\0"))
                count, is_full = count + waiting, is_full or waiting >= most > 0
                over_half_count += max(0, waiting - most // 2)
        return Occupancy(count, over_half_count, is_full)

    def refuse(self, count: int, seconds: float) -> int:
        """Close up to `count` of the oldest connections unread, and return how many. This stops
        after `seconds`."""
        left, until_s = count, time.monotonic() + seconds
        for sock in self._listener.sockets or ():
            with (
                contextlib.suppress(OSError),  # its queue is empty, or no descriptor is left
                socket.fromfd(sock.fileno(), sock.family, socket.SOCK_STREAM) as own,
            ):
                own.setblocking(False)
                # `accept` would make a socket object for each, which adds a third to the cost.
                accept = own._accept  # type: ignore[attr-defined]
                while left > 0 and time.monotonic() < until_s:
                    os.close(accept()[0])
                    left -= 1
        return count - left
