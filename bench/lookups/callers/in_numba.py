"""Loops in numba that find the owner of one key at a time. Import this only if numba is there."""

from __future__ import annotations

from typing import Any

import numpy as np

from bench.lookups.jitted import jit, splitmix
from ringleader.numba import owner


@jit
def place(snapshot: Any, keys: Any, out: Any) -> None:
    for at in range(len(keys)):
        out[at] = owner(snapshot, keys[at])


@jit
def place_by_search(tokens: Any, owners: Any, keys: Any, out: Any) -> None:
    """The peer: a binary search without branches. `owners` repeats its first item at its end."""
    one = np.uint64(1)
    for at in range(len(keys)):
        hashed, low, length = splitmix(keys[at]), np.uint64(0), np.uint64(len(tokens))
        while length > one:
            half = length >> one
            low += half * np.uint64(tokens[low + half - one] < hashed)
            length -= half
        out[at] = owners[low + np.uint64(tokens[low] < hashed)]
