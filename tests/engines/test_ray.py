"""The page's recipe for Ray gives the owners of a single process."""

from __future__ import annotations

import importlib
from collections.abc import Iterator
from typing import Any

import pytest
from engines import cases, local
from engines.cases import KEYS, RING, owners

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
