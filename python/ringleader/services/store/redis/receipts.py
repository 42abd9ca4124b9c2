"""Finds out whether the replies to a connection's pops have reached the client's machine."""

from __future__ import annotations

import asyncio
import contextlib
import math
import sys
from collections.abc import Callable
from typing import final


@final
class Receipt:
    """Follows one reply.

    Attributes:
        position: the connection has encoded the reply when it has answered so many commands.
        end, written_s: how many bytes had been written with this reply, and when.
    """

    __slots__ = ("end", "position", "written_s")

    def __init__(self, position: int) -> None:
        self.position = position
        self.end = self.written_s = math.inf


@final
class Receipts:
    """Counts the bytes that were written to one connection, and those that TCP has acknowledged.

    Attributes:
        is_open: False once the connection has ended, so that no further reply arrives.
    """

    def __init__(self, clock_s: Callable[[], float]) -> None:
        self._clock_s = clock_s
        self.is_open = True
        self._transport: asyncio.Transport | None = None
        self._written = self._received = 0
        self._unwritten: list[Receipt] = []

    def follow(self, position: int) -> Receipt:
        """Follow a reply that is not encoded yet."""
        self._unwritten.append(receipt := Receipt(position))
        return receipt

    def wrote(self, transport: asyncio.Transport, size: int, answered_count: int) -> None:
        """Note that so many more bytes were written, which complete so many replies in all."""
        self._transport = transport
        self._written += size
        for receipt in self._unwritten:
            if receipt.position <= answered_count:
                receipt.end, receipt.written_s = self._written, self._clock_s()
        self._unwritten = [it for it in self._unwritten if it.position > answered_count]

    def has_arrived(self, receipt: Receipt) -> bool:
        """Return whether a reply has arrived."""
        if self._received < receipt.end <= self._written:
            self._measure()
        return receipt.end <= self._received

    def _measure(self) -> None:
        if self.is_open and self._transport is not None:
            self._received = max(self._received, self._written - _unacknowledged(self._transport))

    def closed_by_client(self) -> None:
        """Note that the client has ended the connection in order, and reads nothing that
        follows."""
        self._measure()
        self.is_open = False

    def closed_after_replies(self) -> None:
        """Note that the node ends the connection in order, which still delivers all replies."""
        if self.is_open:
            self._received, self.is_open = self._written, False

    def broke(self) -> None:
        """Note that the connection has broken, so that the client may have read no recent reply."""
        if self.is_open:
            self._received, self.is_open = 0, False


def _unacknowledged(transport: asyncio.Transport) -> int:
    """Return the bytes in a transport's buffer, and on Linux those that TCP is still sending."""
    size, sock = transport.get_write_buffer_size(), transport.get_extra_info("socket")
    if sys.platform == "linux" and sock is not None:
        import fcntl
        import termios

        with contextlib.suppress(OSError, ValueError):  # the socket has closed
            queued = fcntl.ioctl(sock.fileno(), termios.TIOCOUTQ, bytes(4))
            size += int.from_bytes(queued, sys.byteorder)
    return size
