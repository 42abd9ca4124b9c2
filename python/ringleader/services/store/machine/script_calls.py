"""Executes the calls of one script on a trial copy, and collects what the log needs of them."""

from __future__ import annotations

from collections.abc import Callable, Generator
from contextlib import suppress
from types import GeneratorType
from typing import TYPE_CHECKING, Final, TypeAlias, final

import msgspec

from ringleader.kernels import hashing
from ringleader.limits import (
    BATCH_BYTES,
    RELEASED_COMMANDS_MAX,
    SCRIPT_BYTES_MAX,
    SCRIPT_MESSAGES_MAX,
    STORE_KEY_BYTES_MAX,
    TRANSACTION_BYTES_MAX,
)
from ringleader.runtime.base.replies import CommandError, Reply, ReplyError, ReplyStream
from ringleader.services.store.machine import rights, scripts
from ringleader.services.store.machine.arguments import check_channel
from ringleader.services.store.machine.commands import (
    COMMANDS,
    INTERNAL,
    DataCommand,
    as_logged,
    check_level,
    check_sizes,
    has_arity,
    keys_of,
)
from ringleader.services.store.machine.internal import Steps
from ringleader.services.store.machine.missing import missing_error
from ringleader.services.store.machine.scripts import stopped, whole
from ringleader.services.store.machine.stepwise import resumed

if TYPE_CHECKING:
    from ringleader.services.store.machine.store import Store

#: A running script. It yields a command and is sent its reply, or yields None to offer a pause.
Run: TypeAlias = Generator[list[bytes] | None, Reply, Reply]
#: Starts a script, given its SHA1, text, keys and other arguments (`lua.sandbox.Sandbox.run`).
Runner: TypeAlias = Callable[[bytes, bytes, list[bytes], list[bytes]], Run]
#: Returns the error for a write for which there is no room, or None.
Refusal: TypeAlias = Callable[[DataCommand, list[bytes]], ReplyError | None]
#: Returns how many subscriptions in the cluster match a channel, which is the reply of PUBLISH.
Receivers: TypeAlias = Callable[[bytes], int]
#: Records a call that a user may not make (`runtime.users.DenialLog.add`).
OnDenied: TypeAlias = Callable[[str, str, str, bytes, str], None]

#: Redis's replies to calls that a script may not make.
UNKNOWN_COMMAND: Final = ReplyError("ERR Unknown Redis command called from script")
WRONG_ARITY: Final = ReplyError("ERR Wrong number of args calling Redis command from script")
NOT_ALLOWED: Final = ReplyError("ERR This Redis command is not allowed from script")

_DATA: Final = {
    spelling: command
    for command in (*COMMANDS.values(), *(INTERNAL[it] for it in (b"HSCAN", b"MEMORY", b"OBJECT")))
    if command.flags.isdisjoint(("noscript", "pubsub"))
    for spelling in (command.name, command.name.lower())
}
#: The commands that need no keys, each with its possible numbers of arguments.
_LOCAL: Final = {b"PUBLISH": (3,), b"TIME": (1,), b"PING": (1, 2), b"ECHO": (2,)}
#: The commands of clients that scripts cannot call, besides those with the flag "noscript".
_FORBIDDEN: Final = frozenset(
    b"ACL ASKING AUTH CLIENT CLUSTER COMMAND CONFIG DISCARD EVAL EVAL_RO EVALSHA EVALSHA_RO EXEC "
    b"FLUSHALL FLUSHDB HELLO INFO MULTI PSUBSCRIBE PUBSUB PUNSUBSCRIBE QUIT READONLY READWRITE "
    b"RESET ROLE SCRIPT SELECT SENTINEL SLOWLOG SUBSCRIBE UNSUBSCRIBE UNWATCH WAIT WATCH".split()
)
_READ_ONLY: Final = ReplyError("ERR Write commands are not allowed from read-only scripts.")
_ELSEWHERE: Final = "or use a database from 1 to 15, which has no such limit"
_UNDECLARED: Final = (
    "ERR Script attempted to access a key outside the slots of its KEYS. "
    f"Pass the key in KEYS, give it the same {{hash tag}}, {_ELSEWHERE}"
)
_ALL_KEYS: Final = (
    "ERR A script in database 0 sees only one shard, so it cannot call a command on all keys. "
    f"Send that command by itself, {_ELSEWHERE}"
)
TOO_LARGE: Final = (
    "its writes and its reply do not fit into one log entry, which holds "
    f"{RELEASED_COMMANDS_MAX} writes and {TRANSACTION_BYTES_MAX >> 20} MiB"
)
#: A script proves that this level is active, even if its leader has not learnt that yet.
_SCRIPTS_LEVEL: Final = INTERNAL[scripts.RUN].level
#: What each argument adds to a log entry besides its own bytes.
ARGUMENT_BYTES: Final = 5

_encode = msgspec.msgpack.Encoder().encode


@final
class ScriptCalls:
    """Runs one SCRIPT.RUN on a store.

    Args:
        begin: begins each checked call in place of the store.
        on_denied: is told of each call that the script's user may not make, unless it is None.
        piece_writes: the writes in one of the `pieces`, or 0 if all must fit into one log entry.

    Attributes:
        writes: the commands that repeat the script's changes on the replicas.
        pieces: the encoded lists of the writes before those, if there are many.
        stop_error: another task may set this, to stop the script when its pause ends.
        refusal: the error of a write for which there is no room, or None. That write was executed
            nevertheless, and the caller decides whether the script's changes stay.
    """

    __slots__ = (
        "_begin_call",
        "_bytes",
        "_is_read_only",
        "_message_bytes",
        "_messages",
        "_piece_writes",
        "_receivers",
        "_refusal_of",
        "_rights",
        "_slots",
        "_store",
        "on_denied",
        "pieces",
        "refusal",
        "stop_error",
        "writes",
    )

    def __init__(
        self,
        store: Store,
        refusal_of: Refusal,
        begin: Callable[[list[bytes]], Reply] | None = None,
        on_denied: OnDenied | None = None,
        piece_writes: int = 0,
        receivers: Receivers = lambda channel: 0,
    ) -> None:
        self._begin_call = begin or store.begin
        self._store = store
        self._refusal_of = refusal_of
        self._is_read_only = False
        self._rights: rights.Rights | None = None
        self.on_denied = on_denied
        #: The only slots that the script may use, or None if it may use all keys.
        self._slots: set[int] | None = None
        self._messages: list[bytes] = []
        #: The bytes of `writes`, and of the messages.
        self._bytes = self._message_bytes = 0
        self._piece_writes = piece_writes
        self._receivers = receivers
        self.pieces: list[bytes] = []
        self.stop_error: CommandError | None = None
        self.writes: list[list[bytes]] = []
        self.refusal: ReplyError | None = None

    def running(self, runner: Runner, args: list[bytes], text: bytes) -> Steps:
        """Run the script in steps, and return its reply with its messages.

        Raises:
            CommandError: a limit has stopped the script. The caller must undo its changes.
        """
        store, has_time = self._store, self._store.has_time
        keys = scripts.declared_keys(args)
        if args[1]:
            mode, _, encoded = args[1].partition(scripts.RIGHTS)
            self._rights = rights.decoded(encoded) if encoded else None
            self._is_read_only = scripts.READ_ONLY in mode
            self._slots = set(map(hashing.redis_slot, keys)) if scripts.SHARDED in mode else None
        most_bytes = store.keys.size + SCRIPT_BYTES_MAX
        script = runner(args[-3], text, keys, args[3 + len(keys) : -3])
        reply: Reply = None
        try:
            while self.stop_error is None:
                call = script.send(reply)
                if call is None:
                    reply = yield
                    continue
                reply = self._begin(call)
                if (kind := reply.__class__) is not int and kind is not bytes:
                    if kind is GeneratorType:
                        reply = yield from resumed(store, reply)
                    if isinstance(reply, ReplyStream) or scripts.has_streams_inside(reply):
                        reply = yield from whole(reply)
                if store.keys.size > most_bytes:
                    raise stopped(f"it added more than {SCRIPT_BYTES_MAX >> 20} MiB of data")
                if not has_time():
                    yield
            raise self.stop_error
        except StopIteration as end:
            return scripts.with_messages(end.value, self._messages)
        except Exception:  # the errors of `begin` pass through too
            # The script frees its memory in steps, and then raises this stop, which no client sees.
            with suppress(CommandError):
                script.throw(stopped("its caller has failed"))
                yield
                for _ in script:
                    yield
            raise
        finally:
            script.close()

    def _begin(self, args: list[bytes]) -> Reply:
        """Check and begin one call, and return its reply or its remaining steps."""
        command = _DATA.get(args[0]) or _DATA.get(args[0].upper())
        if command is None:
            return self._local(args)
        if not has_arity(command, args):
            return WRONG_ARITY
        if command.is_write and self._is_read_only:
            return _READ_ONLY
        size = sum(map(len, args))
        try:
            if self._rights is not None:
                self._check_rights(command, args)
            if command.level > _SCRIPTS_LEVEL:
                check_level(command, self._store.level())
            if size > STORE_KEY_BYTES_MAX:
                check_sizes(command, args)
            if self._slots is not None:
                if not command.first_key:
                    raise CommandError(_ALL_KEYS)
                if not self._slots.issuperset(map(hashing.redis_slot, keys_of(command, args))):
                    raise CommandError(_UNDECLARED)
        except CommandError as error:
            return error.reply
        command, args = as_logged(command, args, self._store.level())
        if command.is_write:
            if self._piece_writes and (
                len(self.writes) >= self._piece_writes or self._bytes > BATCH_BYTES
            ):
                self._end_piece()
            # A write that fails is logged too, because it may have removed an expired key.
            self.writes.append(args)
            self._bytes += size + ARGUMENT_BYTES * len(args)
            self._check_room()
            if self.refusal is None:
                self.refusal = self._refusal_of(command, args)
        return self._begin_call(args)

    def _check_rights(self, command: DataCommand | None, args: list[bytes]) -> None:
        """Raise Redis's `CommandError` for a call that the script's user may not make."""
        user = self._rights
        if user is not None and (refusal := user.refusal(command, args)):
            if self.on_denied is not None:
                self.on_denied(user.name, refusal.reason, "lua", refusal.subject, "")
            raise CommandError(f"ERR ACL failure in script: {refusal.text(user.name)}")

    def _local(self, args: list[bytes]) -> Reply:
        """Answer a call that is no command on keys."""
        name = args[0].upper()
        if name not in _LOCAL:
            if error := missing_error(name):
                return ReplyError(error)
            return NOT_ALLOWED if name in _FORBIDDEN or name in COMMANDS else UNKNOWN_COMMAND
        if len(args) not in _LOCAL[name]:
            return WRONG_ARITY
        try:
            self._check_rights(None, args)
        except CommandError as error:
            return error.reply
        if name == b"TIME":
            return [b"%d" % part for part in divmod(1000 * self._store.now, 10**6)]
        if name != b"PUBLISH":
            return args[1] if len(args) > 1 else "PONG"
        if self._is_read_only:
            return _READ_ONLY
        try:
            check_channel(args[1])
        except CommandError as error:
            return error.reply
        if len(self._messages) == 2 * SCRIPT_MESSAGES_MAX:
            raise stopped(f"it published more than {SCRIPT_MESSAGES_MAX} messages")
        self._messages += args[1:]
        self._message_bytes += len(args[1]) + len(args[2]) + 2 * ARGUMENT_BYTES
        self._check_room()
        return self._receivers(args[1])

    def _end_piece(self) -> None:
        """Move the writes so far into a piece, and stop the script if it has written too much."""
        self.pieces.append(_encode(self.writes))
        self.writes, self._bytes = [], 0
        if sum(map(len, self.pieces)) > SCRIPT_BYTES_MAX:
            raise stopped(f"its writes have more than {SCRIPT_BYTES_MAX >> 20} MiB")

    def _check_room(self) -> None:
        """Stop the script if its messages and `writes` do not fit into one log entry."""
        count = len(self.writes) + len(self._messages) // 2
        if (
            self._bytes + self._message_bytes > TRANSACTION_BYTES_MAX
            or count > RELEASED_COMMANDS_MAX
        ):
            raise stopped(TOO_LARGE)
