"""Cells of any type as text."""

from __future__ import annotations

import json
from typing import Any

import numpy as np

from ringleader.cli.files.reading import Cells, Where
from ringleader.cli.files.streams import ENCODING_HINT
from ringleader.errors import FormatError


def cell_view(cells: Cells) -> memoryview:
    """`cell_bytes` without a copy."""
    _, offsets, data = cells.buffers()
    if len(cells) == 0 or data is None:
        return memoryview(b"")
    bounds = np.frombuffer(offsets, np.int64, len(cells) + 1, cells.offset * 8)
    return memoryview(data)[bounds[0] : bounds[-1]]


def cell_bytes(cells: Cells) -> bytes:
    """The bytes of all cells of a large_binary or large_string array, one after the other."""
    return bytes(cell_view(cells))


def is_uuid(type_: Any) -> bool:
    return getattr(type_, "extension_name", None) == "arrow.uuid"


def is_number(type_: Any) -> bool:
    from pyarrow import types

    return bool(types.is_integer(type_) or types.is_floating(type_) or types.is_decimal(type_))


def is_text(type_: Any) -> bool:
    """Whether this is one of Arrow's strings or binaries."""
    return str(type_).startswith(
        ("string", "binary", "large_string", "large_binary", "fixed_size_binary")
    )


def plain(cells: Cells) -> Cells:
    """The values of a dictionary array; any other array as it is."""
    import pyarrow as pa

    if pa.types.is_dictionary(cells.type):
        return unviewed(cells.dictionary).take(cells.indices)
    return cells


def unviewed(cells: Cells) -> Cells:
    """Strings with offsets for Polars' views, from which Arrow cannot select rows."""
    name = str(cells.type)
    return cells.cast(f"large_{name[:6]}") if name in ("string_view", "binary_view") else cells


def checked_text(cells: Cells, where: Where) -> Cells:
    """A large_binary array as large_string."""
    import pyarrow as pa

    if np.frombuffer(cell_view(cells), np.uint8).max(initial=0) < 128:
        return cells.view(pa.large_string())
    try:
        return cells.cast(pa.large_string())
    except pa.ArrowInvalid:
        for index, cell in enumerate(cells.to_pylist()):
            try:
                (cell or b"").decode()
            except UnicodeDecodeError:
                raise FormatError(
                    f"{where(index)} is not valid UTF-8: {ENCODING_HINT}; or use --key-type bytes"
                ) from None
        raise


def text_of(value: Any) -> str:
    """A Python value in a cell of text.  Nested values are JSON."""
    if isinstance(value, dict | list | bool):
        return json.dumps(value, ensure_ascii=False, default=text_of)
    return value.hex() if isinstance(value, bytes) else str(value)


def as_bytes(cells: Cells) -> Cells:
    """The text of each cell, in a large_binary array.  Nulls stay."""
    import pyarrow as pa

    cells = plain(cells)
    if is_uuid(cells.type):
        return _uuid_texts(cells.storage)
    if isinstance(cells, pa.ExtensionArray):
        return as_bytes(cells.storage)
    if pa.types.is_nested(cells.type) or pa.types.is_duration(cells.type):
        texts = [None if value is None else text_of(value) for value in cells.to_pylist()]
        return pa.array(texts, pa.large_binary())
    return (cells if is_text(cells.type) else cells.cast(pa.large_string())).cast(pa.large_binary())


def _uuid_texts(raw: Cells) -> Cells:
    import pyarrow as pa

    if len(raw) == 0:
        return pa.nulls(0, pa.large_binary())
    data = memoryview(raw.buffers()[1])[16 * raw.offset : 16 * (raw.offset + len(raw))]
    digits = np.frombuffer(data.hex().encode(), np.uint8).reshape(-1, 32)
    texts = np.insert(digits, [8, 12, 16, 20], ord("-"), axis=1)
    buffers = [raw.is_valid().buffers()[1], pa.py_buffer(texts.tobytes())]
    return pa.Array.from_buffers(pa.binary(36), len(raw), buffers).cast(pa.large_binary())
