"""The order in which SCAN walks through the keys: by a 48-bit hash.

Sorting all keys is slow, so a scan builds an index once and reuses it.  New keys are kept in a
separate list.  Deleted keys stay in the index and are skipped.  The index is dropped if there are
too many of either, or after a minute without a SCAN.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Collection
from itertools import islice
from typing import Final

from ringleader import hashing

HASH_BITS: Final = 48
HASH_END: Final = 2**HASH_BITS
_SHIFT: Final = 64 - HASH_BITS
#: Limit of new keys: this many, plus a sixteenth of the index.
_ADDED_MAX: Final = 1024
#: How long the index is kept after the last SCAN, in ms of the store's time.
_IDLE_MS: Final = 60_000


class ScanIndex:
    """The keys, sorted by hash.

    added       new keys that are not hashed yet.  Code that creates a key appends it.
    used_ms     the clock at the last SCAN.
    """

    __slots__ = ("_count", "_hashes", "_keys", "_later", "added", "used_ms")

    def __init__(self, keys: Collection[bytes], now_ms: int) -> None:
        listed = list(keys)
        self._count = len(listed)
        self._hashes: list[int] = []
        self._keys: list[bytes] = []
        if listed:
            hashes = hashing.xxh3_64_column(listed) >> _SHIFT
            order = hashes.argsort()
            self._hashes = hashes[order].tolist()
            self._keys = [listed[at] for at in order.tolist()]
        #: (hash, key) of the new keys, sorted.
        self._later: list[tuple[int, bytes]] = []
        self.added: list[bytes] = []
        self.used_ms = now_ms

    def is_useful(self, key_count: int, now_ms: int) -> bool:
        """Whether the index is still worth its memory."""
        room = _ADDED_MAX + self._count // 16
        return (
            len(self.added) + len(self._later) <= room
            and self._count <= 2 * key_count + _ADDED_MAX
            and now_ms - self.used_ms <= _IDLE_MS
        )

    def step(self, present: Collection[bytes], cursor: int, count: int) -> tuple[int, list[bytes]]:
        """Visit `count` keys from `cursor` on.  Returns the next cursor (0: done) and the keys.

        Keys with the same hash are returned together, even beyond `count`.  O(count), plus sorting
        the new keys.
        """
        if self.added:
            self._later += [(hashing.xxh3_64(key) >> _SHIFT, key) for key in self.added]
            self._later.sort()
            self.added.clear()
        start = bisect_left(self._hashes, cursor)
        end = start + count
        following = HASH_END
        if end < self._count:
            end = bisect_right(self._hashes, self._hashes[end - 1], end)
            following = self._hashes[end - 1] + 1 if end < self._count else HASH_END
        found = self._keys[start:end]
        later = self._later
        if later:
            first = bisect_left(later, (cursor, b""))
            last = bisect_left(later, (following, b""))
            if last - first > count:
                # Stop after `count` new keys, and cut the indexed keys at the same hash.
                last = bisect_left(later, (later[first + count - 1][0] + 1, b""))
                following = later[last - 1][0] + 1
                found = self._keys[start : bisect_left(self._hashes, following, start)]
            found += [key for _, key in islice(later, first, last)]
            found = list(dict.fromkeys(found))
        found = [key for key in found if key in present]
        return (0 if following >= HASH_END else following), found
