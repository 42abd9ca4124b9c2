"""The lock service's port."""

import asyncio
import socket
from contextlib import ExitStack
from types import SimpleNamespace

from services.store.redis.test_server import client_hello, contexts

from ringleader.limits import CELL_TLS_TURN_S
from ringleader.runtime.net.listener import Listener
from ringleader.services.locks.hosting.port import LockListener


def test_the_port_answers_only_as_many_hellos_in_a_turn_as_fit_its_budget(tmp_path, monkeypatch):
    """Otherwise the sessions of a dead node keep the other nodes from answering each other."""
    context, trusting = contexts(tmp_path)
    begun, begin = [], Listener._begin

    def counting(listener):
        before = len(listener._handshakes)
        begin(listener)
        begun.append(len(listener._handshakes) - before)

    monkeypatch.setattr(Listener, "_begin", counting)
    cost = "ringleader.runtime.net.listener.handshake_cost_s"
    monkeypatch.setattr(cost, lambda context: CELL_TLS_TURN_S / 2)

    async def main():
        port = LockListener(SimpleNamespace(tls=SimpleNamespace(allow_plain=False)), 100)
        await port.start("127.0.0.1", 0, context)
        address = port._listener.sockets[0].getsockname()
        with ExitStack() as stack:
            stack.callback(port.stop)
            for _ in range(12):  # the loop does not run meanwhile, so it finds them all at once
                client = stack.enter_context(socket.create_connection(address))
                client.sendall(client_hello(trusting))
            async with asyncio.timeout(30):
                while sum(begun) < 12:
                    await asyncio.sleep(0.01)

    asyncio.run(main())
    assert max(begun) == 2
