"""`ringleader.reference` answers as the compiled ring does, without its code."""

import numpy as np
import pytest

from ringleader import HashRing, reference
from ringleader.errors import SettingError, SettingTypeError
from ringleader.placement import Maglev


@pytest.mark.parametrize("hash", ["xxh3", "xxh64", "murmur3", "siphash13"])
def test_the_ring_agrees(hash: str) -> None:
    ring = HashRing({"a": 1, "b": 2.5, "c": 0}, vnodes=8, hash=hash, seed=7)
    ring.add_node("ab")
    plain = reference.Ring(ring)
    assert plain.names == ring.names
    assert np.array_equal(plain.tokens, ring.tokens)
    assert np.array_equal(plain.token_owners, ring.token_owners)
    for keys in np.arange(20), ["x", b"y", 3]:
        assert np.array_equal(plain.lookup(keys), ring.lookup(keys))
    assert (plain.get_node("x"), plain.get_nodes("x", 3)) == (ring["x"], ring.get_nodes("x", 3))


def test_what_it_cannot_place_again_is_refused() -> None:
    with pytest.raises(SettingError, match="balanced"):
        reference.Ring(HashRing(["a"], placement="balanced"))
    with pytest.raises(SettingTypeError, match="HashRing"):
        reference.Ring(Maglev(["a"]))  # type: ignore[arg-type]
