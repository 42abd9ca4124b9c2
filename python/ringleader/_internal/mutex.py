"""Locks that an interrupted `with` statement does not leave held.

A signal's handler may run after a lock's `__enter__` has returned, and before the body is protected
(CPython's issue 148874). After Ctrl-C, all other threads would then wait for ever.
So each lock that a user's main thread takes by `with` passes through `interrupt_safe`.
"""

from __future__ import annotations

TYPE_CHECKING = False  # `typing` is slow to import
if TYPE_CHECKING:
    from _thread import LockType, RLock


class _SafeLock:
    """Wraps a lock. Handlers run when a call of C code returns, and when a Python function begins.
    They do not run when an iterator yields, or when a Python function returns."""

    __slots__ = ("_acquiring", "_lock")

    def __init__(self, lock: LockType | RLock) -> None:
        self._lock = lock
        self._acquiring = iter(lock.acquire, None)

    def __enter__(self) -> bool:
        for is_held in self._acquiring:
            return is_held
        raise AssertionError("acquire() has returned None")

    @property
    def __exit__(self) -> object:
        return self._lock.__exit__

    def __getattr__(self, name: str) -> object:
        return getattr(self._lock, name)


def interrupt_safe[Lock: (LockType, RLock)](lock: Lock) -> Lock:
    """Return an object that stands for a `Lock` or an `RLock`."""
    return _SafeLock(lock)  # type: ignore[return-value]
