"""A driver with a pacer: backlogs, cuts and restores go in slices, on the real log."""

import sys
import time
from collections import deque
from collections.abc import Callable, Iterator
from functools import partial
from random import Random
from typing import Any
from unittest.mock import patch

import pytest

from ringleader import limits
from ringleader.consensus import paxos, raft
from ringleader.consensus._loop_pacer import LoopPacer
from ringleader.consensus.driver import Driver
from ringleader.consensus.log import ENTRY_BYTES, Log
from ringleader.errors import SnapshotRefused
from ringleader.runtime.host import SYSTEM, resident_bytes
from ringleader.sim.clock import Clock
from ringleader.sim.disk import SimDisk
from ringleader.sim.profiles import SYNC_NVME
from ringleader.storage.record import LogIdentity
from ringleader.storage.wal import GroupStorage

CHUNK_BYTES, CHUNKS = 16, 2


class Cut:
    def __init__(self, commands: list[bytes]) -> None:
        self.pieces: Any = iter([command + b"," for command in commands])
        self.closed = 0

    def read(self) -> bytes:
        assert not self.closed
        return next(self.pieces, b"")

    def close(self) -> None:
        self.closed += 1


class Replica:
    """A driver's machine and pacer.  While `is_busy`, no turn has time."""

    costly = LoopPacer.costly

    def __init__(self, group: Group, number: int, family: str) -> None:
        self.commands: list[bytes] = []
        self.cuts: list[Cut] = []
        self.calls: deque[Callable[[], None]] = deque()
        self.restores = 0
        self.is_busy = False
        self.disk = SimDisk(group.clock, Random(number), sync=SYNC_NVME)
        self.storage = GroupStorage(self.disk, LogIdentity("paced", number))
        make, config = (
            (raft.Raft, raft.Config) if family == "raft" else (paxos.MultiPaxos, paxos.Config)
        )
        settings = config(snapshot_chunk_bytes=CHUNK_BYTES, max_inflight_chunks=CHUNKS)
        self.core = make(
            number, [1, 2, 3], log=self.storage.load().log, config=settings, seed=number
        )
        self.driver = Driver(self.core, self.storage, group, self, keep_entries=0, pacer=self)

    def apply(self, entries: Any) -> list[None]:
        return [self.commands.append(bytes(command)) for _, command in entries]

    def cut(self) -> Cut:
        self.cuts.append(Cut(self.commands))
        return self.cuts[-1]

    def restoring(self, source: Any) -> Iterator[None]:
        self.restores += 1
        self.commands = []
        for command in source.read(0, source.total_bytes).split(b",")[:-1]:
            yield self.commands.append(command)

    def has_time(self) -> bool:
        return not self.is_busy

    def soon(self, call: Callable[[], None]) -> None:
        self.calls.append(call)

    def read(self, cut: Cut, done: Any) -> None:
        self.reading = done
        self.soon(lambda: done([piece] if (piece := cut.read()) else []))


class Group:
    """Replica 1 leads."""

    def __init__(self, family: str) -> None:
        self.clock = Clock()
        self.away = 0
        self.chunk_bytes = 0
        self.replicas = [Replica(self, number, family) for number in (1, 2, 3)]
        self.leader, _, self.third = self.replicas
        self.leader.core.campaign()
        self.tick(2)

    def send(self, messages: Any) -> None:
        for message in messages:
            if self.away not in (message.sender, message.to):
                self.chunk_bytes += len(getattr(message, "data", b""))
                self.clock.after(1, self.replicas[message.to - 1].driver.receive, message)

    def settle(self) -> None:
        while True:
            self.clock.run(self.clock.now_us + 10**7)
            free = [each for each in self.replicas if each.calls and not each.is_busy]
            if not free:
                return
            free[0].calls.popleft()()

    def tick(self, count: int) -> None:
        for _ in range(count):
            for replica in self.replicas:
                replica.driver.tick()
            self.settle()

    def write(self, count: int, size: int = 8) -> None:
        self.leader.driver.propose(
            [(b"%d" % at).ljust(size) for at in range(count)], lambda _: None
        )
        self.tick(2)

    def leave_third_behind(self) -> None:
        self.away = 3
        self.write(50)
        self.leader.driver.take_snapshot()
        self.settle()
        self.away = 0


@pytest.fixture(params=["raft", "paxos"])
def group(request: pytest.FixtureRequest) -> Group:
    return Group(request.param)


def test_a_backlog_is_applied_a_slice_at_a_time(group: Group) -> None:
    third, seen = group.third, []
    third.is_busy = True
    group.write(100)
    third.driver.read(lambda _: seen.append(len(third.commands)))
    group.tick(2)
    third.calls.popleft()()
    assert len(third.commands) == limits.APPLY_SLICE_ENTRIES
    third.is_busy = False
    group.settle()
    assert seen == [100]


def half_applied(group: Group) -> Replica:
    third = group.third

    def applying(index: int, payload: bytes) -> Iterator[None]:
        yield third.commands.append(b"half")
        third.commands[-1] = payload[:1]

    third.applying = applying
    group.write(1)
    third.is_busy = True
    group.write(1, limits.APPLY_SLICE_BYTES + 1)
    while b"half" not in third.commands:
        third.calls.popleft()()
    return third


def test_a_snapshot_waits_for_the_end_of_a_large_entry(group: Group) -> None:
    third = half_applied(group)
    third.driver.take_snapshot()
    third.is_busy = False
    group.settle()
    assert third.core.snapshot.source.read(0, 99) == b"0       ,0,"


def test_a_received_snapshot_replaces_a_half_applied_entry(group: Group) -> None:
    third = half_applied(group)
    group.leader.commands[-1] = b"short"
    group.leave_third_behind()
    group.tick(30)
    third.is_busy = False
    group.tick(30)
    group.write(1)
    assert (third.restores, third.commands) == (1, group.leader.commands)


@pytest.mark.ci
def test_a_backlog_is_bounded() -> None:
    group, size = Group("raft"), 2**22
    group.third.is_busy = True
    for _ in range(limits.APPLY_BACKLOG_BYTES_MAX // size + 3):
        group.write(1, size)
    assert len(group.third.commands) == 2


@pytest.mark.ci
def test_writes_go_on_while_a_cut_is_saved(group: Group) -> None:
    third = group.third
    group.write(2, limits.SNAPSHOT_PIECE_BYTES + 5)
    third.driver.take_snapshot()
    read = third.calls.popleft()
    group.write(3)
    assert (len(third.commands), third.core.snapshot) == (5, None)
    before, synced, sync = third.disk.appended_bytes, [], third.disk.sync
    with patch.object(third.disk, "sync") as noting:
        noting.side_effect = lambda *it: (synced.append(third.disk.appended_bytes), sync(*it))
        read()
    step = limits.SNAPSHOT_SYNC_BYTES
    assert synced == [*range(before + step, before + limits.SNAPSHOT_PIECE_BYTES + 1, step)]
    group.settle()
    found = GroupStorage(third.disk, third.storage.identity).load().snapshot
    assert found.source.read(0, 2**30) == b",".join([*third.commands[:2], b""])
    assert (found.checksum, third.cuts[0].closed) == (third.core.snapshot.checksum, 1)


def test_a_cut_that_fails_leaves_nothing_behind(group: Group) -> None:
    third = group.third
    group.write(2)
    names = third.disk.names()
    third.driver.take_snapshot()
    with pytest.raises(MemoryError):
        third.reading(MemoryError())
    assert isinstance(third.driver.failed, MemoryError)
    assert (third.disk.names(), third.cuts[0].closed) == (names, 1)
    assert (third.storage.failed, third.storage.wal._saving) == (None, 0)


def test_a_machine_that_declines_snapshots_keeps_its_log_and_goes_on(group: Group) -> None:
    leader = group.leader
    group.write(5)
    leader.takes_snapshots = False
    leader.driver.take_snapshot()
    assert not leader.cuts
    leader.takes_snapshots = True
    leader.driver.take_snapshot()
    group.clock.run(group.clock.now_us + 10**7)
    leader.calls.clear()
    leader.reading(SnapshotRefused("a field cannot be saved"))
    group.write(1)
    assert (leader.driver.failed, leader.core.snapshot, leader.cuts[0].closed) == (None, None, 1)
    leader.driver.take_snapshot()
    group.settle()
    assert leader.core.snapshot.source.read(0, 99).count(b",") == 6


def test_a_full_disk_closes_the_cut_after_its_read(group: Group) -> None:
    third = group.third
    group.write(2)
    third.driver.take_snapshot()
    third.is_busy = third.disk.full = True
    group.write(1)
    assert third.driver.failed
    assert not third.cuts[0].closed
    third.calls.popleft()()
    assert third.cuts[0].closed == 1


def test_the_log_is_kept_during_a_long_restore(group: Group) -> None:
    group.leave_third_behind()
    group.third.is_busy = True
    group.tick(20)
    for _ in range(40):
        assert group.third.driver.restoring
        group.write(1)
        group.leader.driver.take_snapshot()
    group.third.is_busy = False
    group.tick(20)
    assert group.third.commands == group.leader.commands
    assert group.third.restores == 1


@pytest.mark.parametrize("retained_bytes", [0, 3000])
def test_the_log_behind_a_slow_transfer_is_bounded(
    group: Group, retained_bytes: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "CATCH_UP_BYTES", retained_bytes)
    leader, third = group.leader, group.third
    for replica in group.replicas:  # overwrites: the state stays as large as it is
        replica.commands = deque(maxlen=50)
    group.leave_third_behind()
    bound = max(retained_bytes, 2 * leader.core.snapshot.source.total_bytes)
    kept = []
    for _ in range(10):
        third.disk.hang()
        group.write(20)
        leader.driver.take_snapshot()
        group.settle()
        kept.append(len(leader.core.log) * (8 + ENTRY_BYTES))
        third.disk.resume()
        sent = group.chunk_bytes
        for _ in range(10_000):  # until the next chunks are on their way
            if group.chunk_bytes == sent:
                group.clock.run(group.clock.now_us + 1)
    assert bound / 2 < max(kept) <= bound
    group.write(3, 5)
    group.tick(30)
    assert third.commands[-50:] == list(leader.commands)


@pytest.mark.parametrize("power", [False, True])
def test_a_crash_at_each_step_of_a_cut_loses_nothing(power: bool) -> None:
    found_snapshot = set()
    for steps in range(99):
        group = Group("raft")
        third = group.third
        group.write(3)
        third.driver.take_snapshot()
        syncs: deque[Callable[[], None]] = deque()
        third.disk._submit = lambda request, disk=third.disk, syncs=syncs: syncs.append(
            partial(disk._synced, request)
        )
        for _ in range(steps):
            (third.calls or syncs).popleft()()
        is_last = not third.calls and not syncs
        del third.disk._submit
        third.disk.crash(power)
        found = GroupStorage(third.disk, third.storage.identity).load()
        saved = found.snapshot.source.read(0, 999).split(b",")[:-1] if found.snapshot else []
        logged = found.log.entries(found.log.base + 1, found.log.last + 1, 999)
        assert saved + [bytes(command) for _, command in logged] == third.commands
        found_snapshot.add(bool(saved))
        if is_last:
            break
    assert found_snapshot == {False, True}


def test_chunks_do_not_outrun_the_disk(group: Group) -> None:
    group.leave_third_behind()
    while not group.chunk_bytes:
        group.third.disk.hang()
        group.tick(1)
    assert group.chunk_bytes == CHUNK_BYTES * CHUNKS


def test_a_turn_without_time_sends_no_further_chunks(group: Group) -> None:
    group.leave_third_behind()
    group.leader.is_busy = True
    group.tick(8)
    assert group.chunk_bytes <= CHUNK_BYTES * CHUNKS
    group.leader.is_busy = False
    group.settle()
    assert group.third.commands == group.leader.commands


def test_replicas_share_one_budget_for_each_turn() -> None:
    class Loop(list[Callable[[], None]]):
        call_soon = list.append

    def now_s() -> float:
        return (others + 0.4 * len(done)) * limits.REPLICAS_TURN_S

    loop, done, others = Loop(), [], 0.0
    pacer = LoopPacer(loop, lambda call: call(), lambda: None, now_s, SYSTEM.executor("snapshots"))
    for number in range(10):
        pacer.soon(lambda number=number: done.append(number))
    # They get as much as the rest of the turn took, but one slice at least.
    for rest, count in ((9, 3), (9, 6), (0, 7), (0.5, 9), (9, 10), (9, 10)):
        others += rest
        loop.pop()()
        assert done == list(range(count))
    assert not loop
    # That also holds for the first work after turns in which none was queued.
    others += 9
    pacer.has_time()
    loop.pop()()
    for number in range(3):
        pacer.soon(lambda number=number: done.append(number))
    loop.pop()()
    assert done[10:] == [0]


def test_a_backlog_gets_as_much_time_as_the_other_work_but_not_as_an_idle_loop() -> None:
    class Loop(list[Callable[[], None]]):
        call_soon = list.append

    def now_s() -> float:
        return (others_ms + len(done)) / 1000

    loop, done, others_ms = Loop(), [], 0.0
    thread = SYSTEM.executor("snapshots")
    pacer = LoopPacer(loop, lambda call: call(), lambda: None, now_s, thread, 0.1005)
    others_ms += 60_000
    for _ in range(1000):
        pacer.soon(lambda: done.append(None))
    for rest_ms, count in ((0.5, 6), (39.5, 40), (1.5, 2), (60_000, 101)):
        others_ms, before = others_ms + rest_ms, len(done)
        loop.pop()()
        assert len(done) - before == count


@pytest.mark.ci
@pytest.mark.skipif(
    sys.platform != "linux" or "_reference" in Log.__module__, reason="needs remapped pages"
)
def test_compaction_does_not_move_a_large_log() -> None:
    def payload(index: int) -> bytes:
        return bytes([index % 256]) * 1_000_003

    log = Log()
    for kept in (10, 12, 9, 1, 10):
        for _ in range(40):
            log.append(1, [payload(log.last + 1)])
        end = log.payload[-1:].ctypes.data
        log.compact(log.last - kept)
        assert (log.payload[-1:].ctypes.data == end) == (kept > 1)
        log.append(1, [payload(log.last + 1)])
        assert all(
            bytes(data) == payload(at)
            for at, data in log.entries(log.base + 1, log.last + 1, 2**30)
        )


@pytest.mark.skipif(
    sys.platform != "linux" or "_reference" in Log.__module__, reason="needs remapped pages"
)
def test_a_large_log_that_is_dropped_gives_its_memory_back() -> None:
    log = Log()
    for _ in range(64):
        log.append(1, [bytes(1_000_003)])
    full_bytes, until_s = resident_bytes(), time.monotonic() + 30
    del log
    while resident_bytes() > full_bytes - 60_000_000:  # another thread frees it
        assert time.monotonic() < until_s
        time.sleep(0.01)
