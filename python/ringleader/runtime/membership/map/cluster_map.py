"""The cluster map: nodes, policy, the place of every replica, and the work under way.

The map is intention and routing.  Only a group's own log says who votes in it.

A `ClusterMap` never changes: its methods return a new one.

Times are ms of the coordinator's wall clock.  They decide when something is tried, never whether
it is safe.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from enum import IntEnum
from typing import Annotated, Final, Literal, TypeVar

import msgspec
from msgspec import Meta, Struct
from msgspec.structs import replace

from ringleader import limits
from ringleader.errors import FormatError
from ringleader.limits import CELL_GROUP
from ringleader.runtime.config.slots import SLOTS
from ringleader.runtime.datadir.replica_ids import REPLICA_ID_MAX

#: The group that replicates the map.  Shards have the numbers below it.
MAP_GROUP: Final = limits.SHARDS_MAX
#: The fields of `NodeDescriptor` that are ports. These strings are stored and sent.
PORTS: Final = ("port", "peer_port", "http_port", "locks_port", "second_port")

Count = Annotated[int, Meta(ge=0)]
Port = Annotated[int, Meta(ge=0, le=65535)]
_V = TypeVar("_V")
_DISK_ID: Final = re.compile(f"[0-9a-f]{{{2 * limits.DISK_ID_BYTES}}}")


def is_disk_id(text: str) -> bool:
    """Whether this is the id of a disk, as the map writes it."""
    return _DISK_ID.fullmatch(text) is not None


def total_replicas(replicas: int | Mapping[str, int]) -> int:
    """Return the number of replicas of one shard, given as a total or by datacenter."""
    return replicas if isinstance(replicas, int) else sum(replicas.values())


class MoveStep(IntEnum):
    """The steps of a move.  From DELETE on, see `GroupDescriptor.pending_deletes`."""

    MAKE = 1
    LEARN = 2
    COPY = 3
    CATCH_UP = 4
    LEAD = 5
    SWAP = 6
    ROUTE = 7
    DELETE = 8


class MapHeader(Struct, frozen=True, omit_defaults=True):
    """What holds for the whole cluster.

    Attributes:
        cluster_id: never changes.
        level: the feature level in force.  A node of a release that does not know it cannot join.
        admin_key: the cluster's first admin key.  It never changes; `key` is the one in force.
        cell_founders: the first members of the lock service.
        rotated_key, rotations: the admin key after the last rotation, and their number (`keys`).
    """

    name: str
    cluster_id: bytes = b""
    consensus: str = "raft"
    level: int = 4
    admin_key: bytes = b""
    cell_initial_members: tuple[str, ...] = msgspec.field(name="cell_founders", default=())
    rotated_key: bytes = b""
    rotations: Count = 0

    @property
    def key(self) -> bytes:
        """The admin key in force."""
        return self.rotated_key if self.rotations else self.admin_key

    def __repr__(self) -> str:
        return f"Head({self.name!r})"  # the rest may be secret


class Policy(Struct, frozen=True, omit_defaults=True):
    """What the operator asks of the cluster.

    Attributes:
        replicas: of each shard, in total or by datacenter.
        leaders: datacenters, most preferred first.
        cell_replicas: of the lock service; 0: five, or as many as are of use.
        rate: bytes per second that one node sends for moves.
        moves: at a time, to one node and from one node.
        repair_after_s: how long a node is gone before its replicas are made anew; 0: never.
        moved: who gets -MOVED; "auto": cluster clients.
        shards: split until there are this many; 0: no split is wanted.
    """

    replicas: int | dict[str, int] = 3
    leaders: tuple[str, ...] = ()
    cell_replicas: Count = 0
    rate: Annotated[int, Meta(ge=1)] = 32_000_000
    moves: Annotated[int, Meta(ge=1)] = 2
    repair_after_s: Count = 1800
    moved: Literal["auto", "always", "never"] = "auto"
    paused: bool = False
    shards: Count = 0


class NodeDescriptor(Struct, frozen=True, omit_defaults=True):
    """One node.  Its place and addresses are as in `NodeConfig`.

    Attributes:
        disk: the id of its directory; "": not known yet.
        knows: the highest level of its release.
        leaving: it gets no replicas, and is forgotten once it has none.
        is_gone: it is leaving, and is written off in groups of two.  That is never taken back.
        drained_until_ms: if not 0, it should lead nothing, and is not repaired.  The coordinator
            sets it back to 0, so readers need no clock.
        filed: the fields that follow the cluster file (`effective`).  A founder's name always does.
    """

    name: str
    dc: str = ""
    zone: str = ""
    host: str = ""
    port: Port = 0
    peer_port: Port = 0
    http_port: Port = 0
    weight: Annotated[float, Meta(ge=0, le=1e300)] = 1.0
    locks_port: Port = 0
    second_port: Port = 0
    disk: str = ""
    knows: int = 4
    leaving: bool = False
    is_gone: bool = False
    drained_until_ms: Count = 0
    file_fields: tuple[str, ...] = msgspec.field(name="filed", default=())

    @property
    def disk_id(self) -> bytes:
        """The bytes of `disk`; empty if unknown.  An older release may have recorded any text."""
        return bytes.fromhex(self.disk) if is_disk_id(self.disk) else b""

    @property
    def has_joined(self) -> bool:
        """Whether it is no founder.  Then another disk under its name is an earlier node's."""
        return not self.file_fields


class Invitation(Struct, frozen=True, omit_defaults=True):
    """The right of one machine to join under a name.

    Attributes:
        node: its name, place and weight.
        secret: what the machine has to prove.
        replaces: the node whose replicas it takes; "": it takes its share.
        disk: of the machine that used it.  Only that one may ask again, as it does after a crash.
    """

    node: NodeDescriptor
    secret: bytes
    expires_ms: int
    replaces: str = ""
    disk: str = ""

    def __repr__(self) -> str:
        return f"Invitation({self.node.name!r})"


class ReplicaDescriptor(Struct, frozen=True, array_like=True, order=True, gc=False):
    """One replica of a group.  Founders have life 0.  No other life is used twice in a group."""

    node: str
    replica_id: Annotated[int, Meta(ge=0, le=REPLICA_ID_MAX)] = (
        0  # a higher one has no room on the wire
    )

    @property
    def member(self) -> str:
        """Its id in the group's core."""
        return f"{self.node}#{self.replica_id}" if self.replica_id else self.node


class Move(Struct, frozen=True, omit_defaults=True):
    """A replica on its way.  Without a source the group grows; without a target it shrinks.

    Attributes:
        step, since_ms: the last step recorded, and when.  A new coordinator does not trust it.
        undo: take the move back, unless its swap has happened.
    """

    source: ReplicaDescriptor | None
    target: ReplicaDescriptor | None
    step: MoveStep = MoveStep.MAKE
    since_ms: int = 0
    undo: bool = False


class GroupDescriptor(Struct, frozen=True, omit_defaults=True):
    """A shard, the cell or the map group.

    Attributes:
        replicas: preferred leaders first.  A move changes them only at ROUTE.
        start, stop: its slots, as in `range`.
        generation: rises with each split.
        next_life: above every life that the group ever had.
        goal: the nodes that should hold it, preferred leaders first; (): it stays where it is.
        job: the one that the goal belongs to.
        debts: former replicas that their nodes have not deleted yet.
        is_next: it is the next to be split, and its replicas prepare that.
        parent: the shard that it is being split off, until a majority of its replicas runs.
    """

    number: Count
    replicas: tuple[ReplicaDescriptor, ...]
    start: Count = 0
    stop: Count = 0
    generation: Count = 0
    next_replica_id: Count = msgspec.field(name="next_life", default=1)
    goal: tuple[str, ...] = ()
    job: Count = 0
    move: Move | None = None
    pending_deletes: tuple[ReplicaDescriptor, ...] = msgspec.field(name="debts", default=())
    parent: Count | None = None
    is_next: bool = False

    @property
    def slots(self) -> range:
        """Empty for the cell and the map group."""
        return range(self.start, self.stop)

    @property
    def nodes(self) -> tuple[str, ...]:
        """The nodes of `replicas`."""
        return tuple([replica.node for replica in self.replicas])

    def on(self, node: str) -> ReplicaDescriptor | None:
        """The replica that this node should run: the target of the move, or one of `replicas`."""
        if self.move and self.move.target and self.move.target.node == node:
            return self.move.target
        return next((replica for replica in self.replicas if replica.node == node), None)


class AdminJob(Struct, frozen=True, omit_defaults=True):
    """A wish that takes time.

    Attributes:
        kind: "add", "remove", "replace", "set", "rebalance", "repair" or "split".
        title: for people, such as "add eu-4".
        node: the one that it is about, if any.
        moves_done: routed so far.
        moves, bytes: in all, as planned.
        before: the replicas of the policy, if the job changed them: for `cancel`.
        note: why it falls short of its wish; "": it does not.
    """

    id: Count
    kind: str
    title: str
    node: str = ""
    state: Literal["running", "done", "cancelled"] = "running"
    started_ms: int = 0
    ended_ms: int = 0
    moves_done: Count = 0
    moves: Count = 0
    bytes: Count = 0
    before: int | dict[str, int] | None = None
    note: str = ""


class ClusterMap(Struct, frozen=True, omit_defaults=True):
    """The cluster at one epoch.  Never change its dicts.

    Attributes:
        epoch: 0 only in `EMPTY`.  Methods keep it; `changed` raises it.
        jobs: those that run, and the last few that ended.
        removed: the disks of the last nodes that were removed, by name.
    """

    head: MapHeader
    epoch: Count = 0
    policy: Policy = Policy()
    nodes: dict[str, NodeDescriptor] = {}
    groups: dict[int, GroupDescriptor] = {}
    jobs: dict[int, AdminJob] = {}
    invitations: dict[str, Invitation] = {}
    removed: dict[str, str] = {}

    @property
    def shards(self) -> list[GroupDescriptor]:
        """By number.  After a split, that is not the order of their slots."""
        return [self.groups[number] for number in sorted(self.groups) if number < MAP_GROUP]

    @property
    def splitting(self) -> tuple[int, ...]:
        """Parent and child of the split under way, if any.  Neither may move."""
        for group in self.groups.values():
            if group.parent is not None:
                return group.parent, group.number
        return ()

    @property
    def leaving(self) -> set[str]:
        """The names of the nodes that are leaving."""
        return {name for name, node in self.nodes.items() if node.leaving}

    def has(self, name: str, disk: str) -> bool:
        """Whether this node is in the cluster.  A removed node's name may be in use again."""
        node = self.nodes.get(name)
        return node is not None and (node.disk == disk or not node.has_joined)

    def moves(self) -> Iterator[tuple[GroupDescriptor, Move]]:
        """The moves under way."""
        return ((group, group.move) for group in self.groups.values() if group.move)

    def preferred(self, number: int) -> tuple[ReplicaDescriptor, ...]:
        """A group's replicas, best leader first: drained nodes and a move's source come last."""
        group = self.groups[number]
        going = group.move.source if group.move and not group.move.undo else None
        return tuple(
            sorted(
                group.replicas,
                key=lambda each: (each == going, self.nodes[each.node].drained_until_ms > 0),
            )
        )

    def with_groups(self, *groups: GroupDescriptor) -> ClusterMap:
        """With these groups added or replaced."""
        return replace(self, groups=self.groups | {group.number: group for group in groups})

    def with_nodes(self, *nodes: NodeDescriptor) -> ClusterMap:
        """With these nodes added or replaced."""
        return replace(self, nodes=self.nodes | {node.name: node for node in nodes})

    def with_jobs(self, *jobs: AdminJob) -> ClusterMap:
        """With these jobs added or replaced."""
        return replace(self, jobs=self.jobs | {job.id: job for job in jobs})

    def with_new_move(
        self,
        number: int,
        source: str,
        target: str,
        now_ms: int,
        usable: Callable[[ReplicaDescriptor], bool] = lambda replica: True,
    ) -> ClusterMap:
        """With a new move between these nodes.  One may be ""; for a lost disk they are equal.

        Args:
            usable: lives that it refuses are skipped.
        """
        group = self.groups[number]
        assert group.move is None
        assert not source or source in group.nodes
        assert target == source or target not in group.nodes
        new, replica_id = None, group.next_replica_id
        while target and (new is None or not usable(new)):
            new, replica_id = ReplicaDescriptor(target, replica_id), replica_id + 1
        move = Move(group.on(source), new, since_ms=now_ms)
        return self.with_groups(replace(group, move=move, next_replica_id=replica_id))

    def with_step(self, number: int, step: MoveStep, now_ms: int) -> ClusterMap:
        """With a group's move at this step."""
        group, move = self._moving(number)
        return self.with_groups(replace(group, move=replace(move, step=step, since_ms=now_ms)))

    def with_undo_requested(self, number: int) -> ClusterMap:
        """With a group's move marked to be taken back."""
        group, move = self._moving(number)
        return self.with_groups(replace(group, move=replace(move, undo=True)))

    def with_move_routed(self, number: int) -> ClusterMap:
        """After the swap: the move is over, its target is a replica, and its source a debt."""
        group, move = self._moving(number)
        swapped = [move.target if each == move.source else each for each in group.replicas]
        replicas = [each for each in (*swapped, None if move.source else move.target) if each]
        rank = {name: at for at, name in enumerate(group.goal)}
        replicas.sort(key=lambda each: rank.get(each.node, len(rank)))
        pending_deletes = (
            (*group.pending_deletes, move.source) if move.source else group.pending_deletes
        )
        new = self.with_groups(
            replace(group, replicas=tuple(replicas), move=None, pending_deletes=pending_deletes)
        )
        job = self.jobs.get(group.job)
        return new.with_jobs(replace(job, moves_done=job.moves_done + 1)) if job else new

    def with_move_undone(self, number: int) -> ClusterMap:
        """After the learner was removed: the move is over, and its target is a debt."""
        group, move = self._moving(number)
        pending_deletes = (
            (*group.pending_deletes, move.target) if move.target else group.pending_deletes
        )
        return self.with_groups(replace(group, move=None, pending_deletes=pending_deletes))

    def without_pending_delete(self, number: int, replica: ReplicaDescriptor) -> ClusterMap:
        """Without this debt."""
        group = self.groups[number]
        pending_deletes = tuple(each for each in group.pending_deletes if each != replica)
        return self.with_groups(replace(group, pending_deletes=pending_deletes))

    def _moving(self, number: int) -> tuple[GroupDescriptor, Move]:
        group = self.groups[number]
        assert group.move is not None
        return group, group.move


#: The state of a map group before its first command, which is `difference(EMPTY, founded)`.
EMPTY: Final = ClusterMap(MapHeader(""))


def title(number: int) -> str:
    """What people call a group."""
    return {MAP_GROUP: "the map", CELL_GROUP: "the lock service"}.get(number, f"shard {number}")


def check(new: ClusterMap, valid: ClusterMap = EMPTY) -> None:
    """Raise FormatError if a map contradicts itself.  What it shares with `valid` is skipped.

    Replicas run this to apply a change.  So once released, a stricter rule needs a new level.
    """
    if any(name != node.name or not name for name, node in new.nodes.items()):
        raise FormatError("cluster map: a node is listed under a wrong name")
    known = valid.groups if valid.nodes.keys() <= new.nodes.keys() else {}
    for number, group in new.groups.items():
        if known.get(number) is group:
            continue
        names = {each.node for each in group.replicas}
        if number != group.number or not 0 < len(names) == len(group.replicas):
            raise FormatError(f"cluster map: {title(number)} has a wrong number or wrong replicas")
        if group.move and group.move.target:
            names.add(group.move.target.node)
        if not names.union(group.goal) <= new.nodes.keys():
            raise FormatError(f"cluster map: {title(number)} is on a node that is not listed")
    shards = new.shards
    ranges = sorted([(shard.start, shard.stop) for shard in shards])
    tiled = [start for start, _ in ranges] + [SLOTS] == [0] + [stop for _, stop in ranges]
    if (new.epoch or shards) and not (tiled and shards[-1].number == len(shards) - 1):
        raise FormatError("cluster map: the shards' slots or numbers have a gap")


# --- bytes --------------------------------------------------------------------------------------

_VERSION: Final = b"\x01"


def encode(what: Struct) -> bytes:
    """A version byte, then MessagePack.  Defaults are left out, so they must never change."""
    return _VERSION + msgspec.msgpack.encode(what)


def decode(data: bytes) -> ClusterMap:
    """The map in these bytes.  Raises FormatError."""
    found = decoded_as(data, ClusterMap)
    check(found)
    return found


def decoded_as(data: bytes, kind: type[_V]) -> _V:
    """The reverse of `encode`, without `check`.  Raises FormatError."""
    if data[:1] != _VERSION or len(data) > limits.MAP_BYTES_MAX:
        raise FormatError("cluster map: unknown version, or too large")
    try:
        return msgspec.msgpack.decode(data[1:], type=kind)
    except (msgspec.DecodeError, ValueError, RecursionError) as error:
        raise FormatError(f"cluster map: {error}") from None
