# cython: auto_pickle=False
"""Buffers the writes of a table's items, so that a batch encodes each page and bucket only once.

A call checks and encodes its items, and returns them as `ItemWrites`. Its job adds those to the
table's buffer, in which later calls find them, and *flushes* the buffer into rows when the batch
ends. So the log holds the same kind of rows as if each call had written its own.

There is one rule: **only the job changes a buffer, and only between calls.** A call that is undone
or abandoned has therefore left no trace. One that needs whole pages, as a loop does, gets the
flushed rows in a view of its own. Items keep their numbers, so it can do that at any time.
"""

from __future__ import annotations

from ringleader.limits import OBJECT_PAGE_BYTES
from ringleader.services.objects.keys import KeyIndex
from ringleader.services.objects.pages import Edits, Pages, decode
from ringleader.services.objects.rows import HEAD, RowEdits, RowView
from ringleader.services.objects.values import encode


class TableBuffer:
    """The stored items of a dict or a set: those in its rows, and those that are buffered.

    Attributes:
        pages: the pages without the buffered items.
        index: the index with them.
        head: the next number, or None if the table has no rows.
        is_shared: whether the job has added writes. Until then, the buffer belongs to one call.
    """

    def __init__(self, rows: RowView, name: str, scheme: int) -> None:
        self.name, self._rows = name, rows
        self.pages, self.index = Pages(rows, name), KeyIndex(rows, name, scheme)
        head = rows.get((name, HEAD))
        self.head: int | None = None if head is None else decode(head)
        self.is_shared = False
        self._items: Edits = {}

    @property
    def is_usable(self) -> bool:
        """Whether the table may have buffered items, because its index finds each of them."""
        return self.pages.has_directory and self.index.is_usable and not self.index.duplicates

    def item(self, number: int) -> bytes:
        """Return the encoding of an item that exists."""
        data = self._items.get(number) or self.pages.item(number)
        if data is None:
            raise LookupError(f"the item {number} of {self.name} is missing")
        return data

    def add(self, writes: ItemWrites) -> None:
        """Buffer the writes of a call that has an effect."""
        self._items.update(writes.items)
        self.index.add(writes.added)
        for number, hash in writes.gone.items():
            self.index.remove(hash, number)
        self.head, self.is_shared = writes.head, True

    def flushed(self) -> RowEdits:
        """Return the rows that differ once they hold the buffered items. Nothing changes."""
        out: RowEdits = {(self.name, HEAD): encode(self.head)}
        self.pages.write(self._items, out)
        self.index.write(self.index.size, out)
        return {row: data for row, data in out.items() if data != self._rows.get(row)}


class ItemWrites:
    """What one call has changed in a table.

    Attributes:
        buffer: the one to which the writes belong.
        items: the encoded items by number, or None for those that go.
        added, gone: the hashes of the keys that come and go, by number.
        size: what the writes count for in a batch. Each item may make it log a page.
    """

    def __init__(
        self,
        buffer: TableBuffer,
        items: Edits,
        added: dict[int, int],
        gone: dict[int, int],
        head: int,
    ) -> None:
        self.buffer, self.items, self.added, self.gone, self.head = buffer, items, added, gone, head
        self.size = 0
        for data in items.values():
            self.size += OBJECT_PAGE_BYTES + (0 if data is None else len(data))
