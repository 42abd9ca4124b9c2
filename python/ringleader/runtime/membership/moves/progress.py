"""How far each move is, as its group's leader last said, and how fast bytes arrive."""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass
from typing import Final

from ringleader.runtime.membership.map.cluster_map import ClusterMap, Move, MoveStep
from ringleader.runtime.membership.moves.messages import MoveOrderReply

#: The rate is the mean over this time.
WINDOW_S: Final = 60.0
#: A move that gets no further for this long is stuck.
STUCK_S: Final = 30.0


@dataclass(slots=True)
class TrackedMove:
    """One move, since `epoch`.

    moved_s     when it last got further.
    heard_s     when its leader last answered.
    bytes       copied so far.
    """

    move: Move
    epoch: int
    moved_s: float
    heard_s: float
    seen: MoveOrderReply | None = None
    bytes: int = 0


class MoveProgress:
    """The moves under way, by group."""

    def __init__(self) -> None:
        self.tracks: dict[int, TrackedMove] = {}
        self._epoch = 0
        self._bytes = 0
        #: (time, `_bytes`), a second apart, while moves go on.
        self._samples: deque[tuple[float, int]] = deque(maxlen=round(WINDOW_S))

    def use(self, map: ClusterMap, now_s: float) -> None:
        """Follow the map.  Called each round."""
        if map.epoch != self._epoch:
            self._epoch = map.epoch
            old, self.tracks = self.tracks, {}
            for group, move in map.moves():
                track = old.get(group.number)
                if track is None or track.move != move:
                    track = TrackedMove(move, map.epoch, now_s, now_s)
                self.tracks[group.number] = track
        if map.policy.paused or not self.tracks:
            self._samples.clear()
            for track in self.tracks.values():
                track.moved_s = now_s
        elif not self._samples or now_s >= self._samples[-1][0] + 1:
            self._samples.append((now_s, self._bytes))

    def record(self, seen: MoveOrderReply, size: int, now_s: float) -> None:
        """Note an answer, unless it is about an earlier move.  `size` is that of its group."""
        track = self.tracks.get(seen.group)
        if track is None or seen.epoch < track.epoch:
            return
        last = track.seen
        if last and seen.term < last.term:
            return
        if last is None or (last.step, last.copied) != (seen.step, seen.copied):
            track.moved_s = now_s
        track.seen, track.heard_s = seen, now_s
        if track.move.target and not track.move.undo:
            done = size if seen.step > MoveStep.COPY else size * seen.copied // (seen.total or 1)
            self._bytes += max(0, done - track.bytes)
            track.bytes = done

    def rate(self, now_s: float) -> float:
        """Bytes per second, of all moves."""
        if len(self._samples) < 2:
            return 0.0
        since_s, before = self._samples[0]
        return (self._bytes - before) / (now_s - since_s)
