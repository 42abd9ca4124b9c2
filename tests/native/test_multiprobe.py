"""Multi-probe hashing: the kernel against distances sorted one by one."""

from typing import Any

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.inverse import COLLIDING, around, undo
from support.placers import KEYS, MURMUR3, SIPHASH13, XXH3, XXH64, owners, placer, replicas, words

from ringleader._native import multiprobe as native
from ringleader._reference import multiprobe as reference
from ringleader._reference.placer import rehash


def both(
    counts: list[int], probes: int = 21, kind: int = XXH3, seed: int = 0, names: Any = None
) -> tuple[Any, Any, list[str]]:
    names = tuple(names or (f"node-{number}" for number in range(len(counts))))
    given = np.array(counts, dtype=np.uint32)
    one = native.State(kind, seed, 0, probes, names, given)
    two = reference.State(kind, seed, 0, probes, names, given)
    assert one.tokens().tolist() == two.tokens().tolist()
    assert one.owners().tolist() == two.owners().tolist()
    return one, two, list(names)


def compare(counts: list[int], keys: Any, wanted: tuple[int, ...] = (1, 2), **how: Any) -> None:
    one, two, names = both(counts, **how)
    first, second = placer("_native", one, names), placer("_reference", two, names)
    assert owners("_native", first, keys) == owners("_reference", second, keys)
    for n in wanted:
        assert replicas("_native", first, keys, n) == replicas("_reference", second, keys, n)


@pytest.mark.ci
@pytest.mark.parametrize("kind", [XXH3, XXH64, MURMUR3, SIPHASH13])
def test_implementations(simd: str, kind: int) -> None:
    compare([1, 2, 0, 1, 5], KEYS, (1, 2, 4), kind=kind, seed=3)
    compare([1, 2, 0, 1, 5], words(100), (1, 4), kind=kind, seed=3)


@pytest.mark.parametrize("count", [1, 2, 3, 50, 1000])
def test_implementations_with_many_nodes(simd: str, count: int) -> None:
    one, two, names = both([1] * count)
    first, second = placer("_native", one, names), placer("_reference", two, names)
    keys = words(700)
    assert owners("_native", first, keys) == owners("_reference", second, keys)


@pytest.mark.ci("scalar-1024", "avx2-1024", "avx512-1024")
@pytest.mark.parametrize("probes", [1, 2, 3, 100, 1024])
def test_numbers_of_probes(simd: str, probes: int) -> None:
    compare([1] * 7, words(17), (3, 7), probes=probes)


@pytest.mark.ci
def test_probes_that_are_set_aside(simd: str) -> None:
    """So many points, and so few buckets a point, that a list of them overflows again and again."""
    one, two, names = both([1500] * 50, probes=300)
    first, second = placer("_native", one, names), placer("_reference", two, names)
    keys = words(48)
    assert owners("_native", first, keys) == owners("_reference", second, keys)


def keys_probing(probes: Any) -> Any:
    """The int keys whose first probes these are: `rehash` and the hash, undone."""
    mixed = probes ^ probes >> 31 ^ probes >> 62
    mixed *= np.uint64(pow(0x94D049BB133111EB, -1, 2**64))
    mixed = mixed ^ mixed >> 27 ^ mixed >> 54
    mixed *= np.uint64(pow(0xBF58476D1CE4E5B9, -1, 2**64))
    hashes = mixed ^ mixed >> 30 ^ mixed >> 60
    assert rehash(int(hashes[0]), 0) == probes[0]
    return undo(hashes)


@pytest.mark.ci
@pytest.mark.daily(every=7)
@pytest.mark.parametrize("count", [1, 2, 64, 16_000, 300_000])
@pytest.mark.parametrize("probes", [1, 2, 21])
def test_arrays_have_the_owners_of_single_keys(simd: str, count: int, probes: int) -> None:
    """Single keys never pass a filter. Some probes hit a point, or miss it by any power of two."""
    names = tuple(f"node-{number}" for number in range(min(count, 100)))
    counts = np.full(len(names), count // len(names), np.uint32)
    state = native.State(XXH3, 0, 0, probes, names, counts)
    tokens = state.tokens()
    chosen = around(np.concatenate([tokens[:6], tokens[-6:]]))
    powers = np.uint64(1) << np.arange(24, 64, dtype=np.uint64)[:, np.newaxis]
    near = np.concatenate([chosen, (chosen - powers).ravel(), (chosen + powers).ravel()])
    keys = np.concatenate([keys_probing(near), words(3000)])
    on = placer("_native", state, names)
    assert owners("_native", on, keys) == [on.owner(key) for key in keys.tolist()]


def test_probes_that_are_almost_equally_close(simd: str) -> None:
    """Of many keys, those whose two probes differ least in their distances to two points."""
    one, two, names = both([1] * 50, probes=2)
    tokens, hashes = one.tokens(), words(300_000)
    distances = []
    for turn in range(2):
        probes = hashes + np.uint64(turn * 0x9E3779B97F4A7C15)
        probes = (probes ^ probes >> 30) * np.uint64(0xBF58476D1CE4E5B9)
        probes = (probes ^ probes >> 27) * np.uint64(0x94D049BB133111EB)
        probes ^= probes >> 31
        distances.append(tokens[np.searchsorted(tokens, probes) % len(tokens)] - probes)
    gaps = np.maximum(*distances) - np.minimum(*distances)
    assert (gaps < 2**43).sum() > 2  # less than a step of the filter
    keys = undo(hashes[np.argpartition(gaps, 96)[:96]])
    first, second = placer("_native", one, names), placer("_reference", two, names)
    assert owners("_native", first, keys) == owners("_reference", second, keys)


@pytest.mark.parametrize("pair", COLLIDING)
def test_equal_tokens_belong_to_the_first_name(simd: str, pair: tuple[str, str]) -> None:
    names = sorted([*pair, "z"])
    compare([1, 1, 1], words(200), (1, 2, 3), names=names)
    one, _, _ = both([1, 1, 1], names=names)
    seen = owners("_native", placer("_native", one, names), words(2000))
    assert len(set(seen)) == 2


@pytest.mark.ci
@given(
    st.lists(st.integers(0, 5), min_size=1, max_size=30).filter(any),
    st.integers(1, 30),
    st.integers(0, 2**64 - 1),
)
@settings(max_examples=60)
def test_implementations_at_any_counts(counts: list[int], probes: int, seed: int) -> None:
    live = sum(count > 0 for count in counts)
    compare(counts, words(33), (1, live), probes=probes, seed=seed)


def test_replicas_keep_their_order_without_one_node() -> None:
    names = tuple(f"node-{number}" for number in range(12))
    whole = native.State(XXH3, 0, 0, 21, names, np.ones(12, np.uint32))
    keys = words(300)
    rows = replicas("_native", placer("_native", whole, names), keys, 12)
    for gone in (0, 5, 11):
        counts = np.ones(12, np.uint32)
        counts[gone] = 0
        without = native.State(XXH3, 0, 0, 21, names, counts)
        found = replicas("_native", placer("_native", without, names), keys, 11)
        assert found == [[at for at in row if at != gone] for row in rows]


@pytest.mark.parametrize("module", [native, reference])
def test_what_is_refused(module: Any) -> None:
    one = np.ones(1, np.uint32)
    for probes in (0, 1025):
        with pytest.raises(ValueError, match="probes"):
            module.State(XXH3, 0, 0, probes, ("a",), one)
    with pytest.raises(ValueError, match="counts for"):
        module.State(XXH3, 0, 0, 21, ("a", "b"), one)
    with pytest.raises(ValueError, match="points"):
        module.State(XXH3, 0, 0, 21, ("a",), one * 0)
