"""The placement of virtual nodes: a ring is built from names, or loaded from its saved form.

The NumPy peers hash and sort the points, but build no index for lookups, and check no name. The
faster one also gives up 16 bits of each token. The baseline only sorts as many hashes. The slow
contestants take part only with 1,000 nodes.
"""

import zlib
from collections.abc import Callable, Iterable
from random import Random

import numpy as np
import pytest

from bench.lookups import rings
from bench.paths import reference
from bench.support.cases import SEED, VNODES, names, scaled
from bench.support.harness import Absent, Case, Compare, Contestant, Faster, Kind, Within
from ringleader import HashRing

SIZES = 100, 1_000, 10_000, 50_000
PACKED = "NumPy sort without an index"
BUILDING = "building it from the names"


def seeds_of(nodes: Iterable[str]) -> np.ndarray:
    return np.array([zlib.crc32(name.encode()) << 32 for name in nodes], np.uint64)


def mixed(tokens: np.ndarray) -> np.ndarray:
    """Apply SplitMix64's finalizer in place."""
    for shift, factor in ((30, 0xBF58476D1CE4E5B9), (27, 0x94D049BB133111EB)):
        tokens ^= tokens >> np.uint64(shift)
        tokens *= np.uint64(factor)
    return tokens


def tokens_of(nodes: list[str]) -> np.ndarray:
    """Return a row of tokens for each node."""
    return mixed(seeds_of(nodes)[:, None] + np.arange(VNODES, dtype=np.uint64))


def with_argsort(nodes: list[str]) -> tuple[np.ndarray, np.ndarray]:
    """Return the sorted tokens and their owners."""
    tokens = tokens_of(nodes).ravel()
    order = np.argsort(tokens)
    return tokens[order], order // VNODES


def with_packed_owners(nodes: list[str]) -> tuple[np.ndarray, np.ndarray]:
    """The same with a plain sort, because the low 16 bits of each token hold its owner."""
    return packed(tokens_of(nodes), np.arange(len(nodes), dtype=np.uint64)[:, None])


def with_weights(weights: dict[str, float]) -> tuple[np.ndarray, np.ndarray]:
    """The same for nodes that have different numbers of points."""
    counts = (np.fromiter(weights.values(), float) * VNODES + 0.5).astype(np.intp)
    tokens = (seeds_of(weights) - (counts.cumsum() - counts).astype(np.uint64)).repeat(counts)
    tokens += np.arange(len(tokens), dtype=np.uint64)
    return packed(mixed(tokens), np.arange(len(weights), dtype=np.uint64).repeat(counts))


def packed(tokens: np.ndarray, owners: np.ndarray) -> tuple[np.ndarray, np.ndarray]:
    tokens &= ~np.uint64(0xFFFF)
    tokens |= owners
    tokens = tokens.ravel()
    tokens.sort()
    return tokens, tokens.astype(np.uint16)


def ours(make: Callable[[], HashRing], points: int) -> Contestant:
    return Contestant("ringleader", make, points, "ours", answers=lambda: make().token_owners)


def only_sorting(points: int) -> Contestant:
    hashes = np.random.default_rng(SEED).integers(0, 2**64, points, dtype=np.uint64)
    return Contestant("NumPy's sort of as many hashes", lambda: np.sort(hashes), points, "floor")


def slow_ones(nodes: list[str]) -> list[Contestant | Absent]:
    """Return the fastest library, and our reference with a tenth of the nodes."""
    peer = rings.UhashringXxhash()
    return [
        Absent(peer.name, reason)
        if (reason := peer.missing())
        else Contestant(peer.name, lambda: peer.build(nodes).get_node("key"), len(nodes) * VNODES),
        reference.building(HashRing(nodes[::10])),
    ]


@pytest.mark.parametrize("size", SIZES)
@pytest.mark.headline("1000")
def test_build(compare: Compare, size: int) -> None:
    nodes = names(scaled(size, 1 + size // 200))
    points = len(nodes) * VNODES
    contestants = [
        ours(lambda: HashRing(nodes), points),
        Contestant(PACKED, lambda: with_packed_owners(nodes), points),
        Contestant("NumPy with argsort", lambda: with_argsort(nodes), points),
        *(slow_ones(nodes) if size == 1_000 else ()),
        only_sorting(points),
    ]
    title = f"Place the virtual nodes of {len(nodes):,} nodes"
    goal = Within(1.1, PACKED) if size < 1_000 else Faster(1.3, PACKED)
    rounds = scaled(15 if size <= 10_000 else 3, 2)
    compare(Case(title, "point", contestants, [goal], in_cpu_time=True, rounds=rounds))


@pytest.mark.parametrize("size", SIZES[:2])
def test_build_weighted(compare: Compare, size: int) -> None:
    nodes = names(scaled(size, 1 + size // 200))
    weights = dict(zip(nodes, Random(SEED).choices([0.5, 1, 1.5, 2], k=len(nodes)), strict=True))
    points = HashRing(weights).point_count
    assert len(with_weights(weights)[0]) == points
    contestants = [
        ours(lambda: HashRing(weights), points),
        Contestant(PACKED, lambda: with_weights(weights), points),
        only_sorting(points),
    ]
    title = f"Place the virtual nodes of {len(nodes):,} nodes with weights"
    compare(Case(title, "point", contestants, in_cpu_time=True, rounds=scaled(15, 2)))


@pytest.mark.parametrize("size", SIZES)
def test_load(compare: Compare, size: int) -> None:
    nodes = names(scaled(size, 1 + size // 200))
    built = HashRing(nodes)
    saved, points = built.to_bytes(), built.point_count
    assert np.array_equal(HashRing.from_bytes(saved).tokens, built.tokens)
    contestants = [
        ours(lambda: HashRing.from_bytes(saved), points),
        Contestant(
            BUILDING,
            lambda: HashRing(nodes),
            points,
            "floor",
            answers=lambda: HashRing(nodes).tokens,
        ),
    ]
    title = f"Load a saved ring of {len(built):,} nodes"
    compare(Case(title, "point", contestants, [Within(1.5, BUILDING)], in_cpu_time=True))


def test_set_nodes(compare: Compare) -> None:
    """A lap adds one server and removes it again. Service discovery gives a whole list for each."""
    nodes = names(scaled(1_000, 20))
    lists = [*nodes, "extra"], nodes

    def by_set_nodes(ring: HashRing) -> None:
        for wanted in lists:
            ring.set_nodes(wanted)

    def by_hand(ring: HashRing) -> None:
        for wanted in lists:
            old, new = set(ring.names), set(wanted)
            for name in old - new:
                ring.remove_node(name)
            for name in new - old:
                ring.add_node(name)

    def by_changes(ring: HashRing) -> None:
        ring.add_node("extra")
        ring.remove_node("extra")

    def entered(name: str, lap: Callable[[HashRing], None], kind: Kind) -> Contestant:
        ring = HashRing(nodes)
        return Contestant(name, lambda: lap(ring), 2, kind, answers=lambda: ring.token_owners)

    changes = "`add_node` and `remove_node` alone"
    contestants = [
        entered("ringleader", by_set_nodes, "ours"),
        entered("comparing only the names by hand", by_hand, "peer"),
        entered(changes, by_changes, "floor"),
    ]
    title = f"`set_nodes` with one changed server of {len(nodes):,}"
    compare(Case(title, "change", contestants, [Within(4, changes)], in_cpu_time=True))
