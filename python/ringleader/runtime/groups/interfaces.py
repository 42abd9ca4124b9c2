"""What a `Replica` needs from its node, and what it reports."""

from __future__ import annotations

from typing import NamedTuple, Protocol


class ReplicaClock(Protocol):
    """A shard's source of time.

    now_s       seconds of a clock that never goes back and runs while the process is stopped.
    wall_ms     milliseconds since 1970.
    """

    def now_s(self) -> float: ...
    def wall_ms(self) -> int: ...
    def catch_up(self) -> float:
        """Report all elapsed ticks to every driver.  Returns `now_s()`."""
        ...


class CommandMeter(Protocol):
    """Counts commands; implemented by `metrics.Metrics`."""

    def commands(
        self, kind: str, outcome: str, count: int, seconds: float | None = None
    ) -> None: ...


class NullMeter:
    """Counts nothing."""

    def commands(self, kind: str, outcome: str, count: int, seconds: float | None = None) -> None:
        pass


class ReplicaStatus(NamedTuple):
    """One replica of a group, at one moment.

    role        "leader", "follower", "candidate" or "learner".
    term        the term or ballot.
    commit      index of the last entry that this replica knows to be committed.
    applied     index of the last entry that its machine has applied.
    lag         on a leader: how many entries each other replica lacks.
    has_lease   whether it reads without asking a quorum.
    """

    role: str
    term: int
    commit: int
    applied: int
    lag: dict[str, int]
    has_lease: bool
