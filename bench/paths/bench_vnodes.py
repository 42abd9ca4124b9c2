"""The placement of virtual nodes: a ring is built from names, or loaded from its saved form.

The NumPy peer hashes and sorts the points, but builds no index for lookups. The limit only sorts as
many hashes. The slow contestants take part only in the smallest ring.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable

import numpy as np
import pytest

from bench.lookups import rings
from bench.page.contents import REFERENCE
from bench.support.cases import SEED, VNODES, names, scaled
from bench.support.harness import Absent, Case, Compare, Contestant
from ringleader import HashRing
from ringleader._reference.ring import Table

SIZES = 1_000, 10_000, 50_000


def with_numpy(nodes: list[str]) -> tuple[np.ndarray, np.ndarray]:
    """Return the sorted tokens, which are from SplitMix64's finalizer, and their owners."""
    seeds = np.array([zlib.crc32(name.encode()) << 32 for name in nodes], np.uint64)
    tokens = (seeds[:, None] + np.arange(VNODES, dtype=np.uint64)).ravel()
    for shift, factor in ((30, 0xBF58476D1CE4E5B9), (27, 0x94D049BB133111EB)):
        tokens ^= tokens >> np.uint64(shift)
        tokens *= np.uint64(factor)
    order = np.argsort(tokens)
    return tokens[order], order // VNODES


def ours(make: Callable[[], HashRing], points: int) -> Contestant:
    return Contestant("ringleader", make, points, "ours", answers=lambda: make().token_owners)


def only_sorting(points: int) -> Contestant:
    hashes = np.random.default_rng(SEED).integers(0, 2**64, points, dtype=np.uint64)
    return Contestant("NumPy's sort of as many hashes", lambda: np.sort(hashes), points, "floor")


def slow_ones(nodes: list[str]) -> list[Contestant | Absent]:
    """Return the fastest library, and our reference with a tenth of the nodes."""
    built, peer = HashRing(nodes[::10]), rings.UhashringXxhash()

    def by_reference() -> np.ndarray:
        return Table(0, 0, 0, built.nodes, [VNODES] * len(built)).owners()

    assert np.array_equal(by_reference(), built.token_owners)
    return [
        Absent(peer.name, reason)
        if (reason := peer.missing())
        else Contestant(peer.name, lambda: peer.build(nodes).get_node("key"), len(nodes) * VNODES),
        Contestant(REFERENCE, by_reference, built.point_count, "ours"),
    ]


@pytest.mark.parametrize("size", SIZES)
@pytest.mark.headline("1000")
def test_build(compare: Compare, size: int) -> None:
    nodes = names(scaled(size, size // 200))
    points = len(nodes) * VNODES
    contestants = [
        ours(lambda: HashRing(nodes), points),
        Contestant("NumPy", lambda: with_numpy(nodes), points),
        *(slow_ones(nodes) if size == SIZES[0] else ()),
        only_sorting(points),
    ]
    title = f"Place the virtual nodes of {len(nodes):,} nodes"
    compare(Case(title, "point", contestants, in_cpu_time=True))


@pytest.mark.parametrize("size", SIZES)
def test_load(compare: Compare, size: int) -> None:
    built = HashRing(names(scaled(size, size // 200)))
    saved, points = built.to_bytes(), built.point_count
    assert np.array_equal(HashRing.from_bytes(saved).tokens, built.tokens)
    contestants = [ours(lambda: HashRing.from_bytes(saved), points), only_sorting(points)]
    title = f"Load a saved ring of {len(built):,} nodes"
    compare(Case(title, "point", contestants, in_cpu_time=True))
