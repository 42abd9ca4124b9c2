# cython: auto_pickle=False
"""The short way to dump and load a *simple* record, whose fields all have types of MessagePack.

Its plain form has its attributes as they are. Any value that differs from the expected one, in its
names, their order or their classes, takes the general way of `codec.py`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

_new: Final = object.__new__
_INT_MIN, _INT_MAX = -(2**63), 2**64 - 1


class SimpleRecord:
    """Converts the values of one class.

    Args:
        names, classes: those of its fields, in their order.
        has_identity: whether a value may be in only one place of the state.
        dump, load: the functions of the general way.
    """

    def __init__(
        self,
        cls: type,
        names: list[str],
        classes: list[type],
        has_identity: bool,
        dump: Callable[[Any, Any], Any],
        load: Callable[[Any], Any],
    ) -> None:
        self._cls, self._names, self._classes = cls, names, classes
        self._has_identity, self._dump, self._load = has_identity, dump, load

    def _fits(self, attributes: dict[str, Any]) -> bool:
        if len(attributes) != len(self._names):
            return False
        at = 0
        for name, item in attributes.items():
            if name != self._names[at] or type(item) is not self._classes[at]:
                return False
            if type(item) is int and not _INT_MIN <= item <= _INT_MAX:
                return False
            at += 1  # noqa: SIM113  (this counter is compiled)
        return True

    def dump(self, value: Any, seen: Any) -> Any:
        """Do the same as `Codec.dump`."""
        attributes = value.__dict__ if type(value) is self._cls else None
        if type(attributes) is not dict or not self._fits(attributes):
            return self._dump(value, seen)
        if self._has_identity and seen is not None:
            if id(value) in seen:
                return self._dump(value, seen)
            seen[id(value)] = value
        return attributes.copy()

    def load(self, plain: Any) -> Any:
        """Do the same as `Codec.load`."""
        if type(plain) is not dict or not self._fits(plain):
            return self._load(plain)
        value: Any = _new(self._cls)
        attributes = value.__dict__
        for name in self._names:  # all instances then share these strings
            attributes[name] = plain[name]
        return value
