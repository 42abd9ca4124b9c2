"""`assign_bounded` with c=1, against a plain model of docs/formats/placement.md."""

import math
import random
import zlib
from collections import Counter
from decimal import Decimal
from fractions import Fraction

import numpy as np
import pytest
from placement.test_locators import KINDS

from ringleader import HashRing, errors
from ringleader.compat import uhashring
from ringleader.hashing import xxh3_64
from ringleader.placement import (
    BoundedKeys,
    BoundedLoads,
    FunctionLocator,
    KetamaRing,
    Rendezvous,
    assign_bounded,
)
from ringleader.placement.bounded import capacities

FILES = [f"train-{number:06}.tar" for number in range(1024)]
NAMES = [f"10.0.0.{number}:11211" for number in range(10)]


def rank(key):
    """rehash(H(key), 0) of the format."""
    z = xxh3_64(key)
    z = (z ^ z >> 30) * 0xBF58476D1CE4E5B9 % 2**64
    z = (z ^ z >> 27) * 0x94D049BB133111EB % 2**64
    return z ^ z >> 31


def shares_of(locator, count):
    weights = {node.name: Fraction(repr(node.weight)) for node in locator.nodes}
    return {name: count * weight / sum(weights.values()) for name, weight in weights.items()}


def model(locator, keys):
    shares, owned = shares_of(locator, len(keys)), Counter(locator[key] for key in keys)
    room = {name: math.floor(share) for name, share in shares.items()}
    uneven = [name for name in shares if shares[name] != room[name]]
    uneven.sort(key=lambda name: room[name] - owned[name])
    for name in uneven[: len(keys) - sum(room.values())]:
        room[name] += 1
    found, live = {}, sum(node.weight > 0 for node in locator.nodes)
    for tried in 1, live:
        for key in sorted(set(keys) - set(found), key=rank):
            if name := next((it for it in locator.get_nodes(key, tried) if room[it]), None):
                found[key] = name
                room[name] -= 1
    return [found[key] for key in keys]


def assigned(locator, keys, c=1):
    return [locator.names[at] for at in assign_bounded(locator, keys, c)]


@pytest.mark.parametrize("make", [HashRing, Rendezvous])
@pytest.mark.parametrize("seed", range(8))
def test_it_agrees_with_the_model(make, seed):
    dice = random.Random(seed)
    weights = {name: dice.choice([0, 0.1, 1 / 3, 1, 1, 2.5]) for name in NAMES} | {"a": 1}
    locator = make(weights)
    for count in 0, 1, 5, dice.randrange(300):
        keys = dice.sample(FILES, count)
        assert assigned(locator, keys) == model(locator, keys)


@pytest.mark.parametrize("kind", KINDS, ids=lambda it: it.name)
def test_every_locator_gives_exact_shares_and_diverts_the_fewest_keys(kind):
    locator, keys = kind.make(NAMES), FILES[:143]
    found, owners = assigned(locator, keys), [locator[key] for key in keys]
    assert sorted(Counter(found).values()) == [14] * 7 + [15] * 3
    assert assigned(locator, keys[::-1]) == found[::-1]
    beyond = [count - 14 for count in Counter(owners).values() if count > 14]
    assert sum(map(str.__ne__, found, owners)) == sum(beyond) - min(3, len(beyond))


def test_functions_adapters_and_repeated_keys_get_exact_shares():
    weights = {"c": 3, "a": 1, "drained": 0, "b": 2}
    function = FunctionLocator(lambda key: zlib.crc32(key.encode()) % 4, weights)
    for keys in FILES[:60], ["same"] * 60:
        for locator in function, HashRing(weights):
            assert Counter(assigned(locator, keys)) == {"a": 10, "b": 20, "c": 30}
        adapter = uhashring.HashRing(NAMES[:4])
        assert np.bincount(assign_bounded(adapter, keys, 1)).tolist() == [15] * 4


def test_a_node_without_a_point_gets_no_key():
    ring = KetamaRing({"a": 1, "b": 500, "c": 500}, flavor="libketama")
    assert Counter(assigned(ring, FILES)) == {"b": 512, "c": 512}


def test_few_files_move_when_a_worker_leaves():
    workers = [f"host-{number}" for number in range(64)]
    before, after = assigned(HashRing(workers), FILES), assigned(HashRing(workers[1:]), FILES)
    assert set(Counter(before).values()) == {16}
    assert set(Counter(after).values()) == {16, 17}
    assert sum(map(str.__ne__, before, after)) < len(FILES) / 10


def test_only_a_whole_column_takes_1():
    ring, keys = HashRing(NAMES), FILES[:20]
    for one in 1.0, Fraction(1), Decimal(1), np.float32(1), np.int64(1):
        assert assigned(ring, keys, one) == assigned(ring, keys)
    with pytest.raises(errors.SettingTypeError):
        assign_bounded(ring, keys, True)
    with pytest.raises(errors.SettingError, match="least"):
        assign_bounded(ring, keys, 0.999)
    for kind in BoundedKeys, BoundedLoads:
        with pytest.raises(errors.SettingError, match="above"):
            kind(ring, 1)
    with pytest.raises(errors.SettingError, match="above"):
        capacities(ring.nodes, 20, 1)
