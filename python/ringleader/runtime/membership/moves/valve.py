"""Puts a `SnapshotThrottle` between a node's cores and its peers, and gives it the time."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from ringleader.consensus.message import SnapshotChunk
from ringleader.runtime.membership.map.cluster_map import ClusterMap
from ringleader.runtime.membership.moves.throttle import SnapshotThrottle
from ringleader.runtime.peers.peers import Peers

#: While pieces wait.  With `limits.MOVE_BURST_BYTES`, it caps the rate at about 260 MB/s.
_RELEASE_PERIOD_S: Final = 0.004
_OBSERVE_PERIOD_S: Final = 1.0


class ThrottledSender:
    """`write_counts` is the live histogram for `SnapshotThrottle.observe`."""

    def __init__(self, peers: Peers, write_counts: Sequence[int]) -> None:
        self.throttle = SnapshotThrottle()
        self._peers = peers
        self._loop = peers.loop
        self._write_counts = write_counts
        self._is_due = False
        self._observed_s = 0.0
        peers.defer_chunk = self._holds

    def use(self, map: ClusterMap) -> None:
        """As `SnapshotThrottle.use`."""
        self.throttle.use(map)
        self._schedule()

    def poll(self) -> None:
        """Call it several times a second."""
        if (now_s := self._loop.time()) >= self._observed_s + _OBSERVE_PERIOD_S:
            self._observed_s = now_s
            self.throttle.observe(self._write_counts)

    def _holds(self, group: int, chunk: SnapshotChunk) -> bool:
        holds = self.throttle.holds(group, chunk, self._loop.time())
        self._schedule()
        return holds

    def _schedule(self) -> None:
        if not self._is_due and self.throttle.has_work:
            self._is_due = True
            self._loop.call_later(_RELEASE_PERIOD_S, self._release)

    def _release(self) -> None:
        self._is_due = False
        for group, chunk in self.throttle.release(self._loop.time()):
            self._peers.send(group, [chunk], may_wait=False)
        self._peers.flush()
        self._schedule()
