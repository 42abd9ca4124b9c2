"""The calls of one request: a few keys at once, and the replicas of one key.

The batch methods stand beside the loop that a program would write in their place.
"""

from collections import defaultdict
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from bench.lookups import bench_replicas, loops
from bench.support.cases import names, scaled, user_keys
from bench.support.harness import Case, Compare, Contestant, Faster, Within
from ringleader.placement import HashRing, JumpHash, KetamaRing, Maglev, Rendezvous

NODES = 100
#: Keys in a lap. Each request has keys of its own, so that no branch is learnt.
KEYS = scaled(12_000, 1_000)
COUNTS = (10, 12, 100, 1_000)
LOOP = "a loop over `ring[key]`"

LOCATORS: dict[str, Callable[[], Any]] = {
    "ring": lambda: HashRing(names(NODES)),
    "ketama": lambda: KetamaRing(names(NODES), flavor="libketama"),
    "maglev": lambda: Maglev(names(NODES)),
    "jump": lambda: JumpHash(NODES),
}


def requests(count: int) -> list[list[str]]:
    keys = user_keys(KEYS)
    return [keys[at : at + count] for at in range(0, KEYS - count + 1, count)]


def flat(batches: dict[str, list[str]]) -> list[Any]:
    return sorted(batches.items())


def beside_loop(title: str, count: int, method: Any, lap: Any, plain: Callable[[Any], Any]) -> Case:
    """`lap` answers requests in a loop, without a call for each, and returns the last answer."""
    asked = requests(count)
    assert all(plain(method(keys)) == plain(lap([keys])) for keys in asked)
    return Case(
        f"{title} of {count:,} keys, {NODES} nodes",
        "call",
        [
            Contestant(
                "ringleader",
                loops.call_loop(method, asked),
                len(asked),
                "ours",
                answers=lambda: [plain(method(keys)) for keys in asked],
            ),
            Contestant(
                LOOP,
                lambda: lap(asked),
                len(asked),
                answers=lambda: [plain(lap([keys])) for keys in asked],
            ),
        ],
        [Faster(1, LOOP)],
    )


@pytest.mark.parametrize("count", COUNTS)
@pytest.mark.parametrize("kind", LOCATORS)
def test_lookup_names(compare: Compare, kind: str, count: int) -> None:
    on = LOCATORS[kind]()

    def lap(asked: list[list[str]]) -> list[str]:
        for keys in asked:
            found = [on[key] for key in keys]
        return found

    def with_map() -> list[str]:
        for keys in asked:
            found = list(map(on.get_node, keys))
        return found

    asked = requests(count)
    case = beside_loop(f"`{type(on).__name__}.lookup_names`", count, on.lookup_names, lap, list)
    mapped = Contestant("`map` of `get_node`", with_map, len(asked))
    compare(replace(case, contestants=[*case.contestants, mapped]))


@pytest.mark.parametrize("count", COUNTS)
@pytest.mark.parametrize("kind", LOCATORS)
def test_group_keys(compare: Compare, kind: str, count: int) -> None:
    on = LOCATORS[kind]()

    def with_setdefault(asked: list[list[str]]) -> dict[str, list[str]]:
        for keys in asked:
            batches: dict[str, list[str]] = {}
            for key in keys:
                batches.setdefault(on[key], []).append(key)
        return batches

    def with_defaultdict(asked: list[list[str]]) -> dict[str, list[str]]:
        for keys in asked:
            batches = defaultdict(list)
            for key in keys:
                batches[on[key]].append(key)
        return batches

    lap = with_defaultdict if count > 2 * NODES else with_setdefault  # whichever is faster
    title = f"`{type(on).__name__}.group_keys`"
    compare(beside_loop(title, count, on.group_keys, lap, flat))


def test_get_nodes(compare: Compare) -> None:
    keys, nodes = user_keys(KEYS), names(NODES)

    def entry(name: str, on: Any, kind: Any) -> Contestant:
        return Contestant(
            name,
            bench_replicas.call_loop(on.get_nodes, keys),
            len(keys),
            kind,
            answers=lambda: [on.get_nodes(key, bench_replicas.REPLICAS) for key in keys],
        )

    compare(
        Case(
            f"`Maglev`: find three replicas of one key, {NODES} nodes",
            "call",
            [
                entry("ringleader", Maglev(nodes), "ours"),
                entry("ringleader, Rendezvous", Rendezvous(nodes), "ours"),
                entry("ringleader, JumpHash", JumpHash(NODES), "ours"),
                entry("`HashRing`", HashRing(nodes), "floor"),
            ],
            [Within(2, "`HashRing`")],
        )
    )
