"""What an `Agent` needs from its node.  The real node and the simulator both provide it."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Protocol

import msgspec

from ringleader.consensus.driver import Driver, StateMachine
from ringleader.runtime.membership.map.cluster_map import ClusterMap
from ringleader.services.store.split_log import SplitLog


class LocalReplica(msgspec.Struct, frozen=True):
    """A replica on this node's disk.

    life        the life to which the group's log belongs.
    founders    the member ids with which the group began.  Empty if this replica joined later.
    is_out      its group has confirmed that it is no member, or its first log is not whole yet.
                After a restart, it is dropped.
    children    the shards that were split off it while it was on this disk.
    """

    replica_id: int = msgspec.field(name="life", default=0)
    initial_members: tuple[str, ...] = msgspec.field(name="founders", default=())
    is_discarded: bool = msgspec.field(name="is_out", default=False)
    children: tuple[int, ...] = ()


class AgentState(msgspec.Struct, frozen=True):
    """An agent's durable state: the newest map that it knows, and its replicas by group.

    `held` describes the logs.  Whoever discards the logs must empty it first.  The agent then
    reports its replicas as lost, and they are made anew.
    """

    map: ClusterMap | None = None
    held: dict[int, LocalReplica] = {}


class AgentEnvironment(Protocol):
    """No method blocks.  `done` is called at once or later, and never after a failure.

    The agent relies on leases: the host reports all elapsed ticks to the drivers before each call.
    """

    @property
    def name(self) -> str: ...

    def active_level(self) -> int:
        """The feature level that is in force on this node.  The map's level follows it."""

    def make_admin_key(self) -> bytes:
        """Return a new admin key that nobody can guess."""

    def now_s(self) -> float:
        """Seconds of a clock that never goes back."""

    def wall_ms(self) -> int:
        """Milliseconds since 1970."""

    def send(self, node: str, data: bytes) -> None:
        """Pass bytes to `Agent.receive` of another node.  They may be lost, late or repeated."""

    def is_up(self, node: str) -> bool:
        """Whether another node is connected, answers, and is not stopping."""

    def save(self, kept: AgentState, done: Callable[[], None]) -> None:
        """Replace the durable state atomically.  No second call comes before `done`."""

    def use_map(self, map: ClusterMap) -> None:
        """Route and connect by this map.  It is committed, but may not be saved here yet."""

    def start_replica(
        self,
        group: int,
        replica_id: int,
        initial_members: Sequence[str],
        machine: StateMachine | None,
    ) -> Driver:
        """Run a replica from its log, which may be empty, or return the one that runs already.

        The host ticks the driver, and gives it the messages for this life.  The agent sets the
        priorities.  `machine` is given only for the map group.
        """

    def prepare_split(self, group: int) -> SplitLog:
        """Begin the first log of a shard that is split off.  `begin` or `drop` follows."""

    def drop_replica(self, group: int, done: Callable[[], None]) -> None:
        """Stop the replica if it runs, and durably delete its log and snapshots, if any."""

    def size(self, group: int) -> int:
        """About how many bytes a snapshot of this running shard or cell has."""

    def memory(self, group: int) -> int:
        """About how many bytes this running shard or cell takes in memory."""

    def log(self, event: str, **fields: object) -> None:
        """Tell the operator."""
