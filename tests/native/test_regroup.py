"""Sorting rows into groups, and converting UUIDs: the kernels against their references."""

import uuid
from importlib import import_module
from typing import Any

import numpy as np
import pyarrow as pa
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

PACKAGES = ("_native", "_reference")


def kernel(package: str, name: str) -> Any:
    return import_module(f"ringleader.{package}.{name}")


@settings(max_examples=50)
@given(
    st.lists(st.tuples(st.sampled_from([0, 1, 3, 2**32 - 1]), st.binary(max_size=50)), min_size=1),
    st.integers(0, 4),
)
def test_groups(rows: list[tuple[int, bytes]], last: int) -> None:
    numbers = np.array([number for number, _ in rows], np.uint32)
    found = []
    for package in PACKAGES:
        groups, column = (
            kernel(package, "regroup").Groups(numbers, last),
            kernel(package, "keys").Column,
        )
        texts, words = column(pa.array([text for _, text in rows])), column(-numbers.astype("i8"))
        found.append(
            (
                groups.starts.tolist(),
                groups.rows().tolist(),
                [groups.integers(words, width, bytearray) for width in (1, 2, 4, 8)],
                [groups.texts(texts, width, bytearray) for width in (4, 8)],
            )
        )
    assert found[0] == found[1]


@pytest.mark.parametrize("package", PACKAGES)
def test_what_does_not_fit_the_groups_is_refused(package: str) -> None:
    groups = kernel(package, "regroup").Groups(np.zeros(2, np.uint32), 1)
    column = kernel(package, "keys").Column
    for method, keys, width in (
        (groups.integers, np.arange(3), 8),
        (groups.integers, np.arange(2), 3),
        (groups.texts, np.arange(2), 4),
        (groups.texts, ["a", "b"], 4),
    ):
        with pytest.raises(ValueError, match=r"does not fit|has 3 bytes"):
            method(column(keys), width, bytearray)


def spelled(value: uuid.UUID, form: int, place: int, wrong: bytes) -> bytes:
    key = (value.bytes, str(value).encode(), value.hex.upper().encode())[form]
    return key[:place] + wrong + key[place + len(wrong) :]


WRONG = st.sampled_from([b"", b"", b"", *(bytes([byte]) for byte in b"-/:@`Gg\x10\xc1")])


@settings(max_examples=150)
@given(
    st.lists(
        st.builds(spelled, st.uuids(), st.integers(0, 2), st.integers(0, 36), WRONG), max_size=4
    )
)
def test_uuids(keys: list[bytes]) -> None:
    flags = (np.arange(len(keys)) == 1).view(np.uint8)
    for width, skipped, is_text in ((16, None, False), (36, flags, False), (16, flags, True)):
        found = []
        for package in PACKAGES:
            out = np.zeros((len(keys), width), np.uint8)
            column = kernel(package, "keys").Column(keys)
            done = kernel(package, "uuids").convert(column, skipped, out, is_text)
            found.append((done, out.tolist()))
        assert found[0] == found[1]
