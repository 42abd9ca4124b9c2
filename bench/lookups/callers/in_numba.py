"""Loops in numba that find the owners of keys. Import this only if numba is there."""

from typing import Any

import numpy as np

from bench.lookups.jitted import jit, splitmix
from ringleader import Snapshot
from ringleader.numba import owner, owners


@jit
def place(snapshot: Any, keys: Any, out: Any) -> None:
    for at in range(len(keys)):
        out[at] = owner(snapshot, keys[at])


@jit
def place_in_batches(snapshot: Snapshot, keys: np.ndarray, out: np.ndarray, size: int) -> None:
    for at in range(0, len(keys), size):
        owners(snapshot, keys[at : at + size], out[at : at + size])


@jit
def place_by_search(tokens: Any, table: Any, starts: Any, shift: Any, keys: Any, out: Any) -> None:
    """The peer: it searches from the first point of the hash's bucket."""
    for at in range(len(keys)):
        hashed = splitmix(keys[at])
        point = np.uint64(starts[hashed >> shift])
        point += np.uint64(tokens[point] < hashed)
        while tokens[point] < hashed:
            point += np.uint64(1)
        out[at] = table[point]
