"""Checks the commands of a Redis client against the rights of its user."""

from __future__ import annotations

from typing import Any, Final

from ringleader.runtime.base.replies import CommandError
from ringleader.services.store.machine.commands import DataCommand
from ringleader.services.store.machine.rights import Refusal, Rights
from ringleader.services.store.redis.databases import uses_database
from ringleader.services.store.redis.dispatch import LocalCommand

#: As in Redis, a client is not told which of its keys or channels was refused. ACL LOG has that.
_UNNAMED: Final = ("key", "channel")


def refusal_of(
    rights: Rights,
    command: DataCommand | None,
    local: LocalCommand[Any] | None,
    args: list[bytes],
    database: int,
) -> Refusal | None:
    """Return why a client in a database may not run a command whose arity is right, or None.

    Raises:
        CommandError: the arguments are so wrong that the keys are unknown.
    """
    return rights.refusal(command, args, database if uses_database(command, local) else None)


def no_permission(user: str, refusal: Refusal) -> CommandError:
    """Return Redis's error for a refusal."""
    if refusal.reason in _UNNAMED:
        return CommandError(f"NOPERM No permissions to access a {refusal.reason}")
    return CommandError(f"NOPERM {refusal.text(user)}")
