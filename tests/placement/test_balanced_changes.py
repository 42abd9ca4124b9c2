"""A balanced ring keeps its circle and patches its table. Nobody can tell from its results."""

import random
import threading
from itertools import cycle
from typing import Any

import numpy as np
import pytest
from support.inverse import around, undo

from ringleader import HashRing, Node, Replicas, kernels

pytestmark = pytest.mark.usefixtures("numbers_ignore_zones")

SIZE = 8 if kernels.PURE else 60


def fleet(vnodes: int = 16, policy: Replicas | None = None) -> HashRing:
    nodes = [Node(f"{at * 16:03}", zone=f"z{at % 3}") for at in range(SIZE)]
    return HashRing(nodes, vnodes=vnodes, placement="balanced", replicas=policy)


def reloaded(ring: HashRing) -> HashRing:
    return HashRing.from_bytes(ring.to_bytes())


def assert_same(ring: HashRing, built: HashRing) -> None:
    assert ring == built
    assert ring.to_bytes() == built.to_bytes()
    assert ring.table.live_count == built.table.live_count
    keys = undo(around(built.tokens[:: 20 if kernels.PURE else 1]))
    assert np.array_equal(ring.lookup(keys), built.lookup(keys))
    assert np.array_equal(ring.lookup_replicas(keys, 2), built.lookup_replicas(keys, 2))
    assert [ring[key] for key in range(20)] == [built[key] for key in range(20)]


def some_change(rng: random.Random, ring: HashRing) -> tuple[str, tuple[Any, ...], dict[str, str]]:
    old, new = rng.choice(ring.names), f"{rng.randrange(1000):03}-{rng.random()}"
    if sum(node.weight > 0 for node in ring.nodes) < 4:
        return "add_node", (new,), {}
    return rng.choice(
        [
            ("add_node", (Node(new, rng.choice([0, 1, 1, 1, 2.5]), zone="z1"),), {}),
            ("remove_node", (old,), {}),
            ("set_weight", (old, rng.choice([0, 0.5, 1, 1, 3, 40])), {}),
            ("update_node", (old,), {"address": f"10.0.0.1:{rng.randrange(1, 9999)}"}),
        ]
    )


@pytest.mark.ci
@pytest.mark.parametrize(
    ("vnodes", "policy"), [(1, None), (4, None), (16, None), (4, Replicas(3, spread="zone"))]
)
def test_changes_equal_those_of_a_reloaded_ring(vnodes: int, policy: Replicas | None) -> None:
    rng = random.Random(vnodes)
    rings = [fleet(vnodes, policy)]
    built = [reloaded(rings[0])]
    for _ in range(15 if kernels.PURE else 80):
        if rng.random() < 0.1:  # the copy and the original now compete for the kept circle
            rings, built = [rings[0].copy(), rings[0]], [built[0], built[0]]
        at = rng.randrange(len(rings))
        method, arguments, keywords = some_change(rng, rings[at])
        expected = reloaded(built[at])
        for ring in (rings[at], expected):
            getattr(ring, method)(*arguments, **keywords)
        built[at] = reloaded(expected)
        for ring, same in zip(rings, built, strict=True):
            assert_same(ring, same)


@pytest.mark.parametrize("policy", [None, Replicas(3, spread="zone")])
def test_several_nodes_at_once_are_one_after_the_other(policy: Replicas | None) -> None:
    ring = fleet(4, policy)
    single = reloaded(ring)
    added = [Node(f"{at * 7:03}x", zone=f"z{at % 3}") for at in range(SIZE)]
    going = ring.names[::-2]
    ring.add_nodes(added[::-1])
    ring.remove_nodes(going)
    for node in added:
        single.add_node(node)
    for name in going:
        single.remove_node(name)
    assert_same(ring, reloaded(single))


def test_the_circle_is_loaded_once(monkeypatch: pytest.MonkeyPatch) -> None:
    loads = []
    balancer = kernels.balance.Balancer
    monkeypatch.setattr(kernels.balance, "Balancer", lambda *it: loads.append(1) or balancer(*it))
    ring = fleet()
    ring.add_node("x")
    ring.update_node("x", address="10.0.0.1:80")
    ring = ring.copy()
    ring.add_nodes(["y", "z"])
    ring.remove_node("x")
    assert len(loads) == 1


def test_an_interrupted_change_leaves_no_trace(monkeypatch: pytest.MonkeyPatch) -> None:
    ring = fleet()
    ring.add_node("x")
    expected = reloaded(ring)

    def interrupt(*arguments: Any) -> bool:
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(HashRing, "_patch", interrupt)
        with pytest.raises(KeyboardInterrupt):
            ring.add_node("y")
        with pytest.raises(KeyboardInterrupt):
            ring.remove_nodes(["x", "000"])
    for each in (ring, expected):
        each.add_node("z")
    assert_same(ring, expected)


def test_readers_see_whole_states_while_the_ring_changes() -> None:
    ring, keys = fleet(), np.arange(20 if kernels.PURE else 5000)
    weights = [2, 1, 0.5, 3] * (2 if kernels.PURE else 40)
    changes = list(zip(cycle(ring.names), weights))
    model = reloaded(ring)
    states = {model.lookup(keys).tobytes()}
    for change in changes:
        model.set_weight(*change)
        states.add(model.lookup(keys).tobytes())

    def write() -> None:
        for change in changes:
            ring.set_weight(*change)

    writer = threading.Thread(target=write)
    seen = set()
    writer.start()
    while writer.is_alive():
        seen.add(ring.lookup(keys).tobytes())
        ring.copy().remove_node("000")  # takes the kept circle, or meets that of a newer table
    writer.join()
    assert seen <= states
    assert_same(ring, reloaded(model))


def test_snapshots_keep_their_points_while_buffers_are_reused() -> None:
    ring, keys = fleet(), np.arange(50 if kernels.PURE else 3000)
    held = []
    for turn in range(8):
        ring.add_node(f"0{turn}x")
        ring.remove_node(ring.names[-1])
        if turn % 3 == 0:
            held.append((ring.snapshot(), reloaded(ring)))
    for snapshot, built in held:
        assert tuple(snapshot.names) == built.names
        assert np.array_equal(snapshot.lookup(keys), built.lookup(keys))
