"""Lets an event loop run in a thread that gevent has turned into a greenlet.

asyncio keeps one running loop for each thread of the system, and all greenlets share that thread.
They would all seem to be inside the loop. Django then refuses their database queries, and no second
loop can start. So each switch to or from the loop's greenlet also swaps the running loop.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any


def is_greenlet() -> bool:
    """Return whether the caller shares its thread with other greenlets."""
    greenlet = sys.modules.get("greenlet")
    return greenlet is not None and greenlet.getcurrent().parent is not None


class _Tracer:
    """Is called at each switch between the greenlets of one thread.

    Attributes:
        set_aside: for each greenlet with a loop of its own, that loop. While the greenlet runs, it
            is the loop of the other greenlets instead.
    """

    def __init__(self, previous: Any) -> None:
        self.set_aside: dict[Any, asyncio.AbstractEventLoop | None] = {}
        self._previous = previous

    def __call__(self, event: str, origin_and_target: tuple[Any, Any]) -> None:
        for each in origin_and_target:
            if each in self.set_aside:
                self.swap(each)
        if self._previous is not None:
            self._previous(event, origin_and_target)

    def swap(self, greenlet: Any) -> None:
        """Exchange the running loop with the one that is set aside for a greenlet."""
        loop, self.set_aside[greenlet] = self.set_aside[greenlet], asyncio._get_running_loop()
        asyncio._set_running_loop(loop)


@contextmanager
def own_running_loop() -> Iterator[None]:
    """Give the calling greenlet a running loop of its own, as a thread has."""
    greenlet = sys.modules["greenlet"]
    tracer, own = greenlet.gettrace(), greenlet.getcurrent()
    if not isinstance(tracer, _Tracer):
        tracer = _Tracer(tracer)
        greenlet.settrace(tracer)
    tracer.set_aside[own] = None
    tracer.swap(own)
    try:
        yield
    finally:
        asyncio._set_running_loop(tracer.set_aside.pop(own))
