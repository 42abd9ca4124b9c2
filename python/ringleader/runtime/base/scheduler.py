"""Long work in short steps, with one time budget for the whole node.

A *job* is a generator.  It yields None after about a millisecond of work, or a
`DeferredReply` to sleep
until that is resolved.  Jobs take turns, for `SCHEDULER_TURN_SECONDS` in each turn of the
event loop.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable, Generator, Iterator
from functools import partial
from typing import Any, TypeAlias, TypeVar, final

from ringleader.limits import SCHEDULER_LANE_JOBS_MAX, SCHEDULER_TURN_SECONDS

T = TypeVar("T")


@final
class DeferredReply:
    """A reply that one job waits for.  It serves as a command's waiter."""

    __slots__ = ("is_done", "reply", "wake")

    def __init__(self) -> None:
        self.is_done = False
        self.reply: Any = None
        self.wake: Callable[[], None] | None = None

    def resolve(self, reply: Any) -> None:
        self.is_done, self.reply = True, reply
        wake, self.wake = self.wake, None
        if wake is not None:
            wake()


Job: TypeAlias = Iterator[DeferredReply | None]
#: A part of a job, with a result: `result = yield from steps`.
Steps: TypeAlias = Generator[DeferredReply | None, None, T]


@final
class Scheduler:
    """The queue of jobs.

    Args:
        call_soon: calls a function in the next turn; None: jobs run at once, until they sleep.
        after: called after the steps of a turn, to send what they have queued.
    """

    def __init__(
        self,
        call_soon: Callable[[Callable[[], None]], Any] | None = None,
        after: Callable[[], None] = lambda: None,
        clock_s: Callable[[], float] = time.monotonic,
    ) -> None:
        self._call_soon = call_soon
        self._after = after
        self.clock_s = clock_s
        self._jobs: deque[Job] = deque()
        self._is_due = False

    def add(self, job: Job) -> None:
        """Run a job.  An exception ends only that job, and goes to the event loop."""
        self._jobs.append(job)
        self._schedule()

    def _schedule(self) -> None:
        if self._jobs and not self._is_due:
            self._is_due = True
            if self._call_soon is None:
                self._run()
            else:
                self._call_soon(self._run)

    def _run(self) -> None:
        jobs = self._jobs
        ends_s = self.clock_s() + SCHEDULER_TURN_SECONDS
        try:
            while jobs:
                self._step(jobs.popleft())
                if self._call_soon is not None and self.clock_s() >= ends_s:
                    break
        finally:
            self._is_due = False
            self._after()
            self._schedule()

    def _step(self, job: Job) -> None:
        try:
            later = next(job)
        except StopIteration:
            return
        if later is None or later.is_done:
            self._jobs.append(job)
        else:
            later.wake = partial(self.add, job)


@final
class SerialQueue:
    """Runs jobs that never sleep, strictly in order.

    Most are short and urgent, so they run at once.  Whenever that has added up to half of a turn's
    budget, the lane goes through the queue of `scheduler` until it is empty.
    """

    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler
        self._jobs: deque[Iterator[None]] = deque()
        self._spent_s = 0.0

    def add(self, job: Iterator[None]) -> None:
        if len(self._jobs) >= SCHEDULER_LANE_JOBS_MAX:
            deque(self._jobs.popleft(), 0)  # slows down the sender
        if self._jobs:
            self._jobs.append(job)
            return
        clock_s = self._scheduler.clock_s
        since_s = clock_s() - self._spent_s
        for _ in job:
            self._spent_s = clock_s() - since_s
            if self._spent_s > SCHEDULER_TURN_SECONDS / 2:
                self._spent_s = 0.0
                self._jobs.append(job)
                self._scheduler.add(self._steps())
                return

    def finish(self) -> None:
        """Run all that waits, now."""
        deque(self._steps(), 0)

    def _steps(self) -> Job:
        """Short steps add up to one of the usual length, or other jobs would starve the lane."""
        jobs, clock_s = self._jobs, self._scheduler.clock_s
        since_s = clock_s()
        while jobs:
            try:
                next(jobs[0])
            except StopIteration:
                jobs.popleft()
            except Exception:
                self._scheduler.add(self._steps())
                raise
            if clock_s() - since_s >= SCHEDULER_TURN_SECONDS / 4:
                yield None
                since_s = clock_s()
