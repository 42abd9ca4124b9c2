"""SCAN's cursors.  Each names a shard and a 48-bit position in it, and covers all that follows.

    below level 3   position * number of shards + shard
    from level 3    2^53 - 2^38 + the shard's first slot * 2^24 + position / 2^24

JavaScript rounds numbers above 2^53, which the first form exceeds with more than 32 shards.  The
second also outlives a split: the lower half goes on at the position, and the upper begins anew.

Both forms are read.  Up to 31 shards they cannot be confused.  With more, the first form takes all
numbers below 2^53, and one in 2^24 of its cursors is misread as the second.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from typing import Final

from ringleader.node.cluster.slots import SLOTS
from ringleader.node.store.scan import CURSOR_GRAIN

_LEVEL: Final = 3
_GRAINS: Final = 2**48 // CURSOR_GRAIN
_BASE: Final = 2**53 - SLOTS * _GRAINS


def decode(cursor: int, shard_of_slot: Sequence[int]) -> tuple[int, int]:
    """The shard, and the position in it.  Shards are numbered in the order of their slots."""
    slot, grains = divmod(cursor - _BASE, _GRAINS)
    if 0 <= slot < SLOTS:
        shard = shard_of_slot[slot]
        if slot == bisect_left(shard_of_slot, shard):
            return shard, grains * CURSOR_GRAIN
    position, shard = divmod(cursor, shard_of_slot[-1] + 1)
    return shard, position


def following(shard: int, position: int, shard_of_slot: Sequence[int], level: int) -> int:
    """The cursor after a shard has answered with this position.  For both, 0 is the end."""
    count = shard_of_slot[-1] + 1
    if not position:
        shard += 1
    if shard == count:
        return 0
    if level < _LEVEL:
        return position * count + shard
    return _BASE + bisect_left(shard_of_slot, shard) * _GRAINS + position // CURSOR_GRAIN
