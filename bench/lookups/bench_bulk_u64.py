"""Columns of 64-bit integers: `ring.lookup(array, out)`."""

import numpy as np
import pytest

from bench.lookups import columns, without_simd
from bench.support import yardstick
from bench.support.cases import (
    LEVELS,
    ONLY_PAGE,
    at_level,
    ring,
    scaled,
    verify_owners,
    words,
)
from bench.support.harness import Absent, Case, Compare, Contestant, Faster, Goal, Within
from ringleader import HashRing

KEYS = scaled(10_000_000, 2_000)
FORCED = {"avx2": "ringleader, with AVX2", "scalar": "ringleader, without SIMD"}

#: The peers take 20 to 400 ns a key, so they get the first keys only.
PEER_KEYS = scaled(1_000_000, 2_000)

#: The nodes and the goals of each ring. A baseline uses the instructions that are in force:
#: `RINGLEADER_SIMD=avx2` holds AVX2 against its own.
RINGS: dict[str, tuple[int, list[Goal]]] = {
    "small": (
        scaled(100, 10),
        [
            Faster(60, columns.NUMPY.name),
            Within(1.15, yardstick.WORKS["load"]),
            Within(1.5, yardstick.WORKS["load"], FORCED["scalar"]),
        ],
    ),
    "medium": (scaled(1_000, 20), [Within(1.35, yardstick.WORKS["load"])]),
    "large": (scaled(10_000, 30), [Within(2.2, yardstick.WORKS["load"])]),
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


def in_buckets(form: int, node_count: int) -> Contestant | Absent:
    on = ring(node_count)
    return columns.NUMBA_BUCKETS[form].enter(on.tokens, on.token_owners, words(KEYS)[:PEER_KEYS])


@pytest.mark.parametrize("size", RINGS)
def test_bulk_u64(compare: Compare, size: str) -> None:
    node_count, goals = RINGS[size]
    keys = words(KEYS)
    on = ring(node_count)
    tokens, owners = on.tokens, on.token_owners
    # Polars and DuckDB are far behind numba, and need all keys to keep their threads busy.
    threaded = [] if ONLY_PAGE else [columns.POLARS, columns.DUCKDB]
    plain = range(len(columns.NUMBA_BUCKETS)) if size == "medium" else ()
    compare(
        Case(
            f"Look up an array of {KEYS:,} integers, {node_count:,} nodes",
            "key",
            [
                ours("ringleader", on, keys, LEVELS[-1]),
                *(ours(FORCED[level], on, keys, level) for level in reversed(LEVELS[:-1])),
                *yardstick.floors(keys),
                yardstick.ring_sized(keys, on.point_count),
                columns.NUMPY.enter(tokens, owners, keys[: PEER_KEYS // 4]),
                columns.NUMBA.enter(tokens, owners, keys[:PEER_KEYS]),
                *(it.enter(tokens, owners, keys[:PEER_KEYS]) for it in columns.NUMBA_BUCKETS),
                *(without_simd.peer(in_buckets, at, node_count) for at in plain),
                *(peer.enter(tokens, owners, keys) for peer in threaded),
            ],
            goals,
        )
    )


@pytest.mark.parametrize("count", SMALL_COLUMNS)
def test_small_column(compare: Compare, count: int) -> None:
    node_count, _ = RINGS["small"]
    keys = words(KEYS)[:count]
    on = ring(node_count)
    compare(
        Case(
            f"Look up an array of {count:,} integers, {node_count:,} nodes",
            "key",
            [
                ours("ringleader", on, keys, LEVELS[-1]),
                columns.NUMPY.enter(on.tokens, on.token_owners, keys),
                columns.NUMBA.enter(on.tokens, on.token_owners, keys),
            ],
            [Faster(15, columns.NUMPY.name)],
        )
    )
