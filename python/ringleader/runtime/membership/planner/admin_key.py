"""How the admin key in the cluster map changes, and what a removed node may learn of it.

`Head.key` is the admin key in force.  It admits operators, and it is one of the secrets with which
nodes authenticate.  From level 5 on, it changes when an operator asks, and in every change of the
map that removes a node.  So the last map that a removed node holds has a key that no longer works.

`Head.admin_key` stays the cluster's first key.  After a rotation, it only tells this cluster from
others, and encrypts the maps that nodes exchange outside their connections.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from ringleader.runtime.config.tables import listed
from ringleader.runtime.membership.map.cluster_map import ClusterMap
from ringleader.runtime.membership.planner.goal import Observations
from ringleader.runtime.membership.planner.validate import AdminRequestRefused

#: From this level on, the key can change.
LEVEL: Final = 5
KEY_BYTES: Final = 32


def _with_key(map: ClusterMap, key: bytes) -> ClusterMap:
    return replace(map, head=replace(map.head, rotated_key=key, rotations=map.head.rotations + 1))


def rotated(map: ClusterMap, key: bytes, observed: Observations) -> tuple[ClusterMap, list[str]]:
    """Return the map with an operator's new key, and notes for that operator.

    Open invitations end, because a holder of the former key may have made or read them.

    Raises:
        Refused: the level in force is too low, or the key is not usable.
    """
    if map.head.level < LEVEL:
        raise AdminRequestRefused(
            "the key cannot change yet: first run `ringleader cluster upgrade --finish`"
        )
    if key == map.head.key:
        return map, []
    if len(key) != KEY_BYTES or key == map.head.admin_key:
        raise AdminRequestRefused(f"an admin key must be {KEY_BYTES} new random bytes")
    used = {name: each for name, each in map.invitations.items() if each.disk}
    notes = []
    if unused := sorted(map.invitations.keys() - used.keys()):
        notes.append(f"the secrets for joining end with the key: invite {listed(unused)} again")
    if down := sorted(observed.down):
        notes.append(
            f"nodes that are down get the key when they return, for which they need the cluster's "
            f"password if it has one: {listed(down)}"
        )
    return _with_key(replace(map, invitations=used), key), notes


def after_removals(
    old: ClusterMap, new: ClusterMap, make_admin_key: Callable[[], bytes]
) -> ClusterMap:
    """Return `new`, with another key if a node that is not in it has had the present one.

    That includes the nodes that were removed below `LEVEL`.
    """
    is_known = old.nodes.keys() - new.nodes.keys() or (new.removed and not new.head.rotations)
    return _with_key(new, make_admin_key()) if is_known and new.head.level >= LEVEL else new


def without_secrets(map: ClusterMap) -> ClusterMap:
    """Return the map as it is shown to a removed node, so that the node learns of its removal."""
    if not map.head.rotations:
        return map
    return replace(map, head=replace(map.head, rotated_key=b""), invitations={})


def has_secrets(map: ClusterMap) -> bool:
    """Return False for a result of `without_secrets`, which no member may adopt."""
    return bool(map.head.rotated_key) or not map.head.rotations
