"""The interface through which the web console reads the state of its node."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Protocol

from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.groups.router import Router
from ringleader.runtime.monitor.health import LocalNodeStatus, ShardStatus
from ringleader.runtime.monitor.metrics import Metrics
from ringleader.runtime.peers.peers import Peers
from ringleader.services.locks.hosting import service
from ringleader.services.store.redis.server import RedisServer


class ConsoleHost(Protocol):
    """The members of a node that the web console uses. `node.Node` implements them."""

    name: str
    config: ClusterConfig
    locks: service.LockService
    metrics: Metrics
    peers: Peers
    router: Router

    @property
    def server(self) -> RedisServer:
        """Return the server that handles the node's Redis clients."""

    def own_status(self) -> LocalNodeStatus:
        """Return the node's status without its list of shards."""
        ...

    def shard_statuses(self) -> Iterator[ShardStatus]:
        """Yield the status of each shard that has a replica on this node."""
        ...

    def ask_coordinator(self, request: bytes, respond: Callable[[bytes], None]) -> None:
        """Send an encoded admin request to the coordinator (the leader of the cluster map's group),
        and pass its reply to `respond`."""
        ...

    def wake(self) -> None:
        """Schedule an event-loop turn of the node, so that it sends the queued messages."""
        ...
