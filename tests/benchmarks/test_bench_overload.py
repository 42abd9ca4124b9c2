"""The benchmark of overload tells each kind of failure from an answer, and sums its attempts up."""

import os
import socketserver
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager

import numpy as np
import pytest
from cluster.processes import ROOT

if sys.platform != "linux":
    pytest.skip("its clients use epoll", allow_module_level=True)

sys.path.append(str(ROOT))

from bench.overload.clients import ANSWERED, ATTEMPT, OUTCOMES, RETRIES, Clients, Target
from bench.overload.figures import summed_up

REQUEST = b"x" * 300_000
GOOD = b"+OK\r\n+OK\r\n"


@contextmanager
def answering(replies: list[bytes | None]) -> Iterator[tuple[Target, list[object]]]:
    """Serve each request with the next reply, or close for None. Also yield the connections."""
    connections: list[object] = []

    class Handler(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            connections.append(self.client_address)
            while self.rfile.read(len(REQUEST)) == REQUEST:
                if (reply := replies.pop(0)) is None:
                    return
                self.wfile.write(reply)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield Target(server.server_address[1], REQUEST, GOOD.decode()), connections
        finally:
            server.shutdown()
            thread.join()


@pytest.mark.ci
@pytest.mark.needs("cc")
@pytest.mark.parametrize(
    ("replies", "outcomes"),
    [
        ([b"+OK\r\n-NO\r\n", None, b"+OK\r\n", GOOD], "error closed timeout answered"),
        ([b"-NO\r\n"] * 4, "error error error error"),
    ],
    ids=["answered", "failed"],
)
def test_a_request_is_tried_four_times(replies: list[bytes | None], outcomes: str) -> None:
    with answering([*replies]) as (target, connections):
        attempts = Clients(target, os.sched_getaffinity(0), RETRIES["few"]).send([(0.1, 0.5)])
    assert [OUTCOMES[it] for it in attempts["outcome"]] == outcomes.split()
    assert attempts["number"].tolist() == [0, 1, 2, 3]
    assert len(connections) == 4


@pytest.mark.ci
@pytest.mark.needs("cc")
def test_no_capacity_is_measured_of_a_server_that_refuses_clients() -> None:
    with answering([b"-DENIED\r\n", *[GOOD] * 10_000]) as (target, _):
        clients = Clients(target, os.sched_getaffinity(0), RETRIES["few"])
        with pytest.raises(RuntimeError, match="error"):
            clients.capacity(1, 0.2)


@pytest.mark.parametrize(
    ("last_bad_s", "after_seconds", "normal_after_s"),
    [(6, 15, 0), (9, 15, 3), (21, 15, 15), (21, 10, 0)],
)
def test_service_is_normal_after_the_last_second_with_retries(
    last_bad_s: int, after_seconds: int, normal_after_s: int
) -> None:
    failed = OUTCOMES.index("closed")
    rows = [(second, second + 0.1, 0, ANSWERED) for second in range(22) for _ in range(8)]
    rows += [(second, second + 0.5, 0, failed) for second in range(2, 7) for _ in range(17)]
    rows += [(last_bad_s + 0.5, last_bad_s + 0.6, 0, failed), (last_bad_s + 0.5, 30, 1, ANSWERED)]
    attempts = np.array(rows, ATTEMPT)
    result = summed_up(attempts, capacity=10, peak_seconds=5, after_seconds=after_seconds, number=0)
    assert (result.sent, result.answered) == pytest.approx((2.5, 0.8), abs=0.03)
    assert result.normal_after_s == normal_after_s
