"""Finds the databases whose leader should return the deliveries that no node has confirmed.

No confirmation can commit while a long script runs, so that time does not count.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Iterable, Iterator
from typing import final

from ringleader.runtime.groups.replica import Replica
from ringleader.services.store.machine.store import Store


@final
class OverdueDeliveries:
    """Watches the databases that this node leads."""

    def __init__(self) -> None:
        #: For each shard, when its recent long scripts began and were last seen, in the log's time.
        self._scripts: dict[int, deque[list[int]]] = defaultdict(deque)

    def poll(self, replicas: Iterable[Replica]) -> Iterator[int]:
        """Yield the shards that have overdue deliveries. Call this several times a second."""
        for replica in replicas:
            store = replica.machine
            assert isinstance(store, Store)
            may_be_due = (store.deliveries or replica.chain.rewriting) and replica.leads
            if may_be_due and self._is_overdue(replica, store):
                yield replica.number

    def _is_overdue(self, replica: Replica, store: Store) -> bool:
        scripts = self._scripts[replica.number]
        if replica.is_busy:
            if not scripts or scripts[-1][0] != replica.chain.time_ms:
                scripts.append([replica.chain.time_ms, 0])
            scripts[-1][1] = replica.time_ms()
        oldest_ms = next((it.popped_ms for it in store.deliveries.values()), store.now)
        while scripts and scripts[0][1] <= oldest_ms:
            scripts.popleft()
        if replica.is_busy or not store.deliveries:
            return False
        held_ms = sum(ended_ms - began_ms for began_ms, ended_ms in scripts)
        return store.deliveries.is_overdue(max(store.now, replica.clock.wall_ms()) - held_ms)
