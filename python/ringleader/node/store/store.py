"""The state machine that a shard replicates: keys, their values, their expiry.

Rules:

    S1  `apply` is deterministic: it uses no clock and no randomness.  The same entries give the
        same state and replies.  Time is `now`, which comes from the entries and never goes back.
    S2  An entry is a batch: the leader's clock, and commands.  It is applied whole, before anything
        is read.
    S3  A key with an expiry <= now is invisible.  Each batch first removes up to `EXPIRED_KEYS_MAX`
        such keys.  The others are hidden until a later batch removes them, or a command that would
        change them.  If a reader's clock is ahead of `now`, keys that are due by that clock are
        hidden too (`read`).
    S4  A command that answers an error has changed nothing.
    S5  An invalid batch changes nothing and gets the same error on every replica.
"""

from __future__ import annotations

from heapq import heapify, heappop
from typing import TYPE_CHECKING, Annotated, Final, TypeAlias, final

import msgspec

from ringleader.errors import FormatError, VersionError
from ringleader.kernels import hashing, keyspace
from ringleader.limits import BATCH_COMMANDS_MAX, CLOCK_MS_MAX, EXPIRED_KEYS_MAX
from ringleader.node.replies import INT64_MAX, OK, CommandError, Reply, ReplyError
from ringleader.node.store.batches import BAD_BATCH, Now, decode_batch, decoded, encode_batch
from ringleader.node.store.commands import KNOWN, Command, find, keys_of
from ringleader.node.store.internal import RUN_ALL_ONLY
from ringleader.node.store.keys import NEVER, WRONG_TYPE, Keys, hash_size
from ringleader.node.store.strings import wrong_arity

if TYPE_CHECKING:
    from collections.abc import Iterable

    from ringleader.consensus.ready import SnapshotSource

__all__ = ["Store", "decode_batch", "encode_batch"]

_WRONG_TYPE_REPLY: Final = ReplyError(WRONG_TYPE)
_SET: Final = (b"SET", b"set")
_known = KNOWN.get
#: The errors that a bug in a command raises.
_MISTAKES: Final = (ArithmeticError, AttributeError, LookupError, TypeError, ValueError)

# --- snapshots ---------------------------------------------------------------------------------

#: A snapshot starts with this, one byte of version, and the CRC32C of the rest.
SNAPSHOT_MAGIC: Final = b"RLSTORE"
SNAPSHOT_VERSION: Final = 1
_HEAD_BYTES: Final = len(SNAPSHOT_MAGIC) + 1 + 4


_Moment: TypeAlias = Annotated[int, msgspec.Meta(ge=0, le=INT64_MAX)]


class _State(msgspec.Struct, array_like=True, forbid_unknown_fields=True):
    now: Now
    applied: Annotated[int, msgspec.Meta(ge=0)]
    mark: Annotated[int, msgspec.Meta(ge=0)]
    data: msgspec.Raw
    expires: dict[bytes, _Moment]
    armed: dict[bytes, Annotated[int, msgspec.Meta(ge=0)]]
    armed_until: dict[bytes, _Moment]


_encode = msgspec.msgpack.Encoder().encode
_decode_state = msgspec.msgpack.Decoder(_State).decode


@final
class Store(Keys):
    """The keys of one shard as a state machine: log entries, reads and snapshots.

    applied     the index of the last entry applied.
    answering   whether `apply` returns replies.  If not, it skips reads.
    faults      number of invalid entries, and of commands that hit a bug.
    """

    __slots__ = ("answering", "applied", "faults")

    def __init__(self) -> None:
        super().__init__()
        self.applied = 0
        self.answering = True
        self.faults = 0

    # --- applying ------------------------------------------------------------------------------

    def apply(self, entries: Iterable[tuple[int, bytes]]) -> list[list[Reply] | None]:
        """Apply committed entries, (index, payload).

        Returns:
            For each entry the replies to its commands, or None when not `answering`.
        """
        return [self._apply_entry(index, payload) for index, payload in entries]

    def _apply_entry(self, index: int, payload: bytes) -> list[Reply] | None:
        self.applied = index
        if not self.armed and self._index is None:
            replies = self._set_batch(payload)
            if replies is not None:
                return replies if self.answering else None
        try:
            now, commands = decoded(payload)
        except BAD_BATCH:
            self.faults += 1
            return [ReplyError("ERR the log entry is not a batch of commands")]
        self._advance(now)
        now = self.now
        heap = self._heap
        if heap and heap[0][0] <= now:
            self._expire()
            if heap and heap[0][0] <= now:
                self.hide_ms = now
        if self.armed_until:
            self._end_watches()
        replies = [
            self._set(args) if len(args) == 3 and args[0] in _SET else self._run(args)
            for args in commands
        ]
        self.hide_ms = None
        self._tidy()
        return replies if self.answering else None

    def _set_batch(self, payload: bytes) -> list[Reply] | None:
        """Fast path for a batch of only `SET key value`, if no key is due.  Returns the replies, or
        None if nothing was done."""
        heap, expires = self._heap, self.expires
        latest = heap[0][0] - 1 if heap else CLOCK_MS_MAX
        if latest < self.now:
            return None
        done = self.data.set_batch(payload, BATCH_COMMANDS_MAX, latest)
        if done is None:
            return None
        now, count, replaced = done
        self._advance(now)
        for fields in replaced:
            self.hash_bytes -= hash_size(fields)
        if expires:
            _, commands = decoded(payload)
            for key in expires.keys() & {args[1] for args in commands}:
                del expires[key]
            self._tidy()
        return [OK] * count

    def _advance(self, now: int) -> None:
        if now > self.now:
            self.now = now
        self.clock = self.now

    def _set(self, args: list[bytes]) -> Reply:
        """The most common command: SET key value."""
        self.set(args[1], args[2])
        return OK

    def _tidy(self) -> None:
        """Compact the heap and drop the SCAN index, if they waste memory."""
        heap, expires = self._heap, self.expires
        if len(heap) > 2 * len(expires) + 1024:
            heap[:] = [(moment, key) for key, moment in expires.items()]
            heapify(heap)
        self.drop_idle(self.now)

    def _run(self, args: list[bytes]) -> Reply:
        command = _known(args[0]) or find(args[0])
        if command is None:
            return ReplyError("ERR unknown command")
        arity = command.arity
        if len(args) != arity and (arity > 0 or len(args) < -arity):
            return wrong_arity(args).reply
        if not self.answering and not command.is_write:
            return None
        try:
            if self.hide_ms is not None:
                if not command.is_write:
                    return self._read_hiding(args, self.hide_ms)
                for key in keys_of(command, args):
                    self.drop_due(key)
            return command.run(self, args)
        except CommandError as error:
            return error.reply
        except _MISTAKES as error:
            return self._mistake(error)

    def run_all(self, commands: list[list[bytes]]) -> list[Reply]:
        """Run the commands of a transaction; transactions cannot be nested."""
        return [
            ReplyError("ERR command not allowed in a transaction")
            if args[0].upper() in RUN_ALL_ONLY
            else self._run(args)
            for args in commands
        ]

    # --- reading -------------------------------------------------------------------------------

    def read(self, args: list[bytes], *, hide_due_ms: int | None = None) -> Reply:
        """The reply to a command that changes nothing.

        Args:
            args: the command, whose number of arguments has been checked.
            hide_due_ms: the reader's clock: keys that expire then or before are hidden, and TTL
                counts from then.  Without it the clock is `now`.
        """
        heap = self._heap
        if heap:
            moment = heap[0][0]
            if moment <= self.now or (hide_due_ms is not None and moment <= hide_due_ms):
                return self._read_hiding(args, max(self.now, hide_due_ms or 0))
        name = args[0]
        if len(args) == 2 and (name == b"GET" or name == b"get"):
            value = self.data.get(args[1])
            return value if value.__class__ is not dict else _WRONG_TYPE_REPLY
        self.clock = self.now if hide_due_ms is None else max(self.now, hide_due_ms)
        return self._read(args)

    def _read(self, args: list[bytes]) -> Reply:
        command = _known(args[0]) or find(args[0])
        if command is None or command.is_write:
            return ReplyError("ERR this command is not read-only")
        arity = command.arity
        if len(args) != arity and (arity > 0 or len(args) < -arity):
            return wrong_arity(args).reply
        try:
            return command.run(self, args)
        except CommandError as error:
            return error.reply
        except _MISTAKES as error:
            return self._mistake(error)

    def _mistake(self, error: Exception) -> ReplyError:
        """Answer a command that hit a bug.  Raising would stop every replica at this entry."""
        self.faults += 1
        return ReplyError(f"ERR internal error: {type(error).__name__}")

    def _read_hiding(self, args: list[bytes], clock: int) -> Reply:
        """`read`, when a key may be due."""
        self.clock = clock
        command = find(args[0])
        if command is None or command.is_write:
            return self._read(args)
        keys = keys_of(command, args)
        if not keys:
            before, self.hide_ms = self.hide_ms, clock
            try:
                return self._read(args)
            finally:
                self.hide_ms = before
        hidden = {key for key in keys if self.expires.get(key, NEVER) <= clock}
        if not hidden:
            return self._read(args)
        view = Store()
        # Copy the visible keys.  No command on several keys reads their expiries.
        for key in keys:
            if key in self.data and key not in hidden:
                view.data[key] = self.data[key]
        reply = view._read(args)
        self.faults += view.faults
        return reply

    def is_due(self, command: Command, args: list[bytes], wall_ms: int) -> bool:
        """Whether a key that the command reads has an expiry <= wall_ms.  The leader must then
        remove it through the log before it answers.  A command without keys reads all keys.
        """
        heap = self._heap
        if not heap or heap[0][0] > wall_ms:
            return False
        expires = self.expires
        first = command.first_key
        if not first:
            moment = self.next_due_ms
            return moment is not None and moment <= wall_ms
        if first == command.last_key:
            return expires.get(args[first], NEVER) <= wall_ms
        return any(expires.get(key, NEVER) <= wall_ms for key in keys_of(command, args))

    encode = staticmethod(encode_batch)

    # --- time ----------------------------------------------------------------------------------

    def _expire(self) -> None:
        """Remove up to `EXPIRED_KEYS_MAX` expired keys, earliest first."""
        heap, expires, now = self._heap, self.expires, self.now
        room = EXPIRED_KEYS_MAX
        while heap and heap[0][0] <= now:
            moment, key = heap[0]
            if expires.get(key) == moment:
                if not room:
                    return
                room -= 1
                self.remove(key)
            heappop(heap)

    def _end_watches(self) -> None:
        """Forget the keys whose watches have ended.  They are first in the dict."""
        until = self.armed_until
        while until:
            key = next(iter(until))
            if until[key] > self.now:
                return
            del until[key], self.armed[key]

    # --- snapshots -----------------------------------------------------------------------------

    def snapshot(self) -> bytes:
        """The whole state, for `restore`; about 0.15 us a key."""
        state = _State(
            self.now,
            self.applied,
            self.mark,
            msgspec.Raw(self.data.pack()),
            self.expires,
            self.armed,
            self.armed_until,
        )
        body = _encode(state)
        checksum = hashing.crc32c(body).to_bytes(4, "little")
        return b"".join((SNAPSHOT_MAGIC, bytes([SNAPSHOT_VERSION]), checksum, body))

    def restore(self, source: SnapshotSource) -> None:
        """Replace the state by that of a snapshot.

        Raises:
            FormatError: the snapshot is invalid or damaged.  The state is unchanged.
            VersionError: a newer version of ringleader made it.
        """
        data = source.read(0, source.total_bytes)
        if len(data) < _HEAD_BYTES or not data.startswith(SNAPSHOT_MAGIC):
            raise FormatError("not a snapshot of a store")
        version = data[len(SNAPSHOT_MAGIC)]
        if version > SNAPSHOT_VERSION:
            raise VersionError(f"a snapshot of version {version}; this reads {SNAPSHOT_VERSION}")
        if version != SNAPSHOT_VERSION:
            raise FormatError(f"invalid snapshot version {version}")
        body = memoryview(data)[_HEAD_BYTES:]
        checksum = int.from_bytes(data[_HEAD_BYTES - 4 : _HEAD_BYTES], "little")
        if hashing.crc32c(body) != checksum:
            raise FormatError("a damaged snapshot: its checksum is wrong")
        try:
            state = _decode_state(body)
            keys = keyspace.Keyspace.unpack(state.data)
        except BAD_BATCH as error:
            raise FormatError(f"not a snapshot of a store: {error}") from None
        _check_state(state, keys)
        self.now = self.clock = state.now
        self.applied = state.applied
        self.mark = state.mark
        self.data = keys
        self.expires = state.expires
        self.armed = state.armed
        self.armed_until = state.armed_until
        self.hash_bytes = sum(map(hash_size, keys.dicts()))
        self._heap = [(moment, key) for key, moment in state.expires.items()]
        heapify(self._heap)
        self._index = None


def _check_state(state: _State, keys: keyspace.Keyspace) -> None:
    """Check the invariants of `Store` before a snapshot replaces the state."""
    if not all(key in keys for key in state.expires):
        raise FormatError("a damaged snapshot: a missing key has an expiry")
    if not all(keys.dicts()):
        raise FormatError("a damaged snapshot: an empty hash")
    if state.armed.keys() != state.armed_until.keys():
        raise FormatError("a damaged snapshot: watched keys without a deadline")
    if max(state.armed.values(), default=0) > state.mark:
        raise FormatError("a damaged snapshot: a key's mark is above the store's")
    moments = list(state.armed_until.values())
    if moments != sorted(moments):
        raise FormatError("a damaged snapshot: watched keys out of order")
