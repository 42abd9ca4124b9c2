"""Where commands are executed, and what becomes of them when leaders are lost."""

from collections.abc import Callable
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest
from support import node_group
from support.node_group import CONFIG, NAMES, TICK_S, Answer, Node, NodeGroup

from ringleader.consensus.driver import Outcome
from ringleader.consensus.membership import ConfChange
from ringleader.errors import StorageError
from ringleader.limits import SHARD_QUEUE_COMMANDS_MAX
from ringleader.runtime.base.replies import ReplyError, pack
from ringleader.runtime.groups import replica as replica_module
from ringleader.runtime.groups.replica import BUSY, Replica
from ringleader.runtime.groups.routing import PENDING, Origin
from ringleader.runtime.observer import shard_status
from ringleader.runtime.peers.codec import PeerResponse
from ringleader.runtime.routing.pending import UNANSWERED, UNCERTAIN
from ringleader.services.store.machine import internal
from ringleader.services.store.machine.commands import COMMANDS
from ringleader.services.store.redis.commands.table import TABLE
from ringleader.services.store.redis.replication_waits import ReplicationWaits
from ringleader.services.store.redis.session import RedisSession
from ringleader.services.store.redis.state import ServerState


def code(replies: list[Any]) -> str:
    """The first word of an error."""
    (reply,) = replies
    assert isinstance(reply, ReplyError), reply
    return reply.text.split()[0]


@pytest.fixture(autouse=True)
def plain(monkeypatch: pytest.MonkeyPatch) -> None:
    """test_requests.py and test_chain.py have the rules for request ids and linked batches."""
    monkeypatch.setattr(NodeGroup, "is_plain", True)


@pytest.fixture
def group() -> NodeGroup:
    made = NodeGroup()
    made.lead("a")
    return made


# --- where ------------------------------------------------------------------------------------


@pytest.mark.parametrize("name", NAMES)
def test_any_node_answers(group: NodeGroup, name: str) -> None:
    written = group[name].ask("SET", "k", "v")
    group.settle()
    assert written == ["OK"]
    read = group[name].ask("GET", "k")
    group.settle()
    assert read == [b"v"]


def test_the_leader_reads_at_once_under_its_lease(group: NodeGroup) -> None:
    group[NAMES[0]].ask("SET", "k", "v")
    group.settle()
    assert group["a"].ask("GET", "k") == [b"v"]
    assert not group.messages


def test_a_node_without_a_replica_finds_the_leader() -> None:
    group = NodeGroup(hosts=(NAMES, ("a", "b")))
    group.lead("b", 1)
    written = group["c"].ask("SET", "1", "v")
    group.settle()
    group.tick(3)
    assert written == ["OK"]
    group.lead("a", 1)
    read = group["c"].ask("GET", "1")
    group.tick(3)
    assert read == [b"v"]
    assert group["c"].router.leaders.leader_of(1) == "a"


def test_claims_of_nodes_without_a_replica_or_of_no_shard_say_nothing() -> None:
    group = NodeGroup(hosts=(NAMES, ("a", "b")))
    group.lead("a", 1)
    group.tick()
    router = group["c"].router
    router.leaders.learn_claims("c", [(1, 10**6)])
    router.leaders.learn_claims("b", [(7, 10**6), (-1, 5)])
    assert router.leaders.leader_of(1) == "a"
    router.leaders.learn_claims("b", [(1, 0)])
    assert router.leaders.leader_of(1) == "a", "an older term"


def test_who_is_asked_for_a_leader_is_not_yet_one() -> None:
    group = NodeGroup(hosts=(NAMES, ("a", "b")))
    router = group["c"].router
    assert router.leaders.leader_of(1) == "a"
    assert router.known_leader(1) is None
    group.lead("b", 1)
    group.tick()
    assert router.known_leader(1) == "b"
    group.cut("c")
    assert router.known_leader(1) is None
    group.cuts.clear()
    assert router.known_leader(1) == "b"
    router.leaders.learn_claims("b", [])
    assert router.known_leader(1) is None
    assert router.leaders.leader_of(1) == "b", "who may know more"


# --- order ------------------------------------------------------------------------------------


@pytest.mark.parametrize("name", NAMES)
def test_a_pipeline_is_executed_in_order(group: NodeGroup, name: str) -> None:
    node = group[name]
    replies = [
        node.ask("SET", "k", "1"),
        node.ask("GET", "k"),
        node.ask("INCR", "k"),
        node.ask("GET", "k"),
        node.ask("DEL", "k"),
        node.ask("GET", "k"),
    ]
    group.settle()
    assert [got for (got,) in replies] == ["OK", b"1", 2, b"2", 1, None]


def test_reads_of_another_connection_do_not_wait(group: NodeGroup) -> None:
    node = group["a"]
    node.ask("SET", "k", "1")
    assert node.ask("GET", "k", origin=Origin(0.5)) == [None]
    group.settle()
    assert node.ask("GET", "k", origin=Origin(0.5)) == [b"1"]


def test_commands_of_one_turn_are_one_entry(group: NodeGroup) -> None:
    replica = group["a"].shards[0]
    before = replica.core.log.last
    replies = [group["a"].ask("INCR", "k") for _ in range(100)]
    group.settle()
    assert [got for (got,) in replies] == list(range(1, 101))
    assert replica.core.log.last == before + 1


def begin(
    node: Node, origin: Origin, *commands: tuple[str, ...], number: int = 0
) -> list[list[Any]] | None:
    """`begin_writes`; the replies to each command as they come, or None: it did nothing."""
    answers = [Answer() for _ in commands]
    args = [[word.encode() for word in words] for words in commands]
    begun = node.router.begin_writes(origin, args, number, answers)
    return [answer.got for answer in answers] if begun else None


def test_writes_that_begin_together_keep_their_place(group: NodeGroup) -> None:
    node, origin = group["a"], Origin(0.5)
    log = node.shards[0].core.log
    before = log.last
    first = node.ask("APPEND", "k", "a", origin=origin)
    more = begin(node, origin, ("APPEND", "k", "b"), ("APPEND", "k", "c"))
    last = node.ask("GET", "k", origin=origin)
    assert last == [], "a read does not overtake them"
    group.settle()
    assert [first, more, last] == [[1], [[2], [3]], [b"abc"]]
    assert log.last == before + 1


def test_writes_begin_together_only_where_nothing_stands_in_the_way(
    group: NodeGroup, monkeypatch: pytest.MonkeyPatch
) -> None:
    two = ("INCR", "k"), ("INCR", "k")
    leader = group["a"]
    leader.router.is_full = True
    assert begin(leader, Origin(0.5), *two) is None, "there may be no memory"
    leader.router.is_full = False
    elsewhere = Origin(0.5)
    elsewhere.remote[0] = 1, "b", 0
    assert begin(leader, elsewhere, *two) is None, "earlier commands may be given back"
    monkeypatch.setattr(replica_module, "SHARD_QUEUE_COMMANDS_MAX", 3)
    assert begin(leader, Origin(0.5), *two) is not None
    assert begin(leader, Origin(0.5), *two) is None, "all of them, or none"
    group.settle()
    assert leader.ask("GET", "k", origin=Origin(0.5)) == [b"2"]


def test_large_values_make_several_entries(group: NodeGroup) -> None:
    replica = group["a"].shards[0]
    before = replica.core.log.last
    value = bytes(1_500_000)
    replies = [group["a"].ask("SET", f"k{at}", value) for at in range(5)]
    replies += [group["a"].ask("STRLEN", "k4")]
    group.settle()
    assert [got for (got,) in replies] == ["OK"] * 5 + [1_500_000]
    assert replica.core.log.last > before + 1


@pytest.mark.ci
def test_a_queue_that_is_full_says_so(group: NodeGroup) -> None:
    node = group["a"]
    for _ in range(SHARD_QUEUE_COMMANDS_MAX):
        node.ask("INCR", "k")
    assert node.ask("INCR", "k") == [BUSY]
    group.settle()
    assert node.ask("INCR", "k") != [BUSY]
    group.settle()
    assert node.ask("GET", "k") == [b"%d" % (SHARD_QUEUE_COMMANDS_MAX + 1)]


# --- when leaders are lost ----------------------------------------------------------------------


def test_without_a_leader_commands_wait_and_are_done_in_order() -> None:
    group = NodeGroup()
    replies = [group["b"].ask("APPEND", "k", letter) for letter in "abc"]
    replies.append(group["b"].ask("GET", "k"))
    group.settle()
    assert replies == [[], [], [], []]
    group.tick(60)
    assert [got for (got,) in replies] == [1, 2, 3, b"abc"]
    assert group["b"].router.parked == 0


def test_without_a_leader_for_long_commands_are_refused() -> None:
    group = NodeGroup()
    for name in "bc":
        group[name].up = False
    written = group["a"].ask("SET", "k", "v")
    read = group["a"].ask("GET", "k")
    group.tick(90)
    assert written == read == []
    group.tick(30)
    assert code(written) == code(read) == "CLUSTERDOWN"


def test_a_busy_shard_is_not_said_to_have_no_leader(group: NodeGroup) -> None:
    """The leader holds a forwarded read beyond its deadline, as when it applies a long entry."""
    group.held["a"] = []
    read = group["b"].ask("GET", "k")
    group.tick(110)
    group.held.pop("a")[0](PeerResponse(0, "lost"))
    group.tick()
    assert code(read) == "TRYAGAIN"
    assert "shard 0 was busy for 1 s: its leader a has not" in read[0].text


@pytest.mark.parametrize("status", ["lost", "refused"])
@pytest.mark.parametrize("is_forwarded_once", [False, True])
def test_a_read_is_retried_unless_its_client_does_that(
    group: NodeGroup, status: str, is_forwarded_once: bool
) -> None:
    group["b"].origin.is_forwarded_once = is_forwarded_once
    group.held["a"] = []
    read = group["b"].ask("GET", "k")
    group.tick()
    group.held.pop("a")[0](PeerResponse(0, status))
    group.tick(5)
    assert read == [UNANSWERED if is_forwarded_once else None]
    assert group["b"].router.forwarded == (1 if is_forwarded_once else 2)


def test_a_read_that_is_forwarded_once_still_waits_for_its_first_leader() -> None:
    group = NodeGroup()
    group["b"].origin.is_forwarded_once = True
    read = group["b"].ask("GET", "k")
    group.tick()
    assert read == []
    group.lead("a")
    group.tick(5)
    assert read == [None]


def test_a_leader_that_came_too_late_is_not_said_to_be_busy() -> None:
    group = NodeGroup()
    router = group["a"].router
    group["a"].ask("GET", "k")
    group.tick()
    group.lead("a")
    group.tick()
    assert code([router.timeout_error(0)]) == "CLUSTERDOWN"
    group.tick(110)
    assert code([router.timeout_error(0)]) == "TRYAGAIN"


def test_a_leader_that_is_heard_but_cannot_be_reached_is_not_said_to_be_busy(
    group: NodeGroup, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only the leader's own link works. A transaction across shards then parks no command."""
    router = group["b"].router
    assert code([router.timeout_error(0)]) == "TRYAGAIN"
    monkeypatch.setattr(router.peers, "connected", lambda peer: False)
    monkeypatch.setattr(router.peers, "silent", lambda peer: False)
    assert code([router.timeout_error(0)]) == "CLUSTERDOWN"


def test_a_removed_node_does_not_wait_for_connections() -> None:
    group = NodeGroup()
    for name in "bc":
        group[name].up = False
    written = group["a"].ask("SET", "k", "v")
    group["a"].router.is_removed = True
    group.tick(2)
    assert code(written) == "TRYAGAIN"


def test_a_write_that_the_old_leader_cannot_finish_is_not_lost_and_not_doubled(
    group: NodeGroup,
) -> None:
    """The next leader does not have it: it was refused there, and is tried again."""
    group.cut("a")
    written = group["a"].ask("APPEND", "k", "x")
    group.settle()
    assert written == []
    group.lead("b")
    group.cuts = set()
    group.tick(40)
    assert written in ([1], []) or code(written) == "UNCERTAIN"
    group.tick(200)
    read = group["c"].ask("GET", "k")
    group.tick(5)
    assert written
    if written == [1]:
        assert read == [b"x"]


def test_an_answer_that_is_lost_is_uncertain_for_writes_only(group: NodeGroup) -> None:
    group.mute.add("a")
    written = group["b"].ask("SET", "k", "v")
    read = group["b"].ask("GET", "k", origin=Origin(0.5))
    group.settle()
    assert code(written) == "UNCERTAIN"
    assert read == []
    group.mute.clear()
    group.tick(3)
    assert read == [b"v"]


def test_a_leader_that_is_silent_is_not_waited_for_once_another_leads(group: NodeGroup) -> None:
    group.lead("a")
    group["b"].ask("SET", "k", "before")
    group.settle()
    group.held["a"] = []
    written = group["b"].ask("SET", "k", "after")
    read = group["b"].ask("GET", "k", origin=Origin(0.0))
    group.settle()
    group.cut("a")
    assert (written, read) == ([], [])
    for _ in range(200):
        group.tick()
        if written and read:
            break
    assert written == [UNCERTAIN]
    assert read == [b"before"]
    # What it says in the end comes too late to be anybody's answer.
    for done in group.held["a"]:
        done(PeerResponse(0, "done", pack("OK")))
    assert (len(written), len(read)) == (1, 1)


def test_a_waiter_may_ask_a_new_peer_when_a_tick_gives_up_its_command(group: NodeGroup) -> None:
    group.lead("a")
    group.held["a"] = []
    reads: list[list[Any]] = []
    waiter: Any = SimpleNamespace(resolve=lambda reply: reads.append(group["b"].ask("GET", "k")))
    group["b"].router.execute(Origin(0.0), COMMANDS[b"SET"], [b"SET", b"k", b"v"], 0, waiter)
    group.settle()
    group.cut("a")
    for _ in range(200):
        group.tick()
    assert (group.leader(), reads) == ("c", [[None]])


def test_an_answer_to_an_earlier_attempt_comes_too_late(group: NodeGroup) -> None:
    group["b"].ask("SET", "k", "v")
    group.settle()
    group.held["a"] = []
    origin = Origin(0.0)
    read = group["b"].ask("GET", "k", origin=origin)
    group.settle()
    group.cut("a")
    group.held["c"] = []
    while not group.held["c"]:
        group.tick()
        if group["b"].shards[0].leads:
            group.lead("c")
    for done in group.held["a"]:
        done(PeerResponse(0, "refused"))
    assert group["b"].router.parked == 0
    assert origin.remote == {0: (1, "c", 0)}
    for done in group.held["c"]:
        done(PeerResponse(0, "done", pack(b"v")))
    assert read == [b"v"]
    assert not origin.remote


def test_a_pipeline_keeps_its_order_while_leadership_moves(group: NodeGroup) -> None:
    """What the old leader may give back goes first."""
    group.lead("a")
    group.held["a"] = []
    first = group["b"].ask("SET", "k", "1")
    group.settle()
    held = group.held.pop("a")
    group.lead("c")
    group.tick(3)
    second = group["b"].ask("SET", "k", "2")
    group.tick(3)
    assert (first, second) == ([], [])
    for done in held:
        done(PeerResponse(0, "refused", b"", "c"))
    group.tick(5)
    assert (first, second) == (["OK"], ["OK"])
    assert group["c"].ask("GET", "k") == [b"2"]


def test_a_pipeline_keeps_its_order_when_this_node_comes_to_lead(group: NodeGroup) -> None:
    group.lead("a")
    group.held["a"] = []
    first = group["b"].ask("SET", "k", "1")
    group.settle()
    held = group.held.pop("a")
    group.lead("b")
    second = group["b"].ask("SET", "k", "2")
    third = group["b"].ask("GET", "k")
    group.tick(3)
    assert (first, second, third) == ([], [], [])
    for done in held:
        done(PeerResponse(0, "refused", b"", "b"))
    group.tick(5)
    assert (first, second, third) == (["OK"], ["OK"], [b"2"])


def test_a_pipeline_keeps_its_order_when_this_node_loses_the_lead(group: NodeGroup) -> None:
    group.lead("b")
    group.cut("b")
    first = group["b"].ask("SET", "k", "1")
    group["b"].turn()
    for _ in range(200):
        group.tick()
        if group["a"].router.leaders.claims() or group["c"].router.leaders.claims():
            break
    group.cuts.clear()
    second = group["b"].ask("SET", "k", "2")
    group.tick(50)
    assert second == ["OK"]
    assert first
    answer = group["c"].ask("GET", "k", origin=Origin(0.0))
    group.tick(3)
    assert answer == [b"2"]


def test_a_leader_that_was_stopped_knows_that_its_lease_is_over(group: NodeGroup) -> None:
    group["a"].ask("SET", "k", "old")
    group.settle()
    group["a"].up = False
    for _ in range(60):
        group.tick()
    written = group["b"].ask("SET", "k", "new")
    group.tick(60)
    assert written == ["OK"]
    group["a"].up = True
    read = group["a"].ask("GET", "k")
    assert read == [], "no tick was reported, but time has passed"
    group.tick(30)
    assert read == [b"new"]


def test_a_replica_whose_disk_failed_leaves_its_commands_to_the_others(group: NodeGroup) -> None:
    node = group["a"]
    node.shards[0].driver.failed = StorageError("no space")
    written = node.ask("SET", "k", "v")
    group.settle()
    assert written == []
    assert node.router.local_replicas == [None]
    group.tick(90)
    assert written == ["OK"]
    assert b"k" not in node.shards[0].machine.data
    assert group["b"].shards[0].machine.data[b"k"] == b"v"


# --- what is given back -------------------------------------------------------------------------


class Proposals:
    """A shard's driver, but proposals wait for the test to say what becomes of them."""

    def __init__(self, replica: Replica) -> None:
        self.inner: Any = replica.driver
        self.dones: list[Callable[[Outcome], None]] = []
        #: What becomes of all of them at once; "": nothing.
        self.kind = ""
        self.count = 0
        replica.driver = self  # type: ignore[assignment]

    def __getattr__(self, name: str) -> Any:
        return getattr(self.inner, name)

    def propose(self, payloads: Any, done: Callable[[Outcome], None]) -> None:
        self.count += 1
        if self.kind:
            done(Outcome(self.kind, leader="a"))
        else:
            self.dones.append(done)


def test_a_read_does_not_overtake_a_write_that_was_given_back(group: NodeGroup) -> None:
    """As each planned transfer gives writes back: they are tried again on the new leader."""
    node = group["a"]
    node.ask("SET", "k", "old")
    group.settle()
    written = node.ask("SET", "k", "new")
    node.shards[0].driver.transfer("c")
    node.turn()
    assert node.router.parked == 1
    while not any(to == "c" for _, to, _, _ in group.wire):
        group.settle()
        for each in group.nodes.values():
            each.time.pass_s(TICK_S)
            each.time.catch_up()
            each.router.tick()
    read = node.ask("GET", "k")
    assert [request.mode for _, _, request, _ in group.wire] == ["write", "ordered"]
    group.settle()
    group.tick(3)
    assert (written, read) == (["OK"], [b"new"])


def test_nothing_overtakes_what_was_refused(group: NodeGroup) -> None:
    """The rest of a pipeline is on its way when its first command is refused, and room is made, or
    the node comes to lead."""
    node = group["b"]
    replies = [node.ask("SET", "k", "1"), node.ask("SET", "k", "2"), node.ask("GET", "k")]
    (_, _, request, done), *group.wire = group.wire
    respond = group.responders["b", "a"]
    respond.calls[request.id] = done
    respond.refuse(request.id, 0, request.epoch)
    assert node.router.parked == 1
    replies.append(node.ask("APPEND", "k", "3"))
    group.settle()
    assert replies == [[], [], [], []]
    group.tick(3)
    assert replies == [["OK"], ["OK"], [b"2"], [2]]
    other = node.ask("GET", "k", origin=Origin(0.0))
    group.settle()
    assert other == [b"23"]


def test_nothing_overtakes_what_found_no_room(group: NodeGroup) -> None:
    node = group["b"]
    group.choked.add("a")
    replies = [node.ask("SET", "k", "1")]
    group.choked.clear()
    replies += [node.ask("SET", "k", "2"), node.ask("GET", "k")]
    assert not group.wire
    group.settle()
    group.tick(3)
    assert replies == [["OK"], ["OK"], [b"2"]]


def test_what_is_given_back_takes_along_what_came_after_it(group: NodeGroup) -> None:
    node, replica = group["a"], group["a"].shards[0]
    driver = Proposals(replica)
    replies = [node.ask("APPEND", "k", "1")]
    node.turn()
    replies.append(node.ask("APPEND", "k", "2"))
    node.turn()
    assert (len(driver.dones), replica.queued) == (1, 1)
    replica.core.campaign()  # so that this was no leader without room
    driver.dones[0](Outcome("refused"))
    assert (node.router.parked, replica.queued, replica.settled) == (2, 0, 2)
    replica.driver = driver.inner
    group.tick(30)
    assert replies == [[1], [2]]


def test_commands_are_given_back_in_their_order(group: NodeGroup) -> None:
    """A later batch that ends first waits for the earlier one; nothing is proposed meanwhile."""
    node, replica = group["a"], group["a"].shards[0]
    driver = Proposals(replica)
    first = node.ask("SET", "k", "1")
    node.turn()
    group.nodes["a"].time.pass_s(1.0)
    second = node.ask("SET", "k", "2")
    node.turn()
    assert len(driver.dones) == 2
    driver.dones[1](Outcome("refused"))
    assert (node.router.parked, replica.settled) == (0, 0)
    third = node.ask("SET", "k", "3")
    node.time.pass_s(1.0)
    replica.flush()
    assert (len(driver.dones), replica.queued) == (2, 1)
    driver.dones[0](Outcome("applied", [["OK"]]))
    assert (first, second, third) == (["OK"], [], [])
    assert (node.router.parked, replica.queued, replica.settled) == (2, 0, 3)


def test_a_batch_waits_for_those_of_an_earlier_term(group: NodeGroup) -> None:
    """They may be given back, and go first then."""
    node, replica = group["a"], group["a"].shards[0]
    driver = Proposals(replica)
    node.ask("SET", "k", "1")
    node.turn()
    replica.driver = driver.inner
    group.lead("b")
    group.lead("a")
    replica.driver = driver  # type: ignore[assignment]
    node.ask("SET", "k", "2")
    node.time.pass_s(1.0)
    assert replica.flush()
    driver.dones.pop()(Outcome("refused"))
    assert (driver.count, node.router.parked) == (1, 2)


def test_a_write_waits_until_new_voters_have_promised() -> None:
    """Nothing is in flight, so it is not too much."""
    group = NodeGroup(consensus="paxos")
    group["c"].up = False
    group.lead("a")
    replica = group["a"].shards[0]
    replica.driver.change_config(ConfChange(remove=["b"]))
    group.tick(2)
    assert not replica.core.is_changing
    written = group["a"].ask("SET", "k", "v")
    group.settle()
    assert written == []
    group["c"].up = True
    group.tick(60)
    assert written == ["OK"]


def test_patience_is_not_renewed(group: NodeGroup, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Replica, "is_backpressured", False)
    node = group["a"]
    driver = Proposals(node.shards[0])
    driver.kind = "refused"
    written = node.ask("SET", "k", "v")
    group.settle()
    group.tick(95)
    assert written == []
    group.tick(10)
    assert code(written) == "TRYAGAIN"
    assert driver.count <= 110


def test_too_much_under_way_is_said_at_once(group: NodeGroup) -> None:
    node = group["a"]
    driver = Proposals(node.shards[0])
    driver.kind = "refused"
    written = node.ask("SET", "k", "v")
    group.settle()
    assert written == [BUSY]
    assert (driver.count, node.router.parked) == (1, 0)


def test_uncommitted_bytes_max(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(node_group, "CONFIG", replace(CONFIG, max_uncommitted_bytes=1000))
    group = NodeGroup()
    group.lead("a")
    group.cut("a")
    node = group["a"]
    first = node.ask("SET", "k", bytes(900))
    node.turn()
    second = node.ask("SET", "k", bytes(900))
    node.time.pass_s(0.005)
    node.shards[0].flush()
    assert (first, second) == ([], [BUSY])


def test_a_node_that_stood_still_refuses_what_nobody_waits_for(group: NodeGroup) -> None:
    node = group["b"]
    written = node.ask("SET", "k", "v")
    group["a"].time.seconds += 1.5
    group.settle()
    assert written == []
    assert b"k" not in group["a"].shards[0].machine.data


def test_a_waiter_that_fails_fails_nobody_else(
    group: NodeGroup, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = group["a"]
    resolve = Answer.resolve
    monkeypatch.setattr(
        Answer,
        "resolve",
        lambda self, reply: 1 // 0 if reply == 2 else resolve(self, reply),
    )
    replies = [node.ask("INCR", "k") for _ in range(3)]
    group.settle()
    assert (replies[0], replies[2]) == ([1], [3])
    assert code(replies[1]) == "UNCERTAIN"
    assert node.shards[0].driver.failed is None
    assert node.ask("GET", "k") == [b"3"]


def test_reads_that_wait_are_bounded(group: NodeGroup, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(replica_module, "SHARD_QUEUE_COMMANDS_MAX", 3)
    group.cut("a")
    group["a"].up = False
    group["a"].time.pass_s(0.2)
    group["a"].up = True
    reads = [group["a"].ask("GET", "k", origin=Origin(0.5)) for _ in range(5)]
    assert reads == [[], [], [], [BUSY], [BUSY]]


def test_commands_of_uncertain_outcome_are_counted(group: NodeGroup) -> None:
    group.mute.add("a")
    group["b"].ask("SET", "k", "v")
    group.settle()
    assert group["b"].router.uncertain == 1


# --- memory -------------------------------------------------------------------------------------


@pytest.mark.parametrize("name", NAMES)
def test_no_memory_left(group: NodeGroup, name: str) -> None:
    """The leader's is what counts, whoever asks it."""
    node = group[name]
    node.ask("SET", "k", "v")
    node.ask("SET", "lock", "mine")
    group.settle()
    group["a"].router.is_full = True

    def ask(*args: bytes | str) -> Any:
        reply = node.ask(*args)
        group.settle()
        return reply

    def transaction(*words: bytes) -> list[bytes]:
        return [b"EXEC", *internal.exec_args([], [list(words)])[1:]]

    for args in (
        ("SET", "l", "v"), ("APPEND", "k", "v"), ("HSET", "h", "f", "v"), ("INCR", "n"),
        transaction(b"SET", b"k", b"w"),
    ):  # fmt: skip
        assert code(ask(*args)) == "OOM"
    assert ask("GET", "k") == [b"v"]
    assert ask("LOCK.RELEASE", "lock", "mine") == [1]
    assert ask("PEXPIRE", "k", "1000") == [1]
    assert ask(*transaction(b"DEL", b"k")) == [[1]]


def test_a_node_without_memory_hands_on_what_others_can_hold(group: NodeGroup) -> None:
    group["b"].router.is_full = True
    written = group["b"].ask("SET", "k", "v")
    group.settle()
    assert written == ["OK"]


def test_commands_that_are_parked_find_no_memory_either() -> None:
    group = NodeGroup()
    group["a"].router.is_full = True
    written = group["a"].ask("SET", "k", "v")
    group.lead("a")
    group.tick(3)
    assert code(written) == "OOM"


# --- expiry -----------------------------------------------------------------------------------


def test_a_read_of_a_key_that_is_due_goes_through_the_log(group: NodeGroup) -> None:
    node = group["a"]
    node.ask("SET", "k", "v", "PX", "50")
    group.settle()
    assert node.ask("GET", "k") == [b"v"]
    node.time.wall += 50
    before = node.shards[0].core.log.last
    read = node.ask("GET", "k")
    assert read == []
    group.settle()
    assert read == [None]
    assert node.shards[0].core.log.last == before + 1
    assert all(b"k" not in other.shards[0].machine.data for other in group.nodes.values())


def test_keys_expire_without_anybody_asking(group: NodeGroup) -> None:
    node = group["a"]
    node.ask("SET", "k", "v", "PX", "50")
    group.settle()
    node.shards[0].poll()
    group.settle()
    assert b"k" in node.shards[0].machine.data
    node.time.wall += 60
    group["b"].shards[0].poll()
    group.settle()
    assert b"k" in node.shards[0].machine.data, "only the leader decides"
    for _ in range(2):
        node.shards[0].poll()
    group.settle()
    assert all(b"k" not in other.shards[0].machine.data for other in group.nodes.values())


def test_time_goes_on_after_a_leader_whose_clock_was_ahead(group: NodeGroup) -> None:
    """Its time stays, and keys expire by it, a little later than they should."""
    for node in group.nodes.values():
        node.time.wall = 10_000_000
    group["a"].time.wall += 3_600_000
    group["a"].ask("SET", "k", "v")
    group.settle()
    group.lead("b")
    leader = group["b"]
    leader.ask("SET", "lock", "x", "PX", "1000")
    group.settle()
    group.tick(60)
    [left] = leader.ask("PTTL", "lock")
    assert 350 <= left <= 450
    leader.shards[0].poll()
    group.settle()
    assert leader.ask("GET", "lock") == [b"x"]
    group.tick(60)
    leader.shards[0].poll()
    group.settle()
    for node in group.nodes.values():
        assert b"lock" not in node.shards[0].machine.data
    leader.time.wall = 20_000_000
    assert leader.shards[0].time_ms() == 20_000_000


# --- READONLY ---------------------------------------------------------------------------------


def test_stale_reads_are_local_and_within_their_bound(group: NodeGroup) -> None:
    group["a"].ask("SET", "k", "1")
    group.settle()
    group.tick(10)
    origin = Origin(0.2)
    origin.readonly = True
    first = group["b"].ask("GET", "k", origin=origin)
    assert first == [], "how fresh it is, is not known yet"
    group.settle()
    assert first == [b"1"]
    assert group["b"].ask("GET", "k", origin=origin) == [b"1"]
    group.cut("b")
    group["a"].ask("SET", "k", "2")
    group.settle()
    group.tick(15)
    assert group["b"].ask("GET", "k", origin=origin) == [b"1"]
    group.tick(10)
    late = group["b"].ask("GET", "k", origin=origin)
    group.tick(15)
    assert late == []
    group.tick(10)
    group["b"].shards[0].poll()
    assert code(late) == "STALE"
    group.cuts = set()
    group.tick(30)
    again = group["b"].ask("GET", "k", origin=origin)
    group.tick(3)
    assert again == [b"2"]


def test_stale_reads_hide_what_is_due(group: NodeGroup) -> None:
    group["a"].ask("SET", "k", "v", "PX", "50")
    group.settle()
    group.tick(2)
    origin = Origin(0.5)
    origin.readonly = True
    read = group["b"].ask("GET", "k", origin=origin)
    group.settle()
    assert read == [b"v"]
    group["b"].time.wall += 60
    assert group["b"].ask("GET", "k", origin=origin) == [None]


@pytest.mark.parametrize("is_parked", [False, True])
def test_stale_reads_are_answered_while_no_leader_is_there(
    group: NodeGroup, is_parked: bool
) -> None:
    """That commands of others wait for one does not matter."""
    group["a"].ask("SET", "k", "v")
    group.settle()
    group.tick(10)
    origin = Origin(5.0)
    origin.readonly = True
    group["b"].ask("GET", "k", origin=origin)
    group.settle()
    group["a"].up = group["c"].up = False
    group.tick(40)
    if is_parked:
        group["b"].ask("SET", "k", "w")
        group.settle()
        assert group["b"].router.parked
    assert group["b"].ask("GET", "k", origin=origin) == [b"v"]


def test_stale_reads_are_answered_by_a_leader_without_a_lease(group: NodeGroup) -> None:
    group["a"].ask("SET", "k", "v")
    group.settle()
    group.tick(10)
    group["a"].shards[0].poll()
    group.cut("a")
    group.tick(13)
    assert group["a"].shards[0].leads
    origin = Origin(5.0)
    origin.readonly = True
    assert group["a"].ask("GET", "k", origin=origin) == [b"v"]
    origin.lag_max_s = 0.1
    read = group["a"].ask("GET", "k", origin=origin)
    group.tick(15)
    group["a"].shards[0].poll()
    assert code(read) == "STALE"


def test_reads_that_wait_are_given_back_in_order(group: NodeGroup) -> None:
    """The first was refused by the old leader; the second, of the same connection and not yet
    asked, must not see less than it."""
    old = group["a"]
    old.ask("SET", "k", "1")
    group.settle()
    group.tick(10)
    group.cut("a")
    replica = old.shards[0]
    while replica.driver.reads_now():
        group.tick()
    assert replica.leads
    origin = Origin(0.5)
    first = old.ask("GET", "k", origin=origin)
    group.settle()
    while not any(group[name].shards[0].leads for name in "bc"):
        for name in "bc":
            group[name].time.pass_s(0.01)
            group[name].time.catch_up()
            group[name].router.tick()
        group.settle()
    new = next(group[name] for name in "bc" if group[name].shards[0].leads)
    group.cuts.clear()
    second = old.ask("GET", "k", origin=origin)
    while not any(message.to == "a" for _, message in group.messages):
        new.time.pass_s(0.01)
        new.time.catch_up()
    messages, group.messages = group.messages, []
    for number, message in messages:  # before the turn of the old leader ends
        if message.to == "a":
            old.shards[number].driver.receive(message)
        else:
            group.messages.append((number, message))
    group.settle()
    new.ask("SET", "k", "2")
    group.settle()
    group.tick(30)
    assert first + second in ([b"1", b"1"], [b"1", b"2"], [b"2", b"2"])


def test_stale_reads_that_were_given_back_are_answered(group: NodeGroup) -> None:
    """They waited for the leader that this node was."""
    node = group["a"]
    node.ask("SET", "k", "v")
    group.settle()
    group.tick(10)
    node.shards[0].poll()
    group.cut("a")
    origin = Origin(5.0)
    origin.readonly = True
    commands = [("GET", "k")] * 2
    node.router._parked[0] = []
    replies = [node.ask(*args, origin=Origin(5.0)) for args in commands]
    for pending in node.router._parked[0]:
        pending.origin = origin
    group.tick(25)
    assert replies == [[b"v"], [b"v"]]


# --- WAIT -------------------------------------------------------------------------------------


def test_wait_counts_replicas(group: NodeGroup) -> None:
    node = group["a"]
    node.ask("SET", "k", "v")
    group.settle()
    assert node.waits.execute(node.origin, 2, 100, Answer()) == 2
    group.cut("c")
    node.ask("SET", "k", "w")
    group.settle()
    answer = Answer()
    assert node.waits.execute(node.origin, 2, 100, answer) is PENDING
    group.tick(11)
    assert answer.got == [1]
    answer = Answer()
    assert node.waits.execute(node.origin, 2, 0, answer) is PENDING
    group.cuts = set()
    group.tick(20)
    assert answer.got == [2]
    assert node.waits.execute(Origin(0.5), 1, 100, Answer()) == 1


@pytest.mark.parametrize("consensus", ["raft", "paxos"])
def test_a_new_leader_vouches_for_no_replica_before_it_answers(consensus: str) -> None:
    group = NodeGroup(consensus=consensus)
    node = group["a"]
    group.lead("a")
    group.cuts = {frozenset("ac"), frozenset("bc")}
    node.ask("SET", "k", "v")
    group.settle()
    group.lead("b")
    replica = group.lead("a")
    assert node.waits.execute(node.origin, 2, 100, Answer()) is PENDING
    assert replica.best_transferee("cb") == "b"
    assert replica.status().lag["c"] > 0
    assert shard_status(replica, "a", ["a", "b", "c"])["lag"] == {"b": 0}
    as_target = shard_status(replica, "a", ["a", "b"])
    assert as_target["lag"] == {"b": 0, "c": replica.core.log.last}
    group.cuts = set()
    group.tick(30)
    assert node.waits.execute(node.origin, 2, 100, Answer()) == 2
    assert replica.status().lag == {"b": 0, "c": 0}


def test_waits_of_clients_that_have_gone_are_dropped(group: NodeGroup) -> None:
    node = group["a"]
    for _ in range(100):
        origin = Origin(0.5)
        node.ask("SET", "k", "v", origin=origin)
        group.settle()
        assert node.waits.execute(origin, 9, 0, Answer()) is PENDING
        origin.is_closed = True
    group.tick(2)
    assert len(node.waits.pending) <= 1
    group.tick(110)
    assert not node.waits.pending


def test_a_session_that_is_closed_waits_for_nothing(group: NodeGroup) -> None:
    cluster: Any = group["a"]
    session = RedisSession(ServerState(group["a"].router, cluster, TABLE), lambda session: None)
    session.receive(b"SET k v\r\n")
    group.settle()
    session.drain()
    assert session.output.take() == b"+OK\r\n"
    watchers = group["a"].router.follower_watchers
    session.receive(b"WAIT 9 0\r\n")
    assert len(session.state.replication_waits.pending) == len(watchers) == 1
    session.ending.close()
    group.tick(110)
    assert not session.state.replication_waits.pending
    assert not watchers


def test_waits_are_looked_at_when_something_has_happened(
    group: NodeGroup, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = group["a"]
    looks: list[int] = []
    held = ReplicationWaits._count_followers
    monkeypatch.setattr(
        ReplicationWaits, "_count_followers", lambda *args: looks.append(1) or held(*args)
    )  # type: ignore[func-returns-value]
    node.ask("SET", "k", "v")
    group.settle()
    answer = Answer()
    assert node.waits.execute(node.origin, 3, 600, answer) is PENDING
    group.tick(50)
    assert len(looks) <= 3
    group.tick(11)
    assert answer.got == [2]
