"""What a table keeps about its nodes never outlives a change, and no caller can alter it."""

import numpy as np
import pytest

from ringleader import HashRing, Node, limits
from ringleader.placement import JumpHash, Maglev
from ringleader.placement.bounded import capacities

KEYS = [f"user:{number}" for number in range(40)]


def listed(names):
    return names.to_pylist() if hasattr(names, "to_pylist") else list(names)


@pytest.mark.parametrize("library", ["numpy", "arrow", "polars", "pandas"])
def test_names_follow_the_ring(library):
    pytest.importorskip("pyarrow" if library == "arrow" else library)
    ring = HashRing(["b", "c"], vnodes=4)
    for change in lambda: None, lambda: ring.add_node("a"), lambda: ring.remove_node("c"):
        change()
        wanted = [ring[key] for key in KEYS]
        for locator in ring, ring.snapshot():
            names = locator.lookup_names([*KEYS, None], to=library, nulls="keep")
            assert listed(names)[:-1] == wanted
            assert not isinstance(listed(names)[-1], str)
            if library != "arrow":
                names[0] = "b" if wanted[0] != "b" else ring.names[0]
            assert listed(locator.lookup_names(KEYS, to=library, threads=2)) == wanted


@pytest.mark.parametrize("make", [HashRing, lambda nodes: Maglev(nodes, table_size=101)])
def test_capacities_follow_the_weights_and_the_bound(make):
    locator = make(["a", "b", "c"])
    for weight, c in (1, 1.01), (1, 1.5), (6, 1.01):
        locator.set_weight("a", weight)
        loads = np.bincount(locator.assign_bounded(KEYS, c), minlength=3)
        assert (loads <= capacities(locator.nodes, len(KEYS), c)).all()
        assert loads.tolist() == np.bincount(make(locator.nodes).assign_bounded(KEYS, c)).tolist()


def test_the_nearest_replicas_follow_the_nodes_and_few_readers_are_kept():
    jump, rows = JumpHash([Node("a", dc="eu"), Node("b", dc="us")]), np.array([[0, 1]], np.uint32)
    assert jump.local_first(rows, "us").tolist() == [[1, 0]]
    jump.update_node("a", dc="us")
    for number in range(3 * limits.DERIVED_CACHED_MAX):
        assert jump.local_first(rows, "us", str(number)).tolist() == [[0, 1]]
    assert len(jump.table.derived) <= limits.DERIVED_CACHED_MAX
