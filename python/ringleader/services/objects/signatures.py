# cython: auto_pickle=False
"""Reads the signature of a command or query, and packs and unpacks its calls.

`methods.py` and `schema.py` add the two encodings.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable
from typing import Any, Final

from ringleader.errors import (
    ArgumentError,
    LimitError,
    RemoteError,
    SchemaError,
    VersionError,
)
from ringleader.limits import OBJECT_ARGUMENTS_BYTES_MAX
from ringleader.services.objects import results
from ringleader.services.objects.decorators import Command, Marked
from ringleader.services.objects.hints import hints_of
from ringleader.services.objects.values import DECODE_ERRORS, encode

#: Coded values begin with this MessagePack extension wherever others could stand too.
CODED: Final = b"\xd4\x00\x00"
_NO_ARGUMENTS: Final = encode(())


class Signature:
    """The base class of what encodes the arguments and the result of one command or query.

    Args:
        earlier: the annotations of the parameters that an earlier version of the method had.

    Attributes:
        defaults: the default of each of the function's parameters that has one.
        coded: the form that carries the values which this one cannot, such as large integers.
        where: the names of the class and the method, for messages.
        types, returns: the annotations of the parameters by name, and that of the result.
        description: the signature, from which the fingerprint is made.
        invoke: runs the function with an instance and the decoded arguments, all by position.
        arguments: decodes what `pack` returned. It may raise any exception for other bytes.
        encode_result: encodes what the function returned.
        check_result: raises if the caller could not decode what `encode_result` has returned. It is
            None if that needs no check.
        fallback: the form of this method to call if the leader does not know this one, or None.
        fallback_until_s: until this `time.monotonic()`, a query uses `fallback` at once.
    """

    description: str
    fingerprint: int
    arguments: Callable[[bytes], Any]
    encode_result: Callable[[Any], bytes]
    _decode_value: Callable[[bytes], Any]

    def __init__(
        self,
        cls: type,
        name: str,
        marked: Marked[..., Any],
        exceptions: results.Exceptions,
        earlier: dict[str, Any] | None = None,
    ) -> None:
        self.coded: Any = None
        self.is_atomic = marked.is_atomic
        self.name = name
        self.check_result: Callable[[bytes], Any] | None = None
        self.fallback: Signature | None = None
        self.fallback_until_s = 0.0
        self.is_command = isinstance(marked, Command)
        self.function: Callable[..., Any] = marked.function
        self.deadline_s = marked.deadline_s
        self.exceptions = exceptions
        self.where = where = f"{cls.__name__}.{name}"
        hints = hints_of(self.function, cls, where)  # first, because a signature evaluates them too
        parameters = self._parameters()
        self.defaults = {it.name: it.default for it in parameters if it.default is not it.empty}
        if earlier is not None:
            parameters = [it.replace(default=it.empty) for it in parameters if it.name in earlier]
            hints |= earlier
        for needed in (*(parameter.name for parameter in parameters), "return"):
            if needed not in hints:
                what = "its result" if needed == "return" else f"the parameter `{needed}`"
                example = "-> None" if needed == "return" else f"{needed}: int"
                raise SchemaError(f"{where} has no annotation for {what}: add one, as `{example}`")
        self.types = {parameter.name: hints[parameter.name] for parameter in parameters}
        self.returns = hints["return"]
        self._signature = inspect.Signature(parameters)
        self._keywords = [each.name for each in parameters if each.kind is each.KEYWORD_ONLY]
        self._positional = -1 if self._keywords else len(parameters)
        self.invoke = self._invoke_with_keywords if self._keywords else self.function

    def _parameters(self) -> list[inspect.Parameter]:
        """Return the parameters after `self`, or refuse a function that cannot be replicated."""
        function, where = inspect.unwrap(self.function), self.where
        if (
            inspect.iscoroutinefunction(function)
            or inspect.isasyncgenfunction(function)
            or inspect.isgeneratorfunction(function)
        ):
            raise SchemaError(
                f"{where} is asynchronous or a generator, but it must finish at once: make it a "
                f"plain `def` that returns its result. Callers can still await `{self.name}.aio()`"
            )
        parameters = list(inspect.signature(self.function).parameters.values())
        if not parameters:
            raise SchemaError(f"{where} has no parameter `self`: add it")
        for each in parameters:
            if each.kind in (each.VAR_POSITIONAL, each.VAR_KEYWORD):
                raise SchemaError(
                    f"{where} takes any number of arguments in `{each.name}`: take a list or a "
                    "dict instead"
                )
        return parameters[1:]

    def _invoke_with_keywords(self, instance: Any, *args: Any) -> Any:
        first = len(args) - len(self._keywords)
        keywords = dict(zip(self._keywords, args[first:], strict=True))
        return self.function(instance, *args[:first], **keywords)

    def _check_defaults(self) -> None:
        for each in self._signature.parameters.values():
            if each.default is not each.empty and (why := self._misfit(each.name, each.default)):
                raise SchemaError(f"{why}: change the parameter's default or its annotation")

    def _misfit(self, name: str, value: Any) -> str | None:
        """Return why a value is not valid for the parameter `name`, or None if it is."""
        raise NotImplementedError

    def _encode_arguments(self, args: tuple[Any, ...]) -> bytes:
        """Encode a value for each parameter, or raise `ArgumentError`."""
        raise NotImplementedError

    def read_arguments(self, data: bytes) -> Any:
        """Decode what `pack` returned, in this form or in `coded`."""
        try:
            return self.arguments(data)
        except Exception:
            if self.coded is None or not data.startswith(CODED):
                raise
        return self.coded.arguments(data[len(CODED) :])

    def write_result(self, value: Any) -> bytes:
        """Encode what the function returned, and raise if the caller could not decode that."""
        try:
            result = self.encode_result(value)
        except OverflowError:
            if self.coded is None:
                raise
            return self.coded.encode_result(value)  # type: ignore[no-any-return]
        if self.check_result is not None:
            self.check_result(result)
        return result

    def pack(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> bytes:
        """Validate and encode the arguments of a call, with the defaults of those that it omits.

        Raises:
            ArgumentError: the arguments do not fit the signature or the annotations.
            LimitError: the encoded arguments are too long.
        """
        if kwargs or len(args) != self._positional:
            try:
                bound = self._signature.bind(*args, **kwargs)
            except TypeError as error:
                raise ArgumentError(f"{self.where}{self._signature}: {error}") from None
            bound.apply_defaults()
            args = tuple(bound.arguments.values())
        elif not args:
            return _NO_ARGUMENTS
        return self.pack_all(args)

    def pack_all(self, args: tuple[Any, ...]) -> bytes:
        """Do the same as `pack`, given a value for each parameter in order."""
        data = self._encode_arguments(args)
        if len(data) > OBJECT_ARGUMENTS_BYTES_MAX:
            raise LimitError(
                f"the arguments of {self.where} have {len(data)} bytes, and the limit is "
                f"{OBJECT_ARGUMENTS_BYTES_MAX}: divide them among several calls"
            )
        return data

    def unpack(self, result: bytes) -> Any:
        """Return the value in a result of this method, or raise the exception in it."""
        try:
            return self._decode_value(result)
        except DECODE_ERRORS as error:
            problem = str(error)
        if self.coded is not None and result.startswith(CODED):
            return self.coded.unpack(result)
        if not result.startswith(results.FAILED):
            raise RemoteError(
                f"{self.where} ran, but its result does not have the annotated type ({problem}): "
                "correct the method or its annotation"
            )
        raised = results.exception(result, self.exceptions)
        if isinstance(raised, VersionError):
            raise VersionError(f"`{self.description}` was not run, because {raised}")
        raise raised
