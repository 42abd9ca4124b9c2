"""Lookups through the LUT of a small ring give the owners that its points define."""

from concurrent.futures import ThreadPoolExecutor

import numpy as np
import pytest
from support.inverse import around, undo
from support.placers import Named
from support.rings import changing_ring, ring_table

from ringleader import hashing, kernels
from ringleader._native import keys, ring

XXH3, XXH64 = 0, 1


def nodes_of(count: int) -> tuple[Named, ...]:
    return tuple(Named(f"node-{number:03}") for number in range(count))


def owners(table, column) -> np.ndarray:
    found = np.full(len(column), 2**32 - 1, np.uint32)
    table.lookup(keys.Column(column), found, 0, len(column))
    return found


def successors(table, hashes: np.ndarray) -> np.ndarray:
    return table.state.owners()[
        np.searchsorted(table.state.tokens(), hashes) % table.state.point_count
    ]


def makes_lut(table) -> bool:
    """Look up enough keys, and return whether the table has grown."""
    before = table.nbytes
    owners(table, np.arange(4 * table.state.point_count + 64))
    return table.nbytes > before


def warm_up(table) -> None:
    """A ring that was never changed gets its LUT, except with AVX-512, which reads none."""
    assert makes_lut(table) == (kernels.simd() != "avx512")


def check_borders(table, seed: int = 0) -> None:
    """Ask for the tokens, the borders of their entries, and the neighbours of both."""
    tokens = table.state.tokens()[:: 1 + table.state.point_count // 300]
    borders = [tokens >> np.uint64(shift) << np.uint64(shift) for shift in range(46, 59)]
    chance = np.random.default_rng(seed % 99).integers(0, 2**64, 3001, np.uint64)
    hashes = np.concatenate([around(np.concatenate([tokens, *borders])), chance])
    assert np.array_equal(owners(table, undo(hashes, seed)), successors(table, hashes))


@pytest.mark.parametrize(("node_count", "points"), [(1, 1), (3, 160), (100, 160), (255, 128)])
@pytest.mark.parametrize("seed", [0, 2**64 - 5])
def test_integers(simd, seed, node_count, points):
    table = ring_table(ring, XXH3, seed, 0, nodes_of(node_count), [points] * node_count)
    warm_up(table)
    check_borders(table, seed)


@pytest.mark.parametrize("kept", [0, 2**64 - 2**60, 2**40 - 1, 2**63 + 3])
@pytest.mark.parametrize("flipped", [0, 2**64 - 1])
def test_crowded_and_equal_tokens(simd, flipped, kept):
    tokens = np.random.default_rng(1).integers(0, 2**64, 300, np.uint64)
    tokens = tokens & np.uint64(kept) ^ np.uint64(flipped)
    table = ring_table(ring, XXH3, 0, 0, nodes_of(4), [100, 0, 100, 100], tokens)
    warm_up(table)
    check_borders(table)


@pytest.mark.parametrize("kind", [XXH3, XXH64])
@pytest.mark.parametrize("size", [64, 511, 512, 513, 1025, 2500])
def test_columns_give_the_same_owners_with_and_without_a_lut(simd, kind, size):
    for column in np.arange(size, dtype=np.int32), [f"user:{at}" for at in range(size)]:
        table = ring_table(ring, kind, 7, 0, nodes_of(10), [160] * 10)
        without = owners(table, column)
        warm_up(table)
        assert np.array_equal(owners(table, column), without)


def test_a_changed_ring_gets_a_new_lut_with_its_new_positions(simd):
    base = changing_ring(ring)
    base.build(XXH3, 0, 0, nodes_of(20), [50] * 20)
    first = base.table
    warm_up(first)
    for change in (
        lambda: base.add(0, Named("a"), 50),
        lambda: base.drop(5),
        lambda: base.set(3, base.table.nodes[3], 0),
        lambda: base.add(1, Named("b"), 70),
    ):
        change()
        assert makes_lut(base.table)
        check_borders(base.table)
    check_borders(first)


@pytest.mark.parametrize(("node_count", "points"), [(256, 1), (2, 16_385)])
def test_a_larger_ring_has_no_lut(node_count, points):
    table = ring_table(ring, XXH3, 0, 0, nodes_of(node_count), [points] * node_count)
    assert not makes_lut(table)
    check_borders(table)


def test_the_lut_is_made_only_after_enough_keys_in_long_calls(simd):
    table = ring_table(ring, XXH3, 0, 0, nodes_of(10), [100] * 10)
    before = table.nbytes
    for size in [63] * 100 + [1000] * 3:
        owners(table, np.arange(size))
    assert table.nbytes == before
    owners(table, np.arange(1000))
    assert (table.nbytes > before) == (simd != "avx512")


def test_threads_may_make_the_lut_at_once():
    words = np.arange(20_000, dtype=np.uint64)
    hashes = hashing.xxh3_64_column(words)
    with ThreadPoolExecutor(4) as pool:
        for node_count in range(1, 20):
            table = ring_table(ring, XXH3, 0, 0, nodes_of(node_count), [160] * node_count)
            for found in pool.map(owners, [table] * 4, [words] * 4):
                assert np.array_equal(found, successors(table, hashes))
