"""Shuffle sharding: the guarantees of a subset, the keys within it, and the report of overlaps."""

import copy
import json
import math
import pickle
from collections import Counter
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from ringleader import Exclusion, HashRing, Node, Replicas, errors, kernels
from ringleader.placement import NO_NODE, JumpHash, Rendezvous, ShuffleShards, SmallZoneWarning

VECTORS = json.loads((Path(__file__).parents[1] / "vectors" / "shuffle.json").read_text("utf-8"))
NODES = [Node(f"node-{at:02}", zone="abc"[at % 3]) for at in range(30)]
TENANTS = [f"tenant-{at}" for at in range(12 if kernels.PURE else 60)]
places = st.tuples(st.sampled_from([1, 1, 0.5, 3]), st.sampled_from("xy"), st.sampled_from("aabc"))
fleets = st.lists(places, min_size=2, max_size=16).map(
    lambda found: [Node(f"n{at}", *each) for at, each in enumerate(found)]
)


any_zones = pytest.mark.filterwarnings("ignore::ringleader.placement.SmallZoneWarning")


def subsets(nodes: list[Node], size: int) -> list[list[str]]:
    shards = ShuffleShards(nodes, size)
    rows = shards.lookup_subsets(TENANTS).tolist()
    return [[shards.names[at] for at in row if at != NO_NODE] for row in rows]


@pytest.mark.parametrize("vector", VECTORS, ids=lambda vector: str(vector["size"]))
@any_zones
def test_golden_vectors(vector: dict[str, Any]) -> None:
    nodes = [Node(name, weight, zone=zone) for name, weight, zone in vector["nodes"]]
    shards = ShuffleShards(nodes, vector["size"], seed=vector["seed"])
    for tenant, (subset, owners) in vector["tenants"].items():
        assert [shards.names[at] for at in shards.lookup_subsets([tenant])[0]] == subset.split()
        assert [shards.get_node(tenant, key) for key in vector["keys"]] == owners.split()


@settings(max_examples=60)
@given(fleets, st.integers(1, 17))
@any_zones
def test_a_change_replaces_at_most_one_node(nodes: list[Node], size: int) -> None:
    """The last node may be the only one of its zone, and the size no multiple of the zones."""
    changed, after = nodes[-1], subsets(nodes, size)
    for others in (nodes[:-1], [*nodes[:-1], changed.with_weight(0.1)]):
        for old, new in zip(subsets(others, size), after, strict=True):
            assert set(new) - set(old) <= {changed.name}
            assert len(set(old) - set(new)) <= len(set(new) - set(old))


@settings(max_examples=60)
@given(fleets, st.integers(1, 17))
@any_zones
def test_a_larger_size_only_adds_nodes_and_zones_are_even(nodes: list[Node], size: int) -> None:
    zone_of = {node.name: (node.dc, node.zone) for node in nodes}
    there = Counter(zone_of.values())
    for small, large in zip(subsets(nodes, size), subsets(nodes, size + 1), strict=True):
        assert small == large[:size]
        assert len(set(small)) == min(size, len(nodes))
        taken = Counter(map(zone_of.get, small))
        assert all(taken[zone] >= min(there[zone], max(taken.values()) - 1) for zone in there)


@settings(max_examples=30)
@given(fleets, st.integers(1, 16))
@any_zones
def test_a_subset_is_what_rendezvous_gives_an_even_policy(nodes: list[Node], size: int) -> None:
    fleet, policy = Rendezvous(nodes), Replicas(size, spread="even-zone")
    for tenant, subset in zip(TENANTS, subsets(nodes, size), strict=True):
        assert set(subset) == set(fleet.get_nodes(tenant, policy, allow_fewer=True))


@pytest.mark.parametrize("fleet", [NODES, HashRing(NODES), JumpHash(NODES[::-1])])
def test_every_lookup_gives_the_same_owners(fleet: Any) -> None:
    shards = ShuffleShards(fleet, 5, hash="siphash13", seed=2**100)
    tenants, keys = TENANTS * 3, np.arange(3 * len(TENANTS))
    rows = list(zip(tenants, keys, strict=True))
    for options in ({}, {"exclude": Exclusion(NODES[::8])}, {"exclude": ["node-01", "gone"]}):
        owners = [shards.get_node(tenant, key, **options) for tenant, key in rows]
        assert owners == [shards.subset(tenant).get_node(key, **options) for tenant, key in rows]
        assert owners == [shards.names[at] for at in shards.lookup(tenants, keys, **options)]
    assert shards.subset(7, size=9) == ShuffleShards(
        NODES, 9, hash="siphash13", seed=2**100
    ).subset(7)
    assert shards.get_node("t", "k", size=1) == shards.subset("t", size=1).names[0]


def test_keys_move_only_with_the_node_that_is_replaced() -> None:
    ring = HashRing(NODES)
    shards, keys = ShuffleShards(ring, 4), np.arange(300)
    old = shards.subset("acme")
    ring.remove_node(old.names[0])
    new = shards.subset("acme")
    (joined,) = set(new) - set(old)
    for before, after in zip(old.lookup_names(keys), new.lookup_names(keys), strict=True):
        assert before in (after, old.names[0]) or after == joined


def test_a_tenant_never_leaves_its_subset() -> None:
    shards = ShuffleShards(NODES, 6)
    subset = shards.subset("acme")
    replicas = subset.get_nodes("k", Replicas(3, spread="zone"), exclude=subset.names[:1])
    assert {subset.node(name).zone for name in replicas} == set("abc")
    with pytest.raises(errors.EmptyRingError, match="all 6 nodes"):
        shards.get_node("acme", "k", exclude=subset.names)
    assert shards.lookup(["acme"], ["k"], exclude=subset.names).tolist() == [NO_NODE]


@pytest.mark.skipif(kernels.PURE, reason="it needs many tenants")
def test_load_is_even_and_overlaps_are_those_of_chance() -> None:
    shards, tenants = ShuffleShards([node.name for node in NODES], 4), np.arange(6000)
    report = shards.overlap(np.tile(tenants, 2))
    assert (report.tenants, sum(report.pairs), report.most_shared) == (6000, math.comb(6000, 2), 4)
    chance = [math.comb(4, n) * math.comb(26, 4 - n) / math.comb(30, 4) for n in range(5)]
    assert report.share == pytest.approx(chance, rel=0.15)
    assert report.tenants_per_node == pytest.approx([800] * 30, rel=0.15)
    # Many tenants have the same key, and no node gets more of it than the others.
    same_key = np.bincount(shards.lookup(tenants, ["config"] * 6000))
    assert same_key == pytest.approx([200] * 30, rel=0.3)
    weighted = ShuffleShards({f"n{at:03}": 1 + at // 100 for at in range(200)}, 2).overlap(tenants)
    light, heavy = weighted.tenants_per_node.reshape(2, 100).sum(axis=1)
    assert heavy / light == pytest.approx(2, rel=0.07)


def test_threads_and_out() -> None:
    count = 100 if kernels.PURE else 270_000
    shards, keys, out = ShuffleShards(NODES, 3), np.arange(count), np.empty(count, np.uint32)
    assert shards.lookup(keys % 500, keys, out, threads=2) is out
    assert (out == shards.lookup(keys % 500, keys)).all()


def test_copies_and_pickles() -> None:
    shards = ShuffleShards(NODES, 3, seed=5)
    subset = shards.subset("acme")
    for clone in (pickle.loads(pickle.dumps(shards)), copy.deepcopy(shards)):
        assert clone.subset("acme") == subset
        clone.fleet.remove_node(subset.names[0])
        assert clone.subset("acme") != shards.subset("acme") == subset
    assert pickle.loads(pickle.dumps(subset))["k"] == subset["k"]


def test_a_small_fleet_and_no_tenants() -> None:
    shards = ShuffleShards({"a": 1, "drained": 0}, 3)
    assert shards.subset("t").names == ("a",)
    assert shards.lookup_subsets(["t"]).tolist() == [[0, NO_NODE, NO_NODE]]
    assert shards.lookup([], []).tolist() == []
    report = shards.overlap([])
    assert (report.pairs, report.share, report.most_shared) == ((0, 0), (0, 0), 0)


def test_bad_input() -> None:
    shards = ShuffleShards(NODES, 3)
    for error, call in (
        (errors.SettingError, lambda: ShuffleShards(NODES, 0)),
        (errors.SettingTypeError, lambda: shards.subset("t", size=True)),
        (errors.SettingError, lambda: ShuffleShards(NODES, 1, hash="md5")),
        (errors.NodeTypeError, lambda: ShuffleShards("node", 1)),
        (errors.NodeTypeError, lambda: ShuffleShards(HashRing(NODES).snapshot(), 1)),
        (errors.NodeTypeError, lambda: shards.get_node("t", "k", exclude="node-01")),
        (errors.EmptyRingError, lambda: ShuffleShards([], 1).get_node("t", "k")),
        (errors.KeyTypeError, lambda: shards.subset(None)),  # type: ignore[arg-type]
        (errors.KeyTypeError, lambda: shards.lookup("t", ["k"])),
        (errors.ColumnError, lambda: shards.lookup(["t"], ["k", "l"])),
        (errors.MisuseError, lambda: shards.subset("t").update_node("node-01", zone="z")),
    ):
        with pytest.raises(error):
            call()


def test_a_lone_zone_is_named_once_and_spread_node_follows_the_weights() -> None:
    fleet, tenants = HashRing(NODES, vnodes=1), np.arange(300 if kernels.PURE else 20_000)
    even, weighted = ShuffleShards(fleet, 4), ShuffleShards(fleet, 4, spread="node")
    even.subset("acme")
    fleet.add_node("canary", 0.1)
    even.subset("acme", size=3)  # the zones compete for three places by their weights
    with pytest.warns(SmallZoneWarning, match="without a zone, such as 'canary'.* 25% of the keys"):
        assert "canary" in even.subset("acme")
    fleet.add_node(Node("later", zone="a"))
    canary = fleet.names.index("canary")
    assert np.mean(even.lookup(tenants, tenants) == canary) > 0.18
    share = np.mean(weighted.lookup(tenants, tenants) == canary)
    assert share == pytest.approx(0.1 / 31.1, abs=0.01 if kernels.PURE else 0.001)
    by_weight = Rendezvous(fleet.nodes)
    for tenant in TENANTS:
        assert set(weighted.subset(tenant)) == set(by_weight.get_nodes(tenant, Replicas(4, "node")))
    assert pickle.loads(pickle.dumps(weighted)).spread == "node"
    with pytest.raises(errors.SettingError, match="even-zone, node"):
        ShuffleShards(fleet, 4, spread="zone")


@pytest.mark.skipif(kernels.PURE, reason="the reference has no cache")
def test_cached_subsets_are_told_apart() -> None:
    shards, tenants = ShuffleShards(NODES, 3), np.arange(10_000)
    for size in (3, 12, 3):
        owners = np.array(shards.names)[shards.lookup(tenants, tenants, size=size)].tolist()
        assert [shards.get_node(it, it, size=size) for it in tenants.tolist()] == owners
