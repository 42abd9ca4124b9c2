"""Slow turns are counted and explained.  The alarm is real, the clocks are not."""

import signal
import time
from types import SimpleNamespace
from typing import Any

import pytest
from structlog.testing import CapturingLogger

from ringleader.runtime.host import SYSTEM
from ringleader.runtime.monitor import turns


@pytest.mark.parametrize("tick_s", [0.01, 0.1])
def test_a_slow_turn_names_its_longest_part(monkeypatch: pytest.MonkeyPatch, tick_s: float) -> None:
    now = [0.0]
    monkeypatch.setattr(SYSTEM, "monotonic_s", lambda: now[0])
    monkeypatch.setattr(turns, "time", SimpleNamespace(thread_time=lambda: now[0]))
    logger: Any = CapturingLogger()
    slow = turns.SlowTurns(logger, tick_s, lambda: None)

    def work(seconds: float) -> None:
        now[0] += seconds
        for _ in range(10_000):
            if slow._sampled_s != now[0]:
                time.sleep(0.001)

    def culprit() -> None:
        work(0.3)

    slow.start()
    try:
        work(tick_s + 0.03)
        slow.beat()
        assert not logger.calls
        work(tick_s)
        culprit()
        work(0.04)
        slow.beat()
    finally:
        slow.stop()
    (call,) = logger.calls
    assert (slow.count, call.kwargs["ms"]) == (1, 350)
    assert "culprit < " in call.kwargs["doing"]
    assert signal.getitimer(signal.ITIMER_REAL) == (0, 0)


@pytest.mark.parametrize(("work_s", "count"), [(0.001, 0), (0.06, 1)])
def test_only_the_work_of_a_sleeping_node_is_timed(
    monkeypatch: pytest.MonkeyPatch, work_s: float, count: int
) -> None:
    now = [0.0]
    monkeypatch.setattr(SYSTEM, "monotonic_s", lambda: now[0])
    monkeypatch.setattr(turns, "time", SimpleNamespace(thread_time=lambda: now[0]))
    logger: Any = CapturingLogger()
    asked = []
    slow = turns.SlowTurns(logger, 0.01, lambda: asked.append(now[0]))
    slow.beat(0.1)
    now[0] = 0.02
    slow.tick()
    now[0] += work_s
    slow.pause(None)
    now[0] = 0.1
    slow.tick()
    slow.beat(0.1)
    assert (slow.count, asked) == (count, [0.02])


def test_an_overloaded_node_logs_its_longest_turns_and_counts_the_others(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    now = [0.0]
    monkeypatch.setattr(SYSTEM, "monotonic_s", lambda: now[0])
    monkeypatch.setattr(turns, "time", SimpleNamespace(thread_time=lambda: now[0]))
    logger: Any = CapturingLogger()
    slow = turns.SlowTurns(logger, 0.01, lambda: None)

    def logged_after(*lengths_s: float) -> list[tuple[int, int]]:
        for seconds in lengths_s:
            now[0] += seconds
            slow.beat()
        return [(it.kwargs["ms"], it.kwargs.get("left_out")) for it in logger.calls]

    assert logged_after(0.1, 0.1, 0.9, *[0.1] * 20) == [(100, 0)]
    assert logged_after(*[0.01] * 300) == [(100, 0), (900, 21)]
    assert logger.calls[1].kwargs["ago_ms"] == pytest.approx(4000, abs=11)
    assert len(logged_after(0.2)) == 2
    slow.stop()
    assert logged_after()[2:] == [(200, 0)]
    assert slow.count == 24
