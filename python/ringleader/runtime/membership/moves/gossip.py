"""The newest map that a node knows, and how it gets newer ones from its peers."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Final

from ringleader.errors import FormatError
from ringleader.runtime.membership.map import cluster_map
from ringleader.runtime.membership.map.changes import changed, decode_change, difference
from ringleader.runtime.membership.map.cluster_map import ClusterMap
from ringleader.runtime.membership.moves.messages import FetchMap, MapUpdate, Send
from ringleader.runtime.membership.planner import admin_key

#: A node that is further behind gets the whole map.
CHANGES_KEPT: Final = 16
FETCH_AGAIN_S: Final = 0.5


class MapGossip:
    """Holds `map`, which is committed.  Its epoch never goes back."""

    def __init__(
        self, start: ClusterMap | None, send: Send, on_map: Callable[[ClusterMap], None]
    ) -> None:
        self.map = start
        self._send = send
        self._on_map = on_map
        #: The changes that led to `map`, without a gap.
        self._changes: deque[bytes] = deque(maxlen=CHANGES_KEPT)
        self._fetch_due_s = float("-inf")

    @property
    def epoch(self) -> int:
        """0 without a map."""
        return self.map.epoch if self.map else 0

    def adopt(self, new: ClusterMap) -> None:
        """Use this map if it is newer.  Raises FormatError if it is another cluster's."""
        old = self.map
        if new.epoch <= self.epoch:
            return
        head = (old or new).head
        if (head.cluster_id, head.admin_key) != (new.head.cluster_id, new.head.admin_key):
            raise FormatError("cluster map: it belongs to another cluster")
        if old and new.epoch == old.epoch + 1:
            self._changes.append(cluster_map.encode(difference(old, new)))
        else:
            self._changes.clear()
        self.map = new
        self._fetch_due_s = float("-inf")
        self._on_map(new)

    def on_peer_epoch(self, node: str, epoch: int, now_s: float) -> None:
        """A peer has the map of this epoch."""
        if epoch > self.epoch and now_s >= self._fetch_due_s:
            self._fetch_due_s = now_s + FETCH_AGAIN_S
            self._send(node, FetchMap(self.epoch))

    def send_update(self, node: str, fetch: FetchMap) -> None:
        """Send a peer what it lacks."""
        if self.map and not admin_key.has_secrets(self.map):
            return
        behind = self.epoch - fetch.epoch
        if self.map and behind > len(self._changes):
            self._send(node, MapUpdate(whole=cluster_map.encode(self.map)))
        elif behind > 0:
            self._send(node, MapUpdate(changes=list(self._changes)[-behind:]))

    def apply_update(self, newer: MapUpdate) -> None:
        """Use a peer's answer.  Raises FormatError."""
        new = cluster_map.decode(newer.whole) if newer.whole else self.map
        if new is not None:
            for change in newer.changes[:CHANGES_KEPT]:
                new = changed(new, decode_change(change)) or new
            self.adopt(new)
