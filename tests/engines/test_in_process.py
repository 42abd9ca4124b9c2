"""Polars and DuckDB give the owners that `ring[key]` gives, and a missing engine is named."""

import importlib
import subprocess
import sys
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import duckdb
import polars as pl
import pyarrow as pa
import pytest
from click.testing import CliRunner
from engines import cases, local
from engines.cases import KEYS, RING, TEXTS, owners

from ringleader import HashRing, errors, limits
from ringleader.cli.app import app
from ringleader.duckdb import register, with_owner
from ringleader.polars import owner

LARGE = KEYS["int64"]
OFFLINE = {"autoinstall_known_extensions": False}


@pytest.fixture(scope="module")
def database() -> Iterator[Any]:
    with duckdb.connect(config=OFFLINE) as connection:
        yield connection


@pytest.fixture
def db() -> Iterator[Any]:
    """A database whose table `t` has the ids 0 to 99."""
    with duckdb.connect(config=OFFLINE) as connection:
        yield connection.execute("CREATE TABLE t AS SELECT range AS id FROM range(100)")


@pytest.fixture(params=["Polars", "register", "with_owner"])
def run(request: pytest.FixtureRequest, database: Any) -> Any:
    """A function that returns the owners of the column "id" of an Arrow table."""

    def in_polars(rows: Any, ring: Any = RING, **options: Any) -> Any:
        df, expression = pl.from_arrow(rows), owner("id", ring, **({"uuids": False} | options))
        eager, lazy = df.with_columns(expression), df.lazy().with_columns(expression)
        assert lazy.collect_schema()["owner"] == pl.Enum(ring.names)
        assert lazy.collect(engine="in-memory").equals(eager)
        assert lazy.collect(engine="streaming").equals(eager)
        return eager["owner"].to_list()

    def in_function(rows: Any, ring: Any = RING, **options: Any) -> Any:
        register(database, "owner", ring, **options)
        try:
            return column(database.from_arrow(rows).select("owner(id)"))
        finally:
            database.remove_function("owner")

    def in_relation(rows: Any, ring: Any = RING, **options: Any) -> Any:
        database.execute("DROP TABLE IF EXISTS t").from_arrow(rows).create("t")
        return column(with_owner(database, "t", "id", ring, **options).select("owner"))

    return {"Polars": in_polars, "register": in_function, "with_owner": in_relation}[request.param]


def column(relation: Any) -> list[Any]:
    return [value for (value,) in relation.fetchall()]


# --- all three ways ------------------------------------------------------------------------------


@pytest.mark.ci("with_owner-int8")
@pytest.mark.parametrize("kind", KEYS)
def test_every_type_of_key(run: Any, kind: str) -> None:
    assert run(cases.table(kind)) == owners(KEYS[kind])


def test_no_rows(run: Any) -> None:
    assert run(cases.table("string")[:0]) == []


def test_categories(run: Any) -> None:
    assert run(pa.table({"id": pa.array(TEXTS).dictionary_encode()})) == owners(TEXTS)


@pytest.mark.ci("with_owner")
def test_every_locator(run: Any) -> None:
    for name, ring in cases.locators().items():
        assert run(cases.table("int64"), ring) == owners(LARGE, ring), name


def test_a_snapshot(run: Any) -> None:
    found = run(pa.table({"id": [None, *LARGE]}), RING.snapshot(), nulls="keep")
    assert found == [None, *owners(LARGE)]


@pytest.mark.ci("with_owner-1", "with_owner-256", "with_owner-257")
@pytest.mark.parametrize("count", [1, 256, 257])
def test_positions_at_the_end_of_a_byte(run: Any, count: int) -> None:
    ring = HashRing({f"{at:03}'\"": 500 if at == count - 1 else 1 for at in range(count)}, vnodes=1)
    assert ring.names[-1] in owners(LARGE, ring)
    assert run(cases.table("int64"), ring) == owners(LARGE, ring)
    assert run(pa.table({"id": [None, *LARGE]}), ring, nulls="keep") == [None, *owners(LARGE, ring)]


@pytest.mark.ci("with_owner")
def test_nulls_may_be_kept(run: Any) -> None:
    assert run(pa.table({"id": [None, *TEXTS]}), nulls="keep") == [None, *owners(TEXTS)]
    assert run(pa.table({"id": pa.nulls(2, pa.int64())}), nulls="keep") == [None, None]


@pytest.mark.parametrize(
    ("keys", "message"),
    [
        (pa.array([1, None]), "has nulls; drop or fill them first"),
        *(
            (pa.array([1], pa.int32()).cast(kind), "but keys are integers, text or bytes; cast it")
            for kind in (pa.float64(), pa.bool_(), pa.date32(), pa.decimal128(20))
        ),
        (pa.array([{"a": 1}]), "but keys are integers, text or bytes; cast it"),
    ],
)
def test_what_is_no_key_is_refused(run: Any, keys: Any, message: str) -> None:
    with pytest.raises((errors.KeyTypeError, duckdb.Error), match=message):
        run(pa.table({"id": keys}))


def test_bad_settings_are_refused(run: Any) -> None:
    rows = cases.table("int8")
    with pytest.raises(errors.SettingTypeError, match="ring must be a locator"):
        run(rows, ["a"])
    with pytest.raises(errors.EmptyRingError):
        run(rows, HashRing([]))
    with pytest.raises(errors.SettingError, match="nulls='skip' is not one of 'refuse', 'keep'"):
        run(rows, nulls="skip")


@pytest.mark.ci
def test_the_ring_counts_as_it_was_at_the_call(db: Any) -> None:
    ring, keys = RING.copy(), range(100)
    expression, placed = owner("id", ring), with_owner(db, "t", "id", ring)
    register(db, "owner", ring)
    ring.set_weight(ring.names[0], 9)
    assert owners(keys, ring) != owners(keys)
    assert pl.DataFrame({"id": keys}).select(expression)["owner"].to_list() == owners(keys)
    assert column(placed.select("owner")) == owners(keys)
    assert column(db.sql("SELECT owner(id) FROM t")) == owners(keys)


# --- Polars --------------------------------------------------------------------------------------


def test_an_expression_as_the_key() -> None:
    df = pl.DataFrame({"id": range(60)})
    placed = df.select(owner(pl.format("user:{}", "id"), RING).to_physical())
    assert placed["owner"].to_list() == RING.lookup([f"user:{n}" for n in range(60)]).tolist()
    with pytest.raises(errors.KeyTypeError, match="column 'id' is Int128"):
        df.select(owner(pl.col("id").cast(pl.Int128), RING))
    with pytest.raises(errors.SettingTypeError, match="name or an expression, not Series"):
        owner(df["id"], RING)


def test_a_filter_on_the_owner_after_nulls_were_dropped() -> None:
    df, name = pl.LazyFrame({"id": [None, *LARGE]}).drop_nulls(), RING.names[0]
    kept = df.filter(owner("id", RING, nulls="keep") == name).collect()
    assert kept["id"].to_list() == cases.by_node(LARGE)[0]
    with pytest.raises(errors.KeyTypeError, match='or pass nulls="keep"'):
        pl.DataFrame({"id": [None, 1]}).filter(owner("id", RING) == name)


def test_a_file_streams_into_a_file(tmp_path: Path) -> None:
    pl.DataFrame({"id": range(3000)}).write_parquet(tmp_path / "in", row_group_size=500)
    pl.scan_parquet(tmp_path / "in").with_columns(owner("id", RING)).sink_parquet(tmp_path / "out")
    assert pl.read_parquet(tmp_path / "out")["owner"].to_list() == owners(range(3000))


# --- DuckDB --------------------------------------------------------------------------------------


@pytest.mark.ci
def test_a_uuid_and_an_enum_count_as_their_text(db: Any) -> None:
    ids = [str(uuid.UUID(int=number * 2**120 + number)) for number in range(20)]
    register(db, "owner", RING)
    for kind, options in (f"ENUM{tuple(ids)}", {}), ("UUID", {"uuids": "text"}):
        db.remove_function("owner")
        register(db, "owner", RING, **options)
        source = f"SELECT unnest({ids})::{kind} AS id"
        assert column(db.sql(source).select("owner(id)")) == owners(ids)
        assert column(with_owner(db, source, "id", RING, **options).select("owner")) == owners(ids)


def test_a_uuid_is_refused_until_its_form_is_given(db: Any) -> None:
    register(db, "owner", RING)
    with pytest.raises(duckdb.Error, match='has UUIDs; pass uuids="text"'):
        db.sql("SELECT owner(uuid())").fetchall()
    with pytest.raises(errors.KeyTypeError, match='has UUIDs; pass uuids="text"'):
        with_owner(db, "SELECT uuid() id", "id", RING)
    assert db.cursor().sql("SELECT owner('a')").fetchall() == [(RING["a"],)]


def test_the_bytes_of_a_uuid_are_never_the_key(db: Any) -> None:
    db.execute("SET arrow_lossless_conversion = true; CREATE TABLE u AS SELECT uuid() id FROM t")
    register(db, "owner", RING, uuids="text")
    with pytest.raises(duckdb.Error, match=r"the argument of owner\(\) is extension<arrow\.uuid>"):
        db.sql("SELECT owner(id) FROM u").fetchall()
    rows = with_owner(db, "u", "id", RING, uuids="text").fetchall()
    assert [name for _, name in rows] == owners(str(key) for key, _ in rows)


@pytest.mark.ci
def test_other_columns_keep_their_names_types_and_values(db: Any) -> None:
    values = [
        *(f"{2**127 - 1}::HUGEINT", f"{2**128 - 1}::UHUGEINT", "uuid()", "'b'::ENUM('a', 'b')"),
        *("'12:00:00+02'::TIMETZ", "'101'::BIT", "1.5::DECIMAL(5, 2)", "INTERVAL 1 DAY", "NULL"),
        *("[uuid(), NULL]", "{'a, b': 1::HUGEINT, 'c': 'NULL'}", "MAP {1: 2}", "'\\xff'::BLOB"),
    ]
    listed = ", ".join(f'{value} AS "a.""{at}"' for at, value in enumerate(values))
    db.execute(f'CREATE TABLE wide AS SELECT {listed}, id AS "the Id" FROM t')
    wide, placed = db.table("wide"), with_owner(db, "wide", "THE ID", RING, 'its "node"')
    assert placed.columns == [*wide.columns, 'its "node"']
    assert [*map(str, placed.types)] == [*map(str, wide.types), "VARCHAR"]
    rows = zip(wide.select("COLUMNS(*)::VARCHAR").fetchall(), owners(range(100)), strict=True)
    assert placed.select("COLUMNS(*)::VARCHAR").fetchall() == [(*row, name) for row, name in rows]


@pytest.mark.ci
@pytest.mark.parametrize("threads", [1, 4])
def test_a_relation_of_many_batches_is_read_again(
    db: Any, threads: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "DUCKDB_BATCH_ROWS", 7)
    placed = with_owner(db.execute(f"SET threads = {threads}"), "t", "id", RING)
    assert placed.fetchall() == [*enumerate(owners(range(100)))]
    db.execute("INSERT INTO t VALUES (100)")
    ids = column(placed.filter(f"owner = '{RING.names[0]}' AND id > 9").select("id"))
    assert ids == cases.by_node(range(10, 101))[0]
    pairs = db.sql("SELECT count(*) FROM placed a JOIN placed b ON a.id = b.id + 1")
    assert column(pairs) == [100]
    db.execute("CREATE TABLE stored AS FROM placed")
    assert column(db.sql("SELECT owner FROM stored ORDER BY id")) == owners(range(101))


@pytest.mark.soak
def test_a_program_ends_after_it_has_read_only_some_rows() -> None:
    program = """
import duckdb, ringleader
ring, db = ringleader.HashRing(["a"]), duckdb.connect()
placed = ringleader.duckdb.with_owner(db, "range(10_000_000_000)", "range", ring)
print(placed.limit(1).fetchall(), db.execute("FROM placed").fetchone())
"""
    said = subprocess.check_output([sys.executable, "-c", program], encoding="utf-8", timeout=60)
    # On a busy machine, DuckDB also prints a progress bar.
    assert "[(0, 'a')] (0, 'a')" in said.splitlines()


@pytest.mark.ci
@pytest.mark.parametrize(
    "source",
    [
        *("main.t", " select id\nfrom t; ", "FROM t -- all", "t a JOIN t b ON a.id = b.id"),
        *("-- é;\nSELECT id FROM t", "/* é */ select*from t WHERE 'é;' > ''; -- all", "t;;"),
    ],
)
def test_forms_of_a_source(db: Any, source: str) -> None:
    placed = with_owner(db, source, "id", RING)
    assert column(placed.order("id").select("owner")) == owners(range(100))


@pytest.mark.parametrize("source", ["", " ; ", "-- t"])
def test_an_empty_source_is_refused(db: Any, source: str) -> None:
    with pytest.raises(errors.SettingError, match="source is empty"):
        with_owner(db, source, "id", RING)


@pytest.mark.ci
def test_the_search_path_and_the_time_zone_are_those_of_the_session(db: Any) -> None:
    db.execute("CREATE SCHEMA s; USE s; SET SESSION TimeZone = 'Asia/Tokyo'")
    db.execute("CREATE TABLE t AS SELECT TIMESTAMPTZ '2020-01-01 23:00:00+00' AS seen")
    placed = with_owner(db, "SELECT seen::DATE::VARCHAR AS day FROM t", "day", RING)
    assert placed.fetchall() == [("2020-01-02", RING["2020-01-02"])]


@pytest.mark.ci
@pytest.mark.daily("1::HUGEINT::UNION(a HUGEINT, b VARCHAR)")
@pytest.mark.parametrize("value", ["to_hours(3000000)", "1::HUGEINT::UNION(a HUGEINT, b VARCHAR)"])
def test_values_that_arrow_would_change_are_kept(db: Any, value: str) -> None:
    source = f"SELECT 1 AS id, {value} AS it"
    assert (
        with_owner(db, source, "id", RING).select("id, it").fetchall() == db.sql(source).fetchall()
    )


def test_an_open_transaction_is_refused(db: Any) -> None:
    with pytest.raises(errors.SettingError, match=r"the open transaction; .* or use register"):
        with_owner(db.execute("BEGIN; DELETE FROM t"), "t", "id", RING)


VIEW = "CREATE VIEW v AS FROM t WHERE id >= coalesce(getvariable('since'), 0)"


@pytest.mark.ci
@pytest.mark.parametrize(
    ("before", "after"),
    [
        (f"{VIEW}; SET VARIABLE since = 90", ""),
        (VIEW, "SET VARIABLE since = 90"),
        (VIEW.replace("getvariable", "system.main.getvariable"), "SET VARIABLE since = 90"),
        ("CREATE VIEW v AS FROM t; SET lock_configuration = true", ""),
        ("CREATE VIEW v AS FROM query_table('t'); CREATE TEMP TABLE T AS SELECT 7::BIGINT id", ""),
        ("CREATE TEMP VIEW v AS FROM t WHERE id < 5", ""),
        ("CREATE VIEW v AS SELECT abs(id) id FROM t; CREATE TEMP MACRO abs(x) AS 7::BIGINT", ""),
        ("CREATE VIEW v AS FROM t WHERE id / 50 = 1; SET SESSION integer_division = true", ""),
        (
            "CREATE VIEW v AS SELECT table_name id FROM information_schema.tables; "
            "CREATE TEMP TABLE x (y INT)",
            "",
        ),
    ],
)
def test_the_rows_are_those_that_the_session_sees(db: Any, before: str, after: str) -> None:
    placed = with_owner(db.execute(before), "v", "id", RING)
    if after:
        db.execute(after)
    ids = sorted(column(db.sql("FROM v")))
    assert len(ids) > 0
    assert sorted(placed.fetchall()) == [*zip(ids, owners(ids), strict=True)]


@pytest.mark.ci
def test_a_collation_stays(db: Any) -> None:
    db.execute(
        "CREATE TABLE c (id VARCHAR COLLATE NOCASE); INSERT INTO c VALUES ('a'), ('A'), (NULL)"
    )
    placed = with_owner(db, "c", "id", RING, nulls="keep")
    assert placed.filter("id = 'a'").fetchall() == [("a", RING["a"]), ("A", RING["A"])]


@pytest.mark.ci
def test_other_sources_are_read_in_large_batches(db: Any, tmp_path: Path) -> None:
    db.execute(f"COPY t TO '{tmp_path}/t.parquet'; COPY t TO '{tmp_path}/t.csv'")
    db.execute("CREATE TEMP TABLE id (x INT); SET enable_progress_bar = false")
    for source in ("SELECT id FROM t", f"'{tmp_path}/t.parquet'", f"'{tmp_path}/t.csv'"):
        assert with_owner(db, source, "id", RING).fetchall() == [*enumerate(owners(range(100)))]
    assert not db.sql("FROM duckdb_functions() WHERE function_name LIKE 'ringleader%'").fetchall()


def test_bad_input_is_refused_at_the_call(db: Any) -> None:
    for arguments, error, message in [
        ((db, "t", "key", RING), errors.ColumnNotFound, r"no column 'key', only \['id'\]"),
        ((db, "t", "id", RING, "ID"), errors.SettingError, "column 'ID' exists"),
        ((db, "t", 0, RING), errors.SettingTypeError, "key must be a column's name"),
        ((db, db.table("t"), "id", RING), errors.SettingTypeError, "not DuckDBPyRelation"),
        ((duckdb, "t", "id", RING), errors.SettingTypeError, "must be a DuckDB connection"),
        ((db, "missing", "id", RING), duckdb.CatalogException, "missing"),
        ((db, "DELETE FROM t", "id", RING), duckdb.ParserException, "syntax error"),
    ]:
        with pytest.raises(error, match=message):
            with_owner(*arguments)
    with pytest.raises(errors.SettingTypeError, match="name must be a function's name"):
        register(db, RING, "owner")
    assert len(db.table("t")) == 100


# --- the manual and the extras -------------------------------------------------------------------


@pytest.mark.ci(
    "signed integers of any width",
    "bytes",
    "UUIDs",
    'UUIDs uuids="text"',
    'UUIDs as text uuids="bytes"',
)
@cases.key_types
def test_the_table_of_key_types(row: dict[str, str], database: Any, tmp_path: Path) -> None:
    def in_polars(path: str, **options: Any) -> Any:
        return pl.read_parquet(path).select(owner("id", RING, **options))["owner"].to_list()

    def in_relation(path: str, **options: Any) -> Any:
        return column(with_owner(database, f"'{path}'", "id", RING, **options).select("owner"))

    def in_function(path: str, **options: Any) -> Any:
        register(database, "owner", RING, **options)
        try:
            return column(database.sql(f"SELECT owner(id) FROM '{path}'"))
        finally:
            database.remove_function("owner")

    def in_assign(path: str, uuids: str = "") -> Any:
        nodes = ",".join(f"{node.name}={node.weight}" for node in RING.nodes)
        arguments = ["assign", path, "--nodes", nodes, "-o", f"{path}.arrow"]
        result = CliRunner().invoke(app, arguments + ["--uuids", uuids] * bool(uuids))
        if result.exit_code:
            raise ValueError(f"{result.output} {result.exception}")
        return pl.read_ipc(f"{path}.arrow")["node"].to_list()

    for engine, run in (
        *(("Polars", in_polars), ("DuckDB", in_relation), ("DuckDB", in_function)),
        ("assign", in_assign),
    ):
        cases.check_key_type(
            row, engine, tmp_path, run, "keys are integers|no defined key bytes|UUIDs"
        )


@pytest.mark.ci("with_owner")
def test_uuids_with_nulls_and_what_is_no_uuid(run: Any) -> None:
    first = cases.UUIDS[0]
    for cells in ([None, first.bytes], [None, first.hex]):
        assert run(pa.table({"id": cells}), uuids="text", nulls="keep") == [None, RING[str(first)]]
    assert run(pa.table({"id": pa.nulls(1, pa.string())}), uuids="bytes", nulls="keep") == [None]
    for cells, message in (([None, first.hex], "has nulls"), (["x"], "is 'x'"), ([1], "integer")):
        with pytest.raises((errors.KeyTypeError, duckdb.Error), match=message):
            run(pa.table({"id": cells}), uuids="bytes")
    with pytest.raises(errors.SettingError, match="uuids='hex'"):
        run(cases.table("string"), uuids="hex")


def test_uuid_objects_in_polars() -> None:
    df = pl.DataFrame(pl.Series("id", [None, *cases.UUIDS], dtype=pl.Object))
    found = df.select(owner("id", RING, uuids="text", nulls="keep"))["owner"].to_list()
    assert found == [None, *owners(map(str, cases.UUIDS))]
    with pytest.raises(errors.KeyTypeError, match='pass uuids="text"'):
        df.select(owner("id", RING, nulls="keep"))


@pytest.mark.ci("DuckDB")
@pytest.mark.parametrize(
    "heading", ["Polars", "DuckDB", "Types of keys", "Nulls and changes of the ring"]
)
def test_the_page(heading: str) -> None:
    local.run_examples(heading)


def test_the_function_for_ray_on_one_batch() -> None:
    local.run_examples("Ray", setup=local.recipe("Ray").partition("\nplaced = ")[0])


@pytest.mark.parametrize(
    ("extra", "module"),
    [
        ("polars", "polars"),
        ("duckdb", "duckdb"),
        ("spark", "pyspark.sql"),
        ("dask", "dask.dataframe"),
    ],
)
def test_a_missing_extra_is_named(extra: str, module: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, module, None)
    monkeypatch.delitem(sys.modules, f"ringleader.{extra}", raising=False)
    with pytest.raises(errors.MissingExtra, match=rf'pip install "ringleader\[{extra}\]"'):
        importlib.import_module(f"ringleader.{extra}")
