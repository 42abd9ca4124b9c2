"""Which nodes hold the lock service's cell.  Two sets of nodes would be two cells.

Each node shows in its HELLO the set that its cluster file names.  The cell is *founded* on a node
when all nodes of the cluster show the same set, or a peer has founded it with this set.  The node
records that before it takes part, and from then on refuses to start with any other set.  A second
cell would need that node to agree, so there is none.

After --refetch, a node without this record may still have voted in the cell, with the directory
that it lost.  So it has to fetch the cell, unless it has since seen every peer without one.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping
from pathlib import Path

from ringleader.errors import IdentityError
from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.config.tables import listed
from ringleader.runtime.datadir import identity, level
from ringleader.runtime.datadir.about import About

#: The incarnation (`Refetch`) before which this node certainly never voted in a cell; -1: none.
_FRESH = "cell_fresh"


class LockMembership:
    """One node's record of the cell.

    Args:
        replicas: the cell's nodes by the cluster file; none without a `[locks]` table.

    Raises:
        IdentityError: the cell was founded with other nodes.
    """

    def __init__(self, directory: Path, replicas: Iterable[str]) -> None:
        #: `Refetch.incarnation`.  The node sets it.
        self.incarnation = 0
        self.directory = directory
        self.replicas = sorted(replicas)
        digest = hashlib.sha256(" ".join(self.replicas).encode()).digest()
        self.id = digest[:16] if self.replicas else b""
        fields = identity.read(directory)
        recorded = fields.get(identity.CELL)
        self._fresh: int = fields.get(_FRESH, 0)
        self._seen_without: set[str] = set()
        self.is_bootstrapped = recorded is not None
        if recorded not in (None, self.replicas):
            now = f"puts it on {listed(self.replicas)}" if self.replicas else "has no [locks]"
            how = ".  `ringleader cluster set lock-replicas` changes its size"
            raise IdentityError(
                f"{directory}: the lock service is on {listed(recorded)}, but the cluster file "
                f"{now}: restore the cluster file{how if identity.MAPPED in fields else ''}"
            )

    @classmethod
    def of(cls, config: ClusterConfig, directory: Path) -> LockMembership:
        """For the settings as they were given.  Only a cluster file can contradict the record."""
        if config.is_local:
            return cls(directory, identity.read(directory).get(identity.CELL, ()))
        return cls(directory, config.cell.replicas if config.cell else ())

    @property
    def may_have_voted(self) -> bool:
        """Before the cell is founded here: whether a lost directory may have been part of it."""
        return self._fresh != self.incarnation

    def observe_peers(self, peers: Mapping[str, About | None]) -> None:
        """Record what the peers prove about this node's past.  Raises as `found`."""
        if self.is_bootstrapped:
            return
        self._seen_without |= {name for name, each in peers.items() if each and not each.has_cell}
        fresh = self._fresh
        if self._seen_without.issuperset(peers):
            fresh = self.incarnation
        elif any(each and each.has_cell and each.cell != self.id for each in peers.values()):
            fresh = -1  # this node once agreed to that cell
        if fresh != self._fresh:
            identity.update(self.directory, {_FRESH: fresh})
            self._fresh = fresh

    def obstacles(self, in_force: int, peers: Mapping[str, About | None]) -> list[str]:
        """The reasons why the cell cannot be founded yet; [] if it can."""
        founders = {
            n for n, each in peers.items() if each and each.has_cell and each.cell == self.id
        }
        if self.may_have_voted:
            # The cell may be brand new.  If a majority chose to fetch it, nobody could serve them.
            founders -= self._seen_without
            if founders and len(self.replicas) == 1 and self.replicas[0] not in peers:
                return ["its only replica lost its data: restore the cluster from a backup"]
        if founders:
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

    def bootstrap(self) -> None:
        """Record the cell durably.

        Raises:
            IdentityError, OSError: that failed; nothing has changed.
        """
        identity.update(self.directory, {identity.CELL: self.replicas, _FRESH: None})
        self.is_bootstrapped = True
