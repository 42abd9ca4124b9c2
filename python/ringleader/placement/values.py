"""Values in nodes, policies and settings: read-only dicts, integers and decimal numbers."""

from __future__ import annotations

import operator
import sys

from ringleader.errors import SettingTypeError

TYPE_CHECKING = False  # `typing` is slow to import
if TYPE_CHECKING:
    from collections.abc import Mapping
    from typing import Any, NoReturn


class _ReadOnly(dict[str, "Any"]):
    """Unlike a mapping proxy, it passes `dataclasses.asdict` and `json`. Copies are plain dicts."""

    __slots__ = ()

    def __new__(cls, *items: Any) -> Any:  # `asdict` copies by calling the type
        return dict(*items)

    def __reduce__(self) -> tuple[Any, ...]:
        return dict, (dict(self),)

    def _refuse(self, *args: Any, **kwargs: Any) -> NoReturn:
        raise TypeError("this mapping is read-only; update_node() changes a node's tags")

    __setitem__ = __delitem__ = __ior__ = _refuse
    clear = pop = popitem = setdefault = update = _refuse


def read_only[Value](items: Mapping[str, Value]) -> Mapping[str, Value]:
    """A copy that cannot be changed."""
    made = dict.__new__(_ReadOnly)
    dict.update(made, items)
    return made


def decimal_as_float(value: Any) -> object:
    """Convert a `Decimal`, as databases give it, to a float. Other values stay as they are."""
    decimal = sys.modules.get("decimal")  # it is slow to import, and whoever has a Decimal has it
    if issubclass(type(value), getattr(decimal, "Decimal", ())):
        return float("nan") if value.is_nan() else float(value)
    return value


def checked_int(name: str, value: object) -> int:
    """Return `value` as an int, or raise a `SettingTypeError` that names the argument `name`."""
    if isinstance(value, bool) or not hasattr(value, "__index__"):
        raise SettingTypeError(f"{name} must be an int, not {type(value).__name__}")
    return operator.index(value)
