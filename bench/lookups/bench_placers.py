"""Rendezvous, AnchorHash and MementoHash: columns of 64-bit integers, and one key at a time.

No package known to us answers columns by these algorithms. The peer of flat rendezvous hashing is a
loop in numba, and the other columns have only a baseline.
Single keys are compared with pymemcache's rendezvous hashing.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

import numpy as np
import pytest

from bench.lookups import loops, without_simd
from bench.lookups.splitmix import MULTIPLIER_1, MULTIPLIER_2, splitmix_column
from bench.support import peers, yardstick
from bench.support.cases import LEVELS, at_level, names, sample, scaled, user_keys, words
from bench.support.harness import Absent, AtMost, Case, Compare, Contestant, Faster, Goal
from ringleader import kernels
from ringleader.placement import AnchorHash, MementoHash, Rendezvous

KEYS = scaled(1_000_000, 2_000)
CALLS = scaled(20_000, 100)
#: With its own hash, pymemcache takes half a millisecond a call.
SLOW_CALLS = scaled(300, 50)
PLAIN = "ringleader, without SIMD"
NUMBA = "numba"


def removed_third(on: Any) -> Any:
    """Every third node has left."""
    for name in on.names[::3]:
        on.remove_node(name)
    return on


def weighted(count: int) -> dict[str, float]:
    return {name: 1.0 + at % 4 for at, name in enumerate(names(count))}


#: The title of each case, how its nodes are placed, and the goals on the widest instructions.
COLUMNS: dict[str, tuple[str, Callable[[], Any], list[Goal]]] = {
    "rendezvous-10": ("10 nodes", lambda: Rendezvous(names(10)), []),
    "rendezvous-100": (
        "100 nodes",
        lambda: Rendezvous(names(100)),
        [AtMost(25), Faster(1.4, NUMBA)],
    ),
    "rendezvous-weighted": (
        "100 weighted nodes",
        lambda: Rendezvous(weighted(100)),
        [Faster(5, NUMBA), Faster(1, NUMBA + without_simd.SUFFIX, PLAIN)],
    ),
    "rendezvous-1000": ("1,000 nodes", lambda: Rendezvous(names(1_000)), []),
    "rendezvous-skeleton": (
        "1,000 nodes in a tree",
        lambda: Rendezvous(names(1_000), skeleton=True, fanout=8),
        [],
    ),
    "anchor": ("1,000 nodes, capacity 2,000", lambda: AnchorHash(names(1_000)), [AtMost(8)]),
    "anchor-tight": (
        "1,000 nodes, capacity 1,100",
        lambda: AnchorHash(names(1_000), capacity=1_100),
        [AtMost(8)],
    ),
    "anchor-shrunk": (
        "666 nodes, capacity 2,000",
        lambda: removed_third(AnchorHash(names(1_000))),
        [],
    ),
    "memento": ("1,000 nodes", lambda: MementoHash(names(1_000)), [AtMost(20)]),
    "memento-shrunk": (
        "666 nodes left of 1,000",
        lambda: removed_third(MementoHash(names(1_000))),
        [],
    ),
}


def verify(on: Any, keys: np.ndarray, answers: np.ndarray) -> None:
    """The answers of a bulk lookup are those that single keys get with plain C."""
    positions, chosen = sample(keys)
    before = kernels.simd()
    kernels.force_simd("scalar")
    try:
        assert answers[positions].tolist() == on.lookup(chosen).tolist()
    finally:
        kernels.force_simd(before)


def ours(name: str, on: Any, keys: np.ndarray, level: str) -> Contestant | Absent:
    if level not in LEVELS:
        return Absent(name, f"this CPU has no {level}")
    out = np.empty(len(keys), np.uint32)
    turn = at_level(level)
    with turn():
        verify(on, keys, on.lookup(keys, out))
    return Contestant(name, lambda: on.lookup(keys, out), len(keys), "ours", turn=turn)


def in_numba(on: Rendezvous, keys: np.ndarray, by_weight: bool = False) -> Contestant | Absent:
    """It has another hash and other salts, so its answers are checked by the definition."""
    name = NUMBA + ", for few distinct weights" * by_weight
    if reason := peers.missing("numba"):
        return Absent(name, reason)
    from bench.lookups import jitted

    weights = np.array([node.weight for node in on.nodes])
    salts = splitmix_column(np.arange(len(weights), dtype=np.uint64))
    out = np.empty(len(keys), np.uint32)
    is_even = (weights == weights[0]).all()

    def run() -> np.ndarray:
        if is_even:
            jitted.rendezvous(keys, salts, out)
        elif by_weight:
            jitted.rendezvous_by_weight(keys, salts, weights, out)
        else:
            jitted.weighted_rendezvous(keys, salts, weights, out)
        return out

    mixed = (splitmix_column(keys[:200])[:, np.newaxis] ^ salts) * MULTIPLIER_1
    draws = (mixed ^ mixed >> 32) * MULTIPLIER_2
    assert np.array_equal(run()[:200], (-np.log1p(draws / -(2.0**64)) / weights).argmin(axis=1))
    return Contestant(name, run, len(keys))


@pytest.mark.parametrize("which", COLUMNS)
def test_column(compare: Compare, which: str) -> None:
    nodes, make, goals = COLUMNS[which]
    on, keys = make(), words(KEYS)
    is_flat = which.startswith("rendezvous") and which != "rendezvous-skeleton"
    is_weighted = which == "rendezvous-weighted"
    fewer = keys[: KEYS // 8] if is_flat else keys  # for those that take long for a key
    compare(
        Case(
            f"`{type(on).__name__}`: look up an array of {KEYS:,} integers, {nodes}",
            "key",
            [
                ours("ringleader", on, keys, LEVELS[-1]),
                ours("ringleader, with AVX2", on, keys, "avx2"),
                ours(PLAIN, on, fewer, "scalar"),
                *([in_numba(on, fewer)] if is_flat else []),
                *([in_numba(on, fewer, True)] if is_weighted else []),
                *(
                    without_simd.peer(in_numba, on, fewer, it)
                    for it in (False, True)
                    if is_weighted
                ),
                *yardstick.floors(keys),
            ],
            goals,
        )
    )


def contestant(name: str, get: Callable[[Any], Any], keys: list[Any], kind: Any) -> Contestant:
    return Contestant(
        name,
        loops.call_loop(get, keys),
        len(keys),
        kind,
        answers=lambda: [get(key) for key in keys],
    )


def pymemcache(
    nodes: list[str], keys: list[str], on: Rendezvous, *, with_mmh3: bool
) -> Contestant | Absent:
    """Its own Murmur3 is written in Python. mmh3 gives the same hashes, in C."""
    needs = ("pymemcache", "mmh3") if with_mmh3 else ("pymemcache",)
    name = " with ".join(needs)
    if reason := peers.missing(*needs):
        return Absent(name, reason)
    from pymemcache.client.rendezvous import RendezvousHash

    theirs = RendezvousHash(list(nodes))
    if with_mmh3:
        import mmh3

        # Its constructor would wrap the function in another one, for the seed, which is 0.
        theirs.hash_function = partial(mmh3.hash, signed=False)
    some = keys[: CALLS // 10 if with_mmh3 else SLOW_CALLS]
    assert [on[key] for key in some] == [theirs.get_node(key) for key in some]
    return contestant(name, theirs.get_node, some, "peer")


def test_single_keys(compare: Compare) -> None:
    """100 nodes, as pymemcache places them; and our own three beside it."""
    nodes, keys = [f"10.0.0.{at}:11211" for at in range(100)], user_keys(CALLS)
    on = Rendezvous(nodes, flavor="pymemcache")
    compare(
        Case(
            "`Rendezvous` in pymemcache's format: look up one key, 100 nodes",
            "call",
            [
                contestant("ringleader", on.get_node, keys, "ours"),
                contestant("ringleader, own format", Rendezvous(nodes).get_node, keys, "ours"),
                contestant("ringleader, AnchorHash", AnchorHash(nodes).get_node, keys, "ours"),
                contestant("ringleader, MementoHash", MementoHash(nodes).get_node, keys, "ours"),
                pymemcache(nodes, keys, on, with_mmh3=True),
                pymemcache(nodes, keys, on, with_mmh3=False),
            ],
            [Faster(100, "pymemcache")],
        )
    )
