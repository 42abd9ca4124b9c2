"""SplitMix64 in NumPy: the hash of integers for the peers that have none of their own."""

import numpy as np
from numpy.typing import NDArray

GAMMA = np.uint64(0x9E3779B97F4A7C15)
MULTIPLIER_1 = np.uint64(0xBF58476D1CE4E5B9)
MULTIPLIER_2 = np.uint64(0x94D049BB133111EB)
#: NumPy works through the keys in pieces whose temporaries stay in the cache.
NUMPY_PIECE = 1 << 15


def splitmix(
    keys: NDArray[np.uint64], out: NDArray[np.uint64], scratch: NDArray[np.uint64]
) -> None:
    """SplitMix64 of every key, without temporaries."""
    np.add(keys, GAMMA, out=out)
    for shift, multiplier in ((30, MULTIPLIER_1), (27, MULTIPLIER_2)):
        np.right_shift(out, np.uint64(shift), out=scratch)
        np.bitwise_xor(out, scratch, out=out)
        np.multiply(out, multiplier, out=out)
    np.right_shift(out, np.uint64(31), out=scratch)
    np.bitwise_xor(out, scratch, out=out)


def splitmix_column(keys: NDArray[np.uint64]) -> NDArray[np.uint64]:
    hashes = np.empty_like(keys)
    scratch = np.empty(NUMPY_PIECE, np.uint64)
    for lo in range(0, len(keys), NUMPY_PIECE):
        piece = keys[lo : lo + NUMPY_PIECE]
        splitmix(piece, hashes[lo : lo + NUMPY_PIECE], scratch[: len(piece)])
    return hashes
