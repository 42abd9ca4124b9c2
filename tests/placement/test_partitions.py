"""Partitions: the public contract, against Swift's own results, and over long histories."""

import copy
import json
import math
import pickle
import random
import struct
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule

from ringleader import Node, Replicas, errors, kernels
from ringleader.placement import Locator, Partitions, partition_plan
from ringleader.placement.partitions import NO_NODE

NAMES = ["disk-1", "disk-2", "disk-3", "disk-4", "disk-5"]
DAY = 86_400
VECTORS = Path(__file__).parent.parent / "vectors" / "partitions.json"


@pytest.fixture
def table() -> Partitions:
    return Partitions(8, 3, NAMES)


def three_zones(per_zone: int = 4) -> list[Node]:
    return [
        Node(f"z{zone}n{number}", zone=f"z{zone}")
        for zone in range(3)
        for number in range(per_zone)
    ]


# --- what it is ---------------------------------------------------------------------------------


def test_is_a_locator(table: Partitions) -> None:
    assert isinstance(table, Locator)
    assert len(table) == 5
    assert list(table) == NAMES
    assert "disk-1" in table
    assert Node("disk-1", 9) in table
    assert "disk-9" not in table
    assert table.node("disk-2") == Node("disk-2")
    assert (table.power, table.replicas, table.hash, table.seed) == (8, 3, "xxh3", 0)
    assert (table.version, table.overload, table.min_move_seconds) == (1, 0, 3600)
    assert table.nbytes >= 3 * 256 * 2
    assert not table.has_changes


def test_one_key_one_node_through_every_door(table: Partitions) -> None:
    keys: list[Any] = ["user:1", b"user:2", bytearray(b"user:3"), memoryview(b"x"), 7, -7, "é"]
    assert table.partitions(keys).tolist() == [table.partition(key) for key in keys]
    for key in keys:
        holders = table.holders(table.partition(key))
        assert table[key] == table.get_node(key) == holders[0]
        assert table.get_nodes(key, 3) == holders
        assert table.names[table.lookup([key])[0]] == holders[0]
        rows = table.lookup_replicas([key], 3)
        assert [table.names[position] for position in rows[0]] == holders
        assert table.get_nodes(key, 5) == holders + table.handoffs(key)
        assert table.lookup_replicas([key], 5)[0].tolist() == [
            NAMES.index(name) for name in table.get_nodes(key, 5)
        ]


def test_the_first_table_is_a_function_of_the_arguments() -> None:
    one = Partitions(6, 3, ["b", "a", "d", "c"])
    two = Partitions(6, 3, {"c": 1, "d": 1.0, "a": 1, "b": 1})
    later = Partitions(6, 3)
    for name in "dacb":
        later.add_node(name)
    later.rebalance(now=5)
    assert one == two == later
    assert one.to_bytes() == two.to_bytes() == later.to_bytes()
    assert (one.moved_at == 0).all()


def test_hashes_and_seeds_cut_the_keys_differently() -> None:
    keys = np.arange(1000)
    given: list[dict[str, Any]] = [
        {}, {"seed": 1}, {"hash": "xxh64"}, {"hash": "murmur3"}, {"hash": "siphash13"},
        {"hash": "siphash13", "seed": 1 << 100},
    ]  # fmt: skip
    tables = [Partitions(8, 2, NAMES, **kw) for kw in given]
    assert len({table.lookup(keys).tobytes() for table in tables}) == len(given)
    for one, table in zip(given, tables, strict=True):
        assert Partitions.from_bytes(table.to_bytes()) == table
        assert (table.space.hash, table.space.seed) == (one.get("hash", "xxh3"), one.get("seed", 0))
    assert str(1 << 100) not in repr(tables[-1])


def test_repr_and_equality(table: Partitions) -> None:
    assert "5 nodes ['disk-1', 'disk-2'" in repr(table)
    assert "2**8 partitions x 3 replicas" in repr(table)
    assert "balance=" in repr(table.stats())
    other = Partitions(8, 3, NAMES)
    assert table == other
    other.set_weight("disk-1", 2)
    assert other.has_changes
    assert "changes staged" in repr(other)
    assert table != other
    other.rebalance(now=5)
    assert table != other
    assert table != "table"
    assert Partitions(8, 2, NAMES) != table
    assert Partitions(8, 3) != table
    assert Partitions(8, 3) == Partitions(8, 3)
    with pytest.raises(TypeError, match="unhashable"):
        hash(table)


def test_balance_and_rows_are_exact_where_weights_are_alike() -> None:
    table = Partitions(10, 3, [f"n{i}" for i in range(12)])
    stats = table.stats()
    assert stats.points.tolist() == [256] * 12
    assert stats.due.tolist() == pytest.approx([256.0] * 12)
    assert stats.balance == table.balance == 0
    assert stats.dispersion == table.dispersion == 0
    assert np.abs(stats.primaries.astype(int) - 1024 / 12).max() < 2
    assert sum(stats.arcs) == 2**64
    seen = np.bincount(table.lookup(np.arange(20_000)), minlength=12) / 20_000
    assert np.abs(seen - stats.share).max() < 0.02


def test_weights_and_fractions_of_replicas() -> None:
    weights = {"a": 1.0, "b": 2.0, "c": 3.0, "d": 2.0, "e": 0.0, "f": 2.0}
    table = Partitions(10, 2.5, weights)
    assert table.stats().points.tolist() == [256, 512, 768, 512, 0, 512]
    cells = table.cells
    assert cells.shape == (3, 1024)
    assert (cells[2] == NO_NODE).sum() == 512
    assert {len(table.holders(part)) for part in range(1024)} == {2, 3}
    for key in range(100):
        nodes = table.get_nodes(key, 3)
        assert len(set(nodes)) == 3
        holders = table.holders(table.partition(key))
        assert nodes[: len(holders)] == holders
    assert "e" not in {name for part in range(1024) for name in table.holders(part)}


def test_a_node_holds_a_partition_once_whatever_its_weight() -> None:
    table = Partitions(8, 3, {"giant": 100, "a": 1, "b": 1, "c": 1, "d": 1})
    assert table.stats().points.tolist() == [128, 128, 128, 128, 256]
    assert table.dispersion == 0


# --- where nodes stand --------------------------------------------------------------------------


def tally(table: Partitions, tier: Callable[[Node], str]) -> list[int]:
    """For each partition, in how many distinct tiers it stands."""
    tiers = {node.name: tier(node) for node in table.nodes}
    return [len({tiers[name] for name in table.holders(part)}) for part in range(1 << table.power)]


def test_replicas_stand_as_far_apart_as_they_can() -> None:
    table = Partitions(8, 3, three_zones())
    assert set(tally(table, lambda node: node.zone)) == {3}
    two = [Node(f"r{r}z{z}n{n}", dc=f"r{r}", zone=f"z{z}")
           for r in range(2) for z in range(2) for n in range(3)]  # fmt: skip
    table = Partitions(8, 3, two)
    assert set(tally(table, lambda node: node.dc)) == {2}
    assert set(tally(table, lambda node: node.dc + node.zone)) == {3}
    table = Partitions(8, 2, [Node(f"s{i // 4}d{i}", address=f"10.0.0.{i // 4}:{6200 + i}")
                              for i in range(12)])  # fmt: skip
    assert set(tally(table, lambda node: node.name[:2])) == {2}
    assert table.dispersion == 0


@pytest.mark.parametrize(
    ("node", "server"),
    [
        (Node("a"), ""),
        (Node("a", address="10.0.0.1:6200"), "10.0.0.1"),
        (Node("a", address="host"), "host"),
        (Node("a", address="[::1]:6200"), "::1"),
        (Node("a", address="fe80::1"), "fe80::1"),
        (Node("a", address="x:1", tags={"server": "rack7"}), "rack7"),
    ],
)
def test_the_server_of_a_node(node: Node, server: str) -> None:
    assert partition_plan.server_of(node) == server


def test_overload_trades_balance_for_distance() -> None:
    nodes = [Node(f"z{zone}n{n}", zone=f"z{zone}") for zone, count in ((0, 5), (1, 5), (2, 4))
             for n in range(count)]  # fmt: skip
    close = Partitions(10, 3, nodes)
    assert close.dispersion > 1
    assert close.balance < 1
    needed = close.required_overload()
    assert needed == pytest.approx(14 / 12 - 1)
    half = Partitions(10, 3, nodes, overload=needed / 2)
    assert 0 < half.dispersion < close.dispersion
    assert half.balance < 100 * needed / 2 + 1
    apart = Partitions(10, 3, nodes, overload=needed)
    assert apart.dispersion == 0
    assert apart.balance == pytest.approx(100 * needed, abs=1)
    close.set_overload(needed)
    report = close.rebalance(now=DAY)
    assert report.dispersion == 0


def test_overload_is_each_nodes_own_bound() -> None:
    rng = random.Random(3)
    nodes = [Node(f"n{i}", rng.choice([1, 2, 5]), f"r{i % 2}", f"z{i % 5}") for i in range(30)]
    for overload in (0.0, 0.05, 0.5, 3.0):
        topology = partition_plan.Topology(tuple(sorted(nodes, key=lambda node: node.name)))
        near = partition_plan.by_weight(topology.weights, 3)
        due = partition_plan.shares(topology, 3, overload)
        for share, weight in zip(due[topology.leaf_first :], near, strict=True):
            assert share <= min(1, weight * (1 + overload)) + 1e-9
        for tier in range(topology.leaf_first):
            assert due[tier] == pytest.approx(sum(due[child] for child in topology.children(tier)))
        assert due[0] == 3


# --- hand-offs ----------------------------------------------------------------------------------


def test_handoffs_prefer_what_has_not_failed() -> None:
    nodes = [Node(f"r{r}z{z}n{n}", dc=f"r{r}", zone=f"z{z}")
             for r in range(4) for z in range(2) for n in range(3)]  # fmt: skip
    table = Partitions(8, 3, nodes)
    for key in range(50):
        holders, handoffs = table.get_nodes(key, 3), table.handoffs(key)
        assert len(handoffs) == 21
        assert not set(handoffs) & set(holders)
        assert len(set(handoffs)) == 21
        assert handoffs[0][:2] not in {name[:2] for name in holders}
        assert len({name[:4] for name in holders + handoffs[:5]}) == 8
        assert table.handoffs(key, limit=2) == handoffs[:2]
        assert table.handoffs(key, limit=0) == []
        assert table.handoffs(key, 3) == handoffs
        assert table.handoffs(key, 4, 2) == handoffs[1:3]
    for limit, error in ((-1, errors.SettingError), (1.5, errors.SettingTypeError)):
        with pytest.raises(error):
            table.handoffs("k", limit=limit)  # type: ignore[arg-type]


def test_draining_and_empty_nodes_in_handoffs() -> None:
    table = Partitions(4, 2, {"a": 1, "b": 1, "c": 1, "d": 1, "tiny": 1e-9})
    table.set_weight("d", 0)
    table.rebalance(now=5)
    for key in range(40):
        everyone = table.get_nodes(key, 2) + table.handoffs(key)
        assert "d" not in everyone
        assert sorted(everyone) == ["a", "b", "c", "tiny"]
        assert everyone[-1] == "tiny"


# --- changes ------------------------------------------------------------------------------------


def test_changes_wait_for_the_rebalance(table: Partitions) -> None:
    keys = np.arange(2000)
    before = table.lookup(keys).tolist()
    table.add_node("disk-6")
    table.set_weight("disk-1", 2)
    table.remove_node("disk-2")
    table.replace_node(Node("disk-3", 1, zone="z"))
    assert table.has_changes
    assert table.lookup(keys).tolist() == before
    assert table.names == tuple(NAMES)
    assert [node.name for node in table.staged_nodes] == [
        "disk-1", "disk-3", "disk-4", "disk-5", "disk-6",
    ]  # fmt: skip
    table.discard_changes()
    assert table == Partitions(8, 3, NAMES)
    table.set_replicas(2)
    table.set_overload(0.5)
    table.discard_changes()
    assert table == Partitions(8, 3, NAMES)


def test_adding_a_node_moves_its_share_and_nothing_else() -> None:
    table = Partitions(10, 3, [f"n{i}" for i in range(15)])
    before = table.copy()
    table.add_node("new")
    report = table.rebalance(now=DAY)
    moves = report.moves
    assert len(moves) == 3 * 1024 // 16
    assert (moves.targets == table.names.index("new")).all()
    assert len(set(moves.partitions.tolist())) == len(moves)
    assert report.waiting == 0
    assert table.stats().points.tolist() == [192] * 16
    for partition, replica, source, target in zip(
        moves.partitions, moves.replicas, moves.sources, moves.targets, strict=True
    ):
        assert before.holders(int(partition))[replica] == moves.before[source].name
        assert table.holders(int(partition))[replica] == moves.after[target].name
    assert (table.moved_at[moves.partitions] == DAY).all()
    assert (table.moved_at == DAY).sum() == len(moves)
    assert "192 replicas moved, 0 waiting" in repr(report)


def test_removed_nodes_go_at_once_and_draining_ones_in_time() -> None:
    table = Partitions(8, 3, [f"n{i}" for i in range(6)])
    table.add_node("new")
    table.rebalance(now=1000)
    moved = set(np.flatnonzero(table.moved_at == 1000).tolist())
    table.set_weight("n1", 0)
    report = table.rebalance(now=1001)
    held = {part for part in range(256) if "n1" in table.holders(part)}
    assert held
    assert held <= moved
    assert report.balance == math.inf
    assert report.waiting == report.too_young == len(held)
    assert report.ready_at == 1000 + 3600
    again = table.copy()
    assert again.rebalance(now=1002, ignore_age=True).waiting == 0
    assert table.rebalance(now=1000 + 3600).waiting == 0
    assert table.stats().points.tolist()[1] == 0
    table.remove_node("n2")
    report = table.rebalance(now=1000 + 3601)
    assert "n2" not in table
    assert not any("n2" in table.holders(part) for part in range(256))
    names = {report.moves.before[source].name for source in report.moves.sources}
    assert "n2" in names


def test_at_most_one_replica_of_a_partition_moves() -> None:
    table = Partitions(8, 3, ["a", "b", "c"])
    table.set_min_move_seconds(0)
    for name in "def":
        table.add_node(name)
    for name in "abc":
        table.set_weight(name, 0)
    for waiting in (512, 256, 0):
        before = table.cells
        report = table.rebalance(now=5)
        assert (table.cells != before).sum() == len(report.moves) == 256 or waiting != 512
        assert len(set(report.moves.partitions.tolist())) == len(report.moves)
        assert report.waiting == report.just_moved == waiting
    assert table.balance == 0


def test_replicas_come_and_go() -> None:
    table = Partitions(8, 2, three_zones())
    table.set_replicas(3)
    report = table.rebalance(now=5)
    assert (report.moves.sources == NO_NODE).sum() >= 256
    assert table.dispersion == 0
    assert table.stats().points.tolist() == [64] * 12
    table.set_replicas(1.25)
    report = table.rebalance(now=DAY)
    assert (report.moves.targets == NO_NODE).sum() == 3 * 256 - 320
    assert table.cells.shape == (2, 256)
    assert table.stats().points.sum() == 320
    table.set_replicas(1)
    table.rebalance(now=2 * DAY)
    assert table.cells.shape == (1, 256)
    table.set_replicas(2.5)
    table.rebalance(now=3 * DAY)
    assert table.stats().points.sum() == 640
    assert Partitions.from_bytes(table.to_bytes()) == table


def test_more_partitions_move_nothing() -> None:
    for replicas in (3, 2.3):
        table = Partitions(6, replicas, {f"n{i}": 1 + i % 2 for i in range(9)}, seed=4)
        table.add_node("x")
        table.rebalance(now=77)
        keys = np.arange(5000)
        before = table.lookup_replicas(keys, 2)
        moved = table.moved_at
        table.set_power(9)
        assert table.power == 9
        assert (table.lookup_replicas(keys, 2) == before).all()
        assert (table.moved_at == np.repeat(moved, 8)).all()
        assert Partitions.from_bytes(table.to_bytes()) == table
        table.rebalance(now=77 + DAY)
        assert table.balance < 1
        for power, error in ((8, errors.SettingError), (25, errors.SettingError),
                             (9.0, errors.SettingTypeError)):  # fmt: skip
            with pytest.raises(error):
                table.set_power(power)  # type: ignore[arg-type]
        assert table.power == 9
    empty = Partitions(3)
    empty.set_power(5)
    assert empty.power == 5


def test_a_node_that_moves_house_takes_its_partitions_along() -> None:
    table = Partitions(6, 2, [Node(f"n{i}", zone=f"z{i % 2}") for i in range(8)])
    table.replace_node(Node("n0", zone="z1"))
    report = table.rebalance(now=DAY)
    assert len(report.moves) == 0
    assert report.dispersion == 12.5  # three nodes of eight cannot have one replica of all
    table.replace_node(Node("n1", zone="z0"))
    report = table.rebalance(now=2 * DAY)
    assert 0 < len(report.moves) <= 32
    assert report.dispersion == 0
    assert table.node("n0").zone == "z1"


def test_update_is_all_or_nothing(table: Partitions) -> None:
    before = table.copy()
    for bad, error in (
        ({"add": ["x", "disk-1"]}, errors.DuplicateNode),
        ({"add": ["x"], "remove": ["disk-9"]}, errors.NodeNotFound),
        ({"add": ["x"], "weights": {"disk-1": -1}}, errors.WeightError),
        ({"remove": ["disk-1", "disk-2", "disk-3"]}, errors.TooFewNodes),
        ({"add": ["x"], "now": "noon"}, errors.SettingTypeError),
        ({"remove": "disk-1"}, errors.NodeTypeError),
    ):
        with pytest.raises(error):
            table.update(**bad)  # type: ignore[arg-type]
        assert table == before
    report = table.update(add={"x": 2}, remove=["disk-1"], weights={"disk-2": 2}, now=5)
    assert report.waiting == report.just_moved
    assert table.names == ("disk-2", "disk-3", "disk-4", "disk-5", "x")
    assert not table.has_changes
    replaced = table.update(remove=["x"], add=["x"], now=DAY)
    assert table.node("x").weight == 1
    assert replaced.waiting == 0


def test_the_clock_is_used_only_when_no_time_is_given(
    table: Partitions, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("time.time", lambda: 12345.9)
    table.add_node("x")
    table.rebalance()
    assert set(table.moved_at.tolist()) == {0, 12345}
    # A clock that goes backwards makes nothing old.
    table.set_weight("disk-1", 5)
    report = table.rebalance(now=5)
    assert (report.moves.partitions != np.flatnonzero(table.moved_at == 12345)[:, None]).all()


# --- what is refused ----------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("make", "error"),
    [
        (lambda: Partitions(-1, 3, NAMES), errors.SettingError),
        (lambda: Partitions(25, 3, NAMES), errors.SettingError),
        (lambda: Partitions(8.0, 3, NAMES), errors.SettingTypeError),  # type: ignore[arg-type]
        (lambda: Partitions(True, 3, NAMES), errors.SettingTypeError),
        (lambda: Partitions(8, 0.5, NAMES), errors.SettingError),
        (lambda: Partitions(8, 33, NAMES), errors.SettingError),
        (lambda: Partitions(8, math.nan, NAMES), errors.SettingError),
        (lambda: Partitions(8, math.inf, NAMES), errors.SettingError),
        (lambda: Partitions(8, 10**400, NAMES), errors.SettingError),
        (lambda: Partitions(8, "3", NAMES), errors.SettingTypeError),  # type: ignore[arg-type]
        (lambda: Partitions(8, True, NAMES), errors.SettingTypeError),
        (lambda: Partitions(24, 5, NAMES), errors.LimitError),
        (lambda: Partitions(8, 6, NAMES), errors.TooFewNodes),
        (lambda: Partitions(8, 4.5, dict.fromkeys("abcd", 1)), errors.TooFewNodes),
        (lambda: Partitions(8, 2, {"a": 1, "b": 0}), errors.TooFewNodes),
        (lambda: Partitions(8, 1, {"a": 0}), errors.TooFewNodes),
        (lambda: Partitions(8, 3, "abc"), errors.NodeTypeError),
        (lambda: Partitions(8, 3, ["a", "a", "b"]), errors.DuplicateNode),
        (lambda: Partitions(8, 3, NAMES, hash="md5"), errors.SettingError),
        (lambda: Partitions(8, 3, NAMES, seed=-1), errors.SettingError),
        (lambda: Partitions(8, 3, NAMES, overload=-0.1), errors.SettingError),
        (lambda: Partitions(8, 3, NAMES, overload=math.inf), errors.SettingError),
        (lambda: Partitions(8, 3, NAMES, overload="1"), errors.SettingTypeError),  # type: ignore[arg-type]
        (lambda: Partitions(8, 3, NAMES, min_move_seconds=-1), errors.SettingError),
        (lambda: Partitions(8, 3, NAMES, min_move_seconds=2**32), errors.SettingError),
        (lambda: Partitions(8, 3, NAMES, min_move_seconds=1.5), errors.SettingTypeError),  # type: ignore[arg-type]
    ],
)
def test_refused_tables(make: Callable[[], Any], error: type[Exception]) -> None:
    with pytest.raises(error) as caught:
        make()
    assert isinstance(caught.value, errors.RingleaderError)
    assert len(str(caught.value)) > 15


def test_refused_changes_change_nothing(table: Partitions) -> None:
    before = table.to_bytes()
    refusals: list[tuple[type[Exception], Callable[[], Any]]] = [
        (errors.DuplicateNode, lambda: table.add_node("disk-1")),
        (errors.NodeError, lambda: table.add_node("")),
        (errors.NodeTypeError, lambda: table.add_node(5)),  # type: ignore[arg-type]
        (errors.WeightError, lambda: table.add_node("x", math.nan)),
        (errors.NodeNotFound, lambda: table.remove_node("x")),
        (errors.NodeTypeError, lambda: table.remove_node(5)),  # type: ignore[arg-type]
        (errors.NodeNotFound, lambda: table.set_weight("x", 1)),
        (errors.WeightError, lambda: table.set_weight("disk-1", -1)),
        (errors.NodeNotFound, lambda: table.replace_node(Node("x"))),
        (errors.NodeTypeError, lambda: table.replace_node("disk-1")),  # type: ignore[arg-type]
        (errors.SettingError, lambda: table.set_replicas(0)),
        (errors.SettingError, lambda: table.set_overload(-1)),
        (errors.SettingError, lambda: table.set_min_move_seconds(-1)),
        (errors.SettingError, lambda: table.rebalance(now=0)),
        (errors.SettingError, lambda: table.rebalance(now=2.0**32)),
        (errors.SettingError, lambda: table.rebalance(now=math.nan)),
        (errors.SettingTypeError, lambda: table.rebalance(now="noon")),  # type: ignore[arg-type]
        (errors.SettingError, lambda: table.holders(256)),
        (errors.SettingError, lambda: table.holders(-1)),
        (errors.SettingTypeError, lambda: table.holders("k")),  # type: ignore[arg-type]
        (errors.TooFewNodes, lambda: table.ranges(6)),
        (errors.PolicyError, lambda: table.ranges(Replicas({"mars": 1}))),
        (errors.TooFewNodes, lambda: table.ranges(0)),
        (errors.SettingTypeError, lambda: table.ranges(1.5)),  # type: ignore[arg-type]
        (errors.TooFewNodes, lambda: table.get_nodes("k", 6)),
        (errors.TooFewNodes, lambda: table.lookup_replicas(["k"], 6)),
        (errors.KeyTypeError, lambda: table.partition(1.5)),  # type: ignore[arg-type]
    ]
    for error, change in refusals:
        with pytest.raises(error) as caught:
            change()
        assert isinstance(caught.value, errors.RingleaderError)
        assert table.to_bytes() == before
    for name in NAMES[:3]:
        table.remove_node(name)
    staged = table.to_bytes()
    with pytest.raises(errors.TooFewNodes, match="3 replicas need as many nodes"):
        table.rebalance(now=5)
    assert table.to_bytes() == staged


def test_a_table_without_nodes_can_be_made_but_not_asked() -> None:
    table = Partitions(4, 2)
    for ask in (
        lambda: table["k"],
        lambda: table.get_nodes("k", 1),
        lambda: table.lookup(["k"]),
        lambda: table.lookup_replicas(["k"], 1),
        lambda: table.handoffs("k"),
        lambda: table.holders(0),
        lambda: table.cells,
        lambda: table.moved_at,
        lambda: table.balance,
        lambda: table.dispersion,
        lambda: table.ranges(),
        lambda: table.required_overload(),
        lambda: table.rebalance(now=5),
    ):
        with pytest.raises(errors.EmptyRingError):
            ask()
    assert table.version == 0
    assert table.nodes == ()
    assert table.stats().arcs == ()
    assert table.stats().primaries.tolist() == []
    table.add_node("a")
    assert table.has_changes
    with pytest.raises(errors.TooFewNodes):
        table.rebalance(now=5)
    table.add_node("b")
    saved = Partitions.from_bytes(table.to_bytes())
    assert saved == table
    assert len(table.rebalance(now=5).moves) == 32
    assert saved.rebalance(now=9).waiting == 0
    assert saved == table
    table.discard_changes()
    empty = Partitions(4)
    empty.add_node("a")
    empty.discard_changes()
    assert empty == Partitions(4)


# --- ranges -------------------------------------------------------------------------------------


@pytest.mark.parametrize("power", [0, 1, 5])
def test_ranges_are_the_partitions(power: int) -> None:
    table = Partitions(power, 3, NAMES)
    ranges = table.ranges(2)
    assert ranges.owners.shape == (1 << power, 2)
    assert ranges.ends[-1] == 2**64 - 1
    assert (ranges.ends[1:] > ranges.ends[:-1]).all()
    keys = list(range(200))
    from ringleader.hashing import xxh3_64_column

    index = np.searchsorted(ranges.ends, xxh3_64_column(keys))
    assert (ranges.owners[index] == table.lookup_replicas(keys, 2)).all()
    assert index.tolist() == table.partitions(keys).tolist()


@pytest.mark.parametrize("weights", [(1e308, 5e-324), (1e308, 1.0, 1e-300), (3.0, 5e-324, 5e-324)])
def test_weights_that_vanish_beside_others(weights: tuple[float, ...]) -> None:
    nodes = [Node(f"n{i}", weight) for i, weight in enumerate(weights)]
    table = Partitions(4, 2, nodes)
    table.set_weight("n0", 1e307 if weights[0] > 3 else 4)
    done = table.rebalance(now=10_000)
    assert done.balance > 0
    assert not done.waiting
    held = np.bincount(table.cells.ravel(), minlength=len(nodes))
    assert held.sum() == 32
    assert held[0] == 16
    full = Partitions(4, len(nodes), nodes)
    assert (np.bincount(full.cells.ravel()) == 16).all()


def test_ranges_beyond_the_table_and_by_policy() -> None:
    nodes = [Node(f"n{i}", 0 if i == 7 else 1, f"r{i % 2}", f"z{i % 3}") for i in range(10)]
    keys = np.arange(300)
    for table in (Partitions(4, 2.5, nodes), Partitions(4, 2, nodes[:7])):
        parts = table.partitions(keys)
        for n in (2, 3, 5, Replicas(2), Replicas(3, "zone"), Replicas({"r0": 2, "r1": 1})):
            owners = table.ranges(n).owners
            assert (owners[parts] == table.lookup_replicas(keys, n)).all()
        assert len(table.diff(table, 2)) == 0


def test_policies_while_drained_nodes_hold_partitions() -> None:
    """They fill places in the order met, but no replicas: so more nodes have to be met."""
    nodes = [Node(f"n{i}", dc=f"r{i % 2}", zone=f"z{i % 3}") for i in range(5)]
    table = Partitions(4, 3, nodes)
    for name in ("n0", "n1"):
        table.set_weight(name, 0)
    table.rebalance(now=10_000)
    assert math.isinf(table.stats().balance)  # one replica of a partition moves at a time
    keys = np.arange(300)
    parts = table.partitions(keys)
    for policy in (Replicas(3), Replicas(3, "zone"), Replicas(2, "dc"), Replicas({"r0": 2})):
        rows = table.lookup_replicas(keys, policy)
        assert (table.ranges(policy).owners[parts] == rows).all()
        for key in range(20):
            names = [table.names[position] for position in rows[key].tolist()]
            assert table.get_nodes(key, policy) == names


# --- copies, bytes, threads ---------------------------------------------------------------------


def aged() -> Partitions:
    table = Partitions(5, 2.5, three_zones(2), seed=3, overload=0.1, min_move_seconds=60)
    table.add_node(Node("x", 2.5, "dc", "z", "h:1", {"server": "s"}))
    table.rebalance(now=100)
    table.set_weight("x", 0)
    table.remove_node("z0n0")
    return table


def test_copies_part_ways() -> None:
    table = aged()
    for clone in (
        table.copy(),
        copy.copy(table),
        copy.deepcopy(table),
        pickle.loads(pickle.dumps(table)),
        Partitions.from_bytes(bytearray(table.to_bytes())),
    ):
        assert clone == table
        assert type(clone) is Partitions
        assert clone.to_bytes() == table.to_bytes()
        clone.rebalance(now=200)
        assert clone != table
        assert "z0n0" in table


def test_saved_states_go_on_alike() -> None:
    table = aged()
    clone = Partitions.from_bytes(table.to_bytes())
    for now in (120, 161, 300):
        table.rebalance(now=now)
        clone.rebalance(now=now)
        assert clone == table


def test_saved_bytes_are_as_published() -> None:
    """docs/formats/saved.md has these bytes."""
    data = Partitions(1, 1, ["a", "b"]).to_bytes()
    assert data.hex() == GOLDEN
    assert Partitions.from_bytes(bytes.fromhex(GOLDEN)) == Partitions(1, 1, ["a", "b"])


GOLDEN = (
    "524c524701000e008d0000000000000001000101000000000000f03f0000000000000000100e0000"
    "0100000000000000000000000000000000000000000000000000000000000000f03f000000000000"
    "00000102000000010061000000000000f03f0000000000000000010062000000000000f03f000000"
    "000000000000000100000000000000000093ebc43d"
)


def reseal(data: bytes) -> bytes:
    """The bytes with a length and checksum that fit, so that what is inside gets read."""
    body = bytearray(data[:-4])
    body[8:16] = struct.pack("<Q", len(data))
    return bytes(body) + struct.pack("<I", kernels.hashing.crc32c(bytes(body)))


@pytest.mark.ci
@pytest.mark.daily("False")
@pytest.mark.parametrize("sealed", [False, True])
def test_damaged_bytes_are_refused_or_read(sealed: bool, sized: Callable[[int], int]) -> None:
    """Bits flipped, cut, and added at random: an error of ours, or a table that works."""
    data = aged().to_bytes()
    rng = random.Random(1)
    read = 0
    for _ in range(max(60, sized(1500))):
        bad = bytearray(data)
        match rng.randrange(4):
            case 0:
                del bad[rng.randrange(len(bad)) :]
            case 1:
                at = rng.randrange(len(bad))
                bad[at:at] = rng.randbytes(rng.randrange(1, 9))
            case 2:
                at = rng.randrange(len(bad))
                bad[at : at + 8] = rng.choice([b"\xff" * 8, b"\0" * 8])
            case _:
                for _ in range(rng.randrange(1, 4)):
                    bad[rng.randrange(len(bad))] ^= 1 << rng.randrange(8)
        if bad == data:
            continue
        damaged = reseal(bytes(bad)) if sealed and len(bad) > 20 else bytes(bad)
        try:
            table = Partitions.from_bytes(damaged)
        except errors.FormatError:
            continue
        assert sealed, "a checksum let damaged bytes pass"
        read += 1
        if table.version:
            table.lookup(list(range(30)))
            table.stats()
        assert Partitions.from_bytes(table.to_bytes()) == table
    assert read or not sealed


def test_saved_tables_that_make_no_sense() -> None:
    table = Partitions(3, 2, NAMES)
    data = table.to_bytes()
    cells_at = len(data) - 4 - 8 * 4 - 2 * 8 * 2
    settings_at = 16

    def patched(at: int, new: bytes) -> bytes:
        return reseal(data[:at] + new + data[at + len(new) :])

    assert data[cells_at : cells_at + 16] == table.cells[0].astype("<u2").tobytes()
    second = data[cells_at + 16 : cells_at + 18]
    for bad, match in (
        (patched(cells_at, b"\x05\0"), "partition 0 of the saved table is on an unknown"),
        (patched(cells_at, second), "partition 0 of the saved table is twice on one node"),
        (patched(cells_at, b"\xff\xff"), "lacks a replica"),
        (patched(cells_at + 16, b"\xff\xff"), "lacks a replica"),
        (patched(settings_at, b"\x02\0"), "placement version 2"),
        (patched(settings_at, b"\0\0"), "placement version 0"),
        (patched(settings_at + 2, b"\x04"), "too short"),
        (patched(settings_at + 2, b"\x20"), "power=32"),
        (patched(settings_at + 3, b"\0"), "flags 0 are unknown"),
        (patched(settings_at + 3, b"\x04"), "flags 4 are unknown"),
        (patched(settings_at + 4, struct.pack("<d", math.nan)), "replicas=nan"),
        (patched(settings_at + 12, struct.pack("<d", -1.0)), "overload=-1"),
        (patched(settings_at + 24, b"\0" * 8), "version 0"),
        (patched(settings_at + 24, b"\xff" * 8), f"version {2**64 - 1}"),
        (data[:-1], "says it has"),
    ):
        with pytest.raises(errors.FormatError, match=match):
            Partitions.from_bytes(bad)
    with pytest.raises(errors.FormatTypeError):
        Partitions.from_bytes("text")  # type: ignore[arg-type]
    from ringleader import HashRing

    with pytest.raises(errors.FormatError, match="not a saved table of partitions"):
        Partitions.from_bytes(HashRing(NAMES).to_bytes())


def test_readers_see_one_table_or_the_next(sized: Callable[[int], int]) -> None:
    table = Partitions(10 if sized(50) == 50 else 5, 3, NAMES)
    keys = np.arange(sized(3000))
    known = set()
    stop = threading.Event()
    seen: list[bytes] = []

    def read() -> None:
        while not stop.is_set():
            seen.append(table.lookup(keys).tobytes())

    reader = threading.Thread(target=read)
    known.add(table.lookup(keys).tobytes())
    reader.start()
    for turn in range(30):
        table.update(weights={"disk-1": 1 + turn % 3}, now=(turn + 1) * DAY)
        known.add(table.lookup(keys).tobytes())
    stop.set()
    reader.join()
    assert set(seen) <= known


# --- against Swift ------------------------------------------------------------------------------

SWIFT = json.loads(VECTORS.read_text("utf-8"))


def from_swift(device: list[Any]) -> Node:
    name, region, zone, server, weight = device
    return Node(name, weight, f"r{region}", f"z{zone}", f"{server}:6200")


@pytest.mark.skipif(kernels.PURE, reason="takes the reference implementation minutes")
@pytest.mark.parametrize("scenario", SWIFT["scenarios"], ids=lambda scenario: scenario["name"])
def test_no_worse_than_swift(scenario: dict[str, Any]) -> None:
    """Balance and dispersion of Swift's own builder for the same devices and changes.

    A step that would have to move two replicas of a partition is judged by the one after it, for
    both; there ours may lie behind in balance, as it puts distance first.
    """
    power, overload = SWIFT["power"], scenario.get("overload", 0.0)
    cell = 100 / (1 << power)
    start = [from_swift(device) for device in scenario["start"]]
    table = Partitions(power, scenario.get("replicas", 3), start, overload=overload)
    first, *later = scenario["swift"]
    assert table.balance <= first["balance"] + 1e-9
    assert table.dispersion <= first["dispersion"] + cell
    for number, (step, swift) in enumerate(zip(scenario["steps"], later, strict=True), start=1):
        report = table.update(
            add=[from_swift(device) for device in step["add"]],
            remove=step["remove"],
            weights=step["weights"],
            now=number * DAY,
        )
        assert report.dispersion <= swift["dispersion"] + cell
        assert report.stuck == report.too_young == 0
        if not report.waiting:
            assert report.balance <= swift["balance"] + 1e-9


# --- histories ----------------------------------------------------------------------------------


class Histories(RuleBasedStateMachine):
    """Any order of changes and rebalances; the rules are checked against the cells before."""

    @initialize(
        power=st.integers(0, 6),
        replicas=st.sampled_from([1, 2, 3, 2.5]),
        zones=st.lists(st.integers(0, 2), min_size=4, max_size=8),
        overload=st.sampled_from([0.0, 0.1, 2.0]),
    )
    def begin(self, power: int, replicas: float, zones: list[int], overload: float) -> None:
        nodes = [Node(f"n{i}", dc="r", zone=f"z{zone}") for i, zone in enumerate(zones)]
        self.now = 1000
        self.made = len(nodes)
        self.table = Partitions(power, replicas, nodes, overload=overload, min_move_seconds=100)

    @rule(
        weight=st.sampled_from([0.5, 1, 2]), dc=st.sampled_from("rs"), zone=st.integers(0, 3),
        server=st.sampled_from(["", "s1", "s2"]),
    )  # fmt: skip
    def add(self, weight: float, dc: str, zone: int, server: str) -> None:
        self.table.add_node(Node(f"n{self.made}", weight, dc, f"z{zone}", server))
        self.made += 1

    @rule(data=st.data())
    def remove(self, data: st.DataObject) -> None:
        nodes = self.table.staged_nodes
        if sum(node.weight > 0 for node in nodes) > self.table.replicas + 1:
            self.table.remove_node(data.draw(st.sampled_from(nodes)).name)

    @rule(data=st.data(), weight=st.sampled_from([0, 0.5, 1, 3]))
    def reweigh(self, data: st.DataObject, weight: float) -> None:
        nodes = self.table.staged_nodes
        if weight or sum(node.weight > 0 for node in nodes) > self.table.replicas + 1:
            self.table.set_weight(data.draw(st.sampled_from(nodes)).name, weight)

    @rule(replicas=st.sampled_from([1, 1.5, 2, 3]))
    def set_replicas(self, replicas: float) -> None:
        if sum(node.weight > 0 for node in self.table.staged_nodes) >= replicas:
            self.table.set_replicas(replicas)

    @rule()
    def split(self) -> None:
        if self.table.power < 7:
            self.table.set_power(self.table.power + 1)

    @rule(after=st.sampled_from([0, 1, 60, 100, 5000]))
    def rebalance(self, after: int) -> None:
        self.now += after
        table = self.table
        names, old, moved_at = table.names, table.cells, table.moved_at
        staged = {node.name: node for node in table.staged_nodes}
        report = table.rebalance(now=self.now)
        new, parts = table.cells, 1 << table.power
        assert {node.name: node for node in table.nodes} == staged
        assert not table.has_changes

        def held(cells: Any, by: tuple[str, ...], part: int) -> list[str]:
            return [by[cell] for cell in cells[:, part].tolist() if cell != NO_NODE]

        counts = [len(held(new, table.names, part)) for part in range(parts)]
        assert sum(counts) == math.floor(table.replicas * parts)
        # set_power() may leave a partition that has one replica too many of its neighbours.
        assert max(counts) - min(counts) <= 1
        for part in range(parts):
            before, after_ = held(old, names, part), held(new, table.names, part)
            assert len(set(after_)) == len(after_)
            lost = [name for name in before if name not in after_ and name in staged]
            dropped = len(before) - len(after_)
            age = self.now - int(moved_at[part])
            young = moved_at[part] and age < 100
            forced = len(before) != len(after_) or any(name not in staged for name in before)
            if not forced:
                assert len(lost) <= 1
                assert not (lost and young)
            else:
                assert len(lost) <= max(dropped, 0) + (not young)
            if before[: len(after_)] != after_[: len(before)] or len(after_) > len(before):
                assert table.moved_at[part] == self.now
        if not report.waiting:
            stats = table.stats()
            assert (np.abs(stats.points - stats.due) < 1.001).all()
            assert all(stats.points[i] == 0 for i, n in enumerate(table.nodes) if n.weight == 0)
        assert report.waiting == report.too_young + report.just_moved + report.stuck
        assert min(report.too_young, report.just_moved, report.stuck) >= 0

    @rule()
    def settle(self) -> None:
        """Left alone, a table comes to rest, and is even then."""
        for _ in range(12):
            self.rebalance(5000)
        report = self.table.rebalance(now=self.now)
        assert len(report.moves) == 0
        assert report.waiting == 0
        assert report.dispersion == self.table.dispersion

    @rule()
    def save(self) -> None:
        saved = Partitions.from_bytes(self.table.to_bytes())
        assert saved == self.table
        self.table = saved

    @invariant()
    def lookups_are_the_table(self) -> None:
        keys = list(range(12))
        cells = self.table.cells[:, self.table.partitions(keys)]
        assert self.table.lookup(keys).tolist() == cells[0].tolist()


TestHistories = Histories.TestCase
TestHistories.pytestmark = pytest.mark.ci
TestHistories.settings = settings(max_examples=50, stateful_step_count=20, deadline=None)


@settings(max_examples=40)
@given(st.integers(2, 30), st.integers(0, 9), st.integers(1, 3))
def test_movement_is_the_least_possible(nodes: int, power: int, joining: int) -> None:
    """Nodes of one kind: only those that join gain, and what they gain is all that moves."""
    table = Partitions(power, 2, [f"n{i:02}" for i in range(nodes)])
    for number in range(joining):
        table.add_node(f"new{number}")
    before = table.stats().points
    report = table.rebalance(now=DAY)
    gone = before.astype(int) - table.stats().points[: len(before)].astype(int)
    if not report.waiting:
        assert len(report.moves) == np.maximum(gone, 0).sum()
