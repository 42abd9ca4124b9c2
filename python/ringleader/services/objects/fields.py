"""Keeps the value of one field and its stored rows equal, and finds what a method has changed.

A field has a *head* row, and a list, deque, set or dict also has pages (`pages.py`). What a call
costs depends on the kind of field:

    a dict           the keys that the method has used (`tracking.py`)
    a list or set    a comparison of identities or hashes, if its items are immutable
    anything else    encoding the whole value, unless that is immutable and still the same object

Each changed value is replaced by one that is loaded from its new bytes. So a live value is always
what any other member would load, and shares nothing with an argument or a global variable.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator
from itertools import compress, count, islice
from operator import is_not, ne
from typing import Any, Final, TypeAlias

import msgspec

from ringleader.limits import OBJECT_PIECE_ITEMS
from ringleader.services.objects.codec import (
    Codec,
    Misfit,
    check_factory,
    check_mapping,
    note,
    subscript,
)
from ringleader.services.objects.pages import Edits, Pages, decode, paginate
from ringleader.services.objects.tracking import TRACKED
from ringleader.services.objects.values import encode

#: The id of a field's head among its rows.
HEAD: Final = -1
#: The first byte of an item of a dict, which is an array of the key and the value.
_PAIR: Final = b"\x92"
_split_pair: Final = msgspec.msgpack.Decoder(tuple[msgspec.Raw, msgspec.Raw]).decode


class Field(ABC):
    """The base class of the live fields. Each is built from its codec and its rows, by id.

    After an exception in `save`, the field is useless, and must be built again from its rows.

    Attributes:
        value: what the instance's attribute should be.
    """

    __slots__ = ("codec", "value")
    codec: Codec
    value: Any

    @abstractmethod
    def compare(self, value: Any, seen: dict[int, Any]) -> Any:
        """Check the attribute's value after a call, and return its difference from the rows.

        The result is None if there is none. Nothing is changed.

        Raises:
            Misfit: the value does not fit the annotation.
        """

    @abstractmethod
    def save(self, difference: Any) -> Edits:
        """Adopt a difference, renew `value`, and return the rows that have changed."""

    @abstractmethod
    def follow(self, rows: Edits) -> None:
        """Adopt the rows that another copy of the object has changed."""

    @abstractmethod
    def undo(self) -> None:
        """Make `value` equal to the rows again, whatever a call has done to it."""

    def is_clean(self, value: Any, seen: dict[int, Any]) -> bool:
        """Return whether the attribute's value certainly needs no `undo`. This may raise."""
        return self.compare(value, seen) is None


class WholeField(Field):
    """A field whose head holds its whole value. `data` is that row."""

    __slots__ = ("data",)

    def __init__(self, codec: Codec, rows: dict[int, bytes]) -> None:
        self.codec, self.data = codec, rows[HEAD]
        self.undo()

    def compare(self, value: Any, seen: dict[int, Any]) -> Any:
        """Return the value's encoding, unless it is the same object with the same encoding."""
        is_same = value is self.value
        if is_same and self.codec.is_immutable:
            return None
        data = encode(self.codec.dump(value, seen))
        return None if is_same and data == self.data else data

    def save(self, difference: bytes) -> Edits:
        """Load the new encoding."""
        before, self.data = self.data, difference
        self.value = self.codec.load(decode(difference))
        return {} if before == difference else {HEAD: difference}

    def follow(self, rows: Edits) -> None:
        """Load the new head."""
        self.data = rows[HEAD] or b""
        self.undo()

    def undo(self) -> None:
        """Load the head again."""
        self.value = self.codec.load(decode(self.data))


class _PagedField(Field):
    """A field whose items are in pages. Without rows, it is empty."""

    __slots__ = ("_head", "_pages")
    _EMPTY_HEAD: Any

    def __init__(self, codec: Codec, rows: dict[int, bytes]) -> None:
        self.codec = codec
        self._head: Any = decode(rows[HEAD]) if rows else self._EMPTY_HEAD
        self._pages = Pages({id: data for id, data in rows.items() if id != HEAD})
        self._load()

    @abstractmethod
    def _load(self) -> None:
        """Build the value from the head and all pages."""

    @abstractmethod
    def _follow(self, edits: Edits, head: Any) -> None:
        """Apply edits of items to the value. The head and the pages are still the old ones."""

    def undo(self) -> None:
        """Load all pages again."""
        self._load()

    def follow(self, rows: Edits) -> None:
        """Load the items that differ in these rows."""
        pages = dict(rows)
        head = decode(data) if (data := pages.pop(HEAD, None)) else self._head
        self._follow(self._pages.edits_in(pages), head)
        self._pages.store(pages)
        self._head = head

    def _store(self, edits: Edits, head: Any) -> Edits:
        """Put edits of items and a head into the rows, and return the rows that have changed."""
        rows = self._pages.edited(edits) if edits else {}
        self._pages.store(rows)
        if head != self._head:
            self._head, rows[HEAD] = head, encode(head)
        return rows


class ListField(_PagedField):
    """A list or deque. Its head is the number of the first item, the length, and `maxlen`.

    C functions such as those of `heapq` bypass a subclass of list, so nothing is tracked. Instead
    the list is compared with `_known`: its former items if they are immutable, or their encodings.
    """

    __slots__ = ("_known",)
    _EMPTY_HEAD = [0, 0, None]  # noqa: RUF012

    def _load(self) -> None:
        item = self.codec.parts[0]
        items = [item.load(plain) for _, plains in self._pages for plain in plains]
        self._known = items.copy() if item.is_immutable else self._encoded(items, None)
        self._adopt(items, self._head)

    def _adopt(self, items: list[Any], head: list[Any]) -> None:
        self.value = items if self.codec.classes[0] is list else deque(items, head[2])

    def _encoded(self, items: list[Any], seen: Any, positions: Any = None) -> list[bytes]:
        dump, found = self.codec.parts[0].dump, []
        try:
            for at in range(len(items)) if positions is None else positions:
                found.append(encode(dump(items[at], seen)))
        except Misfit as error:
            raise error.within(subscript(at)) from None
        return found

    def compare(self, value: Any, seen: dict[int, Any]) -> Any:
        """Return the items, their new `_known`, the edits and the head."""
        kind, known, is_immutable = (
            self.codec.classes[0],
            self._known,
            self.codec.parts[0].is_immutable,
        )
        if type(value) is kind:
            note(value, seen)
        else:
            self.codec.dump(value, {})  # this raises, unless it is something like a tuple
        items = value if type(value) is list else list(value)
        now = items if is_immutable else self._encoded(items, seen)
        shift, positions = _align(now, known, is_not if is_immutable else ne)
        (first, length, _), maxlen = self._head, value.maxlen if kind is deque else None
        head: list[Any] = [first + shift, len(items), maxlen]
        if not positions and value is self.value and head == self._head:
            return None
        data = (
            self._encoded(items, seen, positions) if is_immutable else [now[i] for i in positions]
        )
        edits: Edits = dict.fromkeys(range(first, head[0]))
        edits.update(dict.fromkeys(range(head[0] + len(items), first + length)))
        edits.update(zip([head[0] + at for at in positions], data, strict=True))
        if value is not self.value:
            items = list(items) if is_immutable else [*map(self._load_item, now)]
        return items, now, edits, head

    def _load_item(self, data: bytes) -> Any:
        return self.codec.parts[0].load(decode(data))

    def save(self, difference: Any) -> Edits:
        """Replace the changed items by loaded ones."""
        items, now, edits, head = difference
        for number, data in edits.items():
            if data is not None:
                items[number - head[0]] = self._load_item(data)
        if self.codec.parts[0].is_immutable:
            self._patch(self._known, edits, head, lambda at, _: items[at])
        else:
            self._known = now
        self._adopt(items, head)
        return self._store(edits, head)

    def _patch(
        self, items: list[Any], edits: Edits, head: list[Any], make: Callable[[int, bytes], Any]
    ) -> None:
        del items[: head[0] - self._head[0]]
        del items[head[1] :]
        for number, data in edits.items():
            if data is not None:
                at = number - head[0]
                items[at : at + 1] = [make(at, data)]

    def _follow(self, edits: Edits, head: Any) -> None:
        items = self.value if type(self.value) is list else list(self.value)
        item = self.codec.parts[0]
        self._patch(items, edits, head, lambda _, data: self._load_item(data))
        if item.is_immutable:
            self._patch(self._known, edits, head, lambda at, _: items[at])
        else:
            self._patch(self._known, edits, head, lambda at, _: encode(item.dump(items[at], None)))
        self._adopt(items, head)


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


def _check_key(key: Any, loaded: Any) -> None:
    if loaded != key:
        raise Misfit(f"has {key!r:.60} as a key, which is not equal to a copy of itself")


class SetField(_PagedField):
    """A set of immutable items. Its head is the next number."""

    __slots__ = ("_known", "_numbers")
    _EMPTY_HEAD = 0

    def _load(self) -> None:
        load = self.codec.parts[0].load
        self._numbers: dict[Any, int] = {}
        for numbers, plains in self._pages:
            self._numbers.update(zip(map(load, plains), numbers, strict=True))
        self.value = set(self._numbers)

    def compare(self, value: Any, seen: dict[int, Any]) -> Any:
        """Return the new items or None if it is another set, the edits, and the head."""
        if type(value) is set:
            note(value, seen)
        else:
            self.codec.dump(value, {})  # this raises, unless it is something like a frozenset
        item, numbers = self.codec.parts[0], self._numbers
        if item.classes in ((str,), (bytes,), (int,)):
            added = value.difference(numbers)
        else:  # an item may have been replaced by an equal one that is saved differently
            own = {*map(id, numbers)}
            added = {each for each in value if id(each) not in own}
        gone = numbers.keys() - (value - added) if len(value) - len(added) < len(numbers) else ()
        if not added and not gone and value is self.value:
            return None
        edits: Edits = dict.fromkeys(numbers[each] for each in gone)
        encoded = []
        for each in added:
            try:
                encoded.append(encode(item.dump(each, seen)))
            except Misfit as error:
                raise error.within(subscript(each)) from None
            _check_key(each, item.load(decode(encoded[-1])))
        edits.update(enumerate(sorted(encoded), self._head))
        return added if value is self.value else None, edits, self._head + len(added)

    def save(self, difference: Any) -> Edits:
        """Replace the new items by loaded ones."""
        added, edits, head = difference
        if added is None:  # the field was given another set
            self.value = set(self._numbers)
        else:
            self.value -= added
        self._follow(edits, head)
        return self._store(edits, head)

    def _follow(self, edits: Edits, head: Any) -> None:
        load = self.codec.parts[0].load
        for number, data in edits.items():
            if data is None:
                del self._numbers[gone := load(decode(self._pages.item(number)))]
                self.value.discard(gone)
        for number, data in edits.items():
            if data is not None:
                self._numbers[added := load(decode(data))] = number
                self.value.add(added)


class DictField(_PagedField):
    """A dict or defaultdict with immutable keys. Its head is the next number.

    Args:
        factory: the `default_factory` of a defaultdict.
    """

    __slots__ = ("_factory", "_numbers")
    _EMPTY_HEAD = 0

    def __init__(self, codec: Codec, rows: dict[int, bytes], factory: Any = None) -> None:
        self._factory = factory
        super().__init__(codec, rows)

    def _load(self) -> None:
        kind, (key, item) = self.codec.classes[0], self.codec.parts
        tracked = TRACKED[kind, item.is_immutable]
        self.value = tracked(self._factory) if kind is defaultdict else tracked()
        self._numbers: dict[Any, int] = {}
        for numbers, pairs in self._pages:
            keys = [key.load(pair[0]) for pair in pairs]
            self._numbers.update(zip(keys, numbers, strict=True))
            dict.update(self.value, zip(keys, [item.load(pair[1]) for pair in pairs], strict=True))

    def check(self, value: Any, seen: dict[int, Any]) -> None:
        """Raise `Misfit` unless a value is the right kind of dict. Its items are not checked."""
        check_mapping(value, self.codec.classes[0], seen)
        if self.codec.classes[0] is defaultdict:
            check_factory(value, self._factory, self.codec.parts[1])

    def compare(self, value: Any, seen: dict[int, Any]) -> Any:
        """Return the edits, the head, and the new keys or None if the dict was not tracked."""
        (key_codec, item), numbers = self.codec.parts, self._numbers
        self.check(value, seen)
        is_tracked = value is self.value
        if is_tracked and not value.touched and len(value) == len(numbers):
            return None
        found = self._touched() if is_tracked else None
        kept, gone, added = found or self._all_keys(value)
        edits: Edits = dict.fromkeys(gone)
        try:
            for key in kept:
                data: Any = _split_pair(self._pages.item(numbers[key]))[0]
                plain = item.dump(dict.__getitem__(value, key), seen)
                edits[numbers[key]] = b"".join((_PAIR, data, encode(plain)))
            for number, key in enumerate(added, self._head):
                data = encode(key_codec.dump(key, seen))
                _check_key(key, key_codec.load(decode(data)))
                edits[number] = _PAIR + data + encode(item.dump(dict.__getitem__(value, key), seen))
        except Misfit as error:
            raise error.within(subscript(key)) from None
        return edits, self._head + len(added), added if found else None

    def _touched(self) -> tuple[list[Any], list[int], list[Any]] | None:
        """Return the touched keys that keep their place, the numbers that go, and the new keys.

        The result is None if the length shows that the tracking was bypassed.
        """
        value, numbers = self.value, self._numbers
        kept, gone, new_count = [], [], 0
        for key in value.touched:
            if key in numbers and key not in value.removed and key in value:
                kept.append(key)
            else:
                gone += [numbers[key]] if key in numbers else []
                new_count += key in value
        if len(value) != len(numbers) - len(gone) + new_count:
            return None
        kept.sort(key=numbers.__getitem__)
        return kept, gone, [*islice(reversed(value), new_count)][::-1]

    def _all_keys(self, value: dict[Any, Any]) -> tuple[list[Any], Iterable[int], list[Any]]:
        """Return the same for any dict. Keys keep their place until one is out of order."""
        keys, numbers, last, stay = list(value), self._numbers, -1, 0
        for key in keys:
            if (number := numbers.get(key, -1)) <= last or not self._is_stored_key(key, number):
                break
            last, stay = number, stay + 1
        gone = {*numbers.values()}.difference(map(numbers.__getitem__, keys[:stay]))
        return keys[:stay], gone, keys[stay:]

    def _is_stored_key(self, key: Any, number: int) -> bool:
        """Return whether a key is saved like the stored one, to which it is equal."""
        try:
            data = encode(self.codec.parts[0].dump(key, None))
        except Misfit:
            return False
        return data == bytes(_split_pair(self._pages.item(number))[0])

    def save(self, difference: Any) -> Edits:
        """Replace all touched values by loaded ones, so that no reference to them is left."""
        edits, head, added = difference
        if added is None:
            rows = self._store(edits, head)
            self._load()
            return rows
        for key in added:
            dict.__delitem__(self.value, key)
        self._follow(edits, head)
        return self._store(edits, head)

    def _follow(self, edits: Edits, head: Any) -> None:
        value, numbers, (key_codec, item) = self.value, self._numbers, self.codec.parts
        for number, data in edits.items():
            if data is None:
                key = key_codec.load(decode(self._pages.item(number))[0])
                del numbers[key]
                dict.pop(value, key, None)
        for number, data in edits.items():
            if data is not None:
                plain_key, plain = decode(data)
                numbers[key := key_codec.load(plain_key)] = number
                dict.__setitem__(value, key, item.load(plain))
        value.touched, value.removed = set(), set()

    def is_clean(self, value: Any, seen: dict[int, Any]) -> bool:
        """Return whether no key was touched. Loading those again is cheaper than comparing them."""
        return value is self.value and not value.touched and self.compare(value, seen) is None

    def undo(self) -> None:
        """Load the touched keys again, or all pages if a key has lost its place."""
        found, value = self._touched(), self.value
        if (
            found is None
            or found[1]
            or getattr(value, "default_factory", None) is not self._factory
        ):
            self._load()
            return
        for key in found[2]:
            dict.__delitem__(value, key)
        numbers = [self._numbers[key] for key in found[0]]
        self._follow({number: bytes(self._pages.item(number)) for number in numbers}, self._head)


MakeField: TypeAlias = Callable[[Codec, dict[int, bytes]], Field]
#: The fields that every call compares in full, if their values can change.
UNTRACKED: Final = (WholeField, ListField, SetField)


def field_class(codec: Codec, default: Any) -> MakeField:
    """Return what builds the live field of a type. `default` is its value in a new object."""
    kind = codec.classes[0] if codec.parts else None
    if kind in (list, deque):
        return ListField
    if kind is set and codec.parts[0].is_immutable:
        return SetField
    if kind in (dict, defaultdict) and (
        codec.parts[0].is_immutable or codec.parts[0].shape == ["Any"]
    ):
        factory = getattr(default, "default_factory", None) if kind is defaultdict else None
        return lambda codec, rows: DictField(codec, rows, factory)
    return WholeField


def rows_of(
    make: MakeField, codec: Codec, value: Any, seen: dict[int, Any]
) -> Iterator[dict[int, bytes]]:
    """Yield the rows of a field that holds this value, a few at a time.

    Raises:
        Misfit: the value does not fit the annotation.
    """
    if make is WholeField:
        yield {HEAD: encode(codec.dump(value, seen))}
        return
    field = make(codec, {})
    if isinstance(field, DictField):
        field.check(value, seen)
    elif type(value) is codec.classes[0]:
        note(value, seen)
    else:
        codec.dump(value, {})

    def encoded(at: int, item: Any) -> bytes:
        try:
            data = encode(codec.parts[0].dump(item, seen))
            if make is not ListField:
                _check_key(item, codec.parts[0].load(decode(data)))
            if isinstance(field, DictField):
                return _PAIR + data + encode(codec.parts[1].dump(value[item], seen))
        except Misfit as error:
            raise error.within(subscript(at if make is ListField else item)) from None
        return data

    items: Iterator[bytes] = map(encoded, count(), value)
    numbered = enumerate(sorted(items) if make is SetField else items)
    while part := {at: msgspec.Raw(data) for at, data in islice(numbered, OBJECT_PIECE_ITEMS)}:
        yield paginate(next(iter(part)), part)
    size = len(value)
    yield {HEAD: encode([0, size, getattr(value, "maxlen", None)] if make is ListField else size)}
