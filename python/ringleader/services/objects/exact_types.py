"""Finds the containers whose exact type a method may test, as in `type(self.seen) is set`.

A lazy container cannot notice that test. So such a method gets ordinary containers of that type.
"""

from __future__ import annotations

import dis
import inspect
from collections.abc import Iterator
from types import CodeType, FunctionType
from typing import Any

from ringleader.services.objects.containers import LAZY
from ringleader.services.objects.decorators import Marked


def _instructions(code: CodeType) -> Iterator[dis.Instruction]:
    """Yield the instructions that use a name, also those of nested functions."""
    yield from (it for it in dis.get_instructions(code) if it.opcode in dis.hasname)
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _instructions(constant)


def _function_of(value: Any) -> FunctionType | None:
    """Return the function behind a method, a property or a decorator, or None."""
    if isinstance(value, property):
        value = value.fget
    if isinstance(value, Marked | staticmethod | classmethod | FunctionType):
        value = inspect.unwrap(value)  # type: ignore[arg-type]
    return value if isinstance(value, FunctionType) else None


def tested_types(method: Marked[..., Any], cls: type) -> frozenset[type]:
    """Return the types that a function names without calling them, if it also calls `type`.

    That is asked of a method, and of all methods and functions of its module that it leads to.
    """
    found: set[type] = set()
    pending: list[Any] = [method]
    seen: set[FunctionType] = set()
    while pending:
        if (function := _function_of(pending.pop())) is None or function in seen:
            continue
        seen.add(function)
        called, named = set[str](), set[str]()
        for instruction in _instructions(function.__code__):
            name = instruction.argval
            if instruction.opname == "LOAD_GLOBAL":
                (called if (instruction.arg or 0) & 1 else named).add(name)
                other = _function_of(function.__globals__.get(name))
                pending += [other] if other and other.__globals__ is function.__globals__ else []
            else:
                named.add(name)
                pending += [vars(base).get(name) for base in cls.__mro__]
        if "type" in called:
            found.update(kind for kind in LAZY if kind.__name__ in named)
    return frozenset(found)
