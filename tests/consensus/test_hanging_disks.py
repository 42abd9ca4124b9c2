"""Disks that neither finish a write nor fail: who leads, who campaigns, and what piles up.

What both cores do alike; each test runs on both.
"""

from typing import Any

import pytest
from support import paxos_group, raft_group

from ringleader.consensus.membership import Membership
from ringleader.consensus.message import TimeoutNow
from ringleader.consensus.paxos import Config as PaxosConfig
from ringleader.consensus.quorum import Flexible
from ringleader.consensus.raft import Config as RaftConfig
from ringleader.errors import ProposalRefused

ELECTION_TICKS = 10


@pytest.fixture(params=["raft", "paxos"])
def family(request: pytest.FixtureRequest) -> str:
    return str(request.param)


def grouped(family: str, size: int = 3, leader: int = 1, **settings: Any) -> Any:
    """A group with a leader that has committed a command."""
    group: Any
    if family == "raft":
        group = raft_group.Group(size, RaftConfig(**settings))
    else:
        group = paxos_group.Group(size, PaxosConfig(**settings))
    group.elect(leader).propose([b"first"])
    group.tick(2)
    return group


def leaders(group: Any) -> list[int]:
    return [id for id, core in group.cores.items() if core.role == "leader"]


def ask(group: Any, *commands: bytes) -> None:
    """Have the leader propose."""
    (leader,) = leaders(group)
    group.cores[leader].propose(commands)
    group.settle()


def test_a_leader_whose_disk_hangs_hands_over(family: str) -> None:
    group = grouped(family)
    group.hang(1)
    ask(group, b"a")
    group.tick(ELECTION_TICKS - 1)
    assert leaders(group) == [1], "a disk may take its time"
    assert not group.cores[1].disk_hangs
    group.tick(2)
    (leader,) = leaders(group)
    assert leader != 1, "another leads without waiting for an election timeout"
    ask(group, b"b")
    for node in (2, 3):
        assert [command for _, command in group.applied[node]] == [b"first", b"a", b"b"]
    group.recover(1)
    group.tick(2 * ELECTION_TICKS)
    assert leaders(group) == [leader]
    assert group.applied[1] == group.applied[leader]


def test_the_others_are_left_alone_while_it_hangs_and_after(family: str) -> None:
    group = grouped(family)
    group.hang(1)
    ask(group, b"a")
    group.tick(2 * ELECTION_TICKS)
    (leader,) = leaders(group)
    term = group.cores[leader].term
    # Cut off, it would ask for votes: not with this disk.
    group.cut(1)
    group.sent.clear()
    group.tick(10 * ELECTION_TICKS)
    assert [message for message in group.sent if message.sender == 1] == []
    assert group.cores[1].role == "follower"
    assert group.cores[1].term <= term
    group.recover(1)
    group.heal()
    group.tick(3 * ELECTION_TICKS)
    assert leaders(group) == [leader]
    assert group.cores[leader].term == term


def test_nothing_piles_up_while_it_hangs(family: str) -> None:
    group = grouped(family)
    group.hang(3)
    ask(group, b"a")
    group.tick(2 * ELECTION_TICKS)
    before = len(group.hanging[3])
    group.tick(50 * ELECTION_TICKS)
    assert len(group.hanging[3]) == before
    group.recover(3)
    group.tick(ELECTION_TICKS)
    assert group.applied[3] == group.applied[1]


def test_it_asks_for_votes_again_once_the_disk_is_back(family: str) -> None:
    group = grouped(family)
    group.hang(1)
    ask(group, b"a")
    group.tick(2 * ELECTION_TICKS)
    with pytest.raises(ProposalRefused, match="its disk has finished no write for"):
        group.cores[1].campaign()
    # The leader tells it to, and it ignores that.
    (leader,) = leaders(group)
    group.cores[leader].transfer(1)
    group.tick(2 * ELECTION_TICKS)
    group.cores[1].step(TimeoutNow(leader, 1, group.cores[leader].term))
    group.settle()
    assert leaders(group) == [leader]
    group.recover(1)
    group.crash(leader)
    group.tick(6 * ELECTION_TICKS)
    assert len(leaders(group)) == 1


def test_who_cannot_be_spared_goes_on(family: str) -> None:
    """Stepping down would help nobody, and reads are still served."""
    for size, down in ((1, ()), (2, ()), (3, (3,))):
        group = grouped(family, size, lease=True)
        for node in down:
            group.crash(node)
        group.tick(2 * ELECTION_TICKS)
        group.hang(1)
        ask(group, b"a")
        group.tick(5 * ELECTION_TICKS)
        assert leaders(group) == [1]
        assert group.cores[1].disk_hangs
        assert group.cores[1].has_lease
        before = len(group.hanging[1])
        group.cores[1].read_index(b"r")
        group.tick(5 * ELECTION_TICKS)
        assert len(group.hanging[1]) == before, "heartbeats do not wait for the disk"
        ((_, index),) = group.reads[1]
        assert 0 < index <= group.cores[1].last_applied
        group.recover(1)
        group.tick(2)
        assert group.applied[1][-1][1] == b"a"


def test_witnesses_alone_cannot_take_over() -> None:
    group = raft_group.Group(3, RaftConfig())
    members = Membership([1, 2, 3], witnesses=[2, 3])
    for node in (1, 2, 3):
        group.cores[node] = raft_group.raft(node, members, config=RaftConfig())
    group.elect(1)
    group.hang(1)
    ask(group, b"a")
    group.tick(5 * ELECTION_TICKS)
    assert leaders(group) == [1]


def test_the_others_must_be_able_to_elect() -> None:
    """Two nodes commit, but all four elect."""

    def quorum(voters: Any) -> Flexible:
        return Flexible(voters, replication=2, election=len(voters) - 1)

    group = grouped("paxos", 4, quorum=quorum)
    group.hang(1)
    ask(group, b"a")
    group.tick(3 * ELECTION_TICKS)
    assert leaders(group) != [1]
    group = grouped("paxos", 4, quorum=quorum)
    group.crash(4)
    group.tick(2 * ELECTION_TICKS)
    group.hang(1)
    ask(group, b"a")
    group.tick(3 * ELECTION_TICKS)
    assert leaders(group) == [1]


def test_who_gets_no_heir_steps_down(family: str) -> None:
    """The message that hands over is lost, each time."""
    group = grouped(family)
    group.hang(1)
    ask(group, b"a")
    group.passes = lambda message: not isinstance(message, TimeoutNow)
    group.tick(2 * ELECTION_TICKS + 1)
    assert leaders(group) == []
    assert group.cores[1].role == "follower"
    group.tick(3 * ELECTION_TICKS)
    assert len(leaders(group)) == 1
    assert leaders(group) != [1]


def test_a_process_that_stood_still_does_not_blame_its_disk(family: str) -> None:
    group = grouped(family)
    group.hang(1)
    ask(group, b"a")
    core = group.cores[1]
    core.tick(5)
    core.tick(100 * ELECTION_TICKS)  # it was stopped; the disk's answer is the next thing it hears
    assert not core.disk_hangs
    assert core.disk_silent_ticks < ELECTION_TICKS
    group.recover(1)
    assert core.disk_silent_ticks == 0


def test_a_disk_that_is_slow_but_works_keeps_its_leader(family: str) -> None:
    """Much is under way at any time, and something is finished all the time."""
    group = grouped(family)
    group.hang(1)
    for number in range(10 * ELECTION_TICKS):
        ask(group, b"%d" % number)
        group.tick()
        if number % (ELECTION_TICKS - 2) == 0:
            given = group.hanging[1]
            group.hanging[1] = given[:1]
            group.recover(1)
            group.hanging[1] = given[1:]
    assert group.hanging[1], "it never had nothing to do"
    assert leaders(group) == [1]


@pytest.mark.ci
@pytest.mark.daily("raft-True", "paxos-True")
@pytest.mark.parametrize("hangs", [False, True])
def test_a_preferred_node_that_hangs_again_and_again_leads_less_and_less(
    family: str, hangs: bool
) -> None:
    settle_ticks = 20
    group = grouped(family, priorities={1: 1}, priority_ticks=settle_ticks)
    came_back = []
    for _ in range(4):
        if hangs:
            group.hang(1)
            ask(group, b"a")
            group.tick(2 * ELECTION_TICKS)
            assert leaders(group) != [1]
            group.recover(1)
        else:
            group.cores[1].transfer(2)
            group.settle()
        since = group.cores[2].now
        while leaders(group) != [1]:
            group.tick()
            assert group.cores[2].now - since < 100 * settle_ticks
        came_back.append(group.cores[2].now - since)
        if not hangs:
            group.tick(20 * 16 * settle_ticks)  # it leads for long, and is trusted again
    if hangs:
        assert came_back[0] <= settle_ticks + ELECTION_TICKS
        assert came_back == sorted(came_back)
        assert came_back[-1] > 4 * came_back[0]
    else:
        assert max(came_back) <= settle_ticks + ELECTION_TICKS


def test_a_preferred_node_gets_the_lead_only_while_it_is_known_to_be_up(family: str) -> None:
    down = {1}
    group = grouped(family, leader=2, priorities={1: 1}, is_up=lambda id: id not in down)
    group.tick(200)
    assert leaders(group) == [2]
    down.clear()
    group.tick(200)
    assert leaders(group) == [1]
