"""The decoded values of plain types, which stay from one call to the next.

Nothing notices a change while it is made. Instead each value has a *shadow* of the pointers within
it (`_reference/shadows.py`), which shows afterwards whether it has changed, and whether anything
else refers to it. These rules make a kept value as good as a newly decoded one:

1. A kept value comes only from decoding, and its bytes are compared with the rows before each use.
2. A command encodes each value that has changed or is shared. So one in two places is met twice.
3. When any call ends, each value that has changed or is still shared is forgotten. So a query or
   an undone command leaves no trace, and a reference that outlives its call reaches no later one.
4. A value with a table inside is never kept, because it depends on other rows than its own.
5. A call that cannot change or keep a value gets `current`, which is neither copied nor compared.

By rule 3, no cycle runs through what is kept. So it is hidden from the garbage collector.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Mapping
from decimal import Decimal
from enum import Enum
from functools import partial
from ipaddress import IPv4Address, IPv6Address
from itertools import chain, compress, islice
from operator import length_hint
from pathlib import PurePath
from types import MemberDescriptorType
from typing import Any, Final
from uuid import UUID

from msgspec import Raw

from ringleader._internal import features
from ringleader.kernels import shadows
from ringleader.limits import (
    OBJECT_COPIED_ITEMS,
    OBJECT_PAGE_ITEMS,
    OBJECT_PIECE_ITEMS,
)
from ringleader.services.objects import records
from ringleader.services.objects.cache import Entry
from ringleader.services.objects.codec import REFERENCE_START, Codec, load_all
from ringleader.services.objects.containers import LAZY
from ringleader.services.objects.pages import Pages, decode, items_in, page_of, row_of, split
from ringleader.services.objects.rows import HEAD, RowView
from ringleader.services.objects.tables import (
    PAIR,
    KeyedTable,
    Owner,
    SequenceTable,
    align,
    dumped_items,
    split_pair,
)
from ringleader.services.objects.values import encode

#: Up to this many items are moved or loaded one by one.
_FEW: Final = 8
#: The immutable classes whose values the garbage collector would visit, although it need not.
#: An IP network is none of them, because one with two addresses refers to itself.
_ATOMS: Final = (UUID, Decimal, PurePath, IPv4Address, IPv6Address)


class _Layouts(dict[type, Any]):
    """Says where the values of each class that `codec.py` loads have their parts."""

    def __missing__(self, cls: Any) -> Any:
        layout: Any = None
        if cls.__name__ == "ndarray" and cls.__module__ == "numpy":
            layout = lambda it: (it.tobytes(), it.dtype.str, str(it.flags), *it.shape, *it.strides)  # noqa: E731
        elif cls.__name__ == "HashRing" and cls.__module__.startswith("ringleader."):
            layout = lambda it: (it.to_bytes(),)  # noqa: E731
        elif issubclass(cls, tuple):
            layout = ()
        elif records.is_record(cls) and not issubclass(cls, Enum):
            found = [it for base in cls.__mro__ for it in vars(base).values()]
            layout = tuple(it for it in found if type(it) is MemberDescriptorType)
            layout += (None,) * bool(cls.__dictoffset__)
        elif issubclass(cls, _ATOMS):
            layout = False
        return self.setdefault(cls, layout)


LAYOUTS: Final = _Layouts(dict.fromkeys((dict, list, set, frozenset), ()))
LAYOUTS.update(dict.fromkeys(LAZY, lambda _: (object(),)))  # it counts as changed
LAYOUTS[deque], LAYOUTS[Counter] = (vars(deque)["maxlen"],), (None,)
LAYOUTS[defaultdict] = (vars(defaultdict)["default_factory"],)
LAYOUTS[OrderedDict] = lambda it: (vars(it), *chain.from_iterable(OrderedDict.items(it)))
LAYOUTS[bytearray] = lambda it: (bytes(it),)


def _shadows(values: list[Any]) -> list[Any]:
    return shadows.take(values, LAYOUTS)


class KeptValue(Entry):
    """A value that is stored whole."""

    value: Any = None
    _data: bytes | None = None

    def current(self, rows: RowView, name: str, head: bytes) -> Any:
        """Return the value if it stands for the field's rows, or else None."""
        return self.value if head is self._data else None

    def load(self, owner: Owner, codec: Codec, data: bytes) -> Any:
        """Return the value for these bytes."""
        if data != self._data:
            self.is_whole, opened = False, owner.opened
            self.value = codec.load(owner.decode(data))
            self._shadows = _shadows([self.value]) if owner.opened == opened else [False]
            self.size, self._is_immutable = len(data), codec.is_immutable
            self.item_count = 0 if codec.is_sealed else length_hint(self.value, 1)
            self.is_whole = True
        self._data = data
        return self.value

    def is_unchanged(self) -> bool:
        """Return whether the value needs no encoding, if its attribute still has it."""
        return not shadows.changed(self._shadows, 0 if self._is_immutable else 2)

    def end_call(self) -> None:
        """Forget the value if it has changed, or is shared."""
        if shadows.changed(self._shadows, 1):
            self._data, self.value, self._shadows = None, None, []


class KeptItems(Entry):
    """The items of a table. Each call gets a container of its own with them."""

    def __init__(self) -> None:
        super().__init__()
        #: The rows of the pages, the directory and the head, and their bytes. Without a directory,
        #: a further page could appear unnoticed, so both are empty then.
        self._rows: list[tuple[str, int]] = []
        self._contents: list[Any] = []
        self._ids: list[int] = []
        self._data: dict[int, bytes] = {}
        #: The columns with an element for each item, in order. A missing key or value is None.
        self._columns: list[list[Any]] = [shadows.set_tracked([], False) for _ in range(5)]
        self._numbers, self._keys, self._values, self._key_shadows, self._shadows = self._columns
        #: The numbers of the items that must be decoded again.
        self._stale: list[int] = []
        #: A dict or a set of the items, which is quick to copy, or None if it must be built again.
        self._original: Any = None

    def __del__(self) -> None:
        """Free the items in steps, between which other threads can run."""
        self._original = None
        while self._numbers:
            for column in self._columns:
                del column[-OBJECT_COPIED_ITEMS:]

    # --- loading -------------------------------------------------------------------------------

    def current(self, rows: RowView, name: str, head: bytes) -> Any:
        """Return the kept container itself if it stands for the table's rows, or else None."""
        if self._stale or rows.get_all(self._rows) != self._contents:
            return None
        if not self._rows and Pages(rows, name).all_data() != self._data:
            return None
        if (kind := self._codec.classes[0]) is deque:
            return deque(self._values, decode(head)[2])
        return self._values if kind is list else self._original

    def load(self, owner: Owner, name: str, codec: Codec) -> Any:
        """Return a container with the items of a table."""
        kind, rows = codec.classes[0], owner.rows
        contents = rows.get_all(self._rows)
        if not contents or contents != self._contents or self._stale:
            self.is_whole, self._codec, pages = False, codec, Pages(rows, name)
            self._key = None if kind in (list, deque) else codec.parts[0]
            self._has_key_shadows = self._key is not None and not self._key.is_sealed
            self._item = None if kind is set else codec.parts[-1]
            self._is_sealed = all(part.is_sealed for part in codec.parts)
            self._follow(owner, pages)
            self._data, self._head = pages.all_data(), decode(rows.get((name, HEAD)) or b"")
            if [*self._data] != self._ids or pages.has_directory != bool(self._rows):
                self._ids = [*self._data]
                self._rows = [*pages.all_rows(), (name, HEAD)] if pages.has_directory else []
                contents = rows.get_all(self._rows)
            self.item_count, self.is_whole = len(self._numbers), True
        self._contents = contents
        if kind is list:
            return self._values.copy()
        if kind is deque:
            return deque(self._values, self._head[2])
        if (original := self._original) is None or len(original) != len(self._keys):
            original = self._filled(set() if kind is set else {})
            # Two stored keys are equal if a change of their class has removed their difference.
            self._original = original if len(original) == len(self._keys) else None
            self._untrack()
        if kind is dict or kind is set:
            copy = original.copy()  # this may be untracked too, but a method can put it in a cycle
            return copy if self._is_sealed else shadows.set_tracked(copy, True)
        if kind is OrderedDict:
            return self._filled(kind())
        return kind(codec.factory, original) if kind is defaultdict else kind(original)

    def _untrack(self) -> None:
        """Hide the kept dict or set from the garbage collector. An insertion may undo that."""
        if self._original is not None:
            shadows.set_tracked(self._original, False)

    def _filled(self, container: Any) -> Any:
        """Add all items to a set or a mapping, in steps between which other threads can run."""
        items = iter(self._keys) if self._item is None else zip(self._keys, self._values)  # noqa: B905
        for _ in range(0, len(self._keys), OBJECT_COPIED_ITEMS):
            container.update(islice(items, OBJECT_COPIED_ITEMS))
        return container

    def _follow(self, owner: Owner, pages: Pages) -> None:
        """Decode the items that differ in these pages, and those that were forgotten."""
        old, data, numbers = self._data, pages.all_data(), self._numbers
        if not self._stale and data == old:
            return
        before: dict[int, Raw] = {}
        for page in [page for id, page in old.items() if page != data.get(id)]:
            before |= items_in(page)
            self.size -= len(page)
        new: dict[int, Raw] = {}
        gone, inserted = [], 0
        for page in [page for id, page in data.items() if page != old.get(id)]:
            self.size += len(page)
            if not old:
                self._put_all(owner, page)
                continue
            for number, raw in items_in(page).items():
                if (was := before.pop(number, None)) != raw:
                    new[number] = raw
                    if was is not None and self._has_same_key(was, raw):
                        continue
                    gone += [] if was is None else [number]
                    inserted += numbers[0] < number < numbers[-1]
        if inserted > OBJECT_PIECE_ITEMS:  # each would move all later items
            self._remove([*range(len(numbers))])
            self._data, self._stale, self.size = {}, [], 0
            self._follow(owner, pages)
            return
        if gone or before:
            self._remove([bisect_left(numbers, number) for number in sorted([*gone, *before])])
        for number in self._stale:
            if number not in new and number not in before:
                new[number] = pages.item(number)
        self._stale, order = [], sorted(new)
        for first in range(0, len(order), OBJECT_PIECE_ITEMS):
            part = order[first : first + OBJECT_PIECE_ITEMS]
            self._put_all(owner, encode((part, [*map(new.pop, part)])))

    def _put_all(self, owner: Owner, page: bytes) -> None:
        numbers, plains = owner.decode(page)
        step = 1 if REFERENCE_START in page else len(numbers)  # each item may have a table inside
        for at in range(0, len(numbers), step):
            self._put(owner, numbers[at : at + step], plains[at : at + step])
        self._untrack()

    def _has_same_key(self, one: Raw, other: Raw) -> bool:
        if self._key is None or self._item is None:
            return self._key is None
        return bool(split_pair(one)[0] == split_pair(other)[0])

    def _remove(self, positions: list[int]) -> None:
        if (original := self._original) is not None:
            for at in positions:
                (original.remove if self._item is None else original.pop)(self._keys[at])
        if len(positions) <= _FEW:
            for column in self._columns:
                for at in reversed(positions):
                    del column[at]
        else:
            stays = [True] * len(self._numbers)
            for at in positions:
                stays[at] = False
            for column in self._columns:
                column[:] = compress(column, stays)

    def _put(self, owner: Owner, numbers: list[int], plains: list[Any]) -> None:
        """Load some items, which are in order, and add them or replace those with their numbers."""
        key, item, own, opened = self._key, self._item, self._numbers, owner.opened
        keys = values = [None] * len(plains)
        if key is not None:
            keys = load_all(key, plains if item is None else [pair[0] for pair in plains])
        if item is not None:
            values = load_all(item, plains if key is None else [pair[1] for pair in plains])
        seen = _shadows(values) if owner.opened == opened else [False] * len(values)
        at = bisect_left(own, numbers[0])
        if at == len(own) or own[at] > numbers[-1]:
            self._insert(at, numbers, keys, values, _shadows(keys), seen)
            return
        for number, own_key, value, shadow in zip(numbers, keys, values, seen, strict=True):
            if (at := bisect_left(own, number)) == len(own) or own[at] != number:
                self._insert(at, [number], [own_key], [value], _shadows([own_key]), [shadow])
                continue
            self._values[at], self._shadows[at] = value, shadow
            if self._original is None:
                self._keys[at], [self._key_shadows[at]] = own_key, _shadows([own_key])
            elif item is not None:
                self._original[self._keys[at]] = value

    def _insert(self, at: int, *columns: list[Any]) -> None:
        if self._item is not None and at < len(self._numbers):
            self._original = None
        elif self._original is not None:
            _, keys, values, _, _ = columns
            self._original.update(keys if self._item is None else zip(keys, values, strict=True))
        for own, column in zip(self._columns, columns, strict=True):
            own[at:at] = column

    def end_call(self) -> None:
        """Forget the items that have changed, or are shared."""
        owners, keys = 1 + (self._original is not None), []
        if self._has_key_shadows and (keys := shadows.changed(self._key_shadows, owners)):
            self._original = None
        values = shadows.changed(self._shadows, 1 + (self._original is not None))
        for at in {*keys, *values} if keys else values:
            self._stale.append(self._numbers[at])
            self._values[at] = self._shadows[at] = None
            if self._original is not None:
                self._original[self._keys[at]] = None
        self._untrack()

    # --- saving --------------------------------------------------------------------------------

    def save(self, owner: Owner, name: str, container: Any) -> bool:
        """Add the rows that may differ if the table holds these items, or raise `Misfit`.

        Return False instead if the container has too little in common with the kept items.
        """
        item, keys, numbers = self._item, self._keys, self._numbers
        owners = 0 if item is None or item.is_immutable else 2 + (self._original is not None)
        suspects = shadows.changed(self._shadows, owners)
        if self._key is None:
            self._save_sequence(owner, name, container, suspects)
            return True
        if self._has_key_shadows and shadows.changed(self._key_shadows, 0):
            return False
        front = 0
        if item is None:
            gone, members = shadows.set_changes(container, keys)
            added = [(member, None) for member in members]
        else:
            gone, replaced, added = shadows.dict_changes(container, keys, self._values, 0)
            is_move_to_front = gone and len(added) > 1 and not gone[0]
            if is_move_to_front and owner.level >= features.NEGATIVE_POSITIONS:
                skip = next((at for at, key in enumerate(container) if key is keys[0]), 0)
                other = shadows.dict_changes(container, keys, self._values, skip)
                if len(other[2]) < len(added):
                    front, (gone, replaced, added) = skip, other
        if len(gone) > OBJECT_PAGE_ITEMS < len(added):  # the keys may be equal copies
            return False
        changed: dict[int, bytes] = {}
        if item is not None and (suspects or replaced):
            used = {at: self._values[at] for at in suspects}
            used.update(replaced)
            for at in gone:
                used.pop(at, None)
            changed = {numbers[at]: it for at, it in dumped_items(owner, item, used, keys).items()}
        if gone or added or not self._rewrite(owner, name, changed, None):
            table = KeyedTable(owner, name, self._codec, partial(self._rewrite, owner, name))
            lost = {numbers[at]: keys[at] for at in gone}
            table.write(changed, lost, added, len(numbers), is_sorted=item is None, front=front)
        return True

    def _save_sequence(self, owner: Owner, name: str, container: Any, suspects: list[int]) -> None:
        items = container if type(container) is list else [*container]
        may_precede = owner.level >= features.NEGATIVE_POSITIONS
        shift, positions = align(items, self._values, may_precede=may_precede)
        if suspects:
            positions = sorted({*positions, *(at - shift for at in suspects)})
        used = {at: items[at] for at in positions if 0 <= at < len(items)}
        changed = dumped_items(owner, self._codec.parts[0], used, None)
        table = SequenceTable(owner, name, self._codec, partial(self._rewrite, owner, name))
        table.write(shift, changed, len(items), getattr(container, "maxlen", None))

    def _rewrite(self, owner: Owner, name: str, edits: Mapping[int, Any], head: Any) -> bool:
        """Write a few edits of items and keep the outcome, or return False if pages come or go.

        It is the short way for the usual command, after which the next call has nothing to decode.
        Without a head, the edits are the values of stored keys.
        """
        ids, pages, new = self._ids, {}, {}
        for number, data in edits.items():
            position = bisect_right(ids, number) - 1
            if position < 0 or len(edits) > _FEW or (data and REFERENCE_START in data):
                return False
            if position not in pages:
                pages[position] = split(self._data[ids[position]])
            numbers, raws = pages[position]
            at, end = bisect_left(numbers, number), bisect_right(numbers, number)
            if data is None:
                del numbers[at:end], raws[at:end]
            else:
                key = PAIR + bytes(split_pair(raws[at])[0]) if head is None else b""
                new[number] = key + data
                numbers[at:end], raws[at:end] = [number], [Raw(new[number])]
        written = {position: page_of(*items) or b"" for position, items in pages.items()}
        if not all(written.values()):
            return False
        self.is_whole = False
        for position, page in written.items():
            self.size += len(page) - len(self._data[id := ids[position]])
            self._data[id] = owner.edits[name, row_of(id)] = page
            self._contents[position : position + 1] = [page] if self._contents else []
        if head is not None:
            self._head, self._contents[-1:] = head, [encode(head)] if self._contents else []
        if len(new) < len(edits):
            self._remove(sorted(bisect_left(self._numbers, it) for it in edits.keys() - new))
        for number in sorted(new):
            self._put(owner, [number], [decode(new[number])])
        self.item_count, self.is_whole = len(self._numbers), True
        return True
