# cython: auto_pickle=False
"""Knows the hosts of workers, whose clients may use the reserve of a memory limit.

A host is a worker's in a database while one of its open connections has popped there. The reserve
is for all connections of that host, because Celery retries a job on another one than it pops on.
"""

from __future__ import annotations

from ringleader.runtime.groups.routing import Origin


class Workers:
    """Counts a node's connections that have popped.

    Attributes:
        counts: those connections, by database and host.
        is_reserved: True if some user has the right `reserve`, so that hosts do not count.
        version: rises whenever a connection may have gained or lost the reserve. A connection looks
            at it before it begins commands, so that nobody has to visit the idle ones.
    """

    __slots__ = ("counts", "is_reserved", "version")

    def __init__(self) -> None:
        self.counts: dict[tuple[int, str], int] = {}
        self.is_reserved, self.version = False, 0

    def add(self, key: tuple[int, str], difference: int) -> None:
        """Change the count of a database and a host."""
        before = self.counts.pop(key, 0)
        if before + difference:
            self.counts[key] = before + difference
        self.version += not (before and before + difference)


class Reserve:
    """Keeps `origin.has_reserve` of one connection up to date."""

    __slots__ = ("_has_right", "_key", "_origin", "_popped", "version", "workers")

    def __init__(self, workers: Workers, origin: Origin, host: str) -> None:
        self.workers, self._origin, self._key = workers, origin, (0, host)
        self._has_right, self.version = False, -1
        self._popped: set[tuple[int, str]] = set()

    def update(self) -> None:
        """Follow `workers`. Call this before commands begin, if its version is not `version`."""
        workers, self.version = self.workers, self.workers.version
        is_worker = self._key in workers.counts and not workers.is_reserved
        self._origin.has_reserve = self._has_right or is_worker

    def use_right(self, has_right: bool) -> None:
        """Follow the right `reserve` of the client's user."""
        self._has_right = has_right
        self.update()

    def select(self, database: int) -> None:
        """Follow the client to a database."""
        self._key = database, self._key[1]
        self.update()

    def note_pop(self) -> None:
        """Count the client's host as that of a worker in its database, until `close`."""
        if self._key not in self._popped:
            self._popped.add(self._key)
            self.workers.add(self._key, 1)
            self.update()

    def close(self) -> None:
        """Note that the connection has closed."""
        while self._popped:
            self.workers.add(self._popped.pop(), -1)
