"""A baseline for idle nodes: three processes that only send heartbeats and answer them.

Each runs a node's event loop, and sends one byte to each of the others at a node's heartbeat
interval. So it wakes as often as a node that leads a shard must, and does none of its work.
"""

import asyncio
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import combinations
from typing import cast

from ringleader.runtime.base.loop import new_loop

_HEARTBEAT, _RESPONSE = b"?", b"!"
_MEMBERS = 3


class _Peer(asyncio.Protocol):
    """Answers the heartbeats of one other process."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)

    def data_received(self, data: bytes) -> None:
        if _HEARTBEAT in data:
            self.transport.write(_RESPONSE)


async def _run(period_s: float, descriptors: list[int]) -> None:
    """Send heartbeats on these sockets, until standard input ends."""
    loop = asyncio.get_running_loop()
    sockets = [socket.socket(fileno=each) for each in descriptors]
    transports = [(await loop.create_connection(_Peer, sock=each))[0] for each in sockets]

    def beat() -> None:
        loop.call_later(period_s, beat)
        for transport in transports:
            if not transport.is_closing():
                transport.write(_HEARTBEAT)

    beat()
    await asyncio.to_thread(sys.stdin.read)


@contextmanager
def running(period_s: float) -> Iterator[list[int]]:
    """Run the processes, and give their ids."""
    with ExitStack() as stack:
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        ends: list[list[int]] = [[] for _ in range(_MEMBERS)]
        for one, other in combinations(range(_MEMBERS), 2):
            dialled = socket.create_connection(listener.getsockname())
            ends[one].append(stack.enter_context(dialled).fileno())
            ends[other].append(stack.enter_context(listener.accept()[0]).fileno())
        pids = []
        for own in ends:
            command = [sys.executable, "-P", __file__, str(period_s), *map(str, own)]
            process = subprocess.Popen(command, stdin=subprocess.PIPE, pass_fds=own)
            pids.append(stack.enter_context(process).pid)
        yield pids


if __name__ == "__main__":
    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(_run(float(sys.argv[1]), [int(each) for each in sys.argv[2:]]))
