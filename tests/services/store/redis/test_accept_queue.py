"""Connections are closed unread only if more arrive than a node accepts, and clients give up."""

from __future__ import annotations

import socket
import sys
from collections.abc import Sequence
from contextlib import ExitStack
from itertools import count
from types import SimpleNamespace

import pytest

from ringleader.runtime.net.backlog import Backlog
from ringleader.services.store.redis.accept_queue import AcceptQueue

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux shows the queue")


@pytest.fixture(autouse=True)
def clock(monkeypatch: pytest.MonkeyPatch) -> SimpleNamespace:
    """The time of refusals stands still, so that a busy machine refuses as many."""
    clock = SimpleNamespace(monotonic=lambda: 0.0)
    monkeypatch.setattr("ringleader.runtime.net.backlog.time", clock)
    return clock


@pytest.mark.parametrize(
    ("first", "later", "given_up", "is_overload"),
    [
        pytest.param(60, 0, range(30), False, id="a backlog that shrinks"),
        pytest.param(3, 3, [7] * 30, False, id="patient clients"),
        pytest.param(3, 3, [0] * 20 + [1] * 10, False, id="one client gives up"),
        pytest.param(3, 3, [0] * 20 + [5] * 10, True, id="clients give up once"),
        pytest.param(3, 3, range(30), True, id="clients keep giving up"),
    ],
)
def test_a_burst_waits_but_an_overload_is_refused(
    first: int, later: int, given_up: Sequence[int], is_overload: bool
) -> None:
    with ExitStack() as stack:
        port = stack.enter_context(socket.create_server(("127.0.0.1", 0), backlog=128))
        queue, backlog, refused = AcceptQueue(), Backlog(SimpleNamespace(sockets=[port])), 0
        for step in range(30):
            for _ in range(later if step else first):
                stack.enter_context(socket.create_connection(port.getsockname()))
            port.accept()[0].close()
            queue.accepted_count += 1
            refused += queue.poll(backlog, step / 10, given_up[step])
        assert bool(refused) == is_overload
        assert (backlog.measure().waiting_count <= 7 * later) == is_overload


def test_patient_clients_wait_in_a_full_queue() -> None:
    with ExitStack() as stack:
        port = stack.enter_context(socket.create_server(("127.0.0.1", 0), backlog=20))
        queue, backlog = AcceptQueue(), Backlog(SimpleNamespace(sockets=[port]))
        for step in range(30):
            while not backlog.measure().is_full:
                stack.enter_context(socket.create_connection(port.getsockname()))
            assert queue.poll(backlog, step / 10, 0) == 0
            port.accept()[0].close()
            queue.accepted_count += 1
        assert queue.detector.allowance  # the status names the port all the same


def test_an_overloaded_port_keeps_room_for_new_connections() -> None:
    """More arrive in half a second than the queue holds, so none is late when it is full."""
    with ExitStack() as stack:
        port = stack.enter_context(socket.create_server(("127.0.0.1", 0), backlog=40))
        queue, backlog = AcceptQueue(), Backlog(SimpleNamespace(sockets=[port]))
        for step in range(30):
            is_overloaded = bool(queue.detector.allowance)
            for _ in range(15 if is_overloaded else 3):
                assert not (is_overloaded and backlog.measure().is_full)
                if not backlog.measure().is_full:
                    stack.enter_context(socket.create_connection(port.getsockname()))
            port.accept()[0].close()
            queue.accepted_count += 1
            queue.poll(backlog, step / 10, step)
        assert backlog.measure().waiting_count == 20


def test_the_oldest_are_refused_until_the_time_is_used(clock: SimpleNamespace) -> None:
    clock.monotonic = count().__next__
    with ExitStack() as stack:
        port = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        clients = [
            stack.enter_context(socket.create_connection(port.getsockname())) for _ in range(9)
        ]
        assert Backlog(SimpleNamespace(sockets=[port])).refuse(8, seconds=3.5) == 3
        assert [client.recv(1) for client in clients[:3]] == [b""] * 3
        following, address = port.accept()
        following.close()
        assert address == clients[3].getsockname()
