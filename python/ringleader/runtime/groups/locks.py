"""The questions that a replica asks its state machine about the locks of transactions.

A lock covers one hash slot. A *prepare* takes locks for a transaction across shards, and that
transaction's commit or abort releases them.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Generator
from typing import NamedTuple, Protocol


class Holder(NamedTuple):
    """A transaction that has or wants locks: its name on this shard, and its age.

    The lower age belongs to the older transaction.
    """

    name: bytes
    age: bytes


class Need(NamedTuple):
    """The slots that a command uses.

    Attributes:
        writes_all: whether it needs every slot.
        reads_all: whether it lists or counts all keys. It then waits only for the transactions that
            it finds prepared.
        holder: for a prepare, the transaction for which it locks `slots`.
    """

    slots: Collection[int]
    writes_all: bool = False
    reads_all: bool = False
    holder: Holder | None = None


class LockRules(Protocol):
    """Describes the locks of one state machine, and what its commands have to do with them."""

    #: The name of the command that takes locks.
    prepare: bytes

    def watch(self, on_unlock: Callable[[], None]) -> None:
        """Have a function called when locks are released. It may only schedule work."""
        ...

    def holder(self, slot: int) -> Holder | None:
        """Return the transaction that has locked a slot, or None."""
        ...

    def holders(self) -> dict[bytes, bytes]:
        """Return the age of each prepared transaction, by name."""
        ...

    def is_prepared(self, name: bytes) -> bool:
        """Return whether a transaction has locks."""
        ...

    def finding_need(self, args: list[bytes]) -> Generator[None, None, Need]:
        """Return the slots that a command uses, in short steps."""
        ...

    def is_read(self, args: list[bytes]) -> bool:
        """Return whether a command only reads."""
        ...

    def is_urgent(self, args: list[bytes]) -> bool:
        """Return whether a command helps to end transactions, and so must never be held."""
        ...

    def ended_by(self, args: list[bytes]) -> bytes | None:
        """Return the transaction that has no locks after this urgent command, or None."""
        ...

    def aborting(self, prepare: list[bytes]) -> list[bytes]:
        """Return the command that takes a prepare's place to record an abort, and locks nothing."""
        ...
