"""`ringleader.spark` gives the owners of a single process.  Jobs are few: each takes a while."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest
from engines import cases, local
from engines.cases import KEYS, RING, TEXTS, by_node, owners
from support.needs import needs

from ringleader import HashRing, errors

cases.needs_engine("pyspark")
needs("java")

from pyspark.errors import PythonException  # noqa: E402
from pyspark.sql import functions  # noqa: E402

from ringleader.spark import partition_by_owner, with_owner  # noqa: E402

both = pytest.mark.parametrize("function", [with_owner, partition_by_owner])
LARGE = KEYS["int64"]


@pytest.fixture(scope="module")
def spark() -> Iterator[Any]:
    # Java's second compiler would only begin to pay.
    with local.spark(1, "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC") as session:
        yield session


def frame(spark: Any, columns: dict[str, Any]) -> Any:
    return spark.createDataFrame(pa.table(columns))


def partitions(df: Any, count: int = len(RING)) -> list[list[Any]]:
    """The values of the first column, by partition."""
    rows = df.select("*", functions.spark_partition_id()).collect()
    assert all(row[-1] < count for row in rows)
    return [sorted(row[0] for row in rows if row[-1] == part) for part in range(count)]


def test_the_page(spark: Any) -> None:
    local.run_examples("Spark", spark=spark)


def test_other_columns_stay(spark: Any) -> None:
    df = frame(spark, {"id": TEXTS, "n": LARGE}).repartition(3)
    placed, parts = with_owner(df, "id", RING), partition_by_owner(df, "id", RING)
    rows = sorted(map(tuple, placed.collect()))
    assert rows == sorted(zip(TEXTS, LARGE, owners(TEXTS), strict=True))
    assert parts.schema == df.schema
    assert parts.rdd.getNumPartitions() == len(RING)
    assert partitions(parts) == by_node(TEXTS)


def test_every_type_of_key(spark: Any) -> None:
    kinds = [*cases.SIGNED, "string", "binary"]
    df = frame(spark, {kind: pa.array(KEYS[kind], kind) for kind in kinds})
    df = df.withColumn("collated", functions.collate("string", "UTF8_LCASE"))
    expected = {**{kind: KEYS[kind] for kind in kinds}, "collated": TEXTS}
    for key in expected:
        df = with_owner(df, key, RING, f"of {key}")
    found = df.toArrow()
    for key, keys in expected.items():
        assert found[f"of {key}"].to_pylist() == owners(keys), key


def test_every_locator(spark: Any) -> None:
    df, rings = frame(spark, {"id": LARGE}), cases.locators()
    parts = partition_by_owner(df, "id", rings["JumpHash"])
    assert partitions(parts) == by_node(LARGE, rings["JumpHash"])
    for name, ring in rings.items():
        df = with_owner(df, "id", ring, name)
    found = df.toArrow()
    for name, ring in rings.items():
        assert found[name].to_pylist() == owners(LARGE, ring), name


def test_empty_partitions(spark: Any) -> None:
    few, none = (spark.range(0, 60, 1, 3).where(f"id * id > {n * n}") for n in (50, 99))
    assert [row.owner for row in with_owner(few, "id", RING).collect()] == owners(range(51, 60))
    assert partitions(partition_by_owner(few, "id", RING)) == by_node(range(51, 60))
    assert with_owner(partition_by_owner(none, "id", RING), "id", RING).collect() == []


def test_odd_names(spark: Any) -> None:
    names = ["a.b", "`c` d", "*", "É"]
    df = frame(spark, {str(at): LARGE for at in range(6)}).toDF(*names, "twice", "twice")
    assert partitions(partition_by_owner(df, "a.b", RING)) == by_node(LARGE)
    for name in names:
        df = with_owner(df, name.lower(), RING, f"{name}.owner")
    assert df.columns == [*names, "twice", "twice", *(f"{name}.owner" for name in names)]
    assert [row[6:] for row in df.collect()] == [(owner,) * 4 for owner in owners(LARGE)]


def test_the_ring_counts_as_it_was_at_the_call(spark: Any) -> None:
    ring = RING.copy()
    df = with_owner(frame(spark, {"id": LARGE}), "id", ring, "old")
    ring.set_weight(ring.names[0], 9)
    found = with_owner(df, "id", ring, "new").toArrow().to_pydict()
    assert found["old"] == owners(LARGE) != owners(LARGE, ring) == found["new"]


def test_nulls_that_were_dropped_stay_dropped(spark: Any) -> None:
    """Also when Spark joins the two filters.  No key is rounded, as it would be in pandas."""
    df = frame(spark, {"id": [None, *LARGE]}).localCheckpoint()
    placed = with_owner(df.dropna(), "id", RING)
    rows = placed.where(placed.owner == RING.names[0]).collect()
    assert [row.id for row in rows] == by_node(LARGE)[0]


def test_nulls_may_be_kept_and_names_are_not_changed(spark: Any) -> None:
    ring = HashRing(["null", "1.0", 'a"b\\', "日本 😀"])
    assert set(owners(LARGE, ring)) == set(ring.names)
    placed = with_owner(frame(spark, {"id": [None, *LARGE]}), "id", ring, nulls="keep")
    assert [row.owner for row in placed.collect()] == [None, *owners(LARGE, ring)]


@both
def test_nulls_are_refused(spark: Any, function: Any) -> None:
    lazy = function(frame(spark, {"id": [1, None]}), "id", RING)
    with pytest.raises(PythonException, match="KeyTypeError: column 'id' has nulls; drop or fill"):
        lazy.collect()


@both
def test_bad_input_is_refused_at_the_call(spark: Any, function: Any) -> None:
    df = spark.range(1)
    for arguments, error, message in [
        ((df, "key", RING), errors.ColumnNotFound, r"no column 'key', only \['id'\]"),
        ((df.selectExpr("id", "1 ID"), "id", RING), errors.ColumnNotFound, "2 columns have"),
        ((df, df["id"], RING), errors.SettingTypeError, "key must be a column's name, not Column"),
        ((cases.table("int8"), "id", RING), errors.SettingTypeError, "not pyarrow"),
        ((df, "id", ["a"]), errors.SettingTypeError, "ring must be a locator"),
        ((df, "id", HashRing([])), errors.EmptyRingError, "node"),
    ]:
        with pytest.raises(error, match=message):
            function(*arguments)
    for kind in ("double", "boolean", "decimal", "timestamp"):
        with pytest.raises(errors.KeyTypeError, match=f"column 'id' is {kind}"):
            function(df.select(df["id"].cast(kind)), "id", RING)


def test_no_column_is_overwritten(spark: Any) -> None:
    df = spark.range(1).selectExpr("id", "1 Owner")
    with pytest.raises(errors.SettingError, match="column 'owner' exists"):
        with_owner(df, "id", RING)
    spark.conf.set("spark.sql.caseSensitive", True)
    try:
        assert with_owner(df, "id", RING).columns == ["id", "Owner", "owner"]
    finally:
        spark.conf.unset("spark.sql.caseSensitive")


@cases.key_types
def test_the_table_of_key_types(spark: Any, row: dict[str, str], tmp_path: Path) -> None:
    def run(path: str, **options: Any) -> Any:
        placed = with_owner(spark.read.parquet(path), "id", RING, **options)
        return [each.owner for each in placed.collect()]

    cases.check_key_type(row, "Spark", tmp_path, run, "keys are integers|PARQUET_TYPE")
