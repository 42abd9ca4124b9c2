"""Recovers ids that were written as floats: pandas writes 1001 as 1001.0 in a column with gaps.

A text file cannot say whether 1.0 is a number or a version. So `--key-type text` drops the ".0"
only in a file whose keys are all whole numbers, and `--key-type int` always does. Without a key
type, and with `bytes`, the keys stay as they are written. If one file loses the ".0" and another
keeps it, the run is refused.
"""

from __future__ import annotations

import re

from ringleader.cli.files.cells import as_bytes, cell_bytes
from ringleader.cli.files.keytypes import NOT_WHOLE
from ringleader.cli.files.reading import Cells, Piece, ReadOptions
from ringleader.errors import KeyTypeError

_DIGITS = b"-0123456789"
_WHOLE = re.compile(rb"-?[1-9][0-9]*|0")
_WHOLE_FLOAT = re.compile(rb"(-?[1-9][0-9]{0,99}|0)\.0+")
_SCIENTIFIC = re.compile(rb"[1-9](\.[0-9]+)?[eE]\+[0-9]{2}")
_ADVICE = 'leave out --key-type to hash all keys as they are written, or write the ids without ".0"'


class WholeFloats:
    """Strips the ".0" from keys such as 1001.0, consistently across all input files of a run."""

    def __init__(self, how: ReadOptions, file_count: int) -> None:
        self._how = how
        self._can_disagree = how.key_type == "text" and file_count > 1
        #: The first key of the run that lost its ".0", and the first that kept it, with places.
        self._dropped = self._kept = ""
        self.start_file()

    def start_file(self) -> None:
        """Reset the state that is kept per file. Call this before the first piece of each file."""
        #: The keys of this file's remaining pieces stay as they are.
        self._is_settled = self._how.key_type == "bytes"
        #: The first key of this file that lost its ".0".
        self._changed: str | None = None

    def keys_of(self, piece: Piece) -> Cells:
        """Return the keys of some rows, without ".0" where they are read as whole numbers."""
        if not piece.untyped or len(piece.keys) == 0:
            return piece.keys
        keys = piece.keys if self._is_settled else self._read(piece)
        if self._can_disagree and self._is_settled and not self._kept:
            self._kept = _first_float(piece)
        if self._dropped and self._kept:
            raise KeyTypeError(
                f"{self._kept} is text, because its file has keys that are not whole numbers, but "
                f"{self._dropped} was read as a whole number; {_ADVICE}"
            )
        return keys

    def _read(self, piece: Piece) -> Cells:
        """Return the keys of some rows, without ".0" if they are read as whole numbers. Also record
        whether the rest of the file needs no such check."""
        keys, how = piece.keys, self._how
        self._is_settled = how.key_type is None  # the first piece is enough for a note
        is_list = isinstance(keys, list)
        written = _joined(keys)
        if not written.translate(None, _DIGITS) and (
            how.key_type != "text" or _are_whole(keys, has_minus=b"-" in written)
        ):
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
        """Return the cells without ".0", or None if they must stay as they are written."""
        how, result = self._how, list(cells)
        floats, texts = [], []
        for index, cell in enumerate(cells):
            if cell and (found := _WHOLE_FLOAT.fullmatch(cell)):
                result[index] = found[1]
                floats.append(index)
            elif cell and not _WHOLE.fullmatch(cell):
                texts.append(index)

        def shown(index: int) -> str:
            return _shown(cells[index] or b"")

        if how.key_type is None or (how.key_type == "text" and texts):
            if self._changed is not None:
                raise KeyTypeError(
                    f"{piece.where(texts[0])}: {shown(texts[0])} is text, but {self._changed} "
                    f"was read as a whole number; {_ADVICE}"
                )
            self._is_settled = True
            if floats:
                message = f"{shown(floats[0])} was hashed as it is written, with its decimal point"
                if texts:
                    message += f", because {shown(texts[0])} is not a whole number"
                else:
                    message += "; --key-type text or --key-type int reads it as a whole number"
                self._note(piece, floats[0], message)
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
            self._dropped = self._dropped or f"{piece.where(floats[0])}: {self._changed}"
            message = f"{self._changed} was hashed as a whole number, without its decimal point"
            self._note(piece, floats[0], f"{message}; without --key-type, keys stay as written")
        return result

    def _note(self, piece: Piece, index: int, sentence: str) -> None:
        """Add a note for the user about the key at `index`, unless there is already such a note."""
        if "floats" not in self._how.notes:
            self._how.notes["floats"] = f"{piece.where(index)}: {sentence}."


def _shown(cell: bytes) -> str:
    """Quote the first 40 bytes of a cell for a message."""
    return repr(cell[:40].decode(errors="backslashreplace"))


def _joined(keys: Cells) -> bytes:
    """Return the bytes of all keys, concatenated."""
    return b"".join(filter(None, keys)) if isinstance(keys, list) else cell_bytes(as_bytes(keys))


def _matches(keys: Cells, pattern: re.Pattern[bytes]) -> Cells:
    """Return, for each key of an Arrow array, whether the pattern matches the whole key."""
    import pyarrow.compute as pc

    return pc.match_substring_regex(keys, f"^(?:{pattern.pattern.decode()})$")


def _are_whole(keys: Cells, *, has_minus: bool) -> bool:
    """Return whether keys of digits and minus signs are all numbers, unlike 2024-01-05 and 007."""
    if isinstance(keys, list):
        return all(map(_WHOLE.fullmatch, filter(None, keys)))
    import pyarrow.compute as pc

    keys = as_bytes(keys)
    doubtful = keys.filter(
        pc.binary_length(keys).cast("bool") if has_minus else pc.starts_with(keys, "0")
    )
    return not _matches(doubtful, _WHOLE).false_count


def _first_float(piece: Piece) -> str:
    """Return the place and text of the first key such as 1.0 in these rows, or "" if there is
    none."""
    keys = piece.keys
    if b".0" not in _joined(keys):
        return ""
    if not isinstance(keys, list):
        keys = as_bytes(keys)
        keys = keys.to_pylist() if _matches(keys, _WHOLE_FLOAT).true_count else []
    for index, cell in enumerate(keys):
        if cell and _WHOLE_FLOAT.fullmatch(cell):
            return f"{piece.where(index)}: {_shown(cell)}"
    return ""
