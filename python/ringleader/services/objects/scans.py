"""Iterates over a large dict or set of immutable items at the speed of a list."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator
from functools import reduce
from operator import iconcat, itemgetter
from typing import Any, Final, TypeAlias

#: The numbers, the keys and the values of the items in one page.
Columns: TypeAlias = tuple[Any, Any, Any]
NUMBERS: Final = 0
KEYS: Final = 1
VALUES: Final = 2


class Scan:
    """The stored items of a table, in lists that belong to one call.

    Python's own iterators run over those lists, so the table must report each change.
    """

    __slots__ = ("_columns", "_pages")

    def __init__(self, pages: list[Columns]) -> None:
        self._pages = pages
        self._columns: dict[int, list[Any]] = {}

    def column(self, which: int) -> list[Any]:
        """Return the numbers, the keys or the values of all items."""
        if (column := self._columns.get(which)) is None:
            column = reduce(iconcat, map(itemgetter(which), self._pages), list[Any]())
            self._columns[which] = column
        return column

    def iterate(self, which: int, start: int) -> Iterator[Any]:
        """Return an iterator over a column, from a position on."""
        iterator: Any = iter(self.column(which))
        iterator.__setstate__(start)  # `islice` would cost as much as the iteration
        return iterator  # type: ignore[no-any-return]

    def put(self, number: int, value: Any) -> None:
        """Replace the value of an item, if that is a stored one."""
        numbers = self.column(NUMBERS)
        if (at := bisect_left(numbers, number)) < len(numbers) and numbers[at] == number:
            self.column(VALUES)[at] = value

    def end(self) -> None:
        """End all iterators, because a key has come or gone."""
        for column in self._columns.values():
            column.clear()
