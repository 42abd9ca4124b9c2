"""Leaving nodes out: the kernel against its reference."""

from importlib import import_module
from typing import Any

import numpy as np
import pytest
from support.placers import KEYS, XXH3, owners, replicas, words
from support.rings import ring_table

from ringleader import Node

NODES = tuple(Node(f"node-{number:02}") for number in range(70))
COUNTS = [number % 4 for number in range(70)]


def table_of(package: str, kind: str) -> Any:
    def kernel(name: str) -> Any:
        return import_module(f"ringleader.{package}.{name}")

    if kind == "ring":
        return ring_table(kernel("ring"), XXH3, 0, 0, NODES, COUNTS)
    names, counts = tuple(node.name for node in NODES), np.array(COUNTS, np.uint32)
    if kind == "jump":
        return kernel("placer").Placer(kernel("jump").State(XXH3, 0, 0, 70), NODES)
    return kernel("placer").Placer(kernel("multiprobe").State(XXH3, 0, 0, 3, names, counts), NODES)


@pytest.mark.parametrize("excluded", [[], [1, 4, 65], range(3, 70)], ids=["none", "some", "most"])
@pytest.mark.parametrize("kind", ["ring", "jump", "multiprobe"])
def test_implementations(kind: str, excluded: Any) -> None:
    found = []
    for package in ("_native", "_reference"):
        skipping, placer = (
            import_module(f"ringleader.{package}.{it}") for it in ("skipping", "placer")
        )
        state = skipping.State(table_of(package, kind), frozenset(excluded), kind == "jump")
        table = placer.Placer(state, NODES)
        many = words(20 if kind == "jump" and len(excluded) > 3 else 300)
        answers = owners(package, table, many), replicas(package, table, KEYS[:20], 2)
        found.append((state.live_count, table.live_flags(), *answers))
    assert found[0] == found[1]


@pytest.mark.parametrize("package", ["_native", "_reference"])
@pytest.mark.parametrize("position", [-1, 70])
def test_a_position_outside_the_table_is_refused(package: str, position: int) -> None:
    table = table_of(package, "ring")
    with pytest.raises(ValueError, match="no position"):
        import_module(f"ringleader.{package}.skipping").State(table, frozenset([position]), False)
    with pytest.raises(IndexError, match="no position"):
        table.state.without([position])
