"""Throttles the snapshots that one node sends for moves.  No clock, no I/O.

Only pieces for the target of a move wait here.  Heartbeats and entries pass them, so waiting causes
no election.  A voter that has fallen behind is never slowed down or paused.

A core sends its window of pieces again when it sees no progress.  Such a piece replaces the one
that waits, so each stream holds one window, and the wire carries each piece once.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

from ringleader.consensus.message import SnapshotChunk
from ringleader.limits import MOVE_BURST_BYTES, MOVE_RATE_MIN
from ringleader.runtime.membership.map.cluster_map import ClusterMap
from ringleader.runtime.peers.peers import Peers

#: While pieces wait.  With `limits.MOVE_BURST_BYTES`, it caps the rate at about 260 MB/s.
_RELEASE_PERIOD_S: Final = 0.004
_OBSERVE_PERIOD_S: Final = 1.0
#: A piece that left this recently is taken to be on its way.
_UNDER_WAY_S = 0.5
#: Fewer commands have no 99th percentile.
_SAMPLES_MIN = 100
#: What is left of the usual latencies' weight after each observation.
_MEMORY = 0.95


@dataclass(slots=True)
class _Stream:
    #: The snapshot's index and checksum.
    name: tuple[int, int] = (0, 0)
    #: Both by offset: the pieces that wait, and when the latest ones left.
    waiting: dict[int, SnapshotChunk] = field(default_factory=dict)
    left_s: dict[int, float] = field(default_factory=dict)


class SnapshotThrottle:
    """A token bucket that the streams take turns at."""

    def __init__(self) -> None:
        #: Bytes per second: what the policy allows, and what the latencies allow of that.
        self._rate_max = self.rate = 0.0
        self._is_paused = False
        #: By group and target.  The first has the next turn.
        self._streams: dict[tuple[int, object], _Stream] = {}
        #: A piece leaves whole, so this may be negative.
        self._credit_bytes = 0.0
        self._filled_s = 0.0
        self._is_calm = True
        self._has_sent = False
        self._counts: Sequence[int] = ()
        self._usual: list[float] = []

    def use(self, map: ClusterMap) -> None:
        """Follow a map's policy and moves.  Pieces of moves that have ended are dropped."""
        keys = [(group.number, move.target.member) for group, move in map.moves() if move.target]
        self._streams = {key: self._streams.get(key) or _Stream() for key in keys}
        self._is_paused = map.policy.paused
        is_busy = keys or any(job.state == "running" for job in map.jobs.values())
        self._is_calm = self._is_paused or not is_busy
        if self._is_calm or self._rate_max != map.policy.rate:
            self._rate_max = self.rate = map.policy.rate

    def holds(self, group: int, chunk: SnapshotChunk, now_s: float) -> bool:
        """Take a piece, if it belongs to a move."""
        stream = self._streams.get((group, chunk.to))
        if stream is None:
            return False
        if stream.name != (name := (chunk.index, chunk.checksum)):
            stream = self._streams[group, chunk.to] = _Stream(name)
        stream.left_s = {at: s for at, s in stream.left_s.items() if now_s - s < _UNDER_WAY_S}
        if chunk.offset not in stream.left_s:
            stream.waiting[chunk.offset] = chunk
        return True

    @property
    def has_work(self) -> bool:
        """Whether pieces wait only for time to pass."""
        return not self._is_paused and any(each.waiting for each in self._streams.values())

    def release(self, now_s: float) -> list[tuple[int, SnapshotChunk]]:
        """The pieces that may leave now, with their groups: about `MOVE_BURST_BYTES` at most."""
        earned_bytes = (now_s - self._filled_s) * self.rate
        self._credit_bytes = min(self._credit_bytes + earned_bytes, MOVE_BURST_BYTES, self.rate)
        self._filled_s = now_s
        pieces = []
        while self._credit_bytes > 0 and self.has_work:
            key = next(key for key, each in self._streams.items() if each.waiting)
            stream = self._streams[key] = self._streams.pop(key)
            chunk = stream.waiting.pop(min(stream.waiting))
            stream.left_s[chunk.offset] = now_s
            self._credit_bytes -= len(chunk.data)
            self._has_sent = True
            pieces.append((key[0], chunk))
        return pieces

    def observe(self, counts: Sequence[int]) -> None:
        """Halve the rate if the p99 is above twice that before the job, and else raise it again.

        Args:
            counts: `metrics.Latencies.counts` of this node's writes, about once a second.
        """
        if not self._counts:
            self._counts, self._usual = [0] * len(counts), [0.0] * len(counts)
        recent = [now - before for now, before in zip(counts, self._counts, strict=True)]
        self._counts = list(counts)
        has_sent, self._has_sent = self._has_sent, False
        if self._is_calm:
            self._usual = [_MEMORY * a + b for a, b in zip(self._usual, recent, strict=True)]
        elif has_sent and _p99_us(recent) > 2 * _p99_us(self._usual) > 0:
            self.rate = min(self._rate_max, max(self.rate / 2, MOVE_RATE_MIN))
        else:
            self.rate = min(self._rate_max, self.rate * 2)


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


def _p99_us(counts: Sequence[float]) -> float:
    """Of buckets for powers of two, interpolated; 0 if there are too few commands."""
    if sum(counts) < _SAMPLES_MIN:
        return 0.0
    above, at = sum(counts) / 100, len(counts) - 1
    while counts[at] < above:
        above -= counts[at]
        at -= 1
    return float(2 ** (at - above / counts[at]))
