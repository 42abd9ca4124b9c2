"""What a group with witnesses survives: consensus/raft/README.md, "Witnesses"."""

from collections.abc import Sequence

import pytest
from support.raft_group import Group, raft
from support.transcript import Scene

from ringleader.consensus.membership import ConfChange, Membership, NodeId
from ringleader.consensus.raft import Config, Raft

CONFIG = Config()


class Guarded(Group):
    """Nodes 1 ... `size`, the last `witnesses` of which are witnesses."""

    def __init__(self, size: int, witnesses: int) -> None:
        self.first = Membership(range(1, size + 1), witnesses=range(size + 1 - witnesses, size + 1))
        super().__init__(size, CONFIG)

    def new_core(self, id: NodeId, voters: Sequence[NodeId]) -> Raft:
        return raft(
            id,
            self.first if id in self.first.members else Membership(),
            config=CONFIG,
            storage=self.storages[id],
            seed=100 * self.lives[id] + int(id),
        )

    def lead(self, id: int) -> Raft:
        """Elect `id`, and let all of them hear it for a while."""
        core = self.elect(id)
        self.tick(3)
        return core

    def leader(self, ticks: int = 100) -> Raft | None:
        """Whoever leads within so many ticks."""
        for _ in range(ticks):
            self.tick()
            for core in self.cores.values():
                if core.role == "leader" and core.commit == core.log.last:
                    return core
        return None


@pytest.mark.parametrize(("size", "witnesses"), [(3, 1), (4, 2), (5, 1), (5, 2), (5, 3)])
def test_the_leader_may_be_lost_while_entries_are_on_their_way(size: int, witnesses: int) -> None:
    """Whoever was the only one to have an entry: without it, the others have a leader again."""
    full = size - witnesses
    for reached in range(1, full + 1):
        group = Guarded(size, witnesses)
        leader = group.lead(1)
        # The entry reaches the witnesses, and of the full replicas the first few.
        group.passes = lambda message, reached=reached: not reached < message.to <= full
        leader.propose([b"paid"])
        group.settle()
        group.crash(1)
        group.heal()
        new = group.leader()
        assert new is not None, (reached, group.cores)
        if leader.commit == leader.log.last:
            assert (leader.log.last, b"paid") in group.applied[new.id], reached


def test_a_silent_replica_is_waited_for_no_longer_than_an_election_timeout() -> None:
    group = Guarded(3, 1)
    leader = group.lead(1)
    group.crash(2)
    leader.propose([b"paid"])
    group.tick(CONFIG.election_ticks - 1)
    assert leader.commit < leader.log.last
    assert group.cores[3].log.last == leader.commit
    group.tick(3)
    assert leader.commit == leader.log.last
    assert not leader.status().peers[0].in_step
    # From then on nobody waits.
    leader.propose([b"more"])
    group.settle()
    assert leader.commit == leader.log.last


def test_after_a_leader_is_lost_the_next_does_not_wait_for_it() -> None:
    group = Guarded(3, 1)
    group.lead(1)
    group.crash(1)
    while group.cores[2].role != "leader":
        group.tick(1)
    assert group.cores[2].commit == group.cores[2].log.last


def test_a_replica_that_comes_back_is_in_step_once_it_has_caught_up() -> None:
    group = Guarded(3, 1)
    leader = group.lead(1)
    group.crash(2)
    group.tick(2 * CONFIG.election_ticks)
    leader.propose([b"one"])
    group.settle()
    assert leader.commit == leader.log.last
    group.start(2)
    group.tick(3)
    assert leader.status().peers[0].in_step
    leader.propose([b"two"])
    group.settle()
    group.crash(1)
    new = group.leader()
    assert new is group.cores[2]
    assert [payload for _, payload in group.applied[2]] == [b"one", b"two"]


def test_a_replica_that_answers_but_stores_nothing_falls_out_of_step() -> None:
    group = Guarded(3, 1)
    leader = group.lead(1)
    # Heartbeats pass, entries do not.
    group.passes = lambda message: message.to != 2 or getattr(message, "block", None) is None
    leader.propose([b"paid"])
    group.tick(CONFIG.election_ticks + 2)
    assert leader.commit == leader.log.last
    peer = leader.status().peers[0]
    assert peer.active
    assert not peer.in_step


def test_a_leader_that_restarts_has_what_the_witnesses_have() -> None:
    """The other full replica is gone, the leader loses power before its disk is done: were the
    witness ahead of it, nobody could ever lead again."""
    scene = Scene()
    for line in (
        "cluster 3 witnesses=3",
        "campaign 1",
        "stabilize",
        "crash 2",
        "tick 1 12",
        "stabilize",
        "async 1",
        "propose 1 lost",
        "stabilize",
        "crash 1",
        "restart 1",
        "sync 1",
        "tick 3 20",
        "tick 1 20",
    ):
        scene.run(line)
    scene.run("stabilize")
    assert "1: leader, term 2" in scene.run("status 1")[0]


def test_a_leader_that_is_removed_leaves_what_is_committed_to_a_full_replica() -> None:
    """Two witnesses are a quorum of three by themselves."""
    group = Guarded(4, 2)
    leader = group.lead(1)
    leader.propose([b"one"])
    group.tick(2)
    group.crash(2)
    group.tick(2 * CONFIG.election_ticks)
    leader.propose([b"two"])  # stored by 1 and the witnesses
    group.settle()
    assert leader.commit == leader.log.last
    leader.change_config(ConfChange(remove=[1]))
    group.tick(2 * CONFIG.election_ticks)
    assert leader.role == "leader"
    assert leader.commit < leader.log.last
    group.start(2)
    group.tick(5)
    assert leader.role == "follower"
    group.crash(1)
    assert group.leader() is group.cores[2]
    assert [payload for _, payload in group.applied[2]] == [b"one", b"two"]
