"""The first log of a shard that was split off: one snapshot, the same on all its replicas."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from ringleader.consensus.driver import Driver, Recovered
from ringleader.consensus.log import Log
from ringleader.consensus.membership import Membership
from ringleader.consensus.pacing import CutFeed, Pacer
from ringleader.consensus.paxos.ballot import next_ballot
from ringleader.consensus.ready import BytesSource, HardState, Ready, Snapshot
from ringleader.node.store.snapshots import State
from ringleader.node.store.store import Store
from ringleader.storage.group_log import GroupLog


class Newborn:
    """For `Host.bear`.  After `save`, make the replica of `store` and `recovered`, and `hurry` it.

    Args:
        store: an empty one.
        members: the ids of all replicas.
    """

    def __init__(self, store: Store, seed: State, members: Sequence[str], consensus: str) -> None:
        term = 1 if consensus == "raft" else next_ballot(0, 0)
        store.adopt(seed)
        self.store = store
        self._snapshot = Snapshot(1, term, Membership(members), BytesSource(b""), 0)
        self.recovered = Recovered(HardState(term, None, 1), Log(1, term), self._snapshot)

    def save(self, storage: GroupLog, pacer: Pacer, done: Callable[[], None]) -> None:
        """Write to an empty log.  If `done` does not come, that log must be dropped."""
        snapshot = self._snapshot
        # A local snapshot needs an entry to replace.  A received one would need its checksum first.
        log, ready = Log(), Ready(1)
        log.append(snapshot.term, [self.store.encode(0, [])])
        ready.hard_state, ready.block = self.recovered.hard_state, log.block(1, 2)
        storage.write(ready, lambda ready: None)

        def saved() -> None:
            snapshot.source = self.store.saved_as = storage.open_snapshot()
            done()

        feed = CutFeed(self.store.cut(), pacer, lambda error: None)  # the feed also raises it
        storage.save_pieces(snapshot, feed.pull, 2, saved)


def hurry(driver: Driver) -> None:
    """After a start, a replica waits for the leases that it has granted.  This one has none."""
    core: Any = driver.core
    core.deadline += core.config.election_ticks
    driver.tick(core.config.election_ticks)
