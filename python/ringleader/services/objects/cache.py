"""Keeps decoded values from one call to the next, and lends each to one call at a time.

An entry is compared with the stored bytes before each use, so nothing has to report changes.
"""

from __future__ import annotations

import threading
from collections import OrderedDict
from typing import Any, NamedTuple, TypeAlias, TypeVar

from ringleader.limits import (
    OBJECT_CACHE_BYTES_MAX,
    OBJECT_CACHE_ENTRY_BYTES,
    OBJECT_DECODED_BYTES_PER_S,
)

#: The name of an object, and what tells its entries apart.
Key: TypeAlias = tuple[Any, ...]

#: A call waits in steps of this length for another that is decoding a value, but not for ever.
_STEP_S, _STEPS_MAX = 0.05, 1200


class Entry:
    """What is kept of one field or table.

    Attributes:
        is_whole: False until it is filled and while it changes, and so also after an interruption.
        size: the stored bytes that it stands for.
        item_count: the number of its items, or 0 if their number adds nothing to a call's cost.
        field: the name of the field to which it belongs.
    """

    def __init__(self) -> None:
        self.is_whole = False
        self.size = self.item_count = self.counted = self.uses = 0
        self.field = ""
        self.lock = threading.Lock()

    def end_call(self) -> None:
        """Forget all that the call has changed, or to which anything else still refers."""


class Cost(NamedTuple):
    """The size of a plain field in one object, and what the last call has spent on it."""

    name: str
    item_count: int
    size: int
    seconds: float


_Entry = TypeVar("_Entry", bound=Entry)


class Cache:
    """The entries of one class. Those that were taken least recently are dropped.

    Attributes:
        entries: all entries. Whoever gets the lock of a whole one may use it without `take`.
        costs: the cost of each field that is large in some object, by the field's name.
    """

    def __init__(self) -> None:
        self.costs: dict[str, Cost] = {}
        self._lock = threading.Lock()
        self.entries: OrderedDict[Key, Any] = OrderedDict()
        self._size = 0

    def take(self, key: Key, kind: type[_Entry], may_wait: bool) -> _Entry:
        """Lend an entry until it is given back.

        If another call has it, this waits for as long as decoding it would take, and then makes a
        new entry. So a slow query stops no command, and many calls share one large value.
        """
        steps = 0
        while True:
            if (found := self.entries.get(key)) is not None:
                uses, is_decoding = found.uses, not found.is_whole
                wait_s = _STEP_S if is_decoding else found.size / OBJECT_DECODED_BYTES_PER_S
                if found.lock.acquire(True, wait_s if may_wait else 0):
                    if found.is_whole:
                        return found  # type: ignore[no-any-return]
                    found.lock.release()
                elif may_wait and (found.uses != uses or (is_decoding and steps < _STEPS_MAX)):
                    steps += is_decoding
                    continue
            (new := kind()).lock.acquire()
            with self._lock:
                if self.entries.get(key) is found:
                    self.entries[key] = new
                    self._size -= 0 if found is None else found.counted
                    return new

    def give_back(self, taken: dict[Key, Entry]) -> None:
        """End the use of a call's entries. Each must come before those of the tables within it.

        If this is interrupted, the remaining entries stay locked, and so are never used again.
        """
        entries = self.entries
        for key, entry in taken.items():
            if entry.is_whole:
                entry.end_call()
            size = entry.size + OBJECT_CACHE_ENTRY_BYTES
            with self._lock:
                if entries.get(key) is entry:
                    entries.move_to_end(key)
                    self._size, entry.counted = self._size + size - entry.counted, size
            entry.uses += 1
            entry.lock.release()
        while self._size > OBJECT_CACHE_BYTES_MAX and len(entries) > len(taken):
            with self._lock:
                self._size -= entries.popitem(last=False)[1].counted if entries else 0

    def forget(self, name: str) -> None:
        """Drop the costs of an object that is deleted, and with them its entries."""
        for field in [field for field, cost in self.costs.copy().items() if cost.name == name]:
            self.costs.pop(field, None)
            with self._lock:
                dropped = [self.entries.pop(key) for key in [*self.entries] if key[0] == name]
                self._size -= sum(entry.counted for entry in dropped)
