"""The places of keys on a custom ring in plain Python: hashlib, integers and bisect."""

import sys
import zlib
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable
from typing import Any

import numpy as np
from numpy.typing import NDArray

from ringleader._reference import hashing
from ringleader._reference.keys import Column, key_bytes
from ringleader.errors import _incomparable_hash, _missing_key

#: The numbers of csrc/digest.h.
DIGEST, LITTLE, SIGNED, INVERTED, MODULUS = 0x8000, 0x200, 0x400, 0x800, 0x1000
CIRCLE = 2**64
_XXH32 = (0x9E3779B1, 0x85EBCA77, 0xC2B2AE3D, 0x27D4EB2F, 0x165667B1)


def _xxh32(data: bytes, seed: int) -> int:
    first, second, third, fourth, fifth = _XXH32

    def mixed(h: int, added: int, turn: int, factor: int) -> int:
        return hashing._rotl32((h + added) % 2**32, turn) * factor % 2**32

    h, stripes, words = seed + fifth, len(data) // 16 * 16, len(data) // 4 * 4
    if stripes:
        lanes = [seed + first + second, seed + second, seed, seed - first]
        for at in range(0, stripes, 4):
            lane = at // 4 % 4
            lanes[lane] = mixed(lanes[lane], hashing._word(data, at, 4) * second, 13, first)
        h = sum(map(hashing._rotl32, lanes, (1, 7, 12, 18)))
    h = (h + len(data)) % 2**32
    for at in range(stripes, words, 4):
        h = mixed(h, hashing._word(data, at, 4) * third, 17, fourth)
    for byte in data[words:]:
        h = mixed(h, byte * fifth, 11, first)
    h = (h ^ h >> 15) * second % 2**32
    h = (h ^ h >> 13) * third % 2**32
    return h ^ h >> 16


#: By their numbers: the bytes of the digest, the bits of the seed, and the function.
_ALGORITHMS: tuple[tuple[int, int, Callable[[bytes, int], bytes]], ...] = (
    (8, 0, lambda data, _: data[:8] if len(data) >= 8 else bytes(8)),
    (16, 0, lambda data, _: hashing.md5(data)),
    (4, 32, lambda data, seed: zlib.crc32(data, seed).to_bytes(4)),
    (4, 32, lambda data, seed: hashing.murmur3_x86_32(data, seed).to_bytes(4)),
    (16, 32, lambda data, seed: hashing.murmur3_x64_128(data, seed).to_bytes(16, "little")),
    (4, 32, lambda data, seed: _xxh32(data, seed).to_bytes(4)),
    (8, 64, lambda data, seed: hashing.xxh64(data, seed).to_bytes(8)),
    (8, 64, lambda data, seed: hashing.xxh3_64(data, seed).to_bytes(8)),
)


def _fits(flags: int, size: int, limit: int, digest_size: int) -> bool:
    return 0 < size <= digest_size and limit > 0 and bool(flags & MODULUS or limit <= 8 * size)


def _place(flags: int, size: int, limit: int, digest: bytes) -> int:
    is_signed = bool(flags & SIGNED)
    number = int.from_bytes(digest[:size], "little" if flags & LITTLE else "big", signed=is_signed)
    count = limit if flags & MODULUS else 1 << limit
    if is_signed and not flags & MODULUS:
        number += count // 2
    place = number % count * CIRCLE // count
    return CIRCLE - 1 - place if flags & INVERTED else place


def hash_function(kind: int, seed: int, limit: int) -> Callable[[bytes], int]:
    """Bytes to a place, for a digest that needs no interpreter."""
    size = kind >> 4 & 31
    if kind >> 13 == DIGEST >> 13 and kind & 15 < len(_ALGORITHMS):
        digest_size, seed_bits, digest = _ALGORITHMS[kind & 15]
        if seed < 1 << seed_bits and _fits(kind, size, limit, digest_size):
            return lambda data: _place(kind, size, limit, digest(data, seed))
    raise ValueError(f"unknown hash kind {kind}")


class Places:
    """The base class. A call gives the place of one key, as 8 little-endian bytes."""

    def _place(self, key: Any, position: int) -> int:
        raise NotImplementedError

    def __call__(self, key: object) -> bytes:
        return self._place(key, -1).to_bytes(8, "little")

    def replace(self, key: object, /) -> bytes:
        return self(key)

    def fill(self, keys: tuple[object, ...], out: NDArray[np.uint64]) -> None:
        if len(keys) != len(out):
            raise ValueError(f"{len(keys)} keys, but room for {len(out)} places")
        for at, key in enumerate(keys):
            out[at] = self._place(key, at)


class DigestPlaces(Places):
    """The places by a digest of hashlib."""

    def __init__(
        self, empty: Any, flags: int, size: int, limit: int, int_key: Callable[[Any], object]
    ) -> None:
        if not _fits(flags, size, limit, empty.digest_size or size):
            raise ValueError("the form does not fit the digest")
        self._empty, self._form, self._int_key = empty, (flags, size, limit), int_key

    def _place(self, key: Any, position: int) -> int:
        running = self._empty.copy()
        running.update(key_bytes(self._int_key(key), position))
        digest = running.digest() if running.digest_size else running.digest(self._form[1])
        return _place(*self._form, digest)


def _is_number(value: object) -> bool:
    if type(value) is int:
        return abs(value) < int(sys.float_info.max) + 2**970  # or it rounds to infinity
    return type(value) is float and value == value


class FunctionPlaces(Places):
    """The places by a function of the program's, whose values are compared with the tokens."""

    def __init__(
        self, function: Callable[[Any], Any], tokens: tuple[Any, ...], search: str, shift: int
    ) -> None:
        if not 1 <= shift <= 63:
            raise ValueError(f"a place cannot be shifted by {shift} bits")
        self._function, self._tokens, self._search, self._shift = function, tokens, search, shift
        self._has_numbers = all(map(_is_number, tokens))

    def _place(self, key: Any, position: int) -> int:
        if key is None:
            raise _missing_key(position)
        value, tokens = self._function(key), self._tokens
        if not tokens:
            return 0
        try:
            passed = (bisect_left if self._search == ">=" else bisect_right)(tokens, value)
        except TypeError as error:
            raise _incomparable_hash(value, tokens[0]) from error
        point = (-passed if self._search == "<=" else passed) % len(tokens)
        low = hash(value) % (1 << self._shift) if self._has_numbers and _is_number(value) else 0
        return point << self._shift | low


class AsciiKeys:
    """A call returns a `str` that is ASCII, and gives any other key to the method `_replaced`."""

    _replaced: Callable[[object], object]

    def __call__(self, key: object) -> object:
        return key if are_ascii([key]) else self._replaced(key)

    def replace(self, key: object, /) -> object:
        return self(key)


def are_ascii(keys: Iterable[object]) -> bool:
    """Whether each item of a list or a tuple is a `str` that is ASCII."""
    return all(isinstance(key, str) and key.isascii() for key in keys)


def is_ascii(column: Column) -> bool:
    """Whether all bytes of a column of texts are ASCII."""
    return b"".join(column.tolist()).isascii()


def tooz_nodes(
    points: Any,
    weights: dict[Any, Any],
    empty: Any,
    is_md5: bool,
    data: bytes,
    ignore_nodes: Any,
    replicas: int,
) -> set[Any]:
    ignored = set(ignore_nodes or ())
    running = empty.copy()
    running.update(data)
    position = points.position_above(running.digest()[:16])
    wanted = min(replicas, len(weights.keys() - ignored))
    found: set[Any] = set()
    if wanted > 0 and not points:
        raise IndexError("no node of the ring has a point; give one a positive weight")
    for step in range(len(points)):
        if len(found) >= wanted:
            break
        found |= {points.node_at((position + step) % len(points))} - ignored
    return found
