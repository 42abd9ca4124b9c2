"""A port accepts many connections at once, but speeds up slowly after it has had enough."""

import asyncio
import contextlib
import socket
import sys
import time

import pytest

from ringleader.limits import CLIENT_QUEUE_SECONDS
from ringleader.runtime.net.acceptor import Acceptor


async def accepted_in_turns(wanted_counts, is_refusing=False, late_count=0):
    """Return how many of 100 waiting connections each turn accepts, if it wants so many."""
    counts = []

    def take(sock, address):
        counts[-1] += 1
        sock.close()

    acceptor = Acceptor(
        take,
        lambda: counts[-1] < wanted_counts[len(counts) - 1],
        lambda: False,
        lambda sock, has_room: False,
        lambda: is_refusing,
    )
    await acceptor.listen("127.0.0.1", 0, 128)
    with contextlib.closing(acceptor), contextlib.ExitStack() as stack:
        (listener,) = acceptor.sockets
        for number in range(100):
            if number == late_count > 0:
                time.sleep(5 * CLIENT_QUEUE_SECONDS)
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


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux shows how long a client has waited")
@pytest.mark.parametrize(("is_refusing", "accepted"), [(False, [2]), (True, [100])])
def test_a_port_that_refuses_works_off_all_that_have_waited(is_refusing, accepted):
    assert asyncio.run(accepted_in_turns([2], is_refusing, late_count=99)) == accepted


def test_a_port_that_refuses_stops_at_a_connection_that_has_not_waited():
    assert asyncio.run(accepted_in_turns([2], is_refusing=True)) == [3]
