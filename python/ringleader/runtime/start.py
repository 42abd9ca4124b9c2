"""What a node says when its start is slow, or a port is not available."""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager

from ringleader.runtime.config.cluster import NodeConfig
from ringleader.runtime.monitor.logs import Logger

#: A start says what it does after this time, and then as often.
PROGRESS_PERIOD_S = 2.0


@contextmanager
def progress(logger: Logger, first: str) -> Iterator[Callable[[str], None]]:
    """Log the current step from time to time.  Yields the function that names the next one.

    A thread does it, because a start blocks the event loop.
    """
    steps, done, began_s = [first], threading.Event(), time.monotonic()

    def tell() -> None:
        while not done.wait(PROGRESS_PERIOD_S):
            logger.info("starting", step=steps[-1], seconds=round(time.monotonic() - began_s))

    thread = threading.Thread(target=tell, name="progress", daemon=True)
    thread.start()
    try:
        yield steps.append
    finally:
        done.set()
        thread.join()


async def listen(own: NodeConfig, key: str, opening: Awaitable[None]) -> None:
    """Wait until the port of this key is open.

    Raises:
        OSError: of the same kind, which decides the exit code, but with the keys to look at.
    """
    try:
        await opening
    except OSError as error:
        number = error.errno or 0
        why = os.strerror(number).lower() if number > 0 else error.strerror or str(error)
        keys = f"{'bind' if own.bind else 'host'} = {own.listen!r}, {key} = {getattr(own, key)}"
        words = f"{own.name} cannot listen where the cluster file or map says ({keys}): {why}"
        raise type(error)(error.errno, words) from error
