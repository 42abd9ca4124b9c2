"""What the console needs of its node."""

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
    """Implemented by `node.Node`."""

    name: str
    config: ClusterConfig
    locks: service.LockService
    metrics: Metrics
    peers: Peers
    router: Router

    @property
    def server(self) -> RedisServer:
        """The server of the node's Redis clients."""

    def own_status(self) -> LocalNodeStatus: ...
    def shard_statuses(self) -> Iterator[ShardStatus]: ...
    def ask_coordinator(self, request: bytes, respond: Callable[[bytes], None]) -> None: ...
    def wake(self) -> None: ...
