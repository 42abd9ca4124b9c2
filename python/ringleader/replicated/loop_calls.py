"""Lets the tasks of an application's event loop await calls that another thread completes."""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections import deque
from time import monotonic

from ringleader.limits import OBJECT_CALL_GRACE_S, OBJECT_PENDING_CALLS_MAX
from ringleader.services.objects.caller import Call


class LoopCalls:
    """Tracks the pending calls of one event loop, limits their number, and wakes their tasks.

    Calls that finish together wake the loop once, and all calls share one timer.

    Attributes:
        free: how many more calls may begin at once. At 0, a task must `wait_for_room`.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self.free = OBJECT_PENDING_CALLS_MAX
        self.done = self._done  # all calls share one bound method
        self._pending: set[Call] = set()
        self._finished: deque[Call] = deque()
        self._queue: deque[asyncio.Future[bool]] = deque()
        self._is_awake = False
        self._has_timer = False

    def begin(self, call: Call) -> asyncio.Future[bool]:
        """Take a place for a call, and return a future that says whether the call has finished.

        Its result is False if the other thread has let the deadline pass. `end` must follow.
        """
        future: asyncio.Future[bool] = asyncio.Future(loop=self.loop)
        call.waiter = future
        self.free -= 1
        self._pending.add(call)
        if not self._has_timer:
            self._has_timer = True
            self.loop.call_later(OBJECT_CALL_GRACE_S, self._give_up_overdue)
        return future

    def end(self, call: Call) -> None:
        """Give a call's place to the task that has waited longest."""
        self._pending.discard(call)
        if self._queue:
            self._pass_on()
        else:
            self.free += 1

    def _pass_on(self) -> None:
        while self._queue:
            if not (future := self._queue.popleft()).done():
                future.set_result(True)
                return
        self.free += 1

    async def wait_for_room(self, timeout_s: float) -> bool:
        """Wait in line for a place, and return whether one came in time. `begin` must follow."""
        future: asyncio.Future[bool] = self.loop.create_future()
        self._queue.append(future)
        timer = self.loop.call_later(timeout_s, _resolve, future, False)
        try:
            has_room = await future
        except BaseException:
            if future.done() and not future.cancelled() and future.result():
                self._pass_on()
            raise
        finally:
            timer.cancel()
        self.free += has_room
        return has_room

    def _done(self, call: Call) -> None:
        """Have a finished call's task woken. The thread that completes the call calls this."""
        self._finished.append(call)
        if not self._is_awake:
            self._is_awake = True
            # Waking a loop releases the GIL, so it waits until the whole batch has finished.
            if (running := asyncio._get_running_loop()) is not None:
                running.call_soon(self._wake)
            else:
                self._wake()

    def _wake(self) -> None:
        with contextlib.suppress(RuntimeError):  # the loop is closed
            self.loop.call_soon_threadsafe(self._deliver)

    def _deliver(self) -> None:
        self._is_awake = False
        finished = self._finished
        while finished:
            future = finished.popleft().waiter
            if not future.done():
                future.set_result(True)

    def _give_up_overdue(self) -> None:
        """Wake the tasks whose calls the other thread has not timed out, because it hangs."""
        self._deliver()
        overdue_s = monotonic() - OBJECT_CALL_GRACE_S
        for call in self._pending:
            if call.deadline_s < overdue_s:
                _resolve(call.waiter, False)
        self._has_timer = bool(self._pending)
        if self._has_timer:
            self.loop.call_later(OBJECT_CALL_GRACE_S, self._give_up_overdue)


def _resolve(future: asyncio.Future[bool], result: bool) -> None:
    if not future.done():
        future.set_result(result)


_THREAD = threading.local()


def loop_calls() -> LoopCalls:
    """Return the pending calls of the running event loop."""
    loop = asyncio.get_running_loop()
    calls: LoopCalls | None = getattr(_THREAD, "calls", None)
    if calls is None or calls.loop is not loop:
        calls = _THREAD.calls = LoopCalls(loop)
    return calls
