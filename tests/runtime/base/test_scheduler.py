"""The node's queue of jobs, on a clock that only the jobs advance."""

from collections.abc import Callable, Iterator

import pytest

from ringleader.limits import SCHEDULER_LANE_JOBS_MAX
from ringleader.runtime.base.scheduler import DeferredReply, Scheduler, SerialQueue


class Loop:
    """Each step takes a little over a millisecond."""

    def __init__(self) -> None:
        self.steps: list[object] = []
        self.due: list[Callable[[], None]] = []
        self.scheduler = Scheduler(self.due.append, clock_s=lambda: len(self.steps) * 0.0011)

    def job(self, name: object, count: int) -> Iterator[None]:
        for _ in range(count):
            self.steps.append(name)
            yield None

    def turns(self) -> list[int]:
        counts = []
        while self.due:
            before = len(self.steps)
            self.due.pop()()
            counts.append(len(self.steps) - before)
        return counts


def test_jobs_share_one_budget() -> None:
    loop = Loop()
    for name in range(24):
        loop.scheduler.add(loop.job(name, 3))
    assert max(loop.turns()) == 4
    assert loop.steps == [*range(24)] * 3


def test_a_job_sleeps_until_its_reply() -> None:
    loop, later = Loop(), DeferredReply()

    def job() -> Iterator[DeferredReply]:
        yield later
        loop.steps.append(later.reply)

    loop.scheduler.add(job())
    assert loop.turns() == [0]
    later.resolve(7)
    loop.turns()
    assert loop.steps == [7]


@pytest.mark.parametrize("count", [5, 2 * SCHEDULER_LANE_JOBS_MAX])
def test_a_lane_keeps_its_order_and_its_bound(count: int) -> None:
    loop = Loop()
    lane = SerialQueue(loop.scheduler)
    for name in range(count):
        lane.add(loop.job(name, 3))
    assert len(loop.steps) == max(2, 3 * (count - SCHEDULER_LANE_JOBS_MAX))
    assert max(loop.turns()) == 4
    assert loop.steps == sorted([*range(count)] * 3)


def test_a_bug_ends_only_its_job() -> None:
    loop = Loop()
    lane = SerialQueue(loop.scheduler)
    lane.add(loop.job("a", 3))
    lane.add(None for at in [0] if 1 / at)
    lane.add(loop.job("b", 1))
    with pytest.raises(ZeroDivisionError):
        loop.turns()
    loop.turns()
    assert loop.steps == [*"aaab"]


def test_a_lane_gets_as_much_time_as_a_long_job() -> None:
    due: list[Callable[[], None]] = []
    spent_s: list[float] = []
    scheduler = Scheduler(due.append, clock_s=lambda: sum(spent_s))
    scheduler.add(spent_s.append(0.001) for _ in range(100))
    SerialQueue(scheduler).add(spent_s.append(0.00005) for _ in range(1000))
    while due:
        due.pop()()
    assert spent_s[-40:] == [0.001] * 40
