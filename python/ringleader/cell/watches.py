"""Watches.  They are not replicated: they belong to a connection, and end with it."""

from __future__ import annotations

from typing import Final, Protocol

from ringleader.cell import paths, rights
from ringleader.cell.commands import Identities, Refused
from ringleader.cell.tree import NAME_OVERHEAD, Change
from ringleader.limits import CELL_WATCH_BYTES_MAX
from ringleader.locks import jute
from ringleader.locks.jute import Code, Event

#: Kinds of watches, as bits.  The first two fire once.
DATA: Final = 1
CHILDREN: Final = 2
PERSISTENT: Final = 4
RECURSIVE: Final = 8
ANY: Final = 15

_FIRED_BY = {
    Event.CREATED: DATA | PERSISTENT | RECURSIVE,
    Event.CHANGED: DATA | PERSISTENT | RECURSIVE,
    Event.DELETED: ANY,
    Event.CHILDREN: CHILDREN | PERSISTENT,
}


class Watcher(Protocol):
    """A connection."""

    who: Identities
    session: int

    def tell(self, frame: bytes) -> None: ...


class Watches:
    """All watches of a node.

    by_path      path -> watcher -> its kinds of watches there.
    by_watcher   watcher -> paths.
    """

    def __init__(self, watches_max: int) -> None:
        self.watches_max = watches_max
        self.by_path: dict[bytes, dict[Watcher, int]] = {}
        self.by_watcher: dict[Watcher, set[bytes]] = {}
        self._bytes: dict[Watcher, int] = {}
        #: The recursive ones again, so that a change need not look at others above it.
        self._recursive: dict[bytes, dict[Watcher, None]] = {}

    @property
    def count(self) -> int:
        return sum(map(len, self.by_watcher.values()))

    def check_room(self, watcher: Watcher, wanted: set[bytes]) -> None:
        """Refuse more paths than a client could name again after it reconnects."""
        own = self.by_watcher.get(watcher, set())
        new = wanted - own
        count = len(own) + len(new)
        size = self._bytes.get(watcher, 0) + sum(map(len, new)) + count * NAME_OVERHEAD
        if count > self.watches_max or size > CELL_WATCH_BYTES_MAX:
            raise Refused(Code.BAD_ARGUMENTS, "locks.watches_max")

    def kinds(self, watcher: Watcher, path: bytes) -> int:
        return self.by_path.get(path, {}).get(watcher, 0)

    def add(self, watcher: Watcher, path: bytes, kind: int) -> None:
        before = self.kinds(watcher, path)
        if not before:
            self.check_room(watcher, {path})
            self.by_watcher.setdefault(watcher, set()).add(path)
            self._bytes[watcher] = self._bytes.get(watcher, 0) + len(path)
        self.by_path.setdefault(path, {})[watcher] = before | kind
        if kind == RECURSIVE:
            self._recursive.setdefault(path, {})[watcher] = None

    def remove(self, watcher: Watcher, path: bytes, kinds: int) -> None:
        """The watcher must have some watch on this path."""
        here = self.by_path[path]
        if here[watcher] & kinds & RECURSIVE:
            del self._recursive[path][watcher]
            if not self._recursive[path]:
                del self._recursive[path]
        here[watcher] &= ~kinds
        if here[watcher]:
            return
        del here[watcher]
        if not here:
            del self.by_path[path]
        self._bytes[watcher] -= len(path)
        self.by_watcher[watcher].remove(path)
        if not self.by_watcher[watcher]:
            del self.by_watcher[watcher], self._bytes[watcher]

    def forget(self, watcher: Watcher) -> None:
        for path in list(self.by_watcher.get(watcher, ())):
            self.remove(watcher, path, ANY)

    def fire(self, changes: list[Change]) -> None:
        """Send the events: one for each change and watcher, however many watches it has."""
        for event, path, acl in changes:
            fired = _FIRED_BY[event]
            told = {each: None for each, has in self.by_path.get(path, {}).items() if has & fired}
            for watcher in told:
                self.remove(watcher, path, fired & (DATA | CHILDREN))
            if self._recursive and fired & RECURSIVE:
                for above in paths.upwards(path):
                    for watcher in self._recursive.get(above, ()):
                        # It did not name this path, so it may not know that it exists.
                        if rights.allows(acl, watcher.who, rights.READ):
                            told[watcher] = None
            if told:
                frame = jute.event(event, path)
                for watcher in told:
                    watcher.tell(frame)
