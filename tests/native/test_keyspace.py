"""Both implementations of the keyspace act as a dict, with the same bytes and refusals."""

import gc
import random
from concurrent.futures import ThreadPoolExecutor
from types import ModuleType
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringleader import hashing, kernels, limits
from ringleader.errors import BuildError

# First: the tests of a free-threaded wheel end here, before the kernel turns on the GIL.
msgspec = pytest.importorskip("msgspec")
from ringleader._native import globs as native_globs  # noqa: E402
from ringleader._native import keyspace as native  # noqa: E402
from ringleader._reference import globs as reference_globs  # noqa: E402
from ringleader._reference import keyspace as reference  # noqa: E402

KERNELS = (native, reference)
LONG = 2**60
encode = msgspec.msgpack.Encoder().encode


@pytest.fixture(params=KERNELS, ids=["native", "reference"])
def kernel(request: pytest.FixtureRequest) -> ModuleType:
    module: ModuleType = request.param
    return module


@pytest.fixture(autouse=True)
def fast_hashes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reference, "xxh3_64", hashing.xxh3_64)
    monkeypatch.setattr(reference, "redis_slot", hashing.redis_slot)


def swept() -> int:
    gc.collect()
    assert not native.sweep(LONG)
    return native.held_bytes()


def colliding(number: int) -> bytes:
    """The first word cancels that of XXH3's secret, so all of these have one hash."""
    return bytes.fromhex("b8fe6c3923a44bbe") + b"%08d" % number + bytes(16)


def pairs_of(keys: Any, value: bytes = b"v") -> list[bytes]:
    return [part for key in keys for part in (key, value)]


def numbered(count: int) -> list[bytes]:
    return [b"%d" % number for number in range(count)]


def seen(space: Any) -> Any:
    """All that a keyspace tells."""
    lasting = len(space) - space.expiry_count
    slots = [hashing.redis_slot(key) for key in (b"h0", b"7", b"tag")]
    some = [*numbered(99), b"h0"]
    return (
        b"".join(space.pieces(997)), list(space), space.key_bytes, space.value_bytes,
        space.hash_count, space.field_count, space.next_due,
        [it and (type(it).__name__, it[:]) for it in space.strings(some, 2)],
        space.count_of(some, 2), [space.expiry(key) for key in some],
        [space.due_count(moment) for moment in range(-1, 6)],
        [space.lasting_key(at) for at in range(0, lasting, lasting // 9 + 1)],
        [space.count_in_slot(slot, 30) for slot in slots], space.walk(3, 500, 2000, 1, slots[2]),
        [space.position_of(space.cursor_at(at) + at % 2) for at in range(0, len(space), 37)],
        space.listed(5, 200, 700), space.is_hash(b"h0") and space[b"h0"].listed(1, 99, 99, 1, 1),
    )  # fmt: skip


def churn(seed: int, key_count: int) -> None:
    rng = random.Random(seed)
    names = [b"", b"k" * 70_000, *numbered(key_count), *map(colliding, range(key_count // 2))]
    names += [b"{tag}%d" % number for number in range(key_count // 9)]
    spaces: list[Any] = [native.Keyspace(), reference.Keyspace()]
    copies = []

    def both(name: str, *args: Any) -> None:
        assert getattr(spaces[0], name)(*args) == getattr(spaces[1], name)(*args)

    for step in range(240):
        keys = rng.choices(names, k=rng.randrange(1, len(names) // 5))
        value, hash_key = rng.randbytes(rng.randrange(3)), b"h%d" % rng.randrange(2)
        if rng.random() < (0.9, 0.02, 0.5)[step // 80]:
            both("set_fields", hash_key, pairs_of(keys[::2], value))
            both("set_all", pairs_of(keys[::2], value))
            both("set_batch", encode((1, [(b"SET", key, value) for key in keys[:40]])), 99, 1)
            for key in [hash_key, *keys[::4]]:
                both("expire", key, rng.choice([None, 0, 1, 2, 3, 2 ** rng.randrange(63)]))
            both("put", keys[0], bytes(rng.choice([300, 2000, 7970, 70_000])), step % 2 == 0)
        else:
            both("remove_fields", hash_key, keys)
            both("remove_all", keys + [hash_key] * (step % 31 == 0), rng.choice([None, None, 2]))
        if step % 20 == 0:
            wanted = seen(spaces[1])
            assert seen(spaces[0]) == wanted
            copies.append(([space.copy() for space in spaces], wanted))
        if len(copies) > 2:
            copied, wanted = copies.pop(rng.randrange(3))
            assert seen(copied[0]) == seen(copied[1]) == wanted
    assert spaces[0] == spaces[1]
    both("remove_all", list(spaces[0]))
    assert seen(spaces[0]) == seen(reference.Keyspace())


@pytest.mark.soak
@pytest.mark.ci("3-500")
@pytest.mark.parametrize(("seed", "key_count"), [(1, 9), (2, 80), (3, 500), (4, 5000)])
def test_implementations_agree_and_copies_stay_and_nothing_leaks(seed: int, key_count: int) -> None:
    before = swept()
    churn(seed, key_count)
    assert swept() == before


@pytest.mark.ci
def test_a_thread_packs_while_keys_change() -> None:
    keys, space = numbered(50_000), native.Keyspace()
    space.set_all(pairs_of(keys))
    space.set_fields(b"h", pairs_of(keys))
    wanted, frozen = b"".join(space.pieces(2**16)), space.copy()
    with ThreadPoolExecutor(1) as pool:
        packed = pool.submit(lambda: {b"".join(frozen.pieces(2**18)) for _ in range(5)})
        for at in range(100):
            space.set_all(pairs_of(keys[at::100], b"w"))
            space.remove_fields(b"h", keys[at::100])
            space.remove_all(keys[at::200])
        assert packed.result() == {wanted}


def test_the_kernel_is_refused_without_the_gil(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys._is_gil_enabled", lambda: False, raising=False)
    monkeypatch.setattr(kernels, "PURE", False)
    monkeypatch.setattr(kernels, "_loaded", {})
    with pytest.raises(BuildError, match="PYTHON_GIL"):
        kernels._load("keyspace")


def test_no_change_takes_or_frees_much_memory() -> None:
    """A table that is rebuilt, or a hash that is copied or freed at once, would."""
    keys, space = numbered(40_000), native.Keyspace()
    held = [swept()]
    for key in keys:
        space.put(key, b"v", False)
        space.expire(key, 5)
        space.set_fields(b"h", [key, b"v"])
        held.append(native.held_bytes())
    frozen = space.copy()
    space.set_fields(b"h", [b"new", b"v"])
    held.append(native.held_bytes())
    del frozen
    for key in [b"h", *keys]:
        space.remove_all([key])
        held.append(native.held_bytes())
    while native.sweep(100):
        held.append(native.held_bytes())
    assert max(abs(held[at] - held[at - 1]) for at in range(1, len(held))) < 2**16
    assert native.held_bytes() == held[0]


def test_writes_free_garbage_as_fast_as_they_make_it() -> None:
    space, pairs, before = native.Keyspace(), pairs_of(numbered(1000)), swept()
    for _ in range(50):
        space.set_fields(b"h", pairs)
        space.put(b"large", bytes(50_000), False)
        space.remove_all([b"h", b"large"])
    assert native.held_bytes() - before < 300_000


SETS = encode((5, [(b"SET", b"k", b"v"), (b"set", b"l", bytes(300))]))
OTHERS: list[Any] = [
    (5, [(b"SET", b"k", b"v", b"NX")]),
    (5, [(b"SET", b"k", b"v"), (b"DEL", b"k")]),
    (5, [(b"SET", b"k", b"v"), (b"sEt", b"k", b"v")]),
    (5, [(b"GET", b"k", b"v")]),
    (5, [(b"SET", "k", b"v")]),
    (5, [(b"SET", b"k", 1)]),
    (5, [()]),
    (5, {b"k": b"v"}),
    (-1, [(b"SET", b"k", b"v")]),
    (11, [(b"SET", b"k", b"v")]),
    (5, [(b"SET", b"k", b"v")] * 4),
    (5, [(b"SET", b"k", b"v")], 1),
    (5,),
    [],
    {},
    5,
    b"",
]


@pytest.mark.parametrize("other", OTHERS, ids=repr)
def test_other_batches_change_nothing(kernel: ModuleType, other: Any) -> None:
    space = kernel.Keyspace()
    space.set_all([b"k", b"old"])
    assert space.set_batch(encode(other), 3, 10) is None
    assert space == ({b"k": b"old"})
    assert space.set_batch(encode((0, [])), 3, 10) == (0, 0)


@pytest.mark.parametrize("number", [0, 127, 128, 2**8, 2**16, 2**32, LONG])
def test_numbers(kernel: ModuleType, number: int) -> None:
    space = kernel.Keyspace()
    payload = encode((number, [(b"SET", b"k", b"v")]))
    assert space.set_batch(memoryview(payload), 1, number) == (number, 1)
    assert number == 0 or space.set_batch(payload, 1, number - 1) is None


def test_cut_off_batches_change_nothing(kernel: ModuleType) -> None:
    space = kernel.Keyspace()
    for size in range(len(SETS)):
        assert space.set_batch(SETS[:size], 3, 10) is None
    assert space.set_batch(SETS + b"\0", 3, 10) is None
    assert len(space) == 0
    assert space.set_batch(SETS, 3, 10) == (5, 2)
    assert space == ({b"k": b"v", b"l": bytes(300)})


@given(st.data())
def test_damaged_bytes(data: st.DataObject) -> None:
    """Both take the same batches and maps; where the native one is stricter about how a number
    is written, it takes nothing, and its caller looks more closely."""
    packed = bytearray(
        data.draw(
            st.sampled_from([SETS, encode({b"k": b"v", b"h": {b"f": b"v"}}), b"\x80", b"\xdf"])
        )
    )
    for _ in range(data.draw(st.integers(1, 3))):
        at = data.draw(st.integers(0, len(packed) - 1))
        packed[at] = data.draw(st.one_of(st.integers(0, 255), st.sampled_from(b"\xc4\x93\x82")))
    raw = bytes(packed)
    one, two = native.Keyspace(), reference.Keyspace()
    done = one.set_batch(raw, 10, LONG)
    if done is not None:
        assert done == two.set_batch(raw, 10, LONG)
        assert one == two
    one.set_fields(b"h", [b"f", b"v"])
    for size in range(len(raw) + 1):
        one.load_expiries(raw[1:size], 9)
        one.load_items(b"h", raw[1:size], 9)
        made = native.Keyspace()
        used, count = made.load(raw[1:size], 9)
        assert made == msgspec.msgpack.decode(bytes([0x80 + count]) + raw[1 : 1 + used])


@given(st.binary(max_size=60))
def test_any_bytes(raw: bytes) -> None:
    assert (native.Keyspace().set_batch(raw, 10, LONG) is None) or reference.Keyspace().set_batch(
        raw, 10, LONG
    )


@pytest.mark.parametrize(
    "head", [b"\xdf\xff\xff\xff\xff", b"\x81\xc6\xff\xff\xff\xff", b"\x81\xc4"]
)
def test_counts_of_what_is_not_there(kernel: ModuleType, head: bytes) -> None:
    assert kernel.Keyspace().load(b"\xc4\0" + head, 9) == (0, 0)
    assert kernel.Keyspace().set_batch(b"\x92\x05" + head, 10, LONG) is None
    assert kernel.Keyspace().set_batch(b"\x92\x05\xdd\xff\xff\xff\xff", 2**32 - 1, LONG) is None


def test_refusals_change_nothing(kernel: ModuleType) -> None:
    space = kernel.Keyspace()
    space.set_all([b"k", b"v"])
    for wrong in ("k", None, 1, bytearray(b"k"), memoryview(b"k")):
        for call in (space.__contains__, space.get, space.expiry, space.is_hash):
            with pytest.raises(TypeError):
                call(wrong)
        for call in (space.set_all, space.remove_all, space.strings, space.count_of):
            with pytest.raises(TypeError):
                call([b"k", b"w", b"l", wrong])
        with pytest.raises(TypeError):
            space.set_fields(b"h", [b"f", b"v", b"g", wrong])
    with pytest.raises(TypeError, match="holds a string"):
        space.set_fields(b"k", [b"f", b"v"])
    with pytest.raises(ValueError, match="no value"):
        space.set_all([b"k"])
    for moment in (-1, 2**63):
        with pytest.raises(OverflowError):
            space.expire(b"k", moment)
    for call in (space.cursor_at, space.lasting_key):
        with pytest.raises(IndexError):
            call(1)
    assert space != 5
    assert space != {b"k": b""}
    assert repr(space) == "Keyspace({b'k': b'v'})"
    space.clear()
    assert space == {}


@pytest.mark.parametrize("globs", [native_globs, reference_globs], ids=["native", "reference"])
@pytest.mark.parametrize("length", [0, 1, 63, 64, 65, 4096])
def test_a_glob_across_words(globs: ModuleType, length: int) -> None:
    masks = [(2 << length) - 2] + [0] * 255
    matches = globs.Glob(masks, 1 << length, length).matches  # so many zeros, then a star
    assert matches(bytes(length) + b"x")
    assert not matches(bytes(length)[1:])
    assert not globs.Glob(masks, 0, length).matches(bytes(length + 1))


@pytest.mark.ci
def test_halves_share_their_keys_and_change_alone(kernel: ModuleType) -> None:
    def filled(keys: list[bytes]) -> Any:
        space = kernel.Keyspace()
        for key in keys:
            if key[-1] % 3:
                space.put(key, bytes(1000), False)
            else:
                space.set_fields(key, [b"f", key])
            space.expire(key, key[-1] if key[-1] % 2 else None)
        return space

    def seen(space: Any) -> Any:
        counts = [space.count_in_slot(hashing.redis_slot(key), 0) for key in keys[:20]]
        return list(space.pieces(2**21)), space.value_bytes, space.field_count, counts

    empty = swept()
    keys = [b"%d" % number for number in range(1500)] + [colliding(number) for number in range(99)]
    whole, lower, upper, at = filled(keys), filled([]), filled([]), 0
    before, full = seen(whole), swept()
    assert whole.divide(0, 100, 1, 8000, lower, upper) == 1, "enough bytes"
    while at < len(whole):
        at = whole.divide(at, 100, LONG, 8000, lower, upper)
    assert swept() - full <= (full - empty) / 4
    assert seen(lower) == seen(filled([key for key in keys if hashing.redis_slot(key) < 8000]))
    for key in lower:
        lower.expire(key, 7)
        lower.put(key, b"x" * 1000, True)
    assert seen(whole) == before
    del whole, lower
    swept()
    assert seen(upper) == seen(filled([key for key in keys if hashing.redis_slot(key) >= 8000]))
    del upper
    assert swept() == empty


@pytest.mark.parametrize("changes", [0, 1, 30, 3000])
def test_divide_leaves_out_what_a_copy_still_has(kernel: ModuleType, changes: int) -> None:
    chance, old = random.Random(changes), kernel.Keyspace()
    keys = numbered(9000) + [colliding(number) for number in range(200)]
    old.set_all(pairs_of(keys[500:]))
    new, touched = old.copy(), chance.sample(keys, changes) + keys[-1:] * bool(changes)
    for key in touched:
        if (what := chance.randrange(3)) == 0:
            new.put(key, b"w", False)
        elif what == 1:
            new.expire(key, 7)
        else:
            new.remove_all([key])
    for data, without in (old, new), (new, old):
        found, at, calls = kernel.Keyspace(), 0, 0
        while at < len(data):
            at, calls = data.divide(at, 10, LONG, 0, found, found, without), calls + 1
        assert (at, set(found)) == (len(data), {key for key in touched if key in data})
        assert kernel is reference or calls <= 2 + changes


@pytest.mark.parametrize("extra", [0, 1])
def test_a_long_string_is_lent_and_outlives_its_key(kernel: ModuleType, extra: int) -> None:
    value = random.Random(1).randbytes(limits.STORE_STEP_BYTES + extra)
    space = kernel.Keyspace()
    space.set_all([b"old", value])
    space.rename(b"old", b"s")
    space.expire(b"s", 5)
    space.set_fields(b"h", [b"f", value])
    space.push(b"l", [value], False)
    fields, elements = space[b"h"], space[b"l"]
    lent = [space.lend(b"s"), *space.strings([b"s"]), fields.lend(b"f"), elements.lend(0)]
    lent += fields.lent(0, 1, 1, False, True)[1]
    assert (space.lend(b"none"), elements.lend(1), space.lend(b"h")) == (None, None, fields)
    del fields, elements
    space.put(b"s", value[::-1], True)
    space.set_fields(b"h", [b"f", value[::-1]])
    space.replace(b"l", 0, value[::-1])
    space.clear()
    while kernel.sweep(1000):
        pass
    for each in lent:
        assert type(each) is (kernel.LongString if extra else bytes)
        assert (len(each), each[:], each[-3:LONG], each[5:2]) == (
            len(value),
            value,
            value[-3:],
            b"",
        )
    with pytest.raises(ValueError, match="contiguous"):
        kernel.LongString()[::2]
