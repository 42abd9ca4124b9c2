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

from ringleader import HashRing, Node, Replicas, errors, open_mapped, save_mapped
from ringleader.placement import KetamaRing, Partitions, Rendezvous, TokenRing, moved, plan_phases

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
    before = ring.get_nodes("k", 2)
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
        save_mapped(KetamaRing(NAMES), path)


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
