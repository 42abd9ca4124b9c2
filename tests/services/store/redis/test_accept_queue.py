"""The port is overloaded if connections keep waiting, and refuses them if that saves time."""

import itertools
import time
from unittest.mock import Mock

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


@pytest.mark.parametrize(
    ("answers_per_s", "has_large_writes", "is_refusing"),
    [(2000, False, True), (20_000, False, False), (20_000, True, True)],
)
def test_nobody_is_refused_while_requests_cost_little_more_than_that(
    monkeypatch, answers_per_s, has_large_writes, is_refusing
):
    now_s = 0.0
    queue = AcceptQueue(lambda: now_s)
    queue.note_answers(0, has_large_writes)
    with monkeypatch.context() as patch:
        patch.setattr(departure, "times", lambda sock: departure.Times(True, 0.3, 0.0))
        patch.setattr(time, "perf_counter", itertools.count(0, 30e-6).__next__)
        for _ in range(2):
            assert queue.drops(Mock(), has_room=False, has_tls=False, is_overloaded=True)
    now_s = 0.5
    queue.note_answers(answers_per_s // 2, has_large_writes)
    assert queue.is_refusing == is_refusing


@pytest.mark.parametrize(
    ("ending", "waits"),
    [([0, 1, 2, 3, 4], "yyyyy"), ([None] * 4, "yynn"), ([None, 100, 101, 102], "yynn")],
    ids=["they are worked off", "they are stuck", "only later ones end"],
)
def test_connections_wait_for_senders_only_while_those_end(ending, waits):
    now_s, said = 0.0, ""
    queue = AcceptQueue(lambda: now_s)
    queue.senders.update(range(10))
    assert not queue.must_wait(clients_max=80)
    for step, ended in enumerate(ending):
        queue.senders.update({10, 11} if step == 0 else {99 + step, 200 + step})
        queue.senders.discard(ended)
        said += "ny"[queue.must_wait(clients_max=80)]
        now_s += 0.6
    assert said == waits
