"""The port is overloaded only if connections keep waiting to be accepted."""

import pytest

from ringleader.runtime.net import departure
from ringleader.services.store.redis.accept_queue import AcceptQueue


@pytest.mark.parametrize(
    ("waits_s", "is_overloaded"),
    [([0.3] * 6, True), ([0.1] * 20, False), ([5, 5, 5, 0, 0, 0] * 3, False)],
    ids=["a standing queue", "a short queue", "pauses"],
)
def test_the_waits_of_connections_that_come_four_times_a_second(
    monkeypatch, waits_s, is_overloaded
):
    monkeypatch.setattr(departure, "times", lambda wait_s: departure.Times(True, wait_s, 0.0))
    now_s = 0.0
    queue = AcceptQueue(lambda: now_s)
    for wait_s in waits_s:
        now_s += 0.25
        assert not queue.drops(wait_s, has_room=True, has_tls=False, is_overloaded=False)
    assert (queue.overloaded_s > 0, queue.is_refusing) == (is_overloaded, False)
