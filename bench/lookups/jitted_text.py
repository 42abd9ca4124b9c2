"""The numba peer for Arrow's text, which reads the bytes where they lie.

Its hash takes one wide product for each 16 bytes, so it is cheaper than XXH3. Import this module
only if numba is installed.
"""

from collections.abc import Callable

import numba
import numpy as np
from llvmlite import ir
from numba.extending import intrinsic
from numpy.typing import NDArray

from bench.lookups.jitted import jit, lookup_in_buckets
from bench.lookups.splitmix import GAMMA, MULTIPLIER_1, MULTIPLIER_2

#: So many keys are hashed before they are searched.
PIECE = 1024
WORD = ir.IntType(64)

type Words = NDArray[np.uint64]


def loader(bits: int) -> Callable[[int], np.uint64]:
    """Return the function that loads so many bits from an address."""

    @intrinsic
    def load(_: object, address: object) -> tuple[object, object]:
        def make(_: object, builder: ir.IRBuilder, __: object, given: list[ir.Value]) -> ir.Value:
            pointer = builder.inttoptr(given[0], ir.IntType(bits).as_pointer())
            return builder.zext(builder.load(pointer, align=1), WORD)

        return numba.uint64(numba.int64), make

    return load


load_8, load_4, load_1 = loader(64), loader(32), loader(8)


@intrinsic
def fold(_: object, first: object, second: object) -> tuple[object, object]:
    """The high half of a product of 128 bits, xor its low half."""

    def make(_: object, builder: ir.IRBuilder, __: object, given: list[ir.Value]) -> ir.Value:
        wide = ir.IntType(128)
        product = builder.mul(*(builder.zext(each, wide) for each in given))
        high = builder.lshr(product, wide(64))
        return builder.xor(builder.trunc(product, WORD), builder.trunc(high, WORD))

    return numba.uint64(numba.uint64, numba.uint64), make


@jit
def hash_texts(data: int, offsets: NDArray[np.int32], out: Words) -> None:
    """Hash the texts between the offsets, which count from the address `data`."""
    for row in range(len(out)):
        at, end = data + offsets[row], data + offsets[row + 1]
        size = end - at
        mixed = np.uint64(size) ^ MULTIPLIER_2
        if size >= 8:
            while end - at > 16:
                mixed = fold(load_8(at) ^ GAMMA, load_8(at + 8) ^ mixed)
                at += 16
            mixed = fold(load_8(min(at, end - 8)) ^ GAMMA, load_8(end - 8) ^ mixed)
        elif size >= 4:
            mixed = fold(load_4(at) ^ GAMMA, load_4(end - 4) ^ mixed)
        else:
            for byte in range(at, end):
                mixed = fold(load_1(byte) ^ GAMMA, mixed)
        out[row] = fold(mixed, MULTIPLIER_1)


@jit
def lookup_texts(
    data: int,
    offsets: NDArray[np.int32],
    tokens: Words,
    table: NDArray[np.uint32],
    starts: NDArray[np.uint32],
    shift: np.uint64,
    out: NDArray[np.uint32],
) -> None:
    """Hash a piece of the texts, and search it while its hashes are in the cache."""
    hashes = np.empty(PIECE, np.uint64)
    for base in range(0, len(out), PIECE):
        found = out[base : base + PIECE]
        hash_texts(data, offsets[base : base + PIECE + 1], hashes[: len(found)])
        lookup_in_buckets(hashes[: len(found)], tokens, table, starts, shift, found, True)
