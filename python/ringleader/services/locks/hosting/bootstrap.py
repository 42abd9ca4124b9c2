"""Bootstraps the lock service's consensus group, by the cluster file or by the cluster map."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from pathlib import Path

from ringleader.errors import RingleaderError
from ringleader.limits import CELL_GROUP
from ringleader.runtime.config.cluster import ClusterConfig, NodeConfig
from ringleader.runtime.datadir.refetch import Refetch
from ringleader.runtime.membership.map.cluster_map import ClusterMap, ReplicaDescriptor
from ringleader.runtime.membership.moves.local_replicas import LocalReplicas
from ringleader.runtime.monitor.health import LocalNodeStatus, LocksStatus
from ringleader.runtime.service import ServiceContext
from ringleader.services.locks.hosting.membership import LockMembership

#: The status of a node that holds the lock service, while it runs no replica of it.
NOT_STARTED = "its replica has not started"


class CellBootstrap:
    """Decides when this node may start its replica of the lock service; a `ReservedGroup`.

    Args:
        written: the settings as they were given, without the cluster map.

    Attributes:
        runtime: the node, which the lock service sets when it is attached.

    Raises:
        IdentityError: the lock service was bootstrapped on other nodes than `written` names.
    """

    number = CELL_GROUP
    runtime: ServiceContext

    def __init__(self, written: ClusterConfig, name: str, directory: Path) -> None:
        self.membership = LockMembership.of(written, directory)
        self._written = written
        self._name = name

    @property
    def nodes(self) -> Sequence[str]:
        """The nodes that hold the lock service, or will hold it. Empty without `[locks]`."""
        return self.membership.replicas

    @property
    def is_bootstrapped(self) -> bool:
        """True once this node knows that the lock service's group exists."""
        return self.membership.is_bootstrapped

    @property
    def waiting(self) -> str | None:
        """The reasons why a configured lock service cannot be bootstrapped yet, or None."""
        if self.is_bootstrapped or not self.nodes:
            return None
        obstacles = self.membership.obstacles(
            self.runtime.level.active, self.runtime.peers.abouts()
        )
        return "; ".join(obstacles) or None

    def use_refetch(self, refetch: Refetch) -> None:
        """Take the node's record of its starts with --refetch, after a lost data directory. It
        shows whether the node may have forgotten votes in the lock service's group."""
        self._refetch = refetch
        self.membership.incarnation = refetch.incarnation

    def bootstrap(self) -> bool:
        """Bootstrap the lock service if the peers agree on its nodes. Return whether it did so now.

        Raises:
            IdentityError, OSError: the bootstrap cannot be recorded on disk.
        """
        if self.is_bootstrapped:
            return False
        self.membership.observe_peers(self.runtime.peers.abouts())
        if not self.nodes or self.waiting:
            return False
        if self.membership.may_have_voted and self._name in self.nodes:
            self._refetch.add(CELL_GROUP)
        self._record()
        return True

    def proposed_nodes(self, *, has_outgrown_file: bool) -> tuple[str, ...] | None:
        """Return the nodes that this node proposes for the lock service in the cluster map: () if
        any nodes will do, and None if it has nothing to propose."""
        written = self._written
        if self.is_bootstrapped:
            cell = None if written.is_local else written.cell
            return cell.replicas if cell else tuple(self.nodes)
        if written.locks is None or not has_outgrown_file:
            return None
        abouts = self.runtime.peers.abouts().values()
        return () if all(about and not about.has_cell for about in abouts) else None

    def join(self, map: ClusterMap, replicas: LocalReplicas, *, may_vote: bool) -> None:
        """Start this node's replica of a new lock service, if the map makes it an initial member.

        A node that may have had this replica on an earlier disk does not: that replica is lost.
        """
        initial_members = map.head.cell_initial_members
        if not self.is_bootstrapped and self.membership.replicas == sorted(initial_members):
            with contextlib.suppress(OSError, RingleaderError):  # the map records it too
                self._record()
        is_initial_member = ReplicaDescriptor(self._name) in map.groups[CELL_GROUP].replicas
        if is_initial_member and may_vote and not self.membership.may_have_voted:
            replicas.hold(CELL_GROUP, 0, initial_members)

    def hello(self) -> dict[str, object]:
        """Return the lock service's fields for the handshake (HELLO) with other nodes: a digest of
        the nodes that hold it, and whether it is bootstrapped."""
        return {"cell": self.membership.id, "has_cell": self.is_bootstrapped}

    def waiting_status(self, own: NodeConfig) -> LocalNodeStatus:
        """Return the lock service's status on a node that has not opened its log yet."""
        status = LocksStatus(port=own.locks_port, waiting=NOT_STARTED)
        return LocalNodeStatus(locks=status if self._name in self.nodes else None)

    def _record(self) -> None:
        """Record the bootstrap on disk, and tell the peers and the operator."""
        self.membership.bootstrap()
        self.runtime.peers.announce()
        self.runtime.logger.info("the lock service begins", nodes=",".join(self.nodes))
