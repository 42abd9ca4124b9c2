"""What one call has read and changed of a container whose items are in pages.

A table never changes its stored rows. It keeps each item that the call has set or read, and `save`
encodes all of those that can change, so no change of an item can be missed. Its methods for items
are those of an `OrderedDict` or a `deque`, for the lazy containers of `containers.py`.

A container that the call has replaced is saved by `assign`, which compares all its items.
"""

from __future__ import annotations

import operator
from collections import OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterable, Iterator
from itertools import chain, compress, count, repeat
from typing import Any, Final, Protocol, TypeVar

import msgspec

from ringleader._internal import features
from ringleader.kernels import shadows
from ringleader.services.objects.cache import Entry
from ringleader.services.objects.codec import Codec, Misfit, is_native, subscript
from ringleader.services.objects.keys import KeyIndex, NoStableHash, stable_hash
from ringleader.services.objects.pages import Edits, Pages, decode
from ringleader.services.objects.rows import HEAD, NO_ROWS, RowEdits, RowView
from ringleader.services.objects.values import encode

#: The first byte of an item of a dict, which is an array of the key and the value.
PAIR: Final = b"\x92"
split_pair: Final = msgspec.msgpack.Decoder(tuple[msgspec.Raw, msgspec.Raw]).decode

#: Stands for the plain form of an item that is not stored.
_ABSENT: Final[Any] = object()

_Entry = TypeVar("_Entry", bound=Entry)


class Owner(Protocol):
    """The call to which a table belongs.

    Attributes:
        edits: the rows that may have changed.
        level: the active feature level.
        decode: decodes a row, in which references to other tables may occur.
        opened: how many of those references have been followed.
        field: the name of the field whose values are being loaded.
    """

    rows: RowView
    edits: RowEdits
    level: int
    decode: Callable[[Any], Any]
    opened: int
    field: str

    def unreadable(self, name: str, error: Exception) -> BaseException:
        """Return what ends the call, because the class cannot load a stored value."""

    def kept(self, kind: type[_Entry], name: str, codec: Codec) -> _Entry:
        """Return what earlier calls have decoded of a table. No other call uses that meanwhile."""

    def dumped(self, codec: Codec, value: Any) -> bytes:
        """Check and encode a value."""

    def check(self, codec: Codec, data: bytes) -> None:
        """Raise unless an encoding can be loaded."""


def dumped_items(owner: Owner, codec: Codec, items: dict[int, Any], keys: Any) -> dict[int, bytes]:
    """Check and encode some values. An error names `keys[number]`, or else the number."""
    found = {}
    try:
        for at, value in items.items():
            found[at] = owner.dumped(codec, value)
    except Misfit as error:
        raise error.within(subscript(at if keys is None else keys[at])) from None
    return found


class _KeptKeys(Entry):
    """The number of each key of a table, for the lookups that no index answers."""

    def __init__(self) -> None:
        super().__init__()
        self._pages: dict[int, bytes] = {}
        self._numbers: dict[Any, int] = {}

    def load(self, pages: dict[int, bytes], keys_in: Callable[[bytes], Any]) -> dict[Any, int]:
        """Return the number of each key in these pages."""
        self.is_whole, old = False, self._pages
        if old != pages:
            for page in [page for id, page in old.items() if page != pages.get(id)]:
                for key in keys_in(page):
                    del self._numbers[key]
            for page in [page for id, page in pages.items() if page != old.get(id)]:
                self._numbers.update(keys_in(page))
            self.size = sum(map(len, pages.values()))
        self.is_whole, self._pages = True, pages
        return self._numbers


class StoredTable:
    """The base class of the tables.

    Args:
        name: the name of its rows, which is that of a field, or else begins with `@`.
        rewrite: gets the edits of items and the new head, and returns True if it writes the pages.
    """

    def __init__(self, owner: Owner, name: str, codec: Codec, rewrite: Any = None) -> None:
        self._rewrite: Callable[[Edits, Any], bool] | None = rewrite
        self._key, self._item = codec.parts[0], codec.parts[1] if codec.parts[1:] else None
        #: The stored rows that `clear` has made void.
        self._erased: list[tuple[str, int]] = []
        self.name, self.codec, self._owner, self._field = name, codec, owner, owner.field
        #: Counts the changes that end an iteration.
        self._version = 0
        self._open(owner.rows)

    def _open(self, rows: RowView) -> None:
        self._pages, head = Pages(rows, self.name), rows.get((self.name, HEAD))
        self._head: Any = None if head is None else decode(head)
        #: The number and the plain form of the item that was used last.
        self._last: tuple[int | None, Any] = None, None
        #: The items that were set or can change, and the others that were read, by number.
        self._values: dict[int, Any] = {}
        self._sealed: dict[int, Any] = {}

    def _loaded(self, codec: Codec, plain: Any) -> Any:
        self._owner.field = self._field
        try:
            return codec.load(plain)
        except MemoryError:
            raise
        except Exception as error:
            raise self._owner.unreadable(self.name, error) from None

    def _plain(self, number: int) -> Any:
        if self._last[0] != number:
            self._last = number, self._owner.decode(self._pages.item(number))
        return self._last[1]

    def _value(self, number: int, *, is_pair: bool) -> Any:
        """Return the value of an item, which stays the same object for the whole call."""
        if (value := self._values.get(number, self._sealed.get(number, _ABSENT))) is _ABSENT:
            codec, plain = self.codec.parts[-1], self._plain(number)
            value = self._loaded(codec, plain[1] if is_pair else plain)
            (self._sealed if codec.is_sealed else self._values)[number] = value
        return value

    def _write(self, edits: Edits, head: Any) -> bool:
        """Add the rows for some edits of items, and return whether the table has a directory."""
        if not edits and head == self._head and self._pages.has_directory:
            return True
        owner, is_listed = self._owner, self._pages.has_directory
        if self._rewrite is None or not self._rewrite(edits, head):
            may_list = owner.level >= features.OBJECT_INDEXES
            is_listed = self._pages.write(edits, owner.edits, may_list=may_list)
        owner.edits[self.name, HEAD] = encode(head)
        return is_listed

    def _plains(self) -> Iterator[Any]:
        pages = map(self._owner.decode, self._pages.all_data().values())
        return chain.from_iterable(plains for _, plains in pages)


class KeyedTable(StoredTable):
    """The items of a dict or a set. Its head is the next number."""

    def _open(self, rows: RowView) -> None:
        super()._open(rows)
        self._next: int = self._head or 0
        shape = "" if len(self._key.shape) == 1 else repr(self._key.shape)
        self._index = KeyIndex(rows, self.name, stable_hash(shape) if "record" in shape else 0)
        #: The number of each key that was found or added, and the reverse.
        self._numbers: dict[Any, int] = {}
        self._keys: dict[int, Any] = {}
        #: The keys of the stored items that were removed, by number.
        self._gone: dict[int, Any] = {}
        #: The numbers of the new items before and after the stored ones, in their order.
        self._front: OrderedDict[int, None] = OrderedDict()
        self._back: OrderedDict[int, None] = OrderedDict()
        #: No stored item is left before the first of these numbers, or after the second.
        self._ends: list[int | None] = [None, None]
        self._all_numbers: dict[Any, int] | None = None

    def _key_of(self, plain: Any) -> Any:
        return self._loaded(self._key, plain if self._item is None else plain[0])

    def _keys_in(self, page: bytes) -> dict[Any, int]:
        numbers, plains = self._owner.decode(page)
        return dict(zip(map(self._key_of, plains), numbers, strict=True))

    def _stored_numbers(self) -> dict[Any, int]:
        if self._all_numbers is None:
            kept = self._owner.kept(_KeptKeys, self.name, self.codec)
            self._all_numbers = kept.load(self._pages.all_data(), self._keys_in)
        return self._all_numbers

    def _stored_count(self) -> int:
        if self._head is None or self._index.is_stored:
            return self._index.size
        return len(self._stored_numbers())

    # --- items ---------------------------------------------------------------------------------

    def __len__(self) -> int:
        return self._stored_count() - len(self._gone) + len(self._front) + len(self._back)

    def __contains__(self, key: Any) -> bool:
        return self._find(key) is not None

    def __getitem__(self, key: Any) -> Any:
        return self._value(self._number_of(key), is_pair=True)

    def __setitem__(self, key: Any, value: Any) -> None:
        if (number := self._find(key)) is None:
            self._back[self._next] = None
            self._add(self._next, key, value)
            self._next += 1
        else:
            self._values[number] = value

    def __delitem__(self, key: Any) -> None:
        key = self._keys.pop(number := self._number_of(key))
        del self._numbers[key]
        self._values.pop(number, None)
        if self._front.pop(number, True) and self._back.pop(number, True):
            self._gone[number] = key
        self._version += 1

    def __iter__(self) -> Iterator[Any]:
        return self._walk(self._version, backwards=False)

    def __reversed__(self) -> Iterator[Any]:
        return self._walk(self._version, backwards=True)

    def clear(self) -> None:
        """Remove all items. No number is used again, on which replicas of release 0.4.0 rely."""
        number = self._next
        self._erased += [*self._pages.all_rows(), *self._index.all_rows()]
        self._open(NO_ROWS)
        self._next, self._version = number, self._version + 1

    def move_to_end(self, key: Any, last: bool) -> None:
        """Make an item the last one, or the first."""
        number = self._number_of(key)
        if (end := next(self._entries(bool(last)))[0]) != number:
            key, value = self._keys[number], self[key]
            del self[key]
            if last:
                self[key] = value
            else:
                self._add(number := min(end, self._first_stored()) - 1, key, value)
                self._front[number] = None
                self._front.move_to_end(number, last=False)

    def _first_stored(self) -> int:
        """Return a number that is no higher than any which the stored items have or had."""
        first = next(self._pages.ids(), None)
        return self._head or 0 if first is None else next(iter(self._pages.items(first)))

    def _number_of(self, key: Any) -> int:
        if (number := self._find(key)) is None:
            raise KeyError(key)
        return number

    def _find(self, key: Any) -> int | None:
        if (number := self._numbers.get(key)) is not None or self._head is None:
            return number
        for number in self._candidates(key):
            if number not in self._gone and (own := self._key_of(self._plain(number))) == key:
                self._numbers[own], self._keys[number] = number, own
                return number
        return None

    def _candidates(self, key: Any) -> list[int]:
        if self._index.is_usable:
            try:
                return self._index.candidates(key)
            except NoStableHash:
                pass
        number = self._stored_numbers().get(key)
        return [] if number is None else [number]

    def _add(self, number: int, key: Any, value: Any) -> None:
        self._numbers[key], self._keys[number], self._values[number] = number, key, value
        self._version += 1

    def _stored_runs(self, backwards: bool) -> Iterator[Iterable[tuple[int, Any]]]:
        """Yield for each page the number and the plain form of each of its items that is left."""
        is_first = True
        for id in self._pages.ids(self._ends[backwards], backwards=backwards):
            run: list[Any] = [*zip(*self._owner.decode(self._pages.data(id)), strict=True)]
            if is_first:
                self._ends[backwards] = id
            if self._gone:
                run = [entry for entry in run if entry[0] not in self._gone]
            if run:
                is_first = False
                yield reversed(run) if backwards else run

    def _entries(self, backwards: bool) -> Iterator[tuple[int, Any]]:
        """Return the same for all items. A new item has no plain form."""
        before, after = (self._back, self._front) if backwards else (self._front, self._back)
        order: Any = reversed if backwards else iter
        stored = chain.from_iterable(self._stored_runs(backwards))
        return chain(
            zip(order(before), repeat(_ABSENT)), stored, zip(order(after), repeat(_ABSENT))
        )

    def _walk(self, version: int, *, backwards: bool) -> Iterator[Any]:
        keys = self._keys
        for number, plain in self._entries(backwards) if version == self._version else ():
            if plain is not _ABSENT:
                self._last = number, plain  # its value is likely to be looked up next
            if (key := keys.get(number, _ABSENT)) is _ABSENT:
                key = keys[number] = self._key_of(plain)
                self._numbers[key] = number
            yield key
            if version != self._version:
                break
        if version != self._version:
            raise RuntimeError("the table has changed during an iteration")

    def detached(self) -> Any:
        """Return a container of the annotated type with all stored items."""
        kind, item = self.codec.lazy or self.codec.classes[0], self._item
        if item is None:
            return kind(map(self._key_of, self._plains()))
        items = {self._key_of(plain): self._loaded(item, plain[1]) for plain in self._plains()}
        return kind(self.codec.factory, items) if kind is defaultdict else kind(items)

    # --- saving --------------------------------------------------------------------------------

    def _new_item(self, key: Any, value: Any) -> tuple[bytes, Any]:
        """Return the encoding of a new item, and its key as that will be loaded."""
        owner, codec = self._owner, self._key
        try:
            data, loaded = owner.dumped(codec, key), key
            if type(key) not in (int, str) or not is_native(codec) or codec.classes[0] is float:
                loaded = checked_key(key, codec.load(decode(data)))
            if self._item is not None:
                owner.check(self._item, own := owner.dumped(self._item, value))
                data = PAIR + data + own
        except Misfit as error:
            raise error.within(subscript(key)) from None
        return data, loaded

    def save(self) -> None:
        """Add the rows that the use of a lazy container may have changed, or raise `Misfit`."""
        if self._front and self._owner.level < features.NEGATIVE_POSITIONS:
            KeyedTable(self._owner, self.name, self.codec).assign({key: self[key] for key in self})
            return
        used, added = {}, {}
        for number, value in sorted(self._values.items()):
            if number in self._back or number in self._front:
                added[number] = self._new_item(self._keys[number], value)
            else:
                used[number] = value
        changed = dumped_items(self._owner, self.codec.parts[-1], used, self._keys)
        self._write_keyed(changed, self._gone, added, self._next, self._stored_count)

    def assign(self, value: Any) -> None:
        """Add the rows that may differ if the table holds these items, or raise `Misfit`.

        The keys of any container but a set keep their places until one is out of line.
        """
        is_ordered, item = not isinstance(value, set | frozenset), self._item
        pages = (self._keys_in(page).items() for page in self._pages.all_data().values())
        stored = {key: (number, key) for key, number in chain.from_iterable(pages)}
        used, keys = {}, {}
        new: list[tuple[Any, Any]] = []
        size, last = len(stored), None
        for key, own in zip(value, repeat(None)) if item is None else value.items():
            number, stored_key = stored.get(key) or (None, None)
            if (
                number is None
                or (is_ordered and (new or (last is not None and number < last)))
                or self._differs(key, stored_key)
            ):
                new.append((key, own))
            else:
                last = stored.pop(key)[0]
                used[number], keys[number] = own, key
        changed = {} if item is None else dumped_items(self._owner, item, used, keys)
        self.write(changed, dict(stored.values()), new, size, is_sorted=not is_ordered)

    def _differs(self, key: Any, equal: Any) -> bool:
        """Return whether two equal keys are stored differently, as `1.0` and `1.00` are."""
        if type(key) is type(equal) in (int, str):
            return False
        try:
            return encode(self._key.dump(key, None)) != encode(self._key.dump(equal, None))
        except Misfit as error:
            raise error.within(subscript(key)) from None

    def write(
        self,
        changed: dict[int, bytes],
        gone: dict[int, Any],
        new: Iterable[tuple[Any, Any]],
        count: int,
        *,
        is_sorted: bool,
        front: int = 0,
    ) -> None:
        """Add the rows for encoded values and lost keys, both by number, and for new items.

        Args:
            count: the number of stored items.
            is_sorted: order the new items by their encodings.
            front: how many of the new items come before the stored ones.
        """
        items = [self._new_item(key, value) for key, value in new]
        if is_sorted:
            items.sort(key=operator.itemgetter(0))
        added = dict(enumerate(items[:front], self._first_stored() - front)) if front else {}
        added.update(enumerate(items[front:], self._next))
        self._write_keyed(changed, gone, added, self._next + len(items) - front, lambda: count)

    def _write_keyed(
        self,
        changed: dict[int, bytes],
        gone: dict[int, Any],
        added: dict[int, tuple[bytes, Any]],
        head: int,
        count: Callable[[], int],
    ) -> None:
        index, out = self._index, self._owner.edits
        out.update(dict.fromkeys(self._erased))
        edits: Edits = dict.fromkeys(gone) | {number: item[0] for number, item in added.items()}
        for number, data in changed.items():
            key_data, old = split_pair(self._pages.item(number))
            if data != bytes(old):
                self._owner.check(self.codec.parts[-1], data)
                edits[number] = b"".join((PAIR, key_data, data))
        if not self._write(edits, head) or (index.is_stored and not gone and not added):
            return
        size = (index.size if index.is_stored else count()) - len(gone) + len(added)
        try:
            if not index.is_stored:
                index.reset(size)
                for id in self._pages.ids():
                    stored = self._keys_in(self._pages.data(id))
                    index.add(dict(zip(stored.values(), stored, strict=True)))
            if index.is_usable:
                index.add({number: item[1] for number, item in added.items()})
                for number, key in gone.items():
                    index.remove(key, number)
        except NoStableHash:
            index.reset(None)
        index.write(size, out)


def checked_key(key: Any, loaded: Any) -> Any:
    """Return a key as it is loaded, or raise `Misfit` if it could not be found again."""
    if loaded != key:
        raise Misfit(f"has {key!r:.60} as a key, which is not equal to a copy of itself")
    return loaded


class SequenceTable(StoredTable):
    """The items of a list or a deque. Its head is the first number, the length, and `maxlen`."""

    def _open(self, rows: RowView) -> None:
        super()._open(rows)
        self._head = self._head or [0, 0, None]
        self._first, self._size, self.maxlen = self._head

    def __len__(self) -> int:
        return self._size  # type: ignore[no-any-return]

    def _number_at(self, index: Any) -> int:
        if not -self._size <= (at := operator.index(index)) < self._size:
            raise IndexError("the queue has no item at this position")
        return self._first + at % self._size  # type: ignore[no-any-return]

    def __getitem__(self, index: Any) -> Any:
        return self._value(self._number_at(index), is_pair=False)

    def __setitem__(self, index: Any, value: Any) -> None:
        self._values[self._number_at(index)] = value

    def __iter__(self) -> Iterator[Any]:
        return self._walk(self._version, range(self._size))

    def __reversed__(self) -> Iterator[Any]:
        return self._walk(self._version, range(self._size)[::-1])

    def _walk(self, version: int, positions: range) -> Iterator[Any]:
        for at in positions:
            if version != self._version:
                break
            yield self[at]
        if version != self._version:
            raise RuntimeError("the queue has changed during an iteration")

    def clear(self) -> None:
        """Remove all items."""
        self._first += self._size
        self._size, self._values, self._version = 0, {}, self._version + 1

    def append(self, value: Any, end: int = -1) -> None:
        """Add an item at the right end, or with an `end` of 0 at the left."""
        self._first -= end == 0
        self._size, self._version = self._size + 1, self._version + 1
        self[end] = value
        if self.maxlen is not None and self._size > self.maxlen:
            self.pop(-1 - end)

    def pop(self, end: int = -1) -> Any:
        """Remove and return the item at the right end, or with an `end` of 0 at the left."""
        value = self[end]
        self._values.pop(self._number_at(end), None)
        self._first += end == 0
        self._size, self._version = self._size - 1, self._version + 1
        return value

    def appendleft(self, value: Any) -> None:
        """Add an item at the left end."""
        self.append(value, 0)

    def popleft(self) -> Any:
        """Remove and return the item at the left end."""
        return self.pop(0)

    def detached(self) -> Any:
        """Return a container of the annotated type with all stored items."""
        kind, item = self.codec.lazy or self.codec.classes[0], self.codec.parts[0]
        items = [self._loaded(item, plain) for plain in self._plains()]
        return items if kind is list else kind(items, self.maxlen)

    def save(self) -> None:
        """Add the rows that the use of a lazy queue may have changed, or raise `Misfit`."""
        first = self._first
        if first < self._head[0] and self._owner.level < features.NEGATIVE_POSITIONS:
            self.assign(deque(self, self.maxlen))
            return
        items = {number - first: it for number, it in sorted(self._values.items())}
        used = dumped_items(self._owner, self.codec.parts[0], items, None)
        stored = self._pages.item
        changed = {
            at: data for at, data in used.items() if data != bytes(stored(first + at) or b"")
        }
        self.write(first - self._head[0], changed, self._size, self.maxlen)

    def assign(self, value: Any) -> None:
        """Add the rows that may differ if the table holds these items, or raise `Misfit`."""
        same: dict[bytes, bytes] = {}  # equal encodings become one object
        old = [same.setdefault(data := bytes(raw), data) for _, raw in self._pages.all_items()]
        encoded = dumped_items(self._owner, self.codec.parts[0], dict(enumerate(value)), None)
        now = [same.get(data, data) for data in encoded.values()]
        may_precede = self._owner.level >= features.NEGATIVE_POSITIONS
        shift, positions = align(now, old, may_precede=may_precede)
        changed = {at: now[at] for at in positions}
        self.write(shift, changed, len(now), getattr(value, "maxlen", None))

    def write(self, shift: int, changed: dict[int, bytes], length: int, maxlen: Any) -> None:
        """Add the rows for a sequence that begins `shift` items later, and has these new items."""
        start, size, _ = self._head
        first, edits = start + shift, Edits()
        for at, data in changed.items():
            self._owner.check(self.codec.parts[0], data)
            edits[first + at] = data
        edits.update(dict.fromkeys(range(start, min(first, start + size))))
        edits.update(dict.fromkeys(range(max(first + length, start), start + size)))
        self._write(edits, [first, length, maxlen])


def align(now: list[Any], old: list[Any], *, may_precede: bool) -> tuple[int, list[int]]:
    """Return how many items a list has lost at its front, and the positions of all new items.

    Args:
        may_precede: whether the first number may be negative, if the list has gained items there.
    """

    def position(item: Any, among: list[Any]) -> int:
        return next(compress(count(), map(operator.is_, among, repeat(item))), 0)

    def shifts() -> Iterator[int]:
        yield from (len(old) - len(now), 1, -1)
        yield position(now[0], old)
        yield -position(old[0], now)

    best, positions = 0, shadows.list_changes(now, old, 0)
    for shift in shifts() if len(positions) > max(0, len(now) - len(old)) + 2 else ():
        if shift > 0 or (shift and may_precede):
            other = shadows.list_changes(now, old, shift)
            if len(other) + max(shift, 0) < len(positions) + max(best, 0):
                best, positions = shift, other
                if len(positions) <= 2:
                    break
    return best, positions


def table_of(owner: Owner, name: str, codec: Codec) -> KeyedTable | SequenceTable:
    """Return the table with this name, for a container of this type."""
    return (SequenceTable if codec.classes[0] in (list, deque) else KeyedTable)(owner, name, codec)
