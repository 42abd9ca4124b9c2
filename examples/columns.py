"""Place columns of Polars, PyArrow and NumPy, in place: no copy, no Python object for a key.

Needs: pip install "ringleader[arrow]" polars
"""

from collections import Counter

import numpy as np
import polars as pl
import pyarrow as pa
import pyarrow.parquet as pq

from ringleader import HashRing

ring = HashRing([f"shard-{number}" for number in range(8)])

# A Polars column in, a column of shard names out.
frame = pl.DataFrame({"user": [f"user:{number}" for number in range(200_000)]})
frame = frame.with_columns(shard=ring.lookup_names(frame["user"], threads=2))
print(frame.group_by("shard").len().sort("shard"))

# A Parquet file, batch by batch, each divided among the shards.
sink = pa.BufferOutputStream()
pq.write_table(pa.table({"id": np.arange(500_000)}), sink)
counts: Counter[str] = Counter()
for batch in pq.ParquetFile(pa.BufferReader(sink.getvalue())).iter_batches(columns=["id"]):
    for name, rows in ring.group_keys(batch.column("id"), rows=True).items():
        counts[name] += len(rows)
for name, count in counts.items():
    print(f"{name} {count:,}")

# Equal integers are the same key, regardless of their type.
assert ring[7] == ring.lookup_names(np.array([7], np.uint8))[0]
