# cython: auto_pickle=False
"""Keeps the decoded values of a member's objects from one call to the next.

There is one rule of ownership: **an entry is either in the cache, or belongs to one call.** A call
removes the entries that it uses, and puts them back when it ends. If an entry is not there, the
call decodes a new one. An entry is compared with the rows before each use, so one that is lost,
outdated or made twice costs only time.

To spare that time, the calls that need large entries of an object take turns. An object has one
queue, and a call uses one object, so no two calls can wait for each other. A method that runs for
longer than its entries take to decode loses its turn, so that it holds up no other call.

A field that is far above the limit would make each call decode for many seconds, and needs its
memory during those calls anyway. So the last such *oversized* entry stays in addition to the limit.
"""

from __future__ import annotations

import threading
from collections import OrderedDict
from collections.abc import Callable
from typing import Any, NamedTuple, TypeAlias, TypeVar

from ringleader._internal.mutex import interrupt_safe
from ringleader.limits import (
    OBJECT_CACHE_BYTES,
    OBJECT_CACHE_ENTRY_BYTES,
    OBJECT_CACHE_OVERSIZED_BYTES,
    OBJECT_CACHE_SMALL_BYTES,
    OBJECT_CONVERSION_S,
    OBJECT_DECODED_BYTES_PER_S,
    OBJECT_QUICK_BYTES,
    OBJECT_SLOW_METHOD_S,
)
from ringleader.services.objects.codec import Codec
from ringleader.services.objects.rows import RowView, size_of

#: The kind and the name of an object.
ObjectKey: TypeAlias = tuple[str, str]
#: The stored name of a field or a table, the function that loads it, and the class of its entry.
_EntryKey: TypeAlias = tuple[str, Any, type]


class Entry:
    """What is kept of one field or table.

    Attributes:
        is_whole: False until it is filled and while it changes, and so also after an interruption.
        is_exposed: whether the running method could change its values, or keep them.
        size: the stored bytes that it stands for.
        memory: the bytes that its values take. It changes only while a call has the entry.
        item_count: the number of its items, or 0 if their number adds nothing to a call's cost.
        field: the name of the field to which it belongs.
    """

    def __init__(self) -> None:
        self.is_whole = self.is_exposed = False
        self.size = self.memory = self.item_count = 0
        self.field = ""

    def end_call(self) -> None:
        """Forget all that the call has changed, or to which anything else still refers."""


class Cost(NamedTuple):
    """The size of a plain field in one object, and what the last call has spent on it."""

    name: str
    item_count: int
    size: int
    memory: int
    seconds: float


class Damage(NamedTuple):
    """A table in which some items repeat the key of another, and the scheme of its keys."""

    field: str
    duplicates: int
    scheme: int


class _Entries(OrderedDict[_EntryKey, Entry]):
    """The entries of one object, the least recently used first.

    Attributes:
        row_count_max: the most rows that the object has had in a call that used these.
        is_forgotten: whether the entries that calls still have must not come back.
    """

    row_count_max = 0
    is_forgotten = False


_Entry = TypeVar("_Entry", bound=Entry)


class _Oversized(NamedTuple):
    """An entry that is kept apart from the others, and does not count towards their limit."""

    key: ObjectKey
    entry_key: _EntryKey
    entry: Entry
    row_count_max: int


class Cache:
    """The entries of all objects. Above the limit, the least recently used are dropped.

    Attributes:
        memory, memory_max: the bytes of the entries that no call has, and their limit.
        costs: the cost of each field that is large in some object, by kind and field.
        damage: the damaged tables that calls have met, by object and stored name.
    """

    def __init__(self) -> None:
        self.memory, self.memory_max = 0, OBJECT_CACHE_BYTES
        self.costs: dict[tuple[str, str], Cost] = {}
        self.damage: dict[tuple[ObjectKey, str], Damage] = {}
        #: Guards `memory` and what follows. Nobody waits or frees an entry while holding it.
        self._lock = interrupt_safe(threading.RLock())
        self._objects: OrderedDict[ObjectKey, _Entries] = OrderedDict()
        self._oversized: _Oversized | None = None
        #: The call whose turn it is, and then those that wait. No queue is empty.
        self._queues: dict[ObjectKey, list[Loan]] = {}

    def follow(self, key: ObjectKey, row_count: int) -> None:
        """Note that an object has lost rows. Its entries go once half of its rows have gone."""
        for kept in (self._objects.get(key), self._oversized_of(key)):
            if kept is not None and 2 * row_count < kept.row_count_max:
                self.forget(key)

    def _oversized_of(self, key: ObjectKey) -> _Oversized | None:
        oversized = self._oversized
        return oversized if oversized is not None and oversized.key == key else None

    def forget(self, key: ObjectKey) -> None:
        """Drop the entries and the costs of an object."""
        with self._lock:
            oversized = self._oversized_of(key)  # it is freed only after the lock is released
            if oversized is not None:
                self._oversized = None
            if (entries := self._objects.pop(key, None)) is not None:
                entries.is_forgotten = True
                self.memory -= sum(it.memory + OBJECT_CACHE_ENTRY_BYTES for it in entries.values())
        for (kind, field), cost in self.costs.copy().items():
            if (kind, cost.name) == key:
                self.costs.pop((kind, field), None)

    def clear(self) -> None:
        """Drop all entries and costs."""
        self.costs.clear()
        with self._lock:
            keys = [*self._objects]
            if self._oversized is not None:
                keys.append(self._oversized.key)
        for key in keys:
            self.forget(key)

    def _shrink(self) -> None:
        """Drop entries until the rest is within the limit."""
        dropped = []
        with self._lock:
            while self.memory > self.memory_max and self._objects:
                key, entries = next(iter(self._objects.items()))
                if entries:
                    dropped.append(entries.popitem(last=False)[1])
                    self.memory -= dropped[-1].memory + OBJECT_CACHE_ENTRY_BYTES
                if not entries:
                    del self._objects[key]


class Loan:
    """The entries that belong to one call, and its place in the queue of its object.

    Args:
        guard: the call's `Guard`, or None if it has no deadline.
        is_command: a command waits only for the call whose turn it is, because all later commands
            of its shard wait for it.

    Attributes:
        entries: those that the call has taken.
        seconds: the time that it has spent in `paused`.
    """

    def __init__(
        self, cache: Cache, key: ObjectKey, rows: RowView, guard: Any, is_command: bool
    ) -> None:
        self.cache, self.key = cache, key
        self.entries: dict[_EntryKey, Any] = {}
        self._rows, self._guard, self._is_command = rows, guard, is_command
        self.seconds = 0.0
        self._is_queued = self._is_paused = False
        #: The entries of the object as the call has first found them.
        self._source: _Entries | None = None
        #: A lock that is released when the call gets its turn, if it has had to wait.
        self._wakeup: Any = None

    def paused(self, work: Callable[..., Any], *args: Any) -> Any:
        """Do work that is not the method's own, and so ends neither its call nor its turn."""
        if self._is_paused or self._guard is None:
            return work(*args)
        self._is_paused, began = True, self._guard.pause()
        try:
            return work(*args)
        finally:
            self._is_paused = False
            self.seconds += self._guard.resume(began)

    def take(self, kind: type[_Entry], name: str, codec: Codec) -> _Entry:
        """Return the entry of a field or a table, which is empty if the cache has none."""
        entry: _Entry | None = self.entries.get(key := (name, codec.load, kind))
        if entry is not None:
            return entry
        cache = self.cache
        while True:
            with cache._lock:
                if (source := cache._objects.get(self.key)) is None:
                    source = cache._objects[self.key] = _Entries()
                if self._source is None:
                    self._source = source
                    source.row_count_max = max(source.row_count_max, len(self._rows.base))
                found: Any = source.get(key)
                is_small = found is not None and found.memory <= OBJECT_CACHE_SMALL_BYTES
                if is_small or self._is_queued or not self._join_queue():
                    if found is not None:
                        del source[key]
                        cache.memory -= found.memory + OBJECT_CACHE_ENTRY_BYTES
                    elif (own := cache._oversized_of(self.key)) and own.entry_key == key:
                        found, cache._oversized = own.entry, None
                    entry = self.entries[key] = found or kind()
                    return entry
            self.paused(self._wait)

    def end(self) -> None:
        """Put the entries back, and let the next call have its turn."""
        if self._source is not None:
            self.paused(self._put_back, self._source)  # freeing a large entry takes seconds

    def _put_back(self, source: Any) -> None:
        cache = self.cache
        with cache._lock:
            replaced = cache._oversized
            if self._is_queued:
                self._leave_queue()
            entries = cache._objects.pop(self.key, None)
            if not source.is_forgotten:
                entries = source if entries is None else entries
                for key, entry in self.entries.items():
                    memory = entry.memory + OBJECT_CACHE_ENTRY_BYTES
                    if not entry.is_whole or entry.is_exposed or key in entries:
                        continue
                    if memory <= cache.memory_max:
                        entries[key] = entry
                        cache.memory += memory
                    elif memory >= OBJECT_CACHE_OVERSIZED_BYTES:
                        cache._oversized = _Oversized(self.key, key, entry, source.row_count_max)
            if entries is not None and (entries or self.key in cache._queues):
                cache._objects[self.key] = entries
        del replaced  # it is freed only now that the lock is released
        self.entries, self._source = {}, None
        if cache.memory > cache.memory_max:
            cache._shrink()

    # --- the queue, which is used under the cache's lock -----------------------------------------

    def _join_queue(self) -> bool:
        """Ask for a turn, and return whether the call must wait for it."""
        queue = self.cache._queues.get(self.key)
        if queue is None:
            self.cache._queues[self.key], self._is_queued = [self], True
            return False
        if not self._rows.is_large and size_of(self._rows.base.copy()) <= OBJECT_QUICK_BYTES:
            return False  # the methods of so small an object may run on the event loop
        self._wakeup = threading.Lock()
        self._wakeup.acquire()
        self._is_queued = True
        queue.insert(1 if self._is_command else len(queue), self)
        return True

    def _leave_queue(self) -> None:
        queue = self.cache._queues[self.key]
        had_turn, self._is_queued = queue[0] is self, False
        queue.remove(self)
        if not queue:
            del self.cache._queues[self.key]
        elif had_turn:
            following = queue[0]
            following._wakeup.release()

    def _wait(self) -> None:
        """Wait until it is this call's turn, and end the turn of any slow method meanwhile."""
        first, method_s, turn_s = self, 0.0, 0.0
        while not self._wakeup.acquire(True, OBJECT_SLOW_METHOD_S):
            with self.cache._lock:
                queue = self.cache._queues.get(self.key, [self])
                if queue[0] is not first or first is self:
                    first, method_s, turn_s = queue[0], 0.0, 0.0
                    continue
                turn_s += OBJECT_SLOW_METHOD_S
                if not first._is_paused:
                    method_s += OBJECT_SLOW_METHOD_S
                memory = sum([entry.memory for entry in first.entries.copy().values()])
                if method_s > memory / OBJECT_DECODED_BYTES_PER_S or turn_s > OBJECT_CONVERSION_S:
                    first._leave_queue()
