"""Encodes the arguments and results of methods with `codec.py`, and defines the built-in methods.

A method can have two forms, each with a fingerprint of its own. The *coded* form keeps time zones
and the names of enum members, and has all supported types. The form of `schema.Method` is the one
that released programs send, and is faster. A caller uses that if it loses nothing, and a leader
accepts both.
"""

from __future__ import annotations

import contextlib
from typing import Any, Final

from ringleader.errors import ArgumentError, LimitError, MisuseError, SchemaError, VersionError
from ringleader.limits import OBJECT_KEY_BYTES_MAX
from ringleader.services.objects import results
from ringleader.services.objects.codec import Codec, Misfit, codec_of, load_result
from ringleader.services.objects.declarations import fingerprint_of
from ringleader.services.objects.decorators import Marked, command, query
from ringleader.services.objects.schema import Method
from ringleader.services.objects.shapes import text_of
from ringleader.services.objects.signatures import Signature
from ringleader.services.objects.values import DECODE_ERRORS, decoder, encode

#: A coded result begins with this MessagePack extension, which no other result does.
_CODED: Final = b"\xd4\x00\x00"
#: The fingerprint of a command with an idempotency key. Its arguments wrap the real call.
KEYED: Final = fingerprint_of("keyed command")

decode_keyed: Final = decoder(tuple[str, int, bytes])
_decode: Final = decoder(Any)
_decode_list: Final = decoder(list[Any])
#: A description of the released form with one of these has a type that it does not keep exactly.
_INEXACT: Final = ("{", "Enum[", "time", "Any", "set[")


class CodedMethod(Signature):
    """The coded form of a command or query.

    Its fingerprint leaves out the fields of records and the members of enums. So callers and
    leaders understand each other while a rolling restart adds some.

    Args:
        kind: the name under which the class is stored.

    Attributes:
        shapes: those of the parameters and of the result.
        released: the released form, or None if that lacks one of the types.
    """

    def __init__(
        self,
        cls: type,
        name: str,
        marked: Marked[..., Any],
        exceptions: results.Exceptions,
        kind: str,
    ) -> None:
        super().__init__(cls, name, marked, exceptions)
        self._codecs = {
            key: codec_of(annotation, f"the parameter `{key}` of {self.where}")
            for key, annotation in self.types.items()
        }
        self._result = codec_of(self.returns, f"the result of {self.where}")
        self.shapes = [codec.shape for codec in (*self._codecs.values(), self._result)]
        listed = ", ".join(f"{key}: {text_of(it.shape)}" for key, it in self._codecs.items())
        self.description = (
            f"{'command' if self.is_command else 'query'} {kind}{'.' * bool(kind)}{name}({listed}) "
            f"-> {text_of(self._result.shape)}"
        )
        self.fingerprint = fingerprint_of(f"coded {self.description}")
        self.released: Method | None = None
        with contextlib.suppress(SchemaError):
            self.released = Method(cls, name, marked, exceptions)
        self.fallback = None if kind else self.released
        self.arguments, self.encode_result = self._load_arguments, self._dump_result
        self._decode_value = self._load_result
        self._check_defaults()

    @property
    def preferred(self) -> Signature:
        """Return the form that callers use."""
        older = self.fallback
        return self if older is None or any(map(older.description.count, _INEXACT)) else older

    def _dump(self, codec: Codec, value: Any, annotation: Any) -> Any:
        """Dump a value. As in the released form, a dict may stand for a dataclass, and so on."""
        try:
            return codec.dump(value, None)
        except Misfit as error:
            if self.released is not None and not error.is_final:
                with contextlib.suppress(*DECODE_ERRORS):
                    return codec.dump(self.released.converted(value, annotation), None)
            raise

    def _misfit(self, name: str, value: Any) -> str | None:
        try:
            encode(self._dump(self._codecs[name], value, self.types[name]))
        except Misfit as error:
            return f"the argument `{name}{error.path}` of {self.where} {error.problem}"
        except DECODE_ERRORS as error:
            return f"the argument `{name}` of {self.where} is invalid ({error})"
        return None

    def _encode_arguments(self, args: tuple[Any, ...]) -> bytes:
        try:
            return encode([*map(self._dump, self._codecs.values(), args, self.types.values())])
        except DECODE_ERRORS as error:
            why = next(filter(None, map(self._misfit, self.types, args)), str(error))
            raise ArgumentError(why) from None

    def _load_arguments(self, data: bytes) -> list[Any]:
        pairs = zip(self._codecs.values(), _decode_list(data), strict=True)
        return [codec.load(plain) for codec, plain in pairs]

    def _dump_result(self, value: Any) -> bytes:
        return _CODED + encode(self._dump(self._result, value, self.returns))

    def _load_result(self, result: bytes) -> Any:
        if result.startswith(_CODED):
            try:
                return load_result(self._result, _decode(result[len(_CODED) :]))
            except (LookupError, AttributeError, OSError) as error:
                raise ValueError(repr(error)) from None
        if self.fallback is None:
            raise ValueError("it is not in the coded form")
        return self.fallback._decode_value(result)


class KeyedMethod:
    """Stands for a command with an idempotency key, as far as a caller needs its `Signature`.

    Raises:
        ArgumentError: the key is empty, or is not text that UTF-8 can encode.
        LimitError: the key is too long.
        MisuseError: the method is a query, or has a key already.
    """

    is_command = True
    fingerprint = KEYED
    fallback = None

    def __init__(self, method: Signature, key: str) -> None:
        if not method.is_command or method.fingerprint == KEYED:
            raise MisuseError(f"{method.name} takes no key: only a command does, and only one")
        if not isinstance(key, str) or not key or key.encode(errors="replace").decode() != key:
            raise ArgumentError(f"an idempotency key must be a str with content, not {key!a:.60}")
        if (size := len(key.encode())) > OBJECT_KEY_BYTES_MAX:
            raise LimitError(f"the key has {size} bytes: use at most {OBJECT_KEY_BYTES_MAX}")
        self.name, self.deadline_s = method.name, method.deadline_s
        self._method, self._key = method, key

    def pack(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> bytes:
        """Encode the key and the call."""
        return encode((self._key, self._method.fingerprint, self._method.pack(args, kwargs)))

    def unpack(self, result: bytes) -> Any:
        """Return the value in a result, or raise the exception in it."""
        if result == results.NO_METHOD:
            raise VersionError(
                f"`{self._method.description}` was not run, because its leader has no such method, "
                "or because the shard replays its commands and so keeps no idempotency keys"
            )
        return self._method.unpack(result)


class Objects:
    """Declares the methods that every class has. Their functions never run."""

    @command
    def delete(self) -> bool:
        """Delete the object, and return whether it existed."""
        raise NotImplementedError

    @query
    def names(self, prefix: str, after: str | None) -> list[str]:
        """Return the first names in the shard that have this prefix, and come after a name."""
        raise NotImplementedError


def built_in(name: str, kind: str) -> CodedMethod:
    """Return a method of `Objects` for the class that is stored as `kind`."""
    return CodedMethod(Objects, name, vars(Objects)[name], {}, f"objects[{kind}]")
