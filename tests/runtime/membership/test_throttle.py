"""The throttle of moves, between real cores and on a counted clock."""

from typing import Any

import pytest

from ringleader.consensus.driver import Driver
from ringleader.consensus.membership import ConfChange
from ringleader.consensus.message import SnapshotChunk
from ringleader.consensus.paxos.config import Config as PaxosConfig
from ringleader.consensus.paxos.core import MultiPaxos
from ringleader.consensus.raft.config import Config as RaftConfig
from ringleader.consensus.raft.core import Raft
from ringleader.consensus.raft.messages import InstallSnapshot
from ringleader.runtime.membership.map.cluster_map import (
    ClusterMap,
    GroupDescriptor,
    MapHeader,
    Policy,
    ReplicaDescriptor,
)
from ringleader.runtime.membership.moves.throttle import SnapshotThrottle
from ringleader.runtime.monitor.metrics import Latencies
from ringleader.storage.memory import MemoryStorage

TICK_S = 0.01
PIECE = bytes(2**18)


def moving(*numbers: int, **policy: Any) -> ClusterMap:
    map = ClusterMap(MapHeader("test"), policy=Policy(**policy))
    for number in numbers:
        map = map.with_groups(GroupDescriptor(number, (ReplicaDescriptor("a"),))).with_new_move(
            number, "", "b", 0
        )
    return map


def piece(number: int, to: str = "b#1", index: int = 1) -> InstallSnapshot:
    return InstallSnapshot("a", to, 1, index, 1, b"", 2**40, 0, number * len(PIECE), PIECE, 0)


def never(group: int, member: object) -> bool:
    return False


class Blob:
    def __init__(self, data: bytes) -> None:
        self.data = data

    def apply(self, entries: Any) -> list[None]:
        return [None for _ in entries.commands()]

    def snapshot(self) -> bytes:
        return self.data

    def restore(self, source: Any) -> None:
        self.data = source.read(0, source.total_bytes)


class Copy:
    """A leader and a new learner, 50 ms apart."""

    def __init__(self, consensus: str) -> None:
        self.throttle = SnapshotThrottle(never)
        self.ticks = self.sent_bytes = self.loses = 0
        self.due: dict[int, list[Any]] = {}
        kind, config = (Raft, RaftConfig) if consensus == "raft" else (MultiPaxos, PaxosConfig)
        self.drivers = {}
        for name, members, data in (("a", ["a"], PIECE * 20), ("b#1", [], b"")):
            core = kind(name, members, config=config(election_ticks=40, heartbeat_ticks=5))
            self.drivers[name] = Driver(core, MemoryStorage(), self, Blob(data), keep_entries=0)
        self.leader, self.learner = self.drivers.values()
        self.run(1)
        self.leader.propose([b"x"], lambda *outcome: None)
        self.leader.take_snapshot()
        self.leader.change_config(ConfChange(learners=["b#1"]))

    def send(self, messages: Any) -> None:
        for each in messages:
            if not (isinstance(each, SnapshotChunk) and self.throttle.holds(0, each, self.now_s)):
                self.due.setdefault(self.ticks + 5, []).append(each)

    @property
    def now_s(self) -> float:
        return self.ticks * TICK_S

    def run(self, seconds: float) -> None:
        for _ in range(round(seconds / TICK_S)):
            self.ticks += 1
            for driver in self.drivers.values():
                driver.tick()
            for message in self.due.pop(self.ticks, []):
                self.drivers[message.to].receive(message)
            for _, chunk in self.throttle.release(self.now_s):
                self.sent_bytes += len(chunk.data)
                self.loses -= 1
                if self.loses < 0:
                    self.due.setdefault(self.ticks + 5, []).append(chunk)


@pytest.mark.parametrize("consensus", ["raft", "paxos"])
def test_a_slow_and_paused_copy_sends_each_piece_once(consensus: str) -> None:
    copy = Copy(consensus)
    term = copy.leader.core.term
    copy.throttle.use(moving(0, rate=len(PIECE)))
    copy.run(10)
    before = copy.sent_bytes
    assert 9 <= before / len(PIECE) <= 12
    copy.throttle.use(moving(0, paused=True))
    copy.run(10)
    assert copy.sent_bytes == before
    assert copy.learner.core.leader == "a"
    copy.throttle.use(moving(0, rate=10**6))
    copy.run(4)
    assert copy.sent_bytes == len(copy.learner.machine.data) == 20 * len(PIECE)
    assert copy.leader.core.term == term


@pytest.mark.parametrize("consensus", ["raft", "paxos"])
def test_a_lost_piece_is_sent_again(consensus: str) -> None:
    copy = Copy(consensus)
    copy.throttle.use(moving(0, rate=10**6))
    copy.run(2)
    copy.loses = 1
    copy.run(8)
    assert copy.sent_bytes > len(copy.learner.machine.data) == 20 * len(PIECE)


@pytest.mark.parametrize("consensus", ["raft", "paxos"])
@pytest.mark.parametrize("keeps_pace", [True, False])
def test_a_copy_keeps_pace_with_the_log_that_is_kept_for_it(
    consensus: str, keeps_pace: bool
) -> None:
    copy = Copy(consensus)
    core = copy.leader.core
    core.retention_bytes_max = 50_000
    if keeps_pace:
        copy.throttle = SnapshotThrottle(never, lambda group, index: core.retention_used(index))
    copy.throttle.use(moving(0, rate=len(PIECE)))
    for _ in range(20):
        copy.leader.propose([bytes(4000)], lambda *outcome: None)
        copy.leader.take_snapshot()
        copy.run(0.5)
        assert 4000 * len(core.log) <= core.retention_bytes_max
    has_copy = copy.sent_bytes >= len(copy.learner.machine.data) == 20 * len(PIECE)
    assert has_copy == keeps_pace


def test_streams_take_turns_and_end_with_their_moves() -> None:
    throttle = SnapshotThrottle(never)
    throttle.use(moving(0, 1))
    assert not throttle.holds(0, piece(0, to="c#2"), 0)
    for group in (0, 1):
        assert all(throttle.holds(group, piece(number), 0) for number in range(8))
    assert [group for group, _ in throttle.release(100)] == [0, 1, 0, 1]
    throttle.use(moving(1))
    throttle.holds(1, piece(0, index=2), 100)
    assert throttle.release(101) == [(1, piece(0, index=2))]


def test_a_pause_does_not_hold_the_snapshot_of_a_target_that_votes() -> None:
    voters: set[object] = set()
    throttle = SnapshotThrottle(lambda *member: member in voters)
    throttle.use(moving(0, 1, paused=True))
    assert throttle.holds(0, piece(0), 0)
    voters.add((0, "b#1"))
    assert not throttle.holds(0, piece(0), 1)
    assert throttle.holds(1, piece(0), 1)
    throttle.use(moving(0, 1))
    assert throttle.release(100) == [(1, piece(0))]


def test_the_rate_follows_the_p99() -> None:
    throttle, writes, clock = SnapshotThrottle(never), Latencies(), iter(range(1, 99))

    def second(slowest_s: float) -> float:
        writes.add(0.001, 980)
        writes.add(slowest_s, 20)
        throttle.holds(0, piece(0), now_s := next(clock))
        throttle.release(now_s)
        throttle.observe(writes.counts)
        return throttle.rate / 10**6

    throttle.use(moving())
    second(0.003)
    throttle.use(moving(0))
    assert second(0.004) == 32
    assert [second(0.02) for _ in range(6)] == [16, 8, 4, 2, 1, 1]
    assert [second(0.003) for _ in range(6)] == [2, 4, 8, 16, 32, 32]
