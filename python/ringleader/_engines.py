"""What `ringleader.spark` and `ringleader.dask` share: checks, and the lookup that workers run."""

from __future__ import annotations

from collections.abc import Hashable, Iterable
from copy import deepcopy
from typing import Any

import numpy as np
from numpy.typing import NDArray

from ringleader import containers, limits
from ringleader.errors import (
    ColumnNotFound,
    KeyTypeError,
    LimitError,
    SettingError,
    SettingTypeError,
)
from ringleader.placement import Locator


class Owners:
    """Looks up batches of the column `key`, in the ring as it is now.

    Engines compute later, and may repeat a task. A ring that changed meanwhile would give one key
    two owners.
    """

    def __init__(self, ring: Locator, key: Hashable, has_ints: bool) -> None:
        # Asked of the class: the object would list all its nodes, however many.
        if not all(hasattr(type(ring), name) for name in ("lookup", "names", "__len__")):
            raise SettingTypeError(
                f"ring must be a locator such as HashRing, not {type(ring).__name__}"
            )
        if len(ring) > limits.CATEGORIES_MAX:
            raise LimitError(f"ring has {len(ring):,} nodes; at most {limits.CATEGORIES_MAX:,} fit")
        self.ring = deepcopy(ring)
        self.key = key
        # EmptyRingError and IntKeyWarning belong here, not in the log of a worker.
        self.ring.lookup([0 if has_ints else ""])

    def positions(self, keys: Any) -> NDArray[np.int32]:
        """The position of each key's owner. Signed, as Spark has no other integers."""
        try:
            return self.ring.lookup(keys).view(np.int32)
        except KeyTypeError as error:
            # A position in some batch would not help to find the row.
            if containers.nulls(keys).any():
                raise KeyTypeError(
                    f"column {self.key!r} has nulls; drop or fill them first"
                ) from None
            if getattr(getattr(keys, "dtype", None), "kind", None) == "f":
                raise wrong_type(self.key, keys.dtype, has_floats=True) from None
            raise KeyTypeError(f"column {self.key!r}: {error}") from None


def wrong_type(key: Hashable, kind: object, has_floats: bool = False) -> KeyTypeError:
    advice = (
        'if nulls have turned integers into floats, read them as "Int64": floats round large ones'
        if has_floats
        else "cast it to the type that your other programs look up"
    )
    return KeyTypeError(f"column {key!r} is {kind}, but keys are integers, text or bytes; {advice}")


def check_key(key: Hashable, count: int, columns: Iterable[Hashable]) -> None:
    """`count` of the `columns` have the name `key`."""
    if count == 0:
        raise ColumnNotFound(f"there is no column {key!r}, only {list(columns)}")
    if count > 1:
        raise ColumnNotFound(f"{count} columns have the name {key!r}; rename all but one")


def check_name(argument: str, name: object) -> None:
    if not isinstance(name, str):
        raise SettingTypeError(f"{argument} must be a column's name, not {type(name).__name__}")


def check_new(column: str, exists: bool) -> None:
    if exists:
        raise SettingError(f"column {column!r} exists; drop it, or pass another name as column=")
