"""Looks at a running node for its operator.  It polls, so that commands pay nothing for it."""

from __future__ import annotations

from ringleader.node.monitor.health import NodeStatus
from ringleader.node.peers.peers import Peers
from ringleader.node.shards.router import Router


class Observer:
    """See the module docstring."""

    def __init__(self, router: Router, peers: Peers) -> None:
        self.router = router
        self.peers = peers

    def status(self) -> NodeStatus:
        """Its part of the node's status."""
        leaders = filter(None, map(self.router.known_leader, range(self.router.shard_count)))
        return NodeStatus(
            cut_off=not any(it == self.peers.name or self.peers.connected(it) for it in leaders),
        )
