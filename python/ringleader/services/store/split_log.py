"""The first log of a shard that is split off: one snapshot, of the same state on all its replicas.

Most of its file is written before the split, while the parent serves.  Until the last layer is in,
it is a partial file like any other, and counts for nothing.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Generator, Sequence
from functools import partial
from typing import Any, Final

from ringleader.consensus.driver import Driver, Recovered
from ringleader.consensus.log import Log
from ringleader.consensus.membership import Membership
from ringleader.consensus.pacing import Pacer, Take
from ringleader.consensus.paxos.ballot import next_ballot
from ringleader.consensus.ready import BytesSource, HardState, Ready, Snapshot
from ringleader.limits import SNAPSHOT_PIECE_BYTES, STORE_STEP_BYTES
from ringleader.services.store.machine.prepared_splits import PreparedSplit
from ringleader.services.store.machine.snapshots import LayeredSnapshot, StoreCut, StoreState
from ringleader.services.store.machine.store import Store
from ringleader.storage.group_log import GroupLog

_Job = Generator[None, None, StoreCut]
#: Under heavy writes, layers never get small.
_LAYERS_AWAITED: Final = 8


class SplitLog:
    """After `finish`, make the replica of `store` and `recovered`; `skip_lease_wait` it.

    Args:
        store, storage: empty ones.  Unless `finish` gets done, that log must be dropped.
    """

    def __init__(self, store: Store, storage: GroupLog, pacer: Pacer, consensus: str) -> None:
        term = 1 if consensus == "raft" else next_ballot(0, 0)
        self.store = store
        self._snapshot = Snapshot(1, term, Membership(), BytesSource(b""), 0)
        self.recovered = Recovered(HardState(term, None, 1), Log(1, term), self._snapshot)
        self._storage = storage
        self._pacer = pacer
        self._layers = LayeredSnapshot()
        #: The layers that are due, and the one that is being written.
        self._jobs: deque[_Job] = deque()
        self._cut: StoreCut | None = None
        #: Set while all layers so far are durable.
        self._idle: Take | None = None
        self._done: Callable[[], None] | None = None
        self._is_abandoned = False
        storage.save_pieces(self._snapshot, self._pull, 2, self._saved)

    @property
    def is_ready(self) -> bool:
        """Whether little is left for the last layer, or more waiting would not help."""
        sizes = self._layers.sizes
        is_small = len(sizes) >= 2 and sizes[-1] <= STORE_STEP_BYTES
        return is_small or len(sizes) >= _LAYERS_AWAITED or self._is_full

    @property
    def _is_full(self) -> bool:
        """A split that is late must not fill the disk."""
        sizes = self._layers.sizes
        return sum(sizes[1:]) > sum(sizes[:1]) + SNAPSHOT_PIECE_BYTES

    def follow(self, parent: Store, middle: int) -> None:
        """Bring the parent's halves and the file up to date, unless that is under way."""
        if self._idle is None or self._is_full:
            return
        if parent.prepared_split is None or parent.prepared_split.middle != middle:
            parent.prepared_split = PreparedSplit(middle)
        for _ in range(1 if self._layers.sizes else 2):
            self._jobs.append(self._following(parent, parent.prepared_split))
        self._go_on()

    def finish(
        self, child_state: StoreState, members: Sequence[str], done: Callable[[], None]
    ) -> None:
        """End the snapshot as one of this state.  `members` are the ids of all replicas."""
        self.store.adopt(child_state)
        self._snapshot.membership, self._done = Membership(members), done
        # A local snapshot needs an entry to replace.  A received one would need its checksum first.
        log, ready = Log(), Ready(1)
        log.append(self._snapshot.term, [self.store.encode(0, [])])
        ready.hard_state, ready.block = self.recovered.hard_state, log.block(1, 2)
        self._storage.write(ready, lambda ready: None)
        self._jobs.append(self._layers.next_layer(child_state.data, child_state))
        self._go_on()

    def abandon(self) -> None:
        """Delete the file.  Not after `finish`."""
        self._is_abandoned = True
        self._go_on()

    def _following(self, parent: Store, prepared_split: PreparedSplit) -> _Job:
        yield from prepared_split.catch_up(parent)
        return (yield from self._layers.next_layer(prepared_split.upper))

    def _go_on(self) -> None:
        take, self._idle = self._idle, None
        if take is not None:
            self._pull(take)

    def _pull(self, take: Take) -> None:
        if self._is_abandoned:
            take(None)
        elif self._cut is not None:
            self._pacer.read(self._cut, partial(self._on_read, take))
        elif self._jobs:
            self._pacer.soon(partial(self._step, take))
        elif self._done is not None:
            take([])
        else:
            self._idle = take

    def _step(self, take: Take) -> None:
        try:
            next(self._jobs[0])
        except StopIteration as stop:
            self._jobs.popleft()
            self._cut = stop.value
        except Exception:
            take(None)
            raise
        self._pull(take)

    def _on_read(self, take: Take, pieces: list[bytes] | Exception) -> None:
        if isinstance(pieces, Exception):
            take(None)
            raise pieces
        if pieces:
            take(pieces)
        else:
            self._cut = None
            self._pull(take)

    def _saved(self) -> None:
        assert self._done is not None
        self._snapshot.source = self.store.saved_as = self._storage.open_snapshot()
        self._done()


def skip_lease_wait(driver: Driver) -> None:
    """After a start, a replica waits for the leases that it has granted.  This one has none."""
    core: Any = driver.core
    core.deadline += core.config.election_ticks
    driver.tick(core.config.election_ticks)
