"""Work that a caller need not wait for stays out of the way of its commands."""

from __future__ import annotations

from pathlib import Path

import pytest
from replicated.members import running
from runtime.counter import wait_for

from ringleader.runtime.peers import peers


@pytest.mark.parametrize("consensus", ["raft", "paxos"])
def test_a_follower_writes_a_new_entry_before_it_applies_the_previous_one(
    tmp_path: Path, consensus: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(peers, "PEER_PIGGYBACK_SECONDS", 60.0)  # commits travel with entries
    with running(tmp_path, consensus=consensus) as cluster:
        counter, follower = cluster[cluster.leader()].get(), cluster[cluster.followers()[0]]
        wal, delayed_a_write = follower._node.runtime.wal, []
        follower._calls.machines[0].on_applied = lambda _: delayed_a_write.append(wal.awaits_flush)
        for _ in range(20):
            counter.add(1)
        wait_for(lambda: follower.get().value.local() == 20, "the last commit")
    assert len(delayed_a_write) >= 20
    assert sum(delayed_a_write) < 5
