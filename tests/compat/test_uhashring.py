"""The drop-in for uhashring answers and raises as uhashring does."""

import gc
import os
import pickle
import subprocess
import sys
import weakref
import zlib
from functools import partial
from random import Random
from typing import Any

import pytest
from support import dropins
from support.dropins import ODD_KEYS, TEXTS, VECTORS, library, outcome

from ringleader.compat.uhashring import HashRing, monkey
from ringleader.errors import LimitError

LOOKUPS = (
    *("get_node", "get", "__getitem__", "get_node_instance", "get_node_hostname", "get_node_port"),
    *("get_node_weight", "get_node_pos", "get_server", "get_key", "hashi"),
)
VIEWS = ("nodes", "conf", "distribution", "ring", "continuum", "size", "_keys", "_nodes", "_ring")
#: With ketama, two of these servers have an equal point.
COLLIDING = ["172.31.1.0", "172.31.1.125", "172.31.1.202"]


def few_hashes(key: object) -> int:
    return zlib.crc32(str(key).encode()) % 97 - 40


def weight_by_name(nodename: object, **settings: Any) -> int:
    return len(str(nodename))


KINDS = {"default": None, "ketama": "ketama", "custom": few_hashes}
NODES: dict[str, tuple[Any, dict[str, Any]]] = {
    "empty": ([], {}),
    "one-name": ("a", {}),
    "repeated": (["a", "b", "a"], {"unknown": True}),
    "weights": ({"a": 1, "b": 3, "c": 0, "d": True, "e": -1}, {"vnodes": 11}),
    "settings": (
        {
            "a": {"hostname": "h", "port": 1, "instance": "client", "vnodes": 7, "other": 1},
            "b": {"nodename": "second", "weight": 2},
        },
        {},
    ),
    "objects": ([None, ("h", 1), b"raw", 2.5, "узел", "n" * 54, "n" * 200], {"vnodes": 12}),
    "all-points-equal": ([1, "1", "b"], {"vnodes": 5}),
    "one-point-equal": (COLLIDING, {}),
    "weight-function": (["a", "bbb"], {"weight_fn": weight_by_name, "vnodes": 9}),
    "three-words": (["a", "b"], {"replicas": 3}),
    "no-words": (["a"], {"replicas": 0, "vnodes": 2}),
    "no-vnodes": (["a"], {"vnodes": 0}),
}
kinds = pytest.mark.parametrize("hash_fn", KINDS.values(), ids=KINDS)


@pytest.fixture
def real() -> Any:
    return library("uhashring").HashRing


def assert_same(ours: Any, theirs: Any, keys: list[Any]) -> None:
    for name in VIEWS:
        assert getattr(ours, name) == getattr(theirs, name), name
    assert ours.get_points() == theirs.get_points()
    assert ours.get_instances() == theirs.get_instances()
    assert list(ours.get_nodes()) == list(theirs.get_nodes())
    for name in LOOKUPS:
        own, other = getattr(ours, name), getattr(theirs, name)
        assert [outcome(own, key) for key in keys] == [outcome(other, key) for key in keys], name


@pytest.mark.parametrize(("name", "hash_fn"), [("uhashring", None), ("uhashring-ketama", "ketama")])
def test_golden_vectors(name: str, hash_fn: str | None) -> None:
    dropins.assert_golden(name, HashRing(VECTORS["weights"], hash_fn=hash_fn).get_node)


@pytest.mark.parametrize("hash_fn", [None, "ketama"])
def test_the_interface_is_complete(real: Any, hash_fn: str | None) -> None:
    dropins.assert_same_interface(HashRing(hash_fn=hash_fn), real(hash_fn=hash_fn))


@kinds
@pytest.mark.parametrize(("nodes", "options"), NODES.values(), ids=NODES)
def test_every_answer_is_the_same(
    real: Any, hash_fn: Any, nodes: Any, options: Any, capsys: pytest.CaptureFixture[str]
) -> None:
    ours, theirs = (make(nodes, hash_fn=hash_fn, **options) for make in (HashRing, real))
    on_points = [f"{node}-{number}" for node in theirs.nodes for number in (0, 1)]
    assert_same(ours, theirs, [*TEXTS[170:], *ODD_KEYS, *on_points])
    for key in ("k", "\ud800", *on_points[:1]):
        for unique in (True, False):
            for size in (None, 0, 2, 10_000):
                wanted = outcome(theirs.range, key, size, unique)
                assert outcome(ours.range, key, size, unique) == wanted
            wanted = outcome(theirs.iterate_nodes, key, unique)
            assert outcome(ours.iterate_nodes, key, unique) == wanted
    theirs.print_continuum()
    printed = capsys.readouterr().out
    ours.print_continuum()
    assert capsys.readouterr().out == printed


@pytest.mark.parametrize("hash_fn", [None, "ketama"])
def test_61_equal_servers_have_160_points_each(real: Any, hash_fn: str | None) -> None:
    servers = [f"10.0.0.{number}:11211" for number in range(61)]
    ours, theirs = HashRing(servers, hash_fn=hash_fn), real(servers, hash_fn=hash_fn)
    assert set(ours.distribution.values()) == {160}
    assert ours.get_points() == theirs.get_points()
    assert list(map(ours.get_node, range(3000))) == list(map(theirs.get_node, range(3000)))


@pytest.mark.parametrize("order", [COLLIDING, COLLIDING[::-1]])
def test_an_equal_ketama_point_keeps_two_positions(real: Any, order: list[str]) -> None:
    ring = HashRing(order, hash_fn="ketama")
    assert (ring.size, len(ring.get_points())) == (479, 480)
    assert ring.get_points() == real(order, hash_fn="ketama").get_points()


@kinds
@pytest.mark.parametrize("seed", range(3))
def test_sequences_of_changes(real: Any, hash_fn: Any, seed: int) -> None:
    random = Random(seed)
    options = {"hash_fn": hash_fn, "vnodes": 6, "weight_fn": weight_by_name if seed == 2 else None}
    ours, theirs = HashRing(**options), real(**options)
    settings = [1, 2, {}, {"vnodes": 3}, {"weight": 2, "port": 9}, {"nodename": "x"}, {"port": 1}]
    for _ in range(60):
        name, given = random.choice([1, "1", "a", "bb", "c"]), random.choice(settings)
        call, *arguments = random.choice(
            [
                *(("add_node", name), ("add_node", name, given), ("__setitem__", name, given)),
                *(("remove_node", name), ("__delitem__", name), ("regenerate",)),
            ]
        )
        if call == "regenerate" and name in theirs.nodes:
            ours.nodes[name]["weight"] = theirs.nodes[name]["weight"] = 3
        wanted = outcome(getattr(theirs, call), *arguments)
        assert outcome(getattr(ours, call), *arguments) == wanted
        assert_same(ours, theirs, TEXTS[:3])


@kinds
def test_bad_arguments_raise_the_same(real: Any, hash_fn: Any) -> None:
    wrong = [None, ("a",), {"a"}, [[]], ["\ud800"], {"a": "1"}, {"a": 1.5}, {"a": {"weight": 1.5}}]
    cases = [(nodes, {}) for nodes in (*wrong, {"a": {"vnodes": None}})]
    cases += [(["a"], {name: "md5"}) for name in ("hash_fn", "weight_fn", "vnodes")]
    if hash_fn == "ketama":
        cases += [({"a": 0}, {}), (["a"], {"replicas": 5}), (["a"], {"replicas": 1.0})]
    for nodes, options in cases:
        wanted = outcome(real, nodes, **{"hash_fn": hash_fn, **options})
        assert issubclass(wanted, Exception)
        assert outcome(HashRing, nodes, **{"hash_fn": hash_fn, **options}) is wanted, nodes


@kinds
def test_a_failed_change_changes_nothing(hash_fn: Any) -> None:
    ring = HashRing(["a", "b"], hash_fn=hash_fn, vnodes=4)
    before = pickle.dumps(ring)
    assert outcome(ring.add_node, "a", {"weight": 1.5}) is TypeError
    assert outcome(ring.add_node, "c", "heavy") is ValueError
    assert outcome(ring.add_node, [], "heavy") is TypeError
    assert outcome(ring.add_node, "c", {"vnodes": 10**30}) is LimitError
    assert outcome(ring.remove_node, "c") is KeyError
    assert pickle.dumps(ring) == before


def test_a_node_without_points_can_be_removed() -> None:
    ring = HashRing({"a": 1, "b": 0})
    ring.remove_node("b")
    assert list(ring.get_nodes()) == ["a"]


@kinds
def test_copies_are_equal_and_independent(hash_fn: Any) -> None:
    ring = HashRing([1, "1", "b", *COLLIDING], hash_fn=hash_fn)
    ring.remove_node("1")  # Except with ketama, the points of 1 are gone too.
    for clone in dropins.copies(ring):
        assert_same(clone, ring, TEXTS[:5])
        clone.remove_node("b")
        assert "b" in ring.nodes


def test_the_reference_kernel_loads_a_pickle() -> None:
    ring = HashRing(["a", "b", "c"], vnodes=5)
    code = "import pickle, sys; print(*map(pickle.load(sys.stdin.buffer).get_node, range(50)))"
    said = subprocess.check_output(
        [sys.executable, "-c", code],
        input=pickle.dumps(ring),
        env=os.environ | {"RINGLEADER_PURE": "1"},
    )
    assert said.decode().split() == list(map(ring.get_node, range(50)))


@kinds
def test_readers_see_whole_rings_and_no_change_is_lost(hash_fn: Any) -> None:
    ring = HashRing({"stays": {"instance": "stays"}}, hash_fn=hash_fn, vnodes=8)

    def come_and_go(name: str) -> None:
        ring.add_node(name, {"instance": name})
        ring.remove_node(name)

    def read() -> None:
        for key in TEXTS[:10]:
            answers = {ring.get_node(key), ring[key], *ring.iterate_nodes(key), *ring.get_nodes()}
            assert answers <= {"stays", "x", "y"}

    dropins.read_during_changes(read, partial(come_and_go, "x"), partial(come_and_go, "y"))
    assert list(ring.get_nodes()) == ["stays"]


def test_subclasses() -> None:
    class Tagged(HashRing):
        def get_node(self, key: Any) -> Any:
            return super().get_node(key=key.partition("/")[0])

    assert {Tagged(list("abcdef")).get_node(f"user/{number}") for number in range(9)} == {
        HashRing(list("abcdef")).get_node("user")
    }
    with pytest.raises(TypeError, match="overrides the private method _get_pos"):
        type("Shifted", (HashRing,), {"_get_pos": lambda self, key: 0})


def test_a_ring_that_its_nodes_refer_to_is_collected() -> None:
    node = type("Server", (), {})()
    node.ring = HashRing([node])
    watched = weakref.ref(node.ring)
    del node
    gc.collect()
    assert watched() is None


def test_the_patch_for_python_memcached_chooses_the_same_servers() -> None:
    memcache = library("memcache")

    def choices(patch: Any, down: str) -> list[Any]:
        with pytest.MonkeyPatch.context() as patches:
            patches.setattr(memcache, "Client", type("Client", (memcache.Client,), {}))
            # No socket is opened.
            patches.setattr(memcache._Host, "connect", lambda host: not host.ip.endswith(down))
            patch()
            client = memcache.Client(["a.test:1", ("b.test:1", 3), "c.test:1", "c.test:2"])
            keys = [*(text.encode() for text in TEXTS[:60]), (5, b"hashed")]
            return [(host and host.address, key) for host, key in map(client._get_server, keys)]

    for down, servers in (("nothing", 3), ("b.test", 2), ("test", 1)):
        chosen = choices(monkey.patch_memcache, down)
        assert chosen == choices(library("uhashring.monkey").patch_memcache, down)
        assert len({address for address, _ in chosen[:-1]}) == servers
