"""How the time of a lookup grows with the points of the ring: the plot of bench/RESULTS.md."""

import pytest

from bench.lookups import columns
from bench.lookups.bench_bulk_u64 import ours
from bench.support.cases import LEVELS, VNODES, ring, scaled, words
from bench.support.harness import Case, Compare

NODES = scaled([1, 10, 100, 1_000, 3_000, 10_000], [1, 10, 30])
KEYS = scaled(1_000_000, 1_000)
#: A Python loop needs no million of keys to show its pace.
LOOP_KEYS = scaled(20_000, 500)
PEER_KEYS = scaled(200_000, 1_000)


@pytest.mark.parametrize("node_count", NODES, ids=lambda count: f"{count * VNODES}-points")
def test_curve(compare: Compare, node_count: int) -> None:
    keys = words(KEYS)
    on = ring(node_count)
    tokens, owners = on.tokens, on.token_owners
    levels = reversed(LEVELS)
    compare(
        Case(
            f"{node_count * VNODES} points",
            "key",
            [
                *(ours(f"ringleader, {level}", on, keys, level) for level in levels),
                columns.NUMBA.enter(tokens, owners, keys[:PEER_KEYS]),
                columns.NUMPY.enter(tokens, owners, keys[:PEER_KEYS]),
                columns.BISECT.enter(tokens, owners, keys[:LOOP_KEYS]),
            ],
        )
    )
