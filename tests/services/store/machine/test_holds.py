"""Commands and reads wait for the locks of transactions across shards, and nothing else does."""

from itertools import count
from random import Random
from typing import Any

import pytest
from support.node_group import NAMES, Answer, NodeGroup
from support.scale import seeds

from ringleader.runtime.base.replies import OK
from ringleader.runtime.base.scheduler import finish
from ringleader.runtime.base.timers import Timers
from ringleader.runtime.groups.replica import Replica
from ringleader.runtime.groups.request_ids import NONCE, OPEN, REQUEST_ID
from ringleader.runtime.groups.routing import PENDING, Origin
from ringleader.runtime.routing import parking, requests
from ringleader.services.store.machine import holds, two_phase
from ringleader.services.store.machine.commands import REQUEST_RULES, find
from ringleader.services.store.machine.holds import (
    BEHIND_LOCKED,
    LOCKED,
    STALE_LOCKED,
    TOO_MANY_HELD,
)
from ringleader.services.store.machine.internal import exec_args
from ringleader.services.store.machine.two_phase import ABORTED, COMMITTED, PREPARED
from ringleader.services.store.redis import key_waits

both = pytest.mark.parametrize("consensus", ["raft", "paxos"])
#: The client's node is the leader, or forwards to it.
anywhere = pytest.mark.parametrize("node", ["a", "c"])
DIED = [[ABORTED, two_phase.LOCKED]]


class Shard:
    """Shard 0 of three, which "a" leads. A transaction's number is its age too.

    Unless `forwards_ids`, a forwarded command reaches the leader as it would on that node itself.
    """

    def __init__(self, consensus: str = "raft", forwards_ids: bool = False) -> None:
        self.group = NodeGroup((NAMES,) * 3, consensus)
        for node in self.group.nodes.values():
            node.router.requests.wake = lambda: None
            if not forwards_ids:
                node.router.needs_id = lambda command, number: command in REQUEST_RULES.once
        self.leader = self.group.lead("a")
        (self.session,) = self.run("a", [OPEN, NONCE.pack(7)])

    def replica(self, node: str) -> Replica:
        return self.group[node].shards[0]

    def send(self, node: str, args: str | list[bytes], origin: Origin | None = None) -> list[Any]:
        words = args.encode().split() if isinstance(args, str) else args
        answer, router = Answer(), self.group[node].router
        reply = router.execute(origin or Origin(0.0), find(words[0]), words, 0, answer)
        if reply is not PENDING:
            answer.resolve(reply)
        return answer.got

    def run(self, node: str, args: str | list[bytes], origin: Origin | None = None) -> list[Any]:
        got = self.send(node, args, origin)
        self.wait(2)
        return got

    def wait(self, ticks: int) -> None:
        self.group.settle()
        for _ in range(ticks):
            for node in self.group.nodes.values():
                if node.up:
                    node.shards[0].poll()
                    node.shards[0].time_out_commands(node.router.timeout_s)
            self.group.tick()

    def id(self, number: int) -> bytes:
        return REQUEST_ID.pack(self.session, 7, number, 1, 0, False)

    def prepare(self, number: int, *keys: str, watches: Any = ()) -> list[bytes]:
        part = finish(
            two_phase.encoding_part(watches, [[b"SET", it.encode(), b"%d" % number] for it in keys])
        )
        participants = two_phase.pack_participants([(0, self.id(number)), (1, self.id(number))])
        age = two_phase.age_of(number, "a", 0)
        return two_phase.prepare_args(self.id(number), age, participants, part)

    def lock(self, number: int, *keys: str) -> None:
        assert self.run("a", self.prepare(number, *keys)) == [[PREPARED, [OK] * len(keys)]]

    def commit(self, number: int, node: str = "a", origin: Origin | None = None) -> None:
        assert self.run(node, two_phase.commit_args(self.id(number)), origin) == [COMMITTED]


def readonly(lag_max_s: float = 0.5) -> Origin:
    origin = Origin(lag_max_s)
    origin.readonly = True
    return origin


@both
@anywhere
def test_a_connection_waits_in_order_while_others_go_on(consensus: str, node: str) -> None:
    shard, origin = Shard(consensus), Origin(0.0)
    shard.lock(1, "x")
    waiting = [shard.run(node, it, origin) for it in ("APPEND x a", "GET y", "SET y 1", "GET x")]
    assert shard.run(node, "SET y 0") == [OK]
    assert shard.run(node, "GET y") == [b"0"]
    assert waiting == [[]] * 4
    shard.commit(1, node, origin)
    assert waiting == [[2], [b"0"], [OK], [b"1a"]]
    assert (shard.leader.holds.count, shard.leader.settled) == (0, shard.leader.sequence)


@anywhere
def test_a_pipeline_waits_from_its_first_locked_write(node: str) -> None:
    shard, origin, answers = Shard(), Origin(0.0), [Answer() for _ in range(3)]
    shard.lock(1, "x")
    writes = [[b"SET", key, b"p"] for key in (b"w", b"x", b"y")]
    assert shard.group[node].router.begin_writes(origin, writes, 0, answers)
    later = shard.run(node, "APPEND y !", origin)
    assert shard.run(node, "MGET w y") == [[b"p", None]]
    shard.commit(1)
    assert [it.got for it in answers] + [later] == [[OK], [OK], [OK], [2]]


@anywhere
def test_a_request_waits_and_shares_its_wait_with_no_other_connection(node: str) -> None:
    shard, one, other = Shard(), Origin(0.0), Origin(0.0)
    shard.lock(1, "x")
    transaction = shard.run(node, exec_args([], [[b"GET", b"y"], [b"GET", b"x"]]))
    for origin in (one, other):
        shard.send(node, "LPOP none", origin)
    shard.group[node].turn()
    locked, free = shard.send(node, "INCR x", one), shard.send(node, "INCR y", other)
    shard.wait(4)
    assert (transaction, locked, free) == ([], [], [1])
    shard.commit(1)
    assert (transaction, locked) == ([[b"1", b"1"]], [2])


def test_a_shared_request_that_meets_a_lock_holds_back_no_other_connection() -> None:
    shard, origin = Shard(forwards_ids=True), Origin(0.0)
    shard.lock(1, "x")
    locked, free = shard.send("c", "INCR x", origin), shard.send("c", "INCR y")
    shard.wait(2)
    later = shard.run("c", "GETSET y 7", origin)
    assert (locked, free, later) == ([], [1], [])
    shard.commit(1)
    assert (locked, later) == ([2], [b"1"])


def test_a_held_request_does_not_use_up_its_session(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(requests, "SESSION_RESULTS_MAX", 4)
    shard = Shard()
    shard.lock(1, "x")
    held = shard.run("c", exec_args([], [[b"INCR", b"x"]]))
    assert [shard.run("c", "LPOP none") for _ in range(8)] == [[None]] * 8
    shard.commit(1)
    assert held == [[2]]


def test_a_blocked_pop_does_not_find_a_locked_list_empty() -> None:
    shard = Shard()
    waits = key_waits.KeyWaits(
        shard.group["a"].router, Timers(shard.group["a"].time.now_s, lambda delay_s: None)
    )
    shard.lock(1, "b")
    answers: list[Any] = []
    for keys in ([b"f"], [b"f", b"b"]):  # both have slots of this shard
        waits._on_wait(shard.leader, [b"ticket", b"0", b"0", b"1", b"list", *keys], answers.append)
    assert answers == [key_waits.EMPTY, 1]


@pytest.mark.parametrize("is_proposed", [False, True])
def test_a_prepare_in_flight_counts_as_a_lock(is_proposed: bool) -> None:
    shard = Shard()
    shard.send("a", shard.prepare(1, "x"))
    if is_proposed:
        shard.group["a"].turn()
        shard.group["a"].time.pass_s(0.005)
    count = shard.send("a", "INCR x")
    shard.group["a"].turn()
    assert shard.leader.holds.count == 1
    shard.wait(2)
    shard.commit(1)
    assert count == [2]


def test_a_prepare_that_aborts_releases_its_claim() -> None:
    shard = Shard()
    prepared = shard.send("a", shard.prepare(1, "x", watches=[(b"never watched", 0)]))
    count = shard.send("a", "INCR x")
    shard.group.settle()
    assert (prepared, count) == ([[ABORTED, two_phase.WATCH_FAILED]], [1])


def test_a_read_does_not_overtake_a_write_that_was_just_released() -> None:
    shard, origin = Shard(), Origin(0.0)
    shard.lock(1, "x")
    shard.send("a", "SET x 2", origin)
    shard.run("a", "SET y 2", origin)
    for _ in range(3):
        shard.run("a", "INCR other")  # these take the sequence numbers of the held writes
    shard.send("a", two_phase.commit_args(shard.id(1)))
    shard.group["a"].turn()
    assert shard.leader.holds.count == 0
    assert shard.run("a", "GET y", origin) == [b"2"]


def test_waiters_and_the_next_prepare_share_the_entry_of_a_commit() -> None:
    shard = Shard()
    shard.lock(1, "x")
    value, before = shard.run("a", "GET x"), shard.leader.last_index
    shard.send("a", two_phase.commit_args(shard.id(1)))
    shard.lock(2, "x")
    assert (value, shard.leader.last_index) == ([b"1"], before + 1)


@both
def test_a_new_leader_finds_a_prepare_that_it_had_not_applied(consensus: str) -> None:
    shard, origin = Shard(consensus), Origin(0.0)
    group, new = shard.group, shard.replica("b")
    shard.send("a", shard.prepare(1, "x"))
    group["a"].turn()
    messages, group.messages = group.messages, []
    new.receive([message for _, message in messages if message.to == "b"])
    group["a"].up = False
    group.cut("a")
    group.messages.clear()
    for name in "bc":
        group[name].time.pass_s(0.16)
        group[name].time.catch_up()
    new.core.campaign()
    new.driver.pump()
    while not new.leads:
        number, message = group.messages.pop(0)
        if number == 0 and "a" not in (message.to, message.sender):
            shard.replica(message.to).receive([message])
    assert not new.machine.locked
    read = shard.send("b", "GET x")
    group["b"].turn()
    if consensus == "raft":  # the read meets the lock after its barrier
        shard.wait(2)
    writes = [shard.send("b", it, origin) for it in ("APPEND x a", "SET y 1")]
    shard.wait(5)
    assert [read, *writes] == [[], [], []]
    shard.commit(1, "b")
    assert [read, *writes] == [[b"1"], [2], [OK]]


def test_the_leased_reader_is_withheld_while_anything_is_locked() -> None:
    shard = Shard()
    shard.lock(1, "x")
    assert not shard.leader.reader.check()
    assert shard.send("a", "GET y") == [None]
    shard.commit(1)
    assert shard.leader.reader.check()
    assert shard.run("a", "SET y 1") == [OK]
    assert not shard.leader.holds.is_active, "later batches are no longer examined"


def test_a_readonly_read_on_a_follower_waits_in_order() -> None:
    shard, origin = Shard(), readonly()
    shard.lock(1, "x")
    reads = [shard.run("b", it, origin) for it in ("GET x", "GET y")]
    count = shard.run("b", "DBSIZE", readonly())
    assert shard.run("b", "GET y", readonly()) == [None]
    assert [*reads, count] == [[], [], []]
    assert shard.replica("b").stale.read([b"GET", b"x"], None, 0.5) is PENDING
    shard.send("a", two_phase.commit_args(shard.id(1)))
    shard.lock(2, "x")  # a later transaction does not make them wait again
    shard.wait(6)
    assert [*reads, count] == [[b"1"], [None], [1]]


@pytest.mark.parametrize("node", ["a", "b"])
def test_a_readonly_read_gets_stale_after_its_bound(node: str) -> None:
    shard = Shard()
    shard.lock(1, "x")
    read = shard.run(node, "GET x", readonly(0.3))
    shard.wait(20)
    assert read == []
    shard.wait(15)
    assert read == [STALE_LOCKED]


@pytest.mark.parametrize(
    ("command", "reply"), [("DBSIZE", 1), ("KEYS *", [b"x"]), ("SCAN 0", [b"0", [b"x"]])]
)
def test_a_read_of_all_keys_waits_only_for_what_it_finds(command: str, reply: Any) -> None:
    shard = Shard()
    shard.lock(1, "x")
    got = shard.run("a", command)
    shard.lock(2, "y")
    assert got == []
    shard.commit(1)
    assert got == [reply]


def test_flushdb_waits_for_every_lock_and_is_not_starved() -> None:
    shard = Shard()
    shard.lock(5, "x")
    flushed = shard.run("a", "FLUSHDB")
    assert shard.run("a", shard.prepare(6, "y")) == DIED
    older = shard.run("a", shard.prepare(4, "y"))
    assert shard.run("a", "SET z 1") == [OK]
    assert shard.run("a", shard.prepare(5, "x")) == [[PREPARED, [OK]]], "a repeat passes"
    assert (flushed, older) == ([], [])
    shard.commit(5)
    assert (flushed, older) == ([OK], [[PREPARED, [OK]]])
    shard.commit(4)
    assert shard.run("a", "KEYS *") == [[b"y"]]


def test_wait_die_is_applied_again_in_order_of_arrival() -> None:
    shard = Shard()
    shard.lock(5, "x")
    assert shard.run("a", shard.prepare(6, "x")) == DIED
    first = shard.run("a", shard.prepare(3, "x", "y"))
    read = shard.run("a", "GET x")
    assert shard.run("a", shard.prepare(4, "y")) == DIED, "it would starve the older one"
    oldest = shard.run("a", shard.prepare(1, "x"))
    shard.commit(5)
    assert (first, read, oldest) == ([[PREPARED, [OK, OK]]], [], [])
    shard.commit(3)
    assert (read, oldest) == ([b"3"], [[PREPARED, [OK]]])


def test_an_abort_ends_a_held_prepare() -> None:
    shard = Shard()
    shard.lock(5, "x")
    prepared = shard.run("a", shard.prepare(3, "x"))
    assert shard.run("a", two_phase.abort_args(shard.id(3))) == [ABORTED]
    assert prepared == [[ABORTED, two_phase.ABANDONED]]


@anywhere
def test_a_held_command_times_out_and_is_never_executed(node: str) -> None:
    shard, origin = Shard(), Origin(0.0)
    shard.lock(1, "x")
    got = [shard.send(node, it, origin) for it in ("SET x late", "SET y late")]
    shard.wait(45)
    assert got == [[], []]
    shard.leader.driver.on_wake = lambda: None  # the group has quiesced
    shard.leader.report_reads()
    assert not shard.leader.is_quiesced
    shard.wait(10 if node == "c" else 60)  # before the sender gives a forwarded one up
    assert got == [[LOCKED], [BEHIND_LOCKED]]
    shard.leader.driver.on_wake = lambda: None
    assert shard.leader.is_quiesced
    shard.commit(1)
    assert shard.run("a", "MGET x y") == [[b"1", None]]


def test_held_commands_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(holds, "SHARD_HELD_COMMANDS_MAX", 2)
    shard = Shard()
    shard.lock(1, "x")
    counts = [shard.send("a", "INCR x") for _ in range(3)]
    assert shard.run("a", "INCR y") == [1]
    shard.commit(1)
    assert counts == [[2], [3], [TOO_MANY_HELD]]


def test_many_commands_and_large_ones_are_examined_over_several_turns() -> None:
    shard, origin = Shard(), Origin(0.0)
    shard.leader.holds._has_time = lambda: False
    shard.lock(1, "x")
    large = shard.send("a", "DEL " + " ".join(f"{{y}}{at}" for at in range(9000)) + " x", origin)
    counts = [shard.send("a", "INCR y", origin) for _ in range(600)]
    shard.group["a"].turn()
    assert (shard.leader.holds.is_due, shard.leader.holds.connections) == (True, {})
    read = shard.run("a", "GET y", origin)
    shard.commit(1)
    shard.wait(4)
    assert [large, *counts, read] == [[1], *([at + 1] for at in range(600)), [b"600"]]


@both
@anywhere
def test_held_commands_follow_the_leadership_in_order(consensus: str, node: str) -> None:
    shard, origin = Shard(consensus), Origin(0.0)
    shard.lock(1, "x")
    got = [shard.run(node, it, origin) for it in ("APPEND x a", "APPEND y b")]
    shard.group.lead("b")
    got.append(shard.run(node, "APPEND y c", origin))
    shard.wait(3)
    assert (shard.leader.holds.count, shard.replica("b").holds.count) == (0, 3)
    shard.commit(1, "b")
    assert got == [[2], [1], [2]]


@anywhere
def test_a_split_refuses_held_commands_and_lets_a_commit_pass(node: str) -> None:
    shard, origin = Shard(), Origin(0.0)
    shard.lock(1, "x")
    got = [shard.run(node, it, origin) for it in ("APPEND x a", "APPEND x b")]
    assert shard.leader.drain()
    assert (shard.leader.holds.count, shard.group[node].router.parked) == (0, 2)
    shard.commit(1, node)
    assert got == [[], []]
    shard.leader.generation = 0
    shard.wait(3)
    assert got == [[2], [3]]


@anywhere
@pytest.mark.parametrize("event", ["new leader", "same leader", "split"])
def test_many_held_commands_are_routed_again_in_steps_and_in_order(
    monkeypatch: pytest.MonkeyPatch, node: str, event: str
) -> None:
    monkeypatch.setattr(parking, "PARKED_STEP_COMMANDS", 8)
    monkeypatch.setattr(holds, "SHARD_HOLD_TIMEOUTS_MAX", 8)
    shard, origin, soon = Shard(), Origin(0.0), []
    for each in shard.group.nodes.values():  # each step takes a whole turn
        each.router.timeout_s = 10.0
        each.router.scheduler._call_soon = soon.append
        each.router.scheduler.clock_s = count().__next__
    shard.lock(1, "b")  # the table of slots has it in shard 0
    got = [shard.send(node, "APPEND b a", origin) for _ in range(30)]
    shard.wait(2)
    if event == "new leader":
        shard.group.lead("b")
    elif event == "same leader":
        shard.leader.drain()
        shard.leader.generation = 0
    else:  # the table stays the same, so only the routers are involved
        for each in shard.group.nodes.values():
            each.router.use_map([NAMES] * 3, each.router.shard_of_slot[:], [1, 0, 0])
            each.shards[0].machine.generation = 1
    shard.wait(1)
    assert soon
    committed = shard.send("b", two_phase.commit_args(shard.id(1)))
    for _ in range(100):
        got.append(shard.send(node, "APPEND b a", origin))
        for _ in range(len(soon)):
            soon.pop(0)()
        shard.wait(1)
    shard.wait(20)
    assert committed == [COMMITTED]
    assert got == [[length] for length in range(2, 132)]
    assert origin.parked_count == shard.group[node].router.parked == 0
    assert not shard.leader.holds.garbage


@both
@pytest.mark.parametrize("seed", seeds([1, 2], 50))
def test_random_commands_keep_their_order_and_never_meet_a_lock(consensus: str, seed: int) -> None:
    """Each connection counts in a key of its own, between commands on keys that are often locked.
    A reply from the state machine's own guard would show that the leader has missed a lock."""
    shard, random = Shard(consensus), Random(seed)
    clients = [(random.choice(NAMES), Origin(0.0), f"n{at}", []) for at in range(4)]
    expected: list[tuple[list[Any], Any]] = []
    prepares: dict[int, list[Any]] = {}
    ages = random.sample(range(1, 1000), 300)

    def end_some(share: float) -> None:
        for number, got in list(prepares.items()):
            if got and random.random() < share:
                assert got == DIED or got[0][0] == PREPARED
                end = random.choice((two_phase.commit_args, two_phase.abort_args))
                shard.send(random.choice(NAMES), end(shard.id(number)))
                del prepares[number]

    for number in ages:
        node, origin, own, counts = random.choice(clients)
        action = random.random()
        if action < 0.15:
            args = shard.prepare(number, *random.sample("xyz", 2))
            prepares[number] = shard.send(random.choice(NAMES), args)
        elif action < 0.35:
            expected.append((shard.send(node, f"SET {random.choice('xyz')} 1", origin), OK))
        elif action < 0.5:
            expected.append((shard.send(node, f"HLEN {{{random.choice('xyz')}}}h", origin), 0))
        elif action < 0.7:
            counts.append(1)
            expected.append((shard.send(node, f"APPEND {own} .", origin), len(counts)))
        elif action < 0.85:
            expected.append((shard.send(node, f"STRLEN {own}", origin), len(counts)))
        elif action < 0.92:
            shard.group[random.choice(NAMES)].turn()
        elif action < 0.99:
            shard.wait(random.randrange(2))
        else:
            shard.group.lead(random.choice(NAMES))
        end_some(0.2)
    for _ in range(30):
        end_some(1)
        shard.wait(1)
    assert [got for got, _ in expected] == [[reply] for _, reply in expected]
    assert not prepares
    assert not any(shard.replica(it).holds.count for it in NAMES)
