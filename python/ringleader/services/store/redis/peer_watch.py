"""Tells whether all other nodes were alive around some moment, for `redelivery.py`."""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import final

from ringleader.services.store.redis.links import Links


@final
class PeerWatch:
    """Follows the nodes that answer and do not stop in order. Call `poll` periodically, and when a
    link has broken.

    Attributes:
        failed_s: when one of them was last found to have stopped answering.
        heard_s: bytes have arrived from each of them after this time.
    """

    def __init__(self, links: Links | None, clock_s: Callable[[], float]) -> None:
        self._links, self._clock_s = links, clock_s
        self.failed_s = self._polled_s = -math.inf
        self.heard_s = math.inf
        #: For each of those nodes: the bytes from it, and a time after which the last ones arrived.
        self._heard: dict[str, tuple[int, float]] = {}

    def poll(self) -> None:
        """Look at each node."""
        if (links := self._links) is None:
            return
        before, self._heard, now_s = self._heard, {}, self._clock_s()
        for name in links.names:
            if links.draining(name):
                continue
            if links.answers(name):
                count = links.counters(name).bytes_in
                last = before.get(name, (count, -math.inf))
                self._heard[name] = last if count == last[0] else (count, self._polled_s)
            elif name in before:
                self.failed_s = now_s
        self._polled_s = now_s
        self.heard_s = min((heard_s for _, heard_s in self._heard.values()), default=math.inf)
