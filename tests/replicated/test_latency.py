"""A follower that the quorum does not need gets its entries in batches, and misses none."""

from pathlib import Path

import pytest
from replicated.members import running
from runtime.counter import wait_for

from ringleader.runtime.groups import factory
from ringleader.runtime.peers.peers import Peers


@pytest.mark.ci
@pytest.mark.parametrize("consensus", ["raft", "paxos"])
def test_a_lagging_follower_writes_in_batches_and_takes_over_when_the_other_stops(
    tmp_path: Path, consensus: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(factory, "PEER_LAGGING_SECONDS", 0.2)  # many commands on any machine
    monkeypatch.setattr(Peers, "flush_delayed", lambda self: None)  # even if they are slow
    with running(tmp_path, consensus=consensus) as cluster:
        counter, followers = cluster[cluster.leader()].get(), cluster.followers()
        logs = {name: cluster[name]._node.runtime.wal for name in followers}
        before = {name: log.batch_count for name, log in logs.items()}
        for _ in range(100):
            counter.add(1)
        batches = {name: log.batch_count - before[name] for name, log in logs.items()}
        assert 100 <= sum(batches.values()) + 1 < 175
        lagging, needed = sorted(followers, key=batches.__getitem__)
        cluster.stop(needed)
        assert counter.add(1) == 101
        wait_for(lambda: cluster[lagging].get().value.local() == 101, "the last commit")
