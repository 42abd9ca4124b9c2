"""Admits the data commands that need a feature level, or a seed before they enter the log.

The session's fast path checks neither. So such a command starts as a `LocalCommand`. A level never
falls, so after the first call that it allows, the node's table gets the command's ordinary row.
"""

from __future__ import annotations

from typing import Final

from ringleader.runtime.base.replies import Reply
from ringleader.runtime.groups.routing import ReplyWaiter
from ringleader.services.store.machine import commands
from ringleader.services.store.machine.commands import DataCommand, check_level, seeded
from ringleader.services.store.redis.dispatch import LocalCommand, fast_count
from ringleader.services.store.redis.session import RedisSession


def _gate(command: DataCommand) -> LocalCommand[RedisSession]:
    """Build the local command that checks the level for a data command, and adds its seed."""

    def run(session: RedisSession, args: list[bytes], waiter: ReplyWaiter) -> Reply:
        """Run the command on the shard of its keys, if the feature level allows it."""
        check_level(command, session.state.cluster.level.active)
        if "random" not in command.flags:
            table, name = session.state.table, command.name
            table[name] = table[name.lower()] = (command, fast_count(command), None)
        return session.route(command, seeded(command, args), waiter)

    def translate(args: list[bytes], level: int) -> tuple[DataCommand, list[bytes]]:
        """Return the command as a transaction runs it. The transaction checks the level."""
        return command, seeded(command, args)

    flags = " ".join(command.flags)
    return LocalCommand(command.name.decode(), command.arity, run, flags, command, translate)


COMMANDS: Final = tuple(_gate(command) for command in commands.COMMANDS.values() if command.level)
