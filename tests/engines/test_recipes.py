"""What needs no more than the other tests: Polars, DuckDB, and the absence of an engine."""

from __future__ import annotations

import importlib
import sys
from typing import Any

import duckdb
import polars as pl
import pyarrow as pa
import pytest
from engines import cases, local
from engines.cases import KEYS, RING, TEXTS, owners

from ringleader import errors


def in_polars(rows: Any, ring: Any = RING) -> Any:
    df = pl.from_arrow(rows)
    eager, lazy = (local.run_recipe("Polars", df=it, ring=ring)["placed"] for it in (df, df.lazy()))
    assert lazy.collect(engine="streaming").equals(eager)
    return eager["owner"].to_list()


def in_duckdb(rows: Any, ring: Any = RING) -> Any:
    with duckdb.connect(config={"autoinstall_known_extensions": False}) as db:
        placed = local.run_recipe("DuckDB", db=db, df=db.from_arrow(rows), ring=ring)["placed"]
        return [owner for (owner,) in placed.select("owner").fetchall()]


both = pytest.mark.parametrize("run", [in_polars, in_duckdb])


@both
@pytest.mark.parametrize("kind", KEYS)
def test_every_type_of_key(run: Any, kind: str) -> None:
    assert run(cases.table(kind)) == owners(KEYS[kind])
    assert run(cases.table(kind)[:0]) == []


@both
def test_categories(run: Any) -> None:
    assert run(pa.table({"id": pa.array(TEXTS).dictionary_encode()})) == owners(TEXTS)


@both
def test_every_locator(run: Any) -> None:
    for name, ring in cases.locators().items():
        assert run(cases.table("int64"), ring) == owners(KEYS["int64"], ring), name


@both
@pytest.mark.parametrize(("keys", "message"), [([1, None], "is null"), ([0.5], "float|double")])
def test_what_is_no_key_is_refused(run: Any, keys: list[Any], message: str) -> None:
    with pytest.raises((errors.KeyTypeError, duckdb.Error), match=message):
        run(pa.table({"id": keys}))


@pytest.mark.parametrize("engine", ["Spark", "Dask", "Polars", "DuckDB", "Ray"])
def test_a_recipe_has_five_lines_at_most(engine: str) -> None:
    assert len(local.recipe(engine).splitlines()) <= 5


@pytest.mark.parametrize(
    ("extra", "module"), [("spark", "pyspark.sql"), ("dask", "dask.dataframe")]
)
def test_a_missing_extra_is_named(extra: str, module: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, module, None)
    monkeypatch.delitem(sys.modules, f"ringleader.{extra}", raising=False)
    with pytest.raises(errors.MissingExtra, match=rf'pip install "ringleader\[{extra}\]"'):
        importlib.import_module(f"ringleader.{extra}")
