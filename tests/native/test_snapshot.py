"""The native snapshot does what its reference does, and both refuse the same."""

from typing import Any

import pytest
from support.locators import SIGNED, TEXTS, UNSIGNED
from support.rings import ring_table

from ringleader._native import ring as native_ring
from ringleader._native import snapshot as native
from ringleader._reference import ring as reference_ring
from ringleader._reference import snapshot as reference
from ringleader.errors import EmptyRingError, KeyTypeError, TooFewNodes
from ringleader.placement.node import Node

NAMES = tuple(f"n{at:02}" for at in range(20))
NODES = tuple(map(Node, NAMES))
KEYS: list[Any] = [*SIGNED, *UNSIGNED, *TEXTS]
TWINS = [(native, native_ring), (reference, reference_ring)]


@pytest.mark.parametrize("int_keys", [None, "text"])
def test_implementations_place_alike(simd: str, int_keys: str | None) -> None:
    found = []
    for snapshots, rings in TWINS:
        table = ring_table(rings, 0, 9, 0, NODES, [0, *[4] * 19])
        snapshot = snapshots.SnapshotBase(table.state, NAMES, int_keys)
        single = [(snapshot[k], snapshot.position(k), snapshot.get_nodes(k, 18)) for k in KEYS]
        found.append((len(snapshot), single))
    assert found[0] == found[1]


@pytest.mark.parametrize(("snapshots", "rings"), TWINS, ids=["native", "reference"])
def test_implementations_refuse_alike(snapshots: Any, rings: Any) -> None:
    with pytest.raises(EmptyRingError):
        snapshots.SnapshotBase(ring_table(rings, 0, 0, 0, (), []).state, ())
    table = ring_table(rings, 0, 0, 0, NODES, [1] * 20)
    with pytest.raises(ValueError, match="more than 19 nodes"):
        snapshots.SnapshotBase(table.state, NAMES[1:])
    snapshot = snapshots.SnapshotBase(table.state, NAMES)
    with pytest.raises(TooFewNodes):
        snapshot.get_nodes("a", 21)
    with pytest.raises(KeyTypeError):
        snapshot.position(None)
