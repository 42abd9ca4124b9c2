"""The `[locks]` table, and when a node votes in the cell that it names."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from ringleader.errors import ClusterFileError, IdentityError
from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.config.parse import parse_config
from ringleader.runtime.datadir import identity
from ringleader.runtime.datadir.about import About
from ringleader.services.locks.hosting.membership import LockMembership


def table(count: int = 3, **more: Any) -> dict[str, Any]:
    nodes = [
        {"name": n, "host": n, "dc": "xyz"[at % 3]} for at, n in enumerate("abcdefghi"[:count])
    ]
    return {"name": "orders", "shards": 1, "replicas": 1, "nodes": nodes, **more}


def replicas(config: ClusterConfig) -> tuple[str, ...]:
    assert config.cell is not None
    return config.cell.replicas


# --- the table ----------------------------------------------------------------------------------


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


# --- the record of node a -----------------------------------------------------------------------


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    parse_config(table()).check_identity(tmp_path / "a", "a")
    return tmp_path / "a"


def started(directory: Path, names: str = "abc", *, refetches: int = 0) -> LockMembership:
    lock_membership = LockMembership(directory, names)
    lock_membership.incarnation = refetches
    return lock_membership


def test_all_nodes_have_to_agree(directory: Path) -> None:
    lock_membership = started(directory)
    same = About(cell=started(directory, "cba").id)
    other = About(cell=started(directory, "abd").id, has_cell=True)
    assert lock_membership.obstacles(2, {"b": same, "c": None, "d": About(), "e": other}) == [
        "c is not connected",
        "the cluster file of d has no [locks]",
        "the cluster file of e puts the lock service on other nodes",
    ]
    assert "upgrade --finish" in lock_membership.obstacles(1, {"b": same, "c": same})[0]
    assert lock_membership.obstacles(2, {"b": same, "c": same}) == []


def test_one_founder_proves_that_all_agreed(directory: Path) -> None:
    lock_membership = started(directory)
    peers = {"b": About(cell=lock_membership.id, has_cell=True), "c": None}
    lock_membership.observe_peers(peers)
    assert lock_membership.obstacles(2, peers) == []
    assert not lock_membership.may_have_voted


@pytest.mark.parametrize(("names", "words"), [("abd", "puts it on"), ("", r"has no \[locks\]")])
def test_a_founded_cell_stays(directory: Path, names: str, words: str) -> None:
    started(directory, names)
    started(directory).bootstrap()
    assert started(directory).is_bootstrapped
    with pytest.raises(IdentityError, match=words):
        started(directory, names)


def test_no_cell_without_its_record(directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def full(*_: object) -> None:
        raise OSError("no space")

    lock_membership = started(directory)
    monkeypatch.setattr(identity, "update", full)
    with pytest.raises(OSError, match="no space"):
        lock_membership.bootstrap()
    assert not lock_membership.is_bootstrapped


def test_a_cell_that_the_file_does_not_name_is_remembered(directory: Path) -> None:
    started(directory, "").observe_peers(
        {"b": About(cell=started(directory).id, has_cell=True), "c": None}
    )
    assert started(directory).may_have_voted


def test_after_a_refetch_only_all_peers_prove_that_there_was_no_cell(directory: Path) -> None:
    lock_membership = started(directory, "", refetches=1)
    lock_membership.observe_peers({"b": About(), "c": None})
    assert started(directory, refetches=1).may_have_voted
    lock_membership.observe_peers({"b": None, "c": About()})
    assert not started(directory, refetches=1).may_have_voted
    assert started(directory, refetches=2).may_have_voted, "it may be an old backup"


@pytest.mark.parametrize("is_older", [False, True])
def test_a_cell_that_may_be_new_is_not_fetched_in_haste(directory: Path, is_older: bool) -> None:
    lock_membership = started(directory, refetches=1)
    lock_membership.observe_peers({"b": About(cell=lock_membership.id), "c": None})
    peers = {"b": About(cell=lock_membership.id, has_cell=True), "c": None}
    lock_membership.observe_peers(peers)
    assert lock_membership.obstacles(2, peers) == ["c is not connected"]
    peers["c"] = About(cell=lock_membership.id, has_cell=is_older)
    lock_membership.observe_peers(peers)
    assert lock_membership.obstacles(2, peers) == []
    assert lock_membership.may_have_voted == is_older


def test_the_only_replica_does_not_begin_again(directory: Path) -> None:
    lock_membership = started(directory, "a", refetches=1)
    peers = {"b": About(cell=lock_membership.id, has_cell=True)}
    lock_membership.observe_peers(peers)
    assert "from a backup" in lock_membership.obstacles(2, peers)[0]
