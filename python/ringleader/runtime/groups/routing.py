"""The interface between a client's session and its node: commands in, replies out.

A `Session` passes each data command and its shard to `CommandRouter.execute`, which
returns a reply or
`PENDING`.  After `PENDING`, the command's waiter is resolved later, exactly once.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, Protocol, final

from ringleader.runtime.base.replies import Reply
from ringleader.runtime.base.scheduler import Scheduler
from ringleader.runtime.datadir.level import Level
from ringleader.runtime.groups.machine import RoutedCommand


@final
class _Pending:
    """The type of `PENDING`."""

    __slots__ = ()

    def __repr__(self) -> str:
        return "PENDING"


#: Returned instead of a reply: the waiter will get it later.
PENDING: Final = _Pending()


class ReplyWaiter(Protocol):
    """Receives the reply to a `PENDING` command."""

    def resolve(self, reply: Reply) -> None: ...


@final
class Origin:
    """One client's connection, as a router sees it.

    Attributes:
        readonly: its reads may be answered by any replica that is no older than `lag_max_s`.
        is_closed: nobody waits for replies any more.
        is_paused: one of its READONLY reads waits for its turn on a replica that is recent enough.
            No further command may begin until it is answered, or it could see a later write.
        pending, remote: the router's state, by shard.  The sequence number of the last command in
            the local queue; and (count, node, epoch) of the commands on another node.
    """

    __slots__ = ("is_closed", "is_paused", "lag_max_s", "pending", "readonly", "remote")

    def __init__(self, lag_max_s: float) -> None:
        self.readonly = False
        self.is_closed = False
        self.is_paused = False
        self.lag_max_s = lag_max_s
        self.pending: dict[int, int] = {}
        self.remote: dict[int, tuple[int, str, int]] = {}


@dataclass(frozen=True, slots=True)
class NodeView:
    """A node of the cluster, as this node sees it; `id` has 40 hexadecimal digits."""

    name: str
    id: str
    host: str
    port: int
    dc: str = ""
    zone: str = ""
    alive: bool = True
    peer_port: int = 0
    second_port: int = 0


@dataclass(frozen=True, slots=True)
class ShardView:
    """A shard: its inclusive slot ranges, its leader if known, its replicas, and the leader's term.
    `replicas` may or may not include the leader."""

    number: int
    ranges: tuple[tuple[int, int], ...]
    leader: str | None
    replicas: tuple[str, ...]
    term: int = 0


@dataclass(frozen=True, slots=True)
class Topology:
    nodes: tuple[NodeView, ...]
    shards: tuple[ShardView, ...]
    #: Of the cluster map; 0 without one.
    epoch: int = 0
    by_name: Mapping[str, NodeView] = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        object.__setattr__(self, "by_name", {node.name: node for node in self.nodes})


class CommandRouter(Protocol):
    """Routes commands to shards.

    Attributes:
        shard_of_slot: the shard of each of the 16384 slots.  A split changes it in place.
    """

    shard_count: int
    shard_of_slot: list[int]
    scheduler: Scheduler

    def execute(
        self,
        origin: Origin,
        command: RoutedCommand,
        args: list[bytes],
        number: int,
        waiter: ReplyWaiter,
    ) -> Reply:
        """The command's reply, or `PENDING`.  Its keys must all be in shard `number`, and its arity
        checked."""
        ...

    def execute_after_split(
        self,
        old_count: int,
        origin: Origin,
        command: RoutedCommand,
        args: list[bytes],
        number: int,
        waiter: ReplyWaiter,
    ) -> Reply:
        """`execute` on what has become of shard `number` since there were `old_count` shards."""
        ...

    def begin_writes(
        self,
        origin: Origin,
        commands: list[list[bytes]],
        number: int,
        waiters: Sequence[ReplyWaiter],
    ) -> bool:
        """`execute` for several writes on one shard.  True: all are `PENDING`.  False: nothing was
        done; call `execute` for each."""
        ...

    def known_leader(self, number: int) -> str | None:
        """The node that leads a shard, if it is known."""
        ...

    def wait(self, origin: Origin, count: int, timeout_ms: int, waiter: ReplyWaiter) -> Reply:
        """The number of followers that hold all writes of this connection.  `PENDING` until there
        are `count`, or until the timeout (0: never)."""
        ...


def execute_deferred(
    router: CommandRouter,
    old_count: int,
    origin: Origin,
    command: RoutedCommand,
    args: list[bytes],
    number: int,
    waiter: ReplyWaiter,
) -> Reply:
    """`execute` for a job that chose the shard in an earlier turn, when there were `old_count`."""
    if router.shard_count == old_count:
        return router.execute(origin, command, args, number, waiter)
    return router.execute_after_split(old_count, origin, command, args, number, waiter)


class Backups(Protocol):
    """Serves CLUSTER BACKUP; see `node.backup.source`."""

    def begin(self, origin: Origin, group: int, password: bytes, waiter: ReplyWaiter) -> Reply: ...
    def layout(self) -> bytes: ...
    def next(self, origin: Origin, waiter: ReplyWaiter) -> Reply: ...


class ClusterInfo(Protocol):
    """The node and its cluster, for INFO and CLUSTER."""

    name: str
    dc: str
    level: Level

    @property
    def backups(self) -> Backups: ...

    def topology(self) -> Topology: ...

    def info(self) -> Mapping[str, Mapping[str, Any]]:
        """The sections of INFO: name -> field -> value."""
        ...

    def raise_level(self, to: int) -> list[str]:
        """Raise the level of the whole cluster.  Returns the obstacles, or [] on success."""
        ...


@final
class MappedWaiter:
    """A waiter that passes on `change(reply)`."""

    __slots__ = ("_change", "_waiter")

    def __init__(self, waiter: ReplyWaiter, change: Callable[[Reply], Reply]) -> None:
        self._waiter = waiter
        self._change = change

    def resolve(self, reply: Reply) -> None:
        self._waiter.resolve(self._change(reply))

    def answer(self, reply: Reply) -> Reply:
        """Apply `change` to the result of `execute`, unless that is `PENDING`."""
        return reply if reply is PENDING else self._change(reply)


@final
class Gather:
    """Collects the replies to the parts of a command, and merges them."""

    __slots__ = ("_merge", "_missing_count", "_replies", "_waiter", "_waiting")

    def __init__(
        self, waiter: ReplyWaiter, part_count: int, merge: Callable[[list[Reply]], Reply]
    ) -> None:
        self._waiter = waiter
        self._merge = merge
        self._replies: list[Reply] = [PENDING] * part_count
        self._missing_count = part_count
        self._waiting = False

    def part(self, index: int) -> GatherPart:
        return GatherPart(self, index)

    def put(self, index: int, reply: Reply) -> None:
        """The reply of a part; `PENDING` when it will come through `GatherPart.resolve`."""
        if reply is PENDING:
            return
        self._replies[index] = reply
        self._missing_count -= 1
        if self._missing_count == 0 and self._waiting:
            self._waiter.resolve(self._merge(self._replies))

    def answer(self) -> Reply:
        """The merged reply, or `PENDING`.  Call it after starting all parts."""
        if self._missing_count == 0:
            return self._merge(self._replies)
        self._waiting = True
        return PENDING


@final
class GatherPart:
    """The waiter of one part of a `Gather`."""

    __slots__ = ("_gather", "_index")

    def __init__(self, gather: Gather, index: int) -> None:
        self._gather = gather
        self._index = index

    def resolve(self, reply: Reply) -> None:
        self._gather.put(self._index, reply)
