"""Our hash functions beside xxhash, mmh3, zlib, binascii and hashlib: the digests are the same."""

import binascii
import hashlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from importlib import import_module
from itertools import repeat
from typing import Any

import numpy as np
import pytest

from bench.lookups.loops import FOR_EACH_KEY
from bench.lookups.splitmix import splitmix_column
from bench.support import peers, yardstick
from bench.support.cases import SEED, arrow_texts, scaled, texts, words
from bench.support.harness import Absent, Case, Compare, Contestant
from ringleader import hashing

CALLS = scaled(20_000, 50)
LONG_CALLS = scaled(2_000, 20)
TEXTS = scaled(500_000, 500)
WORDS = scaled(10_000_000, 2_000)

Digests = Callable[[Sequence[bytes]], list[Any]]


def md5_digests(keys: Sequence[bytes]) -> list[bytes]:
    md5 = hashlib.md5
    return [md5(key).digest() for key in keys]


def crc_hqx(keys: Sequence[bytes]) -> list[int]:
    return list(map(binascii.crc_hqx, keys, repeat(0)))


def mapped(module: str, name: str) -> Digests:
    """Call a peer's function for each key, with no Python code between the calls."""
    return lambda keys: list(map(getattr(import_module(module), name), keys))


@dataclass(frozen=True)
class Function:
    """A hash of ours and the peer with the same digests."""

    ours: Callable[[Any], Any]
    column: Callable[..., np.ndarray]
    peer: str
    needs: tuple[str, ...]
    digests: Digests


FUNCTIONS = {
    "xxh3_64": Function(
        hashing.xxh3_64,
        hashing.xxh3_64_column,
        "xxhash.xxh3_64_intdigest",
        ("xxhash",),
        mapped("xxhash", "xxh3_64_intdigest"),
    ),
    "xxh64": Function(
        hashing.xxh64,
        hashing.xxh64_column,
        "xxhash.xxh64_intdigest",
        ("xxhash",),
        mapped("xxhash", "xxh64_intdigest"),
    ),
    "murmur3_x86_32": Function(
        hashing.murmur3_x86_32,
        hashing.murmur3_x86_32_column,
        "mmh3.mmh3_32_uintdigest",
        ("mmh3",),
        mapped("mmh3", "mmh3_32_uintdigest"),
    ),
    "murmur3_x64_128": Function(
        hashing.murmur3_x64_128,
        hashing.murmur3_x64_128_column,
        "mmh3.mmh3_x64_128_uintdigest",
        ("mmh3",),
        mapped("mmh3", "mmh3_x64_128_uintdigest"),
    ),
    "md5": Function(hashing.md5, hashing.md5_column, "hashlib.md5", (), md5_digests),
    "crc32": Function(
        hashing.crc32, hashing.crc32_column, "zlib.crc32", (), mapped("zlib", "crc32")
    ),
    "crc16_xmodem": Function(
        hashing.crc16_xmodem,
        hashing.crc16_xmodem_column,
        "binascii.crc_hqx",
        (),
        crc_hqx,
    ),
}


@pytest.mark.parametrize("length", [16, 4_096])
@pytest.mark.parametrize("name", FUNCTIONS)
def test_one_call(compare: Compare, name: str, length: int) -> None:
    function = FUNCTIONS[name]
    calls = CALLS if length < 1_000 else LONG_CALLS
    data = np.random.default_rng(SEED).bytes(calls * length)
    keys = [data[at : at + length] for at in range(0, len(data), length)]
    rival: Contestant | Absent
    if reason := peers.missing(*function.needs):
        rival = Absent(function.peer, reason)
    else:
        assert list(map(function.ours, keys[:50])) == function.digests(keys[:50])
        rival = Contestant(function.peer, lambda: function.digests(keys), calls)
    compare(
        Case(
            f"{name} of {length:,} bytes, one call",
            "call",
            [
                Contestant("ringleader", lambda: list(map(function.ours, keys)), calls, "ours"),
                rival,
            ],
        )
    )


@pytest.mark.parametrize("name", FUNCTIONS)
def test_column_of_texts(compare: Compare, name: str) -> None:
    """A whole Arrow column against a call for each of the same texts, as bytes."""
    function = FUNCTIONS[name]
    column = arrow_texts(TEXTS)
    keys = [text.encode() for text in texts(TEXTS)]
    out = function.column(column)
    rival: Contestant | Absent
    if reason := peers.missing(*function.needs):
        rival = Absent(f"{function.peer}, {FOR_EACH_KEY}", reason)
    else:
        assert list(map(plain, out[:50])) == list(map(plain, function.digests(keys[:50]))), name
        rival = Contestant(
            f"{function.peer}, {FOR_EACH_KEY}", lambda: function.digests(keys), len(keys)
        )
    compare(
        Case(
            f"{name}_column, Arrow strings of 8-40 bytes",
            "key",
            [
                Contestant(
                    "ringleader", lambda: function.column(column, out=out), len(keys), "ours"
                ),
                rival,
                *polars_hash(name, column),
            ],
        )
    )


def plain(digest: Any) -> Any:
    """A digest as one int, or bytes, however it was packed."""
    if isinstance(digest, np.ndarray):
        if digest.dtype == np.uint8:
            return digest.tobytes()
        return int(digest[0]) | int(digest[1]) << 64
    return digest if isinstance(digest, bytes) else int(digest)


def polars_hash(name: str, column: Any) -> list[Contestant | Absent]:
    """The plugin's expression of the same hash, where it has one in numbers."""
    expression = {"xxh3_64": "xxh3_64", "xxh64": "xxhash64", "murmur3_x86_32": "murmur32"}.get(name)
    if expression is None:
        return []
    if reason := peers.missing("polars", "polars-hash"):
        return [Absent("polars-hash", reason)]
    import polars as pl
    import polars_hash as plh

    frame = pl.DataFrame({"key": pl.Series(column)})
    hashed = getattr(plh.col("key").nchash, expression)()

    def run() -> np.ndarray:
        return frame.select(hashed).to_series().to_numpy()

    assert np.array_equal(run(), FUNCTIONS[name].column(column))
    return [Contestant("polars-hash", run, len(column))]


def test_column_of_words(compare: Compare) -> None:
    keys = words(WORDS)
    out = np.empty(WORDS, np.uint64)
    theirs = np.empty(WORDS, np.uint64)

    def numpy_splitmix() -> np.ndarray:
        theirs[:] = splitmix_column(keys)
        return theirs

    compare(
        Case(
            f"xxh3_64_column, {WORDS:,} uint64",
            "key",
            [
                Contestant(
                    "ringleader", lambda: hashing.xxh3_64_column(keys, out=out), WORDS, "ours"
                ),
                *yardstick.floors(keys)[:2],
                Contestant("NumPy splitmix", numpy_splitmix, WORDS),
            ],
        )
    )
