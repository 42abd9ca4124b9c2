"""What routers ask for: excluded nodes, the subsets of tenants, batches, and missing keys.

Each stands beside the plain lookup of the same keys.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

import numpy as np
import pytest

from bench.lookups import loops
from bench.support import peers
from bench.support.cases import SEED, arrow_texts, names, ring, scaled, user_keys, words
from bench.support.harness import Case, Compare, Contestant, Within
from ringleader import Exclusion, HashRing, Node, Replicas, placement

NODES = 100
KEYS = scaled(1_000_000, 2_000)
CALLS = scaled(20_000, 200)
PLAIN = "the plain lookup"

LOCATORS: dict[str, Callable[[list[str]], Any]] = {
    "ring": HashRing,
    "rendezvous": placement.Rendezvous,
    "maglev": placement.Maglev,
    "jump": placement.JumpHash,
    "partitions": lambda nodes: placement.Partitions(14, 3, nodes),
}
DOWN = Exclusion(names(NODES)[::10])
WITHOUT = f"a prepared tenth of {NODES} nodes excluded"


def beside_plain(
    title: str, unit: str, ours: Callable[[], Any], plain: Callable[[], Any], ops: int, times: float
) -> Case:
    contestants = [
        Contestant("ringleader", ours, ops, "ours"),
        Contestant(PLAIN, plain, ops, "floor"),
    ]
    return Case(title, unit, contestants, [Within(times, PLAIN)])


@pytest.mark.parametrize("kind", LOCATORS)
def test_exclude_one_key(compare: Compare, kind: str) -> None:
    get_node, keys, down = LOCATORS[kind](names(NODES)).get_node, user_keys(CALLS), DOWN

    def lap() -> Any:
        for key in keys:
            answer = get_node(key, exclude=down)
        return answer

    assert down.isdisjoint(get_node(key, exclude=down) for key in keys)
    title = f"`{type(get_node.__self__).__name__}.get_node` of one key, {WITHOUT}"
    compare(beside_plain(title, "call", lap, loops.call_loop(get_node, keys), len(keys), 1.5))


@pytest.mark.parametrize("kind", LOCATORS)
def test_exclude_three_of_one_key(compare: Compare, kind: str) -> None:
    get_nodes, keys, down = LOCATORS[kind](names(NODES)).get_nodes, user_keys(CALLS), DOWN

    def lap() -> Any:
        for key in keys:
            answer = get_nodes(key, 3, exclude=down)
        return answer

    def plain() -> Any:
        for key in keys:
            answer = get_nodes(key, 3)
        return answer

    title = f"`{type(get_nodes.__self__).__name__}`: find 3 replicas of one key, {WITHOUT}"
    compare(beside_plain(title, "call", lap, plain, len(keys), 1.5))


@pytest.mark.parametrize("size", [6, 12, 24, 99, 999])
def test_exclude_a_third(compare: Compare, size: int) -> None:
    get_nodes, keys = HashRing(names(size)).get_nodes, user_keys(CALLS)
    down = frozenset(names(size)[::3])

    def lap(exclude: frozenset[str] | None) -> Any:
        for key in keys:
            answer = get_nodes(key, 3, exclude=exclude)
        return answer

    assert down.isdisjoint(lap(down))
    title = f"`HashRing`: find 3 replicas of one key, a third of {size} nodes in a frozen set"
    compare(beside_plain(title, "call", lambda: lap(down), lambda: lap(None), len(keys), 2))


@pytest.mark.parametrize("replicas", [1, 3])
@pytest.mark.parametrize("kind", LOCATORS)
def test_exclude_array(compare: Compare, kind: str, replicas: int) -> None:
    on, keys = LOCATORS[kind](names(NODES)), words(KEYS if replicas == 1 else KEYS // 10)

    def find(**options: Any) -> Any:
        if replicas == 1:
            return on.lookup(keys, **options)
        return on.lookup_replicas(keys, replicas, **options)

    assert DOWN.isdisjoint(on.names[at] for at in np.unique(find(exclude=DOWN)))
    work = "look up" if replicas == 1 else f"find {replicas} replicas for"
    title = f"`{type(on).__name__}`: {work} an array of {len(keys):,} integers, {WITHOUT}"
    compare(beside_plain(title, "key", lambda: find(exclude=DOWN), find, len(keys), 1.5))


def zoned(count: int = NODES) -> list[Node]:
    return [Node(name, zone="abc"[at % 3]) for at, name in enumerate(names(count))]


FLEETS = (scaled(10_000, 200), NODES)
EVEN, BY_DC = Replicas(3, spread="even-zone"), Replicas({"": 3}, spread="zone")
#: From a fleet, the function that retries a key without the node that has failed.
RETRIES: dict[str, Callable[[Any], Callable[[str, str], Any]]] = {
    "get_node": lambda on: lambda key, down: on.get_node(key, exclude={down}),
    "get_nodes": lambda on: lambda key, down: on.get_nodes(key, 3, exclude={down}),
    "policy": lambda on: lambda key, down: on.get_nodes(key, EVEN, exclude={down}),
    "allow_fewer": lambda on: partial(with_fewer, on),
    "new_exclusion": lambda on: lambda key, down: on.get_node(key, exclude=Exclusion([down])),
    "acquire": lambda on: partial(acquired, placement.BoundedLoads(on), None),
    "subset": lambda on: partial(in_subset, placement.ShuffleShards(on, 4)),
    "acquire_in_subset": lambda on: partial(
        acquired, placement.BoundedLoads(placement.ShuffleShards(on, 4)), "acme"
    ),
}


def with_fewer(on: Any, key: str, down: str) -> Any:
    return on.get_nodes(key, BY_DC, exclude={down}, allow_fewer=True)


def in_subset(shards: Any, key: str, down: str) -> Any:
    return shards.get_node("acme", key, exclude={down})


def acquired(loads: Any, tenant: str | None, key: str, down: str) -> Any:
    name = loads.acquire(key, exclude={down}, tenant=tenant)
    loads.release(name)
    return name


@pytest.mark.parametrize("way", RETRIES)
def test_retry(compare: Compare, way: str) -> None:
    """Each retry excludes its key's owner, so nearly every set is a new one."""
    keys, small = user_keys(CALLS // 10), f"the same on {NODES} nodes"

    def lap_on(count: int) -> Callable[[], Any]:
        on = HashRing(names(count) if way == "get_nodes" else zoned(count))
        owner = partial(placement.ShuffleShards(on, 4).get_node, "acme")
        retry, failed = RETRIES[way](on), list(map(owner if "subset" in way else on.get_node, keys))
        return lambda: list(map(retry, keys, failed))

    large, few = map(lap_on, FLEETS)
    contestants = [
        Contestant("ringleader", large, len(keys), "ours"),
        Contestant(small, few, len(keys), "floor"),
    ]
    title = f"A retry on a ring of {FLEETS[0]:,} nodes: {way.replace('_', ' ')}"
    compare(Case(title, "call", contestants, [Within(3, small)]))


def test_subsets(compare: Compare) -> None:
    tenants, policy = words(KEYS // 20), Replicas(4, spread="even-zone")
    shards = placement.ShuffleShards(zoned(), 4)

    def by_policy() -> Any:
        return shards.fleet.lookup_replicas(tenants, policy)

    assert np.array_equal(np.sort(shards.lookup_subsets(tenants)), np.sort(by_policy()))
    compare(
        Case(
            f"`ShuffleShards`: find the subsets of {len(tenants):,} tenants, 4 of {NODES} nodes",
            "key",
            [
                Contestant(
                    "ringleader", lambda: shards.lookup_subsets(tenants), len(tenants), "ours"
                ),
                Contestant("`Rendezvous` with a replica policy", by_policy, len(tenants), "floor"),
            ],
        )
    )


def test_keys_of_tenants(compare: Compare) -> None:
    keys, shards = words(KEYS), placement.ShuffleShards(zoned(), 4)
    tenants = keys % 1_000
    compare(
        Case(
            f"`ShuffleShards`: look up {KEYS:,} integers of 1,000 tenants, 4 of {NODES} nodes",
            "key",
            [
                Contestant("ringleader", lambda: shards.lookup(tenants, keys), KEYS, "ours"),
                Contestant("`HashRing`", lambda: ring(NODES).lookup(keys), KEYS, "floor"),
            ],
        )
    )


def arrow_column(kind: str) -> Any:
    if reason := peers.missing("pyarrow"):
        pytest.skip(reason)
    import pyarrow as pa

    return arrow_texts(KEYS) if kind == "strings" else pa.array(words(KEYS))


@pytest.mark.parametrize("kind", ["strings", "integers"])
def test_group_keys(compare: Compare, kind: str) -> None:
    keys, on = arrow_column(kind), ring(NODES)

    def sizes() -> list[int]:
        return [len(batch) for batch in on.group_keys(keys).values()]

    for name, batch in on.group_keys(keys).items():
        assert (on.lookup(batch) == on.names.index(name)).all()
    assert sum(sizes()) == KEYS
    title = f"`HashRing.group_keys` of an Arrow column of {KEYS:,} {kind}, {NODES} nodes"
    compare(beside_plain(title, "key", sizes, lambda: on.lookup(keys), KEYS, 3))


@pytest.mark.parametrize("kind", ["strings", "integers"])
def test_nulls(compare: Compare, kind: str) -> None:
    keys, on = arrow_column(kind), ring(NODES)
    import pyarrow.compute as pc

    missing = np.random.default_rng(SEED).random(KEYS) < 0.1
    gaps = pc.if_else(missing, None, keys)

    def keep() -> Any:
        return on.lookup(gaps, nulls="keep")

    assert np.array_equal(keep(), np.where(missing, placement.NO_NODE, on.lookup(keys)))
    title = f'Look up an Arrow column of {KEYS:,} {kind}, a tenth of them null, with `nulls="keep"`'
    compare(beside_plain(title, "key", keep, lambda: on.lookup(keys), KEYS, 1.2))
