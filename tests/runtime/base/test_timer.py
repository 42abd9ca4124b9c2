"""A node's timer sleeps until a tick or a job is due, and runs jobs together."""

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest

from ringleader.runtime.base.clock import NodeClock
from ringleader.runtime.base.timer import NodeTimer


@pytest.fixture(autouse=True)
def _periods(monkeypatch: pytest.MonkeyPatch) -> None:
    """The expected ticks follow from these periods, whatever those of the product are."""
    for name, seconds in ("POLL_PERIOD_S", 0.1), ("IDLE_POLL_PERIOD_S", 0.5), ("IDLE_AFTER_S", 1.0):
        monkeypatch.setattr(f"ringleader.runtime.base.timer.{name}", seconds)


class Node:
    """A timer on a simulated event loop. Its node needs a tick every `ticks`."""

    def __init__(self, ticks: int) -> None:
        self.ticks, self.now_s = ticks, 1000.0
        self.due: list[tuple[float, Callable[[], None]]] = []
        self.woken: list[int] = []
        self.clock = NodeClock(0.01, elapsed_s=lambda: self.now_s, system_wall_ms=lambda: 0.0)
        loop: Any = self
        self.timer = NodeTimer(loop, self.clock, self.on_timer)

    def call_later(self, delay_s: float, call: Callable[[], None]) -> Any:
        self.due.append(entry := (self.now_s + delay_s, call))
        return SimpleNamespace(cancel=lambda: self.due.remove(entry))

    def on_timer(self) -> None:
        self.clock.catch_up()
        self.woken.append(self.clock.ticks)
        self.timer.run_jobs(lambda call: call())
        self.timer.set(self.ticks)

    def job(self, period_s: float, *, is_lazy: bool = False) -> list[int]:
        ran: list[int] = []
        self.timer.every(period_s, lambda: ran.append(self.clock.ticks), is_lazy=is_lazy)
        return ran

    def run_until(self, tick: int) -> None:
        if not self.due:
            self.timer.set(self.ticks)
        while self.clock.ticks < tick:
            ((at_s, call),), self.due = self.due, []
            self.now_s = max(self.now_s, at_s)
            call()


def test_jobs_share_their_wakeups_and_keep_their_rates() -> None:
    node = Node(1000)
    polls, pings = node.job(0.1), node.job(0.25)
    node.run_until(100)
    assert node.woken == polls == list(range(10, 101, 10))
    assert pings == [30, 50, 80, 100]


@pytest.mark.parametrize("ticks", [1, 7])
def test_the_timer_fires_in_the_tick_that_is_due(ticks: int) -> None:
    node = Node(ticks)
    node.run_until(70)
    assert node.woken == list(range(ticks, 71, ticks))
    assert node.timer.is_asleep == (ticks > 1)


def test_input_advances_the_timer_but_never_postpones_it() -> None:
    node = Node(10)
    node.timer.set(10)
    assert node.timer.advance(20) is None
    assert node.timer.advance(3) == pytest.approx(0.03, abs=0.002)
    node.run_until(3)
    assert node.woken == [3]


def test_a_stall_runs_each_job_once() -> None:
    node = Node(1000)
    polls = node.job(0.1)
    node.run_until(10)
    node.now_s += 0.95
    node.run_until(120)
    assert polls == [10, 105, 110, 120]


def test_lazy_jobs_slow_down_only_while_the_node_is_idle() -> None:
    node = Node(1000)
    lazy = node.job(0.1, is_lazy=True)
    node.run_until(220)
    node.timer.note_work()
    node.run_until(250)
    assert lazy == [*range(10, 101, 10), 150, 200, 230, 240, 250]
