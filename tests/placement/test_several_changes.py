"""A hashed ring that changes several nodes in one pass equals the ring that is built anew."""

import random

import numpy as np
import pytest
from support.inverse import COLLIDING

from ringleader import HashRing, Node, limits
from ringleader.errors import DuplicateNode, LimitError, NodeNotFound

KEYS = np.arange(3000)


def assert_built_anew(ring, weights):
    fresh = HashRing(weights, vnodes=ring.vnodes)
    assert ring.nodes == fresh.nodes
    assert np.array_equal(ring.tokens, fresh.tokens)
    assert np.array_equal(ring.token_owners, fresh.token_owners)
    assert np.array_equal(ring.lookup_replicas(KEYS, 3), fresh.lookup_replicas(KEYS, 3))


@pytest.mark.parametrize("node_count", [20, 400])
def test_random_changes(node_count):
    """The points of two colliding names all tie, so their order must follow the names."""
    some = random.Random(node_count)
    pool = [name for pair in COLLIDING for name in pair] + [f"!{it}" for it in range(6)]
    weights = {f"node-{number}": 1.0 for number in range(node_count)}
    ring = HashRing(weights, vnodes=8)
    for turn in range(40):
        chosen = some.sample(pool, some.randint(0, 6))
        gone = [name for name in chosen if name in weights]
        added = {name: some.choice([0, 0.5, 1, 2]) for name in chosen if name not in weights}
        weights = {name: weight for name, weight in weights.items() if name not in gone} | added
        if turn % 2:
            ring.remove_nodes(gone)
            ring.add_nodes(added)
        else:
            weights |= {name: some.choice([0.5, 1, 2]) for name in some.sample(sorted(weights), 2)}
            ring.set_nodes(weights)
        assert_built_anew(ring, weights)


def test_a_refused_change_changes_nothing():
    weights = {f"node-{number}": 1.0 for number in range(200)}
    ring, heavy = HashRing(weights, vnodes=8), 0.6 * limits.POINTS_MAX / 8
    with pytest.raises(DuplicateNode):
        ring.add_nodes(["a", "node-7"])
    with pytest.raises(NodeNotFound):
        ring.remove_nodes(["node-7", "z"])
    with pytest.raises(LimitError):
        ring.add_nodes([Node("a", heavy), Node("b", heavy)])
    assert_built_anew(ring, weights)
