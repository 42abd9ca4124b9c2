"""A port accepts many connections at once, but speeds up slowly after it has had enough."""

import asyncio
import contextlib
import socket

import pytest

from ringleader.runtime.net.acceptor import Acceptor


async def accepted_in_turns(wanted_counts):
    """Return how many of 100 waiting connections each turn accepts, if it wants so many."""
    counts = []

    def take(sock, address):
        counts[-1] += 1
        sock.close()

    acceptor = Acceptor(
        take, lambda: counts[-1] < wanted_counts[len(counts) - 1], lambda sock: False
    )
    await acceptor.listen("127.0.0.1", 0, 128)
    with contextlib.closing(acceptor), contextlib.ExitStack() as stack:
        (listener,) = acceptor.sockets
        for _ in range(100):
            stack.enter_context(socket.create_connection(listener.getsockname()))
        for _ in wanted_counts:
            counts.append(0)
            acceptor._accept(listener)
    return counts


@pytest.mark.parametrize(
    ("wanted", "accepted"),
    [([99, 99], [64, 36]), ([2, 2, 2], [2, 2, 2]), ([5, 0, 99, 99, 99], [5, 1, 1, 2, 3])],
    ids=["a burst", "a steady limit", "after an overload"],
)
def test_the_connections_of_each_turn(wanted, accepted):
    assert asyncio.run(accepted_in_turns(wanted)) == accepted
