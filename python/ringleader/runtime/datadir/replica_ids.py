"""Names of replicas inside their groups: `eu-4` for a founding replica, `eu-4#7` for a later one.

The number is the replica's *life*.  A group never uses one twice, so late votes and
acknowledgements of an earlier replica on the same node belong to nobody.
"""

from __future__ import annotations

from typing import Final

#: Is in no node's name.
MARK: Final = "#"
#: Two lives and a group's number share one integer on the wire.
REPLICA_ID_BITS: Final = 21
REPLICA_ID_MAX: Final = (1 << REPLICA_ID_BITS) - 1


def member(node: str, replica_id: int) -> str:
    """The id of a replica in its group."""
    return f"{node}{MARK}{replica_id}" if replica_id else node


def node_of(member: object) -> str:
    """The node that holds this member."""
    return str(member).partition(MARK)[0]


def replica_id_of(member: object) -> int:
    """The life of this member; 0 for a founding replica."""
    return int(str(member).partition(MARK)[2] or 0)
