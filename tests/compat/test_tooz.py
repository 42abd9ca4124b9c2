"""The drop-in for tooz answers and raises as tooz does.

tooz has many dependencies, so `make test` does not install it. `.ci/engines` runs the comparisons.
"""

import pickle
import sys
from functools import partial
from random import Random
from typing import Any

import pytest
from support import dropins
from support.dropins import ODD_KEYS, TEXTS, VECTORS, library, outcome

from ringleader.compat.tooz import HashRing, UnknownNode
from ringleader.errors import LimitError

KEYS = [text.encode() for text in TEXTS]
RINGS: dict[str, tuple[Any, ...]] = {
    "empty": ([],),
    "61-equal": ([f"conductor-{number}" for number in range(61)],),
    "bytes-and-alphabets": (["a", b"b", "узел", "n" * 70], 5),
    "shared-points": (["1", "11", "111", "2"], 8),
    "sha256": (["a", "b", "c"], 16, "sha256"),
    "sha1": (["a", "b", "c"], 16, "sha1"),
    "no-points": (["a"], 0),
}


@pytest.fixture
def real() -> Any:
    return library("tooz.hashring").HashRing


def assert_same(ours: Any, theirs: Any, keys: list[Any]) -> None:
    assert (ours.nodes, len(ours)) == (theirs.nodes, len(theirs))
    own, other = ours.__getitem__, theirs.__getitem__
    assert [outcome(own, key) for key in keys] == [outcome(other, key) for key in keys]
    some = list(theirs.nodes)[:1]
    for ignored in (None, [], some, ["absent"], list(theirs.nodes)):
        for replicas in (-1, 0, 1, 2, 100, None):
            for key in keys[:2]:
                wanted = outcome(theirs.get_nodes, key, ignored, replicas)
                assert outcome(ours.get_nodes, key, ignored, replicas) == wanted


def test_golden_vectors() -> None:
    ring = HashRing([])
    for name, weight in VECTORS["weights"].items():
        ring.add_node(name, weight)
    dropins.assert_golden("tooz", lambda key: ring[key.encode()].pop())


@pytest.mark.parametrize("arguments", RINGS.values(), ids=RINGS)
def test_every_answer_is_the_same(real: Any, arguments: tuple[Any, ...]) -> None:
    ours, theirs = HashRing(*arguments), real(*arguments)
    dropins.assert_same_interface(ours, theirs)
    names = [node if isinstance(node, bytes) else node.encode() for node in theirs.nodes]
    on_points = [name * times for name in names for times in (2, 3)]
    assert_same(ours, theirs, [*KEYS, *on_points, *ODD_KEYS, "text", memoryview(b"k")])


@pytest.mark.parametrize("hash_function", ["md5", "sha512"])
def test_sequences_of_changes(real: Any, hash_function: str) -> None:
    """A node that is added again with a smaller weight leaves points behind, as in tooz."""
    random = Random(1)
    ours, theirs = HashRing([], 3, hash_function), real([], 3, hash_function)
    for _ in range(80):
        names, weight = random.sample(["a", "b", b"c", "d"], 2), random.randint(1, 3)
        for ring in (ours, theirs):
            if names[0] in ring.nodes and weight < 3:
                ring.remove_node(names[0])
            elif weight == 1:
                ring.add_nodes(iter(names))
            else:
                ring.add_node(names[0], weight)
        assert_same(ours, theirs, KEYS[:20])


def test_a_removed_node_takes_shared_points_along(real: Any) -> None:
    ours, theirs = HashRing([]), real([])
    for ring in (ours, theirs):
        ring.add_nodes(["1", "11", "2"])
        ring.remove_node("1")
    assert_same(ours, theirs, KEYS)


def test_bad_arguments_raise_the_same(real: Any) -> None:
    cases = [(None,), ([1],), (["\ud800"],), (["a"], 1.5), ([], 1, "md6"), (["a"], 1, "shake_128")]
    for arguments in cases:
        wanted = outcome(real, *arguments)
        assert issubclass(wanted, Exception)
        assert outcome(HashRing, *arguments) is wanted, arguments


def test_handlers_for_the_errors_of_tooz_catch_an_unknown_node(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    theirs = library("tooz.hashring").UnknownNode
    with pytest.raises(theirs) as caught:
        HashRing(["a"]).remove_node("b")
    for error in (caught.value, pickle.loads(pickle.dumps(caught.value))):
        assert isinstance(error, UnknownNode)
        assert isinstance(error, theirs)
        assert (str(error), vars(error)) == (str(theirs("b")), vars(theirs("b")))
    monkeypatch.delitem(sys.modules, "tooz.hashring")
    with pytest.raises(library("tooz").ToozError):
        HashRing(["a"]).remove_node("b")


def test_a_failed_change_changes_nothing() -> None:
    ring = HashRing(["a"])
    before = pickle.dumps(ring)
    assert outcome(ring.add_nodes, ["b", 1]) is AttributeError
    assert outcome(ring.add_node, "b", 1.5) is TypeError
    assert outcome(ring.add_node, "b", 10**30) is LimitError
    with pytest.raises(UnknownNode, match="Unknown node `b'"):
        ring.remove_node("b")
    assert pickle.dumps(ring) == before


def test_it_goes_on_where_tooz_hangs_or_breaks() -> None:
    ring = HashRing(["1", "11"])
    ring.add_node("drained", 0)
    assert ring.get_nodes(b"k", replicas=3) == {"1", "11"}
    ring.remove_node("1")
    ring.remove_node("11")
    assert (ring.nodes, len(ring)) == ({"drained": 0}, 0)


def test_copies_are_equal_and_independent() -> None:
    ring = HashRing(["1", "11", b"b"], 4)
    ring.remove_node("1")
    for clone in dropins.copies(ring):
        assert_same(clone, ring, KEYS[:30])
        clone.add_node("c")
        assert (len(clone), "c" in ring.nodes) == (len(ring) + 4, False)


def test_readers_see_whole_rings_and_no_change_is_lost() -> None:
    ring = HashRing(["a", "b"], 8)

    def come_and_go(name: str) -> None:
        ring.add_node(name)
        ring.remove_node(name)

    def read() -> None:
        for key in KEYS[:10]:
            assert len(ring[key]) == 1
            assert {"a", "b"} <= ring.get_nodes(key, replicas=4) <= {"a", "b", "x", "y"}

    dropins.read_during_changes(read, partial(come_and_go, "x"), partial(come_and_go, "y"))
    assert (ring.nodes, len(ring)) == ({"a": 1, "b": 1}, 16)
