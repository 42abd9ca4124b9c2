# cython: auto_pickle=False
"""The leader's work with a user's code: a batch of commands, a query, and an upgrade.

A job runs on another thread than consensus, and changes no replicated state. Commands run on a
`Draft`, which is the state that the log will have once the batches in flight are committed.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from ringleader.errors import ArgumentError, RemoteError, SnapshotRefused, VersionError
from ringleader.kernels import hashing
from ringleader.limits import (
    OBJECT_BATCH_BYTES,
    OBJECT_BATCH_S,
    OBJECT_CONVERSION_S,
    OBJECT_DEFAULTS_KEPT,
    OBJECT_QUICK_CALLS,
    SESSION_RESULTS_MAX,
)
from ringleader.runtime.groups.sessions import Session, SessionId
from ringleader.services.objects import entries, results, rows
from ringleader.services.objects.context import CommandContext, current
from ringleader.services.objects.copies import Abandoned, LiveCopy, RowEdits, evict
from ringleader.services.objects.entries import AGAIN, BatchId, Change, RunCall
from ringleader.services.objects.guard import Guard, MethodCounters, Ticket, overdue
from ringleader.services.objects.machine import ObjectMachine
from ringleader.services.objects.methods import KEYED, decode_keyed
from ringleader.services.objects.models import Binding, Model
from ringleader.services.objects.rows import DROPPED, KEY_ROW, KEYS, STAGED, ObjectRows, Rows
from ringleader.services.objects.signatures import Signature
from ringleader.services.objects.values import DECODE_ERRORS, encode


@dataclass(slots=True)
class Draft:
    """What a leader expects the state to be after the batches that it has proposed.

    It holds only while each of those batches takes effect, and no other one does.

    Attributes:
        term, rows: the leader's term, and the committed rows on which the draft builds.
        last, now_ms: the id and the time of the last batch.
        news: the outlines that the next batch must store.
        ahead: the changes of each batch in flight by kind and name, the oldest batch first.
        sessions: copies of the sessions that batches in flight have used.
        copies: the live copies, the least recently used one first.
    """

    term: int
    rows: Rows
    binding: Binding
    last: BatchId
    news: dict[str, bytes]
    now_ms: int = 0
    ahead: dict[BatchId, dict[tuple[str, str], Change]] = field(default_factory=dict)
    sessions: dict[SessionId, Session[bytes]] = field(default_factory=dict)
    copies: dict[tuple[str, str], LiveCopy] = field(default_factory=dict)


@dataclass(slots=True)
class Run:
    """A request with calls of one session, which is None if the shard does not know it.

    Attributes:
        replies: the result of each call so far, or `AGAIN`.
        new: the results of the calls that this batch has executed, by number.
    """

    id: SessionId
    watermark: int
    calls: list[RunCall]
    session: Session[bytes] | None
    replies: list[bytes] = field(default_factory=list)
    new: dict[int, bytes] = field(default_factory=dict)


class CommandJob:
    """Runs the commands of some requests in order, until the batch is full.

    Attributes:
        done: the number of requests that are part of the batch. The others are untouched.
        changes: what the commands have changed, by kind and name.
        claim: the newest generation if a command depends on it, or else None.
    """

    is_query = False

    def __init__(self, machine: ObjectMachine, draft: Draft, id: BatchId, runs: list[Run]) -> None:
        self.id, self.runs, self.done = id, runs, 0
        self.changes: dict[tuple[str, str], Change] = {}
        self.claim: int | None = None
        self._machine, self._draft = machine, draft
        self._copies, self._forms = draft.copies, draft.binding.forms
        #: The method of the last command, and its counters.
        self._counted: Signature | None = None
        self._counters = MethodCounters()
        self._newest_claim = machine.claim
        self._ahead = [*draft.ahead.values(), self.changes]
        #: Released programs free an object by resetting it, so there must be a limit to those.
        self._drops = machine.catalog.drops_defaults and draft.rows.count >= OBJECT_DEFAULTS_KEPT
        self._position = self._size = 0
        self._seconds = 0.0
        #: The result of the next call, after that was stopped.
        self._stopped: bytes | None = None

    @property
    def is_quick(self) -> bool:
        """Whether there are few calls, which all end at once on the committed state."""
        if self._draft.ahead or len(self.runs) > OBJECT_QUICK_CALLS:
            return False
        left, is_quick = OBJECT_QUICK_CALLS, self._machine.is_quick
        for run in self.runs:
            for _, name, fingerprint, _, arguments in run.calls:
                if (left := left - 1) < 0 or not is_quick(fingerprint, name, arguments):
                    return False
        return True

    def run(self, guard: Guard) -> None:
        """Run the commands that are left."""
        context = CommandContext(
            self._draft.now_ms, self.id[1], encode((self.id, self._draft.now_ms))
        )
        current.context = context
        try:
            while self.done < len(self.runs):
                run = self.runs[self.done]
                if self._is_full() and not run.replies and self._stopped is None:
                    break
                if run.session is not None:
                    self._run_calls(run, run.session, guard, context)
                self.done += 1
        finally:
            current.context = None

    def _is_full(self) -> bool:
        return self._size >= OBJECT_BATCH_BYTES or self._seconds >= OBJECT_BATCH_S

    def give_up(self, ticket: Ticket) -> None:
        """Let the running command fail. Its copy is lost, and is loaded again when needed."""
        self._stopped = overdue(ticket)
        self._seconds += ticket[1]

    def _run_calls(
        self, run: Run, session: Session[bytes], guard: Guard, context: CommandContext
    ) -> None:
        session.advance(run.watermark)
        stored, new, replies = session.results, run.new, run.replies
        # The successor of a command that has just run may apply, if it is within the window.
        successor, end = None, session.watermark + SESSION_RESULTS_MAX
        for number, name, fingerprint, claim, arguments in run.calls[len(replies) :]:
            result = stored.get(number)
            if result is None:
                if self._stopped is not None:
                    result, self._stopped = self._stopped, None
                elif self._is_full() or not (
                    successor == number < end or session.may_apply(number)
                ):
                    replies.append(AGAIN)
                    continue
                else:
                    if claim:
                        self.claim = self._newest_claim
                    context.position = self._position = self._position + 1
                    if claim and claim != self._newest_claim:
                        result = results.SUPERSEDED
                    elif fingerprint == KEYED:
                        result = self._run_keyed(name, arguments, guard)
                    else:
                        result, _ = self._run_command(name, fingerprint, arguments, guard)
                stored[number] = new[number] = result
                self._size += len(result)
                successor = number + 1
            replies.append(result)

    def _run_keyed(self, name: str, wrapped: bytes, guard: Guard) -> bytes:
        """Run a command unless its idempotency key has a result, and store that under the key."""
        try:
            key, fingerprint, arguments = decode_keyed(wrapped)
        except DECODE_ERRORS:
            return results.INVALID_ARGUMENTS
        if (found := self._forms.get(fingerprint)) is None:
            return results.NO_METHOD
        id = KEYS, f"{found[0].kind}:{len(name)}:{name}{key}"
        call = hashing.xxh3_64(arguments, fingerprint)
        if (kept := self._rows(id)) is not None:
            _, first_call, first_result = rows.decode_key_row(kept[KEY_ROW])
            why = f"the idempotency key {key!r} was used for another call: give each its own key"
            return (
                bytes(first_result) if first_call == call else results.refusal(ArgumentError, why)
            )
        result, has_effect = self._run_command(name, fingerprint, arguments, guard)
        if has_effect:
            self._record(id, True, {KEY_ROW: encode((self._draft.now_ms, call, result))})
        return result

    def _run_command(
        self, name: str, fingerprint: int, arguments: bytes, guard: Guard
    ) -> tuple[bytes, bool]:
        """Run a command. Return its result, and False if it was refused or undone."""
        found, copies = self._forms.get(fingerprint), self._copies
        if found is None:
            return results.NO_METHOD, False
        model, method = found
        if not method.is_command:
            return results.NO_METHOD, False
        key = model.kind, name
        copy = copies.pop(key, None)  # it comes back only if the method ends in time
        if method is model.delete:
            if exists := self._rows(key) is not None:
                self._record(key, True, None)
            return method.encode_result(exists), True
        if copy is None:
            evict(copies)
            try:
                copy = LiveCopy(model, self._rows(key))
            except (VersionError, SnapshotRefused) as error:
                return results.refusal(VersionError, str(error)), False
        is_new = not copy.exists
        ticket = guard.begin(method.deadline_s, method.where)
        result, edits = copy.command(name, method, arguments)
        is_dropped = (
            self._drops
            and edits is not None
            and copy.is_complete
            and model.has_defaults(copy.instance)
        )
        seconds = guard.end(ticket) - ticket[0]
        self._seconds += seconds
        if method is not self._counted:
            self._counted, self._counters = method, self._machine.counters_of(model, method)
        self._counters.add(result, seconds)
        if is_dropped:
            self._record(key, True, None)
            self._record((DROPPED, model.kind), True, {})
            return result, True
        if copy.is_valid:
            copies[key] = copy
        if edits or (is_new and copy.exists):
            self._record(key, is_new, edits)
        return result, edits is not None

    def _record(self, key: tuple[str, str], is_new: bool, edits: RowEdits | None) -> None:
        earlier = self.changes.get(key)
        if earlier is None or earlier[3] is None or is_new or edits is None:
            self.changes[key] = key[0], key[1], is_new, edits
            self._size += rows.size_of(edits or {})
            return
        merged = earlier[3]
        for row, data in edits.items():
            old = merged.get(row)
            self._size += (0 if data is None else len(data)) - (0 if old is None else len(old))
            merged[row] = data

    def _rows(self, key: tuple[str, str]) -> ObjectRows | None:
        """Return a copy of an object's rows in the draft, or None if it does not exist there.

        Some of the batches may be committed by now. Applying their changes twice does no harm.
        """
        with self._machine.lock:
            found = self._draft.rows.get(*key)
            found = None if found is None else found.copy()
        for changes in self._ahead:
            if (change := changes.get(key)) is not None:
                found = rows.changed(found, change)
        return found


class QueryJob:
    """Runs one query on the committed state.

    Attributes:
        result: the query's result, once it has run.
    """

    is_query = True

    def __init__(self, machine: ObjectMachine, fields: tuple[int, str, bytes]) -> None:
        self.result: bytes | None = None
        self._machine, self._fields = machine, fields

    @property
    def is_quick(self) -> bool:
        """Whether the query ends at once, and its object's copy is at hand."""
        return self._machine.is_quick(*self._fields) and self._machine.readers.is_idle(
            self._fields[0], self._fields[1]
        )

    def run(self, guard: Guard) -> None:
        """Run the query, unless it was stopped."""
        if self.result is None:
            self.result = self._machine.query(*self._fields, guard)

    def give_up(self, ticket: Ticket) -> None:
        """Let the query fail."""
        self.result = overdue(ticket)


class UpgradeJob:
    """Converts all objects of a class to its next version. No batch may be in flight.

    Attributes:
        failure: the reply if a conversion has failed, or None.
    """

    is_query = is_quick = False

    def __init__(self, machine: ObjectMachine, draft: Draft, old: Model, new: Model) -> None:
        self.old, self.new = old, new
        self.failure: bytes | None = None
        self._machine, self._draft = machine, draft
        self._converted: dict[str, ObjectRows] = {}
        self._name = ""

    def run(self, guard: Guard) -> None:
        """Convert the objects, unless a conversion was stopped."""
        lock, committed, now_ms = self._machine.lock, self._draft.rows, self._draft.now_ms
        with lock:
            names = sorted(committed.tables.get(self.old.kind, ()))
            has_dropped = committed.get(DROPPED, self.old.kind) is not None
        if has_dropped and self.failure is None and self._machine.catalog.choice is not False:
            self._check_defaults(guard)
        for position, name in enumerate(names):
            if self.failure is not None:
                return
            with lock:
                stored = dict(committed.get(self.old.kind, name) or {})
            self._name = name
            context = CommandContext(now_ms, position, encode(now_ms))
            ticket = guard.begin(OBJECT_CONVERSION_S, f"{self.new.name}.upgrade")
            outcome = self._convert(name, stored, context)
            guard.end(ticket)
            if isinstance(outcome, str):
                self._fail(f"raised {outcome}")
            else:
                self._converted[name] = outcome

    def _check_defaults(self, guard: Guard) -> None:
        """Fail if the objects that were dropped would not have become new ones."""
        ticket = guard.begin(OBJECT_CONVERSION_S, f"{self.new.name}.upgrade")
        outcome = self._convert("", {}, CommandContext(self._draft.now_ms, 0, b""))
        differs = not isinstance(outcome, str) and not self.new.has_defaults(
            LiveCopy(self.new, outcome).instance
        )
        guard.end(ticket)
        if differs:
            self.failure = results.refusal(
                RemoteError,
                "the shard was not upgraded, because it has dropped objects that equalled their "
                f"defaults, and `upgrade` does not turn those into a new {self.new.name}. Make it "
                "do so, or give that class `__replay__ = False` to let them have its defaults",
            )

    def _convert(self, name: str, stored: ObjectRows, context: CommandContext) -> ObjectRows | str:
        """Return the rows of the converted object, or else the exception as text."""
        current.context, current.name = context, name
        try:
            instance = self.new.cls.upgrade(LiveCopy(self.old, stored).instance)
            if type(instance) is not self.new.cls:
                raise TypeError(f"{self.new.name}.upgrade must return a {self.new.name}")
            parts = self.new.rows_of(instance, {})
            converted = {key: data for part in parts for key, data in part.items()}
            LiveCopy(self.new, converted)  # no object may be stored that cannot be loaded
        except Abandoned:
            raise
        except BaseException as error:
            return f"{type(error).__name__}: {results.message_of(error)}"
        finally:
            current.context = current.name = None
        return converted

    def give_up(self, ticket: Ticket) -> None:
        """Let the upgrade fail."""
        self._fail(f"took more than {ticket[1]:g} s")

    def _fail(self, what: str) -> None:
        self.failure = results.refusal(
            RemoteError,
            f"the shard was not upgraded, because converting the object {self._name!r} {what}. "
            "Change that object with a command, or correct the conversion",
        )

    def batches(self) -> Iterator[dict[str, Any]]:
        """Yield the fields of the batches that stage the new objects, and then activate them."""
        stage = 0
        for stage, changes in enumerate(
            rows.pieces({STAGED: self._converted}, OBJECT_BATCH_BYTES), 1
        ):
            yield {"changes": changes, "stage": stage}
        kind = self.new.kind
        yield {"stage": stage + 1, "promoted": kind, "outlines": {kind: self.new.stored}}


def reply_to(run: Run, index: int) -> bytes:
    """Return the reply to a request whose batch took effect at this log index."""
    return entries.run_reply(index, None if run.session is None else run.replies)
