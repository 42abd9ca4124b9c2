"""Slow turns are counted and explained.  The alarm is real, the clocks are not."""

from __future__ import annotations

import signal
import time
from types import SimpleNamespace
from typing import Any

import pytest
from structlog.testing import CapturingLogger

from ringleader.runtime.monitor import turns


@pytest.mark.parametrize("tick_s", [0.01, 0.1])
def test_a_slow_turn_names_its_longest_part(monkeypatch: pytest.MonkeyPatch, tick_s: float) -> None:
    now = [0.0]
    clocks = SimpleNamespace(monotonic=lambda: now[0], thread_time=lambda: now[0])
    monkeypatch.setattr(turns, "time", clocks)
    logger: Any = CapturingLogger()
    slow = turns.SlowTurns(logger, tick_s)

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
