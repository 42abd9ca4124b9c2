"""What a cell needs from its node: settings, a consensus group, peers and a clock."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Protocol

from ringleader.limits import CELL_CHECKPOINT_LEVEL, CLIENTS_BYTES_MAX
from ringleader.services.locks.commands import Bounds, Command, Message


@dataclass(frozen=True, kw_only=True)
class CellSettings:
    """The settings of one replica.

    Attributes:
        name, replicas: this node, and all nodes of the cell.
        bounds: in force while this node leads.
        election_s: the group's election timeout; waits for the leader are multiples of it.
        request_timeout_s: a connection is closed if the log takes none of its commands for so long.
        clients_bytes_max: the memory for all connections; watches may take a part of it.
        password: what a connection must show as the user "default"; b"": none.
        super_password: of the user "super", whom no ACL restricts; b"": no such user.
        second_password, second_super_password: are accepted too; b"": none.
        all_words: also answer the four-letter words that show sessions and paths.
        level: returns the cluster's feature level.
        measure: returns further values for `mntr`, which only the node knows.
        random: returns so many random bytes.
    """

    name: str
    replicas: tuple[str, ...]
    bounds: Bounds = field(default_factory=Bounds)
    election_s: float = 0.15
    request_timeout_s: float = 5.0
    timeout_ms_min: int = 2_000
    timeout_ms_max: int = 60_000
    watches_max: int = 100_000
    clients_bytes_max: int = CLIENTS_BYTES_MAX
    password: bytes = field(default=b"", repr=False)
    super_password: bytes = field(default=b"", repr=False)
    second_password: bytes = field(default=b"", repr=False)
    second_super_password: bytes = field(default=b"", repr=False)
    all_words: bool = False
    level: Callable[[], int] = lambda: CELL_CHECKPOINT_LEVEL
    measure: Callable[[], dict[str, int]] = dict
    random: Callable[[int], bytes] = os.urandom


class ConsensusGroup(Protocol):
    """The consensus group, as one replica sees it."""

    def leadership(self) -> tuple[str | None, int]:
        """The leader that this replica knows of, and the term."""
        ...

    def propose(self, commands: Sequence[Command]) -> None:
        """Queue commands for the log.  They may be lost."""
        ...

    def admit(self) -> None:
        """Go on with commands that `propose` had no room for.  Called in each turn."""
        ...

    def when_current(self, call: Callable[[], None]) -> None:
        """Call once the machine has all that was committed before now; maybe at once, or never."""
        ...

    def send(self, node: str, message: Message) -> None:
        """Send to a replica, which may be this one.  The message may be lost."""
        ...

    def wake(self) -> None:
        """Ask for `Cell.turn` and `Cell.flush` soon."""
        ...

    def now_s(self) -> float:
        """A steady clock, which also runs while the process is stopped."""
        ...

    def time_ms(self) -> int:
        """The time that the next batch would have."""
        ...
