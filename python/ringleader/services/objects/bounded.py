"""Recognizes the methods that can neither wait nor loop, and the queries that also only read.

The former need no thread of their own, because a deadline would have nothing to end. After the
latter, no value needs a comparison. Both tests are conservative: a method passes only if its code
has no backward jump, and each name and class that it can reach is known to run no other code.
"""

from __future__ import annotations

import builtins
import dis
import re
from collections import deque
from collections.abc import Collection, Set
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum, IntEnum, StrEnum
from itertools import pairwise
from types import FunctionType, MappingProxyType, MemberDescriptorType, NoneType
from typing import Any, Final
from uuid import UUID

from ringleader.services.objects.codec import Met
from ringleader.services.objects.context import now, object_name
from ringleader.services.objects.records import is_generated

_SCALARS: Final = frozenset((NoneType, bool, int, float, str, bytes))
_BUILT_IN: Final = _SCALARS | {list, tuple, dict, set, frozenset, deque}
_KNOWN: Final = _BUILT_IN | {Any, date, datetime, time, timedelta, Decimal, UUID}
_BASES: Final = {*IntEnum.__mro__, *StrEnum.__mro__}
_INHERITED: Final = {id(it) for base in _BASES for it in vars(base).values()}
_FUNCTIONS: Final = (abs, bool, float, int, len, max, min, round, str, now, object_name)
_METHODS: Final = {"add", "append", "discard", "get", "pop", "popleft", "remove", "setdefault"}
#: The methods that change a container, or that read the attributes which a text names.
_UNSAFE: Final = {"format", "format_map"}.union(*map(dir, _BUILT_IN - _SCALARS))
_UNSAFE.difference_update(dir(tuple), dir(frozenset), dir(MappingProxyType))
#: An instruction with one of these in its name may loop, or reach code that is not examined.
_FORBIDDEN: Final = re.compile("BACKWARD|FOR_ITER|IMPORT|FUNCTION|DEREF|CLOSURE|BUILD_CLASS")
#: The instructions that store nothing but local variables. Any that Python may add is not one.
_READING: Final = re.compile(
    "LOAD|STORE_FAST|POP|PUSH|COPY|SWAP|JUMP|RETURN|RAISE|RESUME|NOP|NOT|BUILD|UNPACK|UNARY|"
    "BINARY|COMPARE|CONTAINS|IS_OP|TO_BOOL|FORMAT|CONVERT|PRECALL|KW_NAMES|CALL"
)
#: Through these special methods, a class could run its own code where none is visible.
_SPECIAL: Final = re.compile("__(?!(new|.*init|doc|replace|annotate_func|.etstate|dict|weakref)__)")


def _is_plain(cls: type, fields: Collection[str], names: Collection[str]) -> bool:
    """Return whether instances run none of the user's code, and have only fields among `names`."""
    for name, value in (it for base in {*cls.__mro__} - _BASES for it in vars(base).items()):
        is_active = hasattr(type(value), "__get__") and type(value) is not MemberDescriptorType
        if name in names and (is_active or name not in fields):
            return False
        runs = _SPECIAL.match(name) and (is_active or callable(value))
        if runs and id(value) not in _INHERITED and not is_generated(value):
            return False
    members = map(vars, cls.__members__.values()) if issubclass(cls, Enum) else ()
    return all(type(it) in _SCALARS or it is cls for own in members for it in own.values())


def _code(function: Any, names: Set[str], constants: Set[type]) -> list[dis.Instruction]:
    """Return the instructions, or none if they may loop, or use other `names` or globals."""
    code = [*dis.get_instructions(function)] if type(function) is FunctionType else []
    for it in code:
        if it.opname == "LOAD_GLOBAL":
            value = function.__globals__.get(it.argval, vars(builtins).get(it.argval, ...))
            is_error = isinstance(value, type) and issubclass(value, Exception)
            is_known = type(value) in constants or any(value is each for each in _FUNCTIONS)
            if not (is_known or (is_error and value.__module__ == "builtins")):
                return []
        elif _FORBIDDEN.search(it.opname) or (it.opcode in dis.hasname and it.argval not in names):
            return []
    return [it for it in code if it.opname != "EXTENDED_ARG"]


def is_bounded(function: Any, cls: type, fields: Set[str], met: Met) -> bool:
    """Return whether a method ends at once if its values, of the classes `met`, are small."""
    code = _code(function, fields | _METHODS, _SCALARS - {NoneType})  # None may become a hook
    if not met.keys() <= _SCALARS and any(it.argrepr in ("*", "*=") for it in code):
        return False  # `[0] * count` could make many items to check
    names = {*fields, *(it.argval for it in code if it.opcode in dis.hasname)}
    return bool(code) and met.keys() <= _BUILT_IN and _is_plain(cls, fields, names)


def only_reads(function: Any, cls: type, fields: Set[str], met: Met) -> bool:
    """Return whether a method can neither change nor keep any value that it reaches."""
    inner = {own: [each.name for each in it.fields] if it else [] for own, it in met.items()}
    code = _code(function, {"get", *fields}.union(*inner.values()) - _UNSAFE, frozenset())
    for it, after in pairwise(code):
        if not _READING.match(it.opname) or (it.opname == "BINARY_OP" and it.argrepr[-1] == "="):
            return False
        used = it.argrepr.split(", ") if it.opcode in dis.haslocal else []  # one may name two
        is_field = after.opname == "LOAD_ATTR" and after.argval in fields
        if function.__code__.co_varnames[0] in (used[:-1] if is_field else used):
            return False
    names = {it.argval for it in code if it.opcode in dis.hasname}
    are_plain = all(it in _KNOWN or _is_plain(it, own, names) for it, own in inner.items())
    return bool(code) and are_plain and _is_plain(cls, fields, fields)
