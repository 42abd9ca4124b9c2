"""Runs a call that blocks in a thread of its own."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Future
from threading import Thread
from typing import TypeVar

_T = TypeVar("_T")


def start_thread(work: Callable[[], _T], name: str) -> Future[_T]:
    """Run a call that blocks. Unlike an executor's thread, this one does not delay the exit.

    If the system has no thread left, the future fails with `OSError`.
    """
    future: Future[_T] = Future()
    future.set_running_or_notify_cancel()

    def run() -> None:
        try:
            future.set_result(work())
        except BaseException as error:
            future.set_exception(error)

    try:
        Thread(target=run, name=name, daemon=True).start()
    except RuntimeError as error:
        future.set_exception(OSError(error))
    return future
