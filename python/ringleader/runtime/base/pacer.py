"""Gives the long work of all replicas one budget for each turn of the event loop."""

from __future__ import annotations

import asyncio
import math
import time
from collections import deque
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from ringleader.consensus.pacing import Cut
from ringleader.consensus.paxos.messages import Fetch
from ringleader.consensus.raft.messages import SnapshotReply
from ringleader.limits import REPLICAS_TURN_S, REPLICAS_WAITING_S_MIN, SNAPSHOT_PIECE_BYTES


class LoopPacer:
    """Spreads the long work of a node's replicas, such as applying and restoring, over turns.

    It implements `consensus.pacing.Pacer` on an asyncio event loop. Replicas that wait run one
    slice each, in rotation. Within the budget, they get as much time as the rest of the last turn
    took. A write needs several turns, so a restore that used the whole budget of each would
    multiply its latency.

    Args:
        run: runs a call as an event of the node. It must not raise.
        flush: sends the disk writes and messages that such a call has produced.
        now_s: the clock that measures the budget.
    """

    #: The types of messages that take long to handle.
    costly = (Fetch, SnapshotReply)

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        run: Callable[[Callable[[], None]], None],
        flush: Callable[[], None],
        now_s: Callable[[], float] = time.perf_counter,
    ) -> None:
        self._loop = loop
        self._run = run
        self._flush = flush
        self._now_s = now_s
        #: The end of this turn's budget. Unless it is None, `_next_turn` is scheduled.
        self._until_s: float | None = None
        self._served_s = -math.inf
        self._waiting: deque[Callable[[], None]] = deque()
        self._thread = ThreadPoolExecutor(1, "snapshots")
        self._closed = False

    def has_time(self) -> bool:
        """Return whether this turn of the event loop has budget left for long work."""
        if self._until_s is None:
            self._begin_turn()
            return True
        return self._now_s() < self._until_s

    def soon(self, call: Callable[[], None]) -> None:
        """Queue a call, to run in a later turn of the event loop that has budget for it."""
        self._waiting.append(call)
        if self._until_s is None:
            self._begin_turn()

    def read(self, cut: Cut, done: Callable[[list[bytes] | Exception], None]) -> None:
        """Serialize the next pieces of a snapshot in a thread, and call `done` on the event loop.

        `done` gets the pieces, or the exception that reading raised.
        """

        def work() -> None:
            self._loop.call_soon_threadsafe(self.soon, partial(done, _read_pieces(cut)))

        if not self._closed:
            self._thread.submit(work)

    def close(self) -> None:
        """Wait for the snapshot read in progress, and run no further calls."""
        self._closed = True
        self._thread.shutdown(cancel_futures=True)

    def _begin_turn(self) -> None:
        """Start the budget of this turn, and schedule its end."""
        self._until_s = self._now_s() + REPLICAS_TURN_S
        self._loop.call_soon(self._next_turn)

    def _next_turn(self) -> None:
        """End the last turn's budget, and run queued calls for as long as the new one allows."""
        self._until_s = None
        now_s = self._now_s()
        until_s = now_s + max(now_s - self._served_s, REPLICAS_WAITING_S_MIN)
        while self._waiting and not self._closed and self.has_time() and self._now_s() < until_s:
            self._run(self._waiting.popleft())
            self._flush()
        self._served_s = self._now_s()


def _read_pieces(cut: Cut) -> list[bytes] | Exception:
    """Return enough pieces of a snapshot to be worth a sync, or the exception that was raised."""
    pieces, size = [], 0
    try:
        while size < SNAPSHOT_PIECE_BYTES // 2 and (piece := cut.read()):
            pieces.append(piece)
            size += len(piece)
    except Exception as error:
        return error
    return pieces
