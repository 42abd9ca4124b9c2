"""`BoundedLoads` as a router uses it: exclusions, subsets, margins and limits, all together."""

import math
import random
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from fractions import Fraction
from typing import Any

import pytest
from placement.test_forks import busy
from placement.test_locators import KINDS, NAMES, NODES, Kind, of_kinds

from ringleader import Exclusion, HashRing, Node, errors, kernels, placement
from ringleader.placement import BoundedLoads, ShuffleShards

pytestmark = pytest.mark.usefixtures("numbers_ignore_zones")

STEPS = 60 if kernels.PURE else 400


@of_kinds(KINDS)
def test_retries_visit_the_keys_nodes_in_order(kind: Kind) -> None:
    locator = kind.make(NODES)
    loads, tried = BoundedLoads(locator), []
    for _ in NODES:
        tried.append(loads.acquire("key", exclude=tried))
    assert tried == locator.get_nodes("key", len(NODES))
    assert (loads.loads(), loads.diverted) == (dict.fromkeys(NAMES, 1), 0)
    with pytest.raises(errors.EmptyRingError, match="excluded"):
        loads.acquire("key", exclude=Exclusion(tried))


@pytest.mark.ci
@pytest.mark.daily(every=7)
@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("make", [HashRing, placement.Rendezvous])
@pytest.mark.parametrize("has_tenants", [False, True])
def test_every_choice_is_that_of_the_definition(has_tenants: bool, make: Any, seed: int) -> None:
    rng = random.Random(seed)

    def members() -> dict[str, float]:
        return {name: rng.choice([1, 1, 2, 0.5, 0]) for name in rng.sample(NAMES, 6)} | {"x": 1}

    def limit_of(node: Node) -> int:
        return 2 + len(node.name) % 4 if seed % 2 else 10**6

    fleet, margin = make(members()), seed // 2 * 2
    shards = ShuffleShards(fleet, 3)
    loads = BoundedLoads(shards if has_tenants else fleet, 1.1, margin=margin, limit=limit_of)
    held, diverted = Counter[str](), 0
    for _ in range(STEPS):
        if rng.random() < 0.03:
            fleet.set_nodes(members())
        if rng.random() < 0.7 and held.total():
            name = rng.choice(list(held.elements()))
            loads.release(name)
            held[name] -= 1
        key, exclude = rng.randrange(5), rng.sample([*NAMES, "unknown"], rng.choice([0, 0, 1, 6]))
        tenant = rng.randrange(4) if has_tenants else None
        among = fleet if tenant is None else shards.subset(tenant)
        walk = [it for it in among.get_nodes(key, 99, allow_fewer=True) if it not in exclude]
        below = [name for name in walk if held[name] < limit_of(fleet.node(name))]
        if not below:
            with pytest.raises(errors.NodesFull if walk else errors.EmptyRingError):
                loads.acquire(key, exclude=exclude, tenant=tenant)
            continue
        weights = {name: Fraction(fleet.node(name).weight) for name in walk}
        total = 1 + sum(held[it] for it in among if it not in exclude)  # drained nodes count too
        unit = Fraction(11, 10) * total / sum(weights.values())
        roomy = [name for name in below if held[name] < math.ceil(unit * weights[name]) + margin]
        name = loads.acquire(key, exclude=exclude, tenant=tenant)
        assert name == (roomy or below)[0]
        held[name] += 1
        diverted += name != walk[0]
        assert (+Counter(loads.loads()), loads.diverted) == (+held, diverted)
    assert diverted > 0


def test_a_margin_keeps_keys_on_their_owners_at_light_load() -> None:
    def share_diverted(margin: int) -> float:
        loads = BoundedLoads(HashRing(NAMES, vnodes=100), margin=margin)
        held = [loads.acquire(-key) for key in range(1, 7)]
        for key in range(2000):
            held.append(loads.acquire(key))
            loads.release(held.pop(0))
        return loads.diverted / loads.acquired

    assert share_diverted(0) > 0.25
    assert share_diverted(3) < 0.02


def test_capacities_have_the_margin_and_the_limit() -> None:
    ring = HashRing({"a": 1, "b": 3, "drained": 0})
    loads = BoundedLoads(ring, 1.5, margin=2, limit=5)
    assert loads.capacities() == {"a": 2, "b": 2, "drained": 0}
    for key in range(10):
        loads.acquire(key)
    assert loads.capacities() == loads.loads() == {"a": 5, "b": 5, "drained": 0}
    for exclude in (None, ["a"]):
        with pytest.raises(errors.NodesFull, match="at its limit"):
            loads.acquire(0, exclude=exclude)
    loads.release("a")
    assert (loads.acquire(0), loads.acquired, loads.margin) == ("a", 11, 2)


def test_a_node_without_a_slot_keeps_no_key_waiting() -> None:
    slots = placement.RedisSlots(["a", "b", "c"], slots={"a": [(0, 99)], "b": [(100, 16383)]})
    loads = BoundedLoads(slots, 1.6)
    assert [loads.acquire("key", exclude=["a"]) for _ in range(20)] == ["b"] * 20


def test_int_keys_of_another_system() -> None:
    ring = placement.KetamaRing(NAMES, flavor="libketama", int_keys="text")
    loads = BoundedLoads(ring, margin=100)
    for key in range(20):
        assert loads.acquire(key, exclude=[ring[key]]) == ring.get_nodes(str(key), 2)[1]


@pytest.mark.parametrize("has_tenants", [False, True])
def test_threads_keep_the_limit_while_the_nodes_are_replaced(has_tenants: bool) -> None:
    fleet = HashRing(NAMES[:3], vnodes=5)
    loads = BoundedLoads(ShuffleShards(fleet, 2) if has_tenants else fleet, limit=1)

    def change() -> None:
        for names in (NAMES[2:], NAMES[:3]):
            fleet.set_nodes(names)

    def work(tenant: int) -> int:
        served = 0
        for key in range(STEPS):
            with suppress(errors.NodesFull):
                name = loads.acquire(key, exclude=NAMES[:1], tenant=tenant if has_tenants else None)
                assert loads.loads()[name] == 1
                loads.release(name)
                served += 1
        return served

    with busy(change), ThreadPoolExecutor(3) as pool:
        assert sum(pool.map(work, range(3))) == loads.acquired > 0
    assert len(loads) == 0


def test_bad_input_takes_nothing() -> None:
    ring = HashRing(NAMES)
    for options, error in (
        ({"margin": -1}, errors.SettingError),
        ({"margin": 1.5}, errors.SettingTypeError),
        ({"limit": 2**64}, errors.SettingError),
        ({"limit": {"a": 1}}, errors.SettingTypeError),
    ):
        with pytest.raises(error, match=next(iter(options))):
            BoundedLoads(ring, **options)
    with pytest.raises(errors.SettingTypeError, match="the limit of node"):
        BoundedLoads(ring, limit=lambda node: node.zone).acquire("key")
    plain, sharded = BoundedLoads(ring), BoundedLoads(ShuffleShards(ring, 2))
    for loads, key, options, error in (
        (plain, "key", {"exclude": NAMES[0]}, errors.NodeTypeError),
        (plain, "key", {"exclude": ""}, errors.NodeTypeError),
        (plain, 1.5, {"exclude": ["a"]}, errors.KeyTypeError),
        (plain, "key", {"tenant": "acme"}, errors.MisuseError),
        (plain, "key", {"size": 2}, errors.MisuseError),
        (sharded, "key", {}, errors.MisuseError),
        (sharded, "key", {"tenant": 1.5}, errors.KeyTypeError),
        (sharded, "key", {"tenant": "acme", "size": 0}, errors.SettingError),
    ):
        with pytest.raises(error):
            loads.acquire(key, **options)
        assert len(loads) == loads.acquired == 0
    assert sharded.locator is ring


@of_kinds([kind for kind in KINDS if kind.changes])
@pytest.mark.parametrize("has_tenants", [False, True])
@pytest.mark.parametrize("looks_first", [False, True])
def test_the_loads_show_while_all_nodes_are_out(
    kind: Kind, has_tenants: bool, looks_first: bool
) -> None:
    fleet = kind.make(NAMES[:3])
    loads = BoundedLoads(ShuffleShards(fleet, 2) if has_tenants else fleet, margin=2)
    tenant = "acme" if has_tenants else None
    name = loads.acquire("key", tenant=tenant)
    fleet.set_nodes([])
    if looks_first:
        assert loads.loads() == {name: 1}
    with pytest.raises(errors.EmptyRingError, match="there are no nodes"):
        loads.acquire("key", tenant=tenant)
    assert (loads.loads(), loads.excess(), loads.capacities()) == ({name: 1}, {name: 1}, {})
    fleet.set_nodes([name])
    assert loads.acquire("key", tenant=tenant) == name
    assert loads.loads() == {name: 2}


def test_the_loads_show_while_all_nodes_are_drained() -> None:
    ring = HashRing(["a", "b"])
    loads = BoundedLoads(ring, margin=2)
    name = loads.acquire("key")
    ring.set_nodes({"a": 0, "b": 0})
    assert loads.loads() == {"a": 0, "b": 0, name: 1}
    assert (loads.excess(), loads.capacities()) == ({name: 1}, {"a": 0, "b": 0})
    with pytest.raises(errors.EmptyRingError, match="none of the 2 nodes"):
        loads.acquire("key")
    loads.release(name)
    assert (loads.excess(), len(loads)) == ({}, 0)


def test_shuffle_shards_do_not_read_an_exclusion_again() -> None:
    class Unreadable(Exclusion):
        def __iter__(self) -> Any:
            raise AssertionError("this takes O(excluded nodes)")

    shards, down = ShuffleShards(NAMES, 4), Unreadable(NAMES[:3])
    loads = BoundedLoads(shards, margin=100)
    for key in range(50):
        owner = shards.get_node(key % 5, key, exclude=NAMES[:3])
        assert shards.get_node(key % 5, key, exclude=down) == owner
        assert loads.acquire(key, tenant=key % 5, exclude=down) == owner


@pytest.mark.parametrize("excluded_count", [2, 12])
@pytest.mark.parametrize("c", [Fraction(9, 8), 1.0123456789])
def test_the_bounds_among_the_other_nodes_are_exact(c: Any, excluded_count: int) -> None:
    """Weights with many digits give shares whose products need more than 128 bits."""
    rng = random.Random(excluded_count)
    ring = HashRing({f"n{at}": 1 + rng.random() for at in range(20)}, vnodes=4)
    ours, in_python = BoundedLoads(ring, c), BoundedLoads(ring, c)
    for key in range(STEPS):
        down = rng.sample(ring.names, excluded_count) * 2 if key % 4 else []
        assert ours.acquire(key % 7, exclude=down) == in_python._acquire_slowly(
            key % 7, down, None, None
        )
    assert ours.diverted == in_python.diverted > 0
