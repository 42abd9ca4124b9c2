"""Keys, values and expiries: the operations that commands are built from.

Values are bytes, or dicts of bytes for hashes.  They are in a C table (`kernels.keyspace`), which
takes half of a dict's memory and applies a batch of plain SETs in one call, without creating
objects.  Expiries are in a separate dict and in a heap.  A heap item is valid only while it agrees
with that dict.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from heapq import heappop, heappush
from itertools import islice
from typing import Final, TypeAlias

from ringleader.hashing import redis_slot_column
from ringleader.kernels import keyspace
from ringleader.node.replies import INT64_MAX, CommandError, Reply
from ringleader.node.store.scan import ScanIndex

Value: TypeAlias = "bytes | dict[bytes, bytes]"

WRONG_TYPE: Final = "WRONGTYPE Operation against a key holding the wrong kind of value"
NEVER: Final = 2**63

# Measured memory overhead of a key, a field and a hash.
KEY_OVERHEAD_BYTES: Final = 48
FIELD_OVERHEAD_BYTES: Final = 120
HASH_OVERHEAD_BYTES: Final = 200


class Keys(ABC):
    """The keys of one shard.

    now         the latest time of any entry, in ms since 1970.  Invariant: never goes back.
    clock       the current reader's time, for TTL: `now`, or its own clock if that is ahead.
    data        the keys.  Invariant: no empty dict.
    expires     when keys expire, in ms.  Invariant: its keys are in `data`.
    hash_bytes  approximate memory of all hashes, without their keys.
    mark        grows when a watched key is modified, and when new keys are watched.
    armed       watched keys, and the mark of their last modification.  Invariant: <= mark.
    armed_until when each watch ends, in ms; earliest first.
    hide_ms     keys with an expiry <= this are hidden.  Set only in `Store.apply` and `read`.
    """

    __slots__ = (
        "_heap",
        "_index",
        "armed",
        "armed_until",
        "clock",
        "data",
        "expires",
        "hash_bytes",
        "hide_ms",
        "mark",
        "now",
    )

    def __init__(self) -> None:
        self.now = 0
        self.clock = 0
        self.data = keyspace.Keyspace()
        self.expires: dict[bytes, int] = {}
        self.hash_bytes = 0
        self.mark = 0
        self.armed: dict[bytes, int] = {}
        self.armed_until: dict[bytes, int] = {}
        self.hide_ms: int | None = None
        #: (expiry, key).  Items that disagree with `expires` are outdated, and skipped.
        self._heap: list[tuple[int, bytes]] = []
        self._index: ScanIndex | None = None

    @abstractmethod
    def run_all(self, commands: list[list[bytes]]) -> list[Reply]:
        """Run the commands of a transaction.  Only `Store` knows the table of commands."""

    # --- all keys --------------------------------------------------------------------------------

    @property
    def count(self) -> int:
        """The number of keys."""
        return len(self.data)

    @property
    def size(self) -> int:
        """Approximate memory of keys and values, in bytes."""
        return self.data.byte_count + KEY_OVERHEAD_BYTES * len(self.data) + self.hash_bytes

    @property
    def next_due_ms(self) -> int | None:
        """When the next key expires; None if no key has an expiry."""
        heap, expires = self._heap, self.expires
        while heap:
            moment, key = heap[0]
            if expires.get(key) == moment:
                return moment
            heappop(heap)
        return None

    def is_hidden(self, key: bytes) -> bool:
        """Whether a stored key is hidden from the current reader."""
        return self.hide_ms is not None and self.expires.get(key, NEVER) <= self.hide_ms

    def hidden_count(self) -> int:
        """The number of keys hidden from the current reader; O(keys with an expiry) if any."""
        if self.hide_ms is None:
            return 0
        return sum(moment <= self.hide_ms for moment in self.expires.values())

    def keys_in_slot(self, slot: int) -> list[bytes]:
        """The keys of a slot that the current reader may see; O(keys)."""
        if not self.data:
            return []
        keys = list(self.data)
        found = [keys[place] for place in (redis_slot_column(keys) == slot).nonzero()[0].tolist()]
        return [key for key in found if not self.is_hidden(key)]

    def scan_index(self) -> ScanIndex:
        """The index for SCAN; O(keys log keys) if it has to be built."""
        index = self._index
        if index is None or not index.is_useful(len(self.data), self.clock):
            index = self._index = ScanIndex(self.data, self.clock)
        index.used_ms = self.clock
        return index

    def drop_idle(self, clock_ms: int) -> None:
        """Drop an unused SCAN index.  Also called periodically, for stores without writes."""
        if self._index is not None and not self._index.is_useful(
            len(self.data), max(self.now, clock_ms)
        ):
            self._index = None

    # --- single keys -----------------------------------------------------------------------------

    def string(self, key: bytes) -> bytes | None:
        """The string under a key.

        Raises:
            CommandError: it holds a hash.
        """
        value = self.data.get(key)
        if value.__class__ is dict:
            raise CommandError(WRONG_TYPE)
        return value  # type: ignore[return-value]

    def hash(self, key: bytes) -> dict[bytes, bytes] | None:
        """The hash under a key, not to be changed.

        Raises:
            CommandError: it holds a string.
        """
        value = self.data.get(key)
        if value.__class__ is bytes:
            raise CommandError(WRONG_TYPE)
        return value  # type: ignore[return-value]

    def hash_to_write(self, key: bytes) -> dict[bytes, bytes]:
        """The hash under a key, created if missing.  The caller must call `put_field` and
        `touched`.

        Raises:
            CommandError: it holds a string.
        """
        fields = self.hash(key)
        if fields is None:
            fields = self.data[key] = {}
            self.hash_bytes += HASH_OVERHEAD_BYTES
            if self._index is not None:
                self._index.added.append(key)
        return fields

    def put_field(self, fields: dict[bytes, bytes], field: bytes, value: bytes) -> None:
        """Set a field of a hash."""
        old = fields.get(field)
        if old is None:
            self.hash_bytes += len(field) + len(value) + FIELD_OVERHEAD_BYTES
        else:
            self.hash_bytes += len(value) - len(old)
        fields[field] = value

    def remove_field(self, fields: dict[bytes, bytes], field: bytes) -> None:
        """Remove a field of a hash, if it is there."""
        old = fields.pop(field, None)
        if old is not None:
            self.hash_bytes -= len(field) + len(old) + FIELD_OVERHEAD_BYTES

    def put(self, key: bytes, value: bytes) -> None:
        """Set a key to a string; its expiry stays."""
        if self._index is not None and key not in self.data:
            self._index.added.append(key)
        if self.hash_bytes:  # else there is no hash that this could replace
            self.hash_bytes -= hash_size(self.data.get(key))
        self.data[key] = value
        if key in self.armed:
            self.touched(key)

    def set(self, key: bytes, value: bytes) -> None:
        """Set a key to a string that does not expire."""
        self.put(key, value)
        self.expires.pop(key, None)

    def remove(self, key: bytes) -> bool:
        """Remove a key.  Returns whether it existed."""
        old = self.data.pop(key, None)
        if old is None:
            return False
        self.hash_bytes -= hash_size(old)
        self.expires.pop(key, None)
        if key in self.armed:
            self.touched(key)
        return True

    def expire_at(self, key: bytes, moment: int) -> None:
        """Set the expiry of an existing key, in ms.  If `moment` <= `now`, remove the key.

        `moment` is clamped to `INT64_MAX`: commands refuse more, and a snapshot cannot hold more.
        """
        moment = min(moment, INT64_MAX)
        if moment <= self.now:
            self.remove(key)
            return
        if self.expires.get(key) != moment:
            self.expires[key] = moment
            heappush(self._heap, (moment, key))
        if key in self.armed:
            self.touched(key)

    def persist(self, key: bytes) -> bool:
        """Remove a key's expiry.  Returns whether it had one."""
        if self.expires.pop(key, None) is None:
            return False
        if key in self.armed:
            self.touched(key)
        return True

    def touched(self, key: bytes) -> None:
        """Record a modification for WATCH.  Every write calls this, or a method above that does."""
        if key in self.armed:
            self.mark += 1
            self.armed[key] = self.mark

    def drop_due(self, key: bytes) -> None:
        """Remove a key if it has expired."""
        if self.expires.get(key, NEVER) <= self.now:
            self.remove(key)

    def disarm(self, count: int) -> None:
        """Forget the `count` watched keys whose watches end first."""
        for key in list(islice(self.armed_until, count)):
            del self.armed_until[key], self.armed[key]


def hash_size(value: Value | None) -> int:
    """Memory of a hash without its key; 0 for other values.  O(fields)."""
    if not isinstance(value, dict):
        return 0
    total = sum(map(len, value)) + sum(map(len, value.values()))
    return total + FIELD_OVERHEAD_BYTES * len(value) + HASH_OVERHEAD_BYTES
