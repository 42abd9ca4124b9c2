"""Which nodes hold the lock service's cell.  Two sets of nodes would be two cells.

Each node shows in its HELLO the set that its cluster file names.  The cell is *founded* on a node
when all nodes of the cluster show the same set, or a peer has founded it with this set.  The node
records that before it takes part, and from then on refuses to start with any other set.  A second
cell would need that node to agree, so there is none.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping
from pathlib import Path

from ringleader.errors import IdentityError
from ringleader.node.cluster import identity, level
from ringleader.node.cluster.about import About
from ringleader.node.cluster.tables import listed

_FIELD = "cell"
_MISSED = "cell_missed"


class Charter:
    """One node's record of the cell.

    Args:
        replicas: the cell's nodes by the cluster file; none without a `[locks]` table.

    Raises:
        IdentityError: the cell was founded with other nodes.
    """

    def __init__(self, directory: Path, replicas: Iterable[str]) -> None:
        self.directory = directory
        self.replicas = sorted(replicas)
        digest = hashlib.sha256(" ".join(self.replicas).encode()).digest()
        self.id = digest[:16] if self.replicas else b""
        fields = identity.read(directory)
        recorded = fields.get(_FIELD)
        #: It may have voted in the cell with a directory that is lost, and has to fetch it.
        self.was_missed = _MISSED in fields
        self.is_founded = recorded is not None
        if recorded not in (None, self.replicas):
            now = f"puts it on {listed(self.replicas)}" if self.replicas else "has no [locks]"
            raise IdentityError(
                f"{directory}: the lock service is on {listed(recorded)}, but the cluster file "
                f"{now}: restore the cluster file"
            )

    def hear(self, peers: Mapping[str, About | None]) -> None:
        """Record that peers have a cell which this node's file does not name."""
        others = (each for each in peers.values() if each and each.cell != self.id)
        if not self.was_missed and any(each.has_cell for each in others):
            identity.note(self.directory, {_MISSED: True})
            self.was_missed = True

    def doubts(self, in_force: int, peers: Mapping[str, About | None]) -> list[str]:
        """The reasons why the cell cannot be founded yet; [] if it can."""
        if any(each and each.cell == self.id and each.has_cell for each in peers.values()):
            return []
        found = []
        for name, about in peers.items():
            if about is None:
                found.append(f"{name} is not connected")
            elif not about.cell:
                found.append(f"the cluster file of {name} has no [locks]")
            elif about.cell != self.id:
                found.append(f"the cluster file of {name} puts the cell on other nodes")
        if not found and in_force == level.FIRST:
            found.append("the cluster is at level 1: run `ringleader cluster upgrade --finish`")
        return found

    def found(self) -> None:
        """Record the cell durably.

        Raises:
            IdentityError, OSError: that failed; nothing has changed.
        """
        identity.note(self.directory, {_FIELD: self.replicas, _MISSED: None})
        self.is_founded = True
