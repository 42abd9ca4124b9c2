"""Both logs take rows, records and ragged buffers, give them back, and can be looped over."""

import ctypes
import pickle
import subprocess
import sys
import tracemalloc
from collections.abc import Callable
from itertools import accumulate
from types import ModuleType
from typing import Any

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringleader._native import log as native
from ringleader._reference import log as reference
from ringleader.consensus import Ragged
from ringleader.errors import LimitError, LogError, SettingError, SettingTypeError
from ringleader.limits import BLOCK_ENTRIES_MAX, INDEX_MAX, PAYLOAD_BYTES_MAX

ROWS = np.arange(60, dtype=np.uint8).reshape(5, 12)
RECORD = np.dtype([("Op", "u1"), ("key", "S3"), ("amount", "<i8")])
RECORDS = ROWS.view(RECORD).ravel()
WHOLE = [row.tobytes() for row in ROWS]
WITHOUT_KEYS = [it[:1] + bytes(3) + it[4:] for it in WHOLE]

#: Each form of payloads, and the payloads that it stands for.
FORMS: dict[str, tuple[Any, list[bytes]]] = {
    "rows": (ROWS, WHOLE),
    "every second row": (ROWS[::2], WHOLE[::2]),
    "backwards": (ROWS[::-1], WHOLE[::-1]),
    "some columns": (ROWS[:, 2:5], [it[2:5] for it in WHOLE]),
    "by columns": (np.asfortranarray(ROWS), WHOLE),
    "one row repeated": (np.broadcast_to(ROWS[0], (3, 12)), WHOLE[:1] * 3),
    "three dimensions": (ROWS.view("<u2").reshape(5, 2, 3), WHOLE),
    "records": (RECORDS, WHOLE),
    "a recarray": (RECORDS.view(np.recarray), WHOLE),
    "records with gaps": (RECORDS[["Op", "amount"]], WITHOUT_KEYS),
    "every second record with gaps": (RECORDS[["Op", "amount"]][::2], WITHOUT_KEYS[::2]),
    "a list of records with gaps": (list(RECORDS[["amount", "Op"]]), WITHOUT_KEYS),
    "records with gaps in a Ragged": (
        Ragged(RECORDS[["Op", "amount"]], [0, 12, 24]),
        WITHOUT_KEYS[:2],
    ),
    "numbers": (RECORDS["amount"], [it[4:] for it in WHOLE]),
    "times": (RECORDS["amount"].view("<M8[s]"), [it[4:] for it in WHOLE]),
    "big-endian": (np.array([1, 2], ">u2"), [b"\0\1", b"\0\2"]),
    "strings as a list": (np.array([b"a", b"bcd"]).tolist(), [b"a", b"bcd"]),
    "strings as bytes": (np.array([b"a", b"bcd"]).view("V3"), [b"a\0\0", b"bcd"]),
    "bytes as objects": (np.array([b"a\0", b"bcd"], object), [b"a\0", b"bcd"]),
    "empty rows": (ROWS[:, :0], [b""] * 5),
    "ragged": (Ragged(b"abcdef", [0, 1, 1, 6]), [b"a", b"", b"bcdef"]),
    "a part of a buffer": (Ragged(ROWS, np.array([12, 24, 36], np.int32)), WHOLE[1:3]),
    "a masked array and its mask": (
        [np.ma.masked_array(ROWS, ROWS > 5), ROWS > 5],
        [ROWS.tobytes(), (ROWS > 5).tobytes()],
    ),
    "a masked buffer": (Ragged(np.ma.masked_array(ROWS), [12, 24, 36]), WHOLE[1:3]),
    "empty commands": (Ragged(b"", [0, 0, 0]), [b"", b""]),
}
REFUSED: dict[str, tuple[Any, str]] = {
    "objects": (np.array([b"a", 1], object), "position 1 is int"),
    "rows of objects": (np.array([[b"a", b"b"]], object), "objects"),
    "strings": (np.array([b"a\0", b"bcd"]), r'view\("V3"\).*tolist'),
    "a field of objects": (np.zeros(2, [("a", "u1"), ("b", object)]), "objects"),
    "objects as a payload": ([b"a", np.array([1], object)], "position 1 .* objects"),
    "a record with an object": (list(np.zeros(1, [("b", object)])), "objects"),
    "objects of ctypes": ([(ctypes.py_object * 1)(1)], "objects"),
    "str": (np.array(["a"]), "encode"),
    "StringDType": (np.array(["a"], "T"), "encode"),
    "str as a payload": (list(np.array(["a"])), "must be bytes"),
    "one row": (ROWS[0], "where a payload ends"),
    "no dimension": (np.array(5), "must be a list"),
    "masked": (np.ma.masked_array(ROWS), "mask"),
}


@pytest.fixture(params=[native, reference], ids=["native", "reference"])
def kernel(request: pytest.FixtureRequest) -> ModuleType:
    module: ModuleType = request.param
    return module


@pytest.mark.parametrize("form", FORMS)
def test_each_form_is_the_same_as_its_list(kernel: ModuleType, form: str) -> None:
    payloads, wanted = FORMS[form]
    log = kernel.Log()
    log.append(1, [b"before"])
    assert log.append(2, payloads) == log.written_from == 2
    assert list(log) == list(enumerate([b"before", *wanted], 1))
    assert log.terms.tolist() == [1] + [2] * len(wanted)
    assert kernel.exact_payloads(payloads) == tuple(wanted)
    packed = bytes(reference.Block.pack(2, 2, wanted))
    assert bytes(kernel.Block.pack(2, 2, payloads)) == bytes(log.block(2, log.last + 1)) == packed
    assert bytes(kernel.Block.pack(2, np.full(len(wanted), 2), payloads)) == packed


PADDED = np.dtype([("a", "u1"), ("b", "<u2")], align=True)
#: Each dtype, and its item if all of the memory had the value 1.
ITEMS: dict[str, tuple[Any, bytes]] = {
    "a time": ("<M8[s]", b"\1" * 8),
    "a duration": ("<m8[s]", b"\1" * 8),
    "a record with a time": ([("at", "<M8[ns]"), ("n", "u1")], b"\1" * 9),
    "plain bytes": ("V3", b"\1\1\1"),
    "aligned": (PADDED, b"\1\0\1\1"),
    "nested": ([("n", "u1"), ("pairs", PADDED, (2,))], b"\1" + b"\1\0\1\1" * 2),
    "a gap at the end": ({"names": ["a"], "formats": ["u1"], "itemsize": 3}, b"\1\0\0"),
    "overlapping": (
        {"names": ["a", "b"], "formats": [PADDED, "u1"], "offsets": [1, 2], "itemsize": 5},
        b"\0\1\1\1\1",
    ),
}


@pytest.mark.parametrize("kind", ITEMS)
def test_every_form_takes_every_dtype_and_clears_its_gaps(kernel: ModuleType, kind: str) -> None:
    dtype, item = ITEMS[kind]
    memory = bytearray(b"\1" * 6 * len(item))
    array = np.frombuffer(memory, dtype)
    table = array.reshape(3, 2)
    for payloads, wanted in [
        (array, [item] * 6),
        (table, [item * 2] * 3),
        (table.T, [item * 3] * 2),
        ([array, array[::2], table.T, array[:0]], [item * 6, item * 3, item * 6, b""]),
        ([array[0], array[0, ...]], [item] * 2),
        (Ragged(table, [0, len(item), len(memory)]), [item, item * 5]),
    ]:
        log = kernel.Log()
        log.append(1, payloads)
        assert [payload for _, payload in log] == wanted
    assert set(memory) == {1}, "the caller's array must not change"


def test_terms_may_be_a_sequence_that_has_only_indices(kernel: ModuleType) -> None:
    block = kernel.Block.pack(1, (ctypes.c_uint64 * 2)(3, 4), [b"a", b"b"])
    assert block.terms.tolist() == [3, 4]


def test_ragged_does_not_copy_records_without_gaps() -> None:
    records = np.zeros(2, "i4,i8")
    assert np.shares_memory(Ragged(records, [0, 12, 24]).data, records)


@pytest.mark.parametrize("form", REFUSED)
def test_what_is_not_clearly_payloads_is_refused(kernel: ModuleType, form: str) -> None:
    payloads, words = REFUSED[form]
    log = kernel.Log()
    with pytest.raises(SettingTypeError, match=words):
        log.append(1, payloads)
    with pytest.raises(SettingTypeError, match=words):
        kernel.Block.pack(1, 1, payloads)
    assert len(log) == 0


@pytest.mark.parametrize("payloads", [ROWS[:0], RECORDS[:0], Ragged(b"a", [1])])
def test_an_empty_array_appends_nothing(kernel: ModuleType, payloads: Any) -> None:
    log = kernel.Log()
    assert (log.append(3, payloads), len(log), log.last_term) == (1, 0, 0)
    with pytest.raises(SettingError, match="at least one"):
        kernel.Block.pack(1, 1, payloads)


def test_arrays_keep_the_rules_of_the_log(kernel: ModuleType) -> None:
    log = kernel.Log(INDEX_MAX - 4, 2)
    with pytest.raises(LogError, match="goes back"):
        log.append(1, ROWS[:1])
    with pytest.raises(LimitError, match="indices"):
        log.append(2, ROWS)
    with pytest.raises(LimitError, match="position 0"):
        log.append(2, np.zeros((1, PAYLOAD_BYTES_MAX + 1), np.uint8))
    with pytest.raises(SettingError, match="2 terms for 5"):
        kernel.Block.pack(1, [1, 1], ROWS)
    assert len(log) == 0
    log.append(2, ROWS[:4], control=True)
    assert log.is_control(log.last)


@pytest.mark.parametrize(
    ("data", "offsets", "error"),
    [
        (b"abc", [], SettingError),
        (b"abc", [0, 4], SettingError),
        (b"abc", [-1, 2], SettingError),
        (b"abc", [0, 2, 1], SettingError),
        (b"abc", np.array([0, 2**63 + 1], np.uint64), SettingError),
        (b"abc", [0.0, 1.0], SettingTypeError),
        (b"abc", [[0, 1]], SettingTypeError),
        ("abc", [0, 1], SettingTypeError),
        (ROWS[:, :2], [0, 1], SettingTypeError),
        (np.array([1], object), [0, 1], SettingTypeError),
    ],
)
def test_ragged_refuses(data: Any, offsets: Any, error: type[Exception]) -> None:
    with pytest.raises(error):
        Ragged(data, offsets)


def test_ragged_refuses_a_command_that_is_too_long() -> None:
    with pytest.raises(LimitError, match="position 1"):
        Ragged(np.zeros(PAYLOAD_BYTES_MAX + 2, np.uint8), [0, 1, PAYLOAD_BYTES_MAX + 2])


def test_ragged_is_a_sequence_whose_offsets_cannot_change() -> None:
    data, offsets = bytearray(b"abcd"), np.array([0, 1, 4])
    made = Ragged(data, offsets)
    offsets[2] = 99
    assert (len(made), made[-1], made[:1], b"a" in made) == (2, b"bcd", [b"a"], True)
    assert list(reversed(made)) == list(pickle.loads(pickle.dumps(made)))[::-1] == [b"bcd", b"a"]
    with pytest.raises(IndexError):
        made[2]
    with pytest.raises(ValueError, match="WRITEABLE"):
        made.offsets.flags.writeable = True
    with pytest.raises(BufferError):
        data.clear()


VIEWS: dict[str, Callable[[Any], Any]] = {
    "log": lambda log: log,
    "entries": lambda log: log.entries(log.first, log.last + 1),
    "block": lambda log: log.block(log.first, log.last + 1),
}


@pytest.mark.parametrize("view", VIEWS)
def test_rows_and_records_come_back(kernel: ModuleType, view: str) -> None:
    log = kernel.Log()
    log.append(1, [b"dropped"])
    log.append(1, [b"members"], control=True)
    log.append(1, RECORDS[:2])
    log.append(2, [b""], control=True)
    log.append(2, ROWS[2:])
    log.compact(1)
    seen = VIEWS[view](log)
    assert np.array_equal(seen.rows(), ROWS)
    assert np.array_equal(seen.rows(RECORD), RECORDS)
    assert np.array_equal(seen.rows("<u4"), ROWS.view("<u4"))
    assert not seen.rows().flags.writeable
    if kernel is native:
        assert np.shares_memory(seen.rows(RECORD), seen.payload)
        assert np.shares_memory(seen.ragged().data, seen.payload)


@pytest.mark.ci
def test_a_ragged_may_be_the_first_array_that_the_kernel_meets() -> None:
    program = "from ringleader.consensus import Log, Ragged; Log().append(1, Ragged(b'a', [0, 1]))"
    subprocess.run([sys.executable, "-c", program], check=True)


def test_rows_need_no_memory_for_each_entry() -> None:
    log = native.Log()
    log.append(1, [b"members"], control=True)
    for term in 1, 2:
        log.append(term, [b""], control=True)
        log.append(term, np.full((50_000, 4), term, np.uint8))
    tracemalloc.start()
    try:
        rows = log.rows()
        assert tracemalloc.get_traced_memory()[1] < 10_000
    finally:
        tracemalloc.stop()
    assert np.array_equal(rows, np.repeat([[1] * 4, [2] * 4], 50_000, axis=0))


def test_a_log_that_shrinks_keeps_its_entries_and_views(kernel: ModuleType) -> None:
    log = kernel.Log()
    log.shrink()
    log.append(1, ROWS)
    rows = log.rows()
    for index in 1, len(ROWS):
        log.compact(index)
        log.shrink()
        assert list(log) == list(enumerate(WHOLE, 1))[index:]
    assert log.append(2, ROWS) == len(ROWS) + 1
    assert np.array_equal(log.rows(), ROWS)
    assert np.array_equal(rows, ROWS)


def test_rows_refuses(kernel: ModuleType) -> None:
    log = kernel.Log()
    assert (log.rows().shape, log.rows(RECORD).shape) == ((0, 0), (0,))
    log.append(1, [b"abc"])
    with pytest.raises(SettingError, match="no multiple"):
        log.rows("<u2")
    with pytest.raises(SettingTypeError, match="objects"):
        log.rows(object)
    log.append(1, [b"de", b"fghi"])
    with pytest.raises(SettingError, match="3 and 2 bytes"):
        log.rows()


@given(st.lists(st.tuples(st.binary(max_size=3), st.booleans()), min_size=1, max_size=6))
def test_loops_and_ragged_give_the_commands(entries: list[tuple[bytes, bool]]) -> None:
    wanted = [(at, payload) for at, (payload, control) in enumerate(entries, 8) if not control]
    commands = [payload for _, payload in wanted]
    for log in native.Log(7, 1), reference.Log(7, 1):
        for payload, control in entries:
            log.append(1, [payload], control)
        for view in VIEWS.values():
            seen = view(log)
            assert list(seen) == list(reversed(seen))[::-1] == wanted
            assert seen.ragged().data.tobytes() == b"".join(commands)
            assert seen.ragged().offsets.tolist() == [0, *accumulate(map(len, commands))]


def test_a_log_may_change_under_its_loop_and_its_rows(kernel: ModuleType) -> None:
    log = kernel.Log()
    log.append(1, ROWS)
    rows, forwards, backwards = log.rows(), iter(log), reversed(log)
    log.truncate(1)
    log.append(2, rows[::-1])
    for _ in range(6):
        log.append(2, log.ragged())
    assert np.array_equal(log.rows(), np.tile(ROWS[::-1], (64, 1)))
    assert np.array_equal(rows, ROWS)
    assert list(forwards) == list(backwards)[::-1] == list(enumerate(WHOLE, 1))


def test_a_loop_is_not_cut_to_the_size_of_a_block() -> None:
    log = native.Log()
    log.append(1, np.zeros((BLOCK_ENTRIES_MAX + 1, 1), np.uint8))
    assert next(reversed(log))[0] == len(log.rows()) == BLOCK_ENTRIES_MAX + 1
