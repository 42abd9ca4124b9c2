"""Ids that were written as floats: pandas writes 1001 as 1001.0 if its column has a gap.

A text file cannot say whether 1.0 is a number or a version.  So `--key-type text` drops the ".0"
only in a file whose keys are all whole numbers, and `--key-type int` always does.  Without a key
type, and with `bytes`, the keys stay as they are written.
"""

from __future__ import annotations

import re

from ringleader.cli.files.cells import as_bytes, cell_bytes
from ringleader.cli.files.keytypes import NOT_WHOLE
from ringleader.cli.files.reading import Cells, Piece, Reading
from ringleader.errors import KeyTypeError

_DIGITS = b"-0123456789"
_WHOLE_FLOAT = re.compile(rb"(-?[1-9][0-9]{0,99}|0)\.0+")
_SCIENTIFIC = re.compile(rb"[1-9](\.[0-9]+)?[eE]\+[0-9]{2}")


class WholeFloats:
    """Reads the keys of one file, piece by piece."""

    def __init__(self, how: Reading) -> None:
        self._how = how
        #: The keys of the remaining pieces stay as they are.
        self._is_settled = how.key_type == "bytes"
        #: The first key that lost its ".0".
        self._changed: str | None = None

    def keys_of(self, piece: Piece) -> Cells:
        """The keys of a piece, without ".0" where they are whole numbers."""
        keys, how = piece.keys, self._how
        if self._is_settled or not piece.untyped or len(keys) == 0:
            return keys
        self._is_settled = how.key_type is None  # the first piece is enough for a note
        is_list = isinstance(keys, list)
        written = b"".join(filter(None, keys)) if is_list else cell_bytes(as_bytes(keys))
        if not written.translate(None, _DIGITS):
            return keys
        if b"." not in written and b"+" not in written and self._changed is None:
            self._is_settled = how.key_type not in ("int", "uint")
            return keys
        cells = self._without_points(keys if is_list else as_bytes(keys).to_pylist(), piece)
        if cells is None or is_list:
            return cells or keys
        import pyarrow as pa

        return pa.array(cells, pa.large_binary())

    def _without_points(self, cells: list[bytes | None], piece: Piece) -> Cells | None:
        """None if the cells stay as they are."""
        how, result = self._how, list(cells)
        floats, texts = [], []
        for index, cell in enumerate(cells):
            if cell and (found := _WHOLE_FLOAT.fullmatch(cell)):
                result[index] = found[1]
                floats.append(index)
            elif cell and cell.strip(_DIGITS):
                texts.append(index)

        def shown(index: int) -> str:
            return repr((cells[index] or b"")[:40].decode(errors="backslashreplace"))

        if how.key_type is None or (how.key_type == "text" and texts):
            if self._changed is not None:
                raise KeyTypeError(
                    f"{piece.where(texts[0])}: {shown(texts[0])} is text, but {self._changed} "
                    "was read as a whole number; leave out --key-type to hash all keys as they "
                    "are written"
                )
            self._is_settled = True
            if floats:
                said = f"{shown(floats[0])} was hashed as it is written, with its decimal point"
                if texts:
                    said += f", because {shown(texts[0])} is not a whole number"
                else:
                    said += "; --key-type text or --key-type int reads it as a whole number"
                self._note(piece, floats[0], said)
            for index in texts:
                if _SCIENTIFIC.fullmatch(cells[index] or b""):
                    self._note(piece, index, f"{shown(index)} looks like an id that lost digits")
                    break
            return None
        for index in floats:
            cell = cells[index] or b""
            if len(cell) > 17 and cell.endswith(b".0") and abs(float(cell)) >= 2**53:
                raise KeyTypeError(f"{piece.where(index)}: {cell.decode()} {NOT_WHOLE}")
        if floats and self._changed is None and how.key_type == "text":
            self._changed = shown(floats[0])
            said = f"{self._changed} was hashed as a whole number, without its decimal point"
            self._note(piece, floats[0], f"{said}; without --key-type, keys stay as written")
        return result

    def _note(self, piece: Piece, index: int, sentence: str) -> None:
        if "floats" not in self._how.notes:
            self._how.notes["floats"] = f"{piece.where(index)}: {sentence}."
