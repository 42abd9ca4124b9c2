"""Polars forgets that a column of a file has UUIDs, so `owner` asks about each binary column."""

import hashlib
from uuid import UUID

import polars as pl
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from ringleader import HashRing, errors
from ringleader.placement import Rendezvous
from ringleader.polars import owner

RING = HashRing(list("abcde"))
DIGESTS = [hashlib.md5(b"%d" % number).digest() for number in range(100)]
IDS = [UUID(bytes=digest, version=4) for digest in DIGESTS]


@pytest.mark.parametrize(
    "ids", [IDS[:1], [UUID(int=1), *IDS], [UUID(bytes=it) for it in DIGESTS]], ids=len
)
def test_the_uuids_of_a_file_need_a_choice(ids, tmp_path):
    column = pa.array([it.bytes for it in ids], pa.uuid())
    pq.write_table(pa.table({"id": column}), tmp_path / "ids.parquet")
    frame = pl.read_parquet(tmp_path / "ids.parquet")
    with pytest.raises(errors.KeyTypeError, match='uuids="text"'):
        frame.select(owner("id", RING))
    for ring in RING, Rendezvous(RING.names, flavor="pymemcache"):
        found = frame.select(owner("id", ring, uuids="text"))["owner"]
        assert found.to_list() == [ring[str(it)] for it in ids]


@pytest.mark.parametrize("keys", [DIGESTS, [b"", b"user:1"], [IDS[0].bytes] * 9], ids=len)
def test_other_bytes_need_false_and_keep_their_owners(keys):
    frame = pl.DataFrame({"id": keys})
    with pytest.raises(errors.KeyTypeError, match="False"):
        frame.select(owner("id", RING))
    found = frame.select(owner("id", RING, uuids=False))["owner"]
    assert found.to_list() == [RING[key] for key in keys]


def test_false_changes_nothing_for_text():
    assert pl.DataFrame({"id": ["k"]}).select(owner("id", RING, uuids=False)).item() == RING["k"]
