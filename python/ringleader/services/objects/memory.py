"""Measures the memory that decoded values take, for the limit of the cache."""

from __future__ import annotations

import gc
from collections.abc import Iterable
from enum import Enum
from sys import getrefcount
from types import FunctionType, MethodType, ModuleType
from typing import Any, Final

from ringleader.services.objects.layouts import is_ring

#: A value with this many references belongs to the program, as None and the names of fields do.
_SHARED_REFERENCES: Final = 16
#: What `__sizeof__` leaves out: the allocator's rounding, and the header of a container.
_PADDING_BYTES: Final = 8
_HEADER_BYTES: Final = 24
#: A number or a text of up to this size is quicker to count twice than to remember.
_SHORT_BYTES: Final = 96

_LEAF, _CONTAINER, _DICT, _RING, _PROGRAM = 1, 2, 3, 4, 5


#: How the values of each class are measured. `_kind_of` adds the other classes.
_KINDS: Final = dict.fromkeys([int, float, str, bytes], _LEAF)


def _kind_of(cls: Any) -> int:
    if issubclass(cls, (type, Enum, FunctionType, MethodType, ModuleType)):
        kind = _PROGRAM
    elif issubclass(cls, dict):
        kind = _DICT
    else:
        kind = _RING if is_ring(cls) else _CONTAINER
    return _KINDS.setdefault(cls, kind)


def memory_of(values: list[Any], excluded: Iterable[int] = ()) -> int:
    """Return the bytes of some values and of all within them, except for those with some ids."""
    total, seen = 0, {*excluded}
    while values:
        containers = []
        keys: list[Any] = []
        for value in values:
            if getrefcount(value) >= _SHARED_REFERENCES:
                continue
            kind = _KINDS.get(type(value)) or _kind_of(type(value))
            if kind == _PROGRAM:
                continue
            size = value.__sizeof__()
            if kind != _LEAF or size > _SHORT_BYTES:
                if (own := id(value)) in seen:
                    continue
                seen.add(own)
            total += size + _PADDING_BYTES
            if kind == _LEAF:
                continue
            total += _HEADER_BYTES
            containers.append(value)
            if kind == _DICT:
                # The garbage collector does not list keys that are text.
                keys += [key for key in value if type(key) is str]
            elif kind == _RING:
                total += value.nbytes
        values = gc.get_referents(*containers) + keys
    return total
