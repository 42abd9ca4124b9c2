"""Serves MULTI, EXEC, DISCARD, WATCH and UNWATCH, for transactions on the keys of one shard.

The commands that MULTI queues go to the shard as one command, EXEC, which is one step of the state
machine. Nothing runs between them, and after a crash all or none have taken effect. WATCH also
goes through the log, and returns a version. EXEC carries that version, and does nothing if a
watched key was modified since. So both survive leader changes.

Two kinds of queued commands are not wholly atomic. A command that visits every shard, such as KEYS
or FLUSHDB, is atomic only on the transaction's own shard, and runs on the other shards afterwards.
A command that touches no data, such as CLIENT, runs on this node after the shard has answered.

Each database has its own log. So a transaction and its watched keys must be in one database.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from functools import partial
from itertools import islice
from typing import Final

from ringleader.limits import (
    CLIENT_OUTPUT_PAUSE_BYTES,
    CLIENT_WATCHED_KEYS_MAX,
    TRANSACTION_BYTES_MAX,
    TRANSACTION_COMMANDS_MAX,
    TRANSACTION_LOCAL_COMMANDS,
)
from ringleader.runtime.base.replies import OK, CommandError, Reply, ReplyError
from ringleader.runtime.base.scheduler import DeferredReply, Job, Steps
from ringleader.runtime.base.streams import held_bytes, too_large
from ringleader.runtime.config.slots import slot_of
from ringleader.runtime.groups.routing import PENDING, MappedWaiter, ReplyWaiter
from ringleader.services.store.machine.commands import (
    INTERNAL,
    DataCommand,
    check_level,
    check_sizes,
    has_arity,
    keys_of,
)
from ringleader.services.store.machine.cross_shard import CROSSSLOT, SPLIT_MEANWHILE
from ringleader.services.store.machine.internal import exec_args
from ringleader.services.store.machine.scripts import transaction_args
from ringleader.services.store.redis.commands import scripts
from ringleader.services.store.redis.commands.connection import integer, wait_in_transaction
from ringleader.services.store.redis.commands.keyspace import knows_all_databases
from ringleader.services.store.redis.commands.pubsub import check_publish, publish_at_once
from ringleader.services.store.redis.databases import NO_SHARDS
from ringleader.services.store.redis.dispatch import FanOut, LocalCommand, Run, wrong_arity
from ringleader.services.store.redis.session import RedisSession
from ringleader.services.store.redis.waiters import BLOCKED

_EXEC: Final = INTERNAL[b"EXEC"]
_WATCH: Final = INTERNAL[b"WATCH"]
#: Minimum overhead of an argument, so that empty ones count too.
_ARGUMENT_BYTES: Final = 8
_NOT_HERE: Final = "ERR Command not allowed inside a transaction"
_WITHOUT_WAITING: Final[dict[bytes, Run[RedisSession]]] = {
    b"WAIT": wait_in_transaction,
    b"PUBLISH": publish_at_once,
}
_ONE_DATABASE: Final = "ERR a transaction cannot use two databases: send SELECT before MULTI"


def _one_shard(session: RedisSession, keys: Iterable[bytes], slots: Iterable[int] = ()) -> set[int]:
    """Return the set of shards that have these keys and slots, which has one member or none.

    Raises:
        CommandError: they are in several shards.
    """
    shards = session.shards
    numbers = {shards[slot_of(key)] for key in keys}.union(map(shards.__getitem__, slots))
    if len(numbers) > 1:
        raise CommandError(CROSSSLOT)
    return numbers


def _check_watched_database(session: RedisSession) -> None:
    """Refuse WATCH or EXEC if the connection watches keys in another database than its current one.

    Raises:
        CommandError: it does.
    """
    is_watching = session.watched or session.watches_in_flight
    if is_watching and session.watched_database != session.database:
        raise CommandError(
            f"ERR a transaction cannot use two databases, and keys of database "
            f"{session.watched_database} are watched: send UNWATCH when you SELECT another"
        )


def _awaited(later: DeferredReply, reply: Reply) -> Steps[Reply]:
    """Return `reply`, or if that is PENDING, yield to the scheduler until `later` has the real
    reply, and return that."""
    yield later if reply is PENDING else None
    return later.reply if reply is PENDING else reply


class Transaction:
    """Queues a client's commands after MULTI, and runs them as one step of their shard at EXEC.

    Attributes:
        failed: True if a command was refused, so that EXEC will be refused too.
    """

    __slots__ = (
        "_bytes",
        "_data",
        "_has_scripts",
        "_is_alone",
        "_order",
        "_planned",
        "_publishes",
        "_session",
        "_slots",
        "failed",
    )

    def __init__(self, session: RedisSession) -> None:
        self.failed = False
        self._session = session
        #: The commands that the shard will execute.
        self._data: list[list[bytes]] = []
        #: All commands in order: a local one, or None for the next one of `_data`.
        self._order: list[tuple[LocalCommand[RedisSession], list[bytes]] | None] = []
        #: The slots of `_data`. Their shard may be split before EXEC.
        self._slots: set[int] = set()
        #: The names of the queued commands that choose their shards themselves, such as KEYS.
        self._planned: set[bytes] = set()
        self._is_alone = self._publishes = self._has_scripts = False
        self._bytes = 0

    @property
    def command_count(self) -> int:
        """Return the number of queued commands."""
        return len(self._order)

    @property
    def held_bytes(self) -> int:
        """Return the memory that the queued commands use, for the limit of all clients."""
        return self._bytes

    def queue(
        self,
        command: DataCommand | None,
        local: LocalCommand[RedisSession] | None,
        args: list[bytes],
    ) -> Reply:
        """Add a command whose arity was checked to the transaction, and return QUEUED.

        Raises:
            CommandError: it cannot be part of a transaction, or not of this one.
        """
        self._bytes += sum(map(len, args)) + _ARGUMENT_BYTES * len(args)
        if self._bytes > TRANSACTION_BYTES_MAX or len(self._order) >= TRANSACTION_COMMANDS_MAX:
            raise CommandError(
                f"ERR the transaction is too large: at most {TRANSACTION_COMMANDS_MAX} commands "
                f"and {TRANSACTION_BYTES_MAX} bytes"
            )
        level = self._session.state.cluster.level.active
        if local is not None and local.name == b"SELECT":
            if integer(args[1]) != self._session.database:
                raise CommandError(_ONE_DATABASE)
        elif local is not None and "no_multi" in local.flags:
            raise CommandError(_NOT_HERE)
        elif local is not None and local.name == b"PUBLISH":
            check_publish(args, level)
            self._publishes = True
        elif local is not None and local.is_alone:
            if local.plan is not None:
                self._planned.add(local.name)
            if local.name in (b"FLUSHDB", b"FLUSHALL"):  # or the rest would run without it
                check_level(INTERNAL[b"FLUSHDB"], level)
            if local.name == b"CLIENT" and args[1].upper() == b"REPLY":
                raise CommandError(_NOT_HERE)  # it would leave a hole in the reply of EXEC
            self._is_alone, command = True, None
        if local is not None and (translated := self._translated(local, args, level)):
            command, args = translated
        if command is None:
            assert local is not None
            self._order.append((local, args))
            self._is_alone |= len(self._order) - len(self._data) > TRANSACTION_LOCAL_COMMANDS
            return "QUEUED"
        if not has_arity(command, args):
            raise wrong_arity(args[0])
        check_level(command, level)
        check_sizes(command, args)
        slots = set(map(slot_of, keys_of(command, args)))
        _one_shard(self._session, (), [*slots, *islice(self._slots, 1)])
        self._slots |= slots
        self._data.append(args)
        self._order.append(None)
        return "QUEUED"

    def _translated(
        self, local: LocalCommand[RedisSession], args: list[bytes], level: int
    ) -> tuple[DataCommand, list[bytes]] | None:
        """Return the data command that the shard runs in place of a queued one, or None.

        Raises:
            CommandError: the arguments are wrong.
        """
        if local.name in scripts.EVALS and scripts.needs_lua(self._session, args):
            self._has_scripts = True
            return scripts.queued(self._session, args)
        if local.name == b"SCRIPT" and args[1].upper() == b"LOAD":
            self._local(local, args, DeferredReply())  # a later EVALSHA needs the text before EXEC
        return local.translated(args, level)

    def execute(self, waiter: ReplyWaiter) -> Reply:
        """Run the queued commands, and return the list of their replies, PENDING or BLOCKED.

        Raises:
            CommandError: the watched keys are in another shard, or the database is not available.
        """
        session = self._session
        watched = session.watched
        _check_watched_database(session)
        if self._publishes and session.is_waiting:
            return BLOCKED  # a message must not overtake earlier writes to another shard
        needs_shard = session.shards is NO_SHARDS and (self._data or self._planned)
        if needs_shard and not session.await_database(True):
            return BLOCKED
        if b"FLUSHALL" in self._planned and not knows_all_databases(session):
            return BLOCKED
        shard = max(_one_shard(session, watched, self._slots), default=-1)
        if shard < 0 and self._data:
            shard = session.shards[0]  # its scripts have no keys
        if self._is_alone:
            steps = self._steps(shard, session.state.router.shard_count, watched)
            return session.run_alone(self._job(steps, waiter))
        if shard < 0:
            return self._merge([], waiter)
        mapped = MappedWaiter(waiter, partial(self._answered, waiter))
        return mapped.answer(self._send(watched, self._data, shard, mapped))

    def _send(
        self,
        watched: dict[bytes, int],
        commands: list[list[bytes]],
        shard: int,
        waiter: ReplyWaiter,
    ) -> Reply:
        """Have a shard run these commands as one, and return its reply or PENDING."""
        session = self._session
        if not self._has_scripts:
            return session.execute(_EXEC, exec_args(watched.items(), commands), shard, waiter)
        args = transaction_args(watched.items(), commands)
        mapped = MappedWaiter(waiter, partial(scripts.all_delivered, session))
        return mapped.answer(session.execute(INTERNAL[args[0]], args, shard, mapped))

    def _answered(self, waiter: ReplyWaiter, reply: Reply) -> Reply:
        """Merge the shard's reply to EXEC with the replies to the transaction's commands that this
        node answers itself. If the shard did not run the transaction, return its reply
        unchanged."""
        return self._merge(reply, waiter) if reply.__class__ is list else reply

    def _merge(self, replies: list[Reply], waiter: ReplyWaiter) -> Reply:
        """Run the transaction's commands that this node answers itself, and put their replies among
        the shard's `replies`, in order."""
        if len(replies) == len(self._order):
            return replies
        left = iter(replies)
        return [self._local(*queued, waiter) if queued else next(left) for queued in self._order]

    def _local(
        self, local: LocalCommand[RedisSession], args: list[bytes], waiter: ReplyWaiter
    ) -> Reply:
        """Run one queued command that touches no data, and return its reply or error."""
        # EXEC has already cleared the watches, and SELECT names the transaction's own database.
        if local.name in (b"UNWATCH", b"SELECT"):
            return OK
        run = _WITHOUT_WAITING.get(local.name, local.run)
        try:
            return run(self._session, args, waiter)
        except CommandError as error:
            return error.reply

    def _job(self, steps: Steps[Reply], waiter: ReplyWaiter) -> Job:
        """Run the steps of a transaction, and answer the waiter with their result or error."""
        try:
            reply = yield from steps
        except CommandError as error:
            reply = error.reply
        except Exception:
            waiter.resolve(ReplyError("UNCERTAIN internal error"))
            raise
        waiter.resolve(reply)

    def _steps(self, shard: int, shard_count: int, watched: dict[bytes, int]) -> Steps[Reply]:
        """Run the transaction in short steps, and return its reply. This is for transactions with
        many commands that touch no data, or with commands that visit all shards, such as KEYS."""
        session = self._session
        if session.database or shard_count == 1:
            shard = session.shards[0]
        commands, data = [], iter(self._data)
        plans: deque[FanOut | ReplyError | None] = deque()
        for queued in self._order:
            plans.append(plan := self._plan(*queued) if queued else None)
            if queued is None:
                commands.append(next(data))
            elif isinstance(plan, FanOut) and shard in plan.shards:
                commands.append(plan.args)
            yield None
        if not session.database and session.state.router.shard_count != shard_count:
            raise CommandError(SPLIT_MEANWHILE)
        replies: Reply = []
        if commands or watched:
            later = DeferredReply()
            replies = yield from _awaited(later, self._send(watched, commands, shard, later))
            if replies.__class__ is not list:
                return replies
        merged, left = [], iter(replies)
        size, most = 0, session.state.output_bytes_max
        for queued in self._order:
            plan = plans.popleft()  # freeing all plans at once would take long
            later = DeferredReply()
            if isinstance(plan, FanOut):
                own = next(left) if shard in plan.shards else None
                reply = plan.run(session, later, (shard, own), shard_count)
            elif queued is None:
                reply = next(left)
            else:
                reply = self._local(*queued, later) if plan is None else plan
            reply = yield from _awaited(later, reply)
            if size <= most + CLIENT_OUTPUT_PAUSE_BYTES:
                merged.append(reply)
                size += held_bytes(reply)
        return merged if len(merged) == len(self._order) else too_large(size, most)

    def _plan(
        self, local: LocalCommand[RedisSession], args: list[bytes]
    ) -> FanOut | ReplyError | None:
        """Return the requests to shards that a queued command such as KEYS needs, or its error.
        Return None if it needs no shard."""
        try:
            return local.plan(self._session, args) if local.plan else None
        except CommandError as error:
            return error.reply


def multi(session: RedisSession, args: list[bytes], waiter: ReplyWaiter) -> Reply:
    """Run MULTI: open a transaction, so that later commands are queued until EXEC."""
    if session.transaction is not None:
        raise CommandError("ERR MULTI calls can not be nested")
    session.transaction = Transaction(session)
    session.update_is_plain()
    return OK


def exec_(session: RedisSession, args: list[bytes], waiter: ReplyWaiter) -> Reply:
    """Run EXEC: execute the open transaction, once all earlier WATCH commands are answered."""
    transaction = session.transaction
    if transaction is None:
        raise CommandError("ERR EXEC without MULTI")
    if session.watches_in_flight:
        return BLOCKED
    reply: Reply = None
    try:
        if transaction.failed:
            raise CommandError("EXECABORT Transaction discarded because of previous errors.")
        reply = transaction.execute(waiter)
    finally:
        if reply is not BLOCKED:
            _forget(session)
    return reply


def discard(session: RedisSession, args: list[bytes], waiter: ReplyWaiter) -> Reply:
    """Run DISCARD: drop the open transaction and the connection's watches."""
    if session.transaction is None:
        raise CommandError("ERR DISCARD without MULTI")
    if session.watches_in_flight:
        return BLOCKED
    _forget(session)
    return OK


def _forget(session: RedisSession) -> None:
    """Drop the session's transaction and watches."""
    session.transaction = None
    session.watched = {}
    session.update_is_plain()


def unwatch(session: RedisSession, args: list[bytes], waiter: ReplyWaiter) -> Reply:
    """Run UNWATCH: forget the connection's watched keys, once earlier watches are answered."""
    if session.watches_in_flight:
        return BLOCKED
    session.watched = {}
    return OK


def watch(session: RedisSession, args: list[bytes], waiter: ReplyWaiter) -> Reply:
    """Run WATCH: register keys with their shard, so that EXEC fails if one is modified first."""
    if session.transaction is not None:
        raise CommandError("ERR WATCH inside MULTI is not allowed")
    _check_watched_database(session)
    keys = args[1:]
    (shard,) = _one_shard(session, [*keys, *session.watched])
    if len(session.watched) + len(keys) > CLIENT_WATCHED_KEYS_MAX:
        raise CommandError(f"ERR too many keys are watched, {CLIENT_WATCHED_KEYS_MAX} at most")
    mapped = MappedWaiter(waiter, partial(_watching, session, keys))
    session.watched_database = session.database
    session.watches_in_flight += 1
    try:
        reply = session.execute(_WATCH, [b"WATCH", *keys], shard, mapped)
    except CommandError:
        session.watches_in_flight -= 1
        raise
    return mapped.answer(reply)


def _watching(session: RedisSession, keys: list[bytes], reply: Reply) -> Reply:
    """Record the version that a shard has returned for a WATCH of these keys, and return the
    client's reply. Keys that were watched already keep their older version."""
    session.watches_in_flight -= 1
    if reply.__class__ is not int:
        return reply
    for key in keys:
        session.watched.setdefault(key, reply)
    return OK


COMMANDS: Final = (
    LocalCommand("MULTI", 1, multi, "fast immediate"),
    LocalCommand("EXEC", 1, exec_, "immediate"),
    LocalCommand("DISCARD", 1, discard, "fast immediate"),
    LocalCommand("WATCH", -2, watch, "fast immediate", _WATCH),
    LocalCommand("UNWATCH", 1, unwatch, "fast"),
)
