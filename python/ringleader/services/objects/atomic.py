"""Finds out whether an atomic command that another method has called has changed anything.

A call is undone by not saving it, which cannot undo a part of it: the outer method may hold any
value of the state in a variable. So if an inner atomic command raises after a change, the whole
call is refused. If it has changed nothing, its exception is an ordinary one.

Comparing the state around each inner call would be too slow for a batch. So a call has up to four
runs, each on a new live copy, and ends with the first that settles the question:

1. The first run only notes which inner calls raise. Usually none does.
2. The second skips those calls, and raises their exceptions in their place. If no other one raises
   and the outcome is the same, they have left nothing in it.
3. Otherwise they have changed something, or the method depends on something like the clock. The
   third run has a `Monitor` compare the state before and after each of those calls.
4. If other calls have raised in that run, the fourth compares around all inner calls.
"""

from __future__ import annotations

from collections.abc import Container, Iterable
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from ringleader.kernels import shadows
from ringleader.services.objects.layouts import Layouts

#: This looks into a lazy container that is not stored yet. A stored one reports its own changes.
_LAYOUTS: Final = Layouts(of_lazy=lambda container: (container._items,))


class Failure(NamedTuple):
    """The exception of an inner call, and the number of inner calls that had begun by its end."""

    error: BaseException
    begun: int


@dataclass(slots=True)
class InnerCalls:
    """The inner atomic calls of one run, which are numbered as they begin.

    Attributes:
        skipped: the calls that raise the exception of an earlier run instead of running.
        compared: the calls around which the state is compared, or None for all.
        unchecked: the calls that have raised without a comparison.
        problem: a clause on a call that has raised after a change, or None.
    """

    skipped: dict[int, Failure] = field(default_factory=dict)
    compared: Container[int] | None = ()
    begun: int = 0
    unchecked: dict[int, Failure] = field(default_factory=dict)
    problem: str | None = None


def without_frames(error: BaseException) -> BaseException:
    """Copy an exception if possible, because its traceback would make all values seem shared."""
    try:
        copy = type(error).__new__(type(error), *error.args)
        vars(copy).update(vars(error))
    except Exception:
        return error
    return copy


class Monitor:
    """Counts the changes of the values of one run, with a shadow of each value that is loaded."""

    def __init__(self) -> None:
        self._changes = 0
        #: The value of each field at the last look, or when it was loaded.
        self._fields: dict[str, Any] = {}
        #: The values, their shadows in the same order, and their ids.
        self._values: list[Any] = []
        self._shadows: list[Any] = []
        self._ids: set[int] = set()

    def add(self, values: Iterable[Any]) -> None:
        """Monitor some values as they are now, and all within them."""
        pending = [value for value in values if id(value) not in self._ids]
        while pending:
            if id(value := pending.pop()) in self._ids:
                continue
            shadow, inner = shadows.take_flat(value, _LAYOUTS)
            if shadow is not None:
                self._ids.add(id(value))
                self._values.append(value)
                self._shadows.append(shadow)
                pending += [part for part in inner if id(part) not in self._ids]

    def adopt(self, values: list[Any], their_shadows: list[Any]) -> None:
        """Do the same as `add` for kept values, whose shadows serve until they change."""
        first = len(self._values)
        self._ids.update(map(id, values))
        self._values += values
        self._shadows += their_shadows
        for at in shadows.changed(their_shadows, 0):
            self._renew(first + at)

    def add_field(self, name: str, value: Any) -> None:
        """Monitor a field that was just loaded."""
        self._fields[name] = value
        self.add([value])

    def note_change(self) -> None:
        """Count a change that no shadow shows."""
        self._changes += 1

    def note_assignment(self, old: Any, new: Any) -> None:
        """Count a change unless a value replaces itself, or an equal integer or text."""
        is_scalar = type(old) is type(new) and type(new) in (int, str, bytes)
        if not (old is new or (is_scalar and old == new)):
            self._changes += 1
            self.add([new])

    def look(self, fields: dict[str, Any]) -> int:
        """Return a number that rises if anything has changed. `fields` are the loaded ones."""
        before, self._fields = self._fields, fields
        if before.keys() != fields.keys():
            self._changes += 1
        for name, value in fields.items():
            self.note_assignment(before.get(name), value)
        for at in shadows.changed(self._shadows, 0):
            self._changes += 1
            self._renew(at)
        return self._changes

    def _renew(self, at: int) -> None:
        self._shadows[at], inner = shadows.take_flat(self._values[at], _LAYOUTS)
        self.add(inner)
