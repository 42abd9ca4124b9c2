"""The calls that take many keys. A new one is one line of `CALLS`.

Each function gives our call, and then other ways to its answer, as functions of the keys.
"""

import re
from collections.abc import Callable, Sequence
from functools import cache, partial
from itertools import pairwise

import duckdb
import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa

from bench.matrix.cells import Cell, Way, Ways, each, unlike
from bench.matrix.containers import Keys, Once, container, simpler, taken, texts
from bench.matrix.locators import (
    ADAPTERS,
    DCS,
    ZONES,
    Case,
    Locator,
    fleet,
    grown,
    locator,
    phases,
    settled,
)
from ringleader import placement
from ringleader.duckdb import register
from ringleader.hashing import hash_column
from ringleader.placement import Replicas
from ringleader.polars import owner


def namer(names: Sequence[str], form: str) -> Callable[[np.ndarray], object]:
    if "arrow" in form:
        values = pa.array(names)
        return lambda found: pa.DictionaryArray.from_arrays(found.view("i4"), values, safe=False)
    if "polars" in form:
        values = pl.Series("node", names, pl.Enum(names))
        return lambda found: values.gather(found)
    if "pandas" in form:
        kind = pd.CategoricalDtype(names)
        return lambda found: pd.Series(
            pd.Categorical.from_codes(found.view("i4"), dtype=kind, validate=False)
        )
    values = np.array(names, object)
    return lambda found: values[found]


def groups(found: np.ndarray, names: Sequence[str], keys: Keys | None = None) -> dict[str, object]:
    order = found.ravel().astype(np.uint16).argsort(kind="stable")
    owners = found.ravel()[order]
    cuts = [0, *(np.flatnonzero(owners[1:] != owners[:-1]) + 1).tolist(), len(order)]
    rows = order if found.ndim == 1 else order // found.shape[1]
    rows = rows if keys is None else taken(keys, rows)
    rows = getattr(rows, "iloc", rows)
    spans = zip(owners[cuts[:-1]].tolist(), pairwise(cuts), strict=True)
    return {names[at]: rows[lo:hi] for at, (lo, hi) in spans}


def twice(way: Way) -> Way:
    return lambda keys: way(keys if hasattr(keys, "__len__") else list(keys))


@cache
def movement(kind: str, size: int) -> placement.Movement:
    return locator(kind, size).diff(grown(kind, size))


@cache
def bridge(old: Sequence[str], new: Sequence[str]) -> np.ndarray:
    """For each position of the old names, the new position."""
    at = {name: at for at, name in enumerate(new)}
    return np.array([at[name] for name in old], np.uint32)


def lookup(c: Case, **options: object) -> Ways:
    it = c.it
    return partial(it.lookup, **options), *([it.lookup] if options else []), each(it.get_node)


def excluding(c: Case, call: str, *n: int) -> Ways:
    it, down = c.it, c.down
    single = (
        (lambda key: it.get_nodes(key, *n, exclude=down))
        if n
        else (lambda key: it.get_node(key, exclude=down))
    )
    return lambda keys: getattr(it, call)(keys, *n, exclude=down), each(single)


def names(c: Case, to: str | None = None) -> Ways:
    it, name = c.it, namer(c.it.names, to or c.form)
    return partial(it.lookup_names, to=to), lambda keys: name(it.lookup(keys))


def replicas(it: Locator, n: int | Replicas | None) -> Ways:
    return lambda keys: it.lookup_replicas(keys, n), each(lambda key: it.get_nodes(key, n))


def grouping(c: Case, n: int | Replicas | None = None, rows: bool = False) -> Ways:
    it, named = c.it, c.it.names
    find = it.lookup if n is None else lambda keys: it.lookup_replicas(keys, n)
    return partial(it.group_keys, n=n, rows=rows), twice(
        lambda keys: groups(find(keys), named, None if rows else keys)
    )


def bounded(c: Case) -> Ways:
    it, size = c.it, c.size

    def by_hand(keys: Keys) -> object:
        found = it.lookup(keys)
        over = int((np.bincount(found) - -(-len(found) * 5 // (4 * size))).clip(0).sum())
        hash_column(keys)  # it ranks the keys
        return [it.get_nodes(key, 3) for key in texts(200_000)[:over]]

    return it.assign_bounded, unlike(twice(by_hand))


def moving(c: Case, n: int | Replicas | None = None, of: bool = False) -> Ways:
    old, new = c.it, c.new
    if c.kind in ADAPTERS:
        ask = "get_nodes" if c.kind == "tooz" else "get_node"
        return partial(placement.moved, old, new), each(
            lambda key: getattr(old, ask)(key) != getattr(new, ask)(key)
        )
    ours = movement(c.kind, c.size).of if of else lambda keys: placement.moved(old, new, keys, n)
    ids = bridge(old.names, new.names)
    if n is None:
        return ours, twice(lambda keys: ids[old.lookup(keys)] != new.lookup(keys))
    return ours, twice(
        lambda keys: (
            np.sort(ids[old.lookup_replicas(keys, n)]) != np.sort(new.lookup_replicas(keys, n))
        ).any(1)
    )


def routing(c: Case, side: str, n: int) -> Ways:
    old, new, phase = c.it, c.new, phases(c.kind, c.size, n)[1]
    both = twice(lambda keys: np.hstack([it.lookup_replicas(keys, n) for it in (old, new)]))
    return (
        getattr(phase, "lookup_" + side),
        each(getattr(phase, side)),
        *[unlike(both)] * (side == "writers"),
    )


def busy(
    c: Case,
) -> tuple[Locator, Locator, placement.Phase, placement.Transfer | placement.KeyTransfer]:
    """The old and the new locator, a phase that copies, and a transfer that has work."""
    old, new, phase = c.it, c.new, phases(c.kind, c.size)[1]
    target = fleet(c.size + 1)[-1]
    return old, new, phase, next(it for it in phase.transfers if it.target == target)


def selecting(c: Case, rows: bool = False) -> Ways:
    old, new, _, transfer = busy(c)
    source, target = old.names.index(transfer.source), new.names.index(transfer.target)

    def find(keys: Keys) -> np.ndarray:
        return np.flatnonzero((old.lookup(keys) == source) & (new.lookup(keys) == target))

    return partial(transfer.select, rows=rows), twice(
        find if rows else lambda keys: taken(keys, find(keys))
    )


def dropping(c: Case) -> Ways:
    old, new, drop = c.it, c.new, phases(c.kind, c.size)[3].drops[0]
    was, now = old.names.index(drop.node), new.names.index(drop.node)
    return partial(drop.select, rows=True), twice(
        lambda keys: np.flatnonzero((old.lookup(keys) == was) & (new.lookup(keys) != now))
    )


def outgoing(c: Case) -> Ways:
    old, new, phase, transfer = busy(c)
    was, now, named = old.names.index(transfer.source), new.names.index(transfer.source), new.names

    def by_hand(keys: Keys) -> object:
        targets = new.lookup(keys)
        rows = np.flatnonzero((old.lookup(keys) == was) & (targets != now))
        return {named[at]: rows[targets[rows] == at] for at in set(targets[rows].tolist())}

    return partial(phase.outgoing, transfer.source), twice(by_hand)


@cache
def without_one(kind: str, size: int) -> tuple[Locator, Locator, placement.Phase]:
    old = locator(kind, size)
    new = old.copy()
    new.remove_node(fleet(size)[-1])
    return old, settled(new), placement.plan_phases(old, new, 1, one_step=True)[1]


def draining(c: Case) -> Ways:
    """A node leaves, so it has many targets."""
    (old, new, phase), source = without_one(c.kind, c.size), fleet(c.size)[-1]
    was, named = old.names.index(source), new.names

    def by_hand(keys: Keys) -> object:
        rows = np.flatnonzero(old.lookup(keys) == was)
        return (
            {name: rows[it] for name, it in groups(new.lookup(keys)[rows], named).items()}
            if len(rows)
            else {}
        )

    return partial(phase.outgoing, source), twice(by_hand)


def nearest(c: Case) -> Ways:
    it = c.zoned
    far = np.array([node.dc != "dc0" for node in it.nodes])

    def by_hand(rows: np.ndarray) -> np.ndarray:
        return np.take_along_axis(rows, far[rows].argsort(kind="stable"), 1)

    return lambda keys: it.local_first(
        it.lookup_replicas(keys, ZONES), "dc0"
    ), lambda keys: by_hand(it.lookup_replicas(keys, ZONES))


def sharded(c: Case) -> Ways:
    shards = placement.ShuffleShards(c.it, 4)
    return twice(lambda keys: shards.lookup(keys, keys)), each(
        lambda key: shards.get_node(key, key)
    )


def in_polars(c: Case) -> Ways:
    it = c.it
    ours, name = owner("key", it), namer(it.names, "polars")

    def by_hand(keys: Keys) -> object:
        return name(it.lookup(keys))

    def in_query(expression: pl.Expr) -> Way:
        return lambda keys: pl.DataFrame({"key": keys}).select(expression).to_series()

    theirs = pl.col("key").map_batches(by_hand, pl.Enum(it.names), is_elementwise=True)
    return in_query(ours), in_query(theirs)


def in_duckdb(c: Case) -> Ways:
    it, db, named = c.it, duckdb.connect(config={"threads": 1}), pa.array(c.it.names)
    register(db, "ours", it)
    db.create_function(
        "theirs", lambda keys: named.take(it.lookup(keys)), None, "VARCHAR", type="arrow"
    )

    def in_query(function: str) -> Way:
        return lambda keys: (
            db.from_arrow(pa.table({"key": keys})).select(f"{function}(key)").to_arrow_table()[0]
        )

    return in_query("ours"), in_query("theirs")


#: The engines, each with the containers that it takes. Spark and Dask call what these two call.
ENGINES = {
    "polars.owner": (in_polars, ("polars", "polars-int", "polars-chunks", "polars-categorical")),
    "duckdb.register": (in_duckdb, ("arrow", "arrow-int", "arrow-chunks")),
}
CALLS = {
    "lookup": lookup,
    "lookup(nulls)": partial(lookup, nulls="keep"),
    "lookup(threads)": partial(lookup, threads=2),
    "lookup(exclude)": lambda c: excluding(c, "lookup"),
    "lookup_names": names,
    "lookup_names(to=numpy)": partial(names, to="numpy"),
    "lookup_replicas": lambda c: replicas(c.it, 3),
    "lookup_replicas(zones)": lambda c: replicas(c.zoned, ZONES),
    "lookup_replicas(dcs)": lambda c: replicas(c.zoned, DCS),
    "lookup_replicas(exclude)": lambda c: excluding(c, "lookup_replicas", 2),
    "group_keys": grouping,
    "group_keys(rows)": partial(grouping, rows=True),
    "group_keys(3)": partial(grouping, n=3),
    "assign_bounded": bounded,
    "moved": moving,
    "moved(3)": partial(moving, n=3),
    "Movement.of": partial(moving, of=True),
    "lookup_readers": lambda c: routing(c, "readers", 1),
    "lookup_writers(3)": lambda c: routing(c, "writers", 3),
    "Transfer.select": selecting,
    "Transfer.select(rows)": partial(selecting, rows=True),
    "Drop.select(rows)": dropping,
    "outgoing": outgoing,
    "outgoing(draining)": draining,
    "local_first": nearest,
    "ShuffleShards.lookup": sharded,
}
#: Their answers are in the library of the keys, so converting the keys is no way to them.
KEEP_THE_LIBRARY = {"lookup_names", "group_keys", "group_keys(3)", "Transfer.select"}


def of_keys(call: str, kind: str, form: str, size: int, nodes: int) -> Cell:
    ours, *others = (CALLS.get(call) or ENGINES[call][0])(Case(kind, nodes, form))
    keys = container(form, size)
    ways = [way for way in others if size <= 1000 or not hasattr(way, "is_each")]
    keeps_library = call in KEEP_THE_LIBRARY and re.match("arrow|polars|pandas|numpy", form)
    if not keeps_library and call not in ENGINES:
        ways += [
            lambda keys, convert=convert: ours(convert(keys)) for convert in simpler(form, size)
        ]
    given = (lambda: (key for key in keys)) if type(keys) is Once else lambda: keys
    laps = [lambda way=way: way(given()) for way in (ours, *ways)]
    return laps, [size <= 1000 and not hasattr(way, "is_unlike") for way in ways]
