"""Recognizes the methods that can neither wait nor loop, and so need no thread of their own.

Handing a job to a thread and back takes longer than such a method does, and protects nothing: the
method never releases the GIL, and has no loop that a deadline could end. The test is conservative.
A method passes only if all its values are of built-in types, its code has no backward jump, and
each name in it is known to be harmless.
"""

from __future__ import annotations

import builtins
import dis
from collections.abc import Callable, Collection, Iterator
from types import FunctionType, MemberDescriptorType
from typing import Any, Final

from ringleader.services.objects.context import now, object_name
from ringleader.services.objects.records import is_generated

_SCALARS: Final = frozenset(("None", "bool", "int", "float", "str", "bytes"))
_CONTAINERS: Final = frozenset(("list", "tuple", "fixed", "dict", "set", "frozenset", "deque"))
_FUNCTIONS: Final = (abs, bool, float, int, len, max, min, round, str, now, object_name)
_METHODS: Final = frozenset(
    ("add", "append", "discard", "get", "pop", "popleft", "remove", "setdefault")
)
#: An instruction with one of these in its name may loop, or reach code that is not examined.
_FORBIDDEN: Final = (
    "BACKWARD",
    "FOR_ITER",
    "IMPORT",
    "FUNCTION",
    "DEREF",
    "CLOSURE",
    "BUILD_CLASS",
)
#: Through any other special method, a class could run its own code where none is visible.
_SPECIAL_METHODS: Final = frozenset(
    ("__init__", "__post_init__", "__replace__", "__annotate_func__")
)
#: `self == other` and `f"{self}"` run these, so they are harmless only as `dataclass` writes them.
_GENERATED_METHODS: Final = frozenset(("__eq__", "__repr__"))


def _type_names(shape: list[Any]) -> Iterator[str]:
    if shape[0] != "union":
        yield shape[0]
    if shape[0] == "union" or shape[0] in _CONTAINERS:
        for part in shape[1].values() if shape[0] == "union" else shape[1:]:
            yield from _type_names(part)


def _is_harmless_special(name: str, method: Any) -> bool:
    if name not in _GENERATED_METHODS:
        return name in _SPECIAL_METHODS
    return is_generated(method)


def _is_plain_class(cls: type, fields: Collection[str]) -> bool:
    """Return whether reading and setting an instance's attributes runs none of the user's code."""
    for base in cls.__mro__[:-1]:
        for name, value in vars(base).items():
            is_active = hasattr(value, "__get__") and not isinstance(value, MemberDescriptorType)
            if is_active and name in fields:
                return False
            if name.startswith("__") and callable(value) and not _is_harmless_special(name, value):
                return False
    return True


def _is_harmless_global(function: FunctionType, name: str) -> bool:
    value = function.__globals__.get(name, vars(builtins).get(name, ...))
    is_error = isinstance(value, type) and issubclass(value, Exception)
    return (
        type(value).__name__ in _SCALARS
        or any(value is each for each in _FUNCTIONS)
        or (is_error and value.__module__ == "builtins")
    )


def is_bounded(
    function: Callable[..., Any], cls: type, fields: Collection[str], shapes: list[list[Any]]
) -> bool:
    """Return whether a method ends at once if its object and its arguments are small.

    Args:
        shapes: those of all fields, of the parameters and of the result.
    """
    types = {name for shape in shapes for name in _type_names(shape)}
    if type(function) is not FunctionType or not types <= _SCALARS | _CONTAINERS:
        return False
    attributes = {*fields, *(name for name in _METHODS if not hasattr(cls, name))}
    for instruction in dis.get_instructions(function):
        if any(word in instruction.opname for word in _FORBIDDEN):
            return False
        if instruction.opname == "LOAD_GLOBAL":
            if not _is_harmless_global(function, instruction.argval):
                return False
        elif instruction.opcode in dis.hasname and instruction.argval not in attributes:
            return False
        elif instruction.argrepr in ("*", "*=") and not types <= _SCALARS:
            return False  # `[0] * count` could make many items to check
    return _is_plain_class(cls, fields)
