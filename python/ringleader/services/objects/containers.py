"""The dicts, sets and deques that load only the items which a method uses.

None of them derives from the type that it stands for. Compiled code reads and writes the memory of
a subclass directly, so it would miss the items that are not loaded, and make changes that nothing
records. Here it must either go through the methods, or fail.

If a method asks for the type or the text of such a container, or fails because of its type, the
call is discarded, and runs again with ordinary containers (`copies.py`).

An operation on one item goes to the container's table (`tables.py`). Any other operation is done by
an ordinary copy, and so behaves exactly as Python's does.
"""

from __future__ import annotations

import operator
from abc import update_abstractmethods
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import (
    Callable,
    ItemsView,
    Iterable,
    Iterator,
    KeysView,
    Mapping,
    MutableMapping,
    MutableSequence,
    MutableSet,
    ValuesView,
)
from itertools import chain, repeat, starmap
from reprlib import recursive_repr
from types import DynamicClassAttribute, MappingProxyType
from typing import Any, ClassVar, Final, Self

_ABSENT: Final[Any] = object()
_COMPARISONS: Final = ("__eq__", "__ne__", "__lt__", "__le__", "__gt__", "__ge__")


def ordinary(value: Any) -> Any:
    """Return an ordinary copy of a lazy container, and any other value as it is."""
    return value.copy() if type(value) in LAZY_CLASSES else value


def _on_copy(name: str, *, changes: bool = False) -> Callable[..., Any]:
    """Return a method that an ordinary copy carries out. With `changes`, its items are adopted."""

    def method(self: Lazy, /, *args: Any, **kwargs: Any) -> Any:
        copy = self.copy()
        result = getattr(copy, name)(*map(ordinary, args), **kwargs)
        if changes:
            self._refill(copy)
        return self if result is copy else result

    return method


def _with_copies(*reading: str, changing: tuple[str, ...] = ()) -> Callable[[Any], Any]:
    """Give a class the methods with these names, which an ordinary copy carries out."""

    def decorate(cls: Any) -> Any:
        for name in (*reading, *changing):
            setattr(cls, name, _on_copy(name, changes=name in changing))
        return update_abstractmethods(cls)

    return decorate


class Lazy:
    """The base class of the containers. `kind` is the type that one stands for."""

    __slots__ = ("__weakref__", "_table")
    kind: ClassVar[Any]
    __hash__ = None  # type: ignore[assignment]

    def __init__(self, table: Any) -> None:
        self._table = table

    @property  # type: ignore[misc]
    def __class__(self) -> Any:
        self._table.need_ordinary()
        return self.kind

    @DynamicClassAttribute
    def __dataclass_fields__(self) -> Any:
        """Encoders ask for this before they refuse a type, with an error that may be caught."""
        self._table.need_ordinary()
        raise AttributeError("__dataclass_fields__")

    @recursive_repr("{...}")
    def __repr__(self) -> str:
        self._table.need_ordinary()
        return repr(self.copy())

    def __len__(self) -> int:
        return self._table.size  # type: ignore[no-any-return]

    def __copy__(self) -> Any:
        return self.copy()

    def __reduce_ex__(self, protocol: Any) -> Any:
        copy = self.copy()
        if self.kind is dict:
            return dict, (), None, None, iter(copy.items())
        return copy.__reduce__()

    def copy(self) -> Any:
        """Return an ordinary container with the same items."""
        raise NotImplementedError

    def clear(self) -> None:
        """Remove all items."""
        self._table.clear()

    def _refill(self, items: Any) -> None:
        raise NotImplementedError


# --- dicts ----------------------------------------------------------------------------------------


class _View:
    __slots__ = ()
    _mapping: Any
    _name: ClassVar[str]

    @property
    def mapping(self) -> Mapping[Any, Any]:
        """Return the dict, for reading."""
        return MappingProxyType(self._mapping)

    def __repr__(self) -> str:
        return repr(getattr(self._mapping.copy(), self._name)())


class _Keys(_View, KeysView[Any]):
    __slots__ = ()
    _name = "keys"

    def __iter__(self) -> Iterator[Any]:
        return iter(self._mapping)  # type: ignore[no-any-return]

    def __reversed__(self) -> Iterator[Any]:
        return reversed(self._mapping)  # type: ignore[no-any-return]


class _Values(_View, ValuesView[Any]):
    __slots__ = ()
    _name = "values"

    def __iter__(self) -> Iterator[Any]:
        return self._mapping._table.walk(keys=False)  # type: ignore[no-any-return]

    def __reversed__(self) -> Iterator[Any]:
        return self._mapping._table.walk(keys=False, backwards=True)  # type: ignore[no-any-return]

    def __contains__(self, value: object) -> bool:
        return value in iter(self)


class _Items(_View, ItemsView[Any, Any]):
    __slots__ = ()
    _name = "items"

    def __iter__(self) -> Iterator[Any]:
        return self._mapping._table.walk()  # type: ignore[no-any-return]

    def __reversed__(self) -> Iterator[Any]:
        return self._mapping._table.walk(backwards=True)  # type: ignore[no-any-return]

    def __contains__(self, item: Any) -> bool:
        if not isinstance(item, tuple) or len(item) != 2:
            return False
        value = self._mapping.get(item[0], _ABSENT)
        return value is not _ABSENT and (value is item[1] or value == item[1])


@_with_copies("__eq__", "__ne__", "__or__", "__ror__")
class LazyDict(Lazy, MutableMapping[Any, Any]):
    """Stands for a `dict`."""

    __slots__ = ()
    kind: ClassVar[Any] = dict

    def __getitem__(self, key: Any) -> Any:
        number = self._table.find(key)
        return self._missing(key) if number is None else self._table.value(number)

    def _missing(self, key: Any) -> Any:
        raise KeyError(key)

    def __contains__(self, key: object) -> bool:
        return self._table.find(key) is not None

    def __setitem__(self, key: Any, value: Any) -> None:
        self._table.put(key, value)

    def __delitem__(self, key: Any) -> None:
        if (number := self._table.find(key)) is None:
            raise KeyError(key)
        self._table.remove(number)

    def __iter__(self) -> Iterator[Any]:
        return self._table.walk(values=False)  # type: ignore[no-any-return]

    def __reversed__(self) -> Iterator[Any]:
        return self._table.walk(values=False, backwards=True)  # type: ignore[no-any-return]

    def __ior__(self, other: Any) -> Self:
        self.update(other)
        return self

    def keys(self) -> KeysView[Any]:
        """Return a view of the keys."""
        return _Keys(self)

    def values(self) -> ValuesView[Any]:
        """Return a view of the values."""
        return _Values(self)

    def items(self) -> ItemsView[Any, Any]:
        """Return a view of the items."""
        return _Items(self)

    def get(self, key: Any, default: Any = None, /) -> Any:
        """Return the value of a key, or the default."""
        number = self._table.find(key)
        return default if number is None else self._table.value(number)

    def setdefault(self, key: Any, default: Any = None) -> Any:
        """Return the value of a key, after setting it if it is missing."""
        if (value := self.get(key, _ABSENT)) is _ABSENT:
            self[key] = value = default
        return value

    def pop(self, key: Any, default: Any = _ABSENT) -> Any:
        """Remove a key, and return its value."""
        if (number := self._table.find(key)) is not None:
            default = self._table.value(number)
            self._table.remove(number)
        elif default is _ABSENT:
            raise KeyError(key)
        return default

    def popitem(self) -> tuple[Any, Any]:
        """Remove and return the last item."""
        return self._pop_end(last=True)

    def _pop_end(self, *, last: bool) -> tuple[Any, Any]:
        if not self:
            raise KeyError("popitem(): dictionary is empty")
        key = next(self._table.walk(values=False, backwards=last))
        return key, self.pop(key)

    def update(self, other: Any = (), /, **more: Any) -> None:
        """Set the items of a mapping or an iterable, each before the next is asked for."""
        if type(other) is dict:
            other = other.items()
        elif hasattr(other, "keys"):
            other = ((key, source[key]) for source in [other] for key in [*source.keys()])
        for key, value in chain(other, more.items()):
            self[key] = value

    @classmethod
    def fromkeys(cls, *args: Any, **kwargs: Any) -> Any:
        """Return an ordinary dict with these keys."""
        return cls.kind.fromkeys(*args, **kwargs)

    def copy(self) -> Any:
        """Return an ordinary dict with the same items."""
        items = dict(self._table.walk())
        return items if self.kind is dict else self.kind(items)

    def _refill(self, items: Any) -> None:
        self.clear()
        LazyDict.update(self, items.items())


class LazyDefaultDict(LazyDict):
    """Stands for a `defaultdict`."""

    __slots__ = ("default_factory",)
    kind = defaultdict

    def __init__(self, table: Any) -> None:
        super().__init__(table)
        self.default_factory = table.codec.factory

    def _missing(self, key: Any) -> Any:
        if self.default_factory is None:
            raise KeyError(key)
        self[key] = value = self.default_factory()
        return value

    __missing__ = _missing

    def copy(self) -> Any:
        """Return an ordinary defaultdict with the same items."""
        return defaultdict(self.default_factory, self._table.walk())


class LazyOrderedDict(LazyDict):
    """Stands for an `OrderedDict`."""

    __slots__ = ()
    kind = OrderedDict

    def get(self, key: Any, default: Any = None) -> Any:
        """Return the value of a key, or the default."""
        return super().get(key, default)

    def popitem(self, last: bool = True) -> tuple[Any, Any]:
        """Remove and return the last item, or the first."""
        return self._pop_end(last=last)

    def move_to_end(self, key: Any, last: bool = True) -> None:
        """Make an item the last one, or the first."""
        if (number := self._table.find(key)) is None:
            raise KeyError(key)
        self._table.move(number, to_front=not last)


@_with_copies(
    *_COMPARISONS,
    *("__add__", "__sub__", "__and__", "__or__", "__pos__", "__neg__", "most_common"),
    changing=("__iadd__", "__isub__", "__iand__", "__ior__"),
)
class LazyCounter(LazyDict):
    """Stands for a `Counter`."""

    __slots__ = ()
    kind = Counter

    def _missing(self, key: Any) -> int:
        return 0

    __missing__ = _missing

    def __delitem__(self, key: Any) -> None:
        self.pop(key, None)

    def _count(self, counts: Any, more: Mapping[str, Any], join: Callable[[Any, Any], Any]) -> None:
        counts = () if counts is None else ordinary(counts)
        pairs = counts.items() if isinstance(counts, Mapping) else zip(counts, repeat(1))
        for key, count in chain(pairs, more.items()):
            self[key] = join(self[key], count)

    def update(self, counts: Any = None, /, **more: Any) -> None:
        """Add the counts of a mapping, or count the elements of an iterable."""
        self._count(counts, more, operator.add)

    def subtract(self, counts: Any = None, /, **more: Any) -> None:
        """Subtract the counts of a mapping, or the elements of an iterable."""
        self._count(counts, more, operator.sub)

    def total(self) -> Any:
        """Return the sum of the counts."""
        return sum(self.values())

    def elements(self) -> Iterator[Any]:
        """Yield each element as often as it is counted."""
        return chain.from_iterable(starmap(repeat, self.items()))


# --- sets and deques ------------------------------------------------------------------------------


def _is_set(value: Any) -> bool:
    return type(value) is LazySet or isinstance(value, set | frozenset)


@_with_copies(
    *_COMPARISONS,
    *("__or__", "__ror__", "__sub__", "__xor__", "__rxor__"),
    *("union", "difference", "symmetric_difference", "issubset"),
)
class LazySet(Lazy, MutableSet[Any]):
    """Stands for a `set`."""

    __slots__ = ()
    kind = set

    def _find(self, item: Any) -> Any:
        return self._table.find(frozenset(item) if type(item) in (set, LazySet) else item)

    def __contains__(self, item: object) -> bool:
        return self._find(item) is not None

    def __iter__(self) -> Iterator[Any]:
        return self._table.walk(values=False)  # type: ignore[no-any-return]

    def add(self, item: Any, /) -> None:
        """Add an item."""
        if self._table.find(item) is None:
            self._table.append(item, None)

    def discard(self, item: Any, /) -> None:
        """Remove an item if it is present."""
        if (number := self._find(item)) is not None:
            self._table.remove(number)

    def remove(self, item: Any, /) -> None:
        """Remove an item, or raise KeyError."""
        if item not in self:
            raise KeyError(item)
        self.discard(item)

    def pop(self) -> Any:
        """Remove and return any item."""
        if not self:
            raise KeyError("pop from an empty set")
        self.discard(item := next(iter(self)))
        return item

    def update(self, *others: Iterable[Any]) -> None:
        """Add the items of some iterables."""
        for item in chain.from_iterable(others):
            self.add(item)

    def difference_update(self, *others: Iterable[Any]) -> None:
        """Remove the items of some iterables."""
        for item in chain.from_iterable(map(ordinary, others)):
            hash(item)
            self.discard(item)

    def intersection_update(self, *others: Iterable[Any]) -> None:
        """Keep only the items that all these iterables have."""
        self.difference_update(self.copy() - self.intersection(*others))

    def symmetric_difference_update(self, other: Iterable[Any], /) -> None:
        """Remove the items that an iterable has too, and add its others."""
        for item in set(other):
            (self.discard if item in self else self.add)(item)

    def intersection(self, *others: Iterable[Any]) -> set[Any]:
        """Return the items that all these iterables have too."""
        if not others:
            return self.copy()
        return {item for item in set(others[0]) if item in self}.intersection(*others[1:])

    def isdisjoint(self, other: Iterable[Any], /) -> bool:
        """Return whether an iterable has none of the items."""
        return all(self._table.find(item) is None for item in other)

    def issuperset(self, other: Iterable[Any], /) -> bool:
        """Return whether all items of an iterable are present."""
        return all(self._table.find(item) is not None for item in other)

    def __and__(self, other: Any) -> Any:
        return self.intersection(other) if _is_set(other) else NotImplemented

    def __rand__(self, other: Any) -> Any:
        return other & self.intersection(other) if _is_set(other) else NotImplemented

    def __rsub__(self, other: Any) -> Any:
        return other - self.intersection(other) if _is_set(other) else NotImplemented

    def _in_place(self, change: Callable[[Any], None], other: Any) -> Any:
        if not _is_set(other):
            return NotImplemented
        change(other)
        return self

    def __ior__(self, other: Any) -> Any:  # type: ignore[misc]
        return self._in_place(self.update, other)

    def __isub__(self, other: Any) -> Any:  # type: ignore[misc]
        return self._in_place(self.difference_update, other)

    def __iand__(self, other: Any) -> Any:
        return self._in_place(self.intersection_update, other)

    def __ixor__(self, other: Any) -> Any:  # type: ignore[misc]
        return self._in_place(self.symmetric_difference_update, other)

    def copy(self) -> set[Any]:
        """Return an ordinary set with the same items."""
        return set(self)


@_with_copies(
    *_COMPARISONS,
    *("__add__", "__mul__", "__rmul__", "count", "index"),
    changing=("__imul__", "insert", "reverse"),
)
class LazyDeque(Lazy, MutableSequence[Any]):
    """Stands for a `deque`."""

    __slots__ = ()
    kind = deque

    @property
    def maxlen(self) -> int | None:
        """Return the greatest length, or None."""
        return self._table.maxlen  # type: ignore[no-any-return]

    def _position(self, index: Any) -> int:
        at, size = operator.index(index), self._table.size
        if not -size <= at < size:
            raise IndexError("deque index out of range")
        return at % size  # type: ignore[no-any-return]

    def __getitem__(self, index: Any) -> Any:
        return self._table.value(self._position(index))

    def __setitem__(self, index: Any, item: Any) -> None:
        self._table.put(self._position(index), item)

    def __delitem__(self, index: Any) -> None:
        at = self._position(index)
        at -= len(self) * (2 * at > len(self))  # only the items up to the nearer end move
        self.rotate(-at)
        self.popleft()
        self.rotate(at + 1 if at < 0 else at)

    def __iter__(self) -> Iterator[Any]:
        return self._table.walk()  # type: ignore[no-any-return]

    def __reversed__(self) -> Iterator[Any]:
        return self._table.walk(backwards=True)  # type: ignore[no-any-return]

    def __radd__(self, other: Any) -> Any:
        return other + self.copy()

    def __iadd__(self, other: Iterable[Any]) -> Self:
        self.extend(other)
        return self

    def _push(self, items: Iterable[Any], *, at_front: bool) -> None:
        table = self._table
        for item in self.copy() if items is self else items:
            table.push(item, at_front=at_front)
            if table.maxlen is not None and table.size > table.maxlen:
                table.pop(at_front=not at_front)

    def append(self, item: Any, /) -> None:
        """Add an item at the right end."""
        self._push((item,), at_front=False)

    def appendleft(self, item: Any, /) -> None:
        """Add an item at the left end."""
        self._push((item,), at_front=True)

    def extend(self, items: Iterable[Any], /) -> None:
        """Add items at the right end."""
        self._push(items, at_front=False)

    def extendleft(self, items: Iterable[Any], /) -> None:
        """Add items at the left end, one after another."""
        self._push(items, at_front=True)

    def pop(self) -> Any:  # type: ignore[override]
        """Remove and return the item at the right end."""
        return self._table.pop(at_front=False)

    def popleft(self) -> Any:
        """Remove and return the item at the left end."""
        return self._table.pop(at_front=True)

    def remove(self, item: Any, /) -> None:
        """Remove the first item that equals this one."""
        del self[operator.indexOf(self, item)]

    def rotate(self, steps: int = 1, /) -> None:
        """Move items from the right end to the left, or with negative steps the other way."""
        steps, table = operator.index(steps), self._table
        if table.size > 1:
            steps %= table.size
            is_left = 2 * steps > table.size
            for _ in range(table.size - steps if is_left else steps):
                table.push(table.pop(at_front=is_left), at_front=not is_left)

    def copy(self) -> deque[Any]:
        """Return an ordinary deque with the same items."""
        return deque(self, self.maxlen)

    def _refill(self, items: Any) -> None:
        self.clear()
        self.extend(items)


#: The lazy class for each type of container that has one.
LAZY: Final[dict[type, type[Lazy]]] = {
    cls.kind: cls
    for cls in (LazyDict, LazyDefaultDict, LazyOrderedDict, LazyCounter, LazySet, LazyDeque)
}
LAZY_CLASSES: Final = frozenset(LAZY.values())


def kind_of(value: Any) -> type:
    """Return the type of a value, or the type that a lazy container stands for."""
    cls = type(value)
    return cls.kind if cls in LAZY_CLASSES else cls


def is_caused_by_laziness(error: BaseException | None) -> bool:
    """Return whether an exception, or one that led to it, names the class of a lazy container."""
    for _ in range(8):
        if error is None:
            break
        try:
            text = str(error)
        except Exception:
            text = ""
        if any(cls.__name__ in text for cls in LAZY_CLASSES):
            return True
        error = error.__cause__ or error.__context__
    return False
