"""Polars forgets that a column of a file has UUIDs, so `owner` tells them from digests by bits."""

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


@pytest.mark.parametrize("ids", [IDS[:8], [UUID(int=0), *IDS], sorted(IDS * 50)], ids=len)
def test_the_uuids_of_a_file_need_a_choice(ids, tmp_path):
    column = pa.array([it.bytes for it in ids], pa.uuid())
    pq.write_table(pa.table({"id": column}), tmp_path / "ids.parquet")
    frame = pl.read_parquet(tmp_path / "ids.parquet")
    with pytest.raises(errors.KeyTypeError, match='uuids="text"'):
        frame.select(owner("id", RING))
    for ring in RING, Rendezvous(RING.names, flavor="pymemcache"):
        found = frame.select(owner("id", ring, uuids="text"))["owner"]
        assert found.to_list() == [ring[str(it)] for it in ids]


def test_digests_pass_also_if_the_first_ones_look_like_uuids_and_repeat():
    for keys in (DIGESTS, [it.bytes for it in IDS[:3]] * 100, [IDS[0].bytes] * 100 + DIGESTS):
        found = pl.DataFrame({"id": keys}).select(owner("id", RING))["owner"]
        assert found.to_list() == [RING[key] for key in keys]
