"""Keeps a handler from waiting for itself in the `close` of its owner.

A task inherits the context of the handler that has started it, and the handler may be awaiting it.
But so does a task that a signal starts while it interrupts the handler, and its `close` must work.
Only time tells the two apart, so such a task waits for the handler's return before it is refused.
"""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from ringleader.errors import MisuseError

_REFUSAL = (
    "a handler cannot close its owner, because that waits for handlers; as the "
    "handler's last step, start a thread or a task that closes it"
)


class _Call:
    """One call of a handler.  `runner` is the thread or the task in which it runs."""

    def __init__(self, terms: object) -> None:
        self.terms, self.has_returned = terms, threading.Event()
        self.runner: object = threading.current_thread()


_call: ContextVar[_Call] = ContextVar("ringleader.live handler")


@contextmanager
def of(terms: object) -> Iterator[None]:
    """Mark the block as the call of a handler of these terms."""
    call = _Call(terms)
    token = _call.set(call)
    try:
        yield
    finally:
        _call.reset(token)
        call.has_returned.set()


def continues_in(task: object) -> None:
    """Say that the present call has gone from its thread to this task."""
    _call.get().runner = task


def refuse(terms: object, caller: object) -> None:
    """Raise an error if this thread or task is running a handler of the terms."""
    if (call := _call.get(None)) and call.terms is terms and call.runner is caller:
        raise MisuseError(_REFUSAL)


def wait(terms: object, timeout_s: float) -> None:
    """Wait for the handler whose context the caller has, and raise an error if it does not end."""
    refuse(terms, threading.current_thread())
    if (call := _call.get(None)) and call.terms is terms and not call.has_returned.wait(timeout_s):
        raise MisuseError(_REFUSAL)
