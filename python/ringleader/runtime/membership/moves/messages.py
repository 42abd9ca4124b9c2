"""What agents tell each other.  Each message may be lost, late or repeated."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, TypeAlias

import msgspec
from msgspec import Struct

from ringleader import limits
from ringleader.errors import FormatError
from ringleader.runtime.membership.map.cluster_map import Count, Move, MoveStep, ReplicaDescriptor
from ringleader.runtime.monitor.state import NodeState


class _Message(Struct, frozen=True, omit_defaults=True):
    pass


class MoveOrder(_Message, frozen=True, tag="Order"):
    """Coordinator to a group's leader: take the next step, if you lead in `term`; else only say
    what it is."""

    group: Count
    epoch: Count
    term: Count
    move: Move


class MoveOrderReply(_Message, frozen=True, tag="Seen"):
    """The answer to an `MoveOrder` of this epoch, confirmed by a quorum.

    step, why       as in `steps.Next`.
    copied, total   bytes of the snapshot on its way.
    copies          how many snapshots this leader has begun to send for the move.
    """

    group: Count
    epoch: Count
    term: Count
    step: MoveStep
    why: str = ""
    copied: Count = 0
    total: Count = 0
    copies: Count = 0


class NodeSetup(Struct, frozen=True, omit_defaults=True):
    """What a node has started with.

    address     its host and ports, by the fields of `map.Node`.
    patience_ms as in its limits; 0: unknown.
    """

    address: dict[str, str | int] = {}
    patience_ms: Count = 0


class NodeReport(_Message, frozen=True, tag="Report"):
    """Each node to all others, periodically and when there is news.

    boot, sequence  the start of the process, and the report's number since then.
    term            of the map group, if this node leads it.
    leads           the size of each group that it leads.
    bytes           of all its replicas.
    moving, lost, deleted   see `Replicas`.
    born, prepared  see `Splitter`.
    state           of the node and its replicas; None from an older release.
    saved           the epoch of the map on its disk.
    memory          the bytes in memory of each shard or cell that it leads.
    """

    boot: Count
    sequence: Count
    epoch: Count
    version: str = ""
    term: Count = 0
    leads: dict[int, Count] = {}
    bytes: Count = 0
    moving: dict[int, int] = {}
    lost: dict[int, int] = {}
    deleted: list[tuple[int, int]] = []
    born: dict[int, bool] = {}
    setup: NodeSetup | None = None
    prepared: tuple[int, int] | None = None
    state: NodeState | None = None
    saved: Count = 0
    memory: dict[int, Count] = {}


class CreateReplica(_Message, frozen=True, tag="Make"):
    """Begin an empty replica, unless you have restarted since `boot`."""

    group: Count
    replica_id: Count = msgspec.field(name="life")
    boot: Count


class RemovalQuery(_Message, frozen=True, tag="Ask"):
    """To a group's replicas: is my replica `RemovalConfirmed`?"""

    group: Count
    replica_id: Count = msgspec.field(name="life")


class ReplicaLost(_Message, frozen=True, tag="Lost"):
    """To the map's replicas: this one of mine will never run again."""

    group: Count
    replica_id: Count = msgspec.field(name="life")


class WriteOff(_Message, frozen=True, tag="WriteOff"):
    """Coordinator to `survivor`: do without `lost`.  It may also be the successor of `lost`."""

    group: Count
    lost: ReplicaDescriptor
    survivor: ReplicaDescriptor


class RemovalConfirmed(_Message, frozen=True, tag="Out"):
    """A quorum has confirmed that this replica is no member."""

    group: Count
    replica_id: Count = msgspec.field(name="life")


class FetchMap(_Message, frozen=True, tag="Fetch"):
    """Send me what follows this epoch."""

    epoch: Count


class MapUpdate(_Message, frozen=True, tag="Newer"):
    """An encoded map, or encoded changes."""

    whole: bytes = b""
    changes: list[bytes] = []


class AdminCall(_Message, frozen=True, tag="Call"):
    """An operator's request, on its way to the coordinator."""

    boot: Count
    id: Count
    request: bytes


class AdminAnswer(_Message, frozen=True, tag="Answer"):
    """The reply to a `AdminCall`."""

    boot: Count
    id: Count
    reply: bytes


Message: TypeAlias = (
    MoveOrder
    | MoveOrderReply
    | NodeReport
    | CreateReplica
    | RemovalQuery
    | ReplicaLost
    | WriteOff
    | RemovalConfirmed
    | FetchMap
    | MapUpdate
    | AdminCall
    | AdminAnswer
)
#: Sends to a node, which may be the sender itself.
Send: TypeAlias = Callable[[str, Message], None]

encode: Final = msgspec.msgpack.Encoder().encode
_DECODER: Final[msgspec.msgpack.Decoder[Message]] = msgspec.msgpack.Decoder(Message)


def decode(data: bytes) -> Message:
    """The message in these bytes.  Raises FormatError."""
    if len(data) > 2 * limits.MAP_BYTES_MAX:
        raise FormatError("a message about the cluster map is too large")
    try:
        return _DECODER.decode(data)
    except (msgspec.DecodeError, ValueError, RecursionError) as error:
        raise FormatError(f"a message about the cluster map: {error}") from None
