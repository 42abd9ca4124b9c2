# cython: auto_pickle=False
"""Lets the tasks of an application's event loop await calls that another thread completes."""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections import deque
from collections.abc import Callable
from contextvars import Context
from typing import Any

from ringleader.limits import OBJECT_CALL_GRACE_S, OBJECT_PENDING_CALLS_MAX
from ringleader.replicated.channel import Channel
from ringleader.services.objects.caller import Call
from ringleader.services.objects.signatures import Signature


class CallFuture:
    """What one task awaits until its call has an outcome. It has the protocol of asyncio's futures.

    An `asyncio.Future` would schedule a callback for each task, which costs more than running a
    simple command does. Here the one callback that delivers a batch resumes all its tasks.

    However the wait ends, the call loses its place, and is cancelled if it has no outcome.

    Attributes:
        is_finished: whether the call has an outcome. It stays False if the other thread lets the
            deadline pass.
        reply: the call's result, if that is its outcome.
    """

    def __init__(self, calls: LoopCalls, channel: Channel, call: Call) -> None:
        self.call = call
        self.is_finished = False
        self.reply: bytes | None = None
        self._asyncio_future_blocking = False
        self._calls, self._channel, self._loop = calls, channel, calls.loop
        self._is_done = False
        self._cancellation: tuple[Any, ...] | None = None
        self._step: Callable[[CallFuture], object] | None = None
        self._context: Any = None

    def __await__(self) -> Any:
        return self

    def __iter__(self) -> CallFuture:
        return self

    def __next__(self) -> CallFuture:
        if self._is_done:
            raise StopIteration
        self._asyncio_future_blocking = True
        return self

    def add_done_callback(self, step: Callable[[CallFuture], object], *, context: Context) -> None:
        """Note how the waiting task is resumed."""
        self._step, self._context = step, context

    def done(self) -> bool:
        """Return whether the wait is over."""
        return self._is_done

    def cancelled(self) -> bool:
        """Return whether the task was cancelled while it waited."""
        return self._cancellation is not None

    def result(self) -> None:
        """Raise `CancelledError` if the task was cancelled while it waited."""
        if self._cancellation is not None:
            raise asyncio.CancelledError(*self._cancellation)

    def cancel(self, msg: Any = None) -> bool:
        """Have the task resumed with `CancelledError` soon, unless the wait is over."""
        if self._is_done:
            return False
        self._cancellation = () if msg is None else (msg,)
        if (step := self._end()) is not None:
            self._loop.call_soon(step, self, context=self._context)
        return True

    def close(self) -> None:
        """End the wait without resuming the task. Closing its coroutine calls this."""
        if not self._is_done:
            self._end()

    def resume(self, is_finished: bool) -> None:
        """Run the task up to its next wait, unless this one is over. No task may call this."""
        if not self._is_done:
            self.is_finished = is_finished
            if is_finished and self.call.error is None:
                self.reply = self.call.reply
            if (step := self._end()) is not None:
                self._context.run(step, self)

    def _end(self) -> Callable[[CallFuture], object] | None:
        """End the wait, and return what resumes the task."""
        step, self._step, self._is_done, self.call.waiter = self._step, None, True, None
        self._calls.end(self.call)
        if not self.is_finished:
            self._channel.cancel(self.call)
        return step


class LoopCalls:
    """Tracks the pending calls of one event loop, limits their number, and wakes their tasks.

    Calls that finish together wake the loop once, and all calls share one timer.

    Attributes:
        free: how many more calls may begin at once. At 0, a task must `wait_for_room`.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self.free = OBJECT_PENDING_CALLS_MAX
        self._on_done = self._done  # all calls share one bound method
        self._pending: dict[Call, Channel] = {}
        self._finished: deque[Call] = deque()
        self._queue: deque[asyncio.Future[bool]] = deque()
        self._is_awake = False
        self._has_timer = False

    def send(
        self,
        channel: Channel,
        method: Signature,
        name: str,
        arguments: bytes,
        deadline_s: float,
        claim: int,
    ) -> CallFuture:
        """Take a place for a call, submit it, and return what its task awaits."""
        call = Call(method, name, arguments, deadline_s, self._on_done, claim)
        future = call.waiter = CallFuture(self, channel, call)
        self.free -= 1
        self._pending[call] = channel
        try:
            if not self._has_timer:
                self.loop.call_later(OBJECT_CALL_GRACE_S, self._give_up_overdue)
                self._has_timer = True
            channel.submit(call)
        except BaseException:
            future.close()
            raise
        return future

    def end(self, call: Call) -> None:
        """Give a call's place to the task that has waited longest."""
        self._pending.pop(call, None)
        if self._queue:
            self._pass_on()
        else:
            self.free += 1

    def _pass_on(self) -> None:
        while self._queue:
            if not (future := self._queue.popleft()).done() and not self.loop.is_closed():
                future.set_result(True)
                return
        self.free += 1

    async def wait_for_room(self, timeout_s: float) -> bool:
        """Wait in line for a place, and return whether one came in time. `send` must follow."""
        future: asyncio.Future[bool] = self.loop.create_future()
        self._queue.append(future)
        timer = self.loop.call_later(timeout_s, _time_out, future)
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
        """Resume the tasks of the calls that have finished by now."""
        self._is_awake = False
        take, left = self._finished.popleft, len(self._finished)
        try:
            while left and self._finished:
                left -= 1
                call = take()
                if (future := call.waiter) is not None:
                    future.resume(True)
        finally:
            if left:  # a task has raised KeyboardInterrupt or SystemExit
                self.loop.call_soon(self._deliver)

    def _give_up_overdue(self) -> None:
        """Wake the tasks whose calls the other thread has not timed out, because it hangs."""
        self.loop.call_soon(self._deliver)  # an outcome comes before the lack of one
        for call, channel in self._pending.items():
            if call.deadline_s + OBJECT_CALL_GRACE_S < channel.now_s():
                self.loop.call_soon(call.waiter.resume, False)
        self._has_timer = bool(self._pending)
        if self._has_timer:
            self.loop.call_later(OBJECT_CALL_GRACE_S, self._give_up_overdue)


def _time_out(future: asyncio.Future[bool]) -> None:
    if not future.done():
        future.set_result(False)


_THREAD = threading.local()


def loop_calls() -> LoopCalls:
    """Return the pending calls of the running event loop."""
    loop = asyncio.get_running_loop()
    calls: LoopCalls | None = getattr(_THREAD, "calls", None)
    if calls is None or calls.loop is not loop:
        calls = _THREAD.calls = LoopCalls(loop)
    return calls
