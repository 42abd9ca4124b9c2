"""Columns of 64-bit integers: `ring.lookup(array, out)`."""

from __future__ import annotations

import numpy as np
import pytest

from bench.support import peers, yardstick
from bench.support.cases import (
    LEVELS,
    ONLY_PAGE,
    VNODES,
    at_level,
    ring,
    scaled,
    verify_owners,
    words,
)
from bench.support.harness import Absent, Case, Compare, Contestant, Faster, Goal, Within
from ringleader import HashRing

KEYS = scaled(10_000_000, 2_000)
FORCED = {"avx2": "ringleader, AVX2 forced", "scalar": "ringleader, plain C forced"}

#: Beside a floor at the level in force: `RINGLEADER_SIMD=avx2` holds AVX2 against its own.
GOALS: dict[int, list[Goal]] = {
    scaled(100, 10): [
        Faster(60, peers.NUMPY.name),
        Within(1.15, yardstick.WORKS["load"]),
        Within(1.5, yardstick.WORKS["load"], FORCED["scalar"]),
    ],
    scaled(1_000, 20): [Within(1.35, yardstick.WORKS["load"])],
    scaled(10_000, 30): [Within(2.2, yardstick.WORKS["load"])],
}

#: Where what a call costs shows, not what a key costs.
SMALL_COLUMNS = (10, 100, 1_000)


def ours(name: str, on: HashRing, keys: np.ndarray, level: str) -> Contestant | Absent:
    """Ours with the instructions of `level`; its answers were compared with the reference."""
    if level not in LEVELS:
        return Absent(name, f"this CPU has no {level}")
    out = np.empty(len(keys), np.uint32)
    turn = at_level(level)
    with turn():
        verify_owners(on, keys, on.lookup(keys, out))
    return Contestant(name, lambda: on.lookup(keys, out), len(keys), "ours", turn=turn)


@pytest.mark.parametrize("node_count", GOALS, ids=lambda count: f"{count * VNODES}-points")
def test_bulk_u64(compare: Compare, node_count: int) -> None:
    keys = words(KEYS)
    on = ring(node_count)
    tokens, owners = on.tokens, on.token_owners
    rivals = [peers.NUMPY, peers.NUMBA] + ([] if ONLY_PAGE else [peers.POLARS, peers.DUCKDB])
    compare(
        Case(
            f"{KEYS:,} uint64 keys, {node_count * VNODES:,} points",
            "key",
            [
                ours("ringleader", on, keys, LEVELS[-1]),
                *(ours(FORCED[level], on, keys, level) for level in reversed(LEVELS[:-1])),
                *yardstick.floors(keys),
                yardstick.ring_sized(keys, on.point_count),
                *(peer.enter(tokens, owners, keys) for peer in rivals),
            ],
            GOALS[node_count],
        )
    )


@pytest.mark.parametrize("count", SMALL_COLUMNS)
def test_small_column(compare: Compare, count: int) -> None:
    node_count = min(GOALS)
    keys = words(KEYS)[:count]
    on = ring(node_count)
    compare(
        Case(
            f"{count:,} uint64 keys, {node_count * VNODES:,} points",
            "key",
            [
                ours("ringleader", on, keys, LEVELS[-1]),
                peers.NUMPY.enter(on.tokens, on.token_owners, keys),
            ],
            [Faster(15, peers.NUMPY.name)],
        )
    )
