"""The drop-in for hashring answers and raises as hashring does."""

from typing import Any

import pytest
from support import dropins
from support.dropins import ODD_KEYS, TEXTS, VECTORS, library, outcome

from ringleader.compat.hashring import HashRing
from ringleader.errors import LimitError

RINGS: dict[str, tuple[Any, Any]] = {
    "empty": ([], None),
    "61-equal": ([f"10.0.0.{number}:11211" for number in range(61)], None),
    "weights": (("a", "b", "c", "d", "e"), {"a": 3, "b": 0.7, "c": 0, "d": -1, "absent": 9}),
    "objects": ([0, None, ("h", 1), b"raw", "узел", "n" * 70], {}),
    "equal-points": ([1, "1", "b", "b"], None),
    "dictionary": ({"a": 5, "b": 1}, None),
}


@pytest.fixture
def real() -> Any:
    return library("hashring").HashRing


def test_golden_vectors() -> None:
    weights = VECTORS["weights"]
    dropins.assert_golden("hashring", HashRing(list(weights), weights).get_node)


@pytest.mark.parametrize(("nodes", "weights"), RINGS.values(), ids=RINGS)
def test_every_answer_is_the_same(real: Any, nodes: Any, weights: Any) -> None:
    ours, theirs = HashRing(nodes, weights), real(nodes, weights)
    dropins.assert_same_interface(ours, theirs)
    for name in ("ring", "nodes", "weights", "_sorted_keys"):
        assert getattr(ours, name) == getattr(theirs, name), name
    text = type("Text", (str,), {})("user:1")
    keys = [text, b"k", *(f"{node}-0" for node in nodes), *TEXTS, *ODD_KEYS]
    for name in ("get_node", "get_node_pos", "gen_key"):
        own, other = getattr(ours, name), getattr(theirs, name)
        assert [outcome(own, key) for key in keys] == [outcome(other, key) for key in keys], name
    for key, distinct in zip(keys, (True, True, False, True), strict=False):
        wanted = outcome(theirs.iterate_nodes, key, distinct)
        assert outcome(ours.iterate_nodes, key, distinct) == wanted


def test_bad_arguments_raise_the_same(real: Any) -> None:
    cases = [(None,), ([[]],), (["\ud800"],), (["a"], {"a": 0}), (["a"], {"a": "1"}), (["a"], [1])]
    for arguments in cases:
        wanted = outcome(real, *arguments)
        assert issubclass(wanted, Exception)
        assert outcome(HashRing, *arguments) is wanted, arguments
    with pytest.raises(LimitError, match="use smaller weights"):
        HashRing(["a", "b"], {"a": 10**9, "b": 1 - 10**9})


def test_a_subclass_may_hash_keys_in_its_own_way(real: Any) -> None:
    methods = {"gen_key": lambda self, key: key * 2**24}
    ours, theirs = (type("Numbers", (base,), methods)(list("abc")) for base in (HashRing, real))
    assert list(map(ours.get_node, range(300))) == list(map(theirs.get_node, range(300)))
    methods = {"gen_key": lambda self, key: len(key) * 2**26}
    ours, theirs = (type("Lengths", (base,), methods)(list("abc")) for base in (HashRing, real))
    assert list(map(ours.get_node, TEXTS)) == list(map(theirs.get_node, TEXTS))
    with pytest.raises(TypeError, match="overrides the private method _hash_digest"):
        type("Other", (HashRing,), {"_hash_digest": lambda self, key: key})


def test_copies_are_equal() -> None:
    ring = HashRing([1, "1", "b"], {"b": 2})
    for clone in dropins.copies(ring):
        assert (clone.ring, clone.weights) == (ring.ring, ring.weights)
        assert list(map(clone.get_node_pos, TEXTS)) == list(map(ring.get_node_pos, TEXTS))
