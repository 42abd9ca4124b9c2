"""The calls that take one key, of which a lap has 100. A new one is one line of `SINGLES`.

Each function gives our call, and then other ways to its answer, as functions of the key.
"""

import collections
from collections.abc import Callable, Iterable
from functools import partial
from itertools import cycle

from bench.matrix.cells import Cell, Ways, unlike
from bench.matrix.containers import container, texts
from bench.matrix.locators import DCS, ZONES, Case, Locator, phases
from ringleader import placement
from ringleader.keys import Key
from ringleader.placement import Replicas


def skipping(
    c: Case, wrap: Callable[[Iterable[str]], Iterable[str]] = set, fresh: bool = False
) -> Ways:
    it, down = c.it, wrap(c.down)
    downs = cycle(
        [wrap(it.names[at % c.size :][:2]) for at in range(0, 700, 7)] if fresh else [down]
    )
    again = cycle(
        [wrap(it.names[at % c.size :][:2]) for at in range(0, 700, 7)] if fresh else [down]
    )

    def by_hand(key: Key) -> object:
        down = next(again)
        return next(name for name in it.get_nodes(key, 3) if name not in down)

    return lambda key: it.get_node(key, exclude=next(downs)), unlike(by_hand)


def three_without(it: Locator, down: set[str], n: int | Replicas | None) -> Ways:
    return lambda key: it.get_nodes(key, n, exclude=down), lambda key: [
        it.names[at] for at in it.lookup_replicas([key], n, exclude=down)[0].tolist()
    ]


def three(it: Locator, n: int | Replicas | None) -> Ways:
    named = it.names
    return lambda key: it.get_nodes(key, n), lambda key: [
        named[at] for at in it.lookup_replicas([key], n)[0].tolist()
    ]


def acquiring(c: Case, kind: type) -> Ways:
    it, ours, loads = c.it, kind(c.it), collections.Counter()

    def by_hand(key: Key) -> object:
        name = next(
            name for name in it.get_nodes(key, 3) if loads[name] < 1.25 * (1 + len(key)) / c.size
        )
        loads[name] += 1
        loads[name] -= 1

    if kind is placement.BoundedLoads:
        return lambda key: ours.release(ours.acquire(key)), unlike(by_hand)
    for key in texts(1000):
        ours.acquire("held" + key)
    return lambda key: (ours.acquire(key), ours.release(key)), unlike(by_hand)


def one_route(c: Case, side: str) -> Ways:
    old, new, phase = c.it, c.new, phases(c.kind, c.size, 3)[1]
    return getattr(phase, side), unlike(
        lambda key: list(dict.fromkeys(old.get_nodes(key, 3) + new.get_nodes(key, 3)))
    )


def one_of(it: Locator) -> Ways:
    named = it.names
    return it.__getitem__ if hasattr(it, "__getitem__") else it.get_node, lambda key: named[
        it.lookup([key])[0]
    ]


def one_shard(c: Case) -> Ways:
    shards = placement.ShuffleShards(c.it, 4)
    return lambda key: shards.get_node("tenant", key), lambda key: shards.subset("tenant")[key]


SINGLES = {
    "[key]": lambda c: one_of(c.it),
    "get_nodes": lambda c: three(c.it, 3),
    "get_nodes(zones)": lambda c: three(c.zoned, ZONES),
    "get_nodes(dcs)": lambda c: three(c.zoned, DCS),
    "get_node(exclude)": skipping,
    "get_node(exclude=list)": partial(skipping, wrap=list),
    "get_node(exclude=Exclusion)": partial(skipping, wrap=placement.Exclusion),
    "get_node(exclude=changing)": partial(skipping, fresh=True),
    "get_nodes(exclude)": lambda c: three_without(c.it, c.down, 2),
    "get_nodes(zones,exclude)": lambda c: three_without(c.zoned, c.down, ZONES),
    "handoffs": lambda c: (
        lambda key, it=c.it: it.handoffs(key, 2, 1),
        unlike(lambda key, it=c.it: it.get_nodes(key, 3)[2:]),
    ),
    "BoundedLoads": partial(acquiring, kind=placement.BoundedLoads),
    "BoundedKeys": partial(acquiring, kind=placement.BoundedKeys),
    "readers": partial(one_route, side="readers"),
    "writers": partial(one_route, side="writers"),
    "ShuffleShards.get_node": one_shard,
}


def of_one_key(call: str, kind: str, form: str, nodes: int) -> Cell:
    ways, keys = SINGLES[call](Case(kind, nodes, form)), container(form, 100)
    return [lambda way=way: list(map(way, keys)) for way in ways], [
        not hasattr(way, "is_unlike") for way in ways[1:]
    ]
