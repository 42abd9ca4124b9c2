"""The compiled ring sorts any tokens as the reference does, however unevenly they are spread."""

from collections.abc import Callable

import numpy as np
import pytest
from numpy.typing import NDArray
from support.rings import ring_table

from ringleader import Node, kernels
from ringleader._reference import ring as reference

Tokens = NDArray[np.uint64]

#: Each turns random tokens into others.
SPREADS: dict[str, Callable[[Tokens], Tokens]] = {
    "random": lambda it: it,
    "ascending": np.sort,
    "descending": lambda it: np.sort(it)[::-1],
    "all zero": np.zeros_like,
    "all highest": lambda it: ~np.zeros_like(it),
    "first bucket": lambda it: it >> np.uint64(30),
    "last bucket, with repeats": lambda it: ~(it >> np.uint64(56)),
    "one partition": lambda it: it >> np.uint64(4),
    "edges of buckets": lambda it: (it << np.uint64(52)) - (it >> np.uint64(63)),
    "each three times": lambda it: np.resize(it[: len(it) // 3 + 1], len(it)),
    "ever denser": lambda it: it >> (it & np.uint64(63)),
}


def arguments(spread: str, count: int) -> tuple[tuple[Node, ...], list[int], Tokens]:
    """Return nodes, of which every other one has no points, with their counts and tokens."""
    random = np.random.default_rng(count)
    counts = random.multinomial(count, [0, 1 / 16] * 16 + [0]).tolist()
    nodes = tuple(Node(f"node-{number:02}") for number in range(len(counts)))
    return nodes, counts, SPREADS[spread](random.integers(0, 2**64, count, dtype=np.uint64))


@pytest.mark.parametrize("count", [1, 2, 64, 65, 1000, 2**13 + 1])
@pytest.mark.parametrize("spread", SPREADS)
def test_any_tokens_give_the_table_of_the_reference(spread: str, count: int) -> None:
    nodes, counts, tokens = arguments(spread, count)
    table = ring_table(kernels.ring, 0, 0, 0, nodes, counts, tokens)
    expected = ring_table(reference, 0, 0, 0, nodes, counts, tokens)
    assert np.array_equal(table.state.tokens(), expected.state.tokens())
    assert np.array_equal(table.state.owners(), expected.state.owners())
    keys = range(300)
    assert [table.walk_names(key, 1) for key in keys] == [
        expected.walk_names(key, 1) for key in keys
    ]


@pytest.mark.ci
@pytest.mark.skipif(kernels.ring is reference, reason="the reference has no partitions")
@pytest.mark.parametrize(("spread", "count"), [("random", 2**22 + 1), ("first bucket", 10**6)])
def test_a_large_table_is_sorted(spread: str, count: int) -> None:
    """The first has the most partitions. An insertion sort would need minutes for the second."""
    nodes, counts, tokens = arguments(spread, count)
    table = ring_table(kernels.ring, 0, 0, 0, nodes, counts, tokens)
    order = np.argsort(tokens, kind="stable")
    assert np.array_equal(table.state.tokens(), tokens[order])
    assert np.array_equal(table.state.owners(), np.repeat(range(len(nodes)), counts)[order])
