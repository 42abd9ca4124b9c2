"""The fault set `pieces`: drivers work in slices, and anything may happen between two of them."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from random import Random
from typing import Any

from ringleader.consensus.log import Entries
from ringleader.consensus.pacing import Cut
from ringleader.consensus.paxos.messages import Fetch
from ringleader.consensus.raft.messages import SnapshotReply
from ringleader.consensus.ready import BytesSource, SnapshotSource
from ringleader.sim.world import SimNode
from ringleader.sim.wrappers import SimMachine

#: A snapshot is saved and restored in about this many pieces.
_PIECES = 5


class SimPacer:
    """The `consensus.pacing.Pacer` of one life of a node."""

    costly = (Fetch, SnapshotReply)

    def __init__(self, node: SimNode) -> None:
        self.node = node
        self.boot = node.boot
        self.random = Random(f"{node.cluster.seed}:pacer:{node.id}:{node.boot}")
        self.time_rate = self.random.choice((0.0, 0.3, 0.9))

    def has_time(self) -> bool:
        return self.random.random() < self.time_rate

    def soon(self, call: Callable[[], None]) -> None:
        node, cluster = self.node, self.node.cluster
        is_slow = node.machine.is_torn or self.random.random() < 0.02
        if is_slow and cluster.clock.now_us < cluster.until_us:
            most_us = cluster.election_us
        else:
            most_us = cluster.profile.tick_us // 10
        cluster.clock.after(self.random.randint(0, most_us), self._run, call)

    def read(self, cut: Cut, done: Callable[[list[bytes] | Exception], None]) -> None:
        self.soon(lambda: done([piece] if (piece := cut.read()) else []))

    def _run(self, call: Callable[[], None]) -> None:
        if self.node.boot == self.boot:
            if self.node.leases:
                self.node.catch_up()
            self.node.run(lambda _: call(), None)


class _SimCut:
    def __init__(self, data: bytes) -> None:
        step = len(data) // _PIECES + 1
        self._pieces = (data[at : at + step] for at in range(0, len(data), step))

    def read(self) -> bytes:
        return next(self._pieces, b"")

    def close(self) -> None:
        self._pieces.close()


class PacedMachine(SimMachine):
    """Gives any scenario's machine a cut and a restore in slices, during which none may use it."""

    __slots__ = ()

    def apply(self, entries: Entries) -> Sequence[Any]:
        self.check_whole("applies entries to")
        return super().apply(entries)

    def cut(self) -> Cut:
        self.check_whole("takes a snapshot of")
        return _SimCut(self.snapshot())

    def restoring(self, source: SnapshotSource) -> Iterator[None]:
        self.check_whole("restores a snapshot over")
        self.is_torn = True
        data = b""
        while piece := source.read(len(data), source.total_bytes // _PIECES + 1):
            data += piece
            if self.node.crash_countdown >= 0:
                self.node.crash_point()
            yield
        self.restore(BytesSource(data))
        self.is_torn = False
