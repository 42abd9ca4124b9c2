"""Both logs take binary columns of PyArrow without a Python object for each value."""

import sys

import pytest

from ringleader._native import log as native
from ringleader._reference import log as reference
from ringleader.consensus import Ragged
from ringleader.errors import SettingTypeError

pa = pytest.importorskip("pyarrow")
pytestmark = pytest.mark.parametrize("kernel", [native, reference], ids=["native", "reference"])

VALUES = [b"open", b"", b"a\0", b"longer than a view holds", b"x"]
TYPES = ["binary", "large_binary", "binary_view", "string", "large_string", "string_view"]


def appended(kernel, column):
    assert type(kernel.batch_of(column)) is Ragged
    log = kernel.Log()
    log.append(1, column)
    return [payload for _, payload in log]


@pytest.mark.parametrize("kind", [*TYPES, "fixed"])
def test_columns_slices_and_chunks(kernel, kind):
    values = [b"ab", b"c\0", b"ef", b"gh", b"ij"] if kind == "fixed" else VALUES
    column = pa.array(values, pa.binary(2) if kind == "fixed" else getattr(pa, kind)())
    for start in range(6):
        for stop in range(start, 6):
            assert appended(kernel, column[start:stop]) == values[start:stop]
    chunked = pa.chunked_array([column[3:], column[:0], column[1:4]])
    assert appended(kernel, chunked) == values[3:] + values[1:4]
    assert appended(kernel, chunked[1:3]) == [values[4], values[1]]
    assert appended(kernel, pa.chunked_array([], column.type)) == []
    assert kernel.Block.pack(1, 1, column) == kernel.Block.pack(1, 1, values)


def test_nulls_are_refused_unless_a_slice_leaves_them_out(kernel):
    column, log = pa.array([None, b"a", b""]), kernel.Log()
    for refused in column, pa.chunked_array([column[1:], column]):
        with pytest.raises(SettingTypeError, match="nulls"):
            log.append(1, refused)
    assert len(log) == 0
    assert appended(kernel, column[1:]) == [b"a", b""]
    assert appended(kernel, column[2:]) == [b""]


def test_a_column_of_numbers_is_refused(kernel):
    with pytest.raises(SettingTypeError, match="must be bytes"):
        kernel.Log().append(1, pa.array([1, 2]))


@pytest.mark.parametrize("library", ["polars", "pandas"])
def test_a_series_is_appended_as_its_list(kernel, library):
    series, log = pytest.importorskip(library).Series, kernel.Log()
    log.append(1, series(VALUES))
    with pytest.raises(SettingTypeError, match="position 1"):
        log.append(1, series([b"a", None]))
    assert [payload for _, payload in log] == VALUES


def test_numbers_of_a_nullable_series_keep_their_bytes(kernel):
    log = kernel.Log()
    log.append(1, pytest.importorskip("pandas").Series([1, 2], dtype="Int16"))
    assert [int.from_bytes(payload, sys.byteorder) for _, payload in log] == [1, 2]
