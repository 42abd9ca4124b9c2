"""What an operator can ask of a cluster, and what it answers.  `wishes` decides."""

from __future__ import annotations

from typing import Literal

from msgspec import Struct, field

from ringleader.runtime.membership.map.cluster_map import Count


class _AdminRequest(Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """A release refuses a wish that it understands only in part."""


class Add(_AdminRequest, frozen=True, tag="Add"):
    """Invite a machine.  `secret` is the key that it has to prove.  No `dc`: the only one."""

    name: str
    secret: bytes
    dc: str | None = None
    zone: str = ""
    weight: float = 1.0


class Join(_AdminRequest, frozen=True, tag="Join"):
    """An invited machine has proved its secret."""

    name: str
    secret: bytes
    disk: str
    host: str = ""
    port: int = 0
    peer_port: int = 0
    http_port: int = 0
    locks_port: int = 0
    second_port: int = 0
    knows: int = 4


class Describe(_AdminRequest, frozen=True, tag="Describe"):
    """What a node says of itself.

    Attributes:
        address: the parts that its cluster file has changed.
        cell: for a map without a lock service: the nodes on which it has begun, or () to begin it
            anywhere.  `cell_replicas` is then the policy.
    """

    name: str
    disk: str
    knows: int
    address: dict[str, str | int] = {}
    cell: tuple[str, ...] | None = None
    cell_replicas: Count = 0


class SetNode(_AdminRequest, frozen=True, tag="SetNode"):
    """Change a node.  None: as it is."""

    name: str
    weight: float | None = None
    dc: str | None = None
    zone: str | None = None
    host: str | None = None
    port: int | None = None
    peer_port: int | None = None
    http_port: int | None = None
    locks_port: int | None = None
    second_port: int | None = None


class SetPolicy(_AdminRequest, frozen=True, tag="SetPolicy"):
    """Change the `Policy`.  None: as it is."""

    replicas: int | dict[str, int] | None = None
    leaders: tuple[str, ...] | None = None
    cell_replicas: int | None = None
    rate: int | None = None
    moves: int | None = None
    repair_after_s: int | None = None
    moved: str | None = None


class Drain(_AdminRequest, frozen=True, tag="Drain"):
    """Keep leads and repair away from a node for a time.  0 seconds end that."""

    name: str
    seconds: Count = 3600


class Remove(_AdminRequest, frozen=True, tag="Remove"):
    """Empty a node and forget it, or withdraw its invitation.  `is_gone`: as in `Node`."""

    name: str
    is_gone: bool = False


class Replace(_AdminRequest, frozen=True, tag="Replace"):
    """Give one node's replicas to another, which is invited with `secret` if it is new."""

    old: str
    new: str
    secret: bytes = b""


class Rebalance(_AdminRequest, frozen=True, tag="Rebalance"):
    """Give every node its share."""


class Pause(_AdminRequest, frozen=True, tag="Pause"):
    """Halt all moves."""


class Resume(_AdminRequest, frozen=True, tag="Resume"):
    """End a pause."""


class Cancel(_AdminRequest, frozen=True, tag="Cancel"):
    """End a job.  What has moved stays."""

    job: int


class Split(_AdminRequest, frozen=True, tag="Split"):
    """Split shards until there are this many."""

    shards: int


class RotateKey(_AdminRequest, frozen=True, tag="RotateKey"):
    """Replace the admin key with this one."""

    key: bytes

    def __repr__(self) -> str:
        return "RotateKey()"


AdminRequest = (
    Add | Join | Describe | SetNode | SetPolicy | Drain | Remove | Replace
    | Rebalance | Pause | Resume | Cancel | Split | RotateKey
)  # fmt: skip


class AdminEnvelope(Struct, frozen=True):
    """One call of an operator, in MessagePack.  Without a wish, the answer is the status.

    The node that takes the call sets `rotations` to that of the key which the operator has proved.
    So the coordinator can tell a former key, even if that node's map is out of date.
    """

    request: AdminRequest | None = field(name="wish", default=None)
    dry_run: bool = False
    rotations: int | None = None


class PlannedMove(Struct, frozen=True, gc=False):
    """One move.  Without a source the group grows; without a target it shrinks."""

    group: int
    source: str
    target: str
    bytes: int


class FaultTolerance(Struct, frozen=True):
    """How many places of one kind may be lost, whichever they are, while shards and locks serve."""

    nodes: int = 0
    zones: int = 0
    dcs: int = 0


class ChangePlan(Struct, frozen=True):
    """What follows from a wish.

    Attributes:
        changes: False if the cluster was that way already.
        job: the one to wait for; 0: none.
        invited: the name under which a machine may join now.  The moves begin when it does.
        moves: all that are left then, those of earlier jobs too.
        leads: shards that get another preferred leader.
        seconds: an estimate, at `rate` bytes per second from each node.
        notes: what the operator should know.
    """

    changes: bool = False
    job: int = 0
    invited: str = ""
    moves: tuple[PlannedMove, ...] = ()
    leads: int = 0
    bytes: int = 0
    seconds: float = 0.0
    rate: int = 0
    before: FaultTolerance = FaultTolerance()
    after: FaultTolerance = FaultTolerance()
    notes: tuple[str, ...] = ()


class AdminReply(Struct, frozen=True):
    """The answer to a wish.

    Attributes:
        outcome: "refused": nothing has changed.  "later": no coordinator answered; ask again.
        epoch: of a map that holds the wish.
    """

    outcome: Literal["done", "refused", "later"]
    reason: str = ""
    epoch: int = 0
    plan: ChangePlan = ChangePlan()
