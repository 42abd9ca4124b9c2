"""Values as programs hold them, and errors that say what is true."""

import json
from dataclasses import asdict
from decimal import Decimal
from functools import partial
from typing import Any

import pytest

from ringleader import HashRing, Node, Replicas, errors, placement
from ringleader.placement import BoundedKeys, BoundedLoads


def test_asdict() -> None:
    for node in Node("a"), Node("a", tags={"disk": "ssd"}):
        assert Node(**json.loads(json.dumps(asdict(node)))) == node
        assert type(asdict(node)["tags"]) is dict
        with pytest.raises(TypeError, match="read-only"):
            node.tags.update(a="b")
    assert asdict(Replicas({"eu": 2}))["by_dc"] == {"eu": 2}


def test_decimals() -> None:
    assert HashRing({"a": Decimal("1.5")}) == HashRing({"a": 1.5})
    assert BoundedLoads(HashRing(["a"]), Decimal("1.1")).c * 10 == 11
    assert placement.Partitions(2, overload=Decimal("0.1")).overload == 0.1
    for text in "sNaN", "-1", "1e999":
        with pytest.raises(errors.WeightError):
            Node("a", Decimal(text))


def test_sizes_as_floats() -> None:
    plan = HashRing(["a"]).diff(HashRing(["a", "b"])).plan
    wanted = plan(bytes_per_share=10**13, max_bytes_per_transfer=10**12).to_json()
    for size in 1e13, Decimal("1e13"), {"a": 1e13}:
        assert plan(bytes_per_share=size, max_bytes_per_transfer=1e12).to_json() == wanted
    for size in float("nan"), float("inf"), -0.1:
        with pytest.raises(errors.SettingError):
            plan(bytes_per_share=size)


def test_release_knows_the_present_nodes() -> None:
    ring = HashRing(["a"])
    loads = BoundedLoads(ring)
    with pytest.raises(errors.MisuseError, match="holds nothing"):
        loads.release("a")
    loads.release(loads.acquire("key"))
    with pytest.raises(errors.NodeNotFound):
        loads.release("b")
    ring.add_node("b")
    with pytest.raises(errors.MisuseError, match="holds nothing"):
        loads.release("b")


@pytest.mark.parametrize(
    "make", [partial(placement.KetamaRing, flavor="libketama"), placement.RedisSlots]
)
@pytest.mark.parametrize("n", [2, Replicas(2), Replicas({"": 2})])
def test_a_node_without_points(make: Any, n: Any) -> None:
    with pytest.raises(ValueError, match="1 more with a positive weight got no point"):
        make({"a": 1, "b": 10**6, "c": 0}).get_nodes("key", n)


@pytest.mark.parametrize("c", [1.01, 1.6])
def test_bounded_loads_with_such_a_node(c: float) -> None:
    keys = [f"{{same}}{at}" for at in range(60)]
    for ring in (
        placement.EnvoyRing(list("abc"), minimum_ring_size=2, maximum_ring_size=2),
        placement.RedisSlots(list("abc"), slots={"a": [(0, 9)], "b": [(10, 16383)]}),
    ):
        assert set(ring.assign_bounded(keys, c)) == {0, 1}
        for bounded in BoundedLoads(ring, c), BoundedKeys(ring, c):
            assert set(map(bounded.acquire, keys)) == {"a", "b"}
            assert max(bounded.loads().values()) <= 32
