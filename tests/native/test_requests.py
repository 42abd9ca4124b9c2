"""Parsing commands: both implementations agree, and accept only whole arrays of strings."""

import contextlib
import random
from types import ModuleType

import hiredis
import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.resp import encoded

from ringleader._native import requests as native
from ringleader._reference import requests as reference

IMPLEMENTATIONS = pytest.mark.parametrize(
    "kernel", [native, reference], ids=["native", "reference"]
)
BOUNDS = (1000, 100, 1000, 5000)


GET = encoded(b"GET", b"key")


@IMPLEMENTATIONS
def test_commands_and_what_is_between_them(kernel: ModuleType) -> None:
    data = b"\r\n\n" + GET + b"\r\n*0\r\n" + encoded(b"", b"a\r\nb") + b"\n" + GET[:-1]
    assert kernel.cut(data, *BOUNDS) == (
        [[b"GET", b"key"], [b"", b"a\r\nb"]],
        len(data) - len(GET) + 1,
        4,
    )
    assert kernel.cut(bytearray(data), 1, *BOUNDS[1:])[0] == [[b"GET", b"key"]]
    assert kernel.cut(b"", *BOUNDS) == ([], 0, 0)


@IMPLEMENTATIONS
@pytest.mark.parametrize(
    "data",
    [
        *(GET[:size] for size in range(len(GET))),
        *(b"*1\r\n%c1\r\na\r\n" % kind for kind in b"*+-:_#,(!=%~>|a\r"),
        *(b"%c1\r\n$1\r\na\r\n" % kind for kind in b"$+-:_#,(!=%~>|a\r"),
        b"*1\r\n~1000000000\r\n",
        b"*1000000000\r\n$1\r\na\r\n",
        b"*01\r\n$1\r\na\r\n",
        b"*+1\r\n$1\r\na\r\n",
        b"*1\r\n$01\r\na\r\n",
        b"*1\r\n$-1\r\n",
        b"*-1\r\n",
        b"*1\n$1\na\n",
        b"*99999999999999999999999\r\n",
        b"*1\r\n$99999999999999999999999\r\n",
        encoded(*[b"a"] * 101),
        encoded(b"a" * 1001),
        encoded(*[b"a" * 900] * 6),
    ],
)
def test_it_stops_before_all_else(kernel: ModuleType, data: bytes) -> None:
    assert kernel.cut(data, *BOUNDS) == ([], 0, 0)
    assert kernel.cut(GET + data, *BOUNDS) == ([[b"GET", b"key"]], len(GET), 3)


@given(
    st.lists(
        st.one_of(
            st.text("*$0123456789\r\n-~", max_size=12).map(str.encode),
            st.lists(st.binary(max_size=12), max_size=4).map(lambda args: encoded(*args)),
            st.sampled_from([b"\r\n", b"\n", b"\r", b"*0\r\n"]),
        )
    ),
    st.integers(0, 5),
    st.tuples(st.integers(0, 4), st.integers(0, 12), st.integers(0, 60)),
)
def test_implementations_agree(
    pieces: list[bytes], count: int, bounds: tuple[int, int, int]
) -> None:
    data = b"".join(pieces)
    assert native.cut(data, count, *bounds) == reference.cut(data, count, *bounds)


@given(
    st.lists(st.one_of(st.binary(max_size=9), st.just(b"$1\r\na\r\n"), st.just(b"$0\r\n\r\n"))),
    st.tuples(st.integers(0, 5), st.integers(0, 3), st.integers(0, 30)),
)
def test_implementations_cut_arguments_alike(
    pieces: list[bytes], bounds: tuple[int, int, int]
) -> None:
    data = b"xy" + b"".join(pieces)
    found: list[tuple[int, list[bytes]]] = []
    for kernel in (native, reference):
        arguments = [b"first"]
        end = kernel.cut_arguments(data, 2, arguments, *bounds)
        found.append((end, arguments))
    assert found[0] == found[1]


@given(
    st.one_of(
        st.text("ab \"'\\\\xn0f\t\0\v", max_size=30).map(str.encode),
        st.lists(
            st.sampled_from(
                [
                    b'"a b"',
                    b"'it\\'s'",
                    b'"\\x41\\xZZ\\n\\q"',
                    b"a",
                    b" ",
                    b"''",
                    b'"',
                    b"\\",
                    b"\0",
                ]
            )
        ).map(b"".join),
        st.binary(max_size=20),
    )
)
def test_implementations_split_alike(line: bytes) -> None:
    assert native.split(line) == reference.split(line)


def test_it_reads_what_hiredis_reads() -> None:
    """Commands with any bytes, one of which is damaged now and then.  hiredis knows no empty
    lines."""
    rng = random.Random(14)
    for _ in range(1500):
        commands = [
            [
                rng.randbytes(rng.choice((0, 1, 5, 9, 10, 11, 300)))
                for _ in range(rng.randrange(1, 5))
            ]
            for _ in range(rng.randrange(4))
        ]
        data = bytearray(b"".join(encoded(*args) for args in commands))
        if data and rng.random() < 0.5:
            data[rng.randrange(len(data))] = rng.choice(b"*$~%|>0123456789\r\n-")
            del data[rng.randrange(len(data) + 1) :]
        found, end, _ = native.cut(data, *BOUNDS)
        reader = hiredis.Reader()
        reader.feed(bytes(data[:end]))
        told: list[list[bytes]] = []
        with contextlib.suppress(hiredis.ProtocolError):
            told += iter(reader.gets, False)
        told = [args for args in told if args]
        assert told == found[: len(told)]
        assert len(told) == len(found) or b"\r\n\r\n" in data[:end]


def test_plain_scores_agree() -> None:
    rng = random.Random(1)
    texts = [b"", b".", b"1.", b".1", b"1..", b"-1", b"1e3", b"1_0", b" 1", b"9007199254740993"]
    for _ in range(5000):
        digits = (b"%d" % rng.randrange(10 ** rng.randint(1, 20))).zfill(rng.randint(1, 32))
        at = rng.randint(0, len(digits))
        texts += digits, digits[:at] + b"." + digits[at:]
    assert [*map(native.plain_score, texts)] == [*map(reference.plain_score, texts)]
