# cython: auto_pickle=False
"""Hashes keys alike in every process, which Python's own `hash` does not, for stored indexes.

Equal keys must have equal hashes, so a hash depends on more than the stored bytes of its key. An
`IntEnum` is stored by name but equals its value, and a named tuple is stored by names but compared
in order. The *scheme* of an index stands for all such things, and an index with another scheme is
built again. Whatever `stable_hash` comes to use must also go into `scheme_of`.
"""

from __future__ import annotations

import contextlib
import dataclasses
import enum
import functools
import importlib
import ipaddress
import math
import struct
import zoneinfo
from collections.abc import Callable, Iterable
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from fractions import Fraction
from pathlib import Path, PurePath
from typing import Any, Final
from uuid import UUID

from ringleader.kernels import hashing
from ringleader.services.objects.records import Record, is_generated
from ringleader.services.objects.values import encode

#: These lowest bits of a hash do not choose its bucket. So consecutive integers share one.
LOW_BITS: Final = 4
_LOW: Final = 2**LOW_BITS - 1
_EPOCH: Final = datetime(1970, 1, 1)


class NoStableHash(Exception):
    """A key has an `__eq__` of its own, so nothing is known about the keys that equal it."""


_of_bytes: Final[Callable[[bytes], int]] = hashing.xxh3_64


def _of_int(number: int, is_checked: bool = False) -> int:
    if number.bit_length() >= 200 and not is_checked:
        return _of_number(number)
    number = int(number)  # an `IntFlag` would make a member of each result, and keep it
    high = number >> LOW_BITS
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
    return _of_int(span // timedelta(microseconds=1) << LOW_BITS)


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
    if _compares_all_fields(cls):
        fields = dataclasses.fields(cls)
        return _of_parts(sorted([stable_hash(getattr(key, field.name)) for field in fields]))
    raise NoStableHash


def _compares_all_fields(cls: Any) -> bool:
    if not (dataclasses.is_dataclass(cls) and is_generated(cls.__eq__)):
        return False
    return all(field.compare for field in dataclasses.fields(cls))


def scheme_of(shape: list[Any], classes: Iterable[tuple[Any, Record | None]]) -> int:
    """Return the scheme for keys of a type. It is 0 if their stored bytes decide their hashes.

    Args:
        classes: each use of a class within the type, with its description if it is a record.
    """
    traits = [found for cls, record in classes if (found := _traits(cls, record)) is not None]
    return _of_bytes(encode([shape, traits])) if traits else 0


def _traits(cls: Any, record: Record | None) -> Any:
    """Return what the hashes of a class's values depend on, apart from their bytes and shape."""
    if record is not None:
        names = [field.key for field in record.fields]
        return [names, cls.__eq__ is tuple.__eq__, _compares_all_fields(cls)]
    if issubclass(cls, enum.Enum):
        return [[name, *_traits_of_member(it)] for name, it in cls.__members__.items()]
    if cls is float:
        return "float"  # it rounds the integers that were stored before their type was widened
    if cls in (datetime, Any) or cls.__name__ == "AwareDatetime":
        return _zone_rules()
    return None


def _traits_of_member(member: enum.Enum) -> list[int | None]:
    # The name of a combination of flags depends on their bits.
    bits = stable_hash(member.value) if isinstance(member, enum.Flag) else None
    try:
        return [stable_hash(member), bits]
    except NoStableHash:
        return [None, bits]


@functools.cache
def _zone_rules() -> str:
    """Return the version of the time zone database, which says what a local time is in UTC."""
    for folder in zoneinfo.TZPATH:
        for name in ("tzdata.zi", "+VERSION"):
            with contextlib.suppress(OSError), Path(folder, name).open(encoding="latin-1") as file:
                return file.readline().removeprefix("# version").strip()
    with contextlib.suppress(ImportError):
        return str(importlib.import_module("tzdata").IANA_VERSION)
    return ""
