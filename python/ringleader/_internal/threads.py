"""The threads that the library runs inside a program."""

from __future__ import annotations

import signal
from collections.abc import Callable
from concurrent.futures import Future
from threading import Thread, current_thread, main_thread
from typing import TypeVar

_T = TypeVar("_T")


def sigpipe_kills() -> bool:
    """Return whether the program has undone Python's default, which is to ignore SIGPIPE."""
    return hasattr(signal, "SIGPIPE") and signal.getsignal(signal.SIGPIPE) != signal.SIG_IGN


def block_sigpipe() -> None:
    """Keep a write of this thread to a closed connection from killing the program.

    This does nothing on the main thread, which belongs to the program.
    """
    if hasattr(signal, "SIGPIPE") and current_thread() is not main_thread():
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGPIPE])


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
