"""Reads and writes one sheet of an Excel workbook, with openpyxl.

Keys are text, as in the CSV that the sheet is saved as.  A formula gives its saved value.
"""

from __future__ import annotations

import datetime
import math
import re
import warnings
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from decimal import Decimal
from itertools import chain, islice
from typing import IO, Any, BinaryIO

from ringleader import limits
from ringleader.cli.files.cells import text_of
from ringleader.cli.files.reading import Piece, Reading, chosen, header_of, listed
from ringleader.cli.files.records import Records, key_text, pieces_of
from ringleader.cli.files.streams import Stream
from ringleader.errors import FormatError, LimitError, SettingError, nearest

#: Excel keeps this many digits of a number.
_DIGITS = 15
# The format writes what XML cannot hold as _x000D_.  openpyxl leaves that to its caller.
_TO_ESCAPE = re.compile(r"[\x00-\x08\x0b-\x1f\ufffe\uffff]|_(?=x[0-9A-Fa-f]{4}_)")
_ESCAPED = re.compile(r"_x(00[01][0-9A-F]|005F|FFF[EF])_")


class _Failure(str):
    """What a formula gives instead of a value, such as #N/A."""


def read_workbook(stream: Stream, how: Reading) -> Iterator[Piece]:
    import openpyxl

    file, content = stream.name, stream.seekable()
    with _damage(file):
        book = openpyxl.load_workbook(content, read_only=True, data_only=True)
    with closing(book):
        sheet = _sheet(book, how, file)
        rows = islice(enumerate(_rows(sheet, file), 1), how.skip_lines, None)
        first = next((each for each in rows if each[1]), None)
        if first is None:
            raise FormatError(f"{file}: the sheet is empty")
        names = header_of(["" if cell is None else text_of(cell) for cell in first[1]], how, file)
        key = chosen(names, how, file, "; if these are wrong, see --skip-lines and --no-header")
        prefix = f"{file}: column {names[key]!r}, row"

        def batches() -> Iterator[Records]:
            batch = Records([], [], [])
            blanks = set()
            for number, row in chain([first] if how.no_header else [], rows):
                if not row and how.nulls != "keep":
                    how.note_blanks(file)
                    blanks.add(number)
                    continue
                if how.column is None and len(row) > 1:
                    raise FormatError(
                        f"{file}: row {number} has more cells than the header: use --column, "
                        "and --skip-lines if a title stands above the table"
                    )
                value = row[key] if key < len(row) and not how.keyless else None
                if isinstance(value, _Failure):
                    if how.nulls == "refuse":
                        raise FormatError(f"{prefix} {number} is the error {value}: see --nulls")
                    value = None
                elif type(value) is int:
                    value = float(str(value))  # which it is in a sheet, however it is spelled
                batch.numbers.append(number)
                batch.keys.append(key_text(value, 10**_DIGITS, prefix, number))
                if how.keep_columns:
                    batch.cells.append(dict(enumerate(row)))
                if len(batch.keys) == limits.FILE_BATCH_RECORDS:
                    yield batch
                    batch = Records([], [], [])
            if blanks and how.nulls == "refuse":
                _check_blank(content, sheet.title, blanks, file)
            yield batch

        def title(index: int) -> str:
            return names[index] if index < len(names) else str(index + 1)

        yield from pieces_of(batches(), names[key], prefix, how, title, range(len(names)))


def _check_blank(content: IO[bytes], sheet: str, numbers: set[int], file: str) -> None:
    """A row of formulas that were never calculated looks blank, but stands for a key."""
    import openpyxl

    with _damage(file):
        book = openpyxl.load_workbook(content, read_only=True)
    with closing(book):
        for number, row in enumerate(islice(_rows(book[sheet], file), max(numbers)), 1):
            if row and number in numbers:
                raise FormatError(
                    f"{file}: row {number} has a formula without a value: save the file in a "
                    "spreadsheet program, or use --nulls skip"
                )


def _sheet(book: Any, how: Reading, file: str) -> Any:
    names = [sheet.title for sheet in book.worksheets]
    if how.sheet in names:
        return book[how.sheet]
    if how.sheet is None:
        filled = [sheet for sheet in book.worksheets if any(_rows(sheet, file))]
        if not filled:
            raise FormatError(f"{file}: the workbook is empty")
        if len(filled) == 1:
            return filled[0]
    near = nearest(how.sheet, names) if how.sheet else ""
    raise SettingError(f"{file}: choose one of its sheets with --sheet: {listed(names)}{near}")


def _rows(sheet: Any, file: str) -> Iterator[list[Any]]:
    """The values of each row, without the empty cells at its end."""
    sheet.reset_dimensions()  # some programs state too few rows
    rows = sheet.iter_rows()
    while True:
        with _damage(file):
            some = [[_value(cell) for cell in row] for row in islice(rows, 100)]
        if not some:
            return
        for row in some:
            while row and row[-1] is None:
                row.pop()
            yield row


def _value(cell: Any) -> Any:
    value = cell.value
    if value and cell.data_type == "e":
        return _Failure(value)
    if isinstance(value, str):
        return _ESCAPED.sub(lambda code: chr(int(code[1], 16)), value) or None
    if type(value) is int and 0 <= value < 10**_DIGITS and re.fullmatch("00+", cell.number_format):
        return str(value).zfill(len(cell.number_format))  # an id that is shown as 00042
    if isinstance(value, datetime.datetime) and value.time() == datetime.time():
        return value if "h" in cell.number_format.lower() else value.date()
    return value


@contextmanager
def _damage(file: str) -> Iterator[None]:
    try:
        with warnings.catch_warnings(action="ignore"):  # about styles and the like
            yield
    except Exception as error:  # openpyxl passes on whatever zip, XML or its own code raise
        raise FormatError(
            f"{file}: not a readable .xlsx workbook ({error}); unpack a zip archive, and save "
            ".xls or .ods as .xlsx"
        ) from error


class SheetWriter:
    """Writes rows.  Text is never a formula, and what Excel would change is written as text."""

    def __init__(self, path: str, header: Sequence[str]) -> None:
        import openpyxl

        self._book = openpyxl.Workbook(write_only=True)
        self._sheet = self._book.create_sheet("keys")
        self._new_cell = openpyxl.cell.WriteOnlyCell
        self._path, self._header, self._row_count = path, header, 0
        self.append(header)

    def append(self, row: Sequence[Any]) -> None:
        self._row_count += 1
        if self._row_count > limits.SHEET_ROWS_MAX or len(row) > limits.SHEET_COLUMNS_MAX:
            raise LimitError(
                f"{self._path}: a sheet holds {limits.SHEET_ROWS_MAX:,} rows and "
                f"{limits.SHEET_COLUMNS_MAX:,} columns; write .csv or .parquet"
            )
        self._sheet.append([self._cell(*each) for each in zip(self._header, row, strict=True)])

    def _cell(self, column: str, value: Any) -> Any:
        if _fits(value):
            return value
        with suppress(UnicodeDecodeError):
            value = value.decode() if isinstance(value, bytes) else value
        text = _TO_ESCAPE.sub(lambda found: f"_x{ord(found[0]):04X}_", text_of(value))
        if isinstance(value, bytes) or len(text) > limits.SHEET_CELL_CHARACTERS_MAX:
            raise LimitError(
                f"{self._path}: column {column!r}, row {self._row_count}: a cell holds only text, "
                f"up to {limits.SHEET_CELL_CHARACTERS_MAX:,} characters; write .csv or .parquet"
            )
        cell = self._new_cell(self._sheet, text)
        cell.data_type, cell.number_format = "s", "@"
        return cell

    def save(self, file: BinaryIO) -> None:
        self._book.save(file)

    def abandon(self) -> None:
        with suppress(Exception):  # the error that led here is the one to report
            self._sheet.close()


def _fits(value: Any) -> bool:
    """Whether Excel has a type other than text that keeps this value."""
    if isinstance(value, int | Decimal):
        return len(Decimal(value).as_tuple().digits) <= _DIGITS
    if isinstance(value, datetime.date | datetime.time):
        return getattr(value, "tzinfo", None) is None and getattr(value, "year", 1900) >= 1900
    return value is None or (isinstance(value, float) and math.isfinite(value))
