"""Keeps decoded pages from one call to the next, where a call needs all pages of a table.

That is so for a list, for a scan of a dict or set, and for its keys if it has no index. Only
immutable values are kept, and each page is compared with the stored bytes before it is used. So the
cache need not be told of changes, and nothing that a method does to it can reach another call.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Hashable
from itertools import chain
from operator import is_
from typing import Any, Protocol

from ringleader.limits import OBJECT_CACHED_PAGES_MAX


def is_same(one: list[Any], other: list[Any]) -> bool:
    """Return whether two lists hold the very same objects."""
    return len(one) == len(other) and all(map(is_, one, other))


class Decoded:
    """The decoded pages of one table. One call at a time may use it.

    Attributes:
        is_whole: False while it is being changed, and so also if that was interrupted.
    """

    __slots__ = ("_contents", "_inside", "_items", "_numbers", "is_whole", "pages")

    def __init__(self) -> None:
        self.pages: dict[int, bytes] = {}
        self.is_whole = True
        self._contents: dict[int, Any] = {}
        self._numbers: dict[Any, int] = {}
        self._items: list[Any] = []
        self._inside: list[Any] = []

    @property
    def page_count(self) -> int:
        """The number of pages that this keeps."""
        return len(self.pages)

    def _stale(self, pages: dict[int, bytes]) -> tuple[list[Any], list[int]]:
        """Drop the pages that differ from these. Return their contents, and the ids to decode."""
        self.is_whole = False
        old, self.pages = self.pages, pages
        if old is pages or old == pages:
            return [], []
        ids = {id for id, _ in old.items() ^ pages.items()}
        return [self._contents.pop(id) for id in ids if id in old], [*ids & pages.keys()]

    def numbers_in(
        self, pages: dict[int, bytes], keys_in: Callable[[bytes], dict[Any, int]]
    ) -> dict[Any, int]:
        """Return the number of each key in these pages."""
        dropped, missing = self._stale(pages)
        for key in chain.from_iterable(dropped):
            del self._numbers[key]
        for id in missing:
            numbers = keys_in(pages[id])
            self._contents[id] = tuple(numbers)
            self._numbers.update(numbers)
        self.is_whole = True
        return self._numbers

    def items_in(
        self,
        pages: dict[int, bytes],
        items_in: Callable[[bytes], list[Any]],
        inside: Callable[[list[Any]], list[Any]] | None,
    ) -> tuple[list[Any], list[Any]]:
        """Return the items in these pages, and what `inside` finds in them."""
        if inside is not None and not is_same(inside(self._items), self._inside):
            self.pages, self._contents = {}, {}  # an earlier call has forced a change on a record
        dropped, missing = self._stale(pages)
        if dropped or missing:
            self._contents.update({id: tuple(items_in(pages[id])) for id in missing})
            self._items = [*chain.from_iterable(map(self._contents.__getitem__, pages))]
            self._inside = [] if inside is None else inside(self._items)
        self.is_whole = True
        return self._items, self._inside


class Cached(Protocol):
    """What is kept of one table. It is dropped unless it is whole."""

    is_whole: bool

    @property
    def page_count(self) -> int:
        """The number of pages that it counts for."""
        ...


class PageCache:
    """The decoded pages of one replica, of which the least recently used are dropped."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._tables: dict[Hashable, list[Cached]] = {}
        self._page_count = 0

    def take(self, key: Hashable) -> Cached | None:
        """Return what is kept of a table, which no other call gets until it is given back."""
        with self._lock:
            if not (spare := self._tables.get(key)):
                return None
            self._page_count -= (found := spare.pop()).page_count
            if not spare:
                del self._tables[key]
            return found

    def give_back(self, key: Hashable, decoded: Cached) -> None:
        """Keep the pages of a table for the next call."""
        with self._lock:
            spare = self._tables.pop(key, [])
            self._page_count += decoded.page_count
            while self._tables and self._page_count > OBJECT_CACHED_PAGES_MAX:
                oldest = self._tables.pop(next(iter(self._tables)))
                self._page_count -= sum(each.page_count for each in oldest)
            self._tables[key] = [*spare, decoded]
