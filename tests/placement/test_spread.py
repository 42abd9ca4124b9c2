"""Replicas without a spread, on nodes in several places, and plans that lack what they need."""

import base64
import json
import pickle
import zlib
from pathlib import Path

import numpy as np
import pytest
from placement.test_locators import KINDS
from vectors.make_plan_pickles import digest

from ringleader import HashRing, Node, Replicas, errors, limits, open_mapped, save_mapped
from ringleader.placement import (
    KetamaRing,
    Partitions,
    Rendezvous,
    ShuffleShards,
    TokenRing,
    moved,
    plan_phases,
)

KEYS = [f"user:{number}" for number in range(50)]
NAMES = [f"10.0.0.{number}:11211" for number in range(6)]
IN_DCS = [Node(name, dc="eu" if at % 2 else "us") for at, name in enumerate(NAMES)]
IN_ZONES = [Node(name, dc="eu", zone=f"z{at % 3}") for at, name in enumerate(NAMES)]
WAYS = [
    lambda it, n: [it.get_nodes(key, n) for key in KEYS],
    lambda it, n: [it.get_nodes(key, n, exclude=NAMES[:1], allow_fewer=True) for key in KEYS],
    lambda it, n: it.lookup_replicas(KEYS, n).tolist(),
    lambda it, n: it.lookup_replicas(KEYS, n, exclude=NAMES[::2]).tolist(),
    lambda it, n: it.handoffs(KEYS[0], n, 2),
    lambda it, n: moved(it, it, KEYS, n).after.tolist(),
    lambda it, n: plan_phases(it, it, n)[0].readers(KEYS[0]),
]


@pytest.mark.parametrize(
    "kind", [it for it in KINDS if it.name != "Partitions"], ids=lambda it: it.name
)
def test_a_spread_is_needed_and_node_gives_the_answers_without_zones(kind):
    plain, placed = kind.make(NAMES), kind.make(IN_DCS)
    for way in WAYS:
        assert way(placed, Replicas(3, "node")) == way(plain, 3) == way(plain, Replicas(3))
        assert way(placed, 1) == way(plain, 1)
        for n in (3, np.int64(3), Replicas(3)):  # also after the policy has been used
            with pytest.raises(errors.PolicyError, match=r'Replicas\(3, spread="even-dc"\)'):
                way(placed, n)


def test_ranges_and_balanced_rings_need_it_too():
    for ask in (
        lambda: HashRing(IN_ZONES).ranges(2),
        lambda: HashRing(IN_ZONES).stats(Replicas(2)),
        lambda: HashRing(IN_ZONES).diff(HashRing(NAMES), 2),
        lambda: TokenRing(IN_ZONES).get_nodes_by_token(0, 2),
        lambda: HashRing(IN_ZONES, placement="balanced", replicas=Replicas(2)),
    ):
        with pytest.raises(errors.PolicyError, match=r'3 zones.*spread="even-zone"'):
            ask()


def test_numbers_by_datacenter_need_it_only_for_zones():
    assert len(HashRing(IN_DCS).get_nodes("k", Replicas({"eu": 2, "us": 2}))) == 4
    assert len(HashRing(IN_ZONES).get_nodes("k", Replicas({"eu": 1}))) == 1
    with pytest.raises(errors.PolicyError, match="'eu' are in 3 zones"):
        HashRing(IN_ZONES).get_nodes("k", Replicas({"eu": 2}))


def test_it_follows_the_nodes():
    ring = HashRing(NAMES)
    before = HashRing(NAMES).get_nodes("k", 2)
    ring.update_node(NAMES[0], dc="us")
    with pytest.raises(errors.PolicyError):
        ring.get_nodes("k", 2)
    ring.update_node(NAMES[0], dc="")
    assert ring.get_nodes("k", 2) == before


def test_what_spreads_nothing_or_spreads_by_itself_is_answered():
    assert len(Partitions(4, 3, IN_DCS).get_nodes("k", 3)) == 3
    assert len(Rendezvous(IN_DCS).assign_bounded(KEYS, 1.01)) == len(KEYS)
    ring = HashRing((Node(f"{at}", zone=f"{at % 2}") for at in range(300)), vnodes=1)
    assert len(ring.get_nodes("k", len(ring))) == 300


def test_a_pickled_policy_still_lacks_its_spread():
    assert pickle.loads(pickle.dumps(Replicas(3))) == Replicas(3) != Replicas(3, "node")


def test_snapshots_and_mapped_files(tmp_path):
    ring, path = HashRing(IN_DCS), tmp_path / "ring"
    snapshot = ring.snapshot().copy()
    assert snapshot.get_nodes("k", 1) == [ring["k"]]
    for ask in (
        lambda: snapshot.get_nodes("k", 2),
        lambda: snapshot.lookup_replicas(KEYS, 2),
        lambda: ring.snapshot(spread="zone"),
        lambda: save_mapped(ring, path),
    ):
        with pytest.raises(errors.PolicyError, match='"node"'):
            ask()
    save_mapped(ring, path, spread="node")
    for it in ring.snapshot(spread="node"), open_mapped(path):
        assert it.get_nodes("k", 3) == ring.get_nodes("k", Replicas(3, "node"))
    with pytest.raises(errors.SettingError, match="int_keys"):
        save_mapped(KetamaRing(NAMES, flavor="libketama"), path)


def test_a_plan_that_was_pickled_without_a_spread_gives_its_answers():
    path = Path(__file__).parent.parent / "vectors" / "plan-pickles.json"
    stored = json.loads(path.read_text("utf-8"))["down"]
    plan = pickle.loads(zlib.decompress(base64.b64decode(stored["pickle"])))
    assert digest(plan) == stored["digest"]


@pytest.mark.parametrize(
    "old",
    [
        Partitions(4, 2.5, NAMES),
        HashRing(NAMES, vnodes=4, placement="balanced", replicas=Replicas(3)),
    ],
    ids=["Partitions", "balanced"],
)
def test_a_plan_needs_the_replicas_of_its_locator(old):
    for plan in (old.diff(old).plan, lambda: plan_phases(old, Rendezvous(NAMES))):
        with pytest.raises(errors.PolicyError, match="policy=3"):
            plan()
    assert len(plan_phases(old, old, 3)[0].writers("k")) == 3


@pytest.mark.parametrize("make", [HashRing, Rendezvous])
@pytest.mark.parametrize("place", [{"dc": "EU", "zone": "z0"}, {"dc": "eu", "zone": "Z0 "}])
def test_a_plan_refuses_a_second_spelling_and_can_mend_one(make, place):
    right, wrong = make(IN_ZONES), make([*IN_ZONES, Node("new", **place)])
    with pytest.raises(errors.PolicyError, match="spell them alike"):
        plan_phases(right, wrong, Replicas(2, "zone"))
    assert plan_phases(wrong, right, Replicas(2, "zone"))


# --- a change of nodes makes no lookup fail -------------------------------------------------------

IN_ONE_ZONE = [Node(name, dc="eu", zone="a") for name in NAMES]
ELSEWHERE = Node("10.0.0.9:11211", dc="eu", zone="b")
EVEN_DC = Replicas(3, "even-dc")
changing = pytest.mark.parametrize(
    "kind", [it for it in KINDS if it.changes], ids=lambda it: it.name
)


@changing
@pytest.mark.parametrize("way", [*WAYS[:5], lambda it, n: it.snapshot().get_nodes("key", n), None])
@pytest.mark.ci
@pytest.mark.daily(every=9)
def test_a_running_locator_goes_on_without_a_spread(kind, way, caplog):
    ring = kind.make(IN_ONE_ZONE)
    if way is None:
        ring.get_nodes("key", 2)
        ring.set_nodes([*IN_ONE_ZONE, ELSEWHERE])
    else:
        way(ring, 2)
        ring.add_node(ELSEWHERE)
    later = ring.copy()
    expected = [ring.get_nodes(key, Replicas(2, "node")) for key in KEYS]
    assert not caplog.records
    for each in (ring, later, ring.snapshot()):
        assert [each.get_nodes(key, 2) for key in KEYS] == expected
    assert ["2 zones" in record.message for record in caplog.records] == [True]
    later.remove_node(NAMES[0])
    assert len(later.snapshot().get_nodes("key", 2)) == 2
    assert len(caplog.records) == 2
    for new in (pickle.loads(pickle.dumps(ring)), kind.make([*IN_ONE_ZONE, ELSEWHERE])):
        with pytest.raises(errors.PolicyError, match="2 zones"):
            new.get_nodes("key", 2)
    with pytest.raises(errors.PolicyError, match="2 zones"):
        plan_phases(kind.make(NAMES), ring, 2)


def test_numbers_by_datacenter_go_on_when_a_datacenter_gets_a_second_zone(caplog):
    ring, policy = HashRing(IN_DCS), Replicas({"eu": 2, "us": 1})
    ring.get_nodes("key", policy)
    ring.set_nodes([*IN_DCS, ELSEWHERE])
    for each in ring, ring.copy():
        assert each.get_nodes("key", policy) == ring.get_nodes(
            "key", Replicas(policy.by_dc, "node")
        )
        assert len(each.get_nodes("key", policy, exclude=NAMES[:1])) == 3
    assert ["2 zones" in record.message for record in caplog.records] == [True]
    for ask in (
        lambda: ring.get_nodes("key", 3),
        lambda: ring.get_nodes("key", Replicas({"eu": 3})),
        lambda: plan_phases(HashRing(IN_DCS), ring, policy),
    ):
        with pytest.raises(errors.PolicyError, match="say how replicas are spread"):
            ask()


def test_a_ring_that_has_given_only_owners_still_asks_for_a_spread():
    ring = HashRing()
    for node in [*IN_ONE_ZONE, ELSEWHERE]:
        ring.add_node(node)
        ring.lookup(KEYS), ring.get_nodes("key", 1), ring.ranges(), ring.stats()
    empty = HashRing()
    empty.set_nodes(IN_ZONES)
    for each in ring, empty:
        with pytest.raises(errors.PolicyError, match="zones"):
            each.get_nodes("key", 2)


@changing
def test_a_ring_that_discovery_fills_still_asks(kind):
    for nodes, policy in ([*IN_ONE_ZONE, ELSEWHERE], 2), ([*IN_DCS, ELSEWHERE.name], EVEN_DC):
        ring = kind.make(nodes[:1])
        for count in 2, len(nodes):
            ring.set_nodes(nodes[:count])
        with pytest.raises(errors.PolicyError, match=r"spread"):
            ring.get_nodes("key", policy)


def test_one_replica_is_no_check_of_the_datacenters():
    ring = HashRing([*IN_DCS, "spare"])
    for way in WAYS:
        way(ring, Replicas(1, "even-dc"))
    with pytest.raises(errors.PolicyError, match="spare"):
        ring.get_nodes("key", EVEN_DC)


def replicas_of_tenants(shards, policy):
    return [shards.subset(tenant).get_nodes("key", policy) for tenant in KEYS]


@pytest.mark.parametrize("asked", ["a subset", "a subset that has left the cache", "the fleet"])
@pytest.mark.parametrize(
    ("policy", "named", "joining"),
    [
        (2, Replicas(2, "node"), {"dc": "eu", "zone": "b"}),
        (Replicas({"eu": 2}), Replicas({"eu": 2}, "node"), {"dc": "eu", "zone": "b"}),
        (EVEN_DC, EVEN_DC, {}),
    ],
    ids=["number", "by dc", "no dc"],
)
def test_subsets_go_on_with_one_warning(asked, policy, named, joining, caplog, monkeypatch):
    monkeypatch.setattr(limits, "SUBSETS_CACHED_MAX", 8)
    fleet = HashRing(IN_ONE_ZONE)
    shards = ShuffleShards(fleet, 3)
    (fleet if asked == "the fleet" else shards.subset("first")).get_nodes("key", policy)
    if "cache" in asked:
        replicas_of_tenants(shards, 1)
    for changes in 1, 2:
        fleet.add_nodes(Node(f"new-{changes}-{at}", **joining) for at in range(3))
        assert replicas_of_tenants(shards, policy) == replicas_of_tenants(shards, named)
        assert len(caplog.records) == changes
    with pytest.raises(errors.PolicyError):
        replicas_of_tenants(pickle.loads(pickle.dumps(shards)), policy)


@pytest.mark.parametrize("make", [HashRing, lambda nodes: Partitions(4, 2, nodes)])
def test_the_subsets_of_a_new_fleet_ask_for_a_spread(make):
    shards = ShuffleShards(make(IN_ZONES), 3)
    replicas_of_tenants(shards, 1)
    shards.fleet.update_node(NAMES[0], address="elsewhere")
    with pytest.raises(errors.PolicyError, match="zones"):
        replicas_of_tenants(shards, 2)


@changing
@pytest.mark.ci
@pytest.mark.daily("HashRing", "Maglev")
def test_a_forgotten_dc_is_refused_unless_the_locator_runs(kind, caplog):
    spare = "10.0.0.9:11211"
    new, asked, told = kind.make([*IN_DCS, spare]), kind.make(IN_DCS), kind.make(IN_DCS)
    for way in WAYS:
        with pytest.raises(errors.PolicyError, match=f"'{spare}' has no dc"):
            way(new, EVEN_DC)
        for other in (1, Replicas(3, "zone"), Replicas({"eu": 2})):
            way(new, other)
    asked.get_nodes("key", EVEN_DC)
    asked.add_node(spare)
    told.lookup_replicas(KEYS, EVEN_DC)
    told.set_nodes([*IN_DCS, spare])
    named = kind.make([*IN_DCS, Node(spare, dc="unknown")])
    for ring in asked, told:
        caplog.clear()
        for way in WAYS[:5]:
            assert way(ring, EVEN_DC) == way(ring.copy(), EVEN_DC)
        assert ["has no dc" in record.message for record in caplog.records] == [True]
        with pytest.raises(errors.PolicyError, match="has no dc"):
            plan_phases(named, ring, EVEN_DC)
    if kind.name == "HashRing":  # the advice of the message moves no key
        assert moved(asked, named, KEYS, EVEN_DC).count == 0
        assert len(HashRing([*IN_DCS, Node(spare, 0)]).get_nodes("key", EVEN_DC)) == 3


def test_a_command_of_a_replicated_object_does_not_depend_on_earlier_lookups(monkeypatch):
    """Only some replicas have answered a query, but all must get the same result."""
    from ringleader.services.objects.context import CommandContext, current

    ring = HashRing(IN_ONE_ZONE)
    ring.get_nodes("key", 2)
    monkeypatch.setattr(current, "context", CommandContext(0, 1, b""))
    ring.set_nodes([*IN_ONE_ZONE, ELSEWHERE])
    with pytest.raises(errors.PolicyError, match="2 zones"):
        ring.get_nodes("key", 2)
    assert len(HashRing([*IN_DCS, "spare"]).get_nodes("key", EVEN_DC)) == 3


def test_a_token_ring_names_the_spread_of_cassandra():
    for ask in (lambda it: it.get_nodes("key", 2), lambda it: it.get_nodes_by_token(0, 2)):
        with pytest.raises(errors.PolicyError, match=r'NetworkTopologyStrategy.*spread="zone"'):
            ask(TokenRing(IN_DCS))
