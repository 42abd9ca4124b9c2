"""The state machine that applies one shard's log to its objects, sessions, claim and checksum.

A shard has one of two modes. Normally its log holds the batches of changes that its leader has made
(`leader.py`), and its objects are `Rows`. Under *replay*, the log holds the calls, and each replica
runs them on instances. A shard replays until feature level 6, and then switches for good with one
log entry, unless the class asks for replay.

Whatever a caller sends, and whatever a method raises, becomes a reply. A replica stops only for
`MemoryError`, and for an entry or a snapshot whose format or version it does not know.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Collection, Generator, Iterator
from typing import TYPE_CHECKING, Any, Final, TypeAlias, TypeVar

from ringleader.errors import (
    ArgumentError,
    FormatError,
    RemoteError,
    SnapshotRefused,
    VersionError,
)
from ringleader.kernels import hashing
from ringleader.limits import (
    OBJECT_COMPARED_BYTES_MAX,
    OBJECT_QUICK_BYTES,
    OBJECT_QUICK_ROWS,
    OBJECT_RESULT_BYTES_MAX,
    OBJECT_RUN_CALLS_MAX,
    OBJECT_SLICE_BYTES,
)
from ringleader.runtime.base.replies import ReplyError
from ringleader.runtime.base.scheduler import finish
from ringleader.runtime.groups.machine import ReplicaMachine
from ringleader.runtime.groups.sessions import SessionId, SessionTable
from ringleader.services.objects import entries, results, snapshots
from ringleader.services.objects.context import CommandContext, current
from ringleader.services.objects.copies import may_be_signal
from ringleader.services.objects.declarations import fingerprint_of
from ringleader.services.objects.entries import (
    AGAIN,
    Args,
    Batch,
    Checkpoint,
    RunCall,
    Switch,
)
from ringleader.services.objects.guard import Guard, MethodCounters
from ringleader.services.objects.models import Binding, Catalog, Model
from ringleader.services.objects.readers import Readers
from ringleader.services.objects.rows import DROPPED, STAGED, Rows, is_class, size_of
from ringleader.services.objects.schema import Method, Schema, Version
from ringleader.services.objects.signatures import Signature
from ringleader.services.objects.values import DECODE_ERRORS, encode

if TYPE_CHECKING:
    from ringleader.consensus.log import Entries
    from ringleader.consensus.ready import SnapshotSource

T = TypeVar("T")
#: Long work that yields between its steps, and returns a T.
_Steps: TypeAlias = Generator[None, None, T]

_CALL: Final = entries.CALL.name
_BATCH: Final = entries.BATCH.name
#: What an object counts for in a step, in addition to its bytes.
_OBJECT_BYTES: Final = 64

_MALFORMED: Final = results.refusal(
    ArgumentError, "the request is malformed: use the same release of ringleader as the members"
)
_SWITCHED: Final = ReplyError("TRYAGAIN the shard has just stopped replaying commands")
#: In place of the result of a routed query: it is linearizable now, and the leader must run it.
READY: Final = object()
_DIVERGENCE: Final = (
    "its objects differ from those of the majority since the checkpoint at log index {index}: "
    'correct the code, and start this member with refetch="a new label". If all replicas differ, '
    "call accept() on the one whose state is right"
)


class ObjectMachine(ReplicaMachine):
    """Holds the objects, client sessions, claim and checksum of one shard.

    One thread applies the log. Any thread may call `query`.

    Args:
        catalog: the classes and their earlier versions.
        may_switch: returns whether the feature level allows entries with changes.
        has_level_7: returns whether the cluster has reached that feature level.
        timer: returns seconds, with which methods are timed. It has no effect on the state.
        sessions: an empty table, if other limits than the defaults are wanted.

    Attributes:
        lock: is held while objects are changed or read.
        rows: the stored objects, or None while the shard replays.
        objects: under replay, the instances that commands have used, by name.
        version: under replay, the active version. The first entry sets it to the leader's newest.
        why_replayed: why the shard has not switched when it was asked to, or "".
        is_admitted: whether this member's classes have fitted the shard while it was current.
        index: the last applied entry that holds a batch.
        upgraded_index: the entry of the last upgrade, or 0.
        converted_index: the last entry that ran conversions here, even if they failed, or 0. A
            snapshot should replace it soon, because the operator may correct or remove that code.
        claim, claim_holder: the generation of the newest claim or 0, and who made it.
        checksum: covers the results of all commands, and the objects at all checkpoints.
        checkpoint: the newest checkpoint, with this replica's checksum.
        diverged: the checkpoint since which this replica differs from the verdicts, or None.
        disputed: the checkpoint at which no checksum had a majority, until a later one has.
        snapshot_problem: why the last snapshot was refused, or None.
        counters: the counters of each method since this machine was made, by name.
        running: the method and the log index, while commands are replayed.
        on_applied: is called after each entry, outside the lock, with the names of the objects on
            which commands ran. It gets None if any query may have another result.
    """

    def __init__(
        self,
        catalog: Catalog,
        *,
        may_switch: Callable[[], bool] = bool,
        has_level_7: Callable[[], bool] = bool,
        timer: Callable[[], float] | None = None,
        sessions: SessionTable[bytes] | None = None,
    ) -> None:
        self.catalog = catalog
        self.rows: Rows | None = None
        self.why_replayed = ""
        self.is_admitted = False
        self._may_switch, self.has_level_7 = may_switch, has_level_7
        self._readers: Readers | None = None
        self._may_retry_switch = False
        self.lock = threading.RLock()
        self.objects: dict[str, Any] = {}
        self.sessions: SessionTable[bytes] = SessionTable() if sessions is None else sessions
        self.version: Version | None = None
        self.index = 0
        self.upgraded_index = self.converted_index = 0
        self.claim = 0
        self.claim_holder = ""
        self.checksum = 0
        self.checkpoint: Checkpoint | None = None
        self.diverged: int | None = None
        self.disputed: int | None = None
        self.snapshot_problem: str | None = None
        self.counters = {name: MethodCounters() for name in catalog.method_names()}
        self.running: tuple[str, int] | None = None
        self.on_applied: Callable[[Collection[str] | None], None] | None = None
        self._timer: Callable[[], float] = timer or float
        self._now_ms = 0
        self._claim_base = 0
        self._is_judged = False
        #: The objects that commands have used since the last checkpoint, in that order.
        self._changed: dict[str, None] = {}
        #: The same for the current entry, and whether it affects all objects.
        self._touched: dict[str, None] = {}
        self._touches_all = False
        self._cuts: list[snapshots.ObjectCut] = []
        self._size = 0
        self._awaits_checkpoint = False
        self._started_s = 0.0

    # --- status --------------------------------------------------------------------------------

    @property
    def count(self) -> int:
        """Return the number of objects."""
        return len(self.objects) if self.rows is None else self.rows.count

    @property
    def schema(self) -> Schema:
        """Return the versions of the class for replay, or raise `VersionError` if it has none."""
        return self.catalog.schema

    @property
    def has_costly_entries(self) -> bool:
        """Return whether an entry may take long however small it is, as it may under replay."""
        return self.rows is None

    @property
    def wants_switch(self) -> bool:
        """Return whether this replica, as the leader, would end replay with its next entry."""
        is_wanted = self.rows is None and not (self.catalog.wants_replay or self.why_replayed)
        return is_wanted and self._may_switch()

    @property
    def can_begin(self) -> bool:
        """Return False while the class allows no replay, and the feature level nothing else."""
        return self.catalog.can_replay or self._may_switch()

    def counters_of(self, model: Model, method: Signature) -> MethodCounters:
        """Return the counters of a method of any class."""
        return self.counters[f"{model.kind}.{method.name}" if model.kind else method.name]

    @property
    def size(self) -> int:
        """Return the bytes of the rows, or of the last snapshot that was written or restored."""
        return self._size if self.rows is None else self.rows.size

    @property
    def now(self) -> int:
        """Return the latest time of any applied entry, in ms since 1970."""
        return self._now_ms

    @property
    def next_due_ms(self) -> int | None:
        """Ask for an empty entry until one has recorded the version, or has ended replay.

        Otherwise an unused shard would adopt a new class as soon as its leader has it.
        """
        if self.rows is not None:
            return None
        is_new = self.version is None and self.catalog.can_replay
        return 0 if is_new or self.wants_switch else None

    @property
    def needs_checkpoint(self) -> bool:
        """Return whether any object was used or converted since the last checkpoint."""
        return bool(self._changed)

    @property
    def report(self) -> Checkpoint | None:
        """Return the checksum on which this replica votes, or None if no vote is open to it."""
        checkpoint = self.checkpoint
        if checkpoint is None or self._is_judged or self.diverged is not None:
            return None
        return None if self.disputed == checkpoint.index else checkpoint

    @property
    def takes_snapshots(self) -> bool:
        """Return False while the replica differs, and from a refused snapshot to a checkpoint."""
        return self.diverged is None and not self._awaits_checkpoint

    # --- queries -------------------------------------------------------------------------------

    @property
    def readers(self) -> Readers:
        """Return what answers the queries. The shard must have switched."""
        if (readers := self._readers) is not None:
            return readers
        with self.lock:
            if self._readers is None:
                assert self.rows is not None
                binding = self.catalog.bind(
                    self.rows.outlines,
                    may_lag=self.is_admitted,
                    has_level_7=self.has_level_7(),
                    dropped=self.rows.tables.get(DROPPED, ()),
                )
                self._readers = Readers(self.rows, self.lock, binding, self.counters_of)
            return self._readers

    @property
    def binding(self) -> Binding:
        """Return this member's models for the stored rows. The shard must have switched."""
        return self.readers.binding

    def admit(self) -> Binding:
        """Return `binding` for a replica that is current, and note if the classes fit."""
        binding = self.binding
        self.is_admitted |= not binding.problem
        return binding

    def is_quick(self, fingerprint: int, name: str, arguments: bytes) -> bool:
        """Return whether a call certainly ends at once. Only the applying thread may ask."""
        model, _ = self.binding.forms.get(fingerprint, (None, None))
        if model is None or self.rows is None or fingerprint not in model.bounded:
            return False
        stored = self.rows.get(model.kind, name) or {}
        if not stored and not model.has_constant_defaults:
            return False
        size = len(arguments) + model.default_bytes
        return len(stored) <= OBJECT_QUICK_ROWS and size + size_of(stored) <= OBJECT_QUICK_BYTES

    def query(
        self, fingerprint: int, name: str, arguments: bytes, guard: Guard | None = None
    ) -> bytes:
        """Run a query on this replica and this thread, and return its result.

        The result is `AGAIN` if the replica has diverged, or has not applied any entry yet.
        """
        if self.rows is None:
            with self.lock:
                if (version := self.version) is not None:
                    return self._query(version, fingerprint, name, arguments)
        if self.rows is None or self.diverged is not None:
            return AGAIN
        return self.readers.query(
            fingerprint, name, arguments, guard or Guard(self._timer, is_local=True)
        )

    def read(self, args: Args, *, hide_due_ms: int | None = None) -> Any:
        """Return `READY`, or under replay the result of a routed query, which may be `AGAIN`."""
        fields = entries.parse(args)
        if fields is None or args[0] != entries.QUERY.name:
            return _MALFORMED
        if self.rows is not None:
            return READY
        if self.version is None and (self.wants_switch or not self.catalog.can_replay):
            return AGAIN
        with self.lock:
            return self._query(self.version or self.schema.newest, *fields)

    def _query(self, version: Version, fingerprint: int, name: str, arguments: bytes) -> bytes:
        if self.diverged is not None:
            return AGAIN
        method = version.queries.get(fingerprint)
        if method is None:
            return results.NO_METHOD
        counters = self.counters[method.name]
        counters.calls += 1
        started_s = self._timer()
        result, kind = self._invoke(version, method, name, arguments)
        counters.seconds += self._timer() - started_s
        if kind:
            counters.errors += 1
        return result

    def _invoke(
        self, version: Version, method: Method, name: str, arguments: bytes
    ) -> tuple[bytes, str]:
        """Run a method. Return its result, and the name of its exception's type or else ""."""
        try:
            args = method.arguments(arguments)
        except MemoryError:
            raise
        except Exception:  # decoding may run the user's code, such as a default factory
            return results.INVALID_ARGUMENTS, "ArgumentError"
        try:
            instance = self.objects.get(name)
            if instance is None:
                instance = version.new()
                if method.is_command:
                    self.objects[name] = instance
            current.name = name
            value = method.invoke(instance, *args)
        except BaseException as error:
            if isinstance(error, MemoryError) and method.is_command:
                raise
            if not method.is_command and may_be_signal(error):
                raise
            return results.failure(error, method.exceptions), type(error).__name__
        finally:
            current.name = None
        try:
            result = method.encode_result(value)
        except MemoryError:
            raise
        except Exception as error:
            problem = f"cannot be encoded ({results.message_of(error)}): return the annotated type"
        else:
            if len(result) <= OBJECT_RESULT_BYTES_MAX:
                return result, ""
            problem = f"has {len(result)} bytes: return at most {OBJECT_RESULT_BYTES_MAX}"
        message = f"{version.name}.{method.name} ran, but its result {problem}"
        return results.refusal(RemoteError, message), "RemoteError"

    # --- the log -------------------------------------------------------------------------------

    def encode(self, time_ms: int, commands: list[Args], /) -> bytes:
        """Return the log entry for a batch, with the description of a version that it activates."""
        if self.rows is not None:
            return entries.encode_entry(time_ms, None, commands)
        if self.wants_switch:
            outlines = {kind: models[-1].stored for kind, models in self.catalog.versions.items()}
            return entries.encode_entry(
                time_ms, Switch(outlines, self.catalog.choice is False), commands
            )
        if self.version is None:
            description = self.schema.newest.description if self.catalog.can_replay else ""
            return entries.encode_entry(time_ms, description, commands)
        for args in commands:
            if args and args[0] == entries.UPGRADE.name and (fields := entries.parse(args)):
                old, new = map(self.schema.find, fields)
                if old is not None and new is not None and self.schema.upgrades(old, new):
                    return entries.encode_entry(time_ms, new.description, commands)
        return entries.encode_entry(time_ms, "", commands)

    def apply(self, entries: Entries) -> list[list[Any]]:
        """Apply committed entries, and return for each the replies of its commands."""
        return [finish(self.applying(index, payload)) for index, payload in entries]

    def applying(self, index: int, payload: bytes) -> _Steps[list[Any]]:
        """Apply one entry in short steps, and return the replies of its commands.

        Raises:
            VersionError: the entry activates a version that the schema lacks.
            FormatError: the bytes are not an entry.
        """
        payload = bytes(payload)
        time_ms, header, commands = entries.decode_entry(payload)
        context = CommandContext(max(self._now_ms, time_ms), index, payload)
        steps = self._apply_entry(context, header, commands)
        while True:
            with self.lock:
                current.context = context
                try:
                    next(steps)
                except StopIteration as stop:
                    replies: list[Any] = stop.value
                    break
                finally:
                    current.context = None
            yield
        touched, self._touched = self._touched, {}
        touches_all, self._touches_all = self._touches_all, False
        if self.on_applied is not None:
            self.on_applied(None if touches_all else touched)
        return replies

    def _apply_entry(
        self, context: CommandContext, header: str | Switch | None, commands: list[Args]
    ) -> _Steps[list[Any]]:
        description = header if isinstance(header, str) else ""
        if commands == entries.RESUME:  # lost entries may have made claims, as before a restore
            self._claim_base, commands = max(self._claim_base, context.now_ms * 1000), []
        if self.rows is None and isinstance(header, Switch):
            yield from self._switch(context.index, header)
        elif self.rows is None and header is None:
            raise FormatError(
                f"the log entry {context.index} has changes, but this replica could not convert "
                f"its objects ({self.why_replayed}): start this member with refetch="
            )
        elif self.rows is None and self.version is None and (description or commands):
            if not description:
                raise FormatError(f"the log entry {context.index} comes before any version")
            self.version = self.schema.require(description)
            self._touches_all = True
        if self._claim_base and not self.index:
            # This is the first entry after a restore. No log grows by an entry per microsecond, so
            # claims go on above those of the old cluster, and of any earlier restore of that file.
            self._claim_base = max(self._claim_base, context.now_ms * 1000)
        self._now_ms = context.now_ms
        self.sessions.expire(context.now_ms)
        replies: list[Any] = []
        calls = 0
        for args in commands:
            if calls >= OBJECT_RUN_CALLS_MAX:
                calls = 0
                yield
            if header is None and len(args) == 2 and args[0] == _BATCH:
                replies.append(self._apply_batch(context.index, args[1]))
            elif (fields := entries.parse(args)) is None:
                replies.append(_MALFORMED)
            elif args[0] == _CALL and self.rows is not None:  # it was queued before the switch
                replies.append(entries.run_reply(context.index, [AGAIN] * len(fields[2])))
            elif args[0] == _CALL:
                replies.append(self._apply_run(context, *fields))
                calls += len(fields[2])
            else:
                replies.append((yield from self._apply_other(context, description, args, fields)))
                calls += 1
        self.index = context.index
        return replies

    def _apply_other(
        self, context: CommandContext, description: str, args: Args, fields: Any
    ) -> _Steps[Any]:
        """Apply a command other than CALL, and return its reply."""
        verb, index = entries.find(args[0]), context.index
        if verb is entries.QUERY:
            # Only one replica runs it, so it must not draw from a command's random generator.
            current.context = None
            reply = self.read(args) if self.answering else AGAIN
            current.context = context
            return reply
        if verb is entries.OPEN:
            return encode(self.sessions.open(index, fields[0], context.now_ms))
        if verb is entries.CLOSE:
            self.sessions.close(fields[0])
            return encode(None)
        if verb is entries.CLAIM:
            self.claim = max(self.claim + 1, self._claim_base + index)
            self.claim_holder = fields[0]
            return encode(self.claim)
        if verb is entries.CHECKPOINT:
            yield from self._take_checkpoint(index)
            return encode(index)
        if verb is entries.UPGRADE:
            if self.rows is not None:
                return _SWITCHED
            return (yield from self._upgrade(context, description, *fields))
        return encode(self._judge(*fields, overrules=verb is entries.ACCEPT))

    def _apply_batch(self, index: int, body: bytes) -> int | None:
        """Apply the changes that a leader has made. Return the index, or None if they are void."""
        try:
            batch: Batch = entries.decode_batch(body)
        except DECODE_ERRORS as error:
            raise FormatError(f"the log entry {index} has an invalid batch: {error}") from None
        rows, sessions = self.rows, self.sessions
        assert rows is not None
        if batch.previous != rows.last or batch.claim not in (None, self.claim):
            return None
        for id, _, _ in batch.sessions:
            if sessions.peek(id) is None:
                return None
        rows.last, self._now_ms = batch.id, max(self._now_ms, batch.now_ms)
        for id, watermark, new in batch.sessions:
            session = sessions.find(id, self._now_ms)
            assert session is not None
            session.advance(watermark)
            session.results.update(new)
        if batch.stage <= 1 and STAGED in rows.tables:
            rows.drop(STAGED)
        rows.expire_keys(self._now_ms, len(batch.changes) + OBJECT_RUN_CALLS_MAX)
        rows.apply(batch.changes)
        for kind, name, _, _ in batch.changes:
            if is_class(kind):
                self._touched[name] = None
        if batch.promoted is not None:
            rows.promote(batch.promoted)
            self.upgraded_index = index
        if batch.outlines:
            rows.outlines, self._readers = rows.outlines | batch.outlines, None
            self._touches_all = True
        return index

    def _apply_run(
        self, context: CommandContext, id: SessionId, watermark: int, calls: list[RunCall]
    ) -> bytes:
        """Apply a run of one session's calls, and return the reply with their results."""
        session = self.sessions.find(id, context.now_ms)
        if session is None:
            return encode((context.index, None))
        session.advance(watermark)
        version = self.version
        assert version is not None
        stored, may_apply, invoke = session.results, session.may_apply, self._invoke
        replies, summed = [], []
        timed: Method | None = None
        used: str | None = None
        for number, name, fingerprint, claim, arguments in calls:
            result = stored.get(number)
            if result is None:
                if not may_apply(number):
                    replies.append(AGAIN)
                    continue
                method = version.commands.get(fingerprint)
                if method is None:
                    result, kind = results.NO_METHOD, "VersionError"
                elif claim and claim != self.claim:
                    result, kind = results.SUPERSEDED, "LeadershipLost"
                else:
                    if method is not timed:
                        counters = self._time(timed, method, context.index)
                        timed = method
                    if name != used:
                        self._prepare(name)
                        used = name
                    context.position += 1
                    result, kind = invoke(version, method, name, arguments)
                    counters.calls += 1
                    if kind:
                        counters.errors += 1
                stored[number] = result
                # Of an exception only the type counts, because messages may contain addresses.
                summed.append(results.FAILED + encode(kind) if kind else result)
            replies.append(result)
        if timed is not None:
            self._time(timed, None, 0)
        if summed:
            self.checksum = hashing.xxh3_64(b"".join(summed), self.checksum)
        return entries.run_reply(context.index, replies)

    def _time(self, ended: Method | None, begun: Method | None, index: int) -> Any:
        """Note that the calls of one method end and those of another begin. Return its counters."""
        now_s = self._timer()
        if ended is not None:
            self.counters[ended.name].seconds += now_s - self._started_s
        self._started_s = now_s
        self.running = None if begun is None else (begun.name, index)
        return None if begun is None else self.counters[begun.name]

    def _prepare(self, name: str) -> None:
        """Prepare for a command that may change the object `name`."""
        self._changed[name] = self._touched[name] = None
        if self._cuts:
            self._cuts = [cut for cut in self._cuts if not cut.is_closed]
            for cut in self._cuts:
                cut.preserve(name)

    # --- divergence ----------------------------------------------------------------------------

    def _take_checkpoint(self, index: int) -> _Steps[None]:
        """Add the changed objects to the checksum, and drop those that encode like a new one."""
        if self.checkpoint is not None and self.checkpoint.index == index:
            return
        version = self.version
        checksum, work = self.checksum, 0
        if self._may_retry_switch:
            self.why_replayed = ""
        for name in self._changed:
            if version is None or name not in self.objects:
                continue
            before = checksum
            checksum = hashing.xxh3_64(name.encode(), checksum)
            initial = iter(version.initial)
            is_initial = True
            try:
                for piece in map(version.as_restored, version.pieces(self.objects[name])):
                    checksum = hashing.xxh3_64(piece.data, checksum)
                    is_initial = is_initial and piece == next(initial, None)
                    work += len(piece.data) + _OBJECT_BYTES
                    if work >= OBJECT_SLICE_BYTES:
                        work = 0
                        yield
            except SnapshotRefused:
                checksum, is_initial = hashing.xxh3_64(results.FAILED, before), False
            if is_initial and next(initial, None) is None:
                del self.objects[name]
        self._changed = {}
        self.checksum = checksum
        self.checkpoint = Checkpoint(index, checksum)
        self._is_judged = self._awaits_checkpoint = False

    def _judge(self, index: int, checksum: int | None, *, overrules: bool) -> bool:
        """Compare with a verdict, and return whether it is valid for the newest checkpoint."""
        own = self.checkpoint
        if own is None or own.index != index or (self._is_judged and not overrules):
            return False
        if checksum is None:
            self.disputed = index
            return True
        self._is_judged, self.disputed = True, None
        diverged = None if checksum == own.checksum else self.diverged or index
        self._touches_all |= diverged != self.diverged
        self.diverged = diverged
        self.divergence = None if diverged is None else _DIVERGENCE.format(index=diverged)
        return True

    # --- versions ------------------------------------------------------------------------------

    def _upgrade(
        self, context: CommandContext, description: str, old: int, new: int
    ) -> _Steps[bytes]:
        """Convert copies of all objects, and activate the new version unless a conversion fails."""
        active = self.version
        assert active is not None
        if active.fingerprint == new:
            return encode(self.upgraded_index)
        if active.fingerprint != old or not description or fingerprint_of(description) != new:
            return results.refusal(VersionError, entries.NOT_UPGRADED)
        target = self.schema.require(description)
        path = self.schema.upgrades(active, target)
        if not path:
            raise VersionError(
                f"the log upgrades {active.name} to {target.name}, but this member has them in the "
                "opposite order: run the same classes as the other members"
            )
        converted = {}
        self.converted_index = context.index
        for name in sorted(self.objects):
            context.position += 1
            self.running = "upgrade", context.index
            try:
                instance = yield from self._copy(active, self.objects[name])
                for version in path:
                    instance = version.cls.upgrade(instance)
                    if type(instance) is not version.cls:
                        raise TypeError(f"{version.name}.upgrade must return a {version.name}")
                    instance = yield from self._copy(version, instance)
            except (MemoryError, GeneratorExit):
                raise
            except BaseException as error:
                kind = type(error).__name__
                self.checksum = hashing.xxh3_64(results.FAILED + encode(kind), self.checksum)
                return results.refusal(
                    RemoteError,
                    f"the shard was not upgraded, because converting the object {name!r} raised "
                    f"{kind}: {results.message_of(error)}. Change that object with a command, or "
                    "add a version that converts it",
                )
            finally:
                self.running = None
            converted[name] = instance
        self.objects, self.version, self.upgraded_index = converted, target, context.index
        self._changed = dict.fromkeys(converted)
        self._touches_all = True
        return encode(context.index)

    def _copy(self, version: Version, instance: Any) -> _Steps[Any]:
        """Copy an instance through its encoding, with a step for each piece."""
        state: list[Any] = []
        for piece in version.pieces(instance):
            version.load(state, piece)
            yield
        return version.build(state)

    # --- the end of replay ---------------------------------------------------------------------

    def _switch(self, index: int, switch: Switch) -> _Steps[None]:
        """Turn the instances into rows, unless one cannot be saved or would become slow.

        Each instance is first copied as a restore would, so all replicas come to the same decision.
        """
        version, rows, checksum = self.version, Rows(switch.outlines), self.checksum
        if version is not None:
            if not self.catalog.versions:
                raise VersionError(f"the shard stops replaying, but {self.catalog.why_replayed}")
            model = self.catalog.versions[""][self.schema.versions.index(version)]
            rows.outlines = {"": model.stored}
            self.converted_index = index
            for name in sorted(self.objects):
                stored: dict[tuple[str, int], Any] = {}
                try:
                    instance = yield from self._copy(version, self.objects[name])
                    for part in model.rows_of(instance, {}):
                        stored.update(part)
                        checksum = hashing.xxh3_64(encode((name, [*part.values()])), checksum)
                        yield
                except MemoryError:
                    raise
                except Exception as error:
                    self.why_replayed = f"in the object {name!r}, {results.message_of(error)}"
                    self._may_retry_switch = True
                    return
                if (
                    not switch.is_forced
                    and model.compared_bytes(stored) > OBJECT_COMPARED_BYTES_MAX
                ):
                    self.why_replayed = (
                        f"the object {name!r} has large fields, which even a cheap call "
                        "may have to encode. Choose with `__replay__ = True` or `False`"
                    )
                    self._may_retry_switch = False
                    return
                rows.apply([("", name, True, stored)])
        self._changed = dict.fromkeys(
            [""] if self.objects else []
        )  # a checkpoint compares the rows
        self.rows, self.version, self.objects, self.checksum = rows, None, {}, checksum
        self.why_replayed, self.snapshot_problem, self._awaits_checkpoint = "", None, False
        self._touches_all = True

    # --- snapshots -----------------------------------------------------------------------------

    def cut(self) -> snapshots.ObjectCut | snapshots.RowsCut:
        """Return the state as of now, which later entries do not change."""
        with self.lock:
            header = snapshots.Header(
                "" if self.version is None else self.version.description,
                self.index,
                self._now_ms,
                self.upgraded_index,
                self._claim_base,
                self.claim,
                self.claim_holder,
                self.checksum,
                self.checkpoint,
                self._is_judged,
                self.disputed,
                self.count,
            )
            contents = snapshots.Contents(
                header, self.version, self.sessions.rows(), [*self._changed], self.objects.copy()
            )
            if self.rows is not None:
                return snapshots.RowsCut(contents, self.rows, self.lock, self.has_level_7())
            cut = snapshots.ObjectCut(contents, self.lock, self._on_cut_end)
            self._cuts = [*(other for other in self._cuts if not other.is_closed), cut]
            return cut

    def _on_cut_end(self, outcome: int | SnapshotRefused) -> None:
        with self.lock:
            if isinstance(outcome, int):
                self._size, self.snapshot_problem = outcome, None
            else:
                self._awaits_checkpoint, self.snapshot_problem = True, str(outcome)

    def snapshot(self) -> bytes:
        """Serialize the whole state.

        Raises:
            SnapshotRefused: an object cannot be encoded, or could not be restored.
        """
        cut = self.cut()
        try:
            return b"".join(iter(cut.read, b""))
        finally:
            cut.close()

    def restore(self, source: SnapshotSource) -> None:
        """Replace the state with a snapshot."""
        for _ in self.restoring(source):
            pass

    def restoring(self, source: SnapshotSource) -> Iterator[None]:
        """Decode a snapshot in short steps, and replace the state in the last one.

        Raises:
            VersionError: the schema lacks the snapshot's version. Nothing is changed.
            FormatError: the snapshot is damaged. Nothing is changed.
        """
        contents = yield from snapshots.load(self.catalog, source)
        header, version, sessions, changed, objects, rows = contents
        with self.lock:
            self.rows, self._readers = rows, None
            self.version, self.objects, self._changed = version, objects, dict.fromkeys(changed)
            self.sessions.restore(sessions)
            self.index, self._now_ms = header.index, header.now_ms
            self.upgraded_index = header.upgraded_index
            self._claim_base = header.claim_base
            self.claim, self.claim_holder = header.claim, header.claim_holder
            self.checksum = header.checksum
            self.checkpoint = None if header.checkpoint is None else Checkpoint(*header.checkpoint)
            self._is_judged, self.disputed = header.is_judged, header.disputed
            self.diverged = self.divergence = self.snapshot_problem = self.running = None
            self._awaits_checkpoint = False
            self._size = source.total_bytes
        if self.on_applied is not None:
            self.on_applied(None)
