# cython: auto_pickle=False
"""Knows the hosts of workers, whose clients may use the reserve of a memory limit.

A host is a worker's in a database while one of its open connections has popped there. The reserve
is for all connections of that host, because Celery retries a job on another one than it pops on.
"""

from __future__ import annotations


class Workers:
    """Counts the connections that have popped, by database and host.

    Attributes:
        version: rises whenever a connection may have gained or lost the reserve. A connection looks
            at it before it begins commands, so that nobody has to visit the idle ones.
    """

    __slots__ = ("_counts", "_popped", "version")

    def __init__(self) -> None:
        self.version = 0
        self._counts: dict[tuple[int, str], int] = {}
        #: For the id of each connection that has popped: its keys in `_counts`.
        self._popped: dict[int, set[tuple[int, str]]] = {}

    def has(self, database: int, host: str) -> bool:
        """Return whether a host is a worker's in a database."""
        return (database, host) in self._counts

    def add(self, id: int, database: int, host: str) -> None:
        """Note that a connection pops."""
        own, key = self._popped.setdefault(id, set()), (database, host)
        if key not in own:
            own.add(key)
            self.version += key not in self._counts
            self._counts[key] = self._counts.get(key, 0) + 1

    def remove(self, id: int) -> None:
        """Note that a connection has closed."""
        for key in self._popped.pop(id, ()):
            self._counts[key] -= 1
            if not self._counts[key]:
                del self._counts[key]
                self.version += 1
