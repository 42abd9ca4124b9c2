"""Runs queries on live copies that follow the committed rows. Any thread may do that.

Commands have other copies, which may be ahead of the log. So a query neither sees a command that
may yet be lost, nor makes one wait. A copy catches up only when a query needs it.
"""

from __future__ import annotations

import heapq
import threading
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Any

from ringleader.errors import SnapshotRefused, VersionError
from ringleader.limits import OBJECT_COPY_WAIT_S, OBJECT_NAMES_MAX, OBJECT_ROW_LOAD_S
from ringleader.services.objects import results
from ringleader.services.objects.copies import LiveCopy, RowEdits, evict
from ringleader.services.objects.entries import AGAIN, Change
from ringleader.services.objects.guard import Guard, MethodCounters
from ringleader.services.objects.models import Binding, Model
from ringleader.services.objects.rows import Rows
from ringleader.services.objects.signatures import Signature


class _Reader:
    """The copy of one object, and the changes that it lacks. `lock` is held while it is in use."""

    __slots__ = ("copy", "is_large", "lock", "pending")

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.copy: LiveCopy | None = None
        self.pending: RowEdits = {}
        self.is_large = False


class Readers:
    """Answers the queries of one replica, for as long as its rows keep their outlines.

    Args:
        lock: guards the rows. It is never held while a user's code runs.
        binding: the models that fit the rows.
        counters: returns the counters of a method.
    """

    def __init__(
        self,
        rows: Rows,
        lock: AbstractContextManager[Any],
        binding: Binding,
        counters: Callable[[Model, Signature], MethodCounters],
    ) -> None:
        self.binding = binding
        self._rows, self._outlines = rows, rows.outlines
        self._lock = lock
        self._counters = counters
        self._readers: dict[tuple[str, str], _Reader] = {}
        rows.on_change = self._note

    def _note(self, change: Change) -> None:
        kind, name, is_new, edits = change
        if (reader := self._readers.get((kind, name))) is not None:
            if is_new or edits is None:
                del self._readers[kind, name]
            else:
                reader.pending.update(edits)

    def is_idle(self, fingerprint: int, name: str) -> bool:
        """Return whether a query of a known method would find a small copy that is not in use."""
        reader = self._readers.get((self.binding.forms[fingerprint][0].kind, name))
        return reader is not None and reader.copy is not None and not reader.is_large

    def query(self, fingerprint: int, name: str, arguments: bytes, guard: Guard) -> bytes:
        """Run a query, and return its result, or `AGAIN` if this member cannot answer it."""
        model, method = self.binding.forms.get(fingerprint, (None, None))
        if model is None or method is None or method.is_command:
            return AGAIN if self.binding.problem else results.NO_METHOD
        if method is model.names:
            return self._names(model, arguments)
        key = model.kind, name
        while True:
            with self._lock:
                size = len(self._rows.get(*key) or ())
                if (reader := self._readers.get(key)) is None:
                    evict(self._readers)
                    reader = self._readers[key] = _Reader()
            if reader.lock.acquire(True, OBJECT_COPY_WAIT_S + size * OBJECT_ROW_LOAD_S):
                try:
                    result = self._query(reader, model, method, name, arguments, guard)
                finally:
                    reader.lock.release()
                if result is not None:
                    return result
            else:
                with self._lock:  # a slow query keeps that copy, and this one loads another
                    if self._readers.get(key) is reader:
                        del self._readers[key]

    def _query(
        self,
        reader: _Reader,
        model: Model,
        method: Signature,
        name: str,
        arguments: bytes,
        guard: Guard,
    ) -> bytes | None:
        """Run a query with a reader's copy. Return None if the query must begin again."""
        copy, reader.copy = reader.copy, None  # it comes back only if nothing interrupts the query
        with self._lock:
            if self._rows.outlines is not self._outlines:
                return AGAIN
            if self._readers.get((model.kind, name)) is not reader:
                return None
            pending, reader.pending = reader.pending, {}
            if copy is None and (rows := self._rows.get(model.kind, name)) is not None:
                rows = rows.copy()
        if copy is None:
            try:
                copy = LiveCopy(model, rows)
            except (VersionError, SnapshotRefused) as error:
                return AGAIN if guard.is_local else results.refusal(VersionError, str(error))
        elif pending:
            copy.follow(pending)
            if not copy.is_valid:
                return None
        ticket = guard.begin(method.deadline_s, method.where)
        result = copy.query(name, method, arguments)
        seconds = guard.end(ticket) - ticket[0]
        self._counters(model, method).add(result, seconds)
        if copy.is_valid:
            reader.copy, reader.is_large = copy, copy.is_large
        return result

    def _names(self, model: Model, arguments: bytes) -> bytes:
        try:
            prefix, after = model.names.arguments(arguments)
        except Exception:
            return results.INVALID_ARGUMENTS
        with self._lock:
            names = [*self._rows.tables.get(model.kind, ())]
        found = (it for it in names if it.startswith(prefix) and (after is None or it > after))
        return model.names.encode_result(heapq.nsmallest(OBJECT_NAMES_MAX, found))
