"""The code of docs/howto/engines.md beside each engine's own hash: count the rows of 8 owners.

    .ci/engines && build/venv-engines/bin/python -m bench.owners [--keys N] [ENGINE ...]

The keys are 64-bit integers in 8 parts, in memory.  The own hash gives a number modulo 8, the ring
a name.  Both take turns; the time is the best of the rounds after the first.  It is the CPU time of
all the engine's processes, which other load changes less than the clock's.
"""

from __future__ import annotations

import argparse
import os
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import numpy as np
import psutil
import pyarrow as pa

from ringleader import HashRing

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "tests"))

from engines import local

NODES = PARTS = 8
RING = HashRing([f"node-{number}" for number in range(NODES)])
CORES = os.cpu_count() or 1

#: The table with the ring's owners, that with the engine's, and what counts the rows of either.
Case = Iterator[tuple[Any, Any, Callable[[Any], Any]]]


def placed(engine: str, **names: Any) -> Any:
    return local.run_recipe(engine, ring=RING, **names)["placed"]


def parts(keys: int) -> list[Any]:
    return [pa.table({"id": part}) for part in np.array_split(np.arange(keys), PARTS)]


def in_spark(keys: int) -> Case:
    with local.spark(CORES) as spark:
        df = spark.range(0, keys, 1, PARTS).cache()
        own = df.selectExpr("id", f"pmod(xxhash64(id), {NODES}) AS owner")
        yield placed("Spark", df=df), own, lambda it: it.groupBy("owner").count().collect()


def in_dask(keys: int) -> Case:
    import dask.dataframe as dd
    from pandas.util import hash_pandas_object  # what `shuffle` uses

    def add(part: Any) -> Any:
        return part.assign(owner=hash_pandas_object(part["id"], index=False) % NODES)

    with local.dask_workers(CORES):
        df = dd.from_pandas(pa.concat_tables(parts(keys)).to_pandas(), npartitions=PARTS).persist()
        own = df.map_partitions(add)
        yield placed("Dask", df=df), own, lambda it: it["owner"].value_counts().compute().items()


def in_polars(keys: int) -> Case:
    import polars as pl

    df = pl.from_arrow(pa.concat_tables(parts(keys)), rechunk=False).lazy()
    own = df.with_columns(owner=pl.col("id").hash() % NODES)
    yield placed("Polars", df=df), own, lambda it: it.group_by("owner").len().collect().rows()


def in_duckdb(keys: int) -> Case:
    import duckdb

    def count(it: Any) -> Any:
        return it.aggregate("owner, count(*)").fetchall()

    with duckdb.connect() as db:
        db.execute(f"CREATE TABLE keys AS SELECT range AS id FROM range({keys})")
        df = db.table("keys")
        yield placed("DuckDB", db=db, df=df), df.select(f"*, hash(id) % {NODES} AS owner"), count


def in_ray(keys: int) -> Case:
    def add(rows: Any) -> Any:
        # What `repartition(keys=...)` uses.  It has no public name.
        from ray.data._internal.arrow_ops.transform_pyarrow import _hash_partition_vectorized

        return rows.append_column("owner", pa.array(_hash_partition_vectorized(rows, NODES)))

    def count_part(rows: Any) -> Any:
        return rows.group_by("owner").aggregate([([], "count_all")])

    def count(it: Any) -> Any:
        total: Counter[Any] = Counter()
        for row in it.map_batches(count_part, batch_format="pyarrow", batch_size=None).take_all():
            total[row["owner"]] += row["count_all"]
        return total

    with local.ray(CORES):
        import ray.data

        df = ray.data.from_arrow(parts(keys))
        own = df.map_batches(add, batch_format="pyarrow", batch_size=None)
        yield placed("Ray", df=df), own, count


ENGINES = {
    "Spark": in_spark,
    "Dask": in_dask,
    "Polars": in_polars,
    "DuckDB": in_duckdb,
    "Ray": in_ray,
}


def cpu_s() -> float:
    total = time.process_time() + sum(os.times()[2:4])
    for child in psutil.Process().children(recursive=True):
        with suppress(psutil.NoSuchProcess):
            total += sum(child.cpu_times()[:4])  # with its children that have ended
    return total


def measure(engine: str, keys: int, rounds: int) -> list[float]:
    """CPU seconds with the ring, and with the engine's own hash."""
    expected = dict(zip(RING.names, np.bincount(RING.lookup(np.arange(keys))), strict=True))
    times: list[list[float]] = [[], []]
    with contextmanager(ENGINES[engine])(keys) as (ours, own, count):
        for _ in range(1 + rounds):
            for df, taken in zip((ours, own), times, strict=True):
                began = cpu_s()
                counts = dict(count(df))
                taken.append(cpu_s() - began)
                assert counts == expected if df is ours else sum(counts.values()) == keys, counts
    return [min(taken[1:]) for taken in times]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("engines", nargs="*", metavar="ENGINE", help=", ".join(ENGINES))
    parser.add_argument("--keys", type=int, default=10**7)
    parser.add_argument("--rounds", type=int, default=2)
    options = parser.parse_args()
    if unknown := set(options.engines) - set(ENGINES):
        parser.error(f"{', '.join(unknown)}: choose from {', '.join(ENGINES)}")
    if options.keys < 1000 or options.rounds < 1:
        parser.error("it takes at least 1000 keys and 1 round")
    print("| engine | ring | own hash |\n| --- | ---: | ---: |")
    for engine in options.engines or ENGINES:
        ours, own = measure(engine, options.keys, options.rounds)
        print(f"| {engine} | {ours:.2f} | {own:.2f} |", flush=True)


if __name__ == "__main__":
    main()
