"""A member that was away is copied while the group goes on and takes snapshots."""

from dataclasses import replace
from typing import Any

import pytest
from support import paxos_group, raft_group

from ringleader.consensus.paxos import Config as PaxosConfig
from ringleader.consensus.progress import CatchUp
from ringleader.consensus.raft import Config as RaftConfig

FAMILIES = {
    "raft": (raft_group.Group, RaftConfig()),
    "paxos": (paxos_group.Group, PaxosConfig(window=64)),
}


def copied(family: str, rate: int, ticks: int) -> tuple[bool, int]:
    """Whether node 3 catches up, a round trip of two ticks away, while `rate` commands a tick are
    committed, and the log is compacted after each; and the most entries that the leader kept.

    The snapshot takes 25 round trips, and a round trip brings a few entries.
    """
    make, config = FAMILIES[family]
    group: Any = make(
        3,
        replace(
            config,
            election_ticks=20,
            snapshot_chunk_bytes=8,
            max_inflight_chunks=2,
            max_inflight_entries=8,
            max_block_bytes=160,
        ),
    )
    leader = group.elect(1)
    group.cut(3)
    for _ in range(20):
        leader.propose([b"away"])
        group.settle()
    group.tick(2)
    group.snapshot(1, bytes(400))
    under_way: list[Any] = []

    def passes(message: Any) -> bool:
        if 3 not in (message.sender, message.to):
            return True
        under_way.append(message)
        return False

    group.passes = passes
    kept = 0
    for tick in range(ticks):
        leader.propose([b"%010d" % tick] * rate)
        group.settle()
        arriving, under_way[:] = under_way[:], []
        group.tick()
        for message in arriving:
            group.cores[message.to].step(message)
            group.work(message.to)
        group.snapshot(1, b"%04d" % tick * 100)
        kept = max(kept, len(leader.log))
        assert leader.role == "leader"
        if group.cores[3].commit >= leader.commit - 15:
            return True, kept
    return False, kept


@pytest.mark.parametrize("rate", [1, 3])
@pytest.mark.parametrize("family", FAMILIES)
def test_a_busy_group_can_be_copied(family: str, rate: int) -> None:
    """Newer snapshots do not take the place of the one that is being sent, and the log after it
    stays until the member is near its end."""
    assert copied(family, rate, 400)[0]


@pytest.mark.parametrize("family", FAMILIES)
def test_a_member_that_cannot_keep_up_does_not_fill_the_memory(family: str) -> None:
    """It is sent a newer snapshot each time that it has fallen back."""
    arrived, kept = copied(family, 16, 250)
    assert not arrived
    assert kept < 16 * 250 / 2


def test_who_falls_back_gives_up() -> None:
    near = CatchUp(100, 200)
    assert near.goes_on(100, 300)
    assert not near.goes_on(100, 301)
    assert near.goes_on(199, 250)
    assert near.goes_on(200, 250)  # 50 are left, after 100
    assert near.goes_on(249, 300)
    assert not near.goes_on(250, 300)
    assert not CatchUp(100, 200).goes_on(200, 200)
