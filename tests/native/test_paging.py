"""The kernel finds and replaces items as decoding would, and survives damaged rows."""

import contextlib
from random import Random
from types import ModuleType
from typing import Any

import pytest
from msgspec.msgpack import Ext, encode

from ringleader._reference import paging as reference

NUMBERS = [0, 127, 128, 256, 2**16, 2**32, 2**62, -1, -32, -33, -129, -(2**15) - 1, -(2**40)]
SIZES = [0, 1, 2, 4, 8, 15, 16, 17, 32, 256]
VALUES: list[Any] = [
    *(None, True, False, 1.5, 2**64 - 1, *NUMBERS),
    *(make(size) for size in SIZES for make in (bytes, "x".__mul__, [[1, "a"]].__mul__)),
    *(Ext(1, bytes(size)) for size in SIZES),
    *({at: [at] for at in range(size)} for size in SIZES),
]
LONG: list[Any] = [bytes(2**16), "x" * 2**16, Ext(2, bytes(2**16)), [0] * 2**16]


@pytest.fixture(params=["native", "reference"])
def paging(request: pytest.FixtureRequest) -> ModuleType:
    if request.param == "reference":
        return reference
    return pytest.importorskip("ringleader._native.paging", reason="The kernels are not compiled.")


def test_each_item_is_found_and_replaced(paging: ModuleType) -> None:
    values = [*LONG, dict.fromkeys(range(2**16)), *VALUES]
    for first in range(0, len(values), len(NUMBERS)):
        items = values[first : first + len(NUMBERS)]
        numbers = NUMBERS[: len(items)]
        page = encode((numbers, items))
        for at, number in enumerate(numbers):
            assert paging.item_in(page, number) == encode(items[at])
            expected = encode((numbers, [*items[:at], "new", *items[at + 1 :]]))
            assert paging.with_item(page, number, encode("new")) == expected
        assert paging.item_in(page, 5) is paging.with_item(page, 5, b"\x00") is None


def test_all_numbers_with_a_hash_are_found(paging: ModuleType) -> None:
    hashes, numbers = [2**32 - 1, 7, 300] * len(NUMBERS), NUMBERS * 3
    bucket = encode((hashes, numbers))
    for hash in (2**32 - 1, 7, 8):
        expected = [number for each, number in zip(hashes, numbers, strict=True) if each == hash]
        assert paging.numbers_in(bucket, hash) == expected


@pytest.mark.parametrize("row", [b"", b"\x90", b"\x92\x91\x01\x90", b"\x92\x91\x01\x91\xc4\x09"])
def test_another_row_is_refused(paging: ModuleType, row: bytes) -> None:
    for read in (paging.item_in, paging.numbers_in):
        with pytest.raises(ValueError, match="neither a page nor a bucket"):
            read(row, 1)


def test_a_damaged_row_gives_an_error_or_a_part_of_it(paging: ModuleType) -> None:
    random = Random(1)
    for _ in range(500):
        damaged = bytearray(encode(([1, 2, 3], random.sample(VALUES, 3))))
        damaged[random.randrange(min(len(damaged), 20))] = random.randrange(256)
        row = bytes(damaged[: random.choice([len(damaged), random.randrange(len(damaged))])])
        with contextlib.suppress(ValueError):
            assert (paging.item_in(row, 3) or b"") in row
        with contextlib.suppress(ValueError):
            assert len(paging.numbers_in(row, 3)) <= 3
