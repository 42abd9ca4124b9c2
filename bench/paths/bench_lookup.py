"""The ring's lookup. The suites in bench/lookups have its other sizes, keys and instructions."""

import numpy as np
import pytest

from bench.lookups import columns
from bench.paths import reference
from bench.support import peers, yardstick
from bench.support.cases import ring, scaled, verify_owners, words
from bench.support.harness import Case, Compare, Contestant, Faster

KEYS = scaled(1_000_000, 2_000)
REFERENCE_KEYS = 2_000


@pytest.mark.parametrize("size", [3, 10, 100, 1_000, 10_000])
@pytest.mark.headline("10", "1000")
def test_array(compare: Compare, size: int) -> None:
    on, keys = ring(scaled(size, 1 + size // 50)), words(KEYS)
    tokens, owners = on.tokens, on.token_owners
    out = np.empty(KEYS, np.uint32)
    verify_owners(on, keys, on.lookup(keys, out))
    contestants = [
        Contestant("ringleader", lambda: on.lookup(keys, out), KEYS, "ours"),
        *(peer.enter(tokens, owners, keys) for peer in columns.NUMBA_BUCKETS),
        columns.NUMBA.enter(tokens, owners, keys),
        columns.NUMPY.enter(tokens, owners, keys[: KEYS // 4]),
        reference.looking_up(on, keys[:REFERENCE_KEYS]),
        yardstick.ring_sized(keys, on.point_count),
    ]
    title = f"Look up an array of {KEYS:,} integers, {len(on):,} nodes"
    goals = [Faster(1.5, peer.name) for peer in columns.NUMBA_BUCKETS if size <= 100]
    compare(Case(title, "key", contestants, goals, in_cpu_time=True, rounds=scaled(15, 2)))


@pytest.mark.parametrize("size", [10, 100, 1_000])
def test_in_numba(compare: Compare, size: int) -> None:
    """A user's compiled function has 1,000 keys at a time."""
    if reason := peers.missing("numba"):
        pytest.skip(reason)
    from bench.lookups.callers.in_numba import place_in_batches

    on, keys, out = ring(scaled(size, 1 + size // 50)), words(KEYS), np.empty(KEYS, np.uint32)
    snapshot = on.snapshot()

    def run() -> np.ndarray:
        place_in_batches(snapshot, keys, out, 1_000)
        return out

    verify_owners(on, keys, run())
    contestants = [
        Contestant("ringleader", run, KEYS, "ours"),
        *(peer.enter(on.tokens, on.token_owners, keys) for peer in columns.NUMBA_BUCKETS),
    ]
    title = f"Look up integers inside numba with `owners`, 1,000 at a time, {len(on):,} nodes"
    compare(Case(title, "key", contestants, in_cpu_time=True, rounds=scaled(15, 2)))
