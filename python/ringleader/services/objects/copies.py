# cython: auto_pickle=False
"""A live copy of an object, on which methods run. It is a cache of the object's rows."""

from __future__ import annotations

import threading
from collections.abc import Mapping
from typing import Any, Final, TypeAlias

from ringleader.errors import RemoteError, StateError, VersionError
from ringleader.limits import (
    OBJECT_CHANGE_BYTES_MAX,
    OBJECT_COPIES_MAX,
    OBJECT_RESULT_BYTES_MAX,
    OBJECT_SMALL_ROWS_MAX,
)
from ringleader.services.objects import results
from ringleader.services.objects.codec import Misfit, is_native
from ringleader.services.objects.context import current
from ringleader.services.objects.fields import HEAD
from ringleader.services.objects.models import Model, Slot
from ringleader.services.objects.pages import Edits
from ringleader.services.objects.rows import ObjectRows
from ringleader.services.objects.signatures import Signature
from ringleader.services.objects.values import encode

#: The new bytes of rows, or None for those that are deleted.
RowEdits: TypeAlias = dict[tuple[str, int], bytes | None]

_set: Final = object.__setattr__


class Abandoned(BaseException):
    """Ends a thread whose method has exceeded its deadline."""


class _LiveField:
    """A field of a live copy, with a short way for values that need no check and no loading.

    Attributes:
        scalar: the field's class if MessagePack has it, as it has `int`. Otherwise it is None.
    """

    __slots__ = ("field", "head", "is_immutable", "key", "name", "scalar", "slot")

    def __init__(self, slot: Slot, rows: dict[int, bytes]) -> None:
        codec = slot.codec
        self.field: Any = slot.make(codec, rows)
        self.slot, self.name, self.key, self.head = slot, slot.name, slot.key, (slot.key, HEAD)
        self.is_immutable = codec.is_immutable
        self.scalar = codec.classes[0] if is_native(codec) else None

    def compare(self, value: Any, seen: dict[int, Any]) -> Any:
        """Do the same as `Field.compare`."""
        if self.is_immutable and value is self.field.value:
            return None
        return encode(value) if type(value) is self.scalar else self.field.compare(value, seen)

    def save(self, value: Any, difference: Any, edits: RowEdits) -> int:
        """Adopt a value's difference, add the changed rows to `edits`, and return their bytes."""
        field = self.field
        if type(value) is self.scalar:
            field.value = value
            if difference == field.data:
                return 0
            field.data = edits[self.head] = difference
            return len(difference)
        size, rows = 0, field.save(difference)
        for id, data in rows.items():
            edits[self.key, id] = data
            size += len(data) if data else 0
        return size


class LiveCopy:
    """An instance of a model's class that equals the rows of one object. One thread may use it.

    Args:
        rows: the object's rows, or None if it does not exist. A field without rows has its default.
            The rows of a field that the model lacks are ignored, and so stay as they are.

    Attributes:
        is_valid: becomes False when the copy must be loaded again, instead of being used.
        is_large: whether loading it takes long.
        is_complete: whether the model knows all stored fields.

    Raises:
        VersionError: the rows hold a value that this version of the class does not know.
    """

    __slots__ = (
        "_declared",
        "_fields",
        "_is_custom",
        "_unsaved",
        "exists",
        "instance",
        "is_complete",
        "is_large",
        "is_valid",
        "model",
    )

    def __init__(self, model: Model, rows: ObjectRows | None) -> None:
        self.model, self._is_custom = model, model.is_custom
        self._declared = model.declared
        self.exists, self.is_valid = rows is not None, True
        self.is_large = len(rows or ()) > OBJECT_SMALL_ROWS_MAX
        stored = _by_field(rows or {})
        self.is_complete = stored.keys() <= {slot.key for slot in model.slots}
        #: The rows of the defaults that are not stored yet.
        self._unsaved: RowEdits = {}
        self._fields: list[_LiveField] = []
        for slot in model.slots:
            if slot.key not in stored:
                self._unsaved.update({(slot.key, id): data for id, data in slot.default.items()})
            try:
                self._fields.append(_LiveField(slot, stored.get(slot.key, slot.default)))
            except MemoryError:
                raise
            except Exception as error:
                raise VersionError(
                    f"the stored {model.misfit(slot, error)}: restart the members with the newest "
                    "class"
                ) from None
        self.instance = self._built()

    def _built(self) -> Any:
        """Return a new instance with the values of the fields."""
        return self.model.build([live.field.value for live in self._fields])

    def _attributes(self) -> list[Any]:
        """Return the instance's attribute for each field."""
        values = []
        for live in self._fields:
            values.append(getattr(self.instance, live.name))
        return values

    def _has_other_attributes(self) -> bool:
        """Return whether the instance has an attribute that is not a field."""
        attributes = getattr(self.instance, "__dict__", None)
        if attributes:
            for name in attributes:
                if name not in self._declared:
                    return True
        return False

    def command(
        self, name: str, method: Signature, arguments: bytes
    ) -> tuple[bytes, RowEdits | None]:
        """Run a command. Return its result, and its changes or None if the call has no effect."""
        result, has_run = self.invoke(name, method, arguments)
        if has_run:
            try:
                edits = self.save()
            except Misfit as error:
                result = results.refusal(StateError, f"{method.where} changed nothing: {error}")
            else:
                if self.exists or edits or not result.startswith(results.FAILED):
                    if self._unsaved or not self.exists:
                        edits, self._unsaved, self.exists = self._unsaved | edits, {}, True
                    return result, edits
                return result, None  # a command that only raises makes no object
        self.undo()
        return result, None

    def query(self, name: str, method: Signature, arguments: bytes) -> bytes:
        """Run a query, discard what it has changed, and return its result."""
        result, _ = self.invoke(name, method, arguments)
        self.undo()
        return result

    def invoke(self, name: str, method: Signature, arguments: bytes) -> tuple[bytes, bool]:
        """Run a method. Return its result, and whether its changes may be kept."""
        try:
            args = method.arguments(arguments)
        except Misfit as error:
            why = f"an argument{error.path} {error.problem}: use the same class as the leader"
            return results.refusal(VersionError, why), False
        except Exception:
            return results.INVALID_ARGUMENTS, False
        running = current.__dict__  # each use of `current` would look for this thread's part
        outer, running["name"] = running.get("name"), name
        try:
            value = method.invoke(self.instance, *args)
        except BaseException as error:
            if isinstance(error, Abandoned) or (not method.is_command and may_be_signal(error)):
                raise
            if isinstance(error, MemoryError):
                why = f"{method.where} ran out of memory, and changed nothing"
                return results.refusal(StateError, why), False
            return results.failure(error, method.exceptions), True
        finally:
            running["name"] = outer
        try:
            result = method.encode_result(value)
            if method.check_result is not None:
                method.check_result(result)
        except Exception as error:
            problem = f"does not have the annotated type ({results.message_of(error)})"
        else:
            if len(result) <= OBJECT_RESULT_BYTES_MAX:
                return result, True
            problem = f"has {len(result)} bytes, and the limit is {OBJECT_RESULT_BYTES_MAX}"
        if method.is_command:
            why = f"{method.where} changed nothing: its result {problem}"
            return results.refusal(StateError, why), False
        return results.refusal(RemoteError, f"{method.where} ran, but its result {problem}"), False

    def save(self) -> RowEdits:
        """Check the instance after a call, and return the rows that the call has changed.

        Raises:
            Misfit: the instance cannot be saved. Call `undo` then.
        """
        model, instance = self.model, self.instance
        try:
            values = model.state(instance) if self._is_custom else self._attributes()
        except Exception as error:
            raise Misfit(f"the state of {model.name} cannot be read ({error!r})") from None
        if self._has_other_attributes():
            model.check_attributes(instance)
        seen: dict[int, Any] = {}
        changed = []
        edits: RowEdits = {}
        size = 0
        try:
            for at, live in enumerate(self._fields):
                if (difference := live.compare(values[at], seen)) is not None:
                    changed.append((live, values[at], difference))
            self.is_valid = False
            for live, value, difference in changed:
                size += live.save(value, difference, edits)
                if not self._is_custom and live.field.value is not value:
                    _set(instance, live.name, live.field.value)
                if size > OBJECT_CHANGE_BYTES_MAX:
                    raise Misfit(
                        f"changes by more than {OBJECT_CHANGE_BYTES_MAX} bytes: use several "
                        "commands, and keep large data in a dict that is a field of its own"
                    )
            if self._is_custom and changed:  # `restore` may refer to the replaced values
                self.instance = self._built()
        except Exception as error:
            raise model.misfit(live.slot, error) from None
        self.is_valid = True
        if len(edits) > OBJECT_SMALL_ROWS_MAX:
            self.is_large = True
        return edits

    def undo(self) -> None:
        """Discard what a call has changed, or else clear `is_valid`."""
        instance = self.instance
        if not self.is_valid:
            return
        if self._is_custom:
            try:
                self.is_valid = not self.save()
            except Misfit:
                self.is_valid = False
            return
        seen: dict[int, Any] = {}
        for live in self._fields:
            field = live.field
            try:
                value = getattr(instance, live.name)
                if (live.is_immutable and value is field.value) or field.is_clean(value, seen):
                    continue
            except Exception:
                pass
            field.undo()
            _set(instance, live.name, field.value)
        if self._has_other_attributes():
            self.instance = self._built()

    def follow(self, edits: RowEdits) -> None:
        """Adopt the changes that commands have made to other copies, or else clear `is_valid`."""
        self.is_valid = False
        if self._is_custom:
            return
        changed: dict[str, Edits] = _by_field(edits)
        try:
            for live in self._fields:
                if live.key in changed:
                    live.field.follow(changed[live.key])
                    _set(self.instance, live.name, live.field.value)
        except Exception:  # loading the copy again reports the cause
            return
        self.is_valid = True


def _by_field(rows: Mapping[tuple[str, int], Any]) -> dict[str, dict[int, Any]]:
    grouped: dict[str, dict[int, Any]] = {}
    for (key, id), data in rows.items():
        grouped.setdefault(key, {})[id] = data
    return grouped


def evict(cache: dict[Any, Any]) -> None:
    """Bound a cache of things that have `is_large`, by dropping its oldest small ones."""
    if len(cache) > OBJECT_COPIES_MAX:
        for key in [*cache][: OBJECT_COPIES_MAX // 4]:
            if (oldest := cache.pop(key)).is_large:
                cache[key] = oldest


def may_be_signal(error: BaseException) -> bool:
    """Return whether an exception may come from a signal handler, as that of Ctrl-C does.

    Handlers run on the main thread, where local queries may run too, but never a member.
    """
    is_main = threading.current_thread() is threading.main_thread()
    return is_main and isinstance(error, KeyboardInterrupt | SystemExit)
