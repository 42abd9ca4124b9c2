# cython: auto_pickle=False
"""Finds the number of a key among the stored items of a dict or set, by a stored hash index.

The index grows and shrinks by linear hashing (Litwin, 1980), so a change of one key rewrites at
most a few buckets. `hashes.py` has the hash function.
"""

from __future__ import annotations

from typing import Any, Final

from ringleader.kernels import paging
from ringleader.limits import OBJECT_BUCKET_KEYS
from ringleader.services.objects.hashes import LOW_BITS, stable_hash
from ringleader.services.objects.pages import decode
from ringleader.services.objects.rows import HEAD, RowEdits, RowView
from ringleader.services.objects.values import encode

#: What is appended to a table's name for the rows of its index.
INDEX: Final = "#"
#: The bits of a hash that an index keeps.
_HASH: Final = 2**32 - 1


def hash_of(key: Any) -> int:
    """Return the hash under which an index has a key, or raise `NoStableHash`."""
    return stable_hash(key) & _HASH


def hashes_of(keys: dict[int, Any]) -> dict[int, int]:
    """Do the same for some keys by number."""
    return {number: hash_of(key) for number, key in keys.items()}


class KeyIndex:
    """The index of one table. It can be changed, but only `write` says how its rows change.

    Args:
        scheme: stands for all that the hashes depend on. An index with another one is not valid.

    Attributes:
        size: the number of items.
        duplicates: how many of them have the same key as a later one.
        is_stored: whether the rows have an index for this type, or say that there can be none.
        is_usable: whether `candidates` may be asked.
    """

    def __init__(self, rows: RowView, name: str, scheme: int) -> None:
        self._rows, self._name, self._scheme = rows, name + INDEX, scheme
        head = rows.get((self._name, HEAD))
        size, count, stored_scheme = (0, 0, None) if head is None else decode(head)
        self.duplicates: int = 0
        if type(stored_scheme) is list:
            stored_scheme, self.duplicates = stored_scheme
        self.size: int = size
        self._count: int = count
        self._stored_count: int = self._count
        self.is_stored: bool = stored_scheme == scheme
        self.is_usable = self.is_stored and self._count > 0
        #: The hashes and the numbers in each bucket that has been opened for a change.
        self._buckets: dict[int, list[list[int]]] = {}
        self._changed: set[int] = set()

    def _address(self, hash: int) -> int:
        mask = 0
        while mask < self._count - 1:
            mask = 2 * mask + 1
        address = hash >> LOW_BITS & mask
        return address if address < self._count else address & mask >> 1

    def _bucket(self, address: int) -> list[list[int]]:
        if (bucket := self._buckets.get(address)) is None:
            data = self._rows.get((self._name, address))
            bucket = self._buckets[address] = [[], []] if data is None else decode(data)
        return bucket

    def candidates(self, hash: int) -> list[int]:
        """Return the numbers of the items whose keys have this hash."""
        address = self._address(hash)
        if (bucket := self._buckets.get(address)) is None:
            data = self._rows.get((self._name, address))
            return [] if data is None else paging.numbers_in(data, hash)
        hashes, numbers = bucket
        return [numbers[at] for at in range(len(hashes)) if hashes[at] == hash]

    def reset(self, size: int | None) -> None:
        """Become empty with room for some keys, or with None say that there can be no index."""
        self._count = 0 if size is None else size // OBJECT_BUCKET_KEYS + 1
        self._changed = {*range(max(self._count, self._stored_count))}
        self._buckets = {address: [[], []] for address in self._changed}
        self.size, self.is_usable = 0, size is not None

    def add(self, hashes: dict[int, int]) -> None:
        """Add the hashes of some items' keys, by number."""
        self.size += len(hashes)
        while self.size > self._count * OBJECT_BUCKET_KEYS:
            self._buckets[self._count] = [[], []]  # an unfinished indexing may have left a row
            self._changed.add(self._count)
            self._count += 1
            self._spread(self._count - 1 - (1 << (self._count - 1).bit_length()) // 2)
        for number, hash in hashes.items():
            self._put(hash, number)

    def remove(self, hash: int, number: int) -> None:
        """Remove the hash of an item's key."""
        address = self._address(hash)
        hashes, numbers = self._bucket(address)
        at = numbers.index(number)
        del hashes[at], numbers[at]
        self._changed.add(address)
        self.size -= 1
        while self._count > 1 and 4 * self.size < self._count * OBJECT_BUCKET_KEYS:
            self._count -= 1
            self._spread(self._count)

    def _put(self, hash: int, number: int) -> None:
        address = self._address(hash)
        hashes, numbers = self._bucket(address)
        hashes.append(hash)
        numbers.append(number)
        self._changed.add(address)

    def _spread(self, address: int) -> None:
        """Put the keys of a bucket where they belong, after the number of buckets has changed."""
        hashes, numbers = self._bucket(address)
        self._buckets[address] = [[], []]
        self._changed.add(address)
        for hash, number in zip(hashes, numbers, strict=True):
            self._put(hash, number)

    def write(self, size: int, out: RowEdits) -> None:
        """Add the rows that have changed, for a table that now has this many keys."""
        for address in sorted(self._changed):
            bucket = self._buckets[address]
            out[self._name, address] = encode(bucket) if bucket[0] else None
        scheme = [self._scheme, self.duplicates] if self.duplicates else self._scheme
        out[self._name, HEAD] = encode((size, self._count, scheme))

    def all_rows(self) -> list[tuple[str, int]]:
        """Return all rows that the stored index may have."""
        return [(self._name, id) for id in range(HEAD, self._stored_count)]
