"""Users' subclasses of the adapters, and adapters that are sent to other processes."""

import base64
import copy
import json
import pickle
import subprocess
import sys
import zlib
from pathlib import Path
from typing import Any

import pytest
from support.dropins import library

from ringleader.compat import hashring, kafka, pymemcache, tooz, uhashring

NODES = ["a", "b", "c", "d"]
KEYS = [f"key:{number}" for number in range(200)]
#: Each adapter, with the module and the name of the class that it replaces.
ADAPTERS: dict[str, tuple[Any, str, str]] = {
    "uhashring": (uhashring.HashRing, "uhashring", "HashRing"),
    "hashring": (hashring.HashRing, "hashring", "HashRing"),
    "tooz": (tooz.HashRing, "tooz.hashring", "HashRing"),
    "pymemcache": (pymemcache.Hasher, "pymemcache.client.rendezvous", "RendezvousHash"),
}
#: The private names of the original classes that the adapters have too.
SHARED = {
    "uhashring": {"_default_vnodes", "_weight_fn", "_keys", "_nodes", "_ring"},
    "hashring": {"_sorted_keys"},
    "tooz": {"_partition_number", "_hash_function"},
    "pymemcache": set(),
}
adapters = pytest.mark.parametrize("name", ADAPTERS)


def owners(ring: Any) -> list[Any]:
    if hasattr(ring, "get_node"):
        return [ring.get_node(key) for key in KEYS]
    return [min(ring.get_nodes(key.encode())) for key in KEYS]


def original(name: str) -> Any:
    return getattr(library(ADAPTERS[name][1]), ADAPTERS[name][2])


def private_names(thing: object) -> set[str]:
    names = {name for name in dir(thing) if name.startswith("_") and not name.endswith("__")}
    return {name for name in names if not name.startswith("_ringleader_")}


@adapters
def test_an_adapter_has_only_the_private_names_of_its_original(name: str) -> None:
    ring = ADAPTERS[name][0](list(NODES))
    owners(ring)
    assert private_names(ring) == SHARED[name]
    assert not private_names(kafka.Partitioner())
    if name != "tooz":  # it is not installed for `make test`
        assert SHARED[name] <= private_names(original(name)(list(NODES)))


@adapters
def test_a_subclass_may_use_common_names(name: str) -> None:
    taken = ("_state", "_build", "_table", "_settings", "_changing", "_hash", "_distribution")

    def start(self: Any, nodes: list[str]) -> None:
        ADAPTERS[name][0].__init__(self, nodes)
        for each in taken:
            setattr(self, each, "the user's")

    ring = type("HashRing", (ADAPTERS[name][0],), {"__init__": start})(list(NODES))
    plain = ADAPTERS[name][0](list(NODES))
    if name != "hashring":
        ring.add_node("e")
        plain.add_node("e")
    for each in (ring, copy.copy(ring), copy.deepcopy(ring)):
        assert owners(each) == owners(plain)
        assert {getattr(each, attribute) for attribute in taken} == {"the user's"}


@adapters
def test_a_subclass_may_copy_its_own_dict_and_have_slots(name: str) -> None:
    own_state = {
        "__getstate__": lambda self: dict(vars(self)),
        "__setstate__": lambda self, state: vars(self).update(state),
    }
    for members in (own_state, {"__slots__": ("label",)}):
        ring = type("Ring", (ADAPTERS[name][0],), members)(list(NODES))
        ring.label = "mine"
        expected, clone = owners(ring), copy.deepcopy(ring)
        assert (owners(clone), clone.label) == (expected, "mine")


@pytest.mark.parametrize("name", ["uhashring", "hashring", "tooz"])
@pytest.mark.parametrize("members", [{}, {"__slots__": ("label",)}])
def test_a_subclass_may_edit_the_state_that_is_pickled(name: str, members: dict[str, Any]) -> None:
    def without_client(self: Any) -> dict[str, Any]:
        state = ADAPTERS[name][0].__getstate__(self)
        del state["client"]
        return state

    ring = type("Ring", (ADAPTERS[name][0],), {**members, "__getstate__": without_client})(NODES)
    ring.client, ring.label = "connection", "mine"
    clone = copy.deepcopy(ring)
    assert (ring.client, hasattr(clone, "client"), clone.label) == ("connection", False, "mine")


def test_a_partitioner_whose_new_takes_arguments_is_copied() -> None:
    class Own(kafka.Partitioner):
        def __new__(cls, label: str) -> Any:
            return super().__new__(cls)

        def __init__(self, label: str) -> None:
            self.label = label

        def __getnewargs__(self) -> tuple[str]:
            return (self.label,)

    assert copy.copy(Own("mine")).label == "mine"


@pytest.mark.parametrize(
    "members", [{}, {"__init__": lambda self, it: vars(self).update(nodes=it)}]
)
def test_a_hasher_with_a_method_of_its_own(members: dict[str, Any]) -> None:
    members = {**members, "hash_function": lambda self, text: zlib.crc32(text.encode())}
    bases = pymemcache.Hasher, original("pymemcache")
    ours, theirs = (type("Own", (base,), members)(list(NODES)) for base in bases)
    assert owners(ours) == owners(theirs)


def test_the_second_object_of_uhashring() -> None:
    ours, theirs = (
        kind(list(NODES)).runtime for kind in (uhashring.HashRing, original("uhashring"))
    )
    for name in ("_distribution", "_keys", "_nodes", "_ring"):
        assert getattr(ours, name) == getattr(theirs, name)


def test_a_hasher_with_a_function_of_its_own() -> None:
    def answers(base: Any) -> list[Any]:
        given = base(list(NODES), 7, lambda text, seed: zlib.crc32(text.encode(), seed) % 5 - 2)
        wrapped = base(list(NODES), 7)
        usual = wrapped.hash_function
        wrapped.hash_function = lambda text: usual(text.upper() + "é日")
        return owners(given) + owners(wrapped)

    assert answers(pymemcache.Hasher) == answers(original("pymemcache"))


@adapters
def test_pickles_of_the_last_release_open(name: str) -> None:
    path = Path(__file__).parent.parent / "vectors" / "adapter-pickles.json"
    then = json.loads(path.read_text("utf-8"))[name]
    ring = pickle.loads(base64.b64decode(then["pickle"]))
    assert "".join(owners(ring)) == then["owners"]
    if name != "hashring":
        ring.remove_node("a")
        assert "a" not in owners(ring)


@pytest.mark.ci
@pytest.mark.parametrize("protocol", [0, pickle.HIGHEST_PROTOCOL])
def test_adapters_work_in_a_new_process(protocol: int) -> None:
    rings = [ADAPTERS[name][0](list(NODES)) for name in ("uhashring", "hashring", "pymemcache")]
    expected = [ring.get_node("k") for ring in rings]
    sent = (kafka.Partitioner(), kafka.partitioner, tooz.HashRing(["z"]), rings)
    code = """
import pickle, sys
instance, function, tooz, rings = pickle.load(sys.stdin.buffer)
from kafka.partitioner import Partitioner
assert isinstance(instance, Partitioner) and function(b"k", [3], []) == 3 and tooz[b"k"] == {"z"}
print(*(ring.get_node("k") for ring in rings))
"""
    said = subprocess.check_output([sys.executable, "-c", code], input=pickle.dumps(sent, protocol))
    assert said.decode().split() == expected
