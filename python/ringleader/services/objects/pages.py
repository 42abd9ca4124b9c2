# cython: auto_pickle=False
"""Stores the items of a container in pages, so that a call reads and writes only a few of them.

Each item has a number, and the numbers give the order of the items. A page holds consecutive items
with their numbers. Its id is no higher than its first number, and above all numbers before it.

A *directory* lists the ids of the pages in blocks, so that a page is found with two further rows.
Without one, the ids are collected from all rows of the object.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from itertools import repeat
from typing import Any, Final, TypeAlias

import msgspec
from msgspec import Raw

from ringleader.kernels import paging
from ringleader.limits import OBJECT_BLOCK_BITS, OBJECT_PAGE_BYTES, OBJECT_PAGE_ITEMS
from ringleader.services.objects.rows import HEAD, RowEdits, RowView
from ringleader.services.objects.values import encode

#: The new encodings of items or of pages, by number or id. None stands for a deletion.
Edits: TypeAlias = dict[int, bytes | None]

#: What is appended to a table's name for the rows of its directory.
DIRECTORY: Final = "/"
#: Without a directory, all ids are in one block, which has this number.
_ONLY_BLOCK: Final = -(2**63)
#: Up to this many items are replaced one by one in the bytes of their page.
_FEW: Final = 8

decode: Final = msgspec.msgpack.Decoder().decode
split: Final = msgspec.msgpack.Decoder(tuple[list[int], list[Raw]]).decode


def row_of(id: int) -> int:
    """Return the row of a page or a block. The negative ones leave room for the head."""
    return id if id >= 0 else id - 1


def items_in(page: bytes) -> dict[int, Raw]:
    """Return the encodings of a page's items, by number."""
    numbers, raws = split(page)
    return dict(zip(numbers, raws, strict=True))


class Pages:
    """The stored pages of one table. They stay as they are, whatever `write` returns.

    Attributes:
        has_directory: whether the rows have one.
    """

    def __init__(self, rows: RowView, name: str) -> None:
        self._rows, self._name = rows, name
        root = rows.get((name + DIRECTORY, HEAD))
        self.has_directory = root is not None
        self._root: list[int] = [_ONLY_BLOCK] if root is None else decode(root)
        self._blocks: dict[int, list[int]] = {}
        self._all: dict[int, bytes] | None = None
        #: The number and the encoding of the item that was used last.
        self._last: tuple[int | None, bytes | None] = None, None

    def _block(self, number: int) -> list[int]:
        if (ids := self._blocks.get(number)) is None:
            if self.has_directory:
                data = self._rows.get((self._name + DIRECTORY, row_of(number)))
                ids = [] if data is None else decode(data)
            else:
                ids = [*self.all_data()]
            self._blocks[number] = ids
        return ids

    def ids(self, start: int | None = None, *, backwards: bool = False) -> Iterator[int]:
        """Yield the ids of the pages in order, from the one that would hold the number `start`."""
        root = self._root
        if start is not None and (first := self.find(start)) is not None:
            at = bisect_right(root, first >> OBJECT_BLOCK_BITS) - 1
            ids = self._block(root[at])
            position = bisect_right(ids, first) - 1
            yield from ids[position::-1] if backwards else ids[position:]
            root = root[:at] if backwards else root[at + 1 :]
        for number in reversed(root) if backwards else root:
            yield from reversed(self._block(number)) if backwards else self._block(number)

    def find(self, number: int) -> int | None:
        """Return the id of the page that would hold an item, or None if it comes before all."""
        at = bisect_right(self._root, number >> OBJECT_BLOCK_BITS)
        for block in range(at - 1, max(at - 3, -1), -1):
            ids = self._block(self._root[block])
            if position := bisect_right(ids, number):
                return ids[position - 1]
        return None

    def data(self, id: int) -> bytes:
        """Return the bytes of a page."""
        data = self._rows.get((self._name, row_of(id)))
        if data is None:
            raise LookupError(f"the page {id} of {self._name} is missing")
        return data

    def all_data(self) -> dict[int, bytes]:
        """Return the bytes of all pages by id, in order. The caller must not change the result."""
        if self._all is not None:
            return self._all
        if self.has_directory:
            ids = [id for number in self._root for id in self._block(number)]
            rows = ids if not ids or ids[0] >= 0 else map(row_of, ids)
            found = self._rows.get_all([*zip(repeat(self._name), rows)])
            if not all(found):
                found = [self.data(id) for id in ids]
            self._all = dict(zip(ids, found, strict=True))
        else:
            name, merged = self._name, self._rows.merged().items()
            pages = [(id + (id < 0), it) for (own, id), it in merged if own == name and id != HEAD]
            self._all = dict(sorted(page for page in pages if page[1] is not None))  # type: ignore[misc]
        return self._all

    def all_rows(self) -> list[tuple[str, int]]:
        """Return the rows of all pages in order, and then those of the directory."""
        blocks = [HEAD, *map(row_of, self._root)] if self.has_directory else []
        rows = [(self._name, row_of(id)) for id in self.ids()]
        return rows + [(self._name + DIRECTORY, id) for id in blocks]

    def item(self, number: int) -> bytes | None:
        """Return the encoding of an item, or None if there is none with this number."""
        known, data = self._last
        if known != number:
            id = self.find(number)
            data = None if id is None else paging.item_in(self.data(id), number)
            self._last = number, data
        return data

    def all_items(self) -> Iterator[tuple[int, Raw]]:
        """Yield the number and the encoding of each item."""
        for id in self.ids():
            yield from zip(*split(self.data(id)), strict=True)

    def write(self, edits: Edits, out: RowEdits) -> bool:
        """Add the rows that differ after these edits of items, and return if a directory is."""
        pages: Edits = {}
        for id, numbers in self._by_page(edits).items():
            page = None if self.find(id) is None else self.data(id)
            if self.has_directory and (replaced := _replaced(page, numbers, edits)) is not None:
                out[self._name, row_of(id)] = replaced
            else:
                pages[id] = None
                pages.update(_edited(id, page, numbers, edits))
        for id, data in pages.items():
            out[self._name, row_of(id)] = data
        if self.has_directory:
            self._list(pages, self._root, out)
        else:
            pages = {**dict.fromkeys(self.ids(), b""), **pages}
            is_small = not self._rows.is_large and self._name[0] != "@"  # a field gets one later
            if is_small and sum(data is not None for data in pages.values()) < 2:
                return False
            self._list(pages, [], out)
        return True

    def _by_page(self, edits: Edits) -> dict[int, list[int]]:
        """Return the numbers of some edits in order, by the id of the page that gets them."""
        found: dict[int, list[int]] = {}
        order = sorted(edits)
        first: int | None = None
        last = self.find(order[-1]) if order else None
        for number in order:
            id = last if last is None or number >= last else self.find(number)
            if id is None:  # a page before all others leaves room for further items at its front
                if first is None:
                    is_empty = next(self.ids(), None) is None
                    first = number - (0 if is_empty else number % OBJECT_PAGE_ITEMS)
                id = first
            found.setdefault(id, []).append(number)
        return found

    def _list(self, pages: Edits, root: list[int], out: RowEdits) -> None:
        """Add the rows of the directory that change if these pages come and go."""
        name = self._name + DIRECTORY
        blocks: dict[int, set[int]] = {}
        for id, data in pages.items():
            if root and (data is None) == (self._rows.get((self._name, row_of(id))) is None):
                continue
            if (number := id >> OBJECT_BLOCK_BITS) not in blocks:
                blocks[number] = {*self._block(number)} if root else set()
            (blocks[number].discard if data is None else blocks[number].add)(id)
        for number, ids in blocks.items():
            out[name, row_of(number)] = encode(sorted(ids)) if ids else None
        if not root or any(bool(ids) != bool(self._block(it)) for it, ids in blocks.items()):
            kept = {*root, *blocks}.difference(it for it, ids in blocks.items() if not ids)
            out[name, HEAD] = encode(sorted(kept))


def _replaced(page: bytes | None, edited: list[int], edits: Edits) -> bytes | None:
    """Return a page after the usual edits, which replace a few items and fit. Else return None."""
    if len(edited) > _FEW:
        return None
    for number in edited:
        if page is None or (data := edits[number]) is None:
            return None
        page = paging.with_item(page, number, data)
    return page if page is not None and len(page) <= OBJECT_PAGE_BYTES else None


def _edited(id: int, page: bytes | None, edited: list[int], edits: Edits) -> dict[int, bytes]:
    """Return the pages that take the place of one, or of none, after any edits of its items."""
    numbers, raws = ([], []) if page is None else split(page)
    for number in edited:
        at, data = bisect_left(numbers, number), edits[number]
        if at < len(numbers) and numbers[at] == number:
            del numbers[at], raws[at]
        if data is not None:
            numbers.insert(at, number)
            raws.insert(at, Raw(data))
    return _pages_of(id, numbers, raws) if numbers else {}


def page_of(numbers: list[int], raws: list[Any]) -> bytes | None:
    """Return the page with some encoded items, or None if they need none or several."""
    if not 0 < len(raws) <= OBJECT_PAGE_ITEMS:
        return None
    data = encode((numbers, raws))
    fits = len(data) <= OBJECT_PAGE_BYTES or sum(map(len, raws)) <= OBJECT_PAGE_BYTES
    return data if fits or len(raws) == 1 else None


def paginate(id: int, items: dict[int, Any]) -> dict[int, bytes]:
    """Fill pages with encoded items in their order. The first page has this id."""
    return _pages_of(id, [*items], [*items.values()])


def _pages_of(id: int, numbers: list[int], raws: list[Any]) -> dict[int, bytes]:
    if (data := page_of(numbers, raws)) is not None:
        return {id: data}
    pages = {}
    first = size = 0
    for at, raw in enumerate(raws):
        size += len(raw)
        if at > first and (size > OBJECT_PAGE_BYTES or at - first == OBJECT_PAGE_ITEMS):
            pages[id] = encode((numbers[first:at], raws[first:at]))
            id, first, size = numbers[at], at, len(raw)
    pages[id] = encode((numbers[first:], raws[first:]))
    return pages
