"""Loops in numba that find the owner of one key at a time. Import this only if numba is there."""

from typing import Any

import numpy as np

from bench.lookups.jitted import jit, splitmix
from ringleader.numba import owner


@jit
def place(snapshot: Any, keys: Any, out: Any) -> None:
    for at in range(len(keys)):
        out[at] = owner(snapshot, keys[at])


@jit
def place_by_search(tokens: Any, owners: Any, starts: Any, shift: Any, keys: Any, out: Any) -> None:
    """The peer: it searches from the first point of the hash's bucket."""
    for at in range(len(keys)):
        hashed = splitmix(keys[at])
        point = np.uint64(starts[hashed >> shift])
        point += np.uint64(tokens[point] < hashed)
        while tokens[point] < hashed:
            point += np.uint64(1)
        out[at] = owners[point]
