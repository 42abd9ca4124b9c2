"""Encodes the exceptions of methods as results, and raises them again for the caller.

A result is the MessagePack encoding of a return value, or else `FAILED` and a description of an
exception. An exception's type is looked up in a table. Nothing is imported by a received name.
"""

from __future__ import annotations

import builtins
import sys
import traceback
from typing import Any, Final, TypeAlias

from ringleader.errors import (
    ArgumentError,
    FormatError,
    LeadershipLost,
    RemoteError,
    VersionError,
)
from ringleader.limits import OBJECT_ERROR_CHARACTERS_MAX, OBJECT_TRACEBACK_FRAMES_MAX
from ringleader.services.objects.values import DECODE_ERRORS, decoder, encode

#: MessagePack never uses this byte, so no return value begins with it.
FAILED: Final = b"\xc1"

Exceptions: TypeAlias = dict[str, type[Exception]]

#: The type's name, the message, the encoded arguments and attributes, and the traceback.
_decode_failure: Final = decoder(tuple[str, str, bytes, str])
_decode_details: Final = decoder(tuple[list[Any], dict[str, Any]])

_OWN: Final[Exceptions] = {
    f"ringleader.{kind.__name__}": kind
    for kind in (ArgumentError, LeadershipLost, RemoteError, VersionError)
}
#: The arguments of an exception, even if its class has another attribute called `args`.
_ARGS: Final = vars(BaseException)["args"]
_PLAIN: Final = (type(None), bool, int, float, str, bytes)
#: These would end a loop of the caller, or they need other exceptions as arguments.
_NOT_KEPT: Final = (StopIteration, StopAsyncIteration, BaseExceptionGroup)


def exceptions_of(cls: type) -> Exceptions:
    """Return, by name, the exceptions that keep their type when a method of `cls` raises them.

    They are the built-in ones, and those that the class, its bases or their modules contain.
    """
    spaces = [vars(builtins)]
    for base in reversed(cls.__mro__[:-1]):
        spaces += getattr(sys.modules.get(base.__module__), "__dict__", {}), dict(vars(base))
    return {
        kind.__name__: kind
        for space in spaces
        for kind in list(space.values())
        if isinstance(kind, type)
        and issubclass(kind, Exception)
        and not issubclass(kind, _NOT_KEPT)
        # A method's `Unavailable` must not pass for the statement that it never ran.
        and kind.__module__ != RemoteError.__module__
    }


def refusal(kind: type[Exception], message: str) -> bytes:
    """Return the result for an error of the library, such as `VersionError`."""
    return FAILED + encode((f"ringleader.{kind.__name__}", _bounded(message), b"", ""))


def failure(error: BaseException, known: Exceptions) -> bytes:
    """Return the result for an exception that a method raised."""
    kind = type(error)
    name, message, details = kind.__name__, message_of(error), b""
    if known.get(name) is kind or getattr(builtins, name, None) is kind:
        details = _details(error)
    if not details or issubclass(kind, _NOT_KEPT) or not issubclass(kind, Exception):
        name, message, details = "ringleader.RemoteError", f"{name}: {message}", b""
    frames = list(traceback.walk_tb(error.__traceback__))[1:][-OBJECT_TRACEBACK_FRAMES_MAX:]
    trace = "".join(
        f'\n  File "{frame.f_code.co_filename}", line {line}, in {frame.f_code.co_name}'
        for frame, line in frames
    )
    return FAILED + encode((name, _bounded(message), details, _bounded(trace)))


def message_of(error: BaseException) -> str:
    """Return the message of an exception, even if its `__str__` fails."""
    try:
        return str(error)
    except Exception:
        return "the exception has no readable message"


def _details(error: BaseException) -> bytes:
    """Encode an exception's arguments and plain attributes, or else its message alone."""
    args = _ARGS.__get__(error)
    attributes = {key: value for key, value in vars(error).items() if type(value) in _PLAIN}
    if all(type(value) in _PLAIN for value in args):
        try:
            data = encode((args, attributes))
        except DECODE_ERRORS:
            pass
        else:
            if len(data) <= OBJECT_ERROR_CHARACTERS_MAX:
                return data
    return encode(([_bounded(message_of(error))], {}))


def _bounded(text: str) -> str:
    """Return the beginning of a text, without characters that UTF-8 cannot encode."""
    return text[:OBJECT_ERROR_CHARACTERS_MAX].encode(errors="backslashreplace").decode()


def exception(result: bytes, known: Exceptions) -> Exception:
    """Return the exception that a result describes, which begins with `FAILED`."""
    try:
        name, message, details, trace = _decode_failure(result[1:])
        args, attributes = _decode_details(details) if details else ([message], {})
    except DECODE_ERRORS as problem:
        return FormatError(f"a replica sent an invalid result: {problem}")
    kind = _OWN.get(name) or known.get(name)
    error: Exception = RemoteError(f"{name}: {message}")
    if kind is not None:
        try:
            # A subclass's `__init__` may take other arguments than those that it passes on.
            rebuilt = kind(*args) if kind.__module__ == "builtins" else kind.__new__(kind, *args)
            _ARGS.__set__(rebuilt, tuple(args))
            vars(rebuilt).update(attributes)
            str(rebuilt)
            error = rebuilt
        except Exception:
            if kind.__module__ == "builtins":
                error = kind.__new__(kind, message)
    if trace:
        cause = RemoteError(f"the traceback on the replica was:{trace}")
        BaseException.__setattr__(error, "__cause__", cause)  # the class may be a frozen dataclass
    return error
