"""Reads the state, the methods and the earlier version that a class declares.

`models.py` and `schema.py` add the encodings, for replicated changes and for replay.
"""

from __future__ import annotations

import dataclasses
import inspect
import typing
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from typing import Any, Final

from ringleader.errors import (
    ArgumentError,
    LimitError,
    RemoteError,
    SchemaError,
    SnapshotRefused,
    VersionError,
)
from ringleader.kernels import hashing
from ringleader.limits import OBJECT_ARGUMENTS_BYTES_MAX, OBJECT_NAME_BYTES_MAX
from ringleader.services.objects import results
from ringleader.services.objects.decorators import Command, Marked
from ringleader.services.objects.values import DECODE_ERRORS, encode

_NO_ARGUMENTS: Final = encode(())


def fingerprint_of(description: str) -> int:
    """Return the fingerprint of the description of a version or a method."""
    return hashing.xxh3_64(description.encode())


def check_name(name: str) -> None:
    """Check the name of an object.

    Raises:
        ArgumentError: the name is not text that UTF-8 can encode.
        LimitError: the name is too long.
    """
    if not isinstance(name, str):
        raise ArgumentError(f"an object's name must be a str, not {type(name).__name__}")
    try:
        size = len(name.encode())
    except UnicodeEncodeError:
        raise ArgumentError(f"the name {name!a} contains a lone surrogate: remove it") from None
    if size > OBJECT_NAME_BYTES_MAX:
        raise LimitError(f"an object's name has {size} bytes: use at most {OBJECT_NAME_BYTES_MAX}")


def _hints(target: Any, cls: type, where: str) -> dict[str, Any]:
    """Return the evaluated annotations of a class, or of one of its functions."""
    names = None if target is cls else {base.__name__: base for base in reversed(cls.__mro__)}
    try:
        return typing.get_type_hints(target, localns=names, include_extras=True)
    except Exception as error:
        raise SchemaError(
            f"the annotations of {where} cannot be evaluated ({error}): define the classes that "
            "they name at the top of a module, and import them outside `TYPE_CHECKING`"
        ) from None


class Signature(ABC):
    """The base class of what encodes the arguments and the result of one command or query.

    Attributes:
        where: the names of the class and the method, for messages.
        types, returns: the annotations of the parameters by name, and that of the result.
        description: the signature, from which the fingerprint is made.
        invoke: runs the function with an instance and the decoded arguments, all by position.
        arguments: decodes what `pack` returned. It may raise any exception for other bytes.
        encode_result: encodes what the function returned.
        fallback: the form of this method to call if the leader does not know this one, or None.
        fallback_until_s: until this `time.monotonic()`, a query uses `fallback` at once.
    """

    description: str
    fingerprint: int
    arguments: Callable[[bytes], Any]
    encode_result: Callable[[Any], bytes]
    _decode_value: Callable[[bytes], Any]
    fallback: Signature | None = None
    fallback_until_s = 0.0

    def __init__(
        self, cls: type, name: str, marked: Marked[..., Any], exceptions: results.Exceptions
    ) -> None:
        self.name = name
        self.is_command = isinstance(marked, Command)
        self.function: Callable[..., Any] = marked.function
        self.deadline_s = marked.deadline_s
        self.exceptions = exceptions
        self.where = where = f"{cls.__name__}.{name}"
        parameters = self._parameters()
        hints = _hints(self.function, cls, where)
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

    @abstractmethod
    def _misfit(self, name: str, value: Any) -> str | None:
        """Return why a value is not valid for the parameter `name`, or None if it is."""

    @abstractmethod
    def _encode_arguments(self, args: tuple[Any, ...]) -> bytes:
        """Encode a value for each parameter, or raise `ArgumentError`."""

    @abstractmethod
    def check_result(self, result: bytes) -> None:
        """Raise if the caller could not decode what `encode_result` has returned."""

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
        if not result.startswith(results.FAILED):
            raise RemoteError(
                f"{self.where} ran, but its result does not have the annotated type ({problem}): "
                "correct the method or its annotation"
            )
        raised = results.exception(result, self.exceptions)
        if isinstance(raised, VersionError):
            raise VersionError(f"`{self.description}` was not run, because {raised}")
        raise raised


class Declaration:
    """The base class of what describes one version of a replicated class.

    The state of an instance is its dataclass fields. A class may instead define `snapshot(self)`,
    which returns a value of an annotated type, and `restore`, which takes that value. `restore` is
    a class method that returns an instance, or a method that fills a new instance.

    Attributes:
        is_custom: whether the class defines `snapshot` and `restore`.
        fields, annotations: the names of the parts of the state, and their types by name.
        marked: the decorated functions, by name.
        methods: the commands and queries as callers use them, by name.
        label: the class's constant `version`, or None.

    Raises:
        SchemaError: the class cannot be replicated safely.
    """

    methods: Mapping[str, Signature]
    fingerprint: int

    def __init__(self, cls: type) -> None:
        if not isinstance(cls, type):
            raise SchemaError(f"an instance of {type(cls).__name__} was given: pass the class")
        self.cls: Any = cls
        self.name = cls.__name__
        self.is_custom = self._defines_snapshots()
        self.annotations = self._custom_state() if self.is_custom else self._dataclass_state()
        self.fields = tuple(self.annotations)
        self.exceptions = results.exceptions_of(cls)
        self.marked = self._find_methods()
        label = getattr(cls, "version", None)
        self.label = label if "version" not in self.fields and type(label) in (int, str) else None

    def _defines_snapshots(self) -> bool:
        found = [inspect.isroutine(self._plain(name)) for name in ("snapshot", "restore")]
        if any(found) and not all(found) and not dataclasses.is_dataclass(self.cls):
            raise SchemaError(f"{self.name} needs both `snapshot` and `restore`: add the other one")
        return all(found)

    def _plain(self, name: str) -> Any:
        """Return an attribute of the class, or None if it is missing, a command or a query."""
        found = getattr(self.cls, name, None)
        return None if isinstance(found, Marked) else found

    def _custom_state(self) -> dict[str, Any]:
        hints = _hints(self.cls.snapshot, self.cls, f"{self.name}.snapshot")
        if "return" not in hints:
            raise SchemaError(
                f"{self.name}.snapshot has no annotation for its result: add one, as `-> bytes`"
            )
        return {"snapshot()": hints["return"]}

    def _dataclass_state(self) -> dict[str, Any]:
        cls = self.cls
        if not dataclasses.is_dataclass(cls):
            raise SchemaError(
                f"{self.name} is not a dataclass, so its state is not known: add `@dataclass` and "
                "annotate its fields, or define `snapshot` and `restore`"
            )
        hints = _hints(cls, self.cls, self.name)
        names = [field.name for field in dataclasses.fields(cls)]
        for name, kind in hints.items():
            is_constant = typing.ClassVar in (kind, typing.get_origin(kind))
            if name not in names and not is_constant and kind is not dataclasses.KW_ONLY:
                raise SchemaError(
                    f"{self.name}.{name} is not a field, so it would not be saved: put "
                    f"`@dataclass` on {self.name} itself, and use no `InitVar`"
                )
        for base in self.cls.__mro__:
            for name, value in vars(base).items():
                is_shared = isinstance(value, list | dict | set | bytearray)
                if is_shared and name not in hints and not name.startswith("__"):
                    raise SchemaError(
                        f"{self.name}.{name} has no annotation, so it would not be saved: make it "
                        "a field, or annotate it with `ClassVar` if it never changes"
                    )
        return {name: hints[name] for name in names}

    def _find_methods(self) -> dict[str, Marked[..., Any]]:
        marked: dict[str, Marked[..., Any]] = {}
        for base in reversed(self.cls.__mro__):
            for name, value in vars(base).items():
                if isinstance(value, Marked):
                    marked[name] = value
                elif marked.pop(name, None) is not None and value is not None:
                    raise SchemaError(
                        f"{base.__name__}.{name} overrides a command or query without its "
                        f"decorator: add the decorator, or remove the method with `{name} = None`"
                    )
        if not any(isinstance(value, Command) for value in marked.values()):
            raise SchemaError(
                f"{self.name} has no command, so it could never change: put `@command` on the "
                "methods that change it, above any other decorator"
            )
        return marked

    def new(self) -> Any:
        """Return a new instance with its defaults."""
        return self.cls()

    def new_pair(self) -> tuple[Any, Any]:
        """Return two new instances whose state can be read, or raise `SchemaError`."""
        try:
            first, second = self.new(), self.new()
            self.state(first)
        except Exception as error:
            raise SchemaError(
                f"{self.name}() fails ({error}), but every object begins that way: give each "
                "field a default"
            ) from error
        return first, second

    def state(self, instance: Any) -> list[Any]:
        """Return the parts of an instance's state, in the order of `fields`."""
        if self.is_custom:
            return [instance.snapshot()]
        state = []
        for name in self.fields:  # a comprehension is slower for a few fields
            state.append(getattr(instance, name))
        return state

    def build(self, state: list[Any]) -> Any:
        """Return the instance that has these parts as its state.

        Raises:
            SnapshotRefused: the class's own `restore` failed.
        """
        if not self.is_custom:
            instance = object.__new__(self.cls)
            for name, value in zip(self.fields, state, strict=True):
                object.__setattr__(instance, name, value)
            return instance
        try:
            if inspect.ismethod(self.cls.restore) or isinstance(
                inspect.getattr_static(self.cls, "restore"), staticmethod
            ):
                instance = self.cls.restore(state[0])
            else:
                instance = self.new()
                instance.restore(state[0])
        except Exception as error:
            raise SnapshotRefused(f"{self.name}.restore raised {error!r}") from error
        if type(instance) is not self.cls:
            raise SnapshotRefused(f"{self.name}.restore does not return a {self.name}")
        return instance


def predecessor(cls: type) -> type | None:
    """Return the class that the class method `upgrade` converts, or None if there is none."""
    upgrade = getattr(cls, "upgrade", None)
    if not inspect.isroutine(upgrade) or isinstance(upgrade, Marked):
        return None
    where = f"{cls.__name__}.upgrade"
    names = list(inspect.signature(upgrade).parameters)
    if inspect.ismethod(upgrade) and len(names) == 1:
        older = _hints(upgrade, cls, where).get(names[0])
        if isinstance(older, type):
            return older
    raise SchemaError(
        f"{where} does not name the earlier version: make it a `@classmethod` with one annotated "
        "parameter, as in `def upgrade(cls, old: Counter) -> Self`"
    )
