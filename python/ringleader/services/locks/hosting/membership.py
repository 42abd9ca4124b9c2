"""Records which nodes hold the lock service, because two sets of nodes would be two services.

Each node shows in its HELLO the set that its cluster file names. The lock service's group, the
*cell*, is bootstrapped on a node when all nodes of the cluster show the same set, or when a peer
has bootstrapped it with this set. The node records that before it votes, and from then on refuses
to start with any other set. A second cell would need that node to agree, so there is none.

After --refetch, a node without this record may still have voted in the cell, with the directory
that it lost. So it must fetch the cell, unless it has since seen every peer without one.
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

#: The key of the refetch incarnation before which this node never voted in a cell; -1 if unknown.
_FRESH = "cell_fresh"


class LockMembership:
    """One node's durable record of the lock service's nodes, and of whether it is bootstrapped.

    Args:
        replicas: the lock service's nodes according to the cluster file; empty without a `[locks]`
            table.

    Attributes:
        id: a digest of `replicas` as given, which the node shows in its HELLO.

    Raises:
        IdentityError: the lock service was bootstrapped on other nodes.
    """

    def __init__(self, directory: Path, replicas: Iterable[str]) -> None:
        #: The number of refetches of this node (`Refetch.incarnation`). The caller sets it.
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
            how = ". `ringleader cluster set lock-replicas` changes its size"
            raise IdentityError(
                f"{directory}: the lock service is on {listed(recorded)}, but the cluster file "
                f"{now}: restore the cluster file{how if identity.MAPPED in fields else ''}"
            )

    @classmethod
    def of(cls, config: ClusterConfig, directory: Path) -> LockMembership:
        """Read a node's record, and check it against the cluster file if the node has one.

        `config` holds the settings as they were given, without the cluster map.
        """
        if config.is_local:
            return cls(directory, identity.read(directory).get(identity.CELL, ()))
        return cls(directory, config.cell.replicas if config.cell else ())

    @property
    def may_have_voted(self) -> bool:
        """True if a lost directory of this node may have voted in the lock service's group.

        This is meaningful only until the node has recorded the bootstrap.
        """
        return self._fresh != self.incarnation

    def observe_peers(self, peers: Mapping[str, About | None]) -> None:
        """Record whether the peers' handshakes rule out that this node has voted in the lock
        service's group with a data directory that it has lost since.

        Raises:
            IdentityError, OSError: the record cannot be written.
        """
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

    def obstacles(self, active_level: int, peers: Mapping[str, About | None]) -> list[str]:
        """Return the reasons why the lock service cannot be bootstrapped yet, or [] if it can."""
        bootstrapped = {
            n for n, each in peers.items() if each and each.has_cell and each.cell == self.id
        }
        if self.may_have_voted:
            # The cell may be brand new. If a majority chose to fetch it, nobody could serve them.
            bootstrapped -= self._seen_without
            if bootstrapped and len(self.replicas) == 1 and self.replicas[0] not in peers:
                return ["its only replica lost its data: restore the cluster from a backup"]
        if bootstrapped:
            return []
        reasons = []
        for name, about in peers.items():
            if about is None:
                reasons.append(f"{name} is not connected")
            elif not about.cell:
                reasons.append(f"the cluster file of {name} has no [locks]")
            elif about.cell != self.id:
                reasons.append(f"the cluster file of {name} puts the lock service on other nodes")
        if not reasons and active_level == level.FIRST:
            reasons.append("the cluster is at level 1: run `ringleader cluster upgrade --finish`")
        return reasons

    def bootstrap(self) -> None:
        """Record durably that the lock service is bootstrapped on the nodes in `replicas`.

        Raises:
            IdentityError, OSError: the record cannot be written, and nothing has changed.
        """
        identity.update(self.directory, {identity.CELL: self.replicas, _FRESH: None})
        self.is_bootstrapped = True
