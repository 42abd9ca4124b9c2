"""One client's connection, sans-IO: bytes in, reply bytes out, in the order of the commands.

    session = Session(service, wake)
    session.receive(data)       parses commands, and begins as many as possible
    session.take()              returns the bytes to write now
    session.drain()             after `wake(session)`: encodes the deferred replies
    session.resume()            while `can_resume`: continues in a new turn

Rules:

1. Replies are sent in the order of their commands, even if a later one is ready first.
2. A command begins as soon as it is parsed, without waiting for earlier replies.  So a pipeline's
   writes share a log entry.  HELLO, CLIENT, RESET and WAIT affect or depend on earlier replies.
   They are *barriers*: they begin when all earlier commands are answered.  EXEC, DISCARD and
   UNWATCH wait for the results of earlier WATCHes.
3. Commands that cannot begin wait in `_backlog`, in order.  Later input stays in the parser.  While
   either has any, or too much is unanswered or unwritten, `is_full` pauses reading.
4. The size of a reply is not known in advance.  So the limit of reads in flight starts low, grows
   while replies are short, and shrinks when they are long.  This bounds the memory for unread
   replies, here and on the nodes that answer.
5. After `close()`, late replies are ignored.
6. Commands begin in portions.  After a portion or a slow command, the session checks whether its
   slice of the loop's turn is over (`turn.py`).  A long reply leaves in pieces (`LongReply`).

The loop of `_run` is the node's hottest Python code.  Its fast path takes commands with one key,
the minimum number of arguments, and a name all in upper or lower case.  The connection must be
*plain*: authenticated, outside a transaction, with replies on.  Everything else takes `_begin`.  A
pipeline of the same write for one shard begins with one call (`_begin_alike`).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Final, final

from ringleader.errors import MisuseError
from ringleader.limits import (
    CLIENT_OUTPUT_TURN_BYTES,
    CLIENT_STEP_COMMANDS,
    CLIENT_UNANSWERED_BYTES_MAX,
    SLOWLOG_SECONDS,
)
from ringleader.runtime.base.replies import OK, CommandError, Reply, ReplyError, encode
from ringleader.runtime.base.scheduler import Job
from ringleader.runtime.config.slots import slot_of
from ringleader.runtime.groups.routing import PENDING, ReplyWaiter, execute_deferred
from ringleader.services.store.machine.commands import DataCommand, check_sizes, has_arity, keys_of
from ringleader.services.store.machine.cross_shard import CROSSSLOT
from ringleader.services.store.redis.dispatch import (
    Entry,
    LocalCommand,
    unknown_command,
    wrong_arity,
)
from ringleader.services.store.redis.reply_queue import SHORT_BYTES, ReplyQueue
from ringleader.services.store.redis.state import ServerState
from ringleader.services.store.redis.waiters import (
    BLOCKED,
    NO_REPLY,
    MutedSlot,
    ReplySlot,
)

_new = object.__new__
_CRLF: Final = b"\r\n"
_HEADS: Final = [b"$%d\r\n" % size for size in range(SHORT_BYTES)]
_MANY: Final = frozenset((list, dict))
#: The "commands" in a browser's HTTP request to this port, in upper case.
_HTTP: Final = frozenset({b"POST", b"HOST:"})
_NO_ENTRY: Final[Entry] = (None, -1, None)
NOAUTH: Final = ReplyError("NOAUTH Authentication required.")


@final
class RedisSession(ReplyQueue):
    """One connection.

    Args:
        service: the state that all connections of the node share.
        wake: called with the session when deferred replies are ready; only once until `drain`.
        address: the client's address, for CLIENT LIST.

    Attributes:
        id: unique while the node runs.
        protocol: 2 or 3.
        user: whether the client has authenticated, or need not.
        transaction: the open MULTI, or None.
        watched: keys and their versions.
        watches_under_way: WATCHes that are not answered yet.
        taken_count: commands that have arrived.
        replying, skips_next: CLIENT REPLY ON; one reply will be left out.
        flow_bytes: memory of the long reply that is partly sent.
        closing: nothing more is executed; the connection is to be closed when `is_finished`.
        is_awake: `wake` has been called, or need not be.
        is_full: no more should be read from the client.
        is_held_up: paused because all clients use too much memory (set by `set_throttled`).
        blocked_output: the socket's buffer is full (set by `set_blocked_output`).
    """

    __slots__ = (
        "_backlog",
        "_backlog_bytes",
        "_begin_writes",
        "_chunks",
        "_ending",
        "_execute",
        "_gate",
        "_is_blocked",
        "_large",
        "_shards",
        "_spare",
        "_table",
        "_unanswered_bytes",
        "closing",
        "is_full",
        "is_second",
        "is_throttled",
        "taken_count",
    )

    state: ServerState[RedisSession]

    def __init__(
        self,
        state: ServerState[RedisSession],
        wake: Callable[[RedisSession], None],
        address: str = "",
        local_address: str = "",
    ) -> None:
        super().__init__(state, wake, address, local_address)
        self.is_second = local_address.endswith(f":{state.second_port}")
        self._gate = state.redirects.second if self.is_second else state.redirects.first
        self._table: dict[bytes, Entry] = state.table
        self._execute = state.router.execute
        self._begin_writes = state.router.begin_writes
        self._shards = state.router.shard_of_slot
        #: The slot for the next command, which is reused until a reply has to wait in it.
        self._spare = ReplySlot(self)
        self._backlog: deque[list[bytes]] = deque()
        #: The size of the chunks of input that the backlog came from.
        self._backlog_bytes = 0
        #: For each unanswered chunk of input: `_answered_count` when it is done, and its size.
        self._chunks: deque[tuple[int, int]] = deque()
        self._unanswered_bytes = 0
        #: True if the first command of the backlog waits for the commands in flight.
        self._is_blocked = False
        #: True if one of the current commands may have a key that is too long.
        self._large = False
        self.is_full = False
        self.is_throttled = False
        self.closing = False
        self._ending = False
        self.taken_count = 0

    # --- called by the transport ----------------------------------------------------------------

    def receive(self, data: bytes) -> None:
        """Parse received bytes, and begin their commands while the turn has time."""
        if self.closing:
            return
        parser = self._parser
        held = parser.buffered_bytes
        self.last_s = self.state.clock_s()
        if parser.more or self._backlog or self.blocked_output or self._reads_left <= 0:
            parser.hold(data)
        else:
            self._begin_all(parser.feed(data))
            if parser.error is not None or (parser.more and not self.state.turn.is_over()):
                self._go_on()
        if self._pending or self._backlog:
            self._count_taken(held + len(data) - parser.buffered_bytes)
        self._settle()

    def hold(self, data: bytes) -> None:
        """Buffer received bytes for the next turn."""
        if not self.closing:
            self.last_s = self.state.clock_s()
            self._parser.hold(data)
            self._settle()

    def _count_taken(self, taken: int) -> None:
        """Count `taken` bytes that were parsed into commands."""
        if self._backlog:
            self._backlog_bytes += taken
        elif self._pending:
            self._count_unanswered(taken)

    def _count_unanswered(self, taken: int) -> None:
        """Count `taken` bytes as held until all commands now in flight are answered."""
        self._chunks.append((self._answered_count + len(self._pending), taken))
        self._unanswered_bytes += taken

    def _begin_all(self, commands: list[list[bytes]]) -> None:
        """Begin a portion of commands.  Those that must wait go to the backlog."""
        self.taken_count += len(commands)
        self._large = self._parser.large
        if commands and (left := self._run(commands)):
            self._backlog += left

    def _go_on(self) -> None:
        """Begin buffered commands while the turn has time.  A protocol error is answered after all
        earlier commands."""
        parser = self._parser
        turn = self.state.turn
        while parser.more and not self._backlog and self._has_room:
            self._begin_all(parser.take())
            if turn.is_over():
                break
        if parser.error is not None and not self._backlog and not self.closing:
            self.state.protocol_errors += 1
            self._put(ReplyError(f"ERR {parser.error}"))
            self.closing = True

    @property
    def _has_room(self) -> bool:
        """Whether more commands may begin, if the turn has time."""
        return not (
            self.closing
            or self.blocked_output
            or self._reads_left <= 0
            or self._out_bytes > CLIENT_OUTPUT_TURN_BYTES
            or len(self._pending) >= self.state.unanswered_max
            or self._unanswered_bytes >= CLIENT_UNANSWERED_BYTES_MAX
        )

    def drain(self, begins: bool = True) -> None:
        """Encode the ready replies, in order.  If `begins`, also begin the commands that waited for
        them.  O(replies)."""
        self.is_awake = False
        self.resume(begins)

    def resume(self, begins: bool = True) -> None:
        """Encode ready replies, and begin waiting commands."""
        self._answer()
        self._is_blocked = False
        chunks = self._chunks
        while chunks and chunks[0][0] <= self._answered_count:
            self._unanswered_bytes -= chunks.popleft()[1]
        if begins:
            self._begin_waiting()
        self._settle()

    def _begin_waiting(self) -> None:
        """Begin waiting commands while the turn has time."""
        backlog = self._backlog
        is_over = False
        while backlog and self._has_room and not is_over:
            count = min(len(backlog), CLIENT_STEP_COMMANDS)
            left = self._run([backlog.popleft() for _ in range(count)])
            backlog.extendleft(reversed(left))
            is_over = bool(left) or self.state.turn.is_over()
        if self._backlog_bytes and not backlog:
            taken, self._backlog_bytes = self._backlog_bytes, 0
            if self._pending:
                self._count_unanswered(taken)
        parser = self._parser
        if not backlog and (parser.error is not None or (parser.more and not is_over)):
            held = parser.buffered_bytes
            self._go_on()
            self._count_taken(held - parser.buffered_bytes)

    def set_throttled(self, is_throttled: bool) -> None:
        """Pause this client because it holds more than its share of memory, or resume it."""
        self.is_throttled = is_throttled
        self._settle()

    def set_blocked_output(self, blocked: bool) -> None:
        """Note whether the transport's buffer is full.  Call `resume` when it has drained."""
        self.blocked_output = blocked
        self._settle()

    def close(self) -> None:
        """End the session at once.  Nothing more is executed, and late replies are dropped."""
        self.closing = True
        self.origin.is_closed = True
        self.state.unauthenticated.pop(self.id, None)
        self.is_awake = True  # so that `wake` is not called any more
        self._pending.clear()
        self._drop_input()
        self._chunks.clear()
        self._out.clear()
        self.transaction = None
        self.watched = {}

    @property
    def can_resume(self) -> bool:
        """Whether replies or commands are waiting only for the next turn."""
        if self.blocked_output:
            return False
        if self._pending and self._pending[0].reply is not PENDING:
            return True
        if not self.is_full or self._is_blocked or not self._has_room:
            return False
        return bool(self._backlog) or self._parser.more

    @property
    def is_finished(self) -> bool:
        """Whether the session is closing and has no replies left."""
        return self.closing and not self._pending and not self._out

    @property
    def is_partial(self) -> bool:
        """Whether a command has begun to arrive and is not complete."""
        return self._parser.partial

    @property
    def buffered_bytes(self) -> int:
        """Bytes in the parser's buffer."""
        return self._parser.buffered_bytes

    @property
    def unanswered_bytes(self) -> int:
        """Bytes of commands in flight.  The router holds them even after the session closes."""
        return self._unanswered_bytes

    @property
    def working_bytes(self) -> int:
        """Bytes that are freed without the client's help, when commands are answered."""
        size = self._unanswered_bytes + self._backlog_bytes
        return size + self._parser.buffered_bytes if self._parser.more else size

    @property
    def waiting_bytes(self) -> int:
        """Bytes held until the client reads, or completes a command or transaction."""
        size = self._out_bytes + self.flow_bytes
        if not self._parser.more:
            size += self._parser.buffered_bytes
        if self.transaction is not None:
            size += self.transaction.held_bytes
        if self.watched:
            size += sum(map(len, self.watched))
        return size

    @property
    def unanswered_count(self) -> int:
        """Commands in flight or in the backlog.  Unparsed input counts as one."""
        return len(self._pending) + len(self._backlog) + self._parser.more

    def finish(self) -> None:
        """Begin nothing more, answer the commands in flight, then finish (QUIT)."""
        self.closing = True
        self._drop_input()

    def _drop_input(self) -> None:
        self._backlog.clear()
        self._backlog_bytes = 0
        self._parser.clear()

    def end(self) -> None:
        """End of input: execute and answer all received commands, then finish."""
        self._ending = True
        self._settle()

    # --- the hot loop ---------------------------------------------------------------------------

    def _begin_alike(self, commands: list[list[bytes]]) -> bool:
        """Begin a pipeline of the same write on one shard with one call.  Most pipelines are like
        this.  Returns False, and does nothing, if that is not possible."""
        first = commands[0]
        name = first[0]
        command, count, _ = self._table.get(name, _NO_ENTRY)
        if command is None or not command.is_write or not count == len(first) == len(commands[-1]):
            return False
        shards = self._shards
        number = shards[slot_of(first[1])]
        if shards[slot_of(commands[-1][1])] != number:
            return False  # early exit: keys of several shards are usually mixed
        has_others = self.state.router.shard_count > 1
        for args in commands:
            if args[0] != name or len(args) != count:
                return False
            if has_others and shards[slot_of(args[1])] != number:
                return False
        waiters = [ReplySlot(self) for _ in commands]
        if not self._begin_writes(self.origin, commands, number, waiters):
            return False
        self._pending += waiters
        return True

    def _run(self, commands: list[list[bytes]]) -> list[list[bytes]]:
        """Begin commands until one must wait, and encode the immediate replies.

        Returns the commands that could not begin.
        """
        stats = self.state.stats
        began_s = last_s = stats.clock_s()
        if len(commands) > 1 and self.is_plain and not self._large and self._begin_alike(commands):
            stats.count_alike(commands[0][0], len(commands), stats.clock_s() - began_s)
            return []
        left: list[list[bytes]] = []
        pending = self._pending
        out = self._out
        find = self._table.get
        shards = self._shards
        execute = self._gate.execute if self._gate.shards else self._execute
        origin = self.origin
        spare = self._spare
        protocol = self.protocol
        is_plain = self.is_plain and not self._large
        reply: Reply
        is_slow = False
        remaining = iter(commands)
        for args in remaining:
            entry = find(args[0]) if is_plain else None
            if entry is not None:
                command, count, local = entry
                if len(args) == count:
                    reply = execute(origin, command, args, shards[slot_of(args[1])], spare)
                    if reply.__class__ is bytes and not pending:
                        size = len(reply)
                        if size < SHORT_BYTES:
                            out += (_HEADS[size], reply, _CRLF)
                            continue
                    elif reply is PENDING:
                        pending.append(spare)
                        spare = _new(ReplySlot)  # faster than a call of `__init__`
                        spare.session, spare.reply = self, PENDING
                        if not command.is_write:
                            self._reads_left = 0 if origin.is_paused else self._reads_left - 1
                            if self._reads_left <= 0:
                                break
                        continue
                    elif (reply is None or reply.__class__ is int) and not pending:
                        encode(reply, protocol, out)
                        continue
                else:
                    is_slow = local is not None and local.is_slow
                    reply = self._begin(command, local, args, spare)
                    is_plain = self.is_plain and not self._large
                    protocol = self.protocol
            else:
                is_slow = True
                reply = self._begin_rare(args, spare)
                is_plain = self.is_plain and not self._large
                protocol = self.protocol
            if reply is PENDING:
                pending.append(spare)
                spare = ReplySlot(self)
                self._reads_left = 0 if origin.is_paused else self._reads_left - 1
            elif reply is BLOCKED:
                self._is_blocked = True
                if not pending:  # nothing would ever end its wait
                    raise MisuseError(f"{args[0][:64]!r} waits for earlier commands, but has none")
                left.append(args)
                break
            elif reply is NO_REPLY:
                pass
            elif pending:
                spare.reply = reply
                pending.append(spare)
                spare = ReplySlot(self)
                if reply.__class__ is bytes and len(reply) < SHORT_BYTES and not is_slow:
                    continue
                self._reads_left -= 1  # it is held like the reply to a forwarded read
            else:
                self._encode(reply, protocol)
            now_s = stats.clock_s()
            if now_s - last_s >= SLOWLOG_SECONDS:
                stats.log(self, args, now_s - last_s)
            last_s = now_s
            if self.closing or self._reads_left <= 0 or self._out_bytes > CLIENT_OUTPUT_TURN_BYTES:
                break
            if is_slow or reply.__class__ in _MANY or len(args) > CLIENT_STEP_COMMANDS:
                is_slow = False
                if self.state.turn.is_over():
                    break
        self._spare = spare
        if len(commands) == 1 and not left:
            stats.count_alike(args[0], 1, stats.clock_s() - began_s)
            return left
        left += remaining
        stats.count(commands[: -len(left)] if left else commands, stats.clock_s() - began_s)
        return [] if self.closing else left

    # --- all other commands ---------------------------------------------------------------------

    def _begin_rare(self, args: list[bytes], waiter: ReplySlot) -> Reply:
        """Begin a command of a connection that is not plain, or with a name of mixed case."""
        table = self._table
        entry = table.get(args[0])
        if entry is None:
            name = args[0].upper()
            entry = table.get(name)
            if entry is None and name in _HTTP:
                self.state.refuse_web_page(self.address)
                self.finish()
                return NO_REPLY
            if entry is None:
                if self.transaction is not None:
                    self.transaction.failed = True
                self.state.errors_count += 1
                if self.replying and not self.skips_next:
                    return unknown_command(args)
                self.skips_next = False
                self.settle_plain()
                return NO_REPLY
        command, _, local = entry
        if self.replying and not self.skips_next:
            return self._begin(command, local, args, waiter)
        skips_next, self.skips_next = self.skips_next, False
        muted = ReplySlot(self)
        reply = self._begin(command, local, args, MutedSlot(muted))
        if reply is BLOCKED:
            self.skips_next = skips_next
            return BLOCKED
        if reply is PENDING:
            self._pending.append(muted)
            self._reads_left -= 1
        self.settle_plain()
        if reply is OK and [arg.upper() for arg in args] == [b"CLIENT", b"REPLY", b"ON"]:
            return reply
        return NO_REPLY

    def _begin(
        self,
        command: DataCommand | None,
        local: LocalCommand[RedisSession] | None,
        args: list[bytes],
        waiter: ReplyWaiter,
    ) -> Reply:
        """Begin any command whose name is known: a reply, PENDING or BLOCKED."""
        transaction = self.transaction
        try:
            if local is not None:
                local.check_arity(args)
            elif command is not None and not has_arity(command, args):
                raise wrong_arity(args[0])
            if not self.is_authenticated and not (local is not None and local.is_open):
                return NOAUTH
            self.last_command = args[0]
            if self._gate.shards and (moved := self._gate.reply(self.origin, command, args)):
                raise CommandError(moved)
            if transaction is not None and not (local is not None and local.is_immediate):
                return transaction.queue(command, local, args)
            if local is not None:
                if local.is_barrier and self._pending:
                    return BLOCKED
                return local.run(self, args, waiter)
            assert command is not None
            return self.route(command, args, waiter)
        except CommandError as error:
            self.state.errors_count += 1
            if transaction is not None and not (local is not None and local.is_immediate):
                transaction.failed = True
            return error.reply

    def route(self, command: DataCommand, args: list[bytes], waiter: ReplyWaiter) -> Reply:
        """Execute a data command on the shard of its keys.

        Raises:
            CommandError: the keys are in several shards, or an argument is too long.
        """
        shards = self._shards
        if command.first_key and command.first_key == command.last_key:
            shard = shards[slot_of(args[command.first_key])]
        else:
            numbers = {shards[slot_of(key)] for key in keys_of(command, args)}
            if len(numbers) != 1:
                raise CommandError(CROSSSLOT)
            shard = numbers.pop()
        return self.execute(command, args, shard, waiter)

    def execute(
        self,
        command: DataCommand,
        args: list[bytes],
        shard: int,
        waiter: ReplyWaiter,
        among: int = 0,
    ) -> Reply:
        """Execute a data command on a shard that the caller knows.  If that was chosen in an
        earlier turn, `among` is the number of shards of that time.

        Raises:
            CommandError: an argument is too long.
        """
        if self._large:
            check_sizes(command, args)
        if among:
            router = self.state.router
            return execute_deferred(router, among, self.origin, command, args, shard, waiter)
        return self._execute(self.origin, command, args, shard, waiter)

    def run_alone(self, job: Job) -> Reply:
        """Begin a job that resolves a command's waiter.  It keeps its place in the order: it begins
        after all earlier replies, and only its own reply lets more commands begin."""
        if self._pending:
            return BLOCKED
        self._reads_left = 0
        self.state.router.scheduler.add(job)
        return PENDING

    # --- state ----------------------------------------------------------------------------------

    def kill(self) -> None:
        """Close from outside (CLIENT KILL).  Commands in flight are not answered."""
        self.close()
        self.wake(self)

    def _settle(self) -> None:
        has_more = bool(self._backlog) or self._parser.more
        if self._ending and not has_more:
            self.closing = True
        pending_count = len(self._pending)
        limit = self.state.unanswered_max
        if self.is_full:
            limit //= 2
        self.is_full = (
            has_more
            or self.blocked_output
            or self._reads_left <= 0
            or pending_count >= limit
            or self._unanswered_bytes >= CLIENT_UNANSWERED_BYTES_MAX
            or self.is_throttled
        )
