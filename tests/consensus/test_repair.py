"""A member that lost acknowledged entries is noticed and repaired, and does no harm meanwhile."""

from collections import Counter, deque
from collections.abc import Callable, Sequence
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest

from ringleader.consensus import paxos, raft
from ringleader.consensus.driver import Driver
from ringleader.consensus.membership import ConfChange
from ringleader.consensus.quorum import Flexible, Majority
from ringleader.consensus.raft.messages import RequestVote, VoteReply
from ringleader.consensus.repair import (
    ABSTAINS,
    Abstention,
    LossNotice,
    RepairReply,
    RepairRequest,
)
from ringleader.errors import ProposalRefused
from ringleader.limits import INDEX_MAX
from ringleader.storage.memory import MemoryDisk
from ringleader.storage.record import LogIdentity
from ringleader.storage.wal import GroupStorage

ELECTION = 10


class Machine:
    divergence = None  # the node asks for it

    def __init__(self) -> None:
        self.commands: list[bytes] = []

    def apply(self, entries: Any) -> list[None]:
        commands = [bytes(command) for _, command in entries]
        self.commands += commands
        return [None] * len(commands)

    def snapshot(self) -> bytes:
        return b",".join(self.commands)

    def restore(self, source: Any) -> None:
        self.commands = source.read(0, source.total_bytes).split(b",")


class Group:
    """Nodes with real logs on disks in memory. "a" leads, and has committed `b"old"`."""

    def __init__(
        self,
        family: Any,
        names: str = "abc",
        announces: bool = True,
        joining: str = "",
        **settings: Any,
    ) -> None:
        self.family, self.names, self.announces = family, names + joining, announces
        self.founders = names
        self.config = family.Config(election_ticks=ELECTION, heartbeat_ticks=1, **settings)
        if family is paxos:
            self.config = replace(self.config, window=16)
        self.disks = {name: MemoryDisk() for name in self.names}
        self.drivers: dict[str, Any] = {}
        self.wire: deque[Any] = deque()
        self.sent: list[Any] = []
        self.cuts: set[str] = set()
        self.drops: Callable[[Any], bool] = lambda message: False
        self.starts = 0
        for name in self.names:
            self.start(name)
        self.elect("a")
        self.write("a", b"old")

    def __getitem__(self, name: str) -> Any:
        return self.drivers[name].core

    def start(self, name: str) -> None:
        storage = GroupStorage(self.disks[name], LogIdentity("test", name))
        found = storage.load()
        self.starts += 1
        state = {"log": found.log, "hard_state": found.hard_state, "snapshot": found.snapshot}
        if self.family is paxos:
            state["aside"] = found.aside
        make = raft.Raft if self.family is raft else paxos.MultiPaxos
        voters = [*self.founders] if name in self.founders else []
        core = make(name, voters, config=self.config, seed=self.starts, **state)
        if not self.announces:
            core.announces_loss = False
        transport: Any = SimpleNamespace(send=self.send)
        self.drivers[name] = Driver(core, storage, transport, Machine(), keep_entries=0)

    def send(self, messages: Sequence[Any]) -> None:
        self.sent += messages
        self.wire += messages

    def deliver(self) -> None:
        while self.wire:
            message = self.wire.popleft()
            if not self.cuts & {message.sender, message.to} and not self.drops(message):
                self.drivers[message.to].receive(message)

    def run(self, ticks: int, only: str = "") -> None:
        for _ in range(ticks):
            for name in only or self.names:
                self.drivers[name].tick()
            self.deliver()

    def run_until(self, is_done: Callable[[], bool], only: str = "") -> None:
        for _ in range(20 * ELECTION):
            if is_done():
                return
            self.run(1, only)
        pytest.fail("the group did not reach the expected state")

    def elect(self, name: str) -> None:
        self[name].campaign()
        self.drivers[name].pump()
        self.deliver()
        assert self[name].role == "leader"

    def write(self, name: str, command: bytes) -> list[str]:
        outcomes: list[str] = []
        self.drivers[name].propose([command], lambda outcome: outcomes.append(outcome.kind))
        self.run(2, only=name)
        return outcomes

    def image(self, name: str) -> dict[str, bytes]:
        return {file: bytes(data) for file, data in self.disks[name].contents.items()}

    def put_back(self, name: str, image: dict[str, bytes]) -> None:
        self.disks[name] = MemoryDisk(image)
        self.start(name)

    def lose_last_write(self, name: str = "c") -> None:
        """Commit `b"new"`, and put the node's disk back to before it."""
        image = self.image(name)
        assert self.write("a", b"new") == ["applied"]
        self.put_back(name, image)

    def commands(self, name: str) -> list[bytes]:
        return list(self.drivers[name].machine.commands)

    def leaders(self) -> list[str]:
        return [it for it in self.names if self[it].role == "leader" and it not in self.cuts]

    def kinds(self) -> Counter[type]:
        return Counter(map(type, self.sent))


@pytest.fixture(params=[raft, paxos], ids=["raft", "paxos"])
def family(request: pytest.FixtureRequest) -> Any:
    return request.param


def is_reply(message: Any) -> bool:
    return isinstance(message, RepairReply)


def carries_entries(message: Any) -> bool:
    return getattr(message, "block", None) is not None


def test_a_follower_with_a_flipped_bit_in_its_last_block_is_repaired(family: Any) -> None:
    group = Group(family)
    group.write("a", b"the last value")
    data = group.disks["c"].contents[max(group.disks["c"].contents)]
    data[data.rindex(b"the last value")] ^= 1
    group.start("c")
    assert group["c"].log.last == group["a"].log.last - 1
    group.run(5)
    assert group.commands("c") == [b"old", b"the last value"]
    assert group["a"].losses == group["c"].losses == {"c": 1}
    assert not group["c"].status().repairing
    assert not any(peer.repairing for peer in group["a"].status().peers)
    group.cuts = {"b"}
    assert group.write("a", b"next") == ["applied"]
    group.cuts = {"a"}
    group.run(6 * ELECTION)
    assert group.leaders() == ["c"], "it votes and leads again"


def test_entries_that_the_leader_has_compacted_come_back_as_a_snapshot(family: Any) -> None:
    group = Group(family)
    group.lose_last_write()
    group.drivers["a"].take_snapshot()
    assert group["a"].log.base == group["a"].commit
    group.run(ELECTION)
    assert group.commands("c") == [b"old", b"new"]
    assert group["c"].losses
    assert not group["c"].repairing


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("drops", [is_reply, carries_entries])
def test_it_does_not_help_to_elect_a_leader_without_the_lost_entry(
    family: Any, drops: Callable[[Any], bool], restarts: bool
) -> None:
    group = Group(family)
    group.drops = lambda message: message.to == "b" and carries_entries(message)
    group.lose_last_write()  # only "a" has it now
    group.drops = lambda message: drops(message) or carries_entries(message)
    group.run(4)
    assert group["c"].status().repairing
    assert [peer.id for peer in group["a"].status().peers if peer.repairing] == ["c"]
    if restarts:
        group.start("c")
    with pytest.raises(ProposalRefused, match="it has lost entries"):
        group["c"].campaign()
    group.cuts, group.drops = {"a"}, lambda message: False
    group.run(10 * ELECTION)
    assert group.leaders() == []
    assert group["c"].vote == ABSTAINS
    group.cuts = set()
    group.run(10 * ELECTION)
    assert group.commands("b") == group.commands("c") == [b"old", b"new"]
    assert not group["c"].repairing


def test_a_deposed_leader_commits_nothing_with_a_member_that_forgot_its_vote(family: Any) -> None:
    group = Group(family, check_quorum=False)
    image = group.image("c")
    group.write("a", b"new")
    group.cuts = {"a"}
    group.elect("b")
    assert group.write("b", b"of b") == ["applied"]
    group.put_back("c", image)
    group.cuts = {"b"}
    group.run(3, only="a")
    outcomes = group.write("a", b"of a")
    reads: list[str] = []
    group.drivers["a"].read(lambda outcome: reads.append(outcome.kind))
    group.run(3 * ELECTION, only="a")
    assert outcomes == reads == []
    group.cuts = set()
    group.run(3 * ELECTION)
    assert all(group.commands(name) == [b"old", b"new", b"of b"] for name in "abc")


def test_a_quorum_is_not_enough_because_the_candidate_may_be_outside_it(family: Any) -> None:
    group = Group(family, "abcde", check_quorum=False, pre_vote=False)
    image = group.image("c")
    group.write("a", b"new")
    group.cuts = {"a", "b", "d"}
    group["e"].campaign()
    group.drivers["e"].pump()
    group.deliver()
    assert group["c"].vote == "e"
    group.put_back("c", image)
    group.cuts = {"e"}
    group.run(3 * ELECTION, only="a")
    assert group["c"].repairing
    assert group.write("a", b"next") == ["applied"], "three of five go on"
    assert group["a"].progress["c"].held() == 0
    group.drivers["a"].change_config(ConfChange(remove=["e"]))
    group.run(2 * ELECTION, only="ac")
    assert not group["c"].repairing, "a voter that was removed is not waited for"


def test_a_repaired_member_grants_no_vote_in_the_term_of_its_repair() -> None:
    group = Group(raft, pre_vote=False, check_quorum=False)
    for name in "bc":
        group[name].campaign()
        group.drivers[name].pump()
    group.deliver()
    term = group["b"].term
    assert (group.leaders(), group["c"].term, group["c"].vote) == (["b"], term, "c")
    request = next(
        it
        for it in group.sent
        if isinstance(it, RequestVote) and (it.sender, it.to, it.term) == ("b", "c", term)
    )
    image = group.image("c")
    assert group.write("b", b"new") == ["applied"]
    group.put_back("c", image)
    group.run_until(lambda: bool(group["c"].losses) and not group["c"].repairing)
    group.write("b", b"newer")
    group.start("c")
    assert (group["c"].term, group["c"].vote) == (term, "b")
    group.sent.clear()
    group.send([request, RequestVote("a", "c", term, 100, term - 1, False, True)])
    group.deliver()
    assert [it.granted for it in group.sent if isinstance(it, VoteReply)] == [False, False]


def test_the_next_leader_finishes_the_repair(family: Any) -> None:
    group = Group(family, "abcde")
    group.lose_last_write()
    group.drops = is_reply
    group.run(4)
    group.drops = lambda message: False
    group.start("a")
    group.run(6 * ELECTION)
    (leader,) = group.leaders()
    assert group[leader].losses == {"c": 1}
    assert group.commands("c") == [b"old", b"new"]
    assert not group["c"].repairing


def test_a_leader_that_came_after_the_loss_sends_the_entries_without_noticing(family: Any) -> None:
    group = Group(family)
    group.lose_last_write()
    group.cuts = {"c"}
    group.drivers["a"].transfer("b")
    group.run(3)
    group.cuts = set()
    group.run(ELECTION)
    assert group.leaders() == ["b"]
    assert group.commands("c") == [b"old", b"new"]
    assert not group["b"].losses


@pytest.mark.parametrize("pre_vote", [True, False])
def test_a_group_of_two_elects_the_intact_member(family: Any, pre_vote: bool) -> None:
    group = Group(family, "ac", pre_vote=pre_vote)
    group.lose_last_write()
    group.drops = is_reply
    group.run(4)
    group.drops = lambda message: False
    group.start("a")
    group.run(6 * ELECTION)
    assert group.kinds()[Abstention]
    assert group.write("a", b"next") == ["applied"]
    assert group.commands("c") == [b"old", b"new", b"next"]


@pytest.mark.parametrize("pre_vote", [False, True])
def test_a_joining_node_does_not_win_without_the_voters_that_it_does_not_know(
    pre_vote: bool,
) -> None:
    """In Multi-Paxos, "d" knows only the pending membership. "a" and "b" still decide."""
    group = Group(paxos, joining="d", pre_vote=pre_vote, check_quorum=False)
    group.drops = lambda message: isinstance(message, RepairReply)
    group.lose_last_write()
    group.run(3, only="a")
    assert group["c"].repairing

    # The change is chosen, but the no-ops that would bring it into force are not.
    slot = group["a"].change_config(ConfChange(voters=["d"], remove=["a", "b"]))
    group.drops = lambda message: (
        isinstance(message, RepairReply)
        or (message.to == "b" and carries_entries(message) and message.block.last > slot)
    )
    group.run(5, only="ad")
    assert (group["d"].membership.voters, group["d"].pending_membership.voters) == ((), ("c", "d"))

    group.cuts = {"a", "b"}
    group.run(5 * ELECTION, only="cd")
    assert any(isinstance(it, Abstention) and it.to == "d" for it in group.sent)
    assert group.leaders() == []

    group.cuts, group.drops = set(), lambda message: False
    group.run(20 * ELECTION)
    (leader,) = group.leaders()
    assert group.write(leader, b"last") == ["applied"]
    assert group.commands("c") == group.commands("d") == [b"old", b"new", b"last"]


@pytest.mark.parametrize("duplicates", [False, True])
def test_a_leader_that_inherits_a_change_of_members_waits_for_the_new_voter(
    duplicates: bool,
) -> None:
    """In Multi-Paxos, "b" does not know that "c" was added, and chose `b"new"` with "a"."""
    group = Group(paxos, "ab", joining="c")
    image = group.image("a")
    slot = group["a"].change_config(ConfChange(voters=["c"]))
    group["a"].propose([b"filler"] * 15)
    group.drops = lambda message: message.to == "b" and getattr(message, "commit", 0) >= slot
    group.run(6, only="ac")
    group.cuts = {"b"}
    group.drivers["a"].transfer("c")
    group.run(3, only="ac")
    assert group.write("c", b"new") == ["applied"]
    group.put_back("a", image)
    group.drops = lambda message: isinstance(message, paxos.messages.Fetch)
    group.run(4, only="c")
    assert group["a"].repairing
    assert group["b"].commit < slot

    if duplicates:  # a late abstention from the probe must not hide the one from the ballot
        group.cuts, group.drops = {"c"}, is_reply
        group.run_until(lambda: group.leaders() == ["b"], only="ab")
        late = [it for it in group.sent if isinstance(it, Abstention) and it.pre]
        assert late
        group.wire += late
    group.cuts, group.drops = {"c"}, lambda message: False
    for _ in range(10 * ELECTION):
        group.run(1, only="ab")
        assert group["a"].repairing
        if group.leaders():
            assert group.write("b", b"other") != ["applied"]
    assert group["b"].commit >= slot

    group.cuts = set()
    group.run(10 * ELECTION)
    assert not group["a"].repairing
    assert [group.commands(name)[16:] for name in "abc"] == [[b"new"]] * 3


def test_a_provisional_repair_ends_under_the_same_leader_though_replies_are_lost() -> None:
    group = Group(paxos, "ab", joining="c", check_quorum=False)
    group.cuts, group.drops = {"c"}, lambda message: isinstance(message, RepairReply)
    group.lose_last_write("b")
    group.run(3, only="a")
    slot = group["a"].change_config(ConfChange(voters=["c"]))
    group.write("a", b"inherited")
    group.write("a", b"inherited too")
    group.start("a")
    group.run(3 * ELECTION, only="ab")
    assert group.leaders() == ["a"]
    term = group["a"].term

    # Once the change is chosen, "b" does not count until "c" has answered.
    group.drops = lambda message: isinstance(message, RepairReply) and message.index < INDEX_MAX
    group.run(3 * ELECTION, only="ab")
    assert slot <= group["a"].commit <= slot + 2
    group.cuts = set()
    group.run(3 * ELECTION)
    assert group["a"].membership.voters == ("a", "b", "c")
    assert group["b"].repairing

    group.drops = lambda message: False
    group.run(3)
    assert not group["b"].repairing
    assert (group.leaders(), group["a"].term) == (["a"], term)


def test_a_provisional_repair_ends_when_the_inherited_slots_are_chosen() -> None:
    """The leader is elected while a change is pending, and inherits its no-ops."""
    group = Group(paxos, "ab", joining="c", check_quorum=False)
    image = group.image("b")
    slot = group["a"].change_config(ConfChange(voters=["c"]))
    group.drops = lambda message: (
        isinstance(message, (RepairReply, paxos.messages.Fetch))
        or (carries_entries(message) and message.block.last > slot)
    )
    group.run(2, only="a")
    group.put_back("b", image)
    group.run(3, only="a")
    assert group["b"].repairing
    group.start("a")
    group.drops = lambda message: False
    group.run(5 * ELECTION)
    assert any(isinstance(it, RepairReply) and it.index == INDEX_MAX for it in group.sent)
    assert not group["b"].repairing


def test_a_provisional_repair_does_not_count_among_new_voters_until_all_have_answered() -> None:
    """In Multi-Paxos, "b" may have forgotten a promise to "e", which "a" did not know yet."""
    group = Group(paxos, "ab", joining="cde", check_quorum=False, max_block_bytes=1024)
    inherited = b"x" * 2000  # it needs a block of its own
    group.cuts, group.drops = {"e"}, is_reply
    group.lose_last_write("b")
    group.run(3, only="a")
    slot = group["a"].change_config(ConfChange(voters=["c", "d", "e"]))
    group.write("a", inherited)
    group.start("a")
    group.run_until(lambda: group.leaders() == ["a"], only="a")

    # At first only the change is chosen, so the leader still has an inherited slot open.
    group.drops = lambda message: carries_entries(message) and message.block.last > slot
    group.run_until(lambda: group["a"].commit == slot, only="ab")
    group.drops = lambda message: False
    group.run(ELECTION, only="ab")
    assert group["a"].commit == slot

    group.cuts = set()
    group.run_until(lambda: not group["b"].repairing)
    assert group.write("a", b"last") == ["applied"]
    assert group.commands("b") == [b"old", b"new", inherited, b"last"]


@pytest.mark.parametrize("pre_vote", [False, True])
def test_it_refuses_a_candidate_that_lacks_its_change_of_members(pre_vote: bool) -> None:
    """In Raft, "a" and "c" commit the addition of "c" and `b"new"`. "b" knows of neither."""
    group = Group(raft, "ab", joining="c", pre_vote=pre_vote)
    group.cuts = {"b"}
    index = group.drivers["a"].change_config(ConfChange(voters=["c"]))
    image = group.image("a")
    group.run(3, only="a")
    group.drivers["a"].transfer("c")
    group.run(3, only="ac")
    assert group.write("c", b"new") == ["applied"]
    group.put_back("a", image)
    group.run(4, only="c")
    assert group["a"].repairing
    assert group["b"].log.last < group["a"].log.last == index > group["a"].commit

    group.cuts = {"c"}
    for _ in range(6 * ELECTION):
        group.run(1, only="ab")
        assert group.leaders() == []
    group.cuts = set()
    group.run(10 * ELECTION)
    assert all(group.commands(name) == [b"old", b"new"] for name in "abc")


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize(
    "change",
    [
        ConfChange(remove=["b"]),
        ConfChange(learners=["b"]),
        ConfChange(voters=["d"], remove=["b"]),
    ],
    ids=["removal", "demotion", "joint"],
)
def test_a_deposed_leader_cannot_remove_its_successor_with_a_member_that_forgot_its_vote(
    change: ConfChange, restarts: bool
) -> None:
    """Raft uses a change before it is committed, so "a" no longer has "b" among its voters."""
    group = Group(raft, joining="d", check_quorum=False)
    image = group.image("c")
    group.write("a", b"new")
    group.cuts = {"a"}
    group.elect("b")
    assert group.write("b", b"of b") == ["applied"]
    group.put_back("c", image)
    group.cuts = {"b"}
    group.run(3, only="a")
    assert group["c"].repairing
    index = group.drivers["a"].change_config(change)
    if restarts:
        group.start("a")
    for _ in range(6 * ELECTION):
        group.run(1, only="ac")
        assert group["a"].commit < index
        assert not restarts or group.leaders() == []
    group.cuts = set()
    group.run(6 * ELECTION)
    assert all(group.commands(name) == [b"old", b"new", b"of b"] for name in "abc")


@pytest.mark.parametrize("restarts", [False, True])
def test_a_voter_whose_removal_is_not_committed_helps_the_repair(restarts: bool) -> None:
    group = Group(raft, check_quorum=False)
    group.cuts = {"b"}
    group.lose_last_write()
    group.run(3, only="a")
    group.drivers["a"].change_config(ConfChange(remove=["b"]))
    group.run(3 * ELECTION, only="a")
    assert group["c"].repairing
    if restarts:
        group.start("a")
    group.cuts = set()
    group.run_until(lambda: not group["c"].repairing, only="ac")
    assert group.write("a", b"next") == ["applied"]


def test_a_voter_that_is_under_repair_itself_answers_while_it_is_being_removed() -> None:
    group = Group(raft, check_quorum=False)
    images = {name: group.image(name) for name in "bc"}
    group.write("a", b"new")
    group.drops = lambda message: isinstance(message, RepairRequest)
    for name, image in images.items():
        group.put_back(name, image)
    group.run(3, only="a")
    assert group["b"].repairing
    index = group.drivers["a"].change_config(ConfChange(remove=["b"]))
    group.drops = lambda message: False
    group.run_until(lambda: group["a"].commit >= index, only="a")


def test_a_voter_whose_removal_is_committed_is_not_needed_after_a_restart() -> None:
    group = Group(raft)
    image = group.image("c")
    group.cuts = {"b"}
    group.drivers["a"].change_config(ConfChange(remove=["b"]))
    group.run(2, only="a")
    group.put_back("c", image)
    group.drops = is_reply
    group.run(3, only="a")
    assert group["c"].repairing
    group.start("a")
    group.drops = lambda message: False
    group.run_until(lambda: not group["c"].repairing, only="ac")


@pytest.mark.parametrize(
    ("change", "quorum"),
    [
        (ConfChange(learners=["d"]), Majority),
        (ConfChange(witnesses=["d"], remove=["b"]), Majority),
        (ConfChange(voters=["d"], remove=["a"], transition="explicit"), Majority),
        (ConfChange(voters=["d"]), lambda ids: Flexible(ids, replication=2, election=len(ids) - 1)),
    ],
    ids=["learner", "witness", "joint", "flexible"],
)
def test_abstentions_elect_nobody_while_a_voter_is_silent(change: ConfChange, quorum: Any) -> None:
    """In the joint configuration, all of the new half vote or abstain, but "a" does neither."""
    group = Group(raft, joining="d", quorum=quorum)
    group.drivers["a"].change_config(change)
    group.run(3)
    group.drops = is_reply
    group.lose_last_write()
    group.run(3, only="a")
    assert group["c"].repairing
    group.cuts = {"a"}
    for _ in range(6 * ELECTION):
        group.run(1)
        assert group.leaders() == []
    group.cuts, group.drops = set(), lambda message: False
    group.run_until(lambda: not group["c"].repairing)
    assert group.commands("c") == [b"old", b"new"]


def test_it_refuses_a_candidate_that_lacks_what_it_knows_to_be_committed(family: Any) -> None:
    group = Group(family, "ac")
    image = group.image("a")
    for command in (b"kept", b"second", b"third"):
        group.write("a", command)
    group.drivers["c"].take_snapshot()
    group.lose_last_write()
    group.drops = is_reply
    group.run(4)
    assert group["c"].repairing
    group.put_back("a", image)
    committed = group["c"].commit
    assert committed > group["a"].log.last
    for _ in range(6 * ELECTION):
        group.run(1)
        assert not group.leaders() or group["a"].commit >= committed


def test_delayed_answers_are_not_taken_for_a_loss(family: Any) -> None:
    group = Group(family)
    group.cuts = {"c"}
    group.write("a", b"missed")
    group.cuts = set()
    group.run(ELECTION)
    for number in range(3):
        group.write("a", b"%d" % number)
    group.start("c")  # a restart also lowers its commit index
    group.run(3)
    group.wire += [message for message in group.sent if message.sender == "c"]
    group.run(3)
    assert not group["a"].losses
    assert not group.kinds()[LossNotice]


def test_delayed_messages_of_a_repair_neither_begin_nor_end_another(family: Any) -> None:
    group = Group(family)
    group.lose_last_write()
    group.run(5)
    old = [it for it in group.sent if isinstance(it, LossNotice | RepairRequest | RepairReply)]
    group.wire += old
    group.run(3)
    assert group["a"].losses == group["c"].losses == {"c": 1}
    group.lose_last_write()
    group.cuts = {"b"}
    group.run(3)
    group.wire += old
    group.run(3)
    assert group["c"].repairing
    assert group["c"].log.last < group["a"].log.last


def test_by_default_it_is_repaired_with_the_messages_of_the_first_release(family: Any) -> None:
    group = Group(family, announces=False)
    group.lose_last_write()
    group.run(5)
    assert group["a"].losses == {"c": 1}
    assert group.commands("c") == [b"old", b"new"]
    assert not {LossNotice, RepairRequest, RepairReply, Abstention} & group.kinds().keys()
    group.cuts = {"b"}
    assert group.write("a", b"next") == ["applied"]


@pytest.mark.parametrize(
    ("make", "reason"),
    [
        (lambda term: LossNotice("b", "c", term, 5), None),
        (lambda term: LossNotice("a", "c", term - 1, 5), None),
        (lambda term: LossNotice("a", "c", term, -1), "impossible round"),
        (lambda term: RepairReply("a", "c", term, 1, 1, -1), "impossible index"),
        (lambda term: RepairRequest("c", "a", term, 1, 0), "impossible round"),
        (
            lambda term: RepairRequest("c", "a", term, 999, 1),
            "answer to a round that was never sent",
        ),
    ],
)
def test_invalid_messages_begin_no_repair(family: Any, make: Any, reason: str | None) -> None:
    group = Group(family)
    message = make(group["a"].term)
    group.wire.append(message)
    group.run(2)
    assert list(group[message.to].rejected) == ([reason] if reason else [])
    assert not any(group[name].losses for name in "abc")


def test_a_member_that_has_not_heard_of_its_loss_is_not_counted_again(family: Any) -> None:
    """It would get its entries back, and never learn that it may have forgotten a vote."""
    group = Group(family)
    group.lose_last_write()
    group.drops = lambda message: isinstance(message, LossNotice)
    group.run(5)
    group.cuts = {"b"}
    assert group.write("a", b"later") == []
    assert group["a"].progress["c"].repairing
