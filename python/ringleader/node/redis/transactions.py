"""MULTI, EXEC, DISCARD, WATCH, UNWATCH: transactions on the keys of one slot.

The commands that MULTI queues go to the shard as one command, EXEC, which is one step of the state
machine.  Nothing runs between them, and after a crash all or none have taken effect.  WATCH also
goes through the log, and returns a version.  EXEC carries that version, and does nothing if a
watched key was modified since.  So both survive leader changes.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from ringleader.limits import (
    CLIENT_WATCHED_KEYS_MAX,
    TRANSACTION_BYTES_MAX,
    TRANSACTION_COMMANDS_MAX,
)
from ringleader.node.cluster.slots import slot_of
from ringleader.node.redis.dispatch import Local, wrong_arity
from ringleader.node.redis.session import CROSSSLOT
from ringleader.node.redis.waiters import BLOCKED
from ringleader.node.replies import OK, CommandError, Reply
from ringleader.node.shards.routing import Mapped, Waiting
from ringleader.node.store.commands import (
    INTERNAL,
    Command,
    check_level,
    check_sizes,
    has_arity,
    keys_of,
)
from ringleader.node.store.internal import exec_args

if TYPE_CHECKING:
    from ringleader.node.redis.session import Session

_EXEC: Final = INTERNAL[b"EXEC"]
_WATCH: Final = INTERNAL[b"WATCH"]
#: Minimum overhead of an argument, so that empty ones count too.
_ARGUMENT_BYTES: Final = 8
_NOT_HERE: Final = "ERR Command not allowed inside a transaction"


class Transaction:
    """The commands queued since MULTI.

    Attributes:
        failed: a command was refused; EXEC will be, too.
    """

    __slots__ = ("_bytes", "_data", "_order", "_session", "_slot", "failed")

    def __init__(self, session: Session) -> None:
        self.failed = False
        self._session = session
        #: Commands for the shard.
        self._data: list[list[bytes]] = []
        #: All commands in order: a local one, or None for the next one of `_data`.
        self._order: list[tuple[Local, list[bytes]] | None] = []
        self._slot = -1
        self._bytes = 0

    @property
    def command_count(self) -> int:
        return len(self._order)

    @property
    def held_bytes(self) -> int:
        return self._bytes

    def queue(self, command: Command | None, local: Local | None, args: list[bytes]) -> Reply:
        """Queue a command whose arity was checked.

        Raises:
            CommandError: it cannot be part of a transaction, or not of this one.
        """
        self._bytes += sum(map(len, args)) + _ARGUMENT_BYTES * len(args)
        if self._bytes > TRANSACTION_BYTES_MAX or len(self._order) >= TRANSACTION_COMMANDS_MAX:
            raise CommandError(
                f"ERR the transaction is too large: at most {TRANSACTION_COMMANDS_MAX} commands "
                f"and {TRANSACTION_BYTES_MAX} bytes"
            )
        if local is not None and local.is_alone:
            raise CommandError(_NOT_HERE)
        translated = local.translated(args) if local is not None else None
        if translated is not None:
            command, args = translated
        if command is None:
            assert local is not None
            self._order.append((local, args))
            return "QUEUED"
        if not has_arity(command, args):
            raise wrong_arity(args[0])
        check_level(command, self._session.service.cluster.level.in_force)
        check_sizes(command, args)
        slots = {slot_of(key) for key in keys_of(command, args)}
        if self._slot >= 0:
            slots.add(self._slot)
        if len(slots) != 1:
            raise CommandError(CROSSSLOT)
        self._slot = slots.pop()
        self._data.append(args)
        self._order.append(None)
        return "QUEUED"

    def execute(self, waiter: Waiting) -> Reply:
        """The replies of all commands, or PENDING.

        Raises:
            CommandError: the watched keys are in another slot.
        """
        session = self._session
        watched = session.watched
        slots = {slot_of(key) for key in watched}
        if self._slot >= 0:
            slots.add(self._slot)
        if not slots:
            return self._merge([], waiter)
        if len(slots) > 1:
            raise CommandError(CROSSSLOT)
        shard = session.service.router.shard_of_slot[slots.pop()]
        mapped = Mapped(waiter, partial(self._answered, waiter))
        args = exec_args(watched.items(), self._data)
        return mapped.answer(session.execute(_EXEC, args, shard, mapped))

    def _answered(self, waiter: Waiting, reply: Reply) -> Reply:
        """Merge the shard's replies with those of the local commands."""
        return self._merge(reply, waiter) if reply.__class__ is list else reply

    def _merge(self, replies: list[Reply], waiter: Waiting) -> Reply:
        if len(replies) == len(self._order):
            return replies
        left = iter(replies)
        merged: list[Reply] = []
        for queued in self._order:
            if queued is None:
                merged.append(next(left))
                continue
            local, args = queued
            if local.run is unwatch:  # EXEC has already cleared the watches
                merged.append(OK)
                continue
            try:
                merged.append(local.run(self._session, args, waiter))
            except CommandError as error:
                merged.append(error.reply)
        return merged


def multi(session: Session, args: list[bytes], waiter: Waiting) -> Reply:
    if session.transaction is not None:
        raise CommandError("ERR MULTI calls can not be nested")
    session.transaction = Transaction(session)
    session.settle_plain()
    return OK


def exec_(session: Session, args: list[bytes], waiter: Waiting) -> Reply:
    transaction = session.transaction
    if transaction is None:
        raise CommandError("ERR EXEC without MULTI")
    if session.watches_under_way:
        return BLOCKED
    try:
        if transaction.failed:
            raise CommandError("EXECABORT Transaction discarded because of previous errors.")
        return transaction.execute(waiter)
    finally:
        _forget(session)


def discard(session: Session, args: list[bytes], waiter: Waiting) -> Reply:
    if session.transaction is None:
        raise CommandError("ERR DISCARD without MULTI")
    if session.watches_under_way:
        return BLOCKED
    _forget(session)
    return OK


def _forget(session: Session) -> None:
    session.transaction = None
    session.watched = {}
    session.settle_plain()


def unwatch(session: Session, args: list[bytes], waiter: Waiting) -> Reply:
    if session.watches_under_way:
        return BLOCKED
    session.watched = {}
    return OK


def watch(session: Session, args: list[bytes], waiter: Waiting) -> Reply:
    if session.transaction is not None:
        raise CommandError("ERR WATCH inside MULTI is not allowed")
    keys = args[1:]
    slots = {slot_of(key) for key in keys} | {slot_of(key) for key in session.watched}
    if len(slots) != 1:
        raise CommandError(CROSSSLOT)
    if len(session.watched) + len(keys) > CLIENT_WATCHED_KEYS_MAX:
        raise CommandError(f"ERR too many keys are watched, {CLIENT_WATCHED_KEYS_MAX} at most")
    mapped = Mapped(waiter, partial(_watching, session, keys))
    shard = session.service.router.shard_of_slot[slots.pop()]
    session.watches_under_way += 1
    try:
        reply = session.execute(_WATCH, [b"WATCH", *keys], shard, mapped)
    except CommandError:
        session.watches_under_way -= 1
        raise
    return mapped.answer(reply)


def _watching(session: Session, keys: list[bytes], reply: Reply) -> Reply:
    """Record the version `reply` for the keys.  Keys already watched keep their older one."""
    session.watches_under_way -= 1
    if reply.__class__ is not int:
        return reply
    for key in keys:
        session.watched.setdefault(key, reply)
    return OK


COMMANDS: Final = (
    Local("MULTI", 1, multi, "fast immediate"),
    Local("EXEC", 1, exec_, "immediate"),
    Local("DISCARD", 1, discard, "fast immediate"),
    Local("WATCH", -2, watch, "fast immediate", _WATCH),
    Local("UNWATCH", 1, unwatch, "fast"),
)
