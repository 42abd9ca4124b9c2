"""Starts and rebuilds a node's replicas by the cluster file, until it adopts a cluster map.

A cluster has no map below feature level 4, and for a moment after it was bootstrapped. Rolling
upgrades need this path. Once a node has adopted the map, its membership agent starts and drops the
replicas instead, and the node starts none here.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable

from ringleader.runtime.config.layout import ShardLayout
from ringleader.runtime.groups import rejoin
from ringleader.runtime.groups.rejoin import QuorumRejoin, Rejoin, TwoReplicaRejoin
from ringleader.runtime.groups.replica import Replica
from ringleader.runtime.monitor.logs import Logger
from ringleader.runtime.peers.calls import Responder
from ringleader.runtime.peers.codec import PeerRequest
from ringleader.runtime.registry import ReplicaRegistry


class PremapReplicas:
    """Starts the replicas that the cluster file gives this node, and rebuilds lost ones.

    It is used until the node has adopted a cluster map.

    Args:
        on_rebuilt: is called with the number of each group that this node has rejoined.

    Attributes:
        rejoins: the groups that this node is leaving and joining again, to fetch their data.
    """

    def __init__(
        self, registry: ReplicaRegistry, logger: Logger, on_rebuilt: Callable[[int], None]
    ) -> None:
        self._registry = registry
        self._peers = registry.peers
        self._logger = logger
        self._on_rebuilt = on_rebuilt
        self.rejoins: list[Rejoin] = []

    def start(self, specs: Iterable[ShardLayout], refetching: Container[int]) -> None:
        """Start replicas of these groups. Those in `refetching` have lost their data.

        They first rejoin their groups as new members.
        """
        logged = set(self._registry.wal.groups)
        for spec in specs:
            if spec.number not in refetching:
                self._registry.start(spec.number, spec.replicas)
            elif len(spec.replicas) == 2:
                self._rejoin_pair(spec, has_log=spec.number in logged)
            elif spec.number in logged:
                self._registry.start(spec.number, ())
                self._rejoin(spec, rejoin.JOIN)
            else:
                self._rejoin(spec, rejoin.LEAVE)

    def step(self) -> None:
        """Send the next request for each lost replica that is still rejoining its group."""
        for each in list(self.rejoins):
            each.step()

    def _rejoin(self, spec: ShardLayout, action: bytes) -> None:
        """Rebuild a lost replica in a group of three or more, by leaving it and joining again.

        `action` is the first request to the group's leader.
        """
        peers = self._peers
        others = [name for name in spec.replicas if name != peers.name]
        self.rejoins.append(
            QuorumRejoin(
                spec.number,
                action,
                others,
                peers.call,
                peers.connected,
                self._on_left,
                self._on_joined,
            )
        )

    def _rejoin_pair(self, spec: ShardLayout, *, has_log: bool) -> None:
        """Rebuild this node's replica of a group of two, which has no quorum without it."""

        def start(number: int) -> Replica:
            return self._registry.start(number, spec.replicas)

        peers = self._peers
        (other,) = (name for name in spec.replicas if name != peers.name)
        replica = start(spec.number) if has_log else None
        self.rejoins.append(
            TwoReplicaRejoin(
                spec.number, replica, other, peers.call, peers.has_data, start, self._on_joined
            )
        )

    def _on_left(self, number: int) -> None:
        """Start an empty replica in place of a lost one, which its group has now removed."""
        self._registry.start(number, ())
        self._logger.info("rebuilding shard from other replicas", shard=number)

    def _on_joined(self, number: int) -> None:
        """Report that a lost replica is rebuilt, as its group has made the new one a voter."""
        self.rejoins = [each for each in self.rejoins if not each.is_done]
        self._on_rebuilt(number)


def serve_rejoin(
    registry: ReplicaRegistry, peer: str, request: PeerRequest, respond: Responder
) -> None:
    """Answer a peer that lost its log, and asks to be removed from a group or added again."""
    replica = registry.serving.get(request.shard)
    rejoin.serve(replica, registry.spec(request.shard).replicas, peer, request, respond)
