"""Reads the fields, methods and versions of a class, and refuses one that is not safe to replicate.

A *fingerprint* is a hash of a description without class names. That of a version covers its fields,
their defaults and its commands' signatures. That of a method covers its own signature.
"""

from __future__ import annotations

import dataclasses
import difflib
import inspect
import typing
from collections.abc import Callable, Iterator
from itertools import islice
from typing import Any, Final, NamedTuple

import msgspec

from ringleader.errors import (
    ArgumentError,
    LimitError,
    RemoteError,
    SchemaError,
    SnapshotRefused,
    VersionError,
)
from ringleader.kernels import hashing
from ringleader.limits import (
    OBJECT_ARGUMENTS_BYTES_MAX,
    OBJECT_DESCRIPTION_BYTES_MAX,
    OBJECT_NAME_BYTES_MAX,
    OBJECT_PIECE_ITEMS,
)
from ringleader.services.objects import results, values
from ringleader.services.objects.decorators import Command, Marked
from ringleader.services.objects.values import DECODE_ERRORS, encode

#: The field number of an object's first piece, which holds all of its fields.
WHOLE: Final = -1

_LOSS: Final = "would lose data, such as the fields of a subclass of the annotated type"


class Piece(NamedTuple):
    """A part of an encoded object: all fields (`WHOLE`), or more items of one large field."""

    field: int
    data: bytes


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


_NO_ARGUMENTS: Final = encode(())


class Method:
    """Encodes and decodes the arguments and the result of one command or query.

    Attributes:
        description: the signature, from which the fingerprint is made.
        invoke: runs the function with an instance and the decoded arguments, all by position.
        arguments: decodes what `pack` returned, or raises one of `DECODE_ERRORS`.
        encode_result: encodes what the function returned.
    """

    def __init__(
        self, cls: type, name: str, marked: Marked[..., Any], exceptions: results.Exceptions
    ) -> None:
        self.name = name
        self.is_command = isinstance(marked, Command)
        self.function: Callable[..., Any] = marked.function
        self.exceptions = exceptions
        self._where = where = f"{cls.__name__}.{name}"
        parameters = self._parameters()
        hints = _hints(self.function, cls, where)
        for needed in (*(parameter.name for parameter in parameters), "return"):
            if needed not in hints:
                what = "its result" if needed == "return" else f"the parameter `{needed}`"
                example = "-> None" if needed == "return" else f"{needed}: int"
                raise SchemaError(f"{where} has no annotation for {what}: add one, as `{example}`")
        self._types = {parameter.name: hints[parameter.name] for parameter in parameters}
        described = ", ".join(
            f"{key}: {values.describe(kind, f'the parameter `{key}` of {where}')}"
            for key, kind in self._types.items()
        )
        result = values.describe(
            hints["return"], f"the result of {where}", is_replicated=self.is_command
        )
        kind = "command" if self.is_command else "query"
        self.description = f"{kind} {name}({described}) -> {result}"
        self.fingerprint = fingerprint_of(self.description)
        self._signature = inspect.Signature(parameters)
        self._keywords = [each.name for each in parameters if each.kind is each.KEYWORD_ONLY]
        self._positional = -1 if self._keywords else len(parameters)
        self.invoke = self._invoke_with_keywords if self._keywords else self.function
        self._has_records = "{" in described
        self._decode = values.decoder(tuple.__class_getitem__(tuple(self._types.values())))
        self.arguments = self._decode_exactly if self._has_records else self._decode
        self._returns_records = "{" in result
        self._decode_result = values.decoder(hints["return"])
        self._unpack = self._decode_whole_result if self._returns_records else self._decode_result
        self.encode_result: Callable[[Any], bytes] = encode
        if self.is_command and "float" in result:
            self.encode_result = self._encode_with_floats
        for each in parameters:
            if each.default is not each.empty and (why := self._misfit(each.name, each.default)):
                raise SchemaError(f"{why}: change the parameter's default or its annotation")

    def _parameters(self) -> list[inspect.Parameter]:
        """Return the parameters after `self`, or refuse a function that cannot be replicated."""
        function, where = inspect.unwrap(self.function), self._where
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

    def _encode_with_floats(self, value: Any) -> bytes:
        """Encode a result so that the checksum is the same for `0` and `0.0` as a `float`."""
        data = encode(value)
        if type(value) is float:
            return data
        return values.with_floats(data, self._decode_result, self._returns_records)

    def _decode_whole_result(self, data: bytes) -> Any:
        """Decode a result that contains records, and refuse to drop a part of it."""
        value = self._decode_result(data)
        if values.loses_data(data, encode(value)):
            raise TypeError(f"decoding it {_LOSS}")
        return value

    def _decode_exactly(self, data: bytes) -> Any:
        """Decode arguments that contain records, and refuse any but their own encoding.

        A missing field would be filled by a default factory, and skipping an unknown one could
        exhaust the stack. Both can differ between replicas.
        """
        args = self._decode(data)
        if encode(args) != data:
            raise ValueError("the arguments are not in their canonical encoding")
        return args

    def _misfit(self, name: str, value: Any) -> str | None:
        """Return why a value is not valid for the parameter `name`, or None if it is."""
        try:
            data = encode(value)
            decoded = msgspec.msgpack.decode(data, type=self._types[name])
            if self._has_records and values.loses_data(data, encode(decoded)):
                return f"the argument `{name}` of {self._where} {_LOSS}"
        except DECODE_ERRORS as error:
            return f"the argument `{name}` of {self._where} is invalid ({error})"
        return None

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
                raise ArgumentError(f"{self._where}{self._signature}: {error}") from None
            bound.apply_defaults()
            args = tuple(bound.arguments.values())
        elif not args:
            return _NO_ARGUMENTS
        try:
            data = encode(args)
            decoded = self._decode(data)
            if self._has_records:
                given, data = data, encode(decoded)
                if values.loses_data(given, data):
                    raise TypeError(f"the arguments of {self._where} {_LOSS}")
        except DECODE_ERRORS as error:
            why = next(filter(None, map(self._misfit, self._types, args)), str(error))
            raise ArgumentError(f"{why}: pass a value of the annotated type") from None
        if len(data) > OBJECT_ARGUMENTS_BYTES_MAX:
            raise LimitError(
                f"the arguments of {self._where} have {len(data)} bytes, and the limit is "
                f"{OBJECT_ARGUMENTS_BYTES_MAX}: divide them among several calls"
            )
        return data

    def unpack(self, result: bytes) -> Any:
        """Return the value in a result of this method, or raise the exception in it."""
        try:
            return self._unpack(result)
        except DECODE_ERRORS as error:
            problem = str(error)
        if not result.startswith(results.FAILED):
            raise RemoteError(
                f"{self._where} ran, but its result does not have the annotated type ({problem}): "
                "correct the method or its annotation"
            )
        raised = results.exception(result, self.exceptions)
        if isinstance(raised, VersionError):
            raise VersionError(f"`{self.description}` was not run, because {raised}")
        raise raised


class Version:
    """Describes one replicated class, and encodes and decodes its instances.

    The state of an instance is its dataclass fields. A class may instead define `snapshot(self)`,
    which returns a value of an annotated type, and `restore`, which takes that value. `restore` is
    a class method that returns an instance, or a method that fills a new instance.

    Attributes:
        methods: the commands and queries, by name.
        commands, queries: the same, by fingerprint.
        fields: the names of the parts of the state.

    Raises:
        SchemaError: the class cannot be replicated safely.
    """

    def __init__(self, cls: type) -> None:
        if not isinstance(cls, type):
            raise SchemaError(f"an instance of {type(cls).__name__} was given: pass the class")
        self.cls: Any = cls
        self.name = cls.__name__
        self._is_custom = self._defines_snapshots()
        annotations = self._custom_state() if self._is_custom else self._dataclass_state()
        self.fields = tuple(annotations)
        types = [values.describe(kind, f"{self.name}.{key}") for key, kind in annotations.items()]
        self._decode = values.decoder(tuple.__class_getitem__(tuple(annotations.values())))
        self._decoders = [values.decoder(kind) for kind in annotations.values()]
        self._has_floats = any("float" in text for text in types)
        self._has_records = any("{" in text for text in types)
        #: The fields that may be divided into pieces, with their types. A limit on the length, or a
        #: union, would be judged for each piece alone.
        self._divisible = {
            at: list if text.startswith("list") else dict
            for at, text in enumerate(types)
            if text.startswith(("list[", "dict[")) and text.endswith("]") and _is_one_type(text)
        }
        self.methods = self._find_methods()
        self.commands = {m.fingerprint: m for m in self.methods.values() if m.is_command}
        self.queries = {m.fingerprint: m for m in self.methods.values() if not m.is_command}
        lines = [
            f"field {key}: {text} = {default}"
            for key, text, default in zip(self.fields, types, self._defaults(), strict=True)
        ]
        lines += sorted(method.description for method in self.commands.values())
        label = getattr(cls, "version", None)
        if "version" not in self.fields and type(label) in (int, str):
            lines.append(f"version {label!a}")
        self.description = "\n".join(lines)
        if len(self.description.encode()) > OBJECT_DESCRIPTION_BYTES_MAX:
            raise SchemaError(
                f"the fields and defaults of {self.name} take more than "
                f"{OBJECT_DESCRIPTION_BYTES_MAX} bytes: fill large fields with a command"
            )
        self.fingerprint = fingerprint_of(self.description)
        #: The pieces of a new instance.
        self.initial = list(self.pieces(self.new()))

    # --- reading the class ---------------------------------------------------------------------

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
        values.refuse_post_init(self.cls, self.name)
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

    def _find_methods(self) -> dict[str, Method]:
        exceptions = results.exceptions_of(self.cls)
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
        return {name: Method(self.cls, name, each, exceptions) for name, each in marked.items()}

    def _defaults(self) -> list[str]:
        """Describe the state of a new instance, which must always be the same and restorable."""
        try:
            first, second = self.new(), self.new()
            states = self.state(first), self.state(second)
        except Exception as error:
            raise SchemaError(
                f"{self.name}() fails ({error}), but every object begins that way: give each "
                "field a default"
            ) from error
        described = []
        for name, one, other in zip(self.fields, *states, strict=True):
            where = f"{self.name}.{name}"
            described.append(values.describe_value(one, where))
            if described[-1] != values.describe_value(other, where):
                raise SchemaError(
                    f"the default of {where} differs between two instances, so it would differ "
                    "between replicas: use a constant, and call `now()` or `random()` in a command"
                )
        seen: dict[int, str] = {}
        if flaw := self.flaw(first, seen) or self.flaw(second, seen, f"another {self.name}"):
            raise SchemaError(
                f"in a new instance, {flaw}: give each field a default of its own with exactly "
                "the annotated type, such as 0.0 for a float"
            )
        return described

    # --- instances -----------------------------------------------------------------------------

    def new(self) -> Any:
        """Return a new instance with its defaults."""
        return self.cls()

    def state(self, instance: Any) -> list[Any]:
        """Return the parts of an instance's state, in the order of `fields`."""
        if self._is_custom:
            return [instance.snapshot()]
        return [getattr(instance, name) for name in self.fields]

    def pieces(self, instance: Any) -> Iterator[Piece]:
        """Encode an instance piece by piece. It must not change until the last piece is taken.

        Raises:
            SnapshotRefused: a field cannot be encoded.
        """
        state: list[Any] = []
        at = WHOLE
        try:
            state = self.state(instance)
            large = {}
            for number, kind in self._divisible.items():
                if isinstance(state[number], kind) and len(state[number]) > OBJECT_PIECE_ITEMS:
                    large[number], state[number] = state[number], kind()
            yield Piece(WHOLE, encode(state))
            for at, value in large.items():
                kind = self._divisible[at]
                items = iter(value.items() if kind is dict else value)
                while part := kind(islice(items, OBJECT_PIECE_ITEMS)):
                    yield Piece(at, encode(part))
        except (MemoryError, GeneratorExit):
            raise
        except BaseException as error:
            if at == WHOLE:
                at = _first_failure(encode, state)
            raise self._refusal(at, error) from None

    def as_restored(self, piece: Piece) -> Piece:
        """Return a piece with floats for the ints in `float` fields, as a restored copy has it."""
        if not self._has_floats:
            return piece
        decode = self._decode if piece.field == WHOLE else self._decoders[piece.field]
        return Piece(piece.field, values.with_floats(piece.data, decode, self._has_records))

    def load(self, state: list[Any], piece: Piece) -> None:
        """Decode a piece into `state`, which is empty before an instance's first piece.

        Raises:
            SnapshotRefused: the piece does not have the annotated types.
        """
        decoded = self.decode(piece)
        if (piece.field == WHOLE) == bool(state):
            raise SnapshotRefused(f"the pieces of a {self.name} are not in order")
        if piece.field == WHOLE:
            state += decoded
        elif isinstance(decoded, dict):
            state[piece.field].update(decoded)
        else:
            state[piece.field] += decoded

    def decode(self, piece: Piece) -> Any:
        """Return the values in a piece.

        Raises:
            SnapshotRefused: the piece does not have the annotated types.
        """
        at = piece.field
        if at != WHOLE and at not in self._divisible:
            raise SnapshotRefused(f"{self.name} has no list or dict as its field number {at}")
        try:
            return (self._decode if at == WHOLE else self._decoders[at])(piece.data)
        except DECODE_ERRORS as error:
            if at != WHOLE:
                raise self._refusal(at, error) from None
            # msgspec ends its message with the path of the value, such as "at `$[2][0]`".
            number = str(error).rpartition("`$[")[2].partition("]")[0]
            raise self._refusal(int(number) if number.isdecimal() else WHOLE, error) from None

    def build(self, state: list[Any]) -> Any:
        """Return the instance whose pieces were loaded into `state`.

        Raises:
            SnapshotRefused: the class's own `restore` failed.
        """
        if not self._is_custom:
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

    def verify(self, piece: Piece, state: list[Any]) -> None:
        """Check that a restore could read a piece. `state` is a list for this instance's pieces.

        Raises:
            SnapshotRefused: it could not, or it would drop the fields that a subclass adds.
        """
        if self._is_custom:
            self.load(state, piece)
        decoded = state if self._is_custom and piece.field == WHOLE else self.decode(piece)
        if self._has_records and values.loses_data(piece.data, encode(decoded)):
            at = piece.field
            if at == WHOLE:
                stored = msgspec.msgpack.decode(piece.data, type=list[msgspec.Raw])
                losses = map(values.loses_data, map(bytes, stored), map(encode, decoded))
                at = list(losses).index(True)
            raise self._refusal(at, TypeError(f"a restore {_LOSS}"))

    def verify_end(self, state: list[Any]) -> None:
        """Check that the class's own `restore`, if any, accepts the pieces that `verify` read."""
        if self._is_custom:
            self.build(state)

    def _refusal(self, at: int, error: BaseException) -> SnapshotRefused:
        where = f"{self.name}.{self.fields[at]}" if 0 <= at < len(self.fields) else self.name
        return SnapshotRefused(f"{where} cannot be saved ({results.message_of(error)})")

    def encoded(self, instance: Any) -> bytes:
        """Return bytes that are equal for instances with the same state."""
        return b"".join(piece.data for piece in self.pieces(instance))

    def copy(self, instance: Any) -> Any:
        """Return the instance that a restore would make of this one."""
        state: list[Any] = []
        for piece in self.pieces(instance):
            self.load(state, piece)
        return self.build(state)

    def flaw(self, instance: Any, seen: dict[int, str] | None = None, name: str = "") -> str | None:
        """Return how a restored copy would behave differently from an instance, or None.

        Args:
            seen: pass the same dict for several instances, to find the values that they share.
            name: what the instance is called in the result. The default is the class's name.
        """
        try:
            copy = self.copy(instance)
            if self.encoded(copy) != self.encoded(instance) and self._is_custom:
                return f"{self.name}.snapshot() returns another value after a restore"
        except SnapshotRefused as error:
            return str(error)
        if self._is_custom:
            return None
        return values.find_flaw(instance, copy, name or self.name, {} if seen is None else seen)


def _is_one_type(text: str) -> bool:
    """Return whether the first bracket of a type's description closes at its end."""
    depth = 0
    for character in text[text.index("[") : -1]:
        depth += (character == "[") - (character == "]")
        if not depth:
            return False
    return True


def _first_failure(function: Callable[[Any], Any], items: list[Any]) -> int:
    """Return the position of the first item for which `function` raises, or `WHOLE`."""
    for at, item in enumerate(items):
        try:
            function(item)
        except Exception:
            return at
    return WHOLE


class Schema:
    """Holds a replicated class and its earlier versions.

    A class names the version before it in the annotation of its class method `upgrade(cls, old)`.

    Attributes:
        versions: all versions, the oldest first.
        newest: the version of the class that was given.

    Raises:
        SchemaError: one of the classes cannot be replicated safely.
    """

    def __init__(self, cls: type) -> None:
        self.newest = version = Version(cls)
        self._versions = {version.fingerprint: version}
        while (older := _predecessor(version.cls)) is not None:
            version = Version(older)
            twin = self._versions.setdefault(version.fingerprint, version)
            if twin is not version:
                raise SchemaError(
                    f"{twin.name} has the same fields and commands as its earlier version "
                    f"{version.name}, so the log cannot tell them apart: give it a number of its "
                    "own, as in `version: ClassVar[int] = 2`"
                )
        self.versions = tuple(reversed(self._versions.values()))

    def find(self, fingerprint: int) -> Version | None:
        """Return the version with this fingerprint, or None."""
        return self._versions.get(fingerprint)

    def require(self, description: str) -> Version:
        """Return the version that a log entry or a snapshot describes.

        Raises:
            VersionError: there is none. The message shows the difference.
        """
        version = self.find(fingerprint_of(description))
        if version is not None:
            return version
        stored = description.splitlines()
        nearest = min(self.versions, key=lambda v: len({*stored} ^ {*v.description.splitlines()}))
        lines = difflib.unified_diff(stored, nearest.description.splitlines(), n=0, lineterm="")
        difference = "\n".join(f"  {line}" for line in list(lines)[2:] if line[0] != "@")
        raise VersionError(
            f"the stored data (-) was written by another class than {nearest.name} (+):\n"
            f"{difference}\nRun the class that wrote the data. To change a class, keep the old one "
            "and add a new one with the class method `upgrade(cls, old)`."
        )

    def upgrades(self, old: Version, new: Version) -> tuple[Version, ...]:
        """Return the versions after `old` up to `new`. There are none unless `new` is later."""
        return self.versions[self.versions.index(old) + 1 : self.versions.index(new) + 1]


def _predecessor(cls: type) -> type | None:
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
