"""An asyncio worker's event loop, as the worker's threads see it.

The session lives in threads, so it would outlive a loop that hangs and answers no request. A worker
whose loop stands still for its timeout is therefore treated as if its whole process were paused.
"""

from __future__ import annotations

import asyncio
import inspect
import threading
from concurrent.futures import wait
from contextlib import suppress
from functools import partial

from ringleader._internal.threads import start_thread
from ringleader.errors import MisuseError
from ringleader.live import _handler_call
from ringleader.live._participants import Participant
from ringleader.live._terms import Handler
from ringleader.locks.protocol.watch import checked

#: How often a thread that waits for the loop looks whether that still has a purpose.
_LOOK_S = 0.25
#: The share of the timeout after which the loop is asked for its next sign of life.
_ASK = 0.1


class EventLoop:
    """The loop that runs when this object is made."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._has_run = threading.Event()

    def for_threads(self, handler: Handler | None) -> Handler | None:
        """A handler for threads, which calls `handler` in the loop and waits for it."""
        if handler is None:
            return None
        checked(handler)
        loop = self._loop

        async def handle(partition: int, token: int) -> None:
            self._has_run.set()  # one turn of the loop may have many handlers that block it
            _handler_call.continues_in(asyncio.current_task())
            if inspect.isawaitable(result := handler(partition, token)):
                await result

        def call(partition: int, token: int) -> None:
            if loop.is_running():
                handling = asyncio.run_coroutine_threadsafe(handle(partition, token), loop)
                while loop.is_running() and not handling.done():
                    wait([handling], _LOOK_S)
                if handling.done():
                    return handling.result()
                handling.cancel()
            raise MisuseError("the event loop has stopped: close the owner before that")

        return call

    def watch_for(self, worker: Participant) -> None:
        """Until the worker is closed, pause it whenever the loop stands still."""
        start_thread(partial(self._watch, worker), "ringleader.live event loop")

    def _watch(self, worker: Participant) -> None:
        timeout_s = worker.timeout_s
        while not worker._closed.wait(timeout_s * _ASK):
            self._has_run.clear()
            with suppress(RuntimeError):  # a closed loop stands still for ever
                self._loop.call_soon_threadsafe(self._has_run.set)
            waited_s = 0.0  # not by a clock, because a pause of this thread proves nothing
            while not (self._has_run.wait(_LOOK_S) or worker._closed.is_set()):
                waited_s += _LOOK_S
                if waited_s >= timeout_s:
                    worker.pause(f"the event loop has stood still for {timeout_s:g} s")
            worker.resume()
