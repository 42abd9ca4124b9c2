"""Watches.  They are not replicated: they belong to a connection, and end with it."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import groupby, islice
from operator import itemgetter
from typing import Final, Protocol, TypeAlias

from ringleader.cell import paths, rights
from ringleader.cell.commands import Identities, Refused
from ringleader.cell.tree import NAME_OVERHEAD, Change
from ringleader.limits import CELL_SWEEP_WATCHES, CELL_WATCH_BYTES_MAX
from ringleader.locks import jute
from ringleader.locks.jute import Code, Event

#: Kinds of watches, as bits.  The first two fire once.
DATA: Final = 1
CHILDREN: Final = 2
PERSISTENT: Final = 4
RECURSIVE: Final = 8
ANY: Final = 15

#: So many watches of a closed connection are removed at once.
_FEW = 8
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


#: The watchers of a path itself, the watched subtrees that hold it, and its ACL.
_Audience: TypeAlias = tuple[list[Watcher], list[bytes], bytes]


class Watches:
    """All watches of a node.

    by_path      path -> watcher -> its kinds of watches there.
    by_watcher   watcher -> paths.
    leaving      closed watchers whose paths are still to be removed.
    """

    def __init__(self, watches_max: int) -> None:
        self.watches_max = watches_max
        self.by_path: dict[bytes, dict[Watcher, int]] = {}
        self.by_watcher: dict[Watcher, dict[bytes, None]] = {}
        self.leaving: list[Watcher] = []
        self._bytes: dict[Watcher, int] = {}
        #: The recursive ones again, so that a change need not look at others above it.
        self._recursive: dict[bytes, dict[Watcher, None]] = {}

    @property
    def count(self) -> int:
        return sum(map(len, self.by_watcher.values()))

    def check_room(self, watcher: Watcher, wanted: set[bytes]) -> None:
        """Refuse more paths than a client could name again after it reconnects."""
        own = self.by_watcher.get(watcher, {})
        new = wanted.difference(own)
        count = len(own) + len(new)
        size = self._bytes.get(watcher, 0) + sum(map(len, new)) + count * NAME_OVERHEAD
        if count > self.watches_max or size > CELL_WATCH_BYTES_MAX:
            raise Refused(Code.BAD_ARGUMENTS, "locks.watches_max")

    def kinds(self, watcher: Watcher, path: bytes) -> int:
        return self.by_path.get(path, {}).get(watcher, 0)

    def add(self, watcher: Watcher, wanted: list[bytes], kind: int) -> None:
        """Call `check_room` first."""
        if not wanted:
            return
        size = self._bytes.get(watcher, 0)
        for path in wanted:
            here = self.by_path.setdefault(path, {})
            if watcher in here:
                here[watcher] |= kind
            else:
                here[watcher] = kind
                size += len(path)
            if kind == RECURSIVE:
                self._recursive.setdefault(path, {})[watcher] = None
        self._bytes[watcher] = size
        self.by_watcher.setdefault(watcher, {}).update(dict.fromkeys(wanted))

    def remove(self, watcher: Watcher, path: bytes, kinds: int) -> None:
        """The watcher must have some watch on this path."""
        here = self.by_path[path]
        if here[watcher] & kinds & RECURSIVE:
            self._remove_recursive(watcher, path)
        here[watcher] &= ~kinds
        if here[watcher]:
            return
        del here[watcher]
        if not here:
            del self.by_path[path]
        self._bytes[watcher] -= len(path)
        del self.by_watcher[watcher][path]
        if not self.by_watcher[watcher]:
            del self.by_watcher[watcher], self._bytes[watcher]

    def _remove_recursive(self, watcher: Watcher, path: bytes) -> None:
        del self._recursive[path][watcher]
        if not self._recursive[path]:
            del self._recursive[path]

    def forget(self, watcher: Watcher) -> None:
        """Its connection has ended.  Until `sweep` is done with it, it may be told in vain."""
        own = self.by_watcher.get(watcher, ())
        if len(own) > _FEW:
            self.leaving.append(watcher)
        else:
            for path in list(own):
                self.remove(watcher, path, ANY)

    def sweep(self) -> None:
        """Remove some watches of closed connections."""
        room = CELL_SWEEP_WATCHES
        while self.leaving and room > 0:
            watcher = self.leaving[-1]
            some = list(islice(self.by_watcher.get(watcher, ()), room))
            for path in some:
                self.remove(watcher, path, ANY)
            room -= 1 + len(some)
            if watcher not in self.by_watcher:
                self.leaving.pop()

    def fire(self, changes: list[Change]) -> None:
        """Send the events: one for each change and watcher that may read the znode.  A run of
        events for the same watchers costs each of them as much as one."""
        for (direct, subtrees, acl), run in groupby(self._events(changes), itemgetter(0)):
            frames, told = b"".join([frame for _, frame in run]), dict.fromkeys(direct)
            for above in subtrees:
                told.update(self._recursive[above])
            for watcher in told:
                if rights.allows(acl, watcher.who, rights.READ):
                    watcher.tell(frames)

    def _events(self, changes: list[Change]) -> Iterator[tuple[_Audience, bytes]]:
        """Who gets which frame.  Removes the watches that fire once."""
        # One write can change a directory many times.  Its watchers are searched once.
        left: dict[tuple[int, bytes], list[Watcher]] = {}
        for event, path, acl in changes:
            fired = _FIRED_BY[event]
            direct = left.get((event, path))
            if direct is None and (here := self.by_path.get(path)):
                direct = [each for each, kinds in here.items() if kinds & fired]
                for watcher in direct:
                    self.remove(watcher, path, fired & (DATA | CHILDREN))
                left[event, path] = [each for each, kinds in here.items() if kinds & fired]
            is_recursive = self._recursive and fired & RECURSIVE
            subtrees = paths.covering(path, self._recursive) if is_recursive else []
            if direct or subtrees:
                yield (direct or [], subtrees, acl), jute.event(event, path)
