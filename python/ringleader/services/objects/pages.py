"""Stores the items of a large field in pages, so that a change rewrites only a few of them.

Each item has a number, and the numbers give the order of the items. A page holds consecutive items
with their numbers. Its id is no higher than its first number, and above all numbers before it.
"""

from __future__ import annotations

from bisect import bisect_right, insort
from collections.abc import Iterator, Mapping
from typing import Any, Final, TypeAlias

import msgspec
from msgspec import Raw

from ringleader.limits import OBJECT_PAGE_BYTES, OBJECT_PAGE_ITEMS
from ringleader.services.objects.values import encode

#: The new encodings of items or of pages, by number or id. None stands for a deletion.
Edits: TypeAlias = dict[int, bytes | None]

decode: Final = msgspec.msgpack.Decoder().decode
_split: Final = msgspec.msgpack.Decoder(tuple[list[int], list[Raw]]).decode


class Pages:
    """The pages of one field.

    Attributes:
        data: the bytes of each page, by id.
    """

    __slots__ = ("_ids", "_opened", "data")

    def __init__(self, data: dict[int, bytes]) -> None:
        self.data = data
        self._ids = sorted(data)
        #: The id and the items of the page that was used last.
        self._opened: tuple[int, dict[int, Raw]] = -1, {}

    def __iter__(self) -> Iterator[tuple[list[int], list[Any]]]:
        """Yield the numbers and the plain items of each page, in order."""
        for id in self._ids:
            yield decode(self.data[id])

    def _items(self, id: int) -> dict[int, Raw]:
        if self._opened[0] != id:
            data = self.data.get(id)
            self._opened = id, {} if data is None else dict(zip(*_split(data), strict=True))
        return self._opened[1]

    def item(self, number: int) -> Raw:
        """Return the encoding of an item."""
        return self._items(self._ids[bisect_right(self._ids, number) - 1])[number]

    def edited(self, edits: Mapping[int, bytes | None]) -> Edits:
        """Return the pages that differ after these edits of items. Nothing is changed.

        A new item must have a higher number than all others.
        """
        ids, numbers = self._ids, sorted(edits)
        changed: dict[int, dict[int, Raw]] = {}
        for number in numbers:
            at = bisect_right(ids, number)
            id = ids[at - 1] if at else numbers[0]
            if (items := changed.get(id)) is None:
                items = changed[id] = self._items(id).copy()
            if (data := edits[number]) is None:
                items.pop(number, None)
            else:
                items[number] = Raw(data)
        pages: Edits = {}
        for id, items in changed.items():
            pages[id] = None
            if items:
                pages.update(paginate(id, items))
        return {id: data for id, data in pages.items() if data != self.data.get(id)}

    def edits_in(self, pages: Edits) -> Edits:
        """Return the edits of items that lead to these pages, by rising number."""
        old: dict[int, Raw] = {}
        new: dict[int, Raw] = {}
        for id, data in pages.items():
            old.update(self._items(id))
            if data is not None:
                new.update(zip(*_split(data), strict=True))
        edits: Edits = dict.fromkeys(old.keys() - new.keys())
        edits.update({at: bytes(item) for at, item in new.items() if item != old.get(at)})
        return dict(sorted(edits.items()))

    def store(self, pages: Edits) -> None:
        """Replace, add and delete pages."""
        self._opened = -1, {}
        for id, data in pages.items():
            if data is not None:
                if id not in self.data:
                    insort(self._ids, id)
                self.data[id] = data
            elif self.data.pop(id, None) is not None:
                del self._ids[bisect_right(self._ids, id) - 1]


def paginate(id: int, items: dict[int, Raw]) -> dict[int, bytes]:
    """Fill pages with items in their order. The first page has this id."""
    numbers, raws = [*items], [*items.values()]
    if len(raws) <= OBJECT_PAGE_ITEMS and sum(map(len, raws)) <= OBJECT_PAGE_BYTES:
        return {id: encode((numbers, raws))}
    pages = {}
    first = size = 0
    for at, raw in enumerate(raws):
        size += len(raw)
        if at > first and (size > OBJECT_PAGE_BYTES or at - first == OBJECT_PAGE_ITEMS):
            pages[id] = encode((numbers[first:at], raws[first:at]))
            id, first, size = numbers[at], at, len(raw)
    pages[id] = encode((numbers[first:], raws[first:]))
    return pages
