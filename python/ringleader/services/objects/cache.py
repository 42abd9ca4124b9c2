"""Keeps decoded values from one call to the next, and lends each to one call at a time.

An entry is compared with the stored bytes before each use, so the cache need not be told of changes.
"""

from __future__ import annotations

import threading
from collections import OrderedDict
from typing import Any, Final, NamedTuple, TypeAlias, TypeVar

from ringleader.limits import (
    OBJECT_CACHE_BYTES_MAX,
    OBJECT_CACHE_ENTRY_BYTES,
    OBJECT_CACHE_WAIT_BYTES,
    OBJECT_DECODED_BYTES_PER_S,
)

#: The name of an object, and what tells its entries apart.
Key: TypeAlias = tuple[Any, ...]

#: How many times the expected duration a call waits for another that is decoding a value.
_DECODING_WAITS_MAX: Final = 20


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
    """The entries of one class. Those that were used least recently are dropped.

    Attributes:
        costs: the cost of each field that is large in some object, by the field's name.
    """

    def __init__(self) -> None:
        self.costs: dict[str, Cost] = {}
        self._lock = threading.Lock()
        self._entries: OrderedDict[Key, Entry] = OrderedDict()
        self._size = 0

    def take(self, key: Key, kind: type[_Entry], size: int) -> _Entry:
        """Lend an entry for a value of about this size, until it is given back.

        If another call has it, this waits for as long as decoding a large value would take, and
        then makes a new entry. So a slow query stops no command, and many calls share one entry.
        """
        waits = 0
        while True:
            if (found := self._entries.get(key)) is not None:
                uses, is_large = found.uses, size >= OBJECT_CACHE_WAIT_BYTES
                if found.lock.acquire(True, is_large * size / OBJECT_DECODED_BYTES_PER_S):
                    found.uses += 1
                    if found.is_whole:
                        return found  # type: ignore[return-value]
                    found.lock.release()
                elif is_large:
                    waits += not found.is_whole
                    if found.uses != uses or (not found.is_whole and waits < _DECODING_WAITS_MAX):
                        continue
            (new := kind()).lock.acquire()
            with self._lock:
                if self._entries.get(key) is found:
                    self._entries[key] = new
                    self._size -= 0 if found is None else found.counted
                    return new

    def give_back(self, taken: list[tuple[Key, Entry]]) -> None:
        """End the use of a call's entries. Each must come before those of the tables within it."""
        entries = self._entries
        try:
            for key, entry in taken:
                if entry.is_whole:
                    entry.is_whole = False
                    entry.end_call()
                    entry.is_whole = True
                with self._lock:
                    if entries.get(key) is entry:
                        entries.move_to_end(key)
                        size = entry.size + OBJECT_CACHE_ENTRY_BYTES
                        self._size, entry.counted = self._size + size - entry.counted, size
            while self._size > OBJECT_CACHE_BYTES_MAX and len(entries) > len(taken):
                with self._lock:
                    oldest = next(iter(entries), None)
                self._drop(oldest)
        finally:
            for _, entry in taken:
                entry.uses += 1
                entry.lock.release()

    def forget(self, name: str) -> None:
        """Drop the costs of an object that is deleted, and with them its large entries."""
        if fields := [field for field, cost in self.costs.copy().items() if cost.name == name]:
            for field in fields:
                self.costs.pop(field, None)
            with self._lock:
                keys = [key for key in self._entries if key[0] == name]
            for key in keys:
                self._drop(key)

    def _drop(self, key: Any) -> None:
        with self._lock:
            if (entry := self._entries.pop(key, None)) is not None:
                self._size -= entry.counted
