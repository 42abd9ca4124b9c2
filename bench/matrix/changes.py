"""The calls that change or describe a locator. A new one is one line of `CHANGES`.

Each function gives our lap, and then its yardsticks.
"""

import copy
import pickle
import tomllib
from collections.abc import Callable, Iterable
from functools import cache, partial

import numpy as np

from bench.matrix.cells import Laps, new_path
from bench.matrix.containers import texts
from bench.matrix.locators import (
    ADAPTERS,
    DCS,
    MAKERS,
    ZONES,
    Case,
    Locator,
    fleet,
    grown,
    settled,
    weighted,
)
from ringleader import placement
from ringleader.placement import Node


def changed(c: Case, change: Callable[[Locator], object], *others: Callable[..., object]) -> Laps:
    rebuild = partial(MAKERS[c.kind], fleet(c.size))
    keeps_history = c.kind in ("balanced", "slots", "partitions")
    prepare = partial(copy.deepcopy if c.kind in ADAPTERS else copy.copy, c.it)
    return *((prepare, lambda it, way=way: (way(it), settled(it))) for way in (change, *others)), *[
        rebuild
    ] * (not keeps_history)


def first(c: Case, ask: Callable[[Locator], object], zoned: bool = False) -> Laps:
    """The first call after a change, beside the change and a later call."""
    it = c.zoned if zoned else c.it

    def prepare() -> Locator:
        draft = it.copy()
        draft.add_node(fleet(c.size + 1, zoned)[-1])
        return settled(draft)

    return (prepare, ask), lambda: (prepare(), ask(it))


def from_toml(c: Case) -> Laps:
    path = new_path().with_suffix(".toml")
    flavor = 'flavor = "libketama"\n' * (c.kind == "ketama")
    if c.kind not in placement.ringfile.ALGORITHMS or c.kind == "partitions":
        raise NotImplementedError
    path.write_text(
        f'[ring]\nalgorithm = "{c.kind}"\n{flavor}'
        + "".join(f'[[node]]\nname = "{it}"\n' for it in fleet(c.size)),
        "utf-8",
    )
    kind = MAKERS[c.kind] if flavor else type(c.it)
    return partial(placement.load_locator, path), lambda: kind(
        [it["name"] for it in tomllib.loads(path.read_text("utf-8"))["node"]]
    )


def building(c: Case, nodes: Callable[[int], Iterable[str | Node]]) -> Laps:
    make, given = MAKERS[c.kind], nodes(c.size)
    return partial(make, given), partial(make, fleet(c.size))


def fields(it: Locator) -> bytes:
    return pickle.dumps(
        [
            (node.name, node.weight, node.dc, node.zone, node.address, *node.tags.items())
            for node in it.nodes
        ]
    )


def saving(c: Case, save: Callable[[Locator], bytes]) -> Laps:
    it = c.it
    return partial(save, it), lambda: (
        fields(it),
        [
            np.array(getattr(it, name)).tobytes()
            for name in ("cells", "slot_owners")
            if hasattr(it, name)
        ],
        c.kind in ("balanced", "tokens", "custom")
        and it.tokens[it.token_owners.argsort(kind="stable")],
    )


def loading(c: Case, save: Callable[[Locator], bytes], load: Callable[[bytes], Locator]) -> Laps:
    data, make = save(c.it), MAKERS[c.kind]
    names = pickle.dumps(fleet(c.size))
    return partial(load, data), lambda: make(pickle.loads(names))


@cache
def wanted(kind: str, size: int) -> list[str] | list[Node]:
    return weighted(fleet(size)) if "weights" in kind else fleet(size)


def per_slot(c: Case) -> Laps:
    """For a table: looking up eight keys of each slot, in both tables."""
    return (
        [partial(placement.moved, c.it, c.new, np.arange(8 * c.it.table_size))]
        if c.kind == "maglev"
        else []
    )


def more(c: Case, count: int = 1) -> list[str]:
    return fleet(c.size + count)[c.size :]


def last(c: Case, count: int = 1) -> list[str]:
    return fleet(c.size)[: -count - 1 : -1]


def described(it: Locator, name: str) -> object:
    return it.names, it.nodes, len(it), name in it, it.node(name)


KEY = "user:1"
#: The number says how the cost may grow with the nodes: 0 not at all, 1 in proportion.
CHANGES = {
    "build": (1, lambda c: [partial(MAKERS[c.kind], fleet(c.size))]),
    "build(dict)": (1, lambda c: building(c, lambda n: dict.fromkeys(fleet(n), 1))),
    "build(Nodes)": (1, lambda c: building(c, lambda n: fleet(n, True))),
    "build(TOML)": (1, from_toml),
    "add_node": (1, lambda c: changed(c, lambda it: it.add_node(more(c)[0]))),
    "add_nodes": (
        1,
        lambda c: changed(
            c,
            lambda it: it.add_nodes(more(c, 5)),
            lambda it: [it.add_node(name) for name in more(c, 5)],
        ),
    ),
    "remove_node": (1, lambda c: changed(c, lambda it: it.remove_node(last(c)[0]))),
    "remove_nodes": (
        1,
        lambda c: changed(
            c,
            lambda it: it.remove_nodes(last(c, 5)),
            lambda it: [it.remove_node(name) for name in last(c, 5)],
        ),
    ),
    "set_weight": (
        1,
        lambda c: changed(
            c, lambda it: it.set_weight(last(c)[0], 0 if c.kind in ("anchor", "memento") else 2)
        ),
    ),
    "update_node(address)": (
        1,
        lambda c: changed(c, lambda it: it.update_node(last(c)[0], address="a:1")),
    ),
    "set_nodes(same)": (
        1,
        lambda c: changed(
            c,
            lambda it: it.set_nodes(wanted(c.kind, c.size)),
            lambda it: set(it.names) == set(fleet(c.size)),
        ),
    ),
    "set_nodes(one more)": (
        1,
        lambda c: changed(
            c,
            lambda it: it.set_nodes(wanted(c.kind, c.size + 1)),
            lambda it: it.add_nodes(set(fleet(c.size + 1)) - set(it.names)),
        ),
    ),
    "first [key]": (1, lambda c: first(c, lambda it: it[KEY])),
    "first get_nodes": (1, lambda c: first(c, lambda it: it.get_nodes(KEY, 3))),
    "first get_nodes(zones)": (1, lambda c: first(c, lambda it: it.get_nodes(KEY, ZONES), True)),
    "first get_nodes(dcs)": (1, lambda c: first(c, lambda it: it.get_nodes(KEY, DCS), True)),
    "first get_node(exclude)": (
        1,
        lambda c: first(c, lambda it: it.get_node(KEY, exclude=last(c))),
    ),
    "first lookup": (1, lambda c: first(c, lambda it: it.lookup(texts(1000)))),
    "first lookup(exclude)": (
        1,
        lambda c: first(c, lambda it: it.lookup(texts(1000), exclude=last(c))),
    ),
    "first lookup_replicas": (1, lambda c: first(c, lambda it: it.lookup_replicas(texts(1000), 3))),
    "copy": (0, lambda c: [c.it.copy]),
    "deepcopy": (0, lambda c: [partial(copy.deepcopy, c.it), c.it.copy]),
    "snapshot": (0, lambda c: [c.it.snapshot]),
    "names, nodes, len, in": (0, lambda c: [partial(described, c.it, last(c)[0])]),
    "== copy": (1, lambda c: [partial(c.it.__eq__, c.it.copy())]),
    "to_bytes": (1, lambda c: saving(c, type(c.it).to_bytes)),
    "pickle": (1, lambda c: saving(c, pickle.dumps)),
    "from_bytes": (1, lambda c: loading(c, type(c.it).to_bytes, placement.locator_from_bytes)),
    "unpickle": (1, lambda c: loading(c, pickle.dumps, pickle.loads)),
    "stats": (
        1,
        lambda c: [
            partial(c.it.stats, 1024)
            if isinstance(c.it, placement.Rendezvous | placement.AnchorHash | placement.MementoHash)
            else c.it.stats
        ],
    ),
    "stats(zones)": (1, lambda c: [partial(c.zoned.stats, policy=ZONES)]),
    "diff": (1, lambda c: [partial(c.it.diff, c.new), *per_slot(c)]),
    "diff(zones)": (1, lambda c: [partial(c.zoned.diff, grown(c.kind, c.size, True), ZONES)]),
    "plan_phases": (1, lambda c: [partial(placement.plan_phases, c.it, c.new, 1)]),
    "plan_phases(zones)": (
        1,
        lambda c: [partial(placement.plan_phases, c.zoned, grown(c.kind, c.size, True), ZONES)],
    ),
    "BoundedLoads()": (1, lambda c: [lambda it=c.it: placement.BoundedLoads(it).acquire(KEY)]),
}
