"""The interface of a shard's state machine, which executes batches of commands.

`store.Store` implements it.  Shards and routers know no commands: they ask the machine and its
table of commands.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence, Sized
from typing import Any, Protocol

from ringleader.consensus import driver


class RoutedCommand(Protocol):
    """The part of a command that routing needs.

    is_write    whether it may change the machine: then it goes through the log.
    """

    @property
    def is_write(self) -> bool: ...


class CommandTable(Protocol):
    """The table of a machine's commands; a module can be one."""

    def find(self, name: bytes, /) -> Any:
        """The `RoutedCommand` of this name, or None."""
        ...

    def may_grow(self, command: Any, args: list[bytes], /) -> bool:
        """Whether the command may need more memory: it is refused when there is none left."""
        ...

    def divided(
        self,
        command: Any,
        args: list[bytes],
        shard_of_slot: Sequence[int],
        children: Sequence[int],
        /,
    ) -> tuple[list[tuple[int, list[bytes]]], Callable[[list[Any]], Any]]:
        """For a command whose shard was split into `children`: its parts with their shards, and how
        their replies become one.  Raises `CommandError` if it cannot be divided."""
        ...


class ReplicaMachine(driver.StateMachine, Protocol):
    """A state machine with its own time.

    now         the latest time of any batch, in ms since 1970; it never goes back.
    answering   whether `apply` has to return replies; the shard sets it.
    expires     the items that have an expiry.  If empty, no read depends on the time.
    generation  rises with each split.  A batch that was encoded before it does nothing, and its
                result is None.
    """

    answering: bool
    generation: int

    @property
    def now(self) -> int: ...
    @property
    def expires(self) -> Sized: ...
    @property
    def count(self) -> int:
        """The number of keys or other items."""
        ...

    @property
    def size(self) -> int:
        """Approximate memory of the items, in bytes."""
        ...

    @property
    def next_due_ms(self) -> int | None:
        """When the next item expires.  An empty batch is enough to remove it."""
        ...

    def encode(self, time_ms: int, commands: list[list[bytes]], /) -> bytes:
        """The log entry that executes these commands at this time."""
        ...

    def read(self, args: list[bytes], *, hide_due_ms: int | None = None) -> Any:
        """The reply to a read.  Items that expire by `hide_due_ms` are hidden."""
        ...

    def is_due(self, command: Any, args: list[bytes], wall_ms: int) -> bool:
        """Whether the command reads an item that is due by `wall_ms`, but not yet removed."""
        ...
