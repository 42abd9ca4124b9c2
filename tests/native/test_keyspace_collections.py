"""Both implementations of the keyspace agree on lists, sets, sorted sets and streams."""

import gc
import math
import random
from typing import Any

import pytest

from ringleader import hashing

# First: the tests of a free-threaded wheel end here, before the kernel turns on the GIL.
msgspec = pytest.importorskip("msgspec")
from ringleader._native import keyspace as native  # noqa: E402
from ringleader._reference import keyspace as reference  # noqa: E402

LONG = 2**60
KEYS = [b"list", b"set", b"zset", b"stream", b"hash", b"string", b"other"]
SCORES = [0.0, -0.0, 1.0, 1.0, 1.0, -1.0, 0.1, 5e-324, -5e-324, 1e308, math.inf, -math.inf]
FIELDS = msgspec.msgpack.encode([b"f", b"v"])


@pytest.fixture(autouse=True)
def fast_hashes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reference, "xxh3_64", hashing.xxh3_64)
    monkeypatch.setattr(reference, "redis_slot", hashing.redis_slot)


def swept() -> int:
    gc.collect()
    assert not native.sweep(LONG)
    return native.held_bytes()


def told(space: Any, key: bytes, seed: int) -> Any:
    """What a value tells about some random places in it."""
    rng, value, kind = random.Random(seed), space.get(key), space.type_of(key)
    if kind in ("none", "string", "hash"):
        return kind, space.strings([key])
    found = [kind, len(value), value.key_bytes, value.value_bytes]
    for reverse in (False, True):
        part = rng.randrange(len(value) + 2), rng.randrange(150), rng.choice([0, 1, 90, LONG])
        member = b"%d" % rng.randrange(9)
        if kind == "list":
            found += value.listed(*part, reverse), value.find(member, *part, reverse)
        elif kind == "set":
            found += value.listed(*part), member in value, value.position_of(rng.getrandbits(48))
        elif kind == "zset":
            found += repr(value.ranked(*part, reverse)), value.rank(member), value.get(member)
            found += value.below(rng.choice(SCORES), reverse), value.below_member(member, reverse)
            found += [value.walk(*part)]
        else:
            some = value.listed(*part, reverse)
            found += some, value.last_id, [value.below(each, reverse) for each in some[1][:4:2]]
            found += value.meta_listed(*part), value.meta(member), value.meta_below(member)
    return found


def seen(space: Any, seed: int) -> Any:
    counts = ["key_bytes", "value_bytes", "hash_count", "collection_count"]
    counts += "score_count", "element_count"
    return (
        b"".join(space.pieces(997)),
        [getattr(space, name) for name in counts],
        [told(space, key, seed) for key in KEYS],
    )


def outcome(call: Any, *args: Any) -> Any:
    try:
        return repr(call(*args))
    except (IndexError, TypeError, ValueError) as error:
        return "ValueError" if isinstance(error, ValueError) else type(error).__name__


def churn(seed: int, most: int) -> None:
    """Make random changes of up to `most` items. The collections first grow, and then shrink."""
    rng, copies, last_id = random.Random(seed), [], 0
    spaces: list[Any] = [native.Keyspace(), reference.Keyspace()]

    def both(name: str, key: bytes, *args: Any) -> None:
        key = key if rng.random() < 0.98 else rng.choice(KEYS)
        one, other = (outcome(getattr(space, name), key, *args) for space in spaces)
        assert one == other, (name, key, args)

    for step in range(90):
        items = [b"%d" % rng.randrange(20 * most) for _ in range(rng.randrange(most))]
        items += [b"", bytes(rng.choice([3, 2000, 9000]))][: rng.randrange(3)]
        at = rng.randrange(len(spaces[1].get(b"list", ())) + 2)
        if rng.random() < (0.9, 0.5, 0.1)[step // 30]:
            both("push", b"list", items, rng.random() < 0.5)
            both(rng.choice(["insert", "replace"]), b"list", at, b"%d" % (step % 9))
            both("add_members", b"set", items)
            both("set_fields", b"hash", items[:2])
            both("put", b"string", bytes(rng.choice([1, 70_000])), True)
            for member in items[:12]:
                both("set_score", b"zset", member, rng.choice([*SCORES, rng.random(), math.nan]))
                last_id += rng.choice([0, 1, 1, 2**64, 2**120])
                both("append", b"stream", last_id.to_bytes(16), rng.choice([FIELDS] * 9 + [None]))
            for name in items[:100]:
                both("set_meta", b"stream", name, rng.choice(items))
        else:
            both("pop", b"list", len(items), rng.random() < 0.5, rng.choice([1, 500, LONG]))
            reach = at, rng.choice([1, 70, LONG]), rng.choice([0, 1, 5, LONG]), rng.random() < 0.5
            both("remove_equal", b"list", rng.choice([b"", b"%d" % (step % 9)]), *reach)
            both("remove_members", b"set", items)
            both("remove_scores", b"zset", items)
            if spaces[1].type_of(b"stream") == "stream":
                for name in spaces[1][b"stream"].meta_listed(step, min(most, 150), LONG)[1][::2]:
                    both("set_meta", b"stream", name, None)
            for key in KEYS:
                start = rng.randrange(len(spaces[1].get(key, ())) + 2)
                both("remove_range", key, start, len(items) if key in KEYS[:2] else step % 20)
        key, other = rng.choice(KEYS), rng.choice(KEYS[-2:])
        both("expire", key, rng.choice([None, step]))
        for space in spaces:
            if step % 3 == 0 and key in space:
                space.put_value(other, space[key])
            elif space.rename(key, other) and step % 10:
                assert space.rename(other, key)
        if step % 6 == 0:
            wanted = seen(spaces[1], step)
            assert seen(spaces[0], step) == wanted
            copies.append((spaces[0].copy(), step, wanted))
        if len(copies) > 2:
            copy, at, wanted = copies.pop(rng.randrange(3))
            assert seen(copy, at) == wanted


@pytest.mark.soak
@pytest.mark.ci("3-90", "4-400")
@pytest.mark.parametrize(("seed", "most"), [(1, 3), (2, 12), (3, 90), (4, 400), (5, 1500)])
def test_implementations_agree_and_copies_stay_and_nothing_leaks(seed: int, most: int) -> None:
    before = swept()
    churn(seed, most)
    assert swept() == before


def sorted_set(count: int, scores: int) -> Any:
    """A keyspace with one sorted set that expires, and has a few long members."""
    space, rng = native.Keyspace(), random.Random(count)
    for at in range(count):
        space.set_score(b"zset", b"%d" % at + bytes(0 if at % 99 else 2000), rng.randrange(scores))
    space.expire(b"zset", 7)
    return space


@pytest.mark.ci("60-1-58-1000000", "5000-0-4999-1000000", "5000-70-1-1000000")
@pytest.mark.parametrize("scores", [1, 7, 10**6])
@pytest.mark.parametrize(
    ("length", "start", "count"),
    [(2, 0, 1), (60, 1, 58), (5000, 0, 4999), (5000, 1, 4999), (5000, 900, 2500), (5000, 70, 1)],
)
def test_one_pass_removes_what_searches_do(
    length: int, start: int, count: int, scores: int
) -> None:
    before = swept()
    space = sorted_set(length, scores)
    wanted, copy, whole = space.copy(), space.copy(), seen(space, 0)
    wanted.remove_range(b"zset", start, count)
    next(space.removing_ranks(b"zset", start, count, 1))  # abandoned
    pauses = 0
    for _ in space.removing_ranks(b"zset", start, count, 500):
        assert len(space[b"zset"]) == length
        pauses += 1
    assert pauses >= (length + count) // (500 + 63)
    assert all(seen(space, seed) == seen(wanted, seed) for seed in range(3))
    assert (space.expiry(b"zset"), seen(copy, 0)) == (7, whole)
    assert space.remove_range(b"zset", 0, length) == length - count
    assert (len(space), space.value_bytes, space.score_count) == (0, 0, 0)
    del space, wanted, copy
    assert swept() == before


@pytest.mark.parametrize("kernel", [native, reference], ids=["native", "reference"])
def test_one_pass_needs_a_part_of_a_sorted_set(kernel: Any) -> None:
    space = kernel.Keyspace()
    space.push(b"list", [b"a", b"b"], True)
    for member in (b"a", b"b", b"c"):
        space.set_score(b"zset", member, 1)
    for key in (b"list", b"missing"):
        with pytest.raises(kernel.WrongTypeError):
            list(space.removing_ranks(key, 0, 1, 9))
    for start, count in ((0, 0), (0, 3), (2, 2), (LONG, 1)):
        with pytest.raises(IndexError):
            list(space.removing_ranks(b"zset", start, count, 9))
    list(space.removing_ranks(b"zset", 1, 2, 1))
    assert list(space[b"zset"]) == [b"a"]


@pytest.mark.parametrize("kernel", [native, reference], ids=["native", "reference"])
def test_refusals_change_nothing(kernel: Any) -> None:
    space, first = kernel.Keyspace(), (1).to_bytes(16)
    for call, args in (
        (space.append, (bytes(16), FIELDS)),
        (space.append, (b"short", FIELDS)),
        (space.append, (first, FIELDS + b"\0")),
        (space.append, (first, FIELDS[:-1])),
        (space.append, (first, b"\x90")),
        (space.append, (first, b"\x91\xc4\x00")),
        (space.insert, (1, b"x")),
        (space.replace, (0, b"x")),
        (space.push, ([b"x", "y"], True)),
        (space.add_members, ([b"x", None],)),
        (space.set_score, (b"x", math.nan)),
        (space.put_value, (kernel.List(),)),
        (space.put_value, (space,)),
        (space.rename, ("k",)),
    ):
        with pytest.raises((IndexError, TypeError, ValueError)):
            call(b"k", *args)
        assert not space


@pytest.mark.ci
def test_no_change_takes_or_frees_much_memory() -> None:
    """A value that is copied when its key is renamed, or that is freed at once, would."""
    space, before = native.Keyspace(), swept()
    space.put(b"string", bytes(2**22), False)
    space.push(b"list", [bytes(50)] * 20_000 + [bytes(2**20)] * 4, False)
    space.add_members(b"set", [b"%d" % number for number in range(20_000)])
    for number in range(1, 20_000):
        space.set_score(b"zset", b"%d" % number, number % 7)
        space.append(b"stream", number.to_bytes(16), FIELDS)
    held, frozen = [swept()], space.copy()
    for key in list(space):
        space.rename(key, b"renamed")
        space.expire(b"renamed", 5)
        held.append(native.held_bytes())
        space.rename(b"renamed", key)
    assert space[b"string"] == frozen[b"string"] == bytes(2**22)
    del frozen
    swept()
    space.pop(b"list", 4, False)
    space.remove_all(list(space))
    held.append(native.held_bytes())
    assert max(held) - min(held) < 2**16
    assert swept() == before


@pytest.mark.parametrize("kernel", [native, reference], ids=["native", "reference"])
def test_keyspaces_are_compared_by_their_contents(kernel: Any) -> None:
    def made(element: bytes, last_id: int) -> Any:
        space = kernel.Keyspace()
        space.push(b"list", [b"a", element], False)
        space.append(b"stream", last_id.to_bytes(16), None)
        return space

    assert made(b"b", 1) == made(b"b", 1)
    assert made(b"c", 1) != made(b"b", 1) != made(b"b", 2)
