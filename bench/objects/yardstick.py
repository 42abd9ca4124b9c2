"""The least that a durable command costs: three processes that only pass a message and sync it.

There is no consensus, TLS, event loop or thread. The file is written as the log is: in blocks that
were allocated before, and past the page cache if the file system allows that.
"""

import contextlib
import mmap
import os
import select
import socket
import threading
from collections.abc import Callable
from itertools import pairwise
from pathlib import Path
from statistics import median
from time import perf_counter

BLOCK_BYTES = 4096
FILE_BLOCKS = 256
MESSAGE = bytes(range(100))


class Yardstick:
    """One of the three processes. The last one leads."""

    def __init__(self, directory: Path) -> None:
        path = directory / "log"
        path.write_bytes(bytes(BLOCK_BYTES * FILE_BLOCKS))
        self._fd = os.open(path, os.O_WRONLY)
        os.fsync(self._fd)
        with contextlib.suppress(AttributeError, OSError):
            self._fd = os.open(path, os.O_WRONLY | os.O_DIRECT)
        self._block = mmap.mmap(-1, BLOCK_BYTES)
        self._written = 0
        #: For the connection to each follower, the messages that it has not acknowledged.
        self._behind: dict[socket.socket, int] = {}

    def start(self, me: int, ports: list[int], secret: str) -> None:
        """Wait for the leader, or as the leader connect to the others."""
        if me < len(ports) - 1:
            server = socket.create_server(("127.0.0.1", ports[me]))
            threading.Thread(target=self._follow, args=(server,), daemon=True).start()
            return
        for port in ports[:me]:
            follower = socket.create_connection(("127.0.0.1", port))
            follower.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self._behind[follower] = 0

    def role(self) -> str:
        return "leader" if self._behind else "follower"

    def _sync(self) -> None:
        self._block[: len(MESSAGE)] = MESSAGE
        at = self._written // BLOCK_BYTES % FILE_BLOCKS * BLOCK_BYTES
        self._written += len(MESSAGE)
        os.pwrite(self._fd, self._block, at)
        getattr(os, "fdatasync", os.fsync)(self._fd)

    def _follow(self, server: socket.socket) -> None:
        """Sync whatever has arrived, and acknowledge each of its messages with one byte."""
        leader, _ = server.accept()
        leader.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        size = 0
        with contextlib.suppress(ConnectionError):
            while data := leader.recv(2**16):
                count, size = divmod(size + len(data), len(MESSAGE))
                self._sync()
                leader.sendall(bytes(count))

    def _replicate(self) -> None:
        """Send a message to both followers, sync it, and wait until one of them has."""
        behind = self._behind
        for follower in behind:
            follower.sendall(MESSAGE)
            behind[follower] += 1
        self._sync()
        while all(behind.values()):
            for follower in select.select(behind, [], [])[0]:
                acknowledged = follower.recv(2**16)
                assert acknowledged, "a follower has ended"
                behind[follower] -= len(acknowledged)

    def waits(self, seconds: float) -> list[float]:
        """Return for each message the seconds until a majority has synced it."""
        return _each_seconds(self._replicate, seconds)

    def serial(self, seconds: float) -> float:
        """Return the median seconds until a majority has synced a message."""
        return median(self.waits(seconds))

    def sync(self, seconds: float) -> float:
        """Return the median seconds of one write with its `fdatasync`."""
        return median(_each_seconds(self._sync, seconds))


def _each_seconds(work: Callable[[], None], seconds: float) -> list[float]:
    times = [perf_counter()]
    while times[-1] < times[0] + seconds:
        work()
        times.append(perf_counter())
    return [end - begin for begin, end in pairwise(times)]
