"""Tells `redelivery.py` what may have kept a database's clients from writing, on any node.

That is the failure of an *involved* node, which leads the database or has a client of it, and any
command that has got no answer. Nodes tell each other of both (`presence.py`). Below the feature
level for that, all nodes are involved.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable
from typing import final

from ringleader.limits import CLIENT_SWEEP_SECONDS
from ringleader.runtime.groups.routing import CommandRouter
from ringleader.services.store.redis.links import Links
from ringleader.services.store.redis.presence import DATABASES, FAILURES, Presence


@final
class PeerWatch:
    """Follows the nodes that answer and do not stop in order. Call `poll` periodically, and when a
    link has broken. The tables are by database.

    Attributes:
        is_shared: returns whether the feature level lets nodes tell each other of their clients.
        failed_s: when an involved node was last found to have stopped answering.
        unanswered_s: when a client's command was last found to have got no answer.
        heard_s: bytes have arrived from each involved node after this time.
    """

    def __init__(
        self,
        router: CommandRouter,
        links: Links | None,
        presence: Presence,
        is_shared: Callable[[], bool],
    ) -> None:
        self._router, self._links, self._presence = router, links, presence
        self.is_shared = is_shared
        self.failed_s: dict[int, float] = defaultdict(lambda: -math.inf)
        self.unanswered_s: dict[int, float] = defaultdict(lambda: -math.inf)
        self.heard_s: dict[int, float] = defaultdict(lambda: math.inf)
        self._polled_s = self._swept_s = -math.inf
        #: For each of those nodes: the bytes from it, and a time after which the last ones arrived.
        self._heard: dict[str, tuple[int, float]] = {}
        #: The last count of unanswered commands, by node and database.
        self._counts: dict[tuple[str, int], int] = {}
        #: The databases that clients have selected since the last sweep.
        self._selected: set[int] = set()

    # --- this node's clients --------------------------------------------------------------------

    def note_client(self, database: int) -> None:
        """Note that a client has selected a database."""
        if database not in self._selected and self.is_shared():
            self._selected.add(database)
            self._presence.set(DATABASES, b"%d" % database, 1)

    def note_failure(self, database: int) -> None:
        """Note that a client's command has got no answer."""
        self.unanswered_s[database] = self._router.clock.now_s()
        if self.is_shared():
            self._presence.add(FAILURES, b"%d" % database, 1)

    def sweep(self, databases: Collection[int], in_use: Iterable[int]) -> None:
        """Tell the other nodes now and then which of these databases still have clients here."""
        now_s = self._router.clock.now_s()
        if databases and now_s >= self._swept_s + CLIENT_SWEEP_SECONDS and self.is_shared():
            used, self._selected, self._swept_s = self._selected.union(in_use), set(), now_s
            for database in databases:
                self._presence.set(DATABASES, b"%d" % database, int(database in used))

    # --- other nodes ----------------------------------------------------------------------------

    def poll(self, databases: Collection[int]) -> None:
        """Look at each node."""
        if (links := self._links) is None:
            return
        before, self._heard, now_s = self._heard, {}, self._router.clock.now_s()
        failed = []
        for name in links.names:
            if links.draining(name):
                continue
            if links.answers(name):
                count = links.counters(name).bytes_in
                last = before.get(name, (count, -math.inf))
                self._heard[name] = last if count == last[0] else (count, self._polled_s)
            elif name in before:
                failed.append(name)
        self._polled_s = now_s
        for database in databases:
            # If no node answers, this one may be cut off from its clients too.
            if any(not self._heard or self._is_involved(name, database) for name in failed):
                self.failed_s[database] = now_s
            times = [it[1] for name, it in self._heard.items() if self._is_involved(name, database)]
            self.heard_s[database] = min(times, default=math.inf)
            self._read_failures(database, now_s)

    def _is_involved(self, name: str, database: int) -> bool:
        table, router = self._presence.copies.get(name), self._router
        shard = router.shard_of_database.get(database) if database else router.slot_shards[0]
        if table is None or shard is None or not self.is_shared():
            return True
        has_client = b"%d" % database in table.counts[DATABASES]
        return has_client or router.known_leader(shard) in (name, None)

    def _read_failures(self, database: int, now_s: float) -> None:
        for name, table in self._presence.copies.items():
            count = table.counts[FAILURES].get(b"%d" % database, 0)
            if count and count != self._counts.get((name, database)):
                self.unanswered_s[database] = now_s
            self._counts[name, database] = count
