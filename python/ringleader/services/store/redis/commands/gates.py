"""Admits the data commands that need a feature level, or that change before they enter the log.

The session's fast path does neither. So such a command starts as a `LocalCommand`. A level never
falls, so after the first call that it allows, the node's table gets the command's ordinary row,
if that is all it needs. A pop needs more while a database has `redeliver on`, and a command with
several keys may rely on the only shard of database 0 (`policy.py`).
"""

from __future__ import annotations

from typing import Final

from ringleader.runtime.base.replies import Reply
from ringleader.runtime.groups.routing import ReplyWaiter
from ringleader.services.store.machine import commands
from ringleader.services.store.machine.commands import (
    SUCCESSORS,
    DataCommand,
    as_logged,
    check_level,
    keys_of,
)
from ringleader.services.store.machine.deliveries import POPS
from ringleader.services.store.redis.dispatch import LocalCommand, fast_count
from ringleader.services.store.redis.session import RedisSession


def _gate(command: DataCommand) -> LocalCommand[RedisSession]:
    """Build the local command that checks the level for a data command, and prepares it."""
    is_ordinary = "random" not in command.flags and command not in SUCCESSORS
    is_ordinary &= command.first_key < abs(command.arity)  # XGROUP HELP has no key
    has_several_keys = command.first_key != command.last_key

    def run(session: RedisSession, args: list[bytes], waiter: ReplyWaiter) -> Reply:
        """Run the command on the shard of its keys, if the feature level allows it."""
        check_level(command, level := session.state.cluster.level.active)
        if len(args) <= command.first_key:
            return command.run(None, args)
        if has_several_keys:
            session.state.policy.note_keys(session.database, command.name, keys_of(command, args))
        elif is_ordinary and not (
            command.name in POPS and session.state.blocking.redelivery.databases
        ):
            table, name = session.state.table, command.name
            table[name] = table[name.lower()] = (command, fast_count(command), None)
        return session.route(*as_logged(command, args, level), waiter)

    def translate(args: list[bytes], level: int) -> tuple[DataCommand, list[bytes]] | None:
        """Return the command as a transaction runs it. The transaction checks the level."""
        return as_logged(command, args, level) if len(args) > command.first_key else None

    flags = " ".join(command.flags)
    return LocalCommand(command.name.decode(), command.arity, run, flags, command, translate)


COMMANDS: Final = tuple(_gate(command) for command in commands.COMMANDS.values() if command.level)
