"""`CustomRing` gives the answers of the ring that a program has written for itself."""

import bisect
import hashlib
import json
import pickle
import zlib
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from uuid import UUID

import mmh3
import numpy as np
import pyarrow as pa
import pytest
import xxhash
from hypothesis import given, settings
from hypothesis import strategies as st
from support.saved import resealed

from ringleader import HashRing, Node, Replicas, errors, kernels, open_mapped, save_mapped
from ringleader._reference import digests as reference
from ringleader.placement import (
    NO_NODE,
    BoundedKeys,
    BoundedLoads,
    CustomRing,
    Digest,
    KeyTransfer,
    Locator,
    Transfer,
    locator_from_bytes,
    moved,
    plan_phases,
)

NAMES = list("abcde")
KEYS = [f"user:{number}" + "é" * (number % 7 == 0) for number in range(40)] + ["", "x" * 300]
SEARCHES = (">=", ">", "<=")
#: Independent implementations: the bytes of each digest, the bits of its seed, and the function.
DIGESTS: dict[str, tuple[int, int, Callable[[bytes, int], bytes]]] = {
    "crc32": (4, 32, lambda data, seed: zlib.crc32(data, seed).to_bytes(4)),
    "murmur3_32": (4, 32, lambda data, seed: mmh3.hash(data, seed, False).to_bytes(4)),
    "murmur3_128": (16, 32, mmh3.hash_bytes),
    "xxh32": (4, 32, xxhash.xxh32_digest),
    "xxh64": (8, 64, xxhash.xxh64_digest),
    "xxh3": (8, 64, xxhash.xxh3_64_digest),
    "md5": (16, 0, lambda data, _: hashlib.md5(data).digest()),
    "sha1": (20, 0, lambda data, _: hashlib.sha1(data).digest()),
    "sha256": (32, 0, lambda data, _: hashlib.sha256(data).digest()),
    "blake2b": (64, 0, lambda data, _: hashlib.blake2b(data).digest()),
    "shake_128": (64, 0, lambda data, _: hashlib.shake_128(data).digest(64)),
}
MD5, SHA256 = Digest("md5", 4, "big"), Digest("sha256", 32, "big")


def function_of(digest):
    def hash(key):
        data = DIGESTS[digest.name][2](key.encode(), digest.seed)[: digest.size]
        number = int.from_bytes(data, digest.byteorder, signed=digest.signed)
        return number if digest.modulus is None else number % digest.modulus

    return hash


def adler(key):
    return zlib.adler32(key.encode()) * 2654435761 % 2**32


def walk(points, value, search):
    """The distinct nodes for a hash, as a program finds them."""
    tokens = sorted(points)
    at = (bisect.bisect_left if search == ">=" else bisect.bisect_right)(tokens, value)
    order = tokens[at:] + tokens[:at]
    return list(dict.fromkeys(map(points.get, reversed(order) if search == "<=" else order)))


def points_of(hash, nodes=NAMES, count=8):
    hash = function_of(hash) if isinstance(hash, Digest) else hash
    return {hash(f"{getattr(it, 'name', it)}:{n}"): it for it in nodes for n in range(count)}


def ring_of(hash, search=">", nodes=NAMES, **options):
    return CustomRing(points_of(hash, nodes), hash=hash, search=search, **options)


def assert_same(ring, points, hash, keys):
    walks = [walk(points, hash(key), ring.search) for key in keys]
    assert [ring[key] for key in keys] == [it[0] for it in walks]
    assert ring.lookup_names(keys).tolist() == [it[0] for it in walks]
    assert [ring.get_nodes(key, len(ring)) for key in keys] == walks
    assert np.array(ring.names)[ring.lookup_replicas(keys, len(ring))].tolist() == walks


@st.composite
def digests(draw):
    name = draw(st.sampled_from(list(DIGESTS)))
    size_max, seed_bits, _ = DIGESTS[name]
    size = draw(st.integers(1, size_max))
    powers = st.integers(1, 8 * size).map(lambda bits: 2**bits)
    return Digest(
        name,
        size,
        draw(st.sampled_from(["big", "little"])),
        modulus=draw(st.none() | powers | st.integers(2, 1000) | st.integers(2, 2**64 - 1)),
        signed=draw(st.booleans()),
        seed=draw(st.integers(0, 2**seed_bits - 1)),
    )


@pytest.mark.ci
@settings(max_examples=400)
@given(digests(), st.sampled_from(SEARCHES), st.lists(st.text(), min_size=1, max_size=8), st.data())
def test_any_digest_and_search(digest, search, keys, data):
    hash, hashes = function_of(digest), digest._hashes()
    tokens = {hash(key) for key in [*keys[::2], *NAMES]}
    if hashes.stop - hashes.start <= 2**56:  # the tokens at both ends, and above the range
        ends = [hashes.start, hashes.start + 1, *range(hashes.stop - 1, hashes.stop + 3)]
        tokens |= data.draw(st.sets(st.sampled_from([*ends, hash(keys[-1]) + 1])))
    points = {token: NAMES[at % 5] for at, token in enumerate(sorted(tokens))}
    ring = CustomRing(points, hash=digest, search=search)
    assert_same(ring, points, hash, keys + KEYS[:10])
    assert CustomRing.from_bytes(ring.to_bytes()) == ring


@pytest.mark.ci
@pytest.mark.skipif(kernels.PURE, reason="It compares the compiled kernels with plain Python.")
@settings(max_examples=300)
@given(digests(), st.booleans(), st.lists(st.binary(max_size=70), min_size=1, max_size=20))
def test_the_kernels_equal_their_references(digest, is_inverted, keys):
    column, places = kernels.keys.Column(keys), np.empty(len(keys), np.uint64)
    if digest.needs_gil:
        arguments = (*digest._for_hashlib(is_inverted), bytes)
        kernels.digests.DigestPlaces(*arguments).fill(tuple(keys), places)
        expected = [reference.DigestPlaces(*arguments)._place(key, -1) for key in keys]
    else:
        hasher = digest._hasher(is_inverted)
        kernels.hashing.hash_column(column, *hasher, places, 0, len(keys))
        expected = list(map(reference.hash_function(*hasher), keys))
    assert places.tolist() == expected


NUMBERS = st.integers(-5, 5) | st.integers(2**70, 2**70 + 5) | st.floats(allow_nan=False)
NUMBERS |= st.integers(-(2**1030), 2**1030)


@pytest.mark.ci
@settings(max_examples=300)
@given(
    st.one_of(*(st.lists(it, min_size=2) for it in (NUMBERS, st.integers(), st.text(max_size=2)))),
    st.sampled_from(SEARCHES),
)
def test_a_function_may_return_whatever_sorts(values, search):
    points = {token: NAMES[at % 5] for at, token in enumerate(values[::2])}
    ring = CustomRing(points, hash=lambda key: key, search=search)
    assert_same(ring, points, lambda key: key, values)
    arguments = (lambda key: key), tuple(sorted(points)), search, 40
    ours, plain = kernels.digests.FunctionPlaces(*arguments), reference.FunctionPlaces(*arguments)
    assert list(map(ours, values)) == list(map(plain, values))


@pytest.mark.parametrize("search", SEARCHES)
@pytest.mark.parametrize("modulus", [7, 8])
def test_every_table_on_a_tiny_circle(search, modulus):
    """Each hash occurs, so the shares must be exact too."""
    digest = Digest("crc32", 4, "big", modulus=modulus)
    hash = function_of(digest)
    keys = list({hash(key): key for key in KEYS}.values())
    assert len(keys) == modulus
    tokens = [0, 3, modulus - 1, modulus, modulus + 5]
    for chosen in range(1, 32):
        points = {token: NAMES[at] for at, token in enumerate(tokens) if chosen >> at & 1}
        ring = CustomRing(points, hash=digest, search=search)
        assert_same(ring, points, hash, keys)
        counts = Counter(map(ring.get_node, keys))
        assert ring.stats().share == pytest.approx([counts[it] / modulus for it in ring.names])


@pytest.mark.parametrize("search", SEARCHES)
def test_wide_tokens_at_both_ends(search):
    digest = Digest("md5", 16, "big")
    points = points_of(digest) | {0: "a", 2**128: "b", 2**128 + 1: "c"}
    ring = CustomRing(points, hash=digest, search=search)
    assert_same(ring, points, function_of(digest), [*KEYS, "a:0", "e:7"])


@pytest.mark.ci
def test_the_ring_of_django_redis(monkeypatch):
    DjangoRing = pytest.importorskip("django_redis.hash_ring").HashRing
    monkeypatch.setattr(DjangoRing, "nodes", [])  # all its rings share this list
    theirs = DjangoRing([f"redis://10.0.0.{number}:6379/1" for number in range(4)])
    points = {int(token, 16): name for token, name in theirs.ring.items()}
    ring = CustomRing(points, hash=SHA256, search="<=")
    keys = [f":1:user:{number}" for number in range(5000)]
    keys += [f"{name}:{number}" for name in theirs.nodes for number in range(128)]
    assert ring.lookup_names(keys).tolist() == list(map(theirs.get_node, keys))


@pytest.mark.ci
def test_a_ring_whose_16_bits_collide_as_in_carbon():
    """A token that is taken moves up to the next free one, and so can leave the range."""
    digest, points = Digest("md5", 2, "big"), {}
    hash = function_of(digest)
    labels = [(name, f"{name}:{n}") for name in map(str, range(40)) for n in range(100)]
    last = next(key for key in map(str, range(10**6)) if hash(key) == 65_535)
    for name, label in [*labels, ("0", last), ("1", last), ("2", last)]:
        token = hash(label)
        while token in points:
            token += 1
        points[token] = name
    assert max(points) >= 65_537
    ring = CustomRing(points, hash=digest, search=">=")
    assert_same(ring, points, hash, [last, *KEYS, *(label for _, label in labels[::40])])


def test_every_name_of_hashlib():
    for name in hashlib.algorithms_available:
        try:
            running = hashlib.new(name, b"key", usedforsecurity=False)
        except ValueError:  # OpenSSL lists digests that it has switched off
            continue
        token = int.from_bytes((running.digest() if running.digest_size else running.digest(4))[:4])
        points = {token - 1: "before", token: "at", token + 1: "after"}
        assert CustomRing(points, hash=Digest(name, 4, "big"), search=">=")["key"] == "at"
    assert Digest("SHA256", 4, "big") == Digest("sha256", 4, "big")
    assert not Digest("MD5", 4, "big").needs_gil


every_hash = pytest.mark.parametrize("hash", [MD5, SHA256, adler], ids=["md5", "sha256", "own"])


@every_hash
@pytest.mark.ci
def test_every_kind_of_column(hash):
    pd = pytest.importorskip("pandas")
    pl = pytest.importorskip("polars")
    ring = ring_of(hash)
    expected = [ring[key] for key in KEYS]
    columns = [
        *(tuple(KEYS), iter(KEYS), dict.fromkeys(KEYS).keys(), np.array(KEYS)),
        *(np.array(KEYS, object), np.array(KEYS, "T"), pd.Series(KEYS), pl.Series(KEYS)),
        *(pd.Series(KEYS, dtype="category"), pd.DataFrame({"id": KEYS}), pa.array(KEYS)),
        *(pa.array(KEYS).dictionary_encode(), pa.chunked_array([KEYS[:5], KEYS[5:]])),
        pa.table({"id": KEYS}).to_reader(),
    ]
    for column in columns:
        assert [ring.names[at] for at in ring.lookup(column, threads=2)] == expected
    for make in (list, pa.array, pl.Series, pd.Series):
        with_null = make([None, *KEYS])
        assert ring.lookup_names(with_null, nulls="keep", to="numpy").tolist() == [None, *expected]
        with pytest.raises(errors.KeyTypeError):
            ring.lookup(pd.Series([None, *KEYS], dtype=object) if make is pd.Series else with_null)
    batches = {name: [key for key in KEYS if ring[key] == name] for name in set(expected)}
    assert ring.group_keys(KEYS) == batches
    with pytest.raises(errors.KeyTypeError, match="one key"):
        ring.lookup("key")


@every_hash
@pytest.mark.parametrize("search", [">", "<="])
def test_policies_and_excluded_nodes(hash, search):
    nodes = [Node(name, zone=f"z{at % 2}") for at, name in enumerate(NAMES)]
    ring, policy = ring_of(hash, search, nodes), Replicas(2, "zone")
    rest = ring_of(hash, search, nodes[1:])
    assert isinstance(ring, Locator)
    for key in KEYS:  # the routes of an excluded set change as it comes again
        order = ring.get_nodes(key, Replicas(5, "node"))
        chosen = [node.name for node in policy.choose(map(ring.node, order))]
        assert ring.get_nodes(key, policy) == ring.get_nodes(key, Replicas(2, "zone")) == chosen
        assert sorted(ring.handoffs(key, policy) + chosen) == NAMES
        for down in (["a"], frozenset("a")):
            assert ring.get_node(key, exclude=down) == rest[key]
            assert ring.get_nodes(key, policy, exclude=down) == rest.get_nodes(key, policy)
    assert ring.lookup_names(KEYS, exclude=["a"]).tolist() == rest.lookup_names(KEYS).tolist()
    assert ring.group_keys(KEYS, policy, exclude=["a"]) == rest.group_keys(KEYS, policy)


@every_hash
def test_bounded_loads_walk_the_ring(hash):
    ring = ring_of(hash, "<=")
    assert np.bincount(ring.assign_bounded(KEYS, 1.01)).max() == 9
    loads, order = BoundedLoads(ring, 1.01), ring.get_nodes("hot", 5)
    assert [loads.acquire("hot") for _ in NAMES[1:]] == order[:4]
    assert BoundedLoads(ring).acquire("hot", exclude=order[:1]) == order[1]
    full = BoundedLoads(ring, limit=lambda node: int(node.name == order[0]))
    with pytest.raises(errors.NodesFull):
        full.acquire("hot", exclude=order[:1])


@pytest.mark.parametrize("hash", [Digest("sha1", 1, "big", modulus=2), len], ids=["sha1", "own"])
def test_bounded_keys_tells_apart_keys_with_one_hash(hash):
    held = BoundedKeys(CustomRing({0: "a", 1: "b"}, hash=hash, search=">="))
    for key in KEYS:
        held.acquire(key)
    assert len(held) == len(KEYS)


@every_hash
@pytest.mark.parametrize("search", [">", "<="])
def test_a_plan_moves_exactly_the_keys_that_move(hash, search):
    old, new = ring_of(hash, search), ring_of(hash, search, [*NAMES[1:], "f"])
    phases = plan_phases(old, new, 2, one_step=True)
    assert isinstance(phases[1].transfers[0], KeyTransfer if hash is adler else Transfer)
    holders = {key: set(old.get_nodes(key, 2)) for key in KEYS}
    for phase in phases:
        for transfer in phase.transfers:
            for key in transfer.select([key for key in KEYS if transfer.source in holders[key]]):
                holders[key].add(transfer.target)
        for drop in phase.drops:
            for key in drop.select(KEYS):
                holders[key].remove(drop.node)
        rows = np.array(phase.names)[phase.lookup_readers(KEYS)].tolist()
        assert rows == [phase.readers(key) for key in KEYS]
        assert all(holders[key].issuperset(phase.readers(key)) for key in KEYS)
    assert holders == {key: set(new.get_nodes(key, 2)) for key in KEYS}
    assert moved(old, new, iter(KEYS)).moved.tolist() == [old[key] != new[key] for key in KEYS]


def test_only_rings_of_one_digest_and_direction_compare_their_ranges():
    assert ring_of(MD5, ">").diff(ring_of(MD5, ">=")).share < 1e-7
    assert ring_of(MD5, "<=").space.inverted
    for other in (ring_of(MD5, "<="), ring_of(Digest("md5", 4, "little")), HashRing(NAMES)):
        with pytest.raises(errors.SpaceError):
            ring_of(MD5).diff(other)
        assert isinstance(plan_phases(ring_of(MD5), other)[1].transfers[0], KeyTransfer)


@pytest.mark.parametrize("hash", [MD5, SHA256], ids=["md5", "sha256"])
def test_int_keys(hash):
    ring, numbers = ring_of(hash), list(range(-3, 30))
    for ask in (lambda: ring[1], lambda: ring.lookup(np.arange(3)), lambda: ring.lookup(["a", 1])):
        with pytest.raises(errors.KeyTypeError, match="int_keys"):
            ask()
    ring.int_keys = "text"
    expected = [ring[str(number)] for number in numbers]
    assert [ring[number] for number in numbers] == expected
    assert ring.lookup_names(np.array(numbers)).tolist() == expected
    raw = ring_of(hash, int_keys="bytes")
    assert raw.lookup([7, 8]).tolist() == raw.lookup([b"\7" + bytes(7), b"\10" + bytes(7)]).tolist()


def test_a_function_gets_the_keys_as_they_were_given():
    seen, keys = [], ["a", b"b", 2**70, ("x", 1), UUID(int=1), 1.5]
    ring = CustomRing({0: "a", 1: "b"}, hash=lambda key: seen.append(key) or 0, search=">=")
    other = CustomRing({0: "a"}, hash=lambda _: 0, search=">")
    for ask in (
        lambda: [ring.get_nodes(key, 2) for key in keys],
        lambda: ring.lookup(keys),
        lambda: ring.group_keys(iter(keys), 2),
        lambda: ring.assign_bounded(keys),
        lambda: moved(ring, other, keys),
        lambda: plan_phases(ring, other)[0].lookup_readers(keys),
    ):
        seen.clear()
        ask()
        assert list(map(id, seen)) == list(map(id, keys))
    ring.lookup(np.array([7]))
    assert type(seen[-1]) is int
    with pytest.raises(ZeroDivisionError):
        CustomRing({0: "a"}, hash=lambda key: 1 // key, search=">").lookup([1, 0])
    with pytest.raises(errors.SettingTypeError, match="returned str"):
        CustomRing({0: "a"}, hash=str, search=">")["key"]


@every_hash
def test_copies_and_pickles(hash):
    ring = ring_of(hash, "<=", [Node("a", 2, tags={"disk": "ssd"}), Node("b", 0), "c"])
    for other in (ring.copy(), pickle.loads(pickle.dumps(ring))):
        assert other == ring != ring_of(hash, "<=")
        assert other.lookup_names(KEYS).tolist() == [ring[key] for key in KEYS]
        other.update_node("a", address="10.0.0.1")
        assert (other.node("a").address, ring.node("a").address) == ("10.0.0.1", "")
        assert other.group_keys(KEYS) == ring.group_keys(KEYS)
    assert set(ring.group_keys(KEYS)) == {"a", "c"}


@pytest.mark.parametrize(
    "sample", json.loads((Path(__file__).parents[1] / "vectors/custom.json").read_text("utf-8"))
)
def test_saved_rings_keep_their_bytes_and_owners(sample):
    data = bytes.fromhex(sample["saved"])
    ring = locator_from_bytes(data)
    assert (repr(ring.hash), ring.search) == (sample["hash"], sample["search"])
    assert ring.to_bytes() == data
    assert "".join(ring[f"user:{number}"] for number in range(100)) == sample["owners"]


@pytest.mark.ci
def test_damaged_bytes_are_refused_or_give_a_ring():
    data = CustomRing({3: "a", 9: "b"}, hash=Digest("md5", 2, "big", modulus=360), search=">")
    data = data.to_bytes()
    for bit in range(16 * 8, (len(data) - 4) * 8):
        damaged = bytearray(data)
        damaged[bit // 8] ^= 1 << bit % 8
        try:
            ring = CustomRing.from_bytes(resealed(bytes(damaged)))
        except errors.FormatError:
            continue
        assert len(ring.points) == 2
    with pytest.raises(errors.LimitError, match="points_max"):
        CustomRing.from_bytes(data, points_max=1)


def test_a_compiled_digest_has_snapshots_and_mapped_files(tmp_path):
    digest = Digest("murmur3_32", 4, "big", modulus=1000, signed=True, seed=5)
    ring = ring_of(digest, "<=", int_keys="text")
    save_mapped(ring, tmp_path / "ring")
    for other in (ring.snapshot(), open_mapped(tmp_path / "ring")):
        assert [other.get_nodes(key, 2) for key in KEYS] == [ring.get_nodes(key, 2) for key in KEYS]
        assert other.lookup(np.arange(99)).tolist() == ring.lookup(np.arange(99)).tolist()


def test_a_digest_serves_the_engines():
    pl = pytest.importorskip("polars")
    from ringleader.polars import owner

    ring = ring_of(SHA256)
    owners = pl.DataFrame({"id": KEYS}).select(owner("id", ring))["owner"]
    assert owners.to_list() == [ring[key] for key in KEYS]


def test_what_a_ring_cannot_do_is_refused(tmp_path):
    pytest.importorskip("polars")
    from ringleader.polars import owner

    own, slow = ring_of(adler), ring_of(SHA256, int_keys="text")
    for error, words, ask in (
        (errors.SettingError, "no snapshot", slow.snapshot),
        (errors.SettingError, "no snapshot", own.snapshot),
        (errors.SettingError, "no snapshot", lambda: save_mapped(slow, tmp_path / "ring")),
        (errors.SettingError, "cannot be saved", own.to_bytes),
        (errors.SettingError, "needs a Digest", lambda: ring_of(adler, int_keys="text")),
        (errors.SettingError, "needs a Digest", lambda: setattr(own, "int_keys", "text")),
        (errors.SpaceError, "no known range", own.stats),
        (errors.SpaceError, "no known range", lambda: own.diff(own)),
        (errors.SettingTypeError, "function of yours", lambda: owner("id", own)),
        (errors.MisuseError, "next table", lambda: slow.add_node("f")),
        (errors.MisuseError, "next table", lambda: slow.set_nodes(NAMES)),
        (errors.MisuseError, "next table", lambda: slow.update_node("a", weight=2)),
        (errors.EmptyRingError, "no nodes", lambda: CustomRing({}, hash=MD5, search=">")["k"]),
        (errors.EmptyRingError, "no nodes", lambda: CustomRing({}, hash=len, search=">")["k"]),
    ):
        with pytest.raises(error, match=words):
            ask()


@pytest.mark.parametrize(
    ("error", "words", "points", "hash"),
    [
        (errors.TokenError, "top 64 bits", {2**200: "a", 2**200 + 1: "b"}, SHA256),
        (errors.TokenError, "top 64 bits", points_of(MD5), SHA256),
        (errors.TokenError, "no hash of", points_of(SHA256), MD5),
        (errors.TokenError, "signed", {-1: "a"}, MD5),
        (errors.TokenError, "no order", {float("nan"): "a", 1.0: "b"}, len),
        (errors.TokenTypeError, r"int\(token, 16\)", {"ff": "a"}, MD5),
        (errors.TokenTypeError, "sorted", {1: "a", "2": "b"}, len),
        (errors.DuplicateNode, "same Node", {1: Node("a", 2), 2: Node("a")}, MD5),
        (errors.DuplicateNode, "same Node", {1: Node("a", 2), 2: "a"}, MD5),
        (errors.NodeTypeError, "tuple", {1: ("host", 80)}, MD5),
        (errors.SettingTypeError, "mapping", [(1, "a")], MD5),
        (errors.SettingTypeError, "Digest", {1: "a"}, "md5"),
    ],
)
def test_bad_points(error, words, points, hash):
    with pytest.raises(error, match=words):
        CustomRing(points, hash=hash, search=">")


@pytest.mark.parametrize(
    ("words", "arguments", "options"),
    [
        ("not one of", ("md55", 4, "big"), {}),
        ("1 ... 16", ("md5", 32, "big"), {}),
        ("1 ... 4", ("crc32", 0, "big"), {}),
        ("byteorder", ("md5", 4, ">"), {}),
        ("no seed", ("sha1", 4, "big"), {"seed": 1}),
        ("seeds of", ("xxh32", 4, "big"), {"seed": 2**32}),
        ("below 2", ("md5", 4, "big"), {"modulus": 0}),
        ("power of two", ("md5", 16, "big"), {"modulus": 2**128 - 1}),
    ],
)
def test_bad_digests(words, arguments, options):
    with pytest.raises(errors.SettingError, match=words):
        Digest(*arguments, **options)


def test_a_function_gets_any_object_also_beside_nulls() -> None:
    ring = CustomRing({1: "a", 2: "b"}, hash=len, search=">=")
    keys = [None, ("x", "y"), ("x",)]
    assert ring.lookup(keys, nulls="keep").tolist() == [NO_NODE, 1, 0]


def test_an_error_of_the_function_leaves_out_unchanged() -> None:
    ring = CustomRing({1: "a", 2: "b"}, hash=int, search=">=")
    out = np.full(5001, 7, np.uint32)
    with pytest.raises(ValueError, match="no number"):
        ring.lookup(pa.array(["1"] * 5000 + ["no number"]), out=out)
    assert set(out.tolist()) == {7}
