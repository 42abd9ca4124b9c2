"""The first distinct nodes of a key: one key at a time, for a whole column, and in batches."""

from collections.abc import Callable
from typing import Any

import numpy as np
import pytest
from numpy.typing import NDArray

from bench.lookups import columns, rings
from bench.lookups.splitmix import splitmix_column
from bench.support.cases import SAMPLE_KEYS, names, ring, scaled, user_keys, words
from bench.support.harness import Absent, AtMost, Case, Compare, Contestant, Faster
from ringleader import HashRing, Node, Replicas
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


def walked(
    tokens: NDArray[np.uint64], owners: NDArray[np.uint32], hashed: int, count: int
) -> list[int]:
    """The definition: clockwise from the hash, every node the first time it is met."""
    found: list[int] = []
    at = int(np.searchsorted(tokens, np.uint64(hashed)))
    while len(found) < count:
        owner = int(owners[at % len(owners)])
        if owner not in found:
            found.append(owner)
        at += 1
    return found


def precomputed(on: HashRing, count: int, keys: NDArray[np.uint64]) -> list[Contestant | Absent]:
    """The peers have the nodes of every point beforehand. They search, and take rows."""
    tokens, owners = on.tokens, on.token_owners
    rows = np.array([walked(tokens, owners, int(token), count) for token in tokens], np.uint32)
    points = np.arange(len(tokens), dtype=np.uint32)
    hashes = splitmix_column(keys[:SAMPLE_KEYS]).tolist()

    def entry(peer: columns.ColumnPeer) -> Contestant | Absent:
        search = peer.enter(tokens, points, keys)
        if isinstance(search, Absent):
            return search
        out = np.empty((len(keys), count), np.uint32)

        def run() -> NDArray[np.uint32]:
            return np.take(rows, search.run(), axis=0, out=out, mode="clip")

        assert run()[:SAMPLE_KEYS].tolist() == [walked(tokens, owners, it, count) for it in hashes]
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


@pytest.mark.parametrize(
    ("count", "node_count"),
    [(3, 5), (5, scaled(100, 10)), (REPLICAS, NODES)],
    ids=["tiny", "small", "medium"],
)
def test_lookup_replicas(compare: Compare, count: int, node_count: int) -> None:
    keys = words(KEYS)
    on = ring(node_count)
    out = np.empty((KEYS, count), np.uint32)
    on.lookup_replicas(keys, count, out)
    tokens, owners = on.tokens, on.token_owners
    for key, found in zip(keys[:SAMPLE_KEYS], out[:SAMPLE_KEYS].tolist(), strict=True):
        assert found == walked(tokens, owners, reference.xxh3_64(key), count)
    compare(
        Case(
            f"Find {count} replicas for an array of {KEYS:,} integers, {node_count:,} nodes",
            "key",
            [
                Contestant(
                    "ringleader", lambda: on.lookup_replicas(keys, count, out), KEYS, "ours"
                ),
                *precomputed(on, count, keys[:PEER_KEYS]),
            ],
            [AtMost(9)],
        )
    )


@pytest.mark.parametrize("size", [10, 1_000])
def test_group_keys(compare: Compare, size: int) -> None:
    """A gateway's main step. The peer sorts the result of our own `lookup_replicas`."""
    dcs = ("eu", "us", "ap")
    on = HashRing(Node(f"{dc}-{number}", dc=dc) for dc in dcs for number in range(10))
    keys, policy, servers = user_keys(size), Replicas(dict.fromkeys(dcs, 1)), on.names

    def grouped() -> dict[str, list[str]]:
        return on.group_keys(keys, policy)

    def by_hand() -> dict[str, list[str]]:
        flat = on.lookup_replicas(keys, policy).ravel().astype(np.uint16)
        picked = np.array(keys, object)[flat.argsort(kind="stable") // policy.total].tolist()
        ends = np.bincount(flat, minlength=len(servers)).cumsum().tolist()
        bounds = zip(servers, [0, *ends], ends, strict=False)
        return {name: picked[lo:hi] for name, lo, hi in bounds if lo < hi}

    assert grouped() == by_hand()
    peer = "NumPy, sorting our replicas"
    compare(
        Case(
            f"Group {size:,} strings by their 3 replicas, 30 nodes",
            "key",
            [
                Contestant(
                    "ringleader", grouped, size, "ours", answers=lambda: [*grouped().values()]
                ),
                Contestant(peer, by_hand, size, answers=lambda: [*by_hand().values()]),
            ],
            [Faster(2, peer)],
        )
    )
