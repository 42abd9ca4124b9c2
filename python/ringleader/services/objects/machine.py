"""The state machine that applies one shard's log to the instances of a user's class.

Whatever a caller sends, and whatever a method raises, becomes a reply. A replica stops only for
`MemoryError`, and for an entry or a snapshot whose format or version it does not know.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Collection, Generator, Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, TypeAlias, TypeVar

from ringleader.errors import (
    ArgumentError,
    FormatError,
    LeadershipLost,
    RemoteError,
    SnapshotRefused,
    VersionError,
)
from ringleader.kernels import hashing
from ringleader.limits import (
    OBJECT_REPLY_BYTES_MAX,
    OBJECT_RESULT_BYTES_MAX,
    OBJECT_RUN_CALLS_MAX,
    OBJECT_SLICE_BYTES,
)
from ringleader.runtime.base.scheduler import finish
from ringleader.runtime.groups.machine import ReplicaMachine
from ringleader.runtime.groups.sessions import SessionId, SessionTable
from ringleader.services.objects import entries, results, snapshots
from ringleader.services.objects.context import CommandContext, current
from ringleader.services.objects.entries import AGAIN, OMITTED, Args, Checkpoint, RunCall
from ringleader.services.objects.schema import Method, Schema, Version, fingerprint_of
from ringleader.services.objects.values import encode

if TYPE_CHECKING:
    from ringleader.consensus.log import Entries
    from ringleader.consensus.ready import SnapshotSource

T = TypeVar("T")
#: Long work that yields between its steps, and returns a T.
_Steps: TypeAlias = Generator[None, None, T]

_CALL: Final = entries.CALL.name
#: What an object counts for in a step, in addition to its bytes.
_OBJECT_BYTES: Final = 64

_MALFORMED: Final = results.refusal(
    ArgumentError, "the request is malformed: use the same release of ringleader as the members"
)
_INVALID_ARGUMENTS: Final = results.refusal(
    ArgumentError, "the arguments do not have the annotated types: call the method through a handle"
)
_NO_METHOD: Final = results.refusal(
    VersionError,
    "the active version of the class has no method with that signature: call it through the "
    "active class, or finish the upgrade with `member.upgrade()`",
)
_SUPERSEDED: Final = results.refusal(
    LeadershipLost,
    "a newer leader task has begun, so this command was not applied: end this task",
)
_DIVERGENCE: Final = (
    "its objects differ from those of the majority since the checkpoint at log index {index}: "
    'correct the code, and start this member with refetch="a new label". If all replicas differ, '
    "call accept() on the one whose state is right"
)


@dataclass(slots=True)
class MethodCounters:
    """Counts how often one replica has run a method, how often it failed, and how long it took."""

    calls: int = 0
    errors: int = 0
    seconds: float = 0.0


class ObjectMachine(ReplicaMachine):
    """Holds the objects, client sessions, claim and checksum of one shard.

    One thread applies the log. Any thread may call `query`.

    Args:
        schema: the class and its earlier versions.
        timer: returns seconds, with which methods are timed. It has no effect on the state.
        sessions: an empty table, if other limits than the defaults are wanted.

    Attributes:
        lock: is held while objects are changed or read.
        objects: the instances that commands have used, by name. Any other one is like a new one.
        version: the active version. The first entry sets it to the leader's newest.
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
        running: the method and the log index, while commands run.
        on_applied: is called after each entry, outside the lock, with the names of the objects on
            which commands ran. It gets None if any query may have another result.
    """

    #: A method may take long, however small its entry is.
    has_costly_entries = True

    def __init__(
        self,
        schema: Schema,
        *,
        timer: Callable[[], float] | None = None,
        sessions: SessionTable[bytes] | None = None,
    ) -> None:
        self.schema = schema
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
        self.counters = {
            name: MethodCounters() for version in schema.versions for name in version.methods
        }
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
        return len(self.objects)

    @property
    def size(self) -> int:
        """Return the bytes of the last snapshot that was written or restored."""
        return self._size

    @property
    def now(self) -> int:
        """Return the latest time of any applied entry, in ms since 1970."""
        return self._now_ms

    @property
    def next_due_ms(self) -> int | None:
        """Ask for an empty entry until one has recorded the version.

        Otherwise an unused shard would adopt a new class as soon as its leader has it.
        """
        return 0 if self.version is None else None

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

    def query(self, fingerprint: int, name: str, arguments: bytes) -> bytes:
        """Run a query on this replica, and return its result.

        The result is `AGAIN` if the replica has diverged, or has not applied any entry yet.
        """
        with self.lock:
            version = self.version
            return AGAIN if version is None else self._query(version, fingerprint, name, arguments)

    def read(self, args: Args, *, hide_due_ms: int | None = None) -> bytes:
        """Return the result of a routed query, or `AGAIN` if this replica has diverged."""
        fields = entries.parse(args)
        if fields is None or args[0] != entries.QUERY.name:
            return _MALFORMED
        with self.lock:
            return self._query(self.version or self.schema.newest, *fields)

    def _query(self, version: Version, fingerprint: int, name: str, arguments: bytes) -> bytes:
        if self.diverged is not None:
            return AGAIN
        method = version.queries.get(fingerprint)
        if method is None:
            return _NO_METHOD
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
            return _INVALID_ARGUMENTS, "ArgumentError"
        try:
            instance = self.objects.get(name)
            if instance is None:
                instance = version.new()
                if method.is_command:
                    self.objects[name] = instance
            value = method.invoke(instance, *args)
        except BaseException as error:
            if isinstance(error, MemoryError) and method.is_command:
                raise
            if not method.is_command and _may_be_signal(error):
                raise
            return results.failure(error, method.exceptions), type(error).__name__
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
        if self.version is None:
            return entries.encode_entry(time_ms, self.schema.newest.description, commands)
        for args in commands:
            if args and args[0] == entries.UPGRADE.name and (fields := entries.parse(args)):
                old, new = map(self.schema.find, fields)
                if old is not None and new is not None and self.schema.upgrades(old, new):
                    return entries.encode_entry(time_ms, new.description, commands)
        return entries.encode_entry(time_ms, "", commands)

    def apply(self, entries: Entries) -> list[list[bytes]]:
        """Apply committed entries, and return for each the replies of its commands."""
        return [finish(self.applying(index, payload)) for index, payload in entries]

    def applying(self, index: int, payload: bytes) -> _Steps[list[bytes]]:
        """Apply one entry in short steps, and return the replies of its commands.

        Raises:
            VersionError: the entry activates a version that the schema lacks.
            FormatError: the bytes are not an entry.
        """
        payload = bytes(payload)
        time_ms, description, commands = entries.decode_entry(payload)
        context = CommandContext(max(self._now_ms, time_ms), index, payload)
        steps = self._apply_batch(context, description, commands)
        while True:
            with self.lock:
                current.context = context
                try:
                    next(steps)
                except StopIteration as stop:
                    replies: list[bytes] = stop.value
                    break
                finally:
                    current.context = None
            yield
        touched, self._touched = self._touched, {}
        touches_all, self._touches_all = self._touches_all, False
        if self.on_applied is not None:
            self.on_applied(None if touches_all else touched)
        return replies

    def _apply_batch(
        self, context: CommandContext, description: str, commands: list[Args]
    ) -> _Steps[list[bytes]]:
        if self.version is None:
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
        replies = []
        calls = 0
        for args in commands:
            if calls >= OBJECT_RUN_CALLS_MAX:
                calls = 0
                yield
            fields = entries.parse(args)
            if fields is None:
                replies.append(_MALFORMED)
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
    ) -> _Steps[bytes]:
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
            return (yield from self._upgrade(context, description, *fields))
        return encode(self._judge(*fields, overrules=verb is entries.ACCEPT))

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
                    result, kind = _NO_METHOD, "VersionError"
                elif claim and claim != self.claim:
                    result, kind = _SUPERSEDED, "LeadershipLost"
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
        if len(replies) > 1 and sum(map(len, replies)) > OBJECT_REPLY_BYTES_MAX:
            _omit_excess(replies)
        return encode((context.index, replies))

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
        assert version is not None
        checksum, work = self.checksum, 0
        for name in self._changed:
            if name not in self.objects:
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
            return results.refusal(
                VersionError,
                "the shard was not upgraded, because it runs another version or its leader lacks "
                "the new one: restart every member with the new class, and try again",
            )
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

    # --- snapshots -----------------------------------------------------------------------------

    def cut(self) -> snapshots.ObjectCut:
        """Return the state as of now. Each object is encoded before a command changes it."""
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
                len(self.objects),
            )
            contents = snapshots.Contents(
                header, self.version, self.sessions.rows(), [*self._changed], self.objects.copy()
            )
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
        header, version, sessions, changed, objects = yield from snapshots.load(self.schema, source)
        with self.lock:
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


def _may_be_signal(error: BaseException) -> bool:
    """Return whether an exception may come from a signal handler, as that of Ctrl-C does.

    Handlers run on the main thread, where local queries may run too, but never a member.
    """
    is_main = threading.current_thread() is threading.main_thread()
    return is_main and isinstance(error, KeyboardInterrupt | SystemExit)


def _omit_excess(replies: list[bytes]) -> None:
    """Replace the results that make a reply too long. The caller asks for them again."""
    size = 0
    for at, result in enumerate(replies):
        size += len(result)
        if size > OBJECT_REPLY_BYTES_MAX and result:
            replies[at] = OMITTED
