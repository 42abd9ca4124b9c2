"""Loads the fields that one call uses from an object's rows, and finds what the call has changed.

A field has a *head* row. That holds the field's whole value, unless the field is a list, deque, set
or dict, whose items are in a table (`tables.py`). From feature level 7 on, a long deque, set or
dict within any value gets a table of its own too, and the value holds a *reference* to that.

Every value that was loaded and can change is encoded again after the call. No value outlives its
call, so the next call begins with exactly what is stored.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator
from functools import partial
from itertools import count, islice
from typing import Any, Final, NamedTuple, TypeVar

import msgspec
from msgspec.msgpack import Decoder, Ext

from ringleader.limits import OBJECT_INLINE_ITEMS, OBJECT_PIECE_ITEMS, OBJECT_RERUN_ITEMS
from ringleader.services.objects.cache import Cached, Decoded, PageCache
from ringleader.services.objects.codec import (
    Codec,
    Misfit,
    Reference,
    Saving,
    check_container,
    is_native,
    subscript,
)
from ringleader.services.objects.containers import LAZY, LAZY_CLASSES, kind_of, ordinary
from ringleader.services.objects.keys import INDEX, KeyIndex
from ringleader.services.objects.pages import DIRECTORY, Listing, Pages, paginate
from ringleader.services.objects.rows import HEAD, RowEdits, RowView
from ringleader.services.objects.tables import PAIR, Table, checked_key, table_of
from ringleader.services.objects.values import encode

#: The row with the number of the next table within a value. Such a table is named `@NUMBER`.
_TABLE_COUNT: Final = ("@", HEAD)
#: A reference is the MessagePack extension 1 with 8 bytes, and so begins with these two.
_REFERENCE, _REFERENCE_START = 1, b"\xd7\x01"

#: Making a `Decoder` for each call would cost more than decoding a few rows.
_decode: Final = msgspec.msgpack.decode

_Kept = TypeVar("_Kept", bound=Cached)


class Slot(NamedTuple):
    """A field of a class.

    Attributes:
        name, key: its attribute, and the name under which it is stored.
        is_paged: whether its items are in a table.
        scalar: its class if MessagePack has that, as it has `int`. Otherwise it is None.
        default: the encoded value that it has in an object without rows for it.
    """

    name: str
    key: str
    codec: Codec
    is_paged: bool
    scalar: type | None
    default: bytes = b""


def slot_of(name: str, key: str, codec: Codec, default: Any) -> Slot:
    """Return the slot of a field. `default` is its value in a new object."""
    kind = codec.classes[0] if codec.parts else None
    is_paged = kind in (list, deque) or (kind is set and codec.parts[0].is_immutable)
    if kind in (dict, defaultdict) and codec.has_stable_keys:
        is_paged = True
        codec = codec._replace(factory=getattr(default, "default_factory", None))
    return Slot(name, key, codec, is_paged, codec.classes[0] if is_native(codec) else None)


class Interrupted(BaseException):
    """Ends a method whose call cannot go on. Its `Fields` say why, even if this is caught."""


class Fields(Saving):
    """The stored fields of one object, as one call uses them. One thread may use this.

    Args:
        cache, owner: where decoded pages are kept, and what stands for the object there.
        ordinary_max: a container with at most this many items is not lazy.
        tested_types: nor is one of these types, unless it is a field and a dict or defaultdict.
            Those never had their exact type, and released programs rely on their flat cost.

    Attributes:
        lazy_sizes: the stored size of each table for which the call has got a lazy container.
        needs_ordinary: the `ordinary_max` with which the call must run again, or else 0.
        problem: the field or table with a value that the class cannot load, and the error.
    """

    def __init__(
        self,
        rows: RowView,
        cache: PageCache,
        owner: Any,
        *,
        ordinary_max: float,
        has_level_7: bool,
        tested_types: Collection[type] = (),
    ) -> None:
        self._tested_types = tested_types
        self.rows, self.has_level_7, self._ordinary_max = rows, has_level_7, ordinary_max
        self.spill = self._spill if has_level_7 else None
        self.decode: Callable[[bytes], Any] = partial(_decode, ext_hook=self._reference)
        self.lazy_sizes: dict[str, int] = {}
        self.needs_ordinary = 0
        self.problem: tuple[str, Exception] | None = None
        self.edits: RowEdits = {}
        self._cache, self._owner = cache, owner
        self._taken: dict[Hashable, Cached] = {}
        #: What each field was loaded as, and its table if it has one, by stored name.
        self._loaded: dict[str, tuple[Any, Table | None]] = {}
        #: The same for the containers within values that have tables, by their `id`.
        self._nested: dict[int, tuple[Any, Table]] = {}

    def close(self) -> None:
        """End the call, and leave no cycle to the garbage collector. Nothing can be loaded now."""
        for key, decoded in self._taken.items():
            if decoded.is_whole and decoded.page_count:
                self._cache.give_back(key, decoded)
        self.clear()
        self._taken = {}
        self._loaded, self._nested, self.spill, self.decode = {}, {}, None, _ended

    # --- what tables need ----------------------------------------------------------------------

    def need_ordinary(self, name: str | None = None) -> None:
        """Have the call run again with an ordinary container for a table, or for the smallest.

        That holds for all of a similar size, so a call runs only a few times, and yet a much larger
        container is not loaded because of a small one.
        """
        if self.decode is not _ended:
            size = min(self.lazy_sizes.values()) if name is None else self.lazy_sizes[name]
            self.needs_ordinary = max(self.needs_ordinary, 8 * size, OBJECT_RERUN_ITEMS)
            raise Interrupted

    def unreadable(self, name: str, error: Exception) -> BaseException:
        """Return what ends the call, because the class cannot load a stored value."""
        self.problem = self.problem or (name, error)
        return Interrupted()

    def decoded(self, table: Table, what: str) -> Decoded:
        """Return the cached keys or items of a table, which no other call uses meanwhile."""
        return self._cached((self._owner, table.name, table.codec.load, what), Decoded)

    def listed(self, rows: RowView, name: str) -> dict[int, bytes]:
        """Return the pages of a table without a directory, by id and in order."""
        return self._cached((self._owner, name), Listing).pages_in(rows, name)

    def _cached(self, key: Hashable, kind: type[_Kept]) -> _Kept:
        if key not in self._taken:
            self._taken[key] = self._cache.take(key) or kind()
        return self._taken[key]  # type: ignore[return-value]

    def dumped(self, codec: Codec, value: Any) -> bytes:
        """Check and encode a value."""
        return encode(codec.dump(value, self))

    def check(self, codec: Codec, data: bytes) -> None:
        """Raise unless an encoding can be loaded."""
        if not is_native(codec):
            codec.load(_decode_unopened(data))

    def encoded(self, codec: Codec, value: Any, stored: bytes | None = None) -> bytes:
        """Check and encode a value. Unless that gives `stored`, check that it can be loaded."""
        if (data := encode(codec.dump(value, self))) != stored:
            self.check(codec, data)
        return data

    # --- loading -------------------------------------------------------------------------------

    def load(self, slot: Slot) -> Any:
        """Return the value of a field, or raise `Interrupted` if the class cannot load it."""
        head, table = self.rows.get((slot.key, HEAD)), None
        try:
            if head is not None and slot.is_paged:
                value = self._container(table := table_of(self, slot.key, slot.codec), True)
            else:
                value = slot.codec.load(self.decode(head or slot.default))
                if slot.is_paged and type(value) is defaultdict:
                    value.default_factory = slot.codec.factory
        except MemoryError:
            raise
        except Exception as error:
            raise self.unreadable(slot.key, error) from None
        self._loaded[slot.key] = value, table
        return value

    def has_default(self, slot: Slot) -> bool:
        """Return whether a field with a table equals its default."""
        try:
            table = table_of(self, slot.key, slot.codec)
            if table.size != len(slot.codec.load(self.decode(slot.default))):
                return False
            return encode(slot.codec.dump(table.ordinary(), None)) == slot.default
        except Interrupted:
            return False

    def _container(self, table: Table, is_field: bool) -> Any:
        lazy = LAZY.get(kind := table.codec.classes[0])
        is_tested = kind in self._tested_types and not (is_field and kind in (dict, defaultdict))
        if lazy is None or is_tested or table.size <= self._ordinary_max or table.is_small:
            return table.ordinary()
        self.lazy_sizes[table.name] = table.size
        return lazy(table)

    def _reference(self, code: int, data: memoryview) -> Any:
        if code != _REFERENCE:
            return Ext(code, bytes(data))
        name = _table_name(data)

        def open(codec: Codec) -> Any:
            value = self._container(table := table_of(self, name, codec), False)
            self._nested[id(value)] = value, table
            return value

        return Reference(open)

    # --- saving --------------------------------------------------------------------------------

    def save(self, slot: Slot, value: Any) -> None:
        """Add the rows of a field that may differ to `edits`, or raise `Misfit`."""
        loaded, table = self._loaded.get(slot.key, (self, None))
        if slot.is_paged:
            self._save(table or table_of(self, slot.key, slot.codec), value, value is loaded)
        elif not (slot.codec.is_sealed and value is loaded):
            row = slot.key, HEAD
            self.edits[row] = self.encoded(slot.codec, value, self.rows.get(row))

    def _save(self, table: Table, value: Any, is_own: bool) -> None:
        check_container(table.codec, value, self)
        if is_own and type(value) in LAZY_CLASSES:
            table.save(self.edits)
        else:  # a table of its own, because the value may be a lazy container of this one
            table = table if is_own else table_of(self, table.name, table.codec)
            table.assign(ordinary(value), self.edits)

    def _spill(self, codec: Codec, value: Any) -> Ext | None:
        """Save a container within a value in a table, and return the reference, if it is long."""
        if kind_of(value) is not codec.classes[0]:
            return None
        _, table = self._nested.get(id(value), (None, None))
        if table is not None and table.codec.shape != codec.shape:
            table = None
        if len(value) <= OBJECT_INLINE_ITEMS // (1 if table is None else 4):
            return None
        if not (is_own := table is not None):
            stored = self.edits.get(_TABLE_COUNT) or self.rows.get(_TABLE_COUNT)
            number = 0 if stored is None else self.decode(stored)
            self.edits[_TABLE_COUNT] = encode(number + 1)
            table = table_of(self, f"@{number}", codec)
        assert table is not None
        self._save(table, value, is_own)
        return Ext(_REFERENCE, int(table.name[1:]).to_bytes(8, "little"))

    def index(self, slot: Slot) -> None:
        """Add the directory and the index of a field's table to `edits`, if it needs them."""
        table_of(self, slot.key, slot.codec).save(self.edits)

    def erase(self, name: str) -> None:
        """Add the deletion of a field or a table to `edits`, whatever its type was."""
        rows = [*Pages(self.rows, name).all_rows(), *KeyIndex(self.rows, name, 0).all_rows()]
        self.edits.update(dict.fromkeys([(name, HEAD), *rows]))

    def changes(self) -> RowEdits:
        """Return the rows that differ. Tables to which no value refers any longer are deleted."""
        get, edits = self.rows.get, self.edits
        if get(_TABLE_COUNT) is not None:
            erased: set[str] = set()
            while lost := (
                _references(edits, map(get, edits)) - _references(edits, edits.values()) - erased
            ):
                erased |= lost
                for name in sorted(lost):
                    self.erase(name)
        return {row: data for row, data in edits.items() if data != get(row)}


def _ended(data: bytes) -> Any:
    raise RuntimeError("a container of a replicated object was used after its call had ended")


def _table_name(data: memoryview) -> str:
    return f"@{int.from_bytes(data, 'little')}"


def _unopened(code: int, data: memoryview) -> Any:
    return Reference(lambda codec: None) if code == _REFERENCE else Ext(code, bytes(data))


_decode_unopened: Final = Decoder(ext_hook=_unopened).decode


def _references(rows: Iterable[tuple[str, int]], contents: Iterable[bytes | None]) -> set[str]:
    """Return the names of the tables to which some rows refer."""
    found: set[str] = set()

    def note(code: int, data: memoryview) -> None:
        if code == _REFERENCE:
            found.add(_table_name(data))

    for (name, _), data in zip(rows, contents, strict=True):
        if data and _REFERENCE_START in data and not is_derived(name):
            _decode(data, ext_hook=note)
    return found


def is_derived(name: str) -> bool:
    """Return whether the rows with this name are a directory or an index."""
    return name.endswith((DIRECTORY, INDEX))


def rows_of(slot: Slot, value: Any, seen: dict[int, Any]) -> Iterator[dict[int, bytes]]:
    """Yield the rows of a field with an ordinary value, a few at a time, as level 6 stores them.

    Raises:
        Misfit: the value does not fit the annotation.
    """
    codec = slot.codec
    if not slot.is_paged:
        yield {HEAD: encode(codec.dump(value, seen))}
        return
    check_container(codec, value, seen)
    kind = codec.classes[0]
    is_sequence = kind in (list, deque)

    def encoded(at: int, item: Any) -> bytes:
        try:
            data = encode(codec.parts[0].dump(item, seen))
            if not is_sequence:
                checked_key(item, codec.parts[0].load(_decode_unopened(data)))
            if len(codec.parts) > 1:
                return PAIR + data + encode(codec.parts[1].dump(value[item], seen))
        except Misfit as error:
            raise error.within(subscript(at if is_sequence else item)) from None
        return data

    items: Iterator[bytes] = map(encoded, count(), value)
    numbered = enumerate(sorted(items) if kind is set else items)
    while part := {at: msgspec.Raw(data) for at, data in islice(numbered, OBJECT_PIECE_ITEMS)}:
        yield paginate(next(iter(part)), part)
    size = len(value)
    yield {HEAD: encode([0, size, getattr(value, "maxlen", None)] if is_sequence else size)}
