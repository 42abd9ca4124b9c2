"""Polars and DuckDB: count the rows of each owner, with a ring and with the engine's own hash.

The own hash is taken modulo the number of nodes. In Polars it then selects a name, as the ring
does, and in DuckDB it stays a number. The time is the CPU time of all threads, because the engines
use all cores. bench/owners.py measures the engines that are too large for this suite.
"""

from collections.abc import Callable
from time import process_time
from typing import Any

import numpy as np
import pytest

from bench.support import peers
from bench.support.cases import ring, scaled
from bench.support.harness import Case, Compare, Contestant, Kind, Within

KEYS = scaled(2_000_000, 2_000)
#: DuckDB's calls of a SQL function are slow, so it has fewer keys.
FUNCTION_KEYS = KEYS // 4
NODES = PARTS = 8
WORK = f"count {KEYS:,} integer keys by {NODES} owners, in CPU time"


def counting(name: str, kind: Kind, count: Callable[[], list[Any]], keys: int = KEYS) -> Contestant:
    """A contestant whose `count` returns each owner with its number of rows."""
    counts = dict(count())
    if kind == "ours":
        expected = np.bincount(ring(NODES).lookup(np.arange(keys))).tolist()
        assert counts == dict(zip(ring(NODES).names, expected, strict=True)), name
    assert sum(counts.values()) == keys, name

    def run() -> float:
        began = process_time()
        rows = count()
        seconds = process_time() - began
        counts.update(rows)
        return seconds

    return Contestant(
        name, run, keys, kind, answers=lambda: sorted(counts.values()), own_clock=True
    )


def test_polars(compare: Compare) -> None:
    if reason := peers.missing("Polars"):
        pytest.skip(reason)
    import polars as pl

    from ringleader.polars import owner

    parts = [pl.DataFrame({"id": part}) for part in np.array_split(np.arange(KEYS), PARTS)]
    df = pl.concat(parts, rechunk=False).lazy()

    def count(expression: Any) -> Callable[[], list[Any]]:
        plan = df.with_columns(owner=expression).group_by("owner").len()
        return lambda: plan.collect().rows()

    peer = "Polars, its own hash"
    names = (pl.col("id").hash() % NODES).cast(pl.UInt8).cat.to(pl.Enum(ring(NODES).names))
    contestants = [
        counting("ringleader", "ours", count(owner("id", ring(NODES)))),
        counting(peer, "peer", count(names)),
    ]
    compare(Case(f"In Polars: {WORK}", "key", contestants, [Within(1.2, peer)]))


def test_duckdb(compare: Compare) -> None:
    if reason := peers.missing("DuckDB", "pyarrow"):
        pytest.skip(reason)
    import duckdb

    from ringleader.duckdb import register, with_owner

    def count(relation: Any) -> Callable[[], list[Any]]:
        return lambda: relation.aggregate("owner, count(*)").fetchall()

    with duckdb.connect() as db:
        db.execute(f"CREATE TABLE keys AS SELECT range AS id FROM range({KEYS})")
        register(db, "node_of", ring(NODES))
        keys, peer = db.table("keys"), "DuckDB, its own hash"
        function = keys.filter(f"id < {FUNCTION_KEYS}").select("node_of(id) AS owner")
        contestants = [
            counting("ringleader", "ours", count(with_owner(db, "keys", "id", ring(NODES)))),
            counting("ringleader, as a SQL function", "ours", count(function), FUNCTION_KEYS),
            counting(peer, "peer", count(keys.select(f"hash(id) % {NODES} AS owner"))),
        ]
        compare(Case(f"In DuckDB: {WORK}", "key", contestants, [Within(2.5, peer)]))
