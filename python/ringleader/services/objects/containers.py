"""The containers for large data, of which a call loads only the items that it uses.

Each passes its operations to its `_items`. In a replicated object that is a stored table
(`tables.py`), and elsewhere an `OrderedDict` or a `deque`, whose methods a stored table shares.

None derives from a built-in container. Compiled code reads and writes the memory of a subclass
directly, so it would miss the items that are not loaded.
"""

from __future__ import annotations

import operator
from collections import OrderedDict, deque
from collections.abc import Iterable, Iterator, Mapping, MutableMapping, MutableSet, Sequence
from reprlib import recursive_repr
from typing import Any, ClassVar, Final, NoReturn, Self, TypeVar

K = TypeVar("K")
V = TypeVar("V")


class Lazy:
    """The base class of the containers. `_kind` is the plain type with the same stored form."""

    __slots__ = ("_items",)
    _kind: ClassVar[type]
    _items: Any

    def __len__(self) -> int:
        return len(self._items)

    def __contains__(self, item: object) -> bool:
        return item in self._items

    def __iter__(self) -> Iterator[Any]:
        return iter(self._items)  # type: ignore[no-any-return]

    def __reversed__(self) -> Iterator[Any]:
        return reversed(self._items)  # type: ignore[no-any-return]

    def __reduce__(self) -> tuple[type[Self], tuple[Any, ...]]:
        return type(self), (ordinary(self) if self._kind is dict else [*self],)

    @recursive_repr()
    def __repr__(self) -> str:
        return f"{type(self).__name__}({', '.join(map(repr, self.__reduce__()[1]))})"

    def copy(self) -> Self:
        """Load all items, and return a container with them that belongs to no object."""
        cls, arguments = self.__reduce__()
        return cls(*arguments)

    def clear(self) -> None:
        """Remove all items."""
        self._items.clear()


class Table(Lazy, MutableMapping[K, V]):
    """A mapping for large data, of which a call loads only the items that it uses.

        jobs: Table[int, Job] = field(default_factory=Table)

    It is a `MutableMapping` that keeps the order of its keys, which must be immutable. It is no
    `dict`, so pass `dict(table)` to code that needs one.
    """

    __slots__ = ()
    _kind = dict

    def __init__(self, items: Mapping[K, V] | Iterable[tuple[K, V]] = (), /) -> None:
        self._items = OrderedDict(items)

    def __getitem__(self, key: K) -> V:
        return self._items[key]  # type: ignore[no-any-return]

    def __setitem__(self, key: K, value: V) -> None:
        self._items[key] = value

    def __delitem__(self, key: K) -> None:
        del self._items[key]

    def popitem(self, last: bool = True) -> tuple[K, V]:
        """Remove and return the last item, or the first."""
        for key in reversed(self) if last else self:
            return key, self.pop(key)
        raise KeyError("the table is empty")

    def move_to_end(self, key: K, last: bool = True) -> None:
        """Make an item the last one, or the first."""
        self._items.move_to_end(key, last)


class TableSet(Lazy, MutableSet[K]):
    """A set for large data, of which a call loads only the items that it uses.

    It is a `MutableSet` that keeps the order in which its items were added. It cannot stand to the
    right of a `set` in an operation such as `-=`, so write `members -= set(table)`.
    """

    __slots__ = ()
    _kind = set

    def __init__(self, items: Iterable[K] = (), /) -> None:
        self._items = OrderedDict.fromkeys(items)

    def add(self, item: K) -> None:
        """Add an item, unless it is present."""
        if item not in self._items:
            self._items[item] = None

    def discard(self, item: K) -> None:
        """Remove an item if it is present."""
        if item in self._items:
            del self._items[item]

    def update(self, *others: Iterable[K]) -> None:
        """Add the items of some iterables."""
        for other in others:
            for item in other:
                self.add(item)

    def _refuse(self, other: Any) -> NoReturn:
        """Python would turn `members -= table` into an assignment, and leave the set as it was."""
        raise TypeError(f"a {type(other).__name__} cannot be combined with a TableSet: use set()")

    __ror__ = __rand__ = __rsub__ = __rxor__ = _refuse


class TableQueue(Lazy, Sequence[V]):
    """A double-ended queue for large data, of which a call loads only the items that it uses.

    It is a `Sequence` without slices, and its methods mean what those of a `deque` mean.

    Args:
        maxlen: beyond this length, an item at one end pushes out the item at the other.
    """

    __slots__ = ()
    _kind = deque

    def __init__(self, items: Iterable[V] = (), /, maxlen: int | None = None) -> None:
        self._items = deque(items, maxlen)

    def __reduce__(self) -> tuple[type[Self], tuple[Any, ...]]:
        return type(self), ([*self],) if self.maxlen is None else ([*self], self.maxlen)

    def __eq__(self, other: object) -> bool:
        return [*self] == [*other] if isinstance(other, TableQueue | deque) else NotImplemented

    @property
    def maxlen(self) -> int | None:
        """The greatest length, or None."""
        return self._items.maxlen  # type: ignore[no-any-return]

    def __getitem__(self, index: int) -> V:  # type: ignore[override]
        return self._items[index]  # type: ignore[no-any-return]

    def __setitem__(self, index: int, item: V) -> None:
        self._items[index] = item

    def __delitem__(self, index: int) -> None:
        at = range(len(self))[operator.index(index)]
        at -= len(self) * (2 * at > len(self))  # only the items up to the nearer end move
        self.rotate(-at)
        self.popleft()
        self.rotate(at + 1 if at < 0 else at)

    def append(self, item: V, /) -> None:
        """Add an item at the right end."""
        self._items.append(item)

    def appendleft(self, item: V, /) -> None:
        """Add an item at the left end."""
        self._items.appendleft(item)

    def extend(self, items: Iterable[V], /) -> None:
        """Add items at the right end."""
        for item in [*items]:
            self.append(item)

    def extendleft(self, items: Iterable[V], /) -> None:
        """Add items at the left end, one after another."""
        for item in [*items]:
            self.appendleft(item)

    def pop(self) -> V:
        """Remove and return the item at the right end."""
        return self._items.pop()  # type: ignore[no-any-return]

    def popleft(self) -> V:
        """Remove and return the item at the left end."""
        return self._items.popleft()  # type: ignore[no-any-return]

    def remove(self, item: V, /) -> None:
        """Remove the first item that equals this one."""
        del self[operator.indexOf(self, item)]

    def rotate(self, steps: int = 1, /) -> None:
        """Move items from the right end to the left, or with negative steps the other way."""
        steps = operator.index(steps) % (size := len(self) or 1)
        for _ in range(min(steps, size - steps)):
            self.append(self.popleft()) if 2 * steps > size else self.appendleft(self.pop())


#: The plain type of each container.
LAZY: Final[dict[type, type]] = {cls: cls._kind for cls in (Table, TableSet, TableQueue)}


def kind_of(value: Any) -> type:
    """Return the type of a value, or the plain type of a lazy container."""
    return LAZY.get(type(value), type(value))


def ordinary(value: Any) -> Any:
    """Return a plain container with the items of a lazy one, and any other value as it is."""
    if type(value) not in LAZY:
        return value
    return deque(value, value.maxlen) if value._kind is deque else value._kind(value)
