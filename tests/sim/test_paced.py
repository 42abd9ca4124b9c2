"""The simulator's pacer treats a cut as the node's pacer does."""

from types import SimpleNamespace
from typing import Any

from ringleader.consensus.pacing import CutFeed
from ringleader.errors import SnapshotRefused
from ringleader.sim.paced import SimPacer


def test_a_cut_that_is_refused_is_closed_and_reported_without_raising() -> None:
    refusal = SnapshotRefused("a field cannot be saved")
    events: list[Any] = []

    def read() -> bytes:
        raise refusal

    cut: Any = SimpleNamespace(read=read, close=lambda: events.append("closed"))
    node: Any = SimpleNamespace(id=1, boot=1, cluster=SimpleNamespace(seed=1))
    pacer: Any = SimPacer(node)
    pacer.soon = lambda call: call()
    CutFeed(cut, pacer, events.append).pull(events.append)
    assert events == ["closed", refusal, None]
