"""Connections are closed unread only while more arrive than an overloaded node accepts."""

from __future__ import annotations

import socket
import sys
from contextlib import ExitStack
from types import SimpleNamespace

import pytest

from ringleader.runtime.net.backlog import Backlog
from ringleader.services.store.redis.accept_queue import AcceptQueue


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux shows the queue")
@pytest.mark.parametrize(("first", "later", "is_overload"), [(60, 0, False), (3, 3, True)])
def test_a_burst_waits_but_an_overload_is_refused(
    first: int, later: int, is_overload: bool
) -> None:
    with ExitStack() as stack:
        port = stack.enter_context(socket.create_server(("127.0.0.1", 0), backlog=128))
        queue, backlog, refused = AcceptQueue(), Backlog(SimpleNamespace(sockets=[port])), 0
        for step in range(30):
            for _ in range(later if step else first):
                stack.enter_context(socket.create_connection(port.getsockname()))
            port.accept()[0].close()
            queue.accepted_count += 1
            refused += queue.poll(backlog, step / 10)
        assert bool(refused) == is_overload
        assert backlog.measure()[0] <= (7 * later if is_overload else 30)
