"""The page's recipe for Ray gives the owners of a single process."""

import importlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from engines import cases, local
from engines.cases import KEYS, RING, owners

from ringleader.keys import uuid_keys

cases.needs_engine("ray")
pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")  # Ray, of its own defaults


@pytest.fixture(scope="module")
def cluster() -> Iterator[Any]:
    with local.ray(1) as running:
        yield running


@pytest.fixture
def ray(cluster: Any) -> Any:
    return importlib.import_module("ray")


@pytest.mark.parametrize("kind", ["int8", "uint64", "string", "binary"])
def test_the_page(ray: Any, kind: str) -> None:
    rows = cases.table(kind)
    df = ray.data.from_arrow([rows[:20], rows[:0], rows[20:]])
    placed = local.run_recipe("Ray", df=df, ring=RING)["placed"].take_all()
    found = sorted((row["id"], row["owner"]) for row in placed)
    assert found == sorted(zip(KEYS[kind], owners(KEYS[kind]), strict=True))


def test_nulls_are_refused(ray: Any) -> None:
    df = ray.data.from_items([{"id": 1}, {"id": None}], override_num_blocks=1)
    with pytest.raises(ray.exceptions.RayTaskError, match="is null; drop or fill"):
        local.run_recipe("Ray", df=df, ring=RING)["placed"].take_all()


def test_nothing_runs_that_asks_a_cloud(cluster: Any) -> None:
    node = cluster.head_node
    assert node.node_ip_address == "127.0.0.1"
    assert "gcs_server" in node.all_processes
    assert "dashboard" not in node.all_processes


@cases.key_types
def test_the_table_of_key_types(ray: Any, row: dict[str, str], tmp_path: Path) -> None:
    def run(path: str, uuids: Any = None) -> Any:
        def add_owner(rows: Any, ring: Any = RING) -> Any:
            keys = rows["id"] if uuids is None else uuid_keys(rows["id"], uuids)
            return rows.append_column("owner", ring.lookup_names(keys, to="arrow"))

        df = ray.data.read_parquet(path, override_num_blocks=1)
        placed = df.map_batches(add_owner, batch_format="pyarrow", batch_size=None)
        return [each["owner"] for each in placed.take_all()]

    cases.check_key_type(row, "Ray", tmp_path, run, "no defined key bytes")
