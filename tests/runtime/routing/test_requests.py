"""A write with a request id takes effect once, and is answered although its leader is lost."""

from typing import Any

import pytest
from support.injection import patched
from support.node_group import NAMES, Answer, NodeGroup

from ringleader.consensus.ready import BytesSource
from ringleader.limits import SESSION_IDLE_MS, SESSION_RESULTS_MAX
from ringleader.runtime.base.replies import pack
from ringleader.runtime.groups.request_ids import SKIPPED
from ringleader.runtime.groups.routing import Origin
from ringleader.runtime.groups.shedding import OVERLOADED
from ringleader.runtime.peers.codec import PeerResponse
from ringleader.runtime.routing import requests
from ringleader.runtime.routing.pending import UNCERTAIN
from ringleader.runtime.routing.router import FULL
from ringleader.services.store.machine import split_entries
from ringleader.services.store.machine.commands import find
from ringleader.services.store.machine.internal import exec_args
from ringleader.services.store.machine.records import Records
from ringleader.services.store.machine.store import Store

both = pytest.mark.parametrize("consensus", ["raft", "paxos"])


def cluster(consensus: str = "raft") -> NodeGroup:
    """Keys that begin with "1" are in database 1. "a" leads, and "c" has sessions."""
    group = NodeGroup((NAMES, NAMES), consensus)
    for node in group.nodes.values():
        node.router.use_map(group.hosts, [0] * 16384, [0, 0], {1: 1})
        node.router.requests.wake = lambda: None
    for number in (0, 1):
        group.lead("a", number)
    assert done(group, "LPOP", "none") == done(group, "LPOP", "1none") == [None]
    return group


def done(group: NodeGroup, *args: str, ticks: int = 3) -> list[Any]:
    got = group["c"].ask(*args)
    group.tick(ticks)
    return got


def store(group: NodeGroup, number: int = 1) -> Store:
    replica: Any = group[group.leader(number) or "a"].router.local_replicas[number]
    return replica.machine  # type: ignore[no-any-return]


def lose_the_replies(group: NodeGroup) -> None:
    """The leader executes what was asked, and dies before it answers."""
    group.mute.add("a")
    group.settle()
    group["a"].up = False
    group.cut("a")
    group.tick(60)


@both
@pytest.mark.parametrize("key", ["q", "1q"])
def test_a_pop_whose_leader_dies_returns_its_element(consensus: str, key: str) -> None:
    group = cluster(consensus)
    done(group, "RPUSH", key, "x", "y")
    popped = group["c"].ask("LPOP", key)
    lose_the_replies(group)
    assert popped == [b"x"]
    assert done(group, "LRANGE", key, "0", "-1") == [[b"y"]]
    assert (group["c"].router.uncertain, group["c"].router.requests.repeats) == (0, 1)


@both
def test_the_writes_of_a_turn_share_one_request_and_take_effect_once(consensus: str) -> None:
    group = cluster(consensus)
    before = group["c"].router.forwarded
    origins = [Origin(0.0) for _ in range(3)]
    counts = [group["c"].ask("INCR", "1n", origin=it) for it in origins for _ in range(2)]
    group["c"].turn()
    assert group["c"].router.forwarded == before + 1
    later = [group["c"].ask(name, "1n", origin=origins[0]) for name in ("GET", "INCR", "GET")]
    lose_the_replies(group)
    assert counts + later == [[1], [2], [3], [4], [5], [6], [b"6"], [7], [b"7"]]
    assert [it.held for it in origins] == [None] * 3


def test_a_request_that_never_arrived_is_executed_by_its_repeat() -> None:
    group = cluster()
    group.held["a"] = []
    count = group["c"].ask("INCR", "1n")
    lose_the_replies(group)
    assert count == [1]


def test_a_transaction_is_answered_with_its_reads_by_a_former_follower() -> None:
    group, answer = cluster(), Answer()
    args = exec_args([], [[b"INCR", b"n"], [b"GET", b"n"]])
    group["c"].router.execute(Origin(0.0), find(b"EXEC"), args, 0, answer)
    lose_the_replies(group)
    assert answer.got == [[1, b"1"]]


def test_the_own_writes_of_a_leader_in_database_0_get_no_id() -> None:
    group = cluster()
    before = store(group, 0).records.opened
    got = [group["a"].ask(*it) for it in (("INCR", "n"), ("LPUSH", "q", "x"))]
    group.tick(2)
    assert (got, store(group, 0).records.opened) == ([[1], [1]], before)


def mixed(group: NodeGroup, key: str, rounds: int) -> list[list[Any]]:
    """Send writes that may share an id, writes that may not, and reads of both kinds."""
    lines = [("RPUSH", key, "x", "y"), ("LLEN", key), ("LPOP", key), ("LRANGE", key, "-1", "-1")]
    return [group["c"].ask(*it) for it in lines * rounds]


def replies_to_mixed(rounds: int) -> list[list[Any]]:
    popped = b"xy" * rounds
    return [[it] for n in range(rounds) for it in (n + 2, n + 2, popped[n : n + 1], [b"y"])]


@both
@pytest.mark.parametrize("key", ["q", "1q"])
@pytest.mark.parametrize("arrived", [0, 4, 9])
def test_a_pipeline_of_any_commands_outlives_its_leader(
    consensus: str, key: str, arrived: int
) -> None:
    group = cluster(consensus)
    got = mixed(group, key, 2)
    group["c"].turn()
    got += mixed(group, key, 1)
    group["c"].turn()
    assert len(group.wire) == 9  # none has waited for a round trip
    for *_, answer in group.wire[arrived:]:
        answer(PeerResponse(0, "lost"))
    del group.wire[arrived:]
    lose_the_replies(group)
    assert got == replies_to_mixed(3)
    assert (done(group, "LLEN", key), group["c"].origin.held) == ([3], None)


def test_no_request_takes_effect_before_one_that_was_lost_ahead_of_it() -> None:
    group = cluster()
    got = mixed(group, "1q", 2)
    group["c"].turn()
    group.wire.pop(1)[3](PeerResponse(0, "lost"))
    group.tick(5)
    assert got == replies_to_mixed(2)


def test_nothing_begins_behind_a_refused_request() -> None:
    group = cluster()
    got = [group["c"].ask("GETSET", "1k", "first")]
    group["c"].turn()
    refused = group.wire.pop()
    got.append(group["c"].ask("INCR", "1n"))
    group.settle()  # it reaches the leader while the refusal is on its way
    refused[3](PeerResponse(0, "done", pack(OVERLOADED)))
    group.tick(3)
    assert (got, done(group, "EXISTS", "1k", "1n")) == ([[OVERLOADED]] * 2, [0])


@pytest.mark.ci
@pytest.mark.parametrize(
    "script",
    [
        test_no_request_takes_effect_before_one_that_was_lost_ahead_of_it,
        test_nothing_begins_behind_a_refused_request,
    ],
    ids=["lost", "refused"],
)
def test_a_shard_that_ignores_the_order_of_a_series_is_caught(script: Any) -> None:
    """The simulator's links keep their order, so its random faults miss this bug."""
    ignores_the_order = ((Records.begin, "after not in session.results", "False"),)
    with patched(ignores_the_order), pytest.raises(AssertionError, match="At index"):
        script()


def test_a_full_shard_judges_each_command_of_a_series() -> None:
    group = cluster()
    done(group, "RPUSH", "1q", "x", "y")
    group["a"].router.is_full = True
    got = mixed(group, "1q", 1)
    group.tick(5)
    assert got == [[FULL], [2], [b"x"], [[b"y"]]]


def test_the_reads_after_the_last_write_stop_being_recorded() -> None:
    group = cluster()
    got = [group["c"].ask(*it) for it in (("GETSET", "1k", "v"), ("GET", "1k"))]
    group["c"].turn()
    read = group.wire.pop()
    group.settle()
    got.append(group["c"].ask("GET", "1k"))
    group["c"].turn()
    assert not group.wire
    group._carry(*read)
    group.tick(3)
    assert got == [[None], [b"v"], [b"v"]]


def test_without_an_answer_a_series_is_uncertain_and_a_pop_is_repeated() -> None:
    group, answer, overdue = cluster(), Answer(), []
    done(group, "RPUSH", "1q", "x", "y")
    gone = Origin(0.0)
    args = [b"LPOP", b"1q"]
    router = group["c"].router
    router.execute_until_known(gone, find(b"LPOP"), args, 1, answer, lambda: overdue.append(1))
    first = group["c"].ask("INCR", "1n")
    group["c"].turn()
    second = group["c"].ask("INCR", "1n")
    gone.is_closed = True
    group.mute.add("a")
    group.settle()
    group.mute.clear()
    group.cut("c")
    group.tick(250)
    assert (first, second, answer.got, overdue) == ([UNCERTAIN], [UNCERTAIN], [], [1])
    group.cuts.clear()
    group.tick(60)
    assert (answer.got, done(group, "GET", "1n"), router.uncertain) == ([b"x"], [b"2"], 2)


def test_a_lost_shard_of_database_0_fails_no_command_for_another() -> None:
    group, answer = NodeGroup((("a",), ("b", "c"))), Answer()
    group.lead("b", 1)
    group["a"].up = False
    client = group["c"]
    client.router.execute(client.origin, find(b"EXEC"), exec_args([], []), 0, answer)
    later = [client.ask("INCR", key) for key in ("n", "1n")]
    group.tick(130)
    assert answer.got[0].text.startswith("CLUSTERDOWN")
    assert later == [[SKIPPED], [1]]


@pytest.mark.parametrize("is_noticed", [False, True])
def test_the_first_write_after_the_session_has_expired_works(is_noticed: bool) -> None:
    group = cluster()
    group["a"].time.wall += 2 * SESSION_IDLE_MS
    if is_noticed:
        group["c"].router.requests._sessions[1].used_s -= SESSION_IDLE_MS / 1000
    assert (done(group, "INCR", "1n"), store(group).records.opened) == ([1], 2)


def test_a_repeat_is_uncertain_after_its_session_has_expired() -> None:
    group = cluster()
    count = group["c"].ask("INCR", "1n")
    for name in "bc":
        group[name].time.wall += 2 * SESSION_IDLE_MS
    lose_the_replies(group)
    assert (count, done(group, "INCR", "1n")) == ([UNCERTAIN], [2])


def test_a_full_shard_refuses_only_those_shared_writes_that_need_space() -> None:
    group = cluster()
    done(group, "SET", "1k", "v")
    group["a"].router.is_full = True
    got = [group["c"].ask(*it, origin=Origin(0.0)) for it in (("INCR", "1n"), ("DEL", "1k"))]
    group.tick(5)
    assert got == [[FULL], [1]]


def test_a_repeat_is_answered_although_memory_has_filled_up() -> None:
    group = cluster()
    count = group["c"].ask("INCR", "1n")
    group["b"].router.is_full = group["c"].router.is_full = True
    lose_the_replies(group)
    assert count == [1]


@pytest.mark.ci
def test_more_requests_than_a_session_has_records_wait_their_turn() -> None:
    group = cluster()
    count = SESSION_RESULTS_MAX + 10
    got = [group["a"].ask("GETSET", "1k", "v", origin=Origin(0.0)) for _ in range(count)]
    group.tick(10)
    assert got == [[None]] + [[b"v"]] * (count - 1)
    group["a"].ask("DEL", "1k")
    group.tick(2)
    assert len(store(group).snapshot()) < 200


@pytest.mark.parametrize("was_executed", [False, True])
def test_a_repeat_asks_the_shard_that_was_split_first(was_executed: bool) -> None:
    group = NodeGroup((NAMES, NAMES))
    for node in group.nodes.values():
        node.router.use_map(group.hosts, [0] * 16384, [0, 0])
        node.router._finish_splits()  # shard 1 stands by, without slots
    parent, child = group.lead("a", 0), group.lead("a", 1)
    key = "foo"  # in the upper half of the slots
    done(group, "RPUSH", key, "x", "y")
    done(group, "LPOP", "none")
    (group.mute.add if was_executed else lambda it: group.held.setdefault(it, []))("a")
    popped = group["c"].ask("LPOP", key)
    group.settle()
    group.mute.clear()
    for lost in group.held.pop("a", ()):
        lost(PeerResponse(0, "lost"))
    entry = split_entries.split_entry(store(group, 0).keys, 0, range(8192), range(8192, 16384))
    parent.driver.propose([entry], lambda outcome: None)
    group.tick(10)
    for node in group.nodes.values():
        lower, upper = (it.machine for it in node.shards)
        upper.adopt(lower.child_state)
        node.router.use_map(group.hosts, [0] * 8192 + [1] * 8192, [1, 1])
    group.tick(10)
    assert popped == [b"x"]
    assert child.machine.read([b"LRANGE", b"foo", b"0", b"-1"]) == [b"y"]


def test_many_requests_that_waited_for_a_session_are_all_refused_at_once() -> None:
    group = cluster()
    group["a"].router.is_full = True
    got = [group["a"].ask("GETSET", "1k", "v", origin=Origin(0.0)) for _ in range(1000)]
    group.tick(5)
    assert got == [[FULL]] * 1000


def test_an_overdue_pop_keeps_no_other_request_from_timing_out(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(requests, "SESSION_RESULTS_MAX", 2)
    group, answer = cluster(), Answer()
    done(group, "RPUSH", "1q", "x", "y")
    group.mute.add("a")
    pop = [b"LPOP", b"1q"]
    group["c"].router.execute_until_known(Origin(0.0), find(b"LPOP"), pop, 1, answer, lambda: None)
    group.settle()
    group.mute.clear()
    group.cut("c")
    for _ in range(2):
        got = [group["c"].ask("GETSET", "1k", "v", origin=Origin(0.0)) for _ in range(3)]
        group.tick(130)
        assert [it[0].text.split()[0] for it in got if it] == ["CLUSTERDOWN"] * 3
    group.cuts.clear()
    group.tick(60)
    assert (answer.got, done(group, "GETSET", "1k", "w")) == ([b"x"], [None])


@both
def test_restored_shards_begin_a_chain_and_sessions_of_their_own(consensus: str) -> None:
    """The new log uses the same terms and indexes again, and the old records have the numbers of
    the new requests."""
    old = cluster(consensus)
    assert done(old, "INCR", "1n") + done(old, "INCR", "1n") == [1, 2]
    group = NodeGroup((NAMES, NAMES), consensus)
    for node in group.nodes.values():
        node.shards[1].machine.restore(BytesSource(store(old).snapshot()))
        node.router.use_map(group.hosts, [0] * 16384, [0, 0], {1: 1})
    group.lead("a", 1)
    assert [done(group, "INCR", "1n") for _ in range(5)] == [[3], [4], [5], [6], [7]]
    group.tick(10)
    assert len({node.shards[1].machine.snapshot() for node in group.nodes.values()}) == 1


def test_each_request_that_waits_for_a_session_on_a_cut_off_node_gets_its_own_time() -> None:
    group = cluster()
    node = group["b"]  # it has no session yet
    group.cut("b")
    group.tick(130)

    def wait(part: float) -> None:
        until_s = node.router.clock.now_s() + part * node.router.timeout_s
        while node.router.clock.now_s() < until_s:
            group.tick(1)

    first = node.ask("GETSET", "1k", "v", origin=Origin(0.0))
    wait(0.5)
    second = node.ask("GETSET", "1k", "w", origin=Origin(0.0))
    wait(0.55)
    assert (len(first), second) == (1, [])
    wait(0.5)
    assert [it.text.split()[0] for it in first + second] == ["CLUSTERDOWN"] * 2
