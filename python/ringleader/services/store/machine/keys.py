"""Keys, values and expiries: the operations that commands are built from.

They are all in C trees (`kernels.keyspace`), where no change takes more than O(log keys) and a copy
takes O(1).  A value is bytes, or `Fields` for a hash.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping
from itertools import islice
from operator import attrgetter
from typing import Any, Final

from ringleader.kernels import keyspace
from ringleader.limits import SLOT_DUE_KEYS_MAX, STORE_STEP_ITEMS, STORE_STEP_PAGES
from ringleader.runtime.base.replies import INT64_MAX, CommandError, Reply

WRONG_TYPE: Final = "WRONGTYPE Operation against a key holding the wrong kind of value"
SLOTS: Final = 2**14
NEVER: Final = 2**63
#: As `hide_ms`: before every expiry.
HIDE_NONE: Final = -1

# Measured memory overhead of a key, a field and a hash.
KEY_OVERHEAD_BYTES: Final = 48
FIELD_OVERHEAD_BYTES: Final = 66
HASH_OVERHEAD_BYTES: Final = 100
#: In a snapshot: the two lengths of a key or field, and an expiry without its key's bytes.
PACKED_OVERHEAD_BYTES: Final = 4
PACKED_EXPIRY_BYTES: Final = 11


def sweeping() -> Iterator[None]:
    """Free, in short steps, what the stores of this process have let go.  Writes do some too."""
    while keyspace.sweep(STORE_STEP_ITEMS) or keyspace.trim(STORE_STEP_PAGES):
        yield


def count_in_slot(data: keyspace.Keyspace, slot: int, hide_ms: int = HIDE_NONE) -> int:
    """The keys of a slot.  Of the shard's due keys, `SLOT_DUE_KEYS_MAX` at most are left out."""
    if not 0 <= slot < SLOTS:
        return 0
    return data.count_in_slot(slot, min(data.due_count(hide_ms), SLOT_DUE_KEYS_MAX))


class Expiries(Mapping[bytes, int]):
    """A view of when keys expire, in ms; earliest first."""

    __slots__ = ("_data",)

    def __init__(self, data: keyspace.Keyspace) -> None:
        self._data = data

    def __len__(self) -> int:
        return self._data.expiry_count

    def __iter__(self) -> Iterator[bytes]:
        return iter(self._data.listed(0, len(self), INT64_MAX)[1])

    def __getitem__(self, key: bytes) -> int:
        moment = self._data.expiry(key)
        if moment is None:
            raise KeyError(key)
        return moment

    def __repr__(self) -> str:
        return repr(dict(self))


class Keys(ABC):
    """The keys of one shard.

    now         the latest time of any entry, in ms since 1970.  Invariant: never goes back.
    clock       the current reader's time, for TTL: `now`, or its own clock if that is ahead.
    data        the keys.  Invariant: no empty hash.
    expires     the expiries in `data`.
    mark        grows when a watched key is modified, and when new keys are watched.
    armed       watched keys, and the mark of their last modification.  Invariant: <= mark.
    armed_until when each watch ends, in ms; earliest first.
    hide_ms     keys with an expiry <= this are hidden.  Set only in `Store.apply` and `read`.
    """

    __slots__ = (
        "clock",
        "data",
        "expires",
        "hide_ms",
        "now",
        "watch_version",
        "watched",
        "watched_until",
    )

    def __init__(self) -> None:
        self.now = 0
        self.clock = 0
        self.data = keyspace.Keyspace()
        self.expires = Expiries(self.data)
        self.watch_version = 0
        self.watched: dict[bytes, int] = {}
        self.watched_until: dict[bytes, int] = {}
        self.hide_ms = HIDE_NONE

    @abstractmethod
    def run_all(self, commands: list[list[bytes]]) -> list[Reply]:
        """Run the commands of a transaction.  Only `Store` knows the table of commands."""

    @abstractmethod
    def internal_error(self, error: Exception) -> Reply:
        """Answer a command that hit a bug."""

    # --- all keys --------------------------------------------------------------------------------

    @property
    def count(self) -> int:
        """The number of keys."""
        return len(self.data)

    @property
    def size(self) -> int:
        """Approximate memory of keys and values, in bytes."""
        data = self.data
        hashes = HASH_OVERHEAD_BYTES * data.hash_count + FIELD_OVERHEAD_BYTES * data.field_count
        return data.key_bytes + data.value_bytes + KEY_OVERHEAD_BYTES * len(data) + hashes

    @property
    def snapshot_size(self) -> int:
        """Approximate bytes of a snapshot."""
        data = self.data
        items = PACKED_OVERHEAD_BYTES * (len(data) + data.field_count)
        expiry = data.key_bytes // (len(data) or 1) + PACKED_EXPIRY_BYTES
        return data.key_bytes + data.value_bytes + items + expiry * data.expiry_count

    #: When the next key expires; None if no key has an expiry.  Every read asks, so this runs no
    #: Python code.
    next_due_ms: Any = property(attrgetter("data.next_due"))

    # --- single keys -----------------------------------------------------------------------------

    def string(self, key: bytes) -> bytes | None:
        """The string under a key.

        Raises:
            CommandError: it holds a hash.
        """
        value = self.data.get(key)
        if value.__class__ is keyspace.Fields:
            raise CommandError(WRONG_TYPE)
        return value  # type: ignore[return-value]

    def hash(self, key: bytes) -> keyspace.Fields | None:
        """The hash under a key, as it is now.  Writes to it cost more while this is held.

        Raises:
            CommandError: it holds a string.
        """
        value = self.data.get(key)
        if value.__class__ is bytes:
            raise CommandError(WRONG_TYPE)
        return value  # type: ignore[return-value]

    def put_fields(self, key: bytes, pairs: list[bytes]) -> int:
        """Set [field, value, ...] in a hash, created if missing.  Returns how many are new.

        Raises:
            CommandError: it holds a string.
        """
        self.hash(key)
        count = self.data.set_fields(key, pairs)
        self.touched(key)
        return count

    def put(self, key: bytes, value: bytes) -> None:
        """Set a key to a string; its expiry stays."""
        self.data.put(key, value, True)
        if key in self.watched:
            self.touched(key)

    def set(self, key: bytes, value: bytes) -> None:
        """Set a key to a string that does not expire."""
        self.data.put(key, value, False)
        if key in self.watched:
            self.touched(key)

    def set_all(self, pairs: list[bytes]) -> None:
        """`set` for [key, value, ...]."""
        self.data.set_all(pairs)
        if self.watched:
            self._touched_all(pairs[::2])

    def remove(self, key: bytes) -> bool:
        """Remove a key.  Returns whether it existed."""
        return self.remove_all([key]) == 1

    def remove_all(self, keys: list[bytes], due_ms: int | None = None) -> int:
        """Remove these keys, or those of them that expire by `due_ms`.  Returns how many."""
        removed = self.data.remove_all(keys, due_ms)
        if self.watched:
            self._touched_all(removed)
        return len(removed)

    def expire_at(self, key: bytes, moment: int) -> None:
        """Set the expiry of an existing key, in ms.  If `moment` <= `now`, remove the key.

        `moment` is clamped to `INT64_MAX`: commands refuse more, and a snapshot cannot hold more.
        """
        moment = min(moment, INT64_MAX)
        if moment <= self.now:
            self.remove(key)
            return
        self.data.expire(key, moment)
        if key in self.watched:
            self.touched(key)

    def persist(self, key: bytes) -> bool:
        """Remove a key's expiry.  Returns whether it had one."""
        if self.data.expiry(key) is None:
            return False
        self.data.expire(key, None)
        if key in self.watched:
            self.touched(key)
        return True

    def touched(self, key: bytes) -> None:
        """Record a modification for WATCH.  Every write calls this, or a method above that does."""
        if key in self.watched:
            self.watch_version += 1
            self.watched[key] = self.watch_version

    def _touched_all(self, keys: list[bytes]) -> None:
        for key in filter(self.watched.__contains__, keys):
            self.touched(key)

    def drop_due(self, key: bytes) -> None:
        """Remove a key if it has expired."""
        self.remove_all([key], self.now)

    def drop_watches(self, count: int) -> None:
        """Forget the `count` watched keys whose watches end first."""
        if count >= len(self.watched):
            self.watched.clear()
            self.watched_until.clear()
        for key in list(islice(self.watched_until, count)):
            del self.watched_until[key], self.watched[key]
