"""The split of a store: its entries, its seed, and snapshots that hold one."""

import contextlib
from collections.abc import Generator, Iterator
from itertools import chain, islice
from random import Random

import pytest

from ringleader.consensus.ready import BytesSource
from ringleader.errors import FormatError, VersionError
from ringleader.kernels import hashing
from ringleader.limits import APPLY_SLICE_BYTES, STORE_STEP_ITEMS
from ringleader.runtime.config.slots import slot_of
from ringleader.services.store.machine import prepared_splits, split_entries
from ringleader.services.store.machine.prepared_splits import PreparedSplit
from ringleader.services.store.machine.snapshots import LayeredSnapshot, StoreCut
from ringleader.services.store.machine.store import Store

LOWER, UPPER = range(8192), range(8192, 16384)
SPLIT = bytes.fromhex("c15300 0000 0020 0040")
RELEASE = bytes.fromhex("c15201")
#: Version 2 of a half: "b" is in the store, and "a" in its seed.
SNAPSHOT = bytes.fromhex(
    "524c53544f524582"
    "97050200 81c40162c40132 808080 01 00 cd2000 01"
    "97050000 81c40161c40131 808080 01 cd2000 cd4000 00"
    "ba4d5e50"
)
#: A child's first: a layer with "a" and "d", one that changes "a" and removes "d", and the rest.
LAYERED = bytes.fromhex(
    "524c53544f524582"
    "93 dd00000000 82c40164c40132c40161c40131 80"
    "93 dd00000002c40164c40161 81c40161c40133 81c4016109"
    "97050000 80 808080 01 cd2000 cd4000 00"
    "a4e980bf"
)


def version_3(*parts: bytes) -> bytes:
    """Return the snapshot of a half whose body has these parts, and then no further state."""
    body = b"".join(parts)
    return b"RLSTORE\x83" + body + (hashing.crc32c(body) * 0x9E3779B1 % 2**32).to_bytes(4, "little")


NO_PARTS = b"\xde\0\0"
#: The same two snapshots, as they are written today.
WRITTEN = version_3(SNAPSHOT[8:-4], NO_PARTS, NO_PARTS)
WRITTEN_LAYERS = version_3(LAYERED[8:-4], NO_PARTS)


def batch(store: Store, *lines: str) -> bytes:
    return store.encode(5, [line.encode().split() for line in lines])


def filled(*lines: str) -> Store:
    store = Store()
    store.apply([(1, batch(store, *lines))])
    return store


def child_of(store: Store) -> Store:
    assert store.child_state is not None
    child = Store()
    child.adopt(store.child_state)
    return child


def test_the_bytes_stay() -> None:
    store = filled("MSET a 1 b 2")
    assert split_entries.split_entry(store.keys, 0, LOWER, UPPER) == SPLIT
    store.apply([(2, SPLIT)])
    assert store.snapshot() == WRITTEN
    assert batch(store) == bytes.fromhex("c14201 920590")


def test_a_replica_that_gets_a_snapshot_has_the_seed_until_it_is_released() -> None:
    store = Store()
    store.restore(BytesSource(SNAPSHOT))
    child = child_of(store)
    assert (store.data, store.slots, store.generation) == ({b"b": b"2"}, LOWER, 1)
    assert (child.data, child.slots, child.generation) == ({b"a": b"1"}, UPPER, 1)
    child.apply([(2, batch(child, "SET a 9"))])
    assert store.snapshot() == WRITTEN
    store.apply([(3, RELEASE)])
    assert store.child_state is None


def test_each_half_has_its_values_expiries_and_watches() -> None:
    forms = "SET {} v", "SET {} v PX 99", "HSET {} f v", "WATCH {}"
    lines = {f"k{at}".encode(): forms[at % 4].format(f"k{at}") for at in range(200)}
    store = filled(*lines.values())
    store.apply([(2, SPLIT)])
    for half in store, child_of(store):
        alone = filled(*(line for key, line in lines.items() if slot_of(key) in half.slots))
        for name in "data", "expires", "watched_until", "size", "now":
            assert getattr(half.keys, name) == getattr(alone.keys, name)


@pytest.mark.parametrize("in_steps", [False, True])
def test_entries_of_another_generation_change_nothing(in_steps: bool) -> None:
    store = filled("MSET a 1 b 2")
    late = batch(store, "SET b late"), batch(store, "DEL b"), SPLIT, b"\xc1R\x00", b"\xc1R\x02"
    store.apply([(2, SPLIT)])
    for entry in (*late, batch(store, "SET b 3")):
        assert store.snapshot() == WRITTEN
        list(store.applying(2, entry) if in_steps else store.apply([(2, entry)]))
    assert (store.data, store.faults) == ({b"b": b"3"}, 0)


def test_a_large_store_is_split_in_steps() -> None:
    store = Store()
    store.keys.set_all([b"%d" % (at // 2) for at in range(12 * STORE_STEP_ITEMS)])
    entry = split_entries.split_entry(store.keys, 0, LOWER, UPPER)
    assert len(entry) > APPLY_SLICE_BYTES
    assert len(list(store.applying(1, entry))) >= 6
    assert store.count + child_of(store).count == 6 * STORE_STEP_ITEMS


def test_damaged_bytes() -> None:
    random = Random(1)
    for _ in range(300):
        store, entry = filled("MSET a 1 b 2"), bytearray(SPLIT)
        entry[random.randrange(1, len(entry))] = random.randrange(256)
        store.apply([(2, bytes(entry[: random.randint(1, 18)]))])
        assert store.count + (child_of(store).count if store.child_state else 0) == 2
        Store().restore(BytesSource(store.snapshot()))
        snapshot = bytearray(SNAPSHOT)
        snapshot[random.randrange(8, len(snapshot))] ^= random.randrange(1, 256)
        with pytest.raises(FormatError):
            store.restore(BytesSource(bytes(snapshot)))


@pytest.mark.parametrize(
    ("byte", "error"), [(4, VersionError), (0x84, VersionError), (0x81, FormatError)]
)
def test_version_4_stays_free(byte: int, error: type[Exception]) -> None:
    with pytest.raises(error, match="version"):
        Store().restore(BytesSource(SNAPSHOT[:7] + bytes([byte]) + SNAPSHOT[8:]))


def written(next_layer: Generator[None, None, StoreCut]) -> bytes:
    while True:
        try:
            next(next_layer)
        except StopIteration as stop:
            return b"".join(iter(stop.value.read, b""))


def test_the_bytes_of_layers_stay() -> None:
    store, layers = filled("MSET a 1 d 2"), LayeredSnapshot()
    data = written(layers.next_layer(store.data))
    store.apply([(2, batch(store, "SET a 3 PX 4", "DEL d")), (3, SPLIT)])
    assert store.child_state is not None
    assert (
        data + written(layers.next_layer(store.child_state.data, store.child_state))
        == WRITTEN_LAYERS
    )
    (child := Store()).restore(BytesSource(LAYERED))
    assert (child.data, child.expires, child.slots) == ({b"a": b"3"}, {b"a": 9}, UPPER)


def test_damaged_layers() -> None:
    """With a right checksum, too: then they are refused, or are another state."""
    for at in range(8, len(LAYERED) - 4):
        for byte in (0, 1, 0x61, 0x81, 0x93, 0xC4, 0xDD, 0xFF):
            body = LAYERED[8:at] + bytes([byte]) + LAYERED[at + 1 : -4]
            trailer = (hashing.crc32c(body) * 0x9E3779B1 % 2**32).to_bytes(4, "little")
            with contextlib.suppress(FormatError):
                Store().restore(BytesSource(LAYERED[:8] + body + trailer))
            if byte != LAYERED[at]:
                with pytest.raises(FormatError):
                    Store().restore(BytesSource(LAYERED[:8] + body + LAYERED[-4:]))


@pytest.mark.parametrize("seed", range(12))
def test_preparing_changes_no_result(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Rounds and layers are at any point when writes, a snapshot or the split come."""
    monkeypatch.setattr(prepared_splits, "STORE_STEP_ITEMS", 16)
    random, layers, data = Random(seed), LayeredSnapshot(), b""
    forms = "SET {} 1", "SET {} 2 PX 99", "HSET {} f v", "HDEL {} f", "DEL {}", "PERSIST {}"
    forms += "PEXPIRE {} 7", "INCR {}", "WATCH {}"
    plain, store = (filled(*(f"SET {at} 0" for at in range(300))) for _ in range(2))
    steps: Iterator[None] = iter(())
    for index in range(2, 30):
        lines = [random.choice(forms).format(random.randrange(400)) for _ in range(index % 9)]
        for each in plain, store:
            each.apply([(index, batch(each, *lines))])
        if random.random() < 0.03:
            store.restore(BytesSource(plain.snapshot()))
        ahead = store.prepared_split = store.prepared_split or PreparedSplit(UPPER.start)
        if random.random() < 0.5:
            steps = ahead.catch_up(store.keys)
        list(islice(steps, random.choice([0, 3, 99])))
        if random.random() < 0.3:
            data += written(layers.next_layer(ahead.upper))
    plain.apply([(30, SPLIT)])
    late = ahead.catch_up(store.keys)
    for _ in store.applying(30, SPLIT):
        next(random.choice([steps, late]), None)
    list(chain(steps, late, ahead.catch_up(store.keys)))
    assert store.child_state is not None
    assert store.snapshot() == plain.snapshot()
    data += written(layers.next_layer(store.child_state.data, store.child_state))
    (child := Store()).restore(BytesSource(data))
    assert child.snapshot() == child_of(plain).snapshot()
    assert (store.size, child.size) == (plain.size, child_of(plain).size)


def test_after_a_round_only_what_changed_is_left_to_do() -> None:
    store, layers = Store(), LayeredSnapshot()
    store.keys.set_all([b"%d" % (at // 2) for at in range(12 * STORE_STEP_ITEMS)])
    ahead = store.prepared_split = PreparedSplit(UPPER.start)
    list(ahead.catch_up(store.keys))
    written(layers.next_layer(ahead.upper))
    lower = ahead.lower
    store.apply([(1, batch(store, "SET a 1")), (2, SPLIT)])
    assert store.child_state is not None
    assert store.data is lower
    assert len(written(layers.next_layer(store.child_state.data, store.child_state))) < 50


def test_a_split_first_returns_the_unconfirmed_elements() -> None:
    pops = (f"POP.DELIVER {key * 16} LPOP {key}" for key in "ab")
    store = filled("RPUSH a 1", "RPUSH b 2", *pops)
    assert (store.count, len(store.deliveries)) == (0, 2)
    store.apply([(2, SPLIT)])
    assert ([*store.data], [*child_of(store).data], store.deliveries) == ([b"b"], [b"a"], {})
