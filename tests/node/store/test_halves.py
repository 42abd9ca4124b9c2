"""The split of a store: its entries, its seed, and snapshots that hold one."""

from __future__ import annotations

from random import Random

import pytest

from ringleader.consensus.ready import BytesSource
from ringleader.errors import FormatError
from ringleader.limits import APPLY_SLICE_BYTES, STORE_STEP_ITEMS
from ringleader.node.cluster.slots import slot_of
from ringleader.node.store import halves
from ringleader.node.store.store import Store

LOWER, UPPER = range(8192), range(8192, 16384)
SPLIT = bytes.fromhex("c15300 0000 0020 0040")
RELEASE = bytes.fromhex("c15201")
#: Version 3: "b" is in the store, and "a" in its seed.
SNAPSHOT = bytes.fromhex(
    "524c53544f524503"
    "97050200 81c40162c40132 808080 01 00 cd2000 01"
    "97050000 81c40161c40131 808080 01 cd2000 cd4000 00"
    "ba4d5e50"
)


def batch(store: Store, *lines: str) -> bytes:
    return store.encode(5, [line.encode().split() for line in lines])


def filled(*lines: str) -> Store:
    store = Store()
    store.apply([(1, batch(store, *lines))])
    return store


def child_of(store: Store) -> Store:
    assert store.seed is not None
    child = Store()
    child.adopt(store.seed)
    return child


def test_the_bytes_stay() -> None:
    store = filled("MSET a 1 b 2")
    assert halves.split_entry(store, 0, LOWER, UPPER) == SPLIT
    store.apply([(2, SPLIT)])
    assert store.snapshot() == SNAPSHOT
    assert batch(store) == bytes.fromhex("c14201 920590")


def test_a_replica_that_gets_a_snapshot_has_the_seed_until_it_is_released() -> None:
    store = Store()
    store.restore(BytesSource(SNAPSHOT))
    child = child_of(store)
    assert (store.data, store.slots, store.generation) == ({b"b": b"2"}, LOWER, 1)
    assert (child.data, child.slots, child.generation) == ({b"a": b"1"}, UPPER, 1)
    child.apply([(2, batch(child, "SET a 9"))])
    assert store.snapshot() == SNAPSHOT
    store.apply([(3, RELEASE)])
    assert store.seed is None


def test_each_half_has_its_values_expiries_and_watches() -> None:
    forms = "SET {} v", "SET {} v PX 99", "HSET {} f v", "WATCH {}"
    lines = {f"k{at}".encode(): forms[at % 4].format(f"k{at}") for at in range(200)}
    store = filled(*lines.values())
    store.apply([(2, SPLIT)])
    for half in store, child_of(store):
        alone = filled(*(line for key, line in lines.items() if slot_of(key) in half.slots))
        for name in "data", "expires", "armed_until", "size", "now":
            assert getattr(half, name) == getattr(alone, name)


@pytest.mark.parametrize("in_steps", [False, True])
def test_entries_of_another_generation_change_nothing(in_steps: bool) -> None:
    store = filled("MSET a 1 b 2")
    late = batch(store, "SET b late"), batch(store, "DEL b"), SPLIT, b"\xc1R\x00", b"\xc1R\x02"
    store.apply([(2, SPLIT)])
    for entry in (*late, batch(store, "SET b 3")):
        assert store.snapshot() == SNAPSHOT
        list(store.applying(2, entry) if in_steps else store.apply([(2, entry)]))
    assert (store.data, store.faults) == ({b"b": b"3"}, 0)


def test_a_large_store_is_split_in_steps() -> None:
    store = Store()
    store.set_all([b"%d" % (at // 2) for at in range(12 * STORE_STEP_ITEMS)])
    entry = halves.split_entry(store, 0, LOWER, UPPER)
    assert len(entry) > APPLY_SLICE_BYTES
    assert len(list(store.applying(1, entry))) >= 6
    assert store.count + child_of(store).count == 6 * STORE_STEP_ITEMS


def test_damaged_bytes() -> None:
    random = Random(1)
    for _ in range(300):
        store, entry = filled("MSET a 1 b 2"), bytearray(SPLIT)
        entry[random.randrange(1, len(entry))] = random.randrange(256)
        store.apply([(2, bytes(entry[: random.randint(1, 18)]))])
        assert store.count + (child_of(store).count if store.seed else 0) == 2
        Store().restore(BytesSource(store.snapshot()))
        snapshot = bytearray(SNAPSHOT)
        snapshot[random.randrange(8, len(snapshot))] ^= random.randrange(1, 256)
        with pytest.raises(FormatError):
            store.restore(BytesSource(bytes(snapshot)))
