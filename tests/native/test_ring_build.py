"""A ring's points are sorted exactly, however their tokens are spread."""

import numpy as np
import pytest
from support.inverse import around, undo
from support.placers import Named
from support.rings import ring_table

from ringleader._native import keys, ring
from ringleader._reference import ring as reference

ALL_BITS = 2**64 - 1
#: The bits that each token keeps.
SPREADS = {
    "even": ALL_BITS,
    "32 bits": 2**64 - 2**32,
    "many equal": 2**64 - 2**54,
    "all equal": 0,
    "half of the circle": 2**63 - 1,
    "one partition": 2**57 - 1,
    "equal but for the low bits": 2**64 - 2**56 + 255,
}


def nodes_of(count: int) -> tuple[Named, ...]:
    return tuple(Named(f"node-{number:06}") for number in range(count))


@pytest.mark.parametrize("spread", SPREADS)
@pytest.mark.parametrize(
    ("node_count", "points_max"),
    [(1, 1), (3, 2), (5, 40), (700, 3), (60, 400), pytest.param(90, 3000, id="large")],
)
@pytest.mark.parametrize("is_mirrored", [False, True])
@pytest.mark.ci(every=3)
@pytest.mark.daily(every=11)
@pytest.mark.soak
def test_given_tokens_are_sorted_and_found(simd, is_mirrored, node_count, points_max, spread):
    """The largest size has partitions that are too large for the sort in the cache."""
    rng = np.random.default_rng(node_count)
    counts = rng.integers(0, points_max + 1, node_count).astype(np.uint32)
    counts[-1] += 1
    tokens = rng.integers(0, 2**64, counts.sum(), np.uint64) & np.uint64(SPREADS[spread])
    if is_mirrored:
        tokens = ~tokens
    table = ring_table(ring, 0, 0, 0, nodes_of(node_count), counts, tokens)

    order = np.argsort(tokens, kind="stable")
    ascending, owners = tokens[order], np.repeat(np.arange(node_count), counts)[order]
    assert np.array_equal(table.state.tokens(), ascending)
    assert np.array_equal(table.state.owners(), owners)
    hashes = np.concatenate([around(tokens[:2000]), rng.integers(0, 2**64, 2000, np.uint64)])
    found = np.empty(len(hashes), np.uint32)
    table.lookup(keys.Column(undo(hashes)), found, 0, len(hashes))
    assert np.array_equal(found, owners[np.searchsorted(ascending, hashes) % len(ascending)])


@pytest.mark.parametrize("seed", [0, 1, 2**32 - 1, 0xAF56BC3B0996523B, 2**64 - 1])
def test_hashed_tokens_are_those_of_the_reference(simd, seed):
    """The counts end within a vector, and within the run of tokens that are hashed together."""
    counts = [0, 1, 3, 4, 5, 255, 256, 257, 515, 0]
    arguments = 0, seed, 0, nodes_of(len(counts)), counts
    table, expected = ring_table(ring, *arguments), ring_table(reference, *arguments)
    assert np.array_equal(table.state.tokens(), expected.state.tokens())
    assert np.array_equal(table.state.owners(), expected.state.owners())
