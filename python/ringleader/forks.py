"""Locks that survive a fork.

The child of a fork has one thread. What the others had locked stays locked, and what they were
changing stays half changed. A new lock would mend only the first. So a fork waits until it holds
every `Lock`, and the child starts with whole objects and new locks.
"""

from __future__ import annotations

import time
from _thread import RLock, allocate_lock  # `threading` and `weakref` are slow to import
from _weakref import ref

from ringleader import limits
from ringleader._internal.after_fork import call_around_fork
from ringleader._internal.mutex import interrupt_safe

TYPE_CHECKING = False  # `typing` is slow to import
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

__all__ = ["Lock", "cached_property"]

#: Held by the thread that forks. It guards the two below.
_forking = interrupt_safe(RLock())
_locks: dict[ref[Lock], None] = {}  # oldest first; a lock that is freed leaves at any time
_taken: list[Lock] = []


class Lock:
    """A lock for `with`. Its holder may take older ones, but not take or create newer ones."""

    __slots__ = ("__weakref__", "_is_wanted", "_lock")

    def __init__(self) -> None:
        self._renew()
        with _forking:
            _locks[ref(self, _locks.pop)] = None

    def _renew(self) -> None:
        self._lock = interrupt_safe(allocate_lock())
        self._is_wanted = False

    # Properties, so that `with` calls C. Ctrl-C in a Python method could leave the lock held.
    @property
    def __enter__(self) -> Callable[[], bool]:
        if self._is_wanted:  # locks are not fair: a busy thread would starve the fork
            with _forking:
                pass
        return self._lock.__enter__

    @property
    def __exit__(self) -> Callable[[Any, Any, Any], None]:
        return self._lock.__exit__


def _living() -> list[Lock]:
    return [lock for each in _locks.copy() if (lock := each()) is not None]


def _before_fork() -> None:
    _forking.acquire()
    # The wait has an end: the holder may be this thread, or wait for it.
    deadline = time.monotonic() + limits.FORK_WAIT_S_MAX
    locks = _living()
    for lock in reversed(locks):
        lock._is_wanted = True
        if lock._lock.acquire(timeout=max(0.0, deadline - time.monotonic())):
            _taken.append(lock)
        lock._is_wanted = False
    if len(_taken) < len(locks):
        import warnings

        warnings.warn(
            f"a fork waited {limits.FORK_WAIT_S_MAX} s for a change of a locator or its loads; "
            "the child may see half of that change, so build the object again there",
            RuntimeWarning,
            stacklevel=2,
        )


def _in_parent() -> None:
    while _taken:
        _taken.pop()._lock.release()
    _forking.release()


def _in_child() -> None:
    global _forking
    _forking = interrupt_safe(RLock())
    _taken.clear()
    for lock in _living():
        lock._renew()


call_around_fork(_before_fork, _in_parent, _in_child)

if TYPE_CHECKING:
    # For pyright, only a property fits a property of a protocol.
    from builtins import property as cached_property
else:

    class cached_property:
        """That of `functools`, which is slow to import. All threads get the same value."""

        def __init__(self, func: Callable[[Any], Any]) -> None:
            self.func, self.__doc__ = func, func.__doc__

        def __get__(self, instance: Any, owner: type | None = None) -> Any:
            if instance is None:
                return self
            return vars(instance).setdefault(self.func.__name__, self.func(instance))
