"""The native snapshot does what its reference does, and both refuse the same."""

from typing import Any

import numpy as np
import pytest
from support.locators import SIGNED, TEXTS, UNSIGNED
from support.rings import ring_table

from ringleader._native import keys as native_keys
from ringleader._native import ring as native_ring
from ringleader._native import snapshot as native
from ringleader._reference import keys as reference_keys
from ringleader._reference import ring as reference_ring
from ringleader._reference import snapshot as reference
from ringleader.errors import EmptyRingError, KeyTypeError, TooFewNodes
from ringleader.placement.node import Node

NAMES = tuple(f"n{at:02}" for at in range(20))
NODES = tuple(map(Node, NAMES))
KEYS: list[Any] = [*SIGNED, *UNSIGNED, *TEXTS]
TWINS = [(native, native_ring, native_keys), (reference, reference_ring, reference_keys)]


@pytest.mark.parametrize("int_keys", [None, "text"])
def test_implementations_place_alike(simd: str, int_keys: str | None) -> None:
    found = []
    for snapshots, rings, keys in TWINS:
        table = ring_table(rings, 0, 9, 0, NODES, [0, *[4] * 19])
        snapshot = snapshots.SnapshotBase(table.state, NAMES, int_keys)
        owners, rows = np.zeros(len(KEYS), np.uint32), np.zeros((len(SIGNED), 19), np.uint32)
        snapshot._lookup(keys.Column(KEYS), owners, 2, len(KEYS))
        snapshot._lookup_replicas(keys.Column(np.array(SIGNED)), rows, 3, len(SIGNED) - 1)
        single = [(snapshot[k], snapshot.position(k), snapshot.get_nodes(k, 18)) for k in KEYS]
        found.append((len(snapshot), owners.tolist(), rows.tolist(), single))
    assert found[0] == found[1]


@pytest.mark.parametrize(("snapshots", "rings", "keys"), TWINS, ids=["native", "reference"])
def test_implementations_refuse_alike(snapshots: Any, rings: Any, keys: Any) -> None:
    with pytest.raises(EmptyRingError):
        snapshots.SnapshotBase(ring_table(rings, 0, 0, 0, (), []).state, ())
    table = ring_table(rings, 0, 0, 0, NODES, [1] * 20)
    with pytest.raises(ValueError, match="more than 19 nodes"):
        snapshots.SnapshotBase(table.state, NAMES[1:])
    snapshot, column = snapshots.SnapshotBase(table.state, NAMES), keys.Column(["a", "b", None])
    for size, lo, hi in ((3, -1, 2), (3, 2, 1), (9, 0, 4), (1, 0, 2)):
        with pytest.raises(ValueError, match="outside the column"):
            snapshot._lookup(column, np.empty(size, np.uint32), lo, hi)
    with pytest.raises(TooFewNodes):
        snapshot._lookup_replicas(column, np.empty((3, 21), np.uint32), 0, 2)
    with pytest.raises(KeyTypeError, match="position 2"):
        snapshot._lookup(column, np.empty(3, np.uint32), 0, 3)
