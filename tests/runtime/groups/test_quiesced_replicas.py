"""Clients cannot tell that a shard is quiesced."""

import contextlib
from random import Random
from typing import Any

import pytest
from support.node_group import Answer, NodeGroup

from ringleader.consensus.quiescence import CoalescedHeartbeat, CoalescedResponse, QuiesceRequest
from ringleader.errors import FormatError
from ringleader.limits import READONLY_READERS_S
from ringleader.runtime.base.scheduler import Scheduler
from ringleader.runtime.groups.expiry import KeyExpiry
from ringleader.runtime.groups.quiescence import NodeQuiescence, pack, unpack
from ringleader.runtime.groups.replica import Replica
from ringleader.runtime.groups.routing import PENDING


class Group(NodeGroup):
    def __init__(self, consensus: str) -> None:
        super().__init__(consensus=consensus)
        self.is_allowed = True
        self.data: list[tuple[str, str, bytes]] = []
        self.quiescence = {name: self._quiescence(name) for name in self.nodes}

    def _quiescence(self, name: str) -> NodeQuiescence:
        def send(to: str, data: bytes) -> None:
            self.data.append((name, to, data))

        time: Any = self[name].time
        quiescence = NodeQuiescence(time, 15, 5, 1, send, lambda: self.is_allowed)
        quiescence.add(self[name].shards[0])
        time.drivers = [quiescence]
        return quiescence

    def settle(self) -> None:
        super().settle()
        while self.data:
            sender, to, data = self.data.pop(0)
            if not self.is_cut(sender, to):
                self.quiescence[to].receive(sender, data)

    @property
    def count(self) -> int:
        return sum(each.quiescer.count for each in self.quiescence.values())


@pytest.fixture(params=["raft", "paxos"])
def group(request: pytest.FixtureRequest) -> Group:
    group = Group(request.param)
    group.lead("a")
    group["a"].ask("SET", "k", "v", "PX", "5000")
    group.tick(300)
    assert group.count == 3
    return group


def test_a_leader_reads_at_once_unless_it_was_stopped(group: Group) -> None:
    assert group["a"].ask("GET", "k") == [b"v"]
    group.tick(20)
    assert group.count == 3
    group["a"].time.pass_s(0.2)
    assert group["a"].ask("GET", "k") == []


def test_a_follower_serves_readonly(group: Group) -> None:
    replica, answer = group["b"].shards[0], Answer()
    assert replica.is_quiesced
    replica.stale.read([b"GET", b"k"], answer, 0.5)
    assert not replica.is_quiesced
    group.settle()
    assert answer.got == [b"v"]


def with_reader(group: Group) -> Replica:
    """Return the follower "b" after one READONLY read."""
    group["a"].ask("SET", "k", "v")
    replica = group["b"].shards[0]
    replica.stale.read([b"GET", b"k"], Answer(), 5.0)
    group.tick(200)
    return replica


@pytest.mark.ci
def test_rare_readers_neither_wait_nor_wake_the_shard(group: Group) -> None:
    replica = with_reader(group)
    for tick in range(1300):
        if tick % 600 == 0:
            assert replica.stale.read([b"GET", b"k"], Answer(), 5.0) == b"v"
        group.tick()
        assert group.count == 3
    replica.stale.read_s -= READONLY_READERS_S
    count = group.request_count
    group.tick(200)
    assert group.request_count == count


def test_a_leader_without_a_lease_refreshes_nobody(group: Group) -> None:
    replica = with_reader(group)
    assert group["a"].shards[0].leased_index() == replica.applied_index
    group["a"].time.pass_s(0.2)
    assert group["a"].shards[0].leased_index() == 0


def test_a_follower_that_lags_is_not_refreshed(group: Group) -> None:
    replica = with_reader(group)
    replica.receive = lambda messages: None  # type: ignore[method-assign, assignment]
    replica.driver.wake()
    group["b"].time.drivers = []  # it goes on believing in its leader
    group["a"].ask("SET", "k", "new")
    group.tick(510)
    assert replica.leader == "a"
    assert replica.stale.read([b"GET", b"k"], Answer(), 5.0) is PENDING


def test_a_lease_follows_the_shortest_timeout(group: Group) -> None:
    leader = group["a"].shards[0]
    group["a"].time.pass_s(0.05)
    assert leader.leased_index()
    leader.limit_lease(4)
    assert not leader.leased_index()
    leader.limit_lease(10**6)
    assert leader.leased_index()
    group["a"].time.pass_s(0.15)
    assert not leader.leased_index()


@pytest.mark.parametrize(("ticks", "reply"), [(0, b"v"), (40, b"v"), (51, PENDING)])
def test_a_leader_that_is_cut_off_serves_readonly(group: Group, ticks: int, reply: object) -> None:
    group.cut("a")
    group.tick(ticks)
    assert group["a"].shards[0].stale.read([b"GET", b"k"], Answer(), 0.5) == reply


def test_keys_expire(group: Group) -> None:
    group.tick(210)
    KeyExpiry(Scheduler()).poll(group["a"].shards)
    group.tick(10)
    assert not any(node.shards[0].machine.expires for node in group.nodes.values())


def test_nothing_quiesces_unless_allowed(group: Group) -> None:
    group.is_allowed = False
    group.tick(200)
    assert (group.count, group.leader()) == (0, "a")


def test_bytes(group: Group) -> None:
    beat = CoalescedHeartbeat(1, 2, 1 | 1 << 9, [QuiesceRequest(0, "a", "b", 3, 4)])
    stored = {
        "72940102c4020102919500a161a1620304": beat,
        "72940102c400c0": CoalescedResponse(1, 2, 0),
    }
    for text, message in stored.items():
        assert (pack(message).hex(), unpack(bytes.fromhex(text))) == (text, message)
    for long in (pack(CoalescedResponse(1, 2, 1 << 4096)), pack(beat) + bytes(2**22)):
        with pytest.raises(FormatError):
            unpack(long)
    random = Random(0)
    for _ in range(2000):
        data = bytearray.fromhex(random.choice([*stored]))
        data[random.randrange(len(data))] = random.randrange(256)
        with contextlib.suppress(FormatError):
            group.quiescence[random.choice("ab")].receive("c", bytes(data))
    group.tick(200)
    assert group.count == 3
