"""Locators that place a text elsewhere than its UTF-8, in moves and with `uuid_keys`."""

import pickle
import uuid
import zlib

import numpy as np
import pyarrow as pa
import pytest

from ringleader import HashRing
from ringleader.compat import pymemcache, tooz, uhashring
from ringleader.errors import KeyTypeError
from ringleader.keys import uuid_keys
from ringleader.placement import (
    CustomRing,
    FunctionLocator,
    JumpHash,
    Rendezvous,
    assign_bounded,
    moved,
    plan_phases,
)

NAMES = [f"10.0.0.{number}:11211" for number in range(4)]
TEXTS = [f"user:{number}" for number in range(60)]
BYTES = [key.encode() for key in TEXTS]


def of_str(key):
    return zlib.crc32(str(key).encode())


def of_utf8(key):
    return zlib.crc32(key.encode() if isinstance(key, str) else key)


def modulo(hash):
    return lambda names: FunctionLocator(lambda key: hash(key) % len(names), names)


def hasher(names):
    made = pymemcache.Hasher()
    for name in names:
        made.add_node(name)
    return made


def custom(names):
    points = {of_str((name, at)): name for name in names for at in range(20)}
    return CustomRing(points, hash=of_str, search=">")


TELLING = {
    "uhashring": uhashring.HashRing,
    "pymemcache": hasher,
    "rendezvous": lambda names: Rendezvous(names, flavor="pymemcache", other_keys="text"),
    "custom": custom,
    "function": modulo(of_str),
}
telling = pytest.mark.parametrize("make", TELLING.values(), ids=TELLING)


def lost_by_move(old, new, keys, listed=list, **options):
    """Store `keys`, move them as the servers have `listed` them, and count the missing ones."""
    start, copy, _, drop = plan_phases(old, new, one_step=True)
    data = {name: [key for key in keys if start.readers(key) == [name]] for name in start.names}
    for source in {transfer.source for transfer in copy.transfers}:
        held = data[source].copy()
        for target, rows in copy.outgoing(source, listed(held), **options).items():
            data[target] += [held[row] for row in rows]
    for each in drop.drops:
        gone = each.select(listed(data[each.node]), rows=True, **options)
        data[each.node] = [key for row, key in enumerate(data[each.node]) if row not in gone]
    return sum(key not in data[drop.readers(key)[0]] for key in keys)


def encoded(keys):
    return [key.encode() for key in keys]


@telling
@pytest.mark.parametrize(("before", "after"), [(3, 4), (1, 2), (2, 1)])
def test_a_move_refuses_bytes_whose_text_has_another_owner(make, before, after):
    _, copy, _, drop = plan_phases(make(NAMES[:before]), make(NAMES[:after]))
    for keys in BYTES, np.array(BYTES), pa.array(BYTES), [*TEXTS, *map(bytearray, BYTES)]:
        for work in copy.transfers[0], drop.drops[0]:
            with pytest.raises(KeyTypeError, match="as_bytes"):
                work.select(keys)
        with pytest.raises(KeyTypeError, match="as_bytes"):
            copy.outgoing(NAMES[0], iter(keys) if isinstance(keys, list) else keys)


@telling
def test_a_move_loses_no_key_in_the_form_of_the_service(make):
    old, new = make(NAMES[:3]), make(NAMES)
    assert lost_by_move(old, new, BYTES, as_bytes=True) == 0
    assert lost_by_move(old, new, [*TEXTS, "ключ"]) == 0
    assert lost_by_move(old, new, TEXTS, lambda keys: pa.array(keys, pa.string())) == 0
    assert lost_by_move(old, new, TEXTS, encoded, as_bytes=True) > 0  # what the refusal prevents


def test_one_key_in_a_batch_is_enough_for_the_refusal():
    make = modulo(lambda key: zlib.crc32(key.encode("latin-1") if isinstance(key, str) else key))
    old = make(NAMES[:3])
    odd = next(key for key in (f"é{n}" for n in range(50)) if old[key] != old[key.encode()])
    drop = plan_phases(old, make(NAMES))[-1].drops[0]
    harmless = [*BYTES, b"\xff", "ключ".encode()]  # the last two are no text of this function
    assert drop.select(harmless) == drop.select(harmless, as_bytes=True)
    with pytest.raises(KeyTypeError, match="as_bytes"):
        drop.select([*harmless, odd.encode()])


@pytest.mark.parametrize(
    "make",
    [HashRing, JumpHash, tooz.HashRing, modulo(zlib.crc32), modulo(of_utf8)],
    ids=["ring", "jump", "tooz", "only bytes", "both alike"],
)
def test_a_move_takes_bytes_that_can_mean_only_one_node(make):
    assert lost_by_move(make(NAMES[:3]), make(NAMES), [*BYTES, b"\xff", b""]) == 0


def test_a_move_takes_the_floats_of_a_function():
    make = modulo(of_str)
    assert lost_by_move(make(NAMES[:3]), make(NAMES), [n / 4 for n in range(40)], np.array) == 0


@telling
def test_the_texts_of_uuid_keys_have_the_owners_of_str(make):
    ids = [uuid.uuid5(uuid.NAMESPACE_OID, key) for key in TEXTS]
    old, new, texts = make(NAMES[:3]), make(NAMES), list(map(str, ids))
    keys, drop = uuid_keys(ids, "text"), plan_phases(old, new)[-1].drops[0]
    joined = np.concatenate([keys[:9], keys[9:]])
    for ask in (
        lambda keys: moved(old, new, keys).after,
        lambda keys: assign_bounded(new, keys),
        lambda keys: drop.select(keys, rows=True),
    ):
        for each in keys, joined, keys[np.arange(len(ids))], pickle.loads(pickle.dumps(keys)):
            assert ask(each).tolist() == ask(texts).tolist()
    assert keys.tolist() == encoded(texts)
    assert moved(old, new, keys.tolist()).after.tolist() != moved(old, new, texts).after.tolist()
