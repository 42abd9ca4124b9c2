"""Every placement can be counted, bounded and left by a plan: functions, adapters, own locators."""

import pickle
import subprocess
import sys
import zlib
from collections import Counter
from pathlib import Path
from re import DOTALL, findall

import numpy as np
import pyarrow as pa
import pytest
from support.dropins import library

from ringleader import HashRing, Node, Replicas, errors
from ringleader.compat import hashring, kafka, pymemcache, tooz, uhashring
from ringleader.placement import (
    BasicLocator,
    BoundedKeys,
    BoundedLoads,
    CustomRing,
    FunctionLocator,
    assign_bounded,
    moved,
    plan_phases,
)

NAMES = ["c", "a", "b"]
TEXTS = [f"user:{number}" for number in range(60)]
BYTES = [key.encode() for key in TEXTS]


def modulo(key):
    return zlib.crc32(key.encode()) % 3


#: How each is made from names, its own lookup, and its keys.
PLACEMENTS = {
    "uhashring": (uhashring.HashRing, lambda it, key: it.get_node(key), TEXTS),
    "ketama": (lambda names: uhashring.HashRing(names, hash_fn="ketama"), None, TEXTS),
    "hash_fn": (lambda names: uhashring.HashRing(names, hash_fn=_crc), None, TEXTS),
    "hashring": (hashring.HashRing, None, TEXTS),
    "tooz": (tooz.HashRing, lambda it, key: it[key].pop(), BYTES),
    "pymemcache": (lambda names: pymemcache.Hasher(list(names)), None, TEXTS + BYTES),
    "kafka": (lambda names: kafka.locator(len(names)), None, BYTES),
    "modulo": (lambda names: FunctionLocator(modulo, names), None, TEXTS),
}
every_placement = pytest.mark.parametrize("name", PLACEMENTS)


def _crc(key):
    return zlib.crc32(key.encode())


def made(name, names=NAMES):
    make, lookup, keys = PLACEMENTS[name]
    placement = make(names)
    return placement, {key: (lookup or type(placement).get_node)(placement, key) for key in keys}


@every_placement
@pytest.mark.parametrize("leaves", [False, True])
def test_a_move_ends_with_each_key_on_its_new_owner(name, leaves):
    (old, before), (new, after) = made(name), made(name, [*NAMES, "d"])
    if leaves:
        new = HashRing(NAMES)
        after = {key: new[key] for key in before}
    keys = list(before)
    assert moved(old, new, iter(keys)).moved.tolist() == [before[it] != after[it] for it in keys]
    holders = {key: {owner} for key, owner in before.items()}
    for phase in plan_phases(old, new):
        for transfer in pickle.loads(pickle.dumps(list(phase.transfers))):
            for key in transfer.select(keys, as_bytes=name == "pymemcache"):
                assert transfer.source in holders[key]
                holders[key].add(transfer.target)
        for drop in phase.drops:
            for key in drop.select(keys, as_bytes=name == "pymemcache"):
                holders[key].remove(drop.node)
        assert all(holders[key].issuperset(phase.readers(key)) for key in keys)
    assert holders == {key: {owner} for key, owner in after.items()}


@every_placement
def test_bounded_loads(name):
    placement, owners = made(name)
    keys = list(owners)
    assert np.bincount(assign_bounded(placement, keys, 1.01)).max() <= len(keys) / 3 + 1
    loads, held = BoundedLoads(placement, 1.01), BoundedKeys(placement, 1.01)
    assert loads.acquire(keys[0]) == held.acquire(keys[0]) == owners[keys[0]]
    assert loads.locator is placement
    assert max(Counter(loads.acquire(keys[0]) for _ in range(29)).values()) <= 11
    for key in keys:
        held.acquire(key)
    assert max(held.loads().values()) <= len(held) / 3 + 1


@pytest.mark.parametrize("name", ["uhashring", "tooz", "pymemcache"])
def test_bounded_loads_follow_an_adapter_and_a_plan_does_not(name):
    placement, owners = made(name)
    loads, start = BoundedLoads(placement), plan_phases(placement, HashRing(NAMES))[0]
    loads.release(loads.acquire(next(iter(owners))))
    placement.remove_node("a")
    assert {loads.acquire(key) for key in owners} == {"b", "c"}
    assert {key: start.readers(key)[0] for key in owners} == owners


def test_the_replicas_of_an_adapter_are_those_of_its_library():
    def readers(adapter, keys):
        return list(map(plan_phases(adapter, HashRing(NAMES), 2)[0].readers, keys))

    for ring in uhashring.HashRing(NAMES), hashring.HashRing(NAMES):
        assert readers(ring, TEXTS) == [list(ring.iterate_nodes(key))[:2] for key in TEXTS]
    ring = tooz.HashRing(NAMES)
    assert list(map(set, readers(ring, BYTES))) == [ring.get_nodes(key, None, 2) for key in BYTES]
    for key, (first, second) in zip(TEXTS, readers(pymemcache.Hasher(NAMES), TEXTS), strict=True):
        assert pymemcache.Hasher(set(NAMES) - {first}).get_node(key) == second


def test_the_nodes_and_keys_of_an_adapter_may_be_any_objects():
    ring, keys = uhashring.HashRing({1: 1, ("host", 80): 3}), [("user", n) for n in range(40)]
    found = moved(ring, ring, keys)
    assert [found.names[at] for at in found.before] == [str(ring.get_node(key)) for key in keys]
    assert np.bincount(assign_bounded(ring, keys, 1.001)).max() in (29, 30, 31)
    assert moved(tooz.HashRing([b"a"]), HashRing(["a"]), BYTES).count == 0


def test_a_function_gives_names_indexes_or_lists():
    nodes = [Node("c", zone="x"), Node("a", zone="x"), Node("b", zone="y")]
    ordered = FunctionLocator(lambda key: iter(["c", "c", 1, nodes[2]]), nodes)
    assert isinstance(ordered, BasicLocator)
    assert (ordered["key"], ordered.get_nodes("key", 2)) == ("c", ["c", "a"])
    assert ordered.get_nodes("key", Replicas(2, "zone")) == ["c", "b"]
    out = np.empty((1, 3), np.uint32)
    assert ordered.lookup_replicas(pa.array(["key"]), 3, out) is out
    assert out.tolist() == [[0, 1, 2]]


@pytest.mark.parametrize(
    ("answer", "n", "error"),
    [
        ("d", 1, errors.NodeNotFound),
        (3, 1, errors.NodeNotFound),
        (-1, 1, errors.NodeNotFound),
        (None, 1, errors.NodeTypeError),
        ({"a", "b"}, 1, errors.NodeTypeError),
        ("a", 2, errors.TooFewNodes),  # a plan must not invent replicas
    ],
)
def test_a_wrong_answer_of_a_function_is_refused(answer, n, error):
    with pytest.raises(error):
        moved(FunctionLocator(lambda key: answer, NAMES), HashRing(NAMES), TEXTS, n)


def test_a_bare_function_is_told_its_wrapper():
    ring = HashRing(NAMES)
    for ask in (
        lambda: moved(modulo, ring, TEXTS),
        lambda: plan_phases(ring, modulo),
        lambda: BoundedLoads(modulo),
    ):
        with pytest.raises(TypeError, match="FunctionLocator"):
            ask()


class OwnLocator:
    """Takes only text, and only in the containers that the tests give."""

    names, nodes = ("a", "b", "c"), tuple(map(Node, "abc"))
    diff = stats = to_bytes = NotImplemented

    def __len__(self):
        return 3

    def get_nodes(self, key, n):
        return [self.names[(modulo(key) + step) % 3] for step in range(n)]

    def get_node(self, key):
        return self.get_nodes(key, 1)[0]

    __getitem__ = get_node

    def lookup(self, keys, out=None, threads=1):
        assert isinstance(keys, list | tuple | np.ndarray)
        return np.array(list(map(modulo, keys)), np.uint32)

    def lookup_replicas(self, keys, n, out=None, threads=1):
        return (self.lookup(keys)[:, np.newaxis] + np.arange(n, dtype=np.uint32)) % 3


@pytest.mark.parametrize("column", [list, iter, np.array])
def test_a_locator_of_the_users_gets_the_users_keys(column):
    own, ring = OwnLocator(), HashRing(NAMES)
    assert moved(own, ring, column(TEXTS)).count == sum(own[key] != ring[key] for key in TEXTS)
    assert moved(ring, own, column(TEXTS), 3).count == 0
    assert plan_phases(own, ring)[0].readers("key") == [own["key"]]
    hot = [key for key in TEXTS if own[key] == "a"]
    assert len(set(assign_bounded(own, column(hot), 1.01).tolist())) == 3


@pytest.mark.ci
def test_the_guide_replaces_the_rings_inside_a_dependency():
    library("tooz.hashring")
    page = (Path(__file__).parents[2] / "docs/howto/switch.md").read_text("utf-8")
    (recipe,) = findall(r"```python\n(# faster_rings\.py\n.*?)```", page, DOTALL)
    dependency = """
from unittest.mock import MagicMock
from tooz.partitioner import Partitioner
from uhashring import HashRing
coordinator = MagicMock()
coordinator.get_members().get.return_value = [b"a", b"b", b"c"]
partitioner, ring = Partitioner(coordinator, b"group"), HashRing(["a", "b", "c"])
print(type(partitioner.ring).__module__, type(ring).__module__)
for key in range(99):
    print(sorted(partitioner.members_for_object(key, replicas=2)), ring.get_node(key))
"""
    before, after = (
        subprocess.check_output([sys.executable, "-c", first + dependency], encoding="utf-8")
        for first in ("", recipe)
    )
    assert after.splitlines()[0] == "ringleader.compat.tooz ringleader.compat.uhashring.ring"
    assert after.splitlines()[1:] == before.splitlines()[1:]


def test_bounded_keys_hold_any_object_that_a_function_takes() -> None:
    keys = [("tenant", number) for number in range(30)] + [2**70]
    ring = CustomRing({1: "a", 2: "b", 3: "c"}, hash=lambda key: 1, search=">=")
    for locator in FunctionLocator(lambda key: "a", NAMES), ring:
        held = BoundedKeys(locator, c=1.1)
        assert {held.acquire(key) for key in keys} == set(NAMES)
        assert len(held) == len(keys)
        held.release(("tenant", 3))
        assert [key for key in keys if key not in held] == [("tenant", 3)]
        with pytest.raises(errors.KeyTypeError):
            held.acquire(None)
    with pytest.raises(errors.KeyTypeError):
        BoundedKeys(HashRing(NAMES)).acquire(keys[0])


def test_the_owner_is_the_first_node_that_a_subclass_gives():
    class Caseless(FunctionLocator):
        def get_nodes(self, key, n):
            return super().get_nodes(key.lower(), n)

    locator = Caseless(modulo, NAMES)
    for key in TEXTS:
        assert locator[key.upper()] == locator.get_node(key.upper()) == NAMES[modulo(key)]
