"""What one call has read and changed of a container whose items are in pages.

A table never changes its stored rows. It keeps each item that the call has set, and each that the
call has read and could change. `save` encodes all of those, so no change of an item can be missed.

A container that the call got as an ordinary one, or has replaced, is saved by `assign`, which
compares it with the stored items.
"""

from __future__ import annotations

from collections import OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterable, Iterator
from functools import cached_property
from itertools import chain, compress, count, islice, repeat
from operator import is_not, itemgetter, ne
from typing import Any, Final, Protocol

import msgspec

from ringleader.limits import OBJECT_ORDINARY_ITEMS, OBJECT_PAGE_ITEMS
from ringleader.services.objects.cache import Decoded, is_same
from ringleader.services.objects.codec import Codec, Misfit, is_native, subscript
from ringleader.services.objects.keys import KeyIndex, NoStableHash, stable_hash
from ringleader.services.objects.pages import Edits, Pages, decode
from ringleader.services.objects.rows import HEAD, NO_ROWS, RowEdits, RowView
from ringleader.services.objects.scans import KEYS, NUMBERS, VALUES, Columns, Scan
from ringleader.services.objects.values import encode

#: The first byte of an item of a dict, which is an array of the key and the value.
PAIR: Final = b"\x92"
_split_pair: Final = msgspec.msgpack.Decoder(tuple[msgspec.Raw, msgspec.Raw]).decode


#: Stands for a value that is not loaded, and for the plain form of an item that is not stored.
_ABSENT: Final[Any] = object()


class Owner(Protocol):
    """The call to which a table belongs.

    Attributes:
        has_level_7: whether directories, indexes and negative numbers may be stored.
        decode: decodes a row, in which references to other tables may occur.
    """

    rows: RowView
    has_level_7: bool
    decode: Callable[[Any], Any]

    def need_ordinary(self, name: str) -> None:
        """Have the call run again with an ordinary container for a table."""

    def unreadable(self, name: str, error: Exception) -> BaseException:
        """Return what ends the call, because the class cannot load a stored value."""

    def decoded(self, table: Table, what: str) -> Decoded:
        """Return the cached keys or items of a table, which no other call uses meanwhile."""

    def listed(self, rows: RowView, name: str) -> dict[int, bytes]:
        """Return the pages of a table without a directory, by id and in order."""

    def dumped(self, codec: Codec, value: Any) -> bytes:
        """Check and encode a value."""

    def check(self, codec: Codec, data: bytes) -> None:
        """Raise unless an encoding can be loaded."""

    def encoded(self, codec: Codec, value: Any, stored: bytes | None = None) -> bytes:
        """Do both. An encoding that equals `stored` needs no check."""


class Table:
    """The base class of the tables.

    Attributes:
        name: the name of its rows, which is that of a field, or else begins with `@`.
        size: the number of items, with the changes of the call.
    """

    size: int

    def __init__(self, owner: Owner, name: str, codec: Codec) -> None:
        self.name, self.codec, self._owner = name, codec, owner
        #: Counts the changes that end an iteration.
        self._version = 0
        self._open(owner.rows)

    def _open(self, rows: RowView) -> None:
        self._pages = Pages(rows, self.name, self._owner.listed)
        head = rows.get((self.name, HEAD))
        self._head: Any = None if head is None else decode(head)
        #: The number and the plain form of the item that was used last.
        self._last: tuple[int | None, Any] = None, None
        #: The items that were set, and those that were read and can change, by number.
        self._values: dict[int, Any] = {}

    def need_ordinary(self) -> None:
        """Have the call run again with an ordinary container for this table."""
        self._owner.need_ordinary(self.name)

    def _loaded(self, codec: Codec, plain: Any) -> Any:
        try:
            return codec.load(plain)
        except MemoryError:
            raise
        except Exception as error:
            raise self._owner.unreadable(self.name, error) from None

    def _all_loaded(self, codec: Codec, plains: Any) -> Any:
        if is_native(codec) and {*map(type, plains)} <= {*codec.classes}:
            return plains
        return [self._loaded(codec, plain) for plain in plains]

    def _page(self, id: int) -> list[list[Any]]:
        return self._owner.decode(self._pages.data(id))  # type: ignore[no-any-return]

    def _plain(self, number: int) -> Any:
        if self._last[0] != number:
            self._last = number, self._owner.decode(self._pages.item(number))
        return self._last[1]

    @property
    def is_small(self) -> bool:
        """Whether loading and comparing all stored items costs about as much as a lazy one does."""
        return self.size <= OBJECT_ORDINARY_ITEMS and len([*islice(self._pages.ids(), 2)]) < 2

    def _write(self, edits: Edits, head: Any, out: RowEdits) -> bool:
        """Add the rows for some edits of items, and return whether the table has a directory."""
        if not edits and head == self._head and self._pages.has_directory:
            return True
        is_listed = self._pages.write(edits, out, may_list=self._owner.has_level_7)
        out[self.name, HEAD] = encode(head)
        return is_listed

    def ordinary(self) -> Any:
        """Return an ordinary container with the stored items. Only `assign` saves its changes."""
        raise NotImplementedError

    def save(self, out: RowEdits) -> None:
        """Add the rows that the use of a lazy container may have changed, or raise `Misfit`."""
        raise NotImplementedError

    def assign(self, value: Any, out: RowEdits) -> None:
        """Add the rows that may differ if the table holds these items, or raise `Misfit`."""
        raise NotImplementedError


class KeyedTable(Table):
    """The items of a dict or a set. Its head is the next number."""

    def __init__(self, owner: Owner, name: str, codec: Codec) -> None:
        self._key = codec.parts[0]
        self._item = codec.parts[1] if len(codec.parts) > 1 else None
        #: The stored rows that `clear` has made void.
        self._erased: list[tuple[str, int]] = []
        self._scan: Scan | None = None
        super().__init__(owner, name, codec)

    def _open(self, rows: RowView) -> None:
        super()._open(rows)
        self._next: int = self._head or 0
        shape = "" if len(self._key.shape) == 1 else repr(self._key.shape)
        self._index = KeyIndex(rows, self.name, stable_hash(shape) if "record" in shape else 0)
        #: For each key that `ordinary` has given: its number, the key itself, and its value.
        self._given: dict[Any, tuple[int, Any, Any]] | None = None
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
        #: The values of all stored items by number, once a scan has looked up many of its keys.
        self._scanned: dict[int, Any] = {}
        if self._head is None or self._index.is_stored:
            self.size = self._index.size
        elif self._owner.has_level_7 or len(self._pages.all_data()) < 2:  # no key may be needed
            self.size = self._pages.item_count()
        else:
            self.size = len(self._stored_numbers())

    def clear(self) -> None:
        """Remove all items. No number is used again, on which replicas of release 0.4.0 rely."""
        number = self._next
        self._erased += [*self._pages.all_rows(), *self._index.all_rows()]
        self._open(NO_ROWS)
        self._next = number
        self._end_iterations()

    def _end_iterations(self) -> None:
        self._version += 1
        if self._scan is not None:
            self._scan.end()
            self._scan = None

    @property
    def _is_sealed(self) -> bool:
        return self._key.is_sealed and (self._item is None or self._item.is_sealed)

    @cached_property
    def _plain_classes(self) -> tuple[Any, Any] | None:
        """The classes of a key and a value that are their own plain forms and equal themselves."""
        if not all(map(is_native, self.codec.parts)) or self._key.classes[0] is float:
            return None
        return self._key.classes[0], self._item.classes[0] if self._item else type(None)

    def _key_of(self, plain: Any) -> Any:
        return self._loaded(self._key, plain if self._item is None else plain[0])

    def _stored_numbers(self) -> dict[Any, int]:
        """Return the number of each stored key. This is for the lookups that no index answers."""
        if self._all_numbers is None:
            pages = self._pages.all_data()
            decoded = self._owner.decoded(self, "keys") if len(pages) > 1 else Decoded()
            self._all_numbers = decoded.numbers_in(pages, self._keys_in)
        return self._all_numbers

    def _keys_in(self, page: bytes) -> dict[Any, int]:
        numbers, plains = self._owner.decode(page)
        return dict(zip(map(self._key_of, plains), numbers, strict=True))

    # --- items ---------------------------------------------------------------------------------

    def find(self, key: Any) -> int | None:
        """Return the number of a key's item, or None."""
        if (number := self._numbers.get(key)) is not None or self._head is None:
            return number
        scan = self._scan
        if scan is not None and not self._scanned and len(self._numbers) > self.size // 128:
            keys, numbers = scan.column(KEYS), scan.column(NUMBERS)
            self._numbers.update(zip(keys, numbers, strict=True))
            self._keys.update(zip(numbers, keys, strict=True))
            self._scanned = dict(zip(numbers, scan.column(VALUES), strict=True))
            return self._numbers.get(key)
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

    def value(self, number: int) -> Any:
        """Return the value of an item that `find` has found."""
        if number in self._values:
            return self._values[number]
        if self._scanned:
            return self._scanned[number]
        return self._kept(number, self._plain(number)[1])

    def _kept(self, number: int, plain: Any) -> Any:
        """Load an item's value, and keep that if it can change."""
        assert self._item is not None
        value = self._loaded(self._item, plain)
        if not self._item.is_sealed:
            self._values[number] = value
        return value

    def put(self, key: Any, value: Any) -> None:
        """Set the value of a key."""
        if (number := self.find(key)) is None:
            self.append(key, value)
        else:
            self._values[number] = value
            if self._scan is not None:
                self._scan.put(number, value)

    def append(self, key: Any, value: Any) -> None:
        """Add a new key after all others."""
        self._back[self._next] = None
        self._add(self._next, key, value)
        self._next += 1

    def _add(self, number: int, key: Any, value: Any) -> None:
        self._numbers[key], self._keys[number], self._values[number] = number, key, value
        self.size += 1
        self._end_iterations()

    def remove(self, number: int) -> None:
        """Remove an item that `find` has found."""
        key = self._keys.pop(number)
        del self._numbers[key]
        self._values.pop(number, None)
        if self._front.pop(number, True) and self._back.pop(number, True):
            self._gone[number] = key
        self.size -= 1
        self._end_iterations()

    def move(self, number: int, *, to_front: bool) -> None:
        """Make an item that `find` has found the first or the last."""
        end = next(self._entries(not to_front))[0]
        if end == number:
            return
        key, value = self._keys[number], self.value(number)
        self.remove(number)
        if to_front:
            stored = next(chain.from_iterable(self._stored_runs(False)), (self._head or 0,))[0]
            self._add(number := min(end, stored) - 1, key, value)
            self._front[number] = None
            self._front.move_to_end(number, last=False)
        else:
            self.append(key, value)

    def _stored_runs(self, backwards: bool) -> Iterator[Iterable[tuple[int, Any]]]:
        """Yield for each page the number and the plain form of each of its items that is left."""
        is_first = True
        for id in self._pages.ids(self._ends[backwards], backwards=backwards):
            run: list[tuple[int, Any]] = [*zip(*self._page(id), strict=True)]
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

    def walk(
        self, *, keys: bool = True, values: bool = True, backwards: bool = False
    ) -> Iterator[Any]:
        """Return an iterator over the keys, the values, or the pairs of both."""
        version, entries = self._version, self._entries(backwards)
        stored = self.size - len(self._back)
        is_plain = self._is_sealed and not (backwards or self._front or self._gone)
        if not is_plain or stored <= OBJECT_PAGE_ITEMS:
            return self._walk(version, entries, keys, values)
        # A scan needs all pages, so it serves only an iteration that has cost about as much.
        is_cached = self._owner.decoded(self, "items").page_count > 0
        start = max(OBJECT_PAGE_ITEMS, stored // (512 if is_cached else 32))

        def parts() -> Iterator[Iterator[Any]]:
            yield self._walk(version, islice(entries, start), keys, values)
            if version == self._version:
                scan = self._scan or self._begin_scan()
                columns = [scan.iterate(it, start) for it in [KEYS] * keys + [VALUES] * values]
                yield zip(*columns, strict=True) if keys and values else columns[0]
            yield self._walk(version, zip(self._back, repeat(_ABSENT)), keys, values)

        return chain.from_iterable(parts())

    def _begin_scan(self) -> Scan:
        decoded = self._owner.decoded(self, "items")
        pages, _ = decoded.items_in(self._pages.all_data(), lambda it: [self._columns(it)], None)
        scan = self._scan = Scan(pages)
        for number, value in self._values.items():
            scan.put(number, value)
        return scan

    def _columns(self, page: bytes) -> Columns:
        numbers, plains = self._owner.decode(page)
        if self._item is None:
            return numbers, self._all_loaded(self._key, plains), (None,) * len(numbers)
        keys, values = map(self._all_loaded, self.codec.parts, zip(*plains, strict=True))
        return numbers, keys, values

    def _walk(
        self, version: int, entries: Iterator[tuple[int, Any]], has_keys: bool, has_values: bool
    ) -> Iterator[Any]:
        item, kept, key, value = self._item, self._values, None, None
        notes_keys = not self._is_sealed  # the value of each key is likely to be looked up next
        # A plain form of these classes needs no loading.
        key_class = item and is_native(self._key) and self._key.classes[0]
        value_class = item and is_native(item) and item.classes[0]
        for number, plain in entries if version == self._version else ():
            if plain is _ABSENT:
                key = self._keys[number]
            elif has_keys and not (key_class and type(key := plain[0]) is key_class):
                key = self._key_of(plain)
            if not has_values:
                if notes_keys:
                    self._numbers[key], self._keys[number] = number, key
            elif number in kept:
                value = kept[number]
            elif type(value := plain[1]) is not value_class:
                value = self._kept(number, value)
            yield key if not has_values else (key, value) if has_keys else value
            if version != self._version:
                break
        if version != self._version:
            raise RuntimeError(f"{'dictionary' if item else 'Set'} changed size during iteration")

    def ordinary(self) -> Any:
        """Return an ordinary container with the stored items."""
        kind = self.codec.classes[0]
        pages = (zip(*self._columns(it), strict=True) for it in self._pages.all_data().values())
        self._given = {item[KEYS]: item for item in chain.from_iterable(pages)}
        if self._item is None:
            return set(self._given)
        items = {key: given[2] for key, given in self._given.items()}
        if kind is defaultdict:
            return kind(self.codec.factory, items)
        return items if kind is dict else kind(items)

    # --- saving --------------------------------------------------------------------------------

    def _with_value(self, key_data: Any, value: Any, stored: Any = None) -> bytes:
        if self._item is None:
            return bytes(key_data)
        return b"".join((PAIR, key_data, self._owner.encoded(self._item, value, stored)))

    def _new_item(self, key: Any, value: Any) -> tuple[bytes, Any]:
        """Return the encoding of a new item, and its key as that will be loaded."""
        if (type(key), type(value)) == self._plain_classes:
            try:
                return encode(key if self._item is None else (key, value)), key
            except OverflowError:
                pass
        data = self._owner.dumped(self._key, key)
        return self._with_value(data, value), checked_key(key, self._key.load(decode(data)))

    def save(self, out: RowEdits) -> None:
        """Add the rows that the use of a lazy container may have changed."""
        edits: Edits = dict.fromkeys(self._gone)
        added = {}
        try:
            for number in sorted(self._values):
                value = self._values[number]
                if number in self._back or number in self._front:
                    edits[number], added[number] = self._new_item(self._keys[number], value)
                else:
                    stored: Any = self._pages.item(number)
                    key_data, old = _split_pair(stored)
                    if (data := self._with_value(key_data, value, bytes(old))) != bytes(stored):
                        edits[number] = data
        except Misfit as error:
            key = self._keys[number] if number in self._keys else self._key_of(self._plain(number))
            raise error.within(subscript(key)) from None
        self._write_keyed(edits, self._gone, added, self._next, self.size, out)

    def assign(self, value: Any, out: RowEdits) -> None:
        """Add the rows that may differ. A dict's keys keep their place until one is out of line."""
        is_set, owner = self._item is None, self._owner
        if (stored := self._given) is None:
            pages = (self._keys_in(page).items() for page in self._pages.all_data().values())
            stored = {key: (number, key, _ABSENT) for key, number in chain.from_iterable(pages)}
        is_sealed = self._item is None or self._item.is_sealed
        edits: Edits = {}
        new: list[tuple[bytes, Any]] = []
        last = None
        try:
            for key, item in zip(value, repeat(None)) if is_set else value.items():
                number, own_key, own = stored.get(key) or (None, None, None)
                if (
                    number is None
                    or (not is_set and (new or (last is not None and number < last)))
                    or (key is not own_key and self._differs(key, own_key))
                ):
                    new.append(self._new_item(key, item))
                    continue
                last = number
                del stored[key]
                if self._item and not (is_sealed and item is own):
                    key_data, old = _split_pair(self._pages.item(number))
                    if (now := owner.encoded(self._item, item, data := bytes(old))) != data:
                        edits[last] = PAIR + bytes(key_data) + now
        except Misfit as error:
            raise error.within(subscript(key)) from None
        gone = {number: key for number, key, _ in stored.values()}
        edits.update(dict.fromkeys(gone))
        added = {}
        if is_set:
            new.sort(key=itemgetter(0))
        for number, (data, key) in enumerate(new, self._next):
            edits[number], added[number] = data, key
        self._write_keyed(edits, gone, added, self._next + len(new), len(value), out)

    def _differs(self, key: Any, equal: Any) -> bool:
        """Return whether two equal keys are stored differently, as `1.0` and `1.00` are."""
        return encode(self._key.dump(key, None)) != encode(self._key.dump(equal, None))

    def _write_keyed(
        self,
        edits: Edits,
        gone: dict[int, Any],
        added: dict[int, Any],
        head: int,
        size: int,
        out: RowEdits,
    ) -> None:
        index = self._index
        out.update(dict.fromkeys(self._erased))
        if not self._write(edits, head, out) or (index.is_stored and not gone and not added):
            return
        try:
            if not index.is_stored:
                index.reset(size)
                for id in self._pages.ids():
                    stored = self._keys_in(self._pages.data(id))
                    index.add(dict(zip(stored.values(), stored, strict=True)))
            if index.is_usable:
                index.add({number: key for number, key in added.items() if number not in gone})
                for number, key in gone.items():
                    index.remove(key, number)
                index.add({number: added[number] for number in gone if number in added})
        except NoStableHash:
            index.reset(None)
        index.write(size, out)


def checked_key(key: Any, loaded: Any) -> Any:
    """Return a key as it is loaded, or raise `Misfit` if it could not be found again."""
    if loaded != key:
        raise Misfit(f"has {key!r:.60} as a key, which is not equal to a copy of itself")
    return loaded


class SequenceTable(Table):
    """The items of a list or a deque. Its head is the first number, the length, and `maxlen`."""

    def __init__(self, owner: Owner, name: str, codec: Codec) -> None:
        self._item = codec.parts[0]
        #: The items that `ordinary` has handed out, if they are immutable, and what is inside them.
        self._known: tuple[list[Any], list[Any]] | None = None
        super().__init__(owner, name, codec)

    def _open(self, rows: RowView) -> None:
        super()._open(rows)
        self._head = self._head or [0, 0, None]
        self._first, self.size, self.maxlen = self._head

    def clear(self) -> None:
        """Remove all items."""
        self._first += self.size
        self.size, self._values = 0, {}
        self._version += 1

    def value(self, at: int) -> Any:
        """Return the item at a position."""
        if (number := self._first + at) in self._values:
            return self._values[number]
        value = self._loaded(self._item, self._plain(number))
        if not self._item.is_sealed:
            self._values[number] = value
        return value

    def put(self, at: int, value: Any) -> None:
        """Replace the item at a position."""
        self._values[self._first + at] = value

    def push(self, value: Any, *, at_front: bool) -> None:
        """Add an item at one end."""
        self._first -= at_front
        self.size += 1
        self._version += 1
        self.put(0 if at_front else self.size - 1, value)

    def pop(self, *, at_front: bool) -> Any:
        """Remove and return the item at one end."""
        if not self.size:
            raise IndexError("pop from an empty deque")
        value = self.value(at := 0 if at_front else self.size - 1)
        self._values.pop(self._first + at, None)
        self._first += at_front
        self.size -= 1
        self._version += 1
        return value

    def walk(self, *, backwards: bool = False) -> Iterator[Any]:
        """Return an iterator over the items."""
        return self._walk(self._version, range(self.size)[:: -1 if backwards else 1])

    def _walk(self, version: int, positions: range) -> Iterator[Any]:
        for at in positions:
            if version != self._version:
                break
            yield self.value(at)
        if version != self._version:
            raise RuntimeError("deque mutated during iteration")

    def _items_in(self, page: bytes) -> list[Any]:
        return self._all_loaded(self._item, self._owner.decode(page)[1])  # type: ignore[no-any-return]

    def ordinary(self) -> Any:
        """Return an ordinary list or deque with the stored items."""
        item, pages = self._item, self._pages.all_data()
        if item.is_immutable and len(pages) > 1:
            decoded = self._owner.decoded(self, "items")
            self._known = decoded.items_in(pages, self._items_in, item.inside)
            items = self._known[0].copy()
        else:
            items = [*chain.from_iterable(map(self._items_in, pages.values()))]
            self._known = (items.copy(), []) if item.is_sealed else None
        return items if self.codec.classes[0] is list else deque(items, self.maxlen)

    def _dumped(self, at: int, value: Any) -> bytes:
        try:
            return self._owner.dumped(self._item, value)
        except Misfit as error:
            raise error.within(subscript(at)) from None

    def save(self, out: RowEdits) -> None:
        """Add the rows that the use of a lazy deque may have changed."""
        first, edits = self._first, Edits()
        if first < self._head[0] and not self._owner.has_level_7:  # see docs/formats/objects.md
            self.assign(deque(self.walk(), self.maxlen), out)
            return
        for number in sorted(self._values):
            data = self._dumped(number - first, self._values[number])
            if data != bytes(self._pages.item(number) or b""):
                edits[number] = data
        self._write_sequence(edits, [first, self.size, self.maxlen], out)

    def assign(self, value: Any, out: RowEdits) -> None:
        """Add the rows that may differ. Items that have only moved forward stay as they are."""
        items = value if type(value) is list else list(value)
        known, inside = self._known or (None, [])
        if known is not None and (
            self._item.inside is None or is_same(self._item.inside(known), inside)
        ):
            shift, positions = _align(items, known, is_not)
            changed = [self._dumped(at, items[at]) for at in positions]
        else:
            now = [self._dumped(at, item) for at, item in enumerate(items)]
            shift, positions = _align(now, [bytes(it) for _, it in self._pages.all_items()], ne)
            changed = [now[at] for at in positions]
        first = self._head[0] + shift
        edits: Edits = dict(zip([first + at for at in positions], changed, strict=True))
        self._write_sequence(edits, [first, len(items), getattr(value, "maxlen", None)], out)

    def _write_sequence(self, edits: Edits, head: list[Any], out: RowEdits) -> None:
        for data in filter(None, edits.values()):
            self._owner.check(self._item, data)
        (start, size, _), (first, length, _) = self._head, head
        edits.update(dict.fromkeys(range(start, min(first, start + size))))
        edits.update(dict.fromkeys(range(max(first + length, start), start + size)))
        self._write(edits, head, out)


def _align(
    now: list[Any], known: list[Any], differ: Callable[[Any, Any], Any]
) -> tuple[int, list[int]]:
    """Return how many items a list has lost at its front, and the positions of all new items."""

    def positions(shift: int) -> list[int]:
        changed = compress(count(), map(differ, now, islice(known, shift, None)))
        return [*changed, *range(len(known) - shift, len(now))]

    shift = 0
    if now and known and differ(now[0], known[0]):
        shift = next((at for at, item in enumerate(known) if not differ(now[0], item)), 0)
    best = positions(shift)
    if shift and shift + len(best) > 2 and len(unshifted := positions(0)) < shift + len(best):
        return 0, unshifted
    return shift, best


def table_of(owner: Owner, name: str, codec: Codec) -> Table:
    """Return the table with this name, for a container of this type."""
    return (SequenceTable if codec.classes[0] in (list, deque) else KeyedTable)(owner, name, codec)
