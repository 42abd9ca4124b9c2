"""From positions to what programs use: rows without a key, columns of names, and batches."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Literal, TypeAlias, get_args

import numpy as np
from numpy.typing import NDArray

from ringleader import containers, limits
from ringleader.errors import KeyTypeError, SettingError
from ringleader.keys import Column, KeyColumn, as_column, as_rows, check_out

#: The position of no node.
NO_NODE = 2**32 - 1

Nulls: TypeAlias = Literal["refuse", "skip", "keep"]
Library: TypeAlias = Literal["arrow", "pandas", "polars", "numpy"]
Positions: TypeAlias = NDArray[np.uint32]
Lookup: TypeAlias = Callable[[KeyColumn], Positions]

_WORDS = {"nulls": get_args(Nulls), "to": get_args(Library)}


def _check(name: str, word: object) -> None:
    if not isinstance(word, str) or word not in _WORDS[name]:
        raise SettingError(f"{name}={word!r} is not one of {', '.join(map(repr, _WORDS[name]))}")


def _of_every_row(lookup: Lookup, keys: KeyColumn, nulls: Nulls) -> Positions:
    """Look keys up. Unless nulls are refused, they get `NO_NODE`."""
    _check("nulls", nulls)
    if nulls == "refuse":
        return lookup(keys)
    keys = as_rows(keys)
    missing = containers.nulls(keys)
    if not missing.any():
        return lookup(keys)
    if missing.all():
        return np.full((len(missing), *lookup([]).shape[1:]), NO_NODE, np.uint32)
    if getattr(getattr(keys, "dtype", None), "kind", None) == "f":
        raise KeyTypeError(
            "floats are not keys; if gaps have turned integers into floats, read or convert them "
            'as a type with nulls, such as "Int64" in pandas'
        )
    # The first key stands in for the nulls, so that errors name the caller's rows.
    rows, first = np.arange(len(missing)), int(missing.argmin())
    rows[missing] = first
    as_column(containers.part(keys, first, first + 1), first).tolist()
    positions = lookup(containers.take(keys, rows))
    positions[missing] = NO_NODE
    return positions


def with_nulls(lookup: Lookup, keys: KeyColumn, nulls: Nulls, out: Positions | None) -> Positions:
    """See `Located.lookup`."""
    positions = _of_every_row(lookup, keys, nulls)
    if nulls == "skip":
        positions = positions[(positions if positions.ndim == 1 else positions[:, 0]) != NO_NODE]
    if out is None:
        return positions
    check_out(out, positions.dtype, positions.shape, Column([]))
    out[...] = positions
    return out


def named(lookup: Lookup, names: Sequence[str], keys: Any, to: Library | None, nulls: Nulls) -> Any:
    """See `Located.lookup_names`."""
    kind = containers.family(keys) if to is None else to
    _check("to", kind)
    package = containers.library("pyarrow" if kind == "arrow" else kind, f"to={kind!r}")
    codes = _of_every_row(lookup, keys, nulls).view(np.int32)  # NO_NODE is -1
    is_labeled = kind == "pandas" and isinstance(keys, package.Series | package.DataFrame)
    index = keys.index if is_labeled else None
    if nulls == "skip":
        present = codes != -1
        codes, index = codes[present], None if index is None else index[present]
    if len(names) > (len(codes) if kind == "numpy" else limits.CATEGORIES_MAX):
        used = np.unique(codes[codes != -1])
        names = [names[position] for position in used.view(np.uint32).tolist()]
        codes = np.where(codes == -1, -1, np.searchsorted(used, codes)).astype(np.int32)
    names = list(names)
    if kind == "numpy":
        return np.array([*names, None], dtype=object)[codes]
    if kind == "pandas":
        column = package.Categorical.from_codes(codes, names)
        return package.Series(column, index) if is_labeled else column
    if kind == "arrow":
        indices = package.array(codes, mask=codes == -1 if nulls == "keep" else None)
        return package.DictionaryArray.from_arrays(indices, package.array(names, package.string()))
    rows = codes if nulls == "keep" else codes.view(np.uint32)
    return package.Series("node", [*names, None], package.Enum(names)).gather(rows)


def grouped(
    lookup: Lookup, names: Sequence[str], keys: KeyColumn, rows: bool, nulls: Nulls
) -> dict[Any, Any]:
    """See `Located.group_keys`."""
    _check("nulls", nulls)
    if not rows:
        keys = as_rows(keys)
    positions = _of_every_row(lookup, keys, nulls)
    if not len(positions):
        return {}
    # NumPy sorts up to 16 bits in linear time. NO_NODE stays the highest value.
    narrow = positions.astype(np.min_scalar_type(len(names)))
    order = np.argsort(narrow, kind="stable")
    narrow = narrow[order]
    starts = [0, *(np.flatnonzero(narrow[1:] != narrow[:-1]) + 1).tolist()]
    owners = positions[order[starts]].tolist()
    ordered = order if rows else containers.take(keys, order)
    return {
        None if owner == NO_NODE else names[owner]: containers.part(ordered, lo, hi)
        for owner, lo, hi in zip(owners, starts, [*starts[1:], len(order)], strict=True)
        if owner != NO_NODE or nulls == "keep"
    }
