"""The first three distinct nodes of a key, one key at a time and for a whole column."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import numpy as np
from numpy.typing import NDArray

from bench.lookups import columns, rings
from bench.lookups.splitmix import splitmix_column
from bench.support.cases import SAMPLE_KEYS, names, ring, scaled, user_keys, words
from bench.support.harness import Absent, AtMost, Case, Compare, Contestant
from ringleader._reference import hashing as reference

NODES = scaled(1_000, 20)
REPLICAS = 3
CALLS = scaled(20_000, 100)
#: A peer that copies half its ring for every call gets fewer of them.
SLOW_CALLS = scaled(1_000, 100)
KEYS = scaled(10_000_000, 2_000)
PEER_KEYS = scaled(1_000_000, 2_000)


def call_loop(get: Callable[[Any, int], Any], keys: list[Any]) -> Callable[[], Any]:
    def run() -> Any:
        for key in keys:
            answer = get(key, REPLICAS)
        return answer

    return run


def contestant(
    name: str, get: Callable[[Any, int], Any], keys: list[Any], kind: Any = "peer"
) -> Contestant:
    for key in keys[:SAMPLE_KEYS]:
        found = get(key, REPLICAS)
        assert len(found) == len(set(found)) == REPLICAS, name
        assert set(found) <= set(names(NODES)), name
    return Contestant(
        name,
        call_loop(get, keys),
        len(keys),
        kind,
        answers=lambda: [get(key, REPLICAS) for key in keys],
    )


def rival(peer: rings.ChangingPeer, keys: list[str]) -> Contestant | Absent:
    if reason := peer.missing():
        return Absent(peer.name, reason)
    calls = SLOW_CALLS if isinstance(peer, rings.Uhashring) else CALLS
    return contestant(peer.name, peer.replicas(peer.build(names(NODES))), peer.keys(keys[:calls]))


def walked(tokens: NDArray[np.uint64], owners: NDArray[np.uint32], hashed: int) -> list[int]:
    """The definition: clockwise from the hash, every node the first time it is met."""
    found: list[int] = []
    at = int(np.searchsorted(tokens, np.uint64(hashed)))
    while len(found) < REPLICAS:
        owner = int(owners[at % len(owners)])
        if owner not in found:
            found.append(owner)
        at += 1
    return found


def precomputed(keys: NDArray[np.uint64]) -> list[Contestant | Absent]:
    """The peers have the three nodes of every point beforehand. They search, and take rows."""
    on = ring(NODES)
    tokens, owners = on.tokens, on.token_owners
    rows = np.array([walked(tokens, owners, int(token)) for token in tokens], np.uint32)
    points = np.arange(len(tokens), dtype=np.uint32)
    hashes = splitmix_column(keys[:SAMPLE_KEYS]).tolist()

    def entry(peer: columns.ColumnPeer) -> Contestant | Absent:
        search = peer.enter(tokens, points, keys)
        if isinstance(search, Absent):
            return search
        out = np.empty((len(keys), REPLICAS), np.uint32)

        def run() -> NDArray[np.uint32]:
            return np.take(rows, search.run(), axis=0, out=out, mode="clip")

        assert run()[:SAMPLE_KEYS].tolist() == [walked(tokens, owners, each) for each in hashes]
        return Contestant(f"{peer.name}, and a table of replicas", run, len(keys))

    return [entry(peer) for peer in (columns.NUMPY, *columns.NUMBA_BUCKETS[:2])]


def test_get_nodes(compare: Compare) -> None:
    keys = user_keys(CALLS)
    on = ring(NODES)
    positions = on.lookup_replicas(keys[:SAMPLE_KEYS], REPLICAS)
    for key, row in zip(keys, positions.tolist(), strict=False):
        assert on.get_nodes(key, REPLICAS) == [on.names[at] for at in row]
    compare(
        Case(
            f"Find {REPLICAS} replicas of one key, {NODES:,} nodes",
            "call",
            [
                contestant("ringleader", on.get_nodes, keys, "ours"),
                *(rival(peer, keys) for peer in rings.RINGS),
            ],
            [AtMost(150)],
        )
    )


def test_lookup_replicas(compare: Compare) -> None:
    keys = words(KEYS)
    on = ring(NODES)
    out = np.empty((KEYS, REPLICAS), np.uint32)
    on.lookup_replicas(keys, REPLICAS, out)
    tokens, owners = on.tokens, on.token_owners
    for key, found in zip(keys[:SAMPLE_KEYS], out[:SAMPLE_KEYS].tolist(), strict=True):
        assert found == walked(tokens, owners, reference.xxh3_64(key))
    compare(
        Case(
            f"Find {REPLICAS} replicas for an array of {KEYS:,} integers, {NODES:,} nodes",
            "key",
            [
                Contestant(
                    "ringleader", lambda: on.lookup_replicas(keys, REPLICAS, out), KEYS, "ours"
                ),
                *precomputed(keys[:PEER_KEYS]),
            ],
            [AtMost(9)],
        )
    )
