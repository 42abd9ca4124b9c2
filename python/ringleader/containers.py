"""What differs between lists, NumPy, pandas, Polars and Arrow: reading, nulls, and taking rows.

A library is imported only for a container that needs it.
"""

from __future__ import annotations

import sys
from contextlib import suppress
from functools import lru_cache
from importlib import import_module
from typing import Any

import numpy as np
from numpy.typing import NDArray

from ringleader.errors import MissingExtra


def library(name: str, purpose: str) -> Any:
    """Import a package that ringleader does not depend on."""
    try:
        return import_module(name)
    except ModuleNotFoundError as error:
        raise MissingExtra(f"{purpose} needs {name}: pip install {name}") from error


def _is(keys: Any, package: str, *classes: str) -> bool:
    module = sys.modules.get(package)
    if module is not None:
        for name in classes:
            if isinstance(keys, getattr(module, name, ())):
                return True
    return False


@lru_cache(maxsize=64)
def _package(kind: type) -> str:
    """The library of data frames that this class comes from, or ""."""
    packages = (base.__module__.partition(".")[0] for base in kind.__mro__)
    return next((name for name in packages if name in ("pandas", "polars", "narwhals")), "")


def family(keys: Any) -> str:
    """Whose container this is: "polars", "pandas", "arrow", or "numpy" for all others."""
    package = _package(keys.__class__)
    if package in ("pandas", "polars") and hasattr(keys, "shape"):
        return package
    if hasattr(keys, "__arrow_c_stream__") or hasattr(keys, "__arrow_c_array__"):
        return "arrow"
    return "numpy"


def _unwrapped(keys: Any) -> Any:
    """The container inside a wrapper of Narwhals, and the only column of a Polars frame."""
    if _package(keys.__class__) == "narwhals":
        keys = keys.to_native()
    return keys.to_series() if _is(keys, "polars", "DataFrame") and keys.width == 1 else keys


def is_polars_series(keys: Any) -> bool:
    return _package(keys.__class__) == "polars" and isinstance(keys, sys.modules["polars"].Series)


def without_addresses(series: Any) -> Any:
    """Polars exports the addresses of objects, and no mark tells them from keys of 8 bytes."""
    return series.to_list() if type(series.dtype) is sys.modules["polars"].Object else series


def for_export(keys: Any) -> Any:
    """What to read in place of a container that exports Arrow."""
    if not _package(keys.__class__):
        return keys
    keys = _unwrapped(keys)
    if is_polars_series(keys):
        return without_addresses(keys)
    # pandas exports the index of a filtered frame as one more column.
    if _is(keys, "pandas", "DataFrame") and keys.shape[1] == 1:
        return keys.reset_index(drop=True)
    return keys


def second_choice(keys: Any) -> Any:
    """Another form of a container that could not be read as it is, or None."""
    shape = getattr(keys, "shape", None)
    if _is(keys, "pyarrow", "Array", "ChunkedArray"):
        shape = (len(keys),)
    is_frame = family(keys) != "numpy"
    # Without values, libraries guess float or null as the type.
    if not isinstance(keys, memoryview) and (shape == (0,) or (is_frame and shape == (0, 1))):
        return []
    if _is(keys, "pandas", "DataFrame") and keys.shape[1] == 1:
        return keys.iloc[:, 0].to_numpy(object)
    if family(keys) == "pandas" and keys.ndim == 1 and not isinstance(keys.dtype, np.dtype):
        return keys.to_numpy(object)  # Arrow has no sparse columns, and no mixed categories
    return None


def indexable(keys: Any) -> Any:
    """The same keys in a container that `nulls` and `take` know. A stream is read to its end."""
    keys = _unwrapped(keys)
    if family(keys) != "arrow":
        return keys
    pa = library("pyarrow", "selecting rows of an Arrow column")
    is_stream = hasattr(keys, "__arrow_c_stream__")
    column = pa.chunked_array(keys if is_stream else [pa.array(keys)])
    if pa.types.is_struct(column.type) and column.type.num_fields == 1:
        column = column.flatten()[0]
    if pa.types.is_dictionary(column.type):
        parts = [_no_views(pa, chunk.dictionary).take(chunk.indices) for chunk in column.chunks]
        return pa.chunked_array(parts) if parts else column
    return _no_views(pa, column)


def _no_views(pa: Any, column: Any) -> Any:
    """pyarrow cannot take rows of views."""
    kind = {"string_view": pa.large_string, "binary_view": pa.large_binary}.get(str(column.type))
    return column if kind is None else column.cast(kind())


def nulls(keys: Any) -> NDArray[np.bool_]:
    """Which keys are missing: null, masked, None, NaN, or pandas' NA and NaT."""
    kind = family(keys)
    if kind == "pandas":
        return np.asarray(keys.isna(), dtype=bool).reshape(len(keys))
    if kind != "numpy":
        keys = for_export(keys)
        if is_polars_series(keys) and len(getattr(keys.dtype, "fields", ())) == 1:
            keys = keys.struct[0]  # the only field of a struct is the key
        if not isinstance(keys, list):
            return np.asarray(keys.is_null(), dtype=bool)
    if isinstance(keys, np.ndarray):
        if keys.dtype.kind not in "OT":
            masked = np.ma.getmaskarray(keys)
            return masked | np.isnan(np.asarray(keys)) if keys.dtype.kind == "f" else masked
        keys = keys.tolist()
    marks: set[type] = {type(None)}
    with suppress(KeyError, AttributeError):
        marks |= {type(sys.modules["pandas"].NA), type(sys.modules["pandas"].NaT)}
    floats = (float, np.floating)
    found = (type(key) in marks or (isinstance(key, floats) and key != key) for key in keys)
    return np.fromiter(found, bool, len(keys))


def take(keys: Any, rows: NDArray[np.intp]) -> Any:
    """The keys of these rows, in a container of the same library."""
    if isinstance(keys, list | tuple):
        return [keys[row] for row in rows.tolist()]
    return keys.gather(rows) if family(keys) == "polars" else keys.take(rows)


def part(keys: Any, lo: int, hi: int) -> Any:
    """The keys of the rows lo ... hi-1."""
    return getattr(keys, "iloc", keys)[lo:hi]


def arrow_bytes(cells: Any) -> int:
    """The bytes of an Arrow array or batch."""
    try:
        return int(cells.nbytes)
    except TypeError:  # pyarrow 21 counts views only by whole buffers
        return int(cells.get_total_buffer_size())
