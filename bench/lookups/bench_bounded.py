"""Bounded loads: whole columns, and one place taken and given back at a time."""

from typing import Any

import numpy as np
import pytest
from numpy.typing import NDArray

from bench.lookups import columns
from bench.support.cases import ring, scaled, user_keys, words
from bench.support.harness import Absent, AtMost, Case, Compare, Contestant
from ringleader.placement import BoundedKeys, BoundedLoads, assign_bounded
from ringleader.placement.bounded import capacities

NODES = scaled(1_000, 20)
KEYS = scaled(1_000_000, 2_000)
CALLS = scaled(50_000, 100)
#: Its keys move about: fewer calls are enough to see what they cost.
TRACKED_CALLS = scaled(5_000, 50)


def verified(keys: NDArray[np.uint64], c: float) -> None:
    """Nobody is above the bound, and no fewer keys can be diverted."""
    on = ring(NODES)
    found, owners = assign_bounded(on, keys, c), on.lookup(keys)
    room = np.array(capacities(on.nodes, len(keys), c))
    assert (np.bincount(found, minlength=NODES) <= room).all()
    fewest = np.maximum(0, np.bincount(owners, minlength=NODES) - room).sum()
    assert (found != owners).sum() == fewest


def in_order(peer: columns.ColumnPeer, keys: NDArray[np.uint64], c: float) -> Contestant | Absent:
    """The peer finds each key's point by a search, and then serves the keys in their order."""
    on = ring(NODES)
    owners, room = on.token_owners, np.array(capacities(on.nodes, len(keys), c))
    search = peer.enter(on.tokens, np.arange(on.point_count, dtype=np.uint32), keys)
    if isinstance(search, Absent):
        return search
    from bench.lookups.jitted import first_with_room

    def run() -> Any:
        found = search.run()
        first_with_room(found, owners, room.copy())
        return found

    assert (np.bincount(run(), minlength=NODES) <= room).all()
    return Contestant(search.name, run, len(keys))


@pytest.mark.parametrize("c", [1.25, 1.05, 1.01])
def test_assign_bounded(compare: Compare, c: float) -> None:
    keys, on = words(KEYS), ring(NODES)
    verified(keys, c)
    out = np.empty(KEYS, np.uint32)
    compare(
        Case(
            f"`assign_bounded`: {KEYS:,} integers, {NODES:,} nodes, loads up to {c} times the mean",
            "key",
            [
                Contestant("ringleader", lambda: assign_bounded(on, keys, c, out), KEYS, "ours"),
                Contestant(
                    "our lookup without a bound", lambda: on.lookup(keys, out), KEYS, "floor"
                ),
                *(in_order(peer, keys, c) for peer in columns.NUMBA_BUCKETS[:2]),
            ],
            [AtMost(30)],
        )
    )


def test_acquire_and_release(compare: Compare) -> None:
    """With so much held that the bound is felt."""
    keys, on = user_keys(CALLS), ring(NODES)
    loads = BoundedLoads(on, 1.25)
    for key in keys:
        loads.acquire(key)
    before = loads.loads()
    acquire, release = loads.acquire, loads.release

    def both() -> str:
        for key in keys:
            name = acquire(key)
            release(name)
        return name

    def owners() -> str:
        for key in keys:
            name = get(key)
        return name

    get = on.get_node
    workers = BoundedKeys(on, 1.25)
    for key in keys:
        workers.acquire(key)
    others = [f"other:{number}" for number in range(TRACKED_CALLS)]

    def tracked() -> int:
        for key in others:
            workers.acquire(key)
        for key in others:
            workers.release(key)
        workers.moves()
        return len(workers)

    compare(
        Case(
            f"acquire and release, {NODES:,} nodes, {CALLS:,} places taken",
            "pair",
            [
                Contestant("ringleader", both, CALLS, "ours"),
                Contestant("BoundedKeys, which keeps the keys", tracked, TRACKED_CALLS, "ours"),
                Contestant("get_node, without a bound", owners, CALLS, "floor"),
            ],
            [AtMost(2_000)],
        )
    )
    assert loads.loads() == before
