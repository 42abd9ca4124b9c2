"""Dicts that record which of their keys a method may have changed.

They are real dicts, so that `json`, `isinstance` and the like treat them as usual. A dict with
mutable values also records each key whose value it hands out. A copy is an ordinary dict.

CPython reads a subclass through its methods once that overrides `__iter__`. Only an explicit call
of the base class, as in `dict.pop(tracked, key)`, is not recorded.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import ItemsView, Iterator, ValuesView
from typing import Any, Final, Self


class TrackedDict(dict[Any, Any]):
    """Records the keys that are set or deleted.

    Attributes:
        touched: the keys whose values may have changed.
        removed: the keys that were deleted, even if they were set again.
    """

    untracked_class: type = dict
    touched: set[Any]
    removed: set[Any]

    def __init__(self, /, *args: Any, **kwargs: Any) -> None:
        self.touched, self.removed = set(), set()
        super().__init__(*args, **kwargs)

    def __setitem__(self, key: Any, value: Any) -> None:
        self.touched.add(key)
        dict.__setitem__(self, key, value)

    def __delitem__(self, key: Any) -> None:
        self.pop(key)

    def pop(self, key: Any, /, *default: Any) -> Any:
        """Remove a key, and return its value."""
        if key in self:
            self.touched.add(key)
            self.removed.add(key)
        return dict.pop(self, key, *default)

    def popitem(self) -> tuple[Any, Any]:
        """Remove and return the last item."""
        key, value = dict.popitem(self)
        self.touched.add(key)
        self.removed.add(key)
        return key, value

    def clear(self) -> None:
        """Remove all items."""
        self.touched.update(self)
        self.removed.update(self)
        dict.clear(self)

    def setdefault(self, key: Any, default: Any = None, /) -> Any:
        """Return the value of a key, after setting it if it is missing."""
        self.touched.add(key)
        return dict.setdefault(self, key, default)

    def update(self, /, *args: Any, **kwargs: Any) -> None:
        """Set the items of a mapping or an iterable."""
        items = dict(*args, **kwargs)
        self.touched.update(items)
        dict.update(self, items)

    def __ior__(self, other: Any) -> Self:  # type: ignore[misc]
        self.update(other)
        return self

    def _empty(self) -> tuple[type, tuple[Any, ...]]:
        """Return the class and the arguments that make an ordinary, empty dict of this kind."""
        return dict, ()

    def copy(self) -> Any:
        """Return an ordinary dict with the same items."""
        kind, args = self._empty()
        return kind(*args, self.items())

    __copy__ = copy

    def __reduce_ex__(self, protocol: Any) -> tuple[Any, ...]:
        return *self._empty(), None, None, iter(self.items())


class _Values(ValuesView[Any]):
    _mapping: dict[Any, Any]

    def __reversed__(self) -> Iterator[Any]:
        return map(self._mapping.__getitem__, reversed(self._mapping))


class _Items(ItemsView[Any, Any]):
    _mapping: dict[Any, Any]

    def __reversed__(self) -> Iterator[Any]:
        return ((key, self._mapping[key]) for key in reversed(self._mapping))

    def __contains__(self, item: Any) -> bool:
        return item in dict.items(self._mapping)  # a defaultdict must not gain the key


class _ReadTrackedDict(TrackedDict):
    """Also records the keys whose values are handed out."""

    def __getitem__(self, key: Any) -> Any:
        self.touched.add(key)
        return dict.__getitem__(self, key)

    def get(self, key: Any, default: Any = None, /) -> Any:
        """Return the value of a key, or the default."""
        self.touched.add(key)
        return dict.get(self, key, default)

    def __iter__(self) -> Iterator[Any]:
        return dict.__iter__(self)

    def values(self) -> Any:
        """Return a view of the values."""
        return _Values(self)

    def items(self) -> Any:
        """Return a view of the items."""
        return _Items(self)


class _TrackedDefaultDict(TrackedDict, defaultdict[Any, Any]):
    untracked_class = defaultdict

    def _empty(self) -> tuple[type, tuple[Any, ...]]:
        return defaultdict, (self.default_factory,)


class _ReadTrackedDefaultDict(_ReadTrackedDict, _TrackedDefaultDict):
    pass


#: The tracked class for `dict` and `defaultdict`, by whether the values are immutable.
TRACKED: Final[dict[tuple[type, bool], type[TrackedDict]]] = {
    (dict, True): TrackedDict,
    (dict, False): _ReadTrackedDict,
    (defaultdict, True): _TrackedDefaultDict,
    (defaultdict, False): _ReadTrackedDefaultDict,
}
for (_kind, _), _tracked in TRACKED.items():
    _tracked.__name__ = _kind.__name__  # as `repr` and error messages show it
