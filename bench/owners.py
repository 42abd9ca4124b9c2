"""Spark, Dask and Ray with a ring, beside each engine's own hash: count the rows of 8 owners.

    .ci/engines && build/venv-engines/bin/python -m bench.owners [--keys N] [ENGINE ...]

The keys are 64-bit integers in 8 parts, in memory.  The own hash gives a number modulo 8, the ring
a name.  Both take turns; the time is the best of the rounds after the first.  It is the CPU time of
all the engine's processes, which other load changes less than the clock's.  Spark also runs a
Python function that does nothing: the goal is to take at most 1.2 times as long as that.
bench/lookups/bench_engines.py measures Polars and DuckDB.
"""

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

#: The tables to count, by the way in which they get their owners, and what counts their rows.
Case = Iterator[tuple[dict[str, Any], Callable[[Any], Any]]]


def parts(keys: int) -> list[Any]:
    return [pa.table({"id": part}) for part in np.array_split(np.arange(keys), PARTS)]


def in_spark(keys: int) -> Case:
    from pyspark.sql.functions import arrow_udf

    from ringleader.spark import with_owner

    def zeros(batch: pa.Array) -> pa.Array:
        return pa.array(np.zeros(len(batch), np.int32))

    with local.spark(CORES) as spark:
        df = spark.range(0, keys, 1, PARTS).cache()
        tables = {
            "ring": with_owner(df, "id", RING),
            "own hash": df.selectExpr("id", f"pmod(xxhash64(id), {NODES}) AS owner"),
            "empty function": df.withColumn("owner", arrow_udf(zeros, "int")("id")),
        }
        yield tables, lambda it: it.groupBy("owner").count().collect()


def in_dask(keys: int) -> Case:
    import dask.dataframe as dd
    from pandas.util import hash_pandas_object  # what `shuffle` uses

    from ringleader.dask import with_owner

    def add(part: Any) -> Any:
        return part.assign(owner=hash_pandas_object(part["id"], index=False) % NODES)

    with local.dask_workers(CORES):
        df = dd.from_pandas(pa.concat_tables(parts(keys)).to_pandas(), npartitions=PARTS).persist()
        tables = {"ring": with_owner(df, "id", RING), "own hash": df.map_partitions(add)}
        yield tables, lambda it: it["owner"].value_counts().compute().items()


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
        yield {"ring": local.run_recipe("Ray", df=df, ring=RING)["placed"], "own hash": own}, count


ENGINES = {"Spark": in_spark, "Dask": in_dask, "Ray": in_ray}


def cpu_s() -> float:
    total = time.process_time() + sum(os.times()[2:4])
    for child in psutil.Process().children(recursive=True):
        with suppress(psutil.NoSuchProcess):
            total += sum(child.cpu_times()[:4])  # with its children that have ended
    return total


def measure(engine: str, keys: int, rounds: int) -> dict[str, float]:
    """The CPU seconds of each way to find the owners."""
    expected = dict(zip(RING.names, np.bincount(RING.lookup(np.arange(keys))), strict=True))
    times: dict[str, list[float]] = {}
    with contextmanager(ENGINES[engine])(keys) as (tables, count):
        for _ in range(1 + rounds):
            for name, df in tables.items():
                began = cpu_s()
                counts = dict(count(df))
                times.setdefault(name, []).append(cpu_s() - began)
                assert sum(counts.values()) == keys, counts
                assert name != "ring" or counts == expected, counts
    return {name: min(taken[1:]) for name, taken in times.items()}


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
    print("| engine | owners by | CPU seconds |\n| --- | --- | ---: |")
    for engine in options.engines or ENGINES:
        for name, seconds in measure(engine, options.keys, options.rounds).items():
            print(f"| {engine} | {name} | {seconds:.2f} |", flush=True)


if __name__ == "__main__":
    main()
