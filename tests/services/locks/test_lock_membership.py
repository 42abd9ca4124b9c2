"""The `[locks]` table, and the nodes that it puts the lock service on."""

from pathlib import Path
from typing import Any

import pytest

from ringleader.errors import ClusterFileError
from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.config.parse import parse_config


def table(count: int = 3, **more: Any) -> dict[str, Any]:
    nodes = [
        {"name": n, "host": n, "dc": "xyz"[at % 3]} for at, n in enumerate("abcdefghi"[:count])
    ]
    return {"name": "orders", "shards": 1, "replicas": 1, "nodes": nodes, **more}


def replicas(config: ClusterConfig) -> tuple[str, ...]:
    assert config.cell is not None
    return config.cell.replicas


def test_the_table_adds_a_cell_and_keeps_the_identity() -> None:
    without, with_it = parse_config(table()), parse_config(table(locks={}))
    assert without.cell is None
    assert with_it.cell in with_it.groups_of("a")
    assert with_it.node("a").locks_port == 2181
    assert with_it.identity() == without.identity()


@pytest.mark.parametrize(("nodes", "count"), [(1, 1), (2, 2), (3, 3), (4, 3), (5, 5), (9, 5)])
def test_the_default_number_of_replicas(nodes: int, count: int) -> None:
    assert len(replicas(parse_config(table(nodes, locks={})))) == count


@pytest.mark.parametrize("dc", "xyz")
@pytest.mark.parametrize("count", [1, 3, 5])
def test_leaders_and_the_order_of_nodes_do_not_move_the_cell(dc: str, count: int) -> None:
    given = table(9, replicas=3, locks={"replicas": count})
    changed = parse_config({**given, "nodes": given["nodes"][::-1], "leaders": [dc]})
    assert sorted(replicas(changed)) == sorted(replicas(parse_config(given)))
    assert count == 1 or changed.node(replicas(changed)[0]).dc == dc


def test_a_node_without_weight_has_no_replica() -> None:
    given = table(4, locks={})
    given["nodes"][1]["weight"] = 0
    assert sorted(replicas(parse_config(given))) == ["a", "c", "d"]


@pytest.mark.parametrize(
    ("locks", "words"),
    [
        (True, "locks.*table"),
        ({"replicas": 2}, "locks.replicas.*must be odd"),
        ({"replicas": 5}, "locks.replicas.*at most 3"),
        ({"replicas": 0}, "locks.replicas"),
        ({"replica": 3}, "did you mean 'replicas'"),
        ({"words": "many"}, "locks.words"),
        ({"cache_ms": "3s"}, "locks.cache_ms"),
        ({"timeout_ms_min": 61_000}, "above timeout_ms_max"),
        ({"super_file": "none"}, "locks.super_file.*No such file"),
        ({"super_file": "empty"}, "locks.super_file.*empty"),
    ],
)
def test_bad_tables(tmp_path: Path, locks: Any, words: str) -> None:
    (tmp_path / "empty").write_text("\n", encoding="utf-8")
    with pytest.raises(ClusterFileError, match=words):
        parse_config(table(locks=locks), path=str(tmp_path / "cluster.toml"))


def test_the_password_of_super_is_a_secret(tmp_path: Path) -> None:
    given, path = table(locks={"super_file": "super"}), str(tmp_path / "cluster.toml")
    assert parse_config(given, path=path, secrets=False).super_password == ""
    (tmp_path / "super").write_text("hush\n", encoding="utf-8")
    config = parse_config(given, path=path)
    assert config.super_password == "hush"
    assert "hush" not in repr(config)


def test_ports_collide_only_with_the_table() -> None:
    nodes = [{"name": f"n{at}", "host": "h", "port": 7000 + at} for at in range(3)]
    parse_config(table(nodes=nodes))
    with pytest.raises(ClusterFileError, match="n0's locks_port"):
        parse_config(table(nodes=nodes, locks={}))
