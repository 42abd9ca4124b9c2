"""Lookups across datacenters while nodes are down, each beside the same call without a failure.

All contestants have served enough keys for their tables. The policy is that of the guide.
"""

from collections.abc import Callable
from typing import Any

import numpy as np
import pytest

from bench.lookups.bench_policy import Driver, fleet
from bench.support import peers
from bench.support.cases import scaled, user_keys, words
from bench.support.harness import Absent, Case, Compare, Contestant, Within
from ringleader import Exclusion, HashRing, Replicas
from ringleader.limits import REPLICAS_MAX
from ringleader.placement import BoundedLoads

POLICY = Replicas({"eu": 2, "us": 2, "ap": 1}, spread="even-zone")
CALLS = scaled(5_000, 100)
KEYS = scaled(1_000_000, 2_000)
HEALTHY = "the same without a failure"

pytestmark = pytest.mark.parametrize("size", [10, 100, 1_000])


def served(size: int, **options: Any) -> HashRing:
    """`options` are those of the columns that it has served. Single keys need no such table."""
    on = fleet(scaled(size, 10 + size // 50))
    for each in ({}, options, options):  # one call earns the table, and the next its successors
        on.lookup_replicas(words(2 * on.point_count), POLICY, **each)
    return on


def one_name(size: int) -> tuple[HashRing, set[str]]:
    down = {fleet(2).names[1]}
    return served(size, exclude=down), down


def case(
    title: str,
    unit: str,
    ops: int,
    goal: float,
    ours: Callable[[], Any],
    healthy: Callable[[], Any],
    *others: Contestant | Absent,
) -> Case:
    contestants = [
        Contestant("ringleader", ours, ops, "ours"),
        *others,
        Contestant(HEALTHY, healthy, ops, "floor"),
    ]
    return Case(title, unit, contestants, [Within(goal, HEALTHY)], in_cpu_time=True, rounds=9)


def healthy_loop(on: HashRing, keys: list[str]) -> Callable[[], Any]:
    def loop() -> Any:
        for key in keys:
            answer = on.get_nodes(key, POLICY)
        return answer

    return loop


def by_definition(on: HashRing, key: str, down: Any) -> list[str]:
    every = on.get_nodes(key, Replicas(min(len(on), REPLICAS_MAX), spread="node"))
    order = [on.node(name) for name in every if name not in down]
    return [node.name for node in POLICY.choose(order)]


def node_case(size: int, down: Any, how: str) -> Case:
    on, keys = served(size), user_keys(CALLS)

    def loop() -> Any:
        for key in keys:
            answer = on.get_nodes(key, POLICY, exclude=down)
        return answer

    assert loop() == by_definition(on, keys[-1], down)
    title = f"Find 5 replicas of one key while {how}, {len(on):,} nodes"
    return case(title, "call", CALLS, 2, loop, healthy_loop(on, keys))


@pytest.mark.headline("100")
def test_node(compare: Compare, size: int) -> None:
    compare(node_case(size, {fleet(2).names[1]}, "a node is down"))


def test_keys_of_a_dict(compare: Compare, size: int) -> None:
    compare(node_case(size, {fleet(2).names[1]: 0}.keys(), "a dict's key is excluded"))


@pytest.mark.parametrize("what", ["node", "datacenter"])
def test_acquire(compare: Compare, size: int, what: str) -> None:
    on, keys = served(size), user_keys(CALLS)
    of_ap = [node.name for node in on.nodes if node.dc == "ap"]
    loads, down = BoundedLoads(on, margin=2), frozenset(of_ap[:1] if what == "node" else of_ap)

    def loop(exclude: frozenset[str] | None) -> Any:
        for key in keys:
            loads.release(answer := loads.acquire(key, exclude=exclude))
        return answer

    assert loop(down) == on.get_node(keys[-1], exclude=down)
    title = f"Acquire and release a node while a {what} is down, {len(on):,} nodes"
    compare(case(title, "call", CALLS, 3, lambda: loop(down), lambda: loop(None)))


def driver_without(on: HashRing, keys: list[str], down: set[str]) -> list[Contestant | Absent]:
    """It drops the replicas that are down, as its own `TokenAwarePolicy` does."""
    if reason := peers.missing("cassandra-driver"):
        return [Absent(Driver.NAME, reason)]
    driver, coded = Driver(on, POLICY), [key.encode() for key in keys]
    get = driver.get

    def loop() -> Any:
        for key in coded:
            answer = [host.name for host in get(key) if host.name not in down]
        return answer

    assert len(loop()) == 4
    return [Contestant(Driver.NAME, loop, len(keys)), driver.in_own_table(coded, down)]


@pytest.mark.headline("100")
def test_datacenter(compare: Compare, size: int) -> None:
    down = Exclusion(node for node in fleet(size).nodes if node.dc == "ap")
    on, keys = served(size), user_keys(CALLS)

    def loop() -> Any:
        for key in keys:
            answer = on.get_nodes(key, POLICY, exclude=down, allow_fewer=True)
        return answer

    assert loop() == by_definition(on, keys[-1], down)
    title = f"Find the replicas of one key while a datacenter is down, {len(on):,} nodes"
    rivals = driver_without(on, keys, {node.name for node in on.nodes if node.dc == "ap"})
    compare(case(title, "call", CALLS, 2, loop, healthy_loop(on, keys), *rivals))


@pytest.mark.headline("100")
def test_column(compare: Compare, size: int) -> None:
    (on, down), keys = one_name(size), words(KEYS)
    out = np.empty((KEYS, POLICY.total), np.uint32)

    def find(**options: Any) -> Any:
        return on.lookup_replicas(keys, POLICY, out, **options)

    assert [on.names[at] for at in find(exclude=down)[-1]] == by_definition(on, keys[-1], down)
    title = f"Find 5 replicas of {KEYS:,} integers while a node is down, {len(on):,} nodes"
    compare(case(title, "key", KEYS, 1.5, lambda: find(exclude=down), find))


@pytest.mark.headline("100")
def test_group_keys(compare: Compare, size: int) -> None:
    on, down, keys = served(size), {fleet(2).names[1]}, user_keys(CALLS)
    requests = [keys[at : at + 10] for at in range(0, CALLS, 10)]

    def loop(exclude: set[str] | None) -> Any:
        for request in requests:
            answer = on.group_keys(request, exclude=exclude)
        return list(answer)

    assert down.isdisjoint(on.group_keys(keys, exclude=down))
    title = f"Group ten keys by their owners while a node is down, {len(on):,} nodes"
    compare(case(title, "call", len(requests), 2, lambda: loop(down), lambda: loop(None)))


def test_handoffs(compare: Compare, size: int) -> None:
    on, keys = served(size), user_keys(CALLS)

    def loop() -> Any:
        for key in keys:
            answer = on.handoffs(key, POLICY, limit=3)
        return answer

    assert loop() == by_definition(on, keys[-1], on.get_nodes(keys[-1], POLICY))[:3]
    title = f"Find 3 handoffs of one key, {len(on):,} nodes"
    compare(case(title, "call", CALLS, 4, loop, healthy_loop(on, keys)))
