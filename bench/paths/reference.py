"""The ring in plain Python as a contestant, which shows what the native code gains.

The reference is private. So it is absent from the older versions that `bench compare` runs.
"""

import numpy as np
from numpy.typing import NDArray

from bench.page.contents import REFERENCE
from bench.support.cases import VNODES
from bench.support.harness import Absent, Contestant
from ringleader import HashRing
from ringleader._reference import ring
from ringleader._reference.keys import Column

_IS_OLDER = not hasattr(ring, "State")
_ABSENT = Absent(REFERENCE, "this version has another reference")


def looking_up(on: HashRing, keys: NDArray[np.uint64]) -> Contestant | Absent:
    """Return the contestant that finds the owners of these keys."""
    if _IS_OLDER:
        return _ABSENT
    tokens, owners = on.tokens, on.token_owners
    state = ring.State(0, 0, 0, tuple(on.names), np.bincount(owners), tokens[np.argsort(owners)])

    def look_up() -> list[int]:
        return [state.owner(state.hash(data)) for data in Column(keys).tolist(0, len(keys))]

    assert np.array_equal(look_up(), on.lookup(keys))
    return Contestant(REFERENCE, look_up, len(keys), "ours")


def building(built: HashRing) -> Contestant | Absent:
    """Return the contestant that places the points of this ring."""
    if _IS_OLDER:
        return _ABSENT

    def build() -> NDArray[np.uint32]:
        return ring.State(0, 0, 0, tuple(built.names), [VNODES] * len(built)).owners()

    assert np.array_equal(build(), built.token_owners)
    return Contestant(REFERENCE, build, built.point_count, "ours")
