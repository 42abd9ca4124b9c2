"""A baseline for idle lock sessions: a process that only answers their pings.

It runs a node's event loop, accepts every session, and answers the pings that have arrived once in
each interval of a node's session heartbeats. So it reads and writes as often as a node must, and
does none of its work.
"""

import asyncio
import resource
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import cast

from ringleader.limits import CELL_HEARTBEAT_S, CLIENT_BACKLOG_MAX
from ringleader.locks import jute
from ringleader.runtime.base.loop import new_loop

_PING = jute.buffer(jute.REQUEST.pack(jute.Xid.PING, jute.Op.PING))
_PONG = jute.reply(jute.Xid.PING, 0)


class _Session(asyncio.Protocol):
    """Accepts one client's connect request, and adds its transport to `pinged` at each ping."""

    def __init__(self, pinged: list[asyncio.Transport]) -> None:
        self.pinged = pinged

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)

    def data_received(self, data: bytes) -> None:
        if data == _PING:
            self.pinged.append(self.transport)
        else:
            _, _, timeout_ms, _ = jute.CONNECT.unpack_from(data, jute.INT.size)
            head = jute.CONNECTED.pack(0, timeout_ms, 1)
            self.transport.write(jute.buffer(head + jute.buffer(bytes(jute.PASSWORD_BYTES))))


async def _run(descriptor: int) -> None:
    """Serve the clients of this listening socket, until standard input ends."""
    loop = asyncio.get_running_loop()
    pinged: list[asyncio.Transport] = []
    listener = socket.socket(fileno=descriptor)
    await loop.create_server(lambda: _Session(pinged), sock=listener, backlog=CLIENT_BACKLOG_MAX)

    def answer() -> None:
        loop.call_later(CELL_HEARTBEAT_S, answer)
        for transport in pinged:
            if not transport.is_closing():
                transport.write(_PONG)
        pinged.clear()

    answer()
    await asyncio.to_thread(sys.stdin.read)


@contextmanager
def running(count: int) -> Iterator[tuple[list[int], list[int]]]:
    """Run `count` such processes, and give their ids and their ports."""
    with ExitStack() as stack:
        pids, ports = [], []
        for _ in range(count):
            listener = socket.create_server(("127.0.0.1", 0), backlog=CLIENT_BACKLOG_MAX)
            descriptor = stack.enter_context(listener).fileno()
            command = [sys.executable, "-P", __file__, str(descriptor)]
            process = subprocess.Popen(command, stdin=subprocess.PIPE, pass_fds=[descriptor])
            pids.append(stack.enter_context(process).pid)
            ports.append(listener.getsockname()[1])
        yield pids, ports


if __name__ == "__main__":
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(_run(int(sys.argv[1])))
