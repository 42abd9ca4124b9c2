"""Finds the number of a key among the stored items of a dict or set, by a stored hash index.

The index grows and shrinks by linear hashing (Litwin, 1980), so a change of one key rewrites at
most a few buckets. Python's own `hash` differs between processes, so `stable_hash` replaces it.
"""

from __future__ import annotations

import dataclasses
import enum
import ipaddress
import math
import struct
from collections.abc import Callable, Iterable, Mapping
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from fractions import Fraction
from pathlib import PurePath
from typing import Any, Final
from uuid import UUID

from ringleader.kernels import hashing
from ringleader.limits import OBJECT_BUCKET_KEYS
from ringleader.services.objects.pages import decode
from ringleader.services.objects.records import is_generated
from ringleader.services.objects.rows import HEAD, RowEdits, RowView
from ringleader.services.objects.values import encode

#: What is appended to a table's name for the rows of its index.
INDEX: Final = "#"
#: These lowest bits of a hash do not choose its bucket. So consecutive integers share one.
_LOW_BITS: Final = 4
_LOW: Final = 2**_LOW_BITS - 1
#: The bits of a hash that an index keeps.
_HASH: Final = 2**32 - 1
_EPOCH: Final = datetime(1970, 1, 1)


class NoStableHash(Exception):
    """A key has an `__eq__` of its own, so nothing is known about the keys that equal it."""


_of_bytes: Final[Callable[[bytes], int]] = hashing.xxh3_64


def _of_int(number: int, is_checked: bool = False) -> int:
    if number.bit_length() >= 200 and not is_checked:
        return _of_number(number)
    high = number >> _LOW_BITS
    return _of_bytes(high.to_bytes(high.bit_length() // 8 + 1, signed=True)) & ~_LOW | number & _LOW


def _of_number(number: Any) -> int:
    """Hash a whole number like an int, and any other by its nearest float."""
    if number.imag:
        return _of_parts(map(_of_number, (number.real, number.imag)))
    try:
        rounded = float(number.real)
    except OverflowError:
        rounded = math.inf if number.real > 0 else -math.inf
    if abs(rounded) >= 2**200 or not rounded.is_integer():
        return _of_bytes(struct.pack("<d", rounded))
    return _of_int(int(number.real), True)


def _of_parts(hashes: Iterable[int]) -> int:
    return _of_bytes(b"".join([each.to_bytes(8, "little") for each in hashes]))


def _of_span(span: timedelta) -> int:
    return _of_int(span // timedelta(microseconds=1) << _LOW_BITS)


def _of_datetime(value: datetime) -> int:
    is_aware = (value := value.replace(fold=0)).utcoffset() is not None
    return _of_span(value - _EPOCH.replace(tzinfo=UTC if is_aware else None))


def _of_time(value: time) -> int:
    naive = datetime.combine(_EPOCH, value, None)
    return _of_span(naive - _EPOCH - (value.utcoffset() or timedelta()))


def _of_text(text: str) -> int:
    return _of_bytes(str.encode(text, errors="surrogatepass"))


#: The hash function for the values of each class, by the `__eq__` that the class has or inherits.
_BY_EQUALITY: Final[dict[Any, Callable[[Any], int]]] = {
    str.__eq__: _of_text,
    int.__eq__: _of_int,
    bytes.__eq__: lambda data: _of_bytes(bytes(data)),
    **{kind.__eq__: _of_number for kind in (float, complex, Decimal, Fraction)},
    tuple.__eq__: lambda items: _of_parts(map(stable_hash, items)),
    frozenset.__eq__: lambda items: _of_parts(sorted(map(stable_hash, items))),
    UUID.__eq__: lambda value: _of_bytes(value.bytes),
    date.__eq__: lambda day: _of_int(day.toordinal()),
    datetime.__eq__: _of_datetime,
    time.__eq__: _of_time,
    timedelta.__eq__: _of_span,
    PurePath.__eq__: lambda path: _of_text(path.as_posix().lower()),
    **{
        getattr(ipaddress, f"IPv{version}{kind}").__eq__: lambda value: _of_text(value.exploded)
        for version in (4, 6)
        for kind in ("Network", "Interface")
    },
    ipaddress.IPv4Address.__eq__: lambda address: _of_int(int(address)),
    ipaddress.IPv6Address.__eq__: lambda address: _of_bytes(address.packed),
}


def stable_hash(key: Any) -> int:
    """Return 64 bits that are the same for equal keys, in every process.

    Raises:
        NoStableHash: that cannot be promised for this key.
    """
    cls: Any = type(key)
    if (function := _BY_EQUALITY.get(cls.__eq__)) is not None:
        return function(key)
    if key is None or cls.__eq__ is object.__eq__:
        return _of_text(key._name_ or "") if isinstance(key, enum.Enum) else 0
    if cls.__module__ == "numpy" and getattr(key, "shape", None) == ():
        return stable_hash(key.item())
    if dataclasses.is_dataclass(cls) and is_generated(cls.__eq__):
        fields = dataclasses.fields(cls)
        if all(field.compare for field in fields):  # their names and their order may change
            return _of_parts(sorted(stable_hash(getattr(key, field.name)) for field in fields))
    raise NoStableHash


class KeyIndex:
    """The index of one table. It can be changed, but only `write` says how its rows change.

    Args:
        scheme: stands for the type of the keys. An index with another one is not valid.

    Attributes:
        size: the number of keys.
        is_stored: whether the rows have an index for this type, or say that there can be none.
        is_usable: whether `candidates` may be asked.
    """

    def __init__(self, rows: RowView, name: str, scheme: int) -> None:
        self._rows, self._name, self._scheme = rows, name + INDEX, scheme
        head = rows.get((self._name, HEAD))
        size, count, stored_scheme = (0, 0, None) if head is None else decode(head)
        self.size: int = size
        self._count: int = count
        self._stored_count: int = self._count
        self.is_stored: bool = stored_scheme == scheme
        self.is_usable = self.is_stored and self._count > 0
        #: The hashes and the numbers in each bucket that has been read.
        self._buckets: dict[int, list[list[int]]] = {}
        self._changed: set[int] = set()

    def _addresses(self, hashes: list[int]) -> list[int]:
        count, mask = self._count, (1 << (self._count - 1).bit_length()) - 1
        return [
            it if (it := each >> _LOW_BITS & mask) < count else it & mask >> 1 for each in hashes
        ]

    def _bucket(self, address: int) -> list[list[int]]:
        if (bucket := self._buckets.get(address)) is None:
            data = self._rows.get((self._name, address))
            bucket = self._buckets[address] = [[], []] if data is None else decode(data)
        return bucket

    def candidates(self, key: Any) -> list[int]:
        """Return the numbers of the items whose keys may equal this one."""
        hash = stable_hash(key) & _HASH
        hashes, numbers = self._bucket(*self._addresses([hash]))
        if (count := hashes.count(hash)) < 2:
            return [numbers[hashes.index(hash)]] if count else []
        return [number for each, number in zip(hashes, numbers, strict=True) if each == hash]

    def reset(self, size: int | None) -> None:
        """Become empty with room for some keys, or with None say that there can be no index."""
        self._count = 0 if size is None else size // OBJECT_BUCKET_KEYS + 1
        self._changed = {*range(max(self._count, self._stored_count))}
        self._buckets = {address: [[], []] for address in self._changed}
        self.size, self.is_usable = 0, size is not None

    def add(self, keys: Mapping[int, Any]) -> None:
        """Add the keys of some items, by number."""
        self.size += len(keys)
        while self.size > self._count * OBJECT_BUCKET_KEYS:
            self._buckets[self._count] = [[], []]  # an unfinished indexing may have left a row
            self._changed.add(self._count)
            self._count += 1
            self._spread(self._count - 1 - (1 << (self._count - 1).bit_length()) // 2)
        self._put([stable_hash(key) & _HASH for key in keys.values()], keys)

    def remove(self, key: Any, number: int) -> None:
        """Remove the key of an item."""
        [address] = self._addresses([stable_hash(key) & _HASH])
        hashes, numbers = self._bucket(address)
        del hashes[at := numbers.index(number)], numbers[at]
        self._changed.add(address)
        self.size -= 1
        while self._count > 1 and 4 * self.size < self._count * OBJECT_BUCKET_KEYS:
            self._count -= 1
            self._spread(self._count)

    def _put(self, hashes: list[int], numbers: Iterable[int]) -> None:
        addresses = self._addresses(hashes)
        buckets = {address: self._bucket(address) for address in {*addresses}}
        self._changed.update(buckets)
        for address, hash, number in zip(addresses, hashes, numbers, strict=True):
            bucket = buckets[address]
            bucket[0].append(hash)
            bucket[1].append(number)

    def _spread(self, address: int) -> None:
        """Put the keys of a bucket where they belong, after the number of buckets has changed."""
        hashes, numbers = self._bucket(address)
        self._buckets[address] = [[], []]
        self._changed.add(address)
        self._put(hashes, numbers)

    def write(self, size: int, out: RowEdits) -> None:
        """Add the rows that have changed, for a table that now has this many keys."""
        for address in sorted(self._changed):
            bucket = self._buckets[address]
            out[self._name, address] = encode(bucket) if bucket[0] else None
        out[self._name, HEAD] = encode((size, self._count, self._scheme))

    def all_rows(self) -> list[tuple[str, int]]:
        """Return all rows that the stored index may have."""
        return [(self._name, id) for id in range(HEAD, self._stored_count)]
