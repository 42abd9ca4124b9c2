"""Cells of any type as text, and cells that have a type of their own, as in a sheet."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass
from decimal import Decimal, InvalidOperation
from typing import Any, NamedTuple

import numpy as np

from ringleader.cli.files.reading import Cells, Where
from ringleader.cli.files.streams import ENCODING_HINT
from ringleader.errors import FormatError


class Cell(NamedTuple):
    """A cell of a sheet, as it is stored."""

    #: "n" for a number or a date, "s" for text, "b" for a boolean, "e" for an error such as #N/A.
    type: str
    #: A date is the number of its day since 1900, and a boolean is 0 or 1.  Text has its
    #: escapes, such as _x000D_.
    text: str
    format: str


class Heading(str):
    """The name of a column, and the cell that it was read from, which may hold a year or a date."""

    cell: Cell

    @classmethod
    def of(cls, name: str, cell: Cell) -> Heading:
        heading = cls(name)
        heading.cell = cell
        return heading


@dataclass(frozen=True, slots=True)
class Numeral:
    """A number of JSON that Python would write differently, such as 1.50."""

    text: str

    def __str__(self) -> str:
        return self.text

    def __float__(self) -> float:
        return float(self.text)

    def is_float(self) -> bool:
        """Whether a float keeps its value: it is the shortest or the 17-digit form of one."""
        number = float(self)
        try:
            return Decimal(self.text) in (Decimal(repr(number)), Decimal(f"{number:.17g}"))
        except InvalidOperation:  # an exponent of 19 digits or more
            return False


def _cell_type() -> Any:
    import pyarrow as pa

    return pa.struct([(f"ringleader.{name}", pa.large_string()) for name in Cell._fields])


def is_cell(type_: Any) -> bool:
    """Whether this is the type of a `cell_array`."""
    return bool(type_.num_fields and type_ == _cell_type())


def cell_array(cells: Sequence[Cell | None]) -> Cells:
    """An Arrow array in which each cell keeps its own type and format."""
    import pyarrow as pa

    return pa.array(cells, _cell_type())


def cell_list(cells: Cells) -> list[Cell | None]:
    """The cells of a `cell_array`."""
    fields = (field.to_pylist() for field in cells.flatten())
    return [Cell(*each) if each[0] else None for each in zip(*fields, strict=True)]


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
        return _json(value)
    return value.hex() if isinstance(value, bytes) else str(value)


def _json(value: Any) -> str:
    """As `json.dumps`, which cannot write a number with given digits."""
    if isinstance(value, dict):
        return "{" + ", ".join(f"{_json(name)}: {_json(v)}" for name, v in value.items()) + "}"
    if isinstance(value, list | tuple):
        return "[" + ", ".join(map(_json, value)) + "]"
    return value.text if isinstance(value, Numeral) else _encode(value)


_encode = json.JSONEncoder(ensure_ascii=False, default=text_of).encode


def as_bytes(cells: Cells) -> Cells:
    """The text of each cell, in a large_binary array.  Nulls stay."""
    import pyarrow as pa

    cells = plain(cells)
    if is_cell(cells.type):
        return as_bytes(cells.flatten()[Cell._fields.index("text")])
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
