"""Keeps the console cheap: long work runs in short steps, and its results are shared."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Coroutine, Generator, Iterator
from typing import Any, Final, Generic, TypeAlias, TypeVar

from ringleader.runtime.base.scheduler import Scheduler

T = TypeVar("T")
#: Yields often.  `TaskRunner` makes steps of that.
Steps: TypeAlias = Generator[None, None, T]

STEP_S: Final = 0.0005
#: A result is kept this many times as long as it took the CPU: a large cluster is shown less often.
REST_FACTOR: Final = 20


class Unavailable(Exception):
    """There is no answer now.  The message tells a person why."""


class TaskRunner:
    """Runs the console's work.  `spent_s` is the CPU time of all its steps."""

    def __init__(self, work: Scheduler) -> None:
        self.spent_s = 0.0
        self._work = work
        self._tasks: set[asyncio.Task[Any]] = set()

    def spawn(self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """A task that may outlive those who wait for it, but not `close`."""
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        task.add_done_callback(lambda it: it.cancelled() or it.exception())  # nobody may ask
        return task

    def close(self) -> None:
        for task in self._tasks:
            task.cancel()

    async def run(self, steps: Steps[T]) -> T:
        """The result of `steps`, which share the node's budget for long work."""
        result: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        self._work.add(self._job(steps, result))
        return await result

    def _job(self, steps: Steps[T], result: asyncio.Future[T]) -> Iterator[None]:
        while not result.done():
            cpu_s, until_s = time.thread_time(), time.monotonic() + STEP_S
            try:
                next(steps)
                while time.monotonic() < until_s:
                    next(steps)
            except StopIteration as stop:
                result.set_result(stop.value)
            except Exception as error:
                result.set_exception(error)
            self.spent_s += time.thread_time() - cpu_s
            yield


class CachedResult(Generic[T]):
    """Makes one result at a time, and gives it to all who ask the same for `keep_s` or longer.

    `is_remote`: another node does the work, so all the time that it takes counts as its cost.
    """

    def __init__(
        self,
        runner: TaskRunner,
        make: Callable[..., Coroutine[Any, Any, T]],
        keep_s: float,
        *,
        is_remote: bool = False,
    ) -> None:
        self._is_remote = is_remote
        self._runner = runner
        self._make = make
        self._keep_s = keep_s
        self._task: asyncio.Task[T] | None = None
        self._args: tuple[object, ...] = ()
        self._free_s = self._until_s = 0.0

    async def get(self, *args: object) -> T:
        """`make(*args)`.  Other arguments than the last wait for a shorter rest."""
        while (task := self._task) is not None:
            if args == self._args and (not task.done() or time.monotonic() < self._until_s):
                return await asyncio.shield(task)
            if not task.done():
                await asyncio.wait([task])
            elif (left_s := self._free_s - time.monotonic()) > 0:
                await asyncio.sleep(left_s)
            else:
                break
        self._args, self._task = args, self._runner.spawn(self._made(args))
        return await asyncio.shield(self._task)

    async def _made(self, args: tuple[object, ...]) -> T:
        spent_s, began_s = self._runner.spent_s, time.monotonic()
        try:
            return await self._make(*args)
        finally:
            now_s, cost_s = time.monotonic(), self._runner.spent_s - spent_s
            busy_s = now_s - began_s if self._is_remote else cost_s
            self._free_s = now_s + max(self._keep_s, REST_FACTOR / 4 * busy_s)
            self._until_s = now_s + max(self._keep_s, REST_FACTOR * cost_s)
