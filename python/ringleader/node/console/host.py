"""What the console needs of its node."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Protocol

from ringleader.node.cluster.config import ClusterConfig
from ringleader.node.locks import host
from ringleader.node.monitor.health import NodeStatus, ShardStatus
from ringleader.node.monitor.metrics import Metrics
from ringleader.node.peers.peers import Peers
from ringleader.node.redis.server import Server
from ringleader.node.shards.router import Router


class Host(Protocol):
    """Implemented by `node.Node`."""

    name: str
    config: ClusterConfig
    locks: host.Host
    metrics: Metrics
    peers: Peers
    router: Router
    server: Server

    def own_status(self) -> NodeStatus: ...
    def shard_statuses(self) -> Iterator[ShardStatus]: ...
    def ask_coordinator(self, request: bytes, respond: Callable[[bytes], None]) -> None: ...
    def wake(self) -> None: ...
