"""`ringleader.dask` gives the owners of a single process, also with worker processes."""

import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from engines import cases, local
from engines.cases import KEYS, RING, TEXTS, by_node, owners

from ringleader import HashRing, errors, placement

cases.needs_engine("dask")

import dask  # noqa: E402
import dask.dataframe as dd  # noqa: E402
import pandas as pd  # noqa: E402

from ringleader.dask import partition_by_owner, with_owner  # noqa: E402

both = pytest.mark.parametrize("function", [with_owner, partition_by_owner])
LARGE = KEYS["int64"]


@pytest.fixture(autouse=True)
def objects_stay() -> Iterator[None]:
    with dask.config.set({"dataframe.convert-string": False}):
        yield


def frame(keys: Any, dtype: Any = None, parts: int = 3) -> Any:
    return dd.from_pandas(pd.DataFrame({"id": pd.Series(keys, dtype=dtype)}), npartitions=parts)


def partitions(df: Any) -> list[Any]:
    return list(dask.compute(*df.to_delayed()))


def check(df: Any, keys: list[Any], ring: Any = RING, key: Any = "id") -> None:
    assert with_owner(df, key, ring).compute()["owner"].tolist() == owners(keys, ring)
    parts = partitions(partition_by_owner(df, key, ring))
    assert [sorted(part[key].tolist()) for part in parts] == by_node(keys, ring)


TYPES = [
    *((kind, kind) for kind in (*cases.SIGNED, *cases.UNSIGNED)),
    *(("int64", dtype) for dtype in ("Int64", "int64[pyarrow]", "category", "object")),
    *(("string", dtype) for dtype in ("string[pyarrow]", "string[python]", "category", "object")),
    *(("binary", dtype) for dtype in ("binary[pyarrow]", "object")),
    ("uint64", "UInt64"),
]


@pytest.mark.parametrize(("kind", "dtype"), TYPES)
def test_every_type_of_key(kind: str, dtype: str) -> None:
    check(frame(KEYS[kind], dtype), KEYS[kind])


@pytest.mark.parametrize("kind", ["int64", "string"])
def test_categories_that_differ_between_partitions(kind: str) -> None:
    check(frame(KEYS[kind]).astype("category"), KEYS[kind])


def test_the_page() -> None:
    with dask.config.set({"dataframe.convert-string": True}):
        local.run_examples("Dask")
        df = frame(TEXTS, object)
        assert frame([1, 2], object).compute()["id"].tolist() == ["1", "2"]  # as the page warns
        assert with_owner(df, "id", RING)["owner"].cat.categories.tolist() == list(RING.names)
        check(df, TEXTS)


@pytest.mark.parametrize("parts", [1, 20])
@pytest.mark.parametrize("ring", [HashRing(["a"]), RING], ids=len)
@pytest.mark.parametrize("method", ["tasks", "disk"])
def test_more_or_fewer_partitions_than_nodes(parts: int, ring: Any, method: str) -> None:
    with dask.config.set({"dataframe.shuffle.method": method}):
        check(frame(LARGE, parts=parts), LARGE, ring)


def test_empty_partitions() -> None:
    df = frame(range(60))
    check(df[df["id"] > 50], [*range(51, 60)])
    check(df[df["id"] > 99], [])


def test_one_partition_can_be_computed_alone() -> None:
    parts = partition_by_owner(frame(LARGE), "id", RING)
    assert parts.npartitions == len(RING)
    for position, keys in enumerate(by_node(LARGE)):
        assert sorted(parts.partitions[position].compute()["id"]) == keys
    assert owners(parts.head(3)["id"]) == [RING.names[0]] * 3


@pytest.mark.parametrize("key", ["a.b `c`", "", "_partitions", "position", "index", 0])
def test_other_columns_and_the_index_stay(key: Any) -> None:
    rows = pd.DataFrame({key: LARGE, "column0": TEXTS, "index0": 0.5})
    rows.index = pd.Index([f"row {at // 2:02}" for at in range(len(rows))], name="column0")
    df = dd.from_pandas(rows, npartitions=3)
    placed = with_owner(df, key, RING, "self")
    assert placed.divisions == df.divisions
    assert placed.compute()["self"].tolist() == owners(LARGE)
    pd.testing.assert_frame_equal(
        placed.compute().drop(columns="self"), rows, check_column_type=False
    )
    parts = partition_by_owner(df, key, RING)
    assert not parts.known_divisions
    pd.testing.assert_frame_equal(parts.compute().sort_values(key), rows)
    assert list(df.compute().columns) == list(rows.columns)


def test_an_index_of_two_levels_stays() -> None:
    df = frame(range(60)).assign(a=1, b=lambda df: df["id"]).groupby(["a", "b"]).sum()
    moved = partition_by_owner(df, "id", RING).compute()
    pd.testing.assert_frame_equal(moved.sort_index(), df.compute().sort_index())


def test_the_ring_counts_as_it_was_at_the_call() -> None:
    ring, df = RING.copy(), frame(LARGE)
    before, parts = with_owner(df, "id", ring), partition_by_owner(df, "id", ring)
    ring.set_weight(ring.names[0], 9)
    old, new = dask.compute(before, with_owner(df, "id", ring))
    assert old["owner"].tolist() == owners(LARGE) != owners(LARGE, ring) == new["owner"].tolist()
    assert [sorted(part["id"]) for part in partitions(parts)] == by_node(LARGE)


def test_nulls_that_were_dropped_stay_dropped() -> None:
    """Dask joins filters, and may then compute the second one on rows that the first drops."""
    df = frame([None, *LARGE], "Int64")
    check(df.dropna(), LARGE)
    placed = with_owner(df[df["id"].notnull()], "id", RING)
    assert placed[placed["owner"] == RING.names[0]].compute()["id"].tolist() == by_node(LARGE)[0]


@both
@pytest.mark.parametrize("dtype", ["Int64", "int64[pyarrow]", "category", "object", "string"])
def test_nulls_are_refused(function: Any, dtype: str) -> None:
    lazy = function(frame([1, 2, None], "Int64").astype(dtype), "id", RING)
    with pytest.raises(errors.KeyTypeError, match="column 'id' has nulls; drop or fill"):
        lazy.compute()


def test_nulls_may_be_kept() -> None:
    found = with_owner(frame([None, *LARGE], "Int64"), "id", RING, nulls="keep").compute()["owner"]
    assert pd.isna(found[0])
    assert found[1:].tolist() == owners(LARGE)


def test_integers_that_become_floats_while_they_are_read(tmp_path: Path) -> None:
    pq.write_table(pa.table({"id": [None, *LARGE]}), tmp_path / "ids.parquet")
    df = dd.read_parquet(tmp_path)
    with pytest.raises(errors.KeyTypeError, match="has nulls"):
        with_owner(df, "id", RING).compute()
    with pytest.raises(errors.KeyTypeError, match=r'is float64, .* read them as "Int64"'):
        with_owner(df.dropna(), "id", RING).compute()
    check(dd.read_parquet(tmp_path, dtype_backend="numpy_nullable").dropna(), LARGE)


def test_objects_that_are_no_keys() -> None:
    with pytest.raises(errors.KeyTypeError, match=r"column 'id': .* is float"):
        with_owner(frame(["a", 1.5], object), "id", RING).compute()


@both
def test_bad_input_is_refused_at_the_call(function: Any) -> None:
    df = frame([1, 2])
    twice = dd.from_pandas(pd.DataFrame([[1, 2]], columns=["id", "id"]), npartitions=1)
    for arguments, error, message in [
        ((df, "Id", RING), errors.ColumnNotFound, r"no column 'Id', only \['id'\]"),
        ((twice, "id", RING), errors.ColumnNotFound, "2 columns have the name 'id'"),
        ((df, df["id"], RING), errors.SettingTypeError, "key must be a column's name, not Series"),
        ((df.compute(), "id", RING), errors.SettingTypeError, "not pandas"),
        ((frame([1, None]), "id", RING), errors.KeyTypeError, 'is float64, .* as "Int64"'),
        ((frame([0.5], "category"), "id", RING), errors.KeyTypeError, "is float64"),
        ((frame([True]), "id", RING), errors.KeyTypeError, "is bool"),
        ((frame([1], "datetime64[s]"), "id", RING), errors.KeyTypeError, "is datetime64"),
        ((df, "id", ["a"]), errors.SettingTypeError, "ring must be a locator"),
        ((df, "id", HashRing([])), errors.EmptyRingError, "node"),
        ((df, "id", placement.JumpHash(10**9)), errors.LimitError, "1,000,000,000 nodes"),
    ]:
        with pytest.raises(error, match=message):
            function(*arguments)
    with pytest.raises(errors.KeyTypeError, match="int_keys"):
        function(df, "id", placement.KetamaRing(cases.NAMES, flavor="libketama"))


def test_no_column_is_overwritten() -> None:
    with pytest.raises(errors.SettingError, match="column 'owner' exists"):
        with_owner(frame([1]).assign(owner=1), "id", RING)
    with pytest.raises(errors.SettingTypeError, match="column must be a column's name"):
        with_owner(frame([1]), "id", RING, None)


class TestWorkerProcesses:
    @pytest.fixture(scope="class", autouse=True)
    @staticmethod
    def workers() -> Iterator[None]:
        with local.dask_workers(2) as client:
            assert len({os.getpid(), *client.run(os.getpid).values()}) == 3
            yield

    def test_one_partition_can_be_computed_alone(self) -> None:
        parts = partition_by_owner(frame(LARGE), "id", RING)
        assert sorted(parts.partitions[2].compute()["id"]) == by_node(LARGE)[2]

    @pytest.mark.parametrize("name", cases.locators())
    def test_every_locator(self, name: str) -> None:
        check(frame(LARGE, parts=2), LARGE, cases.locators()[name])

    @pytest.mark.parametrize(
        ("kind", "dtype"), [("uint64", "UInt64"), ("string", "category"), ("binary", "object")]
    )
    def test_keys_survive_the_way_between_workers(self, kind: str, dtype: str) -> None:
        check(frame(KEYS[kind]).astype(dtype), KEYS[kind])

    def test_an_error_comes_back(self) -> None:
        with pytest.raises(errors.KeyTypeError, match="column 'id' has nulls"):
            partition_by_owner(frame([1, 2, None], "Int64"), "id", RING).compute()


@cases.key_types
def test_the_table_of_key_types(row: dict[str, str], tmp_path: Path) -> None:
    def run(path: str, **options: Any) -> Any:
        with dask.config.set({"dataframe.convert-string": True}):  # the default
            df = dd.read_parquet(path)
            return with_owner(df, "id", RING, **options).compute()["owner"].tolist()

    is_plain_uuid = (row["column of the file"], row["option"]) == ("UUIDs", "")
    if is_plain_uuid and type(cases.COLUMNS["UUIDs"][0][0].to_pandas()[0]) is bytes:
        row = row | {"Dask": "id.bytes"}  # an older pyarrow, as the manual says
    cases.check_key_type(row, "Dask", tmp_path, run, "keys are integers|but a key is")


def test_partitions_by_uuids() -> None:
    parts = partitions(partition_by_owner(frame(cases.UUIDS, object), "id", RING, uuids="text"))
    assert [sorted(map(str, part["id"])) for part in parts] == by_node([*map(str, cases.UUIDS)])
