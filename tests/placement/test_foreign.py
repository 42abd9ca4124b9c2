"""What other systems give us: integer keys, tokens, replies, and kinds of ketama."""

import json
import pickle
import sys
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pytest

from ringleader import Node, Replicas, errors, placement
from ringleader.placement import KetamaRing, RedisSlots, TokenRing

VECTORS = Path(__file__).parent.parent / "vectors"
sys.path.insert(0, str(VECTORS))
import make_ketama  # noqa: E402

NAMES = list("abcde")
INTS = [0, -1, 2**63 - 1, -(2**63), *range(5, 40)]
TEXTS = [str(key) for key in INTS]
KETAMA = partial(KetamaRing, flavor="libketama")
PYMEMCACHE = partial(placement.Rendezvous, flavor="pymemcache")
formats = pytest.mark.parametrize(
    "make", [KETAMA, placement.NginxRing, placement.EnvoyRing, RedisSlots, PYMEMCACHE]
)
WAYS = [
    lambda ring, keys: [ring[key] for key in keys],
    lambda ring, keys: [ring.get_node(key) for key in keys],
    lambda ring, keys: [ring.get_nodes(key, 2) for key in keys],
    lambda ring, keys: [ring.get_nodes(key, Replicas(2)) for key in keys],
    lambda ring, keys: [ring.handoffs(key, 2) for key in keys],
    lambda ring, keys: ring.lookup(["x", *keys]).tolist(),
    lambda ring, keys: ring.lookup(iter(keys)).tolist(),
    lambda ring, keys: ring.lookup(np.array(keys)).tolist(),
    lambda ring, keys: ring.lookup_replicas(pa.array(keys), 2).tolist(),
    lambda ring, keys: ring.lookup_replicas(keys, Replicas(2)).tolist(),
    lambda ring, keys: ring.lookup_names([None, *keys], nulls="keep").tolist(),
    lambda ring, keys: ring.lookup_replicas(pa.array([None, *keys]), 2, nulls="skip").tolist(),
    lambda ring, keys: ring.assign_bounded(keys, 1.01).tolist(),
    lambda ring, keys: placement.moved(ring, ring, keys).before.tolist(),
    lambda ring, keys: list(map(placement.BoundedLoads(ring).acquire, keys)),
    lambda ring, keys: list(map(placement.BoundedKeys(ring).acquire, keys)),
]


@formats
def test_ints_as_text_or_bytes(make: Any) -> None:
    text, raw = make(NAMES, int_keys="text"), make(NAMES, int_keys="bytes")
    packed = [key.to_bytes(8, "little", signed=True) for key in INTS]
    if make is PYMEMCACHE:
        raw.other_keys = "bytes"
    assert raw.lookup(INTS).tolist() == raw.lookup(packed).tolist()
    for way in WAYS:
        unchosen = make(NAMES)
        assert way(text, INTS) == way(unchosen, TEXTS) != way(raw, INTS)
        with pytest.raises(errors.KeyTypeError, match='int_keys="text"'):
            way(unchosen, INTS)


@formats
def test_a_saved_locator_without_a_choice_takes_one(make: Any) -> None:
    loaded = pickle.loads(pickle.dumps(make(NAMES)))
    before = loaded.copy()
    loaded.int_keys = "bytes"
    assert (loaded, before.int_keys) == (make(NAMES, int_keys="bytes"), None)
    assert loaded.lookup(INTS).tolist() == make(NAMES, int_keys="bytes").lookup(INTS).tolist()
    for locator in loaded, placement.HashRing(NAMES):
        with pytest.raises(errors.SettingError, match="keys would move"):
            locator.int_keys = "text"


@formats
def test_the_choice_is_kept(make: Any) -> None:
    for choice, start in (None, b"\1\0"), ("bytes", b"\2\0\0"), ("text", b"\2\0\1"):
        ring = make(NAMES, int_keys=choice)
        assert ring.to_bytes()[16:].startswith(start)
        for clone in ring.copy(), pickle.loads(pickle.dumps(ring)):
            assert (clone, clone.int_keys) == (ring, choice)
    assert ring != make(NAMES)
    with pytest.raises(errors.SettingError, match="int_keys='decimal'"):
        make(NAMES, int_keys="decimal")


def test_slots_of_ints() -> None:
    table = RedisSlots(NAMES, int_keys="text").copy()
    assert table.slot(123456789) == RedisSlots.slot(123456789, int_keys="text") == 12739
    assert table.slots(INTS).tolist() == RedisSlots.slots(TEXTS).tolist()
    with pytest.raises(errors.SpaceError, match="int_keys"):
        table.diff(RedisSlots(NAMES))


@pytest.mark.ci
@pytest.mark.daily("_native")
@pytest.mark.parametrize("implementation", ["_native", "_reference"])
def test_columns_as_text(implementation: str) -> None:
    column = import_module(f"ringleader.{implementation}.keys").Column
    for dtype in "i1", "u1", "i4", "i8", "u8":
        cells = np.array([1, np.iinfo(dtype).min, np.iinfo(dtype).max, 0] * 300, dtype)
        arrow = pa.array(cells)
        for keys in cells, list(cells), cells.astype(object), arrow, arrow.dictionary_encode():
            assert column(keys).ints_as_text(1, 1100).tolist() == [b"%d" % n for n in cells[1:1100]]
    assert column(["a", 1]).ints_as_text(0, 1) is None
    numbers = [0, -1, -(2**63), 2**63 - 1, np.int64(-7), np.int64(2**63 - 1)]
    for last in (5, 2**63, np.uint64(2**64 - 1), np.int32(-3), "a"):
        keys = [*numbers, last]
        assert column(keys).ints_as_text(1, 7).tolist() == [str(it).encode() for it in keys[1:]]
    for keys in [1, 2, True], [1, 2, 1.0], pa.array([1, 2, None]):
        with pytest.raises(errors.KeyTypeError, match="position 2"):
            column(keys).ints_as_text(1, 3).tolist()


@pytest.mark.ci
@pytest.mark.parametrize("vector", json.loads((VECTORS / "ketama.json").read_text("utf-8")))
def test_ketama_as_the_real_programs(vector: dict[str, Any]) -> None:
    ring = pickle.loads(pickle.dumps(KetamaRing(vector["servers"], **vector["settings"])))
    keys = (make_ketama.keys(1, make_ketama.COUNT) + make_ketama.TAGGED)[: vector["count"]]
    owners = [ring.servers.index(ring.names[at]) for at in ring.lookup(keys)]
    assert make_ketama.answers(vector["servers"], owners, 1).items() <= vector.items()
    assert [ring.servers.index(ring[key]) for key in keys[:100]] == vector["sample"]


@pytest.mark.parametrize(("kind", "seed"), [(8, 0), (9, 0), (9, 0x7D7B), (9, 0x2424)])
def test_implementations_of_their_hashes(kind: int, seed: int) -> None:
    for keys in make_ketama.keys(2, 99) + make_ketama.TAGGED, np.array(INTS):
        found = np.empty((2, len(keys)), np.uint64)
        for implementation, out in zip(["_native", "_reference"], found, strict=True):
            column = import_module(f"ringleader.{implementation}.keys").Column(keys)
            hashing = import_module(f"ringleader.{implementation}.hashing")
            hashing.hash_column(column, kind, seed, 0, out, 0, len(keys))
        assert found[0].tolist() == found[1].tolist()


def test_tokens_as_text() -> None:
    ring = TokenRing(tokens={"a": ["-5"], "b": [" 7\n"]})
    assert ring == TokenRing(tokens={"a": [-5], "b": [7]})
    assert ring.lookup_tokens([-(2**63), "-5", -4, 7, 8]).ravel().tolist() == [0, 0, 1, 1, 0]
    for wrong in ["1e3"], ["1_0"], ["9" * 5000], [None], "5", 5, np.ones(1), np.array([2**63]):
        with pytest.raises((errors.TokenError, errors.TokenTypeError)):
            ring.lookup_tokens(wrong)


@pytest.mark.parametrize("n", [1, Replicas(3, "node"), Replicas(3, "zone")])
def test_replicas_by_token(n: Any) -> None:
    ring = TokenRing(Node(name, zone="xy"[name < "c"]) for name in NAMES)
    for name in "ab":
        rows = ring.lookup_tokens(ring.token_column(TEXTS), n)
        assert rows.tolist() == ring.lookup_replicas(TEXTS, n).tolist()
        assert ring.get_nodes_by_token(str(ring.token("k")), n) == ring.get_nodes("k", n)
        ring.remove_node(name)


@pytest.mark.parametrize("host", [b"?", "", None])
def test_masters_without_an_endpoint(host: Any) -> None:
    parts = [(0, 9, "x"), (10, 99, "y"), (100, 16383, "x")]
    master = {"role": "master", "endpoint": host, "port": 1}
    failed = master | {"ip": "gone", "health": "fail"}
    for reply in (
        [[a, b, [host, 1, who]] for a, b, who in parts],
        [[a, b, [host, 1, who * 40, [b"ip", who]]] for a, b, who in parts],
        [{"slots": [a, b], "nodes": [failed, master | {"ip": who}]} for a, b, who in parts],
        [{"slots": [a, b], "nodes": [master | {"id": who}]} for a, b, who in parts],
        "\n".join(f"{who} :1@2 master - 0 0 1 connected {a}-{b}" for a, b, who in parts),
    ):
        ranges = RedisSlots.from_cluster(reply).slot_ranges()
        assert ranges == {"x:1": [(0, 9), (100, 16383)], "y:1": [(10, 99)]}
    with pytest.raises(errors.SlotTypeError, match="pass the reply to CLUSTER SHARDS"):
        RedisSlots.from_cluster({(a, b): {"primary": (host, 1)} for a, b, _ in parts})


OTHER_KEYS = {
    "bytes": [f"user:{number}".encode() for number in range(20)],
    "accents": [f"é{number}ключ" for number in range(20)],
}


@pytest.mark.parametrize("keys", OTHER_KEYS.values(), ids=OTHER_KEYS)
def test_other_keys_as_pymemcache_or_as_bytes(keys: list[Any]) -> None:
    theirs = import_module("pymemcache.client.rendezvous").RendezvousHash(list(NAMES))
    text, raw = PYMEMCACHE(NAMES, other_keys="text"), PYMEMCACHE(NAMES, other_keys="bytes")
    assert [text[key] for key in keys] == list(map(theirs.get_node, keys))
    converted = [
        repr(key).encode() if isinstance(key, bytes) else bytes(ord(it) & 255 for it in key)
        for key in keys
    ]
    of_snapshots = [
        lambda ring, keys: list(map(ring.snapshot().copy().get_node, keys)),
        lambda ring, keys: [ring.snapshot().get_nodes(key, 2) for key in keys],
        lambda ring, keys: ring.snapshot().lookup_names(keys).tolist(),
        lambda ring, keys: [ring.get_node(key, exclude=["a"]) for key in keys],
    ]
    for way in [*WAYS, *of_snapshots]:
        if way is not WAYS[12]:  # bounded loads rank the keys by their own bytes
            assert way(text, keys) == way(raw, converted) != way(raw, keys)
        assert way(PYMEMCACHE(NAMES), TEXTS) == way(raw, TEXTS)
        with pytest.raises(errors.KeyTypeError, match='other_keys="text"'):
            way(PYMEMCACHE(NAMES), keys)


@pytest.mark.parametrize("size", [1, 7, 8, 9, 16, 21])
def test_one_accent_is_found_anywhere_in_any_column(size: int) -> None:
    ring, text = PYMEMCACHE(NAMES), PYMEMCACHE(NAMES, other_keys="text")
    plain = ["a" * size, ""] * 1000
    for column in (list, np.array, pa.array, lambda keys: pa.array(keys).dictionary_encode()):
        assert ring.lookup(column(plain)).tolist() == text.lookup(plain).tolist()
        for at in {0, size // 2, size - 1}:
            keys = [*plain, "a" * at + "é" + "a" * (size - 1 - at)]
            assert text.names[text.lookup(column(keys))[-1]] == text[keys[-1]]
            with pytest.raises(errors.KeyTypeError, match="other_keys"):
                ring.lookup(column(keys))


def test_only_the_keys_of_a_dictionary_need_other_keys() -> None:
    ring = PYMEMCACHE(NAMES)
    for unused in ("é", None):
        keys = pa.DictionaryArray.from_arrays([1] * 2000, [unused, "a"])
        assert {ring.names[position] for position in ring.lookup(keys)} == {ring["a"]}
    with pytest.raises(errors.KeyTypeError, match="position 1 is null"):
        ring.lookup(pa.array(["a", None, "é"]))


def test_other_keys_is_saved_and_assigned_once() -> None:
    ring = pickle.loads(pickle.dumps(PYMEMCACHE(NAMES)))
    ring.other_keys = "text"
    assert ring.to_bytes()[16:20] == b"\3\0\0\1"
    ring.int_keys = "bytes"
    loaded = pickle.loads(pickle.dumps(ring))
    assert loaded == ring.copy() == PYMEMCACHE(NAMES, int_keys="bytes", other_keys="text")
    assert loaded != PYMEMCACHE(NAMES, int_keys="bytes")
    for locator in loaded, placement.Rendezvous(NAMES):
        with pytest.raises(errors.SettingError, match="keys would move"):
            locator.other_keys = "bytes"
