"""When a node takes snapshots: for the log's size, the time of a restart, room, and on request."""

import asyncio
import errno
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from ringleader import limits
from ringleader.consensus.driver import Driver
from ringleader.consensus.raft import Raft
from ringleader.errors import StorageError
from ringleader.runtime import snapshot_policy
from ringleader.runtime.groups.replica import Replica
from ringleader.runtime.host import LogSizes
from ringleader.runtime.monitor import space
from ringleader.runtime.snapshot_policy import SnapshotPolicy, bound_log, pinned_bytes_max
from ringleader.storage.memory import MemoryDisk
from ringleader.storage.record import LogIdentity
from ringleader.storage.wal import Wal

GB = 10**9
EMPTY_DISK = (900 * GB, 1000 * GB)


@pytest.mark.parametrize("sizes", [[4 * GB], [GB] * 16, [4 * GB, GB, GB // 2]])
def test_forced_snapshots_write_no_more_than_the_log(sizes):
    groups = dict(enumerate(sizes))
    written = sum(size / pinned_bytes_max(it, groups, EMPTY_DISK) for it, size in groups.items())
    assert written == pytest.approx(1)


def test_a_small_group_does_not_keep_the_log_of_a_large_one():
    sizes = {0: 4 * GB, 1: 1000}
    assert [pinned_bytes_max(it, sizes, EMPTY_DISK) for it in (1, 2)] == [16_000, 0]


def test_a_long_log_leaves_room_for_a_snapshot_without_a_warning():
    total, sizes = 20 * GB, {0: 4 * GB}
    frees = range(0, total, 10**7)
    least = min(it for it in frees if pinned_bytes_max(0, sizes, (it, total)) == sizes[0])
    assert least - sizes[0] > space.low_bytes(total, space.reserve_bytes(total, sizes.values()))
    assert pinned_bytes_max(0, sizes, None) == 0


@pytest.mark.parametrize(("size", "count"), [(2**20, 1), (2**30, 3)])
def test_the_replicas_of_a_large_shard_take_their_snapshots_apart(size: int, count: int) -> None:
    def limit(name: str) -> int:
        replica: Any = SimpleNamespace(
            core=Raft(name, ["a", "b", "c"]),
            limit_log=Mock(),
            machine=SimpleNamespace(size=size),
        )
        replica.place = Replica.place.fget(replica)
        bound_log(replica, LogSizes())
        return int(replica.limit_log.call_args[0][0])

    found = [limit(name) for name in "abc"]
    assert len(set(found)) == count
    usual = max(limits.SHARD_SNAPSHOT_BYTES_MIN, size // limits.SHARD_SNAPSHOT_DIVISOR)
    assert sum(found) / 3 == pytest.approx(usual)


class Disk(MemoryDisk):
    """A disk on which the log has room, but snapshots may have none."""

    is_full = False

    def append(self, name, data):
        if self.is_full and name.endswith(".part"):
            raise StorageError(errno.ENOSPC, "No space left on device")
        super().append(name, data)


class Group:
    """A lone replica, and its machine. A command is the seconds of CPU that it takes."""

    def __init__(self, node, number):
        self.node, self.machine, self.failed = node, self, None
        self.size = self.snapshot_size = 10
        storage = node.wal.group(number)
        storage.may_snapshot = lambda: node.policy.may_begin(number)
        storage.on_discard = lambda error: node.policy.on_discard(number, error)
        found = storage.load()
        self.core = Raft(1, [1], log=found.log, hard_state=found.hard_state)
        self.driver = Driver(self.core, storage, Mock(), self, stopwatch_s=lambda: node.now_s)
        self.take_snapshot = self.driver.take_snapshot
        self.core.campaign()
        self.driver.pump()

    snapshot_index, saved_bytes = Replica.snapshot_index, Replica.saved_bytes
    applied_index = Replica.applied_index
    place, limit_log, log_bytes = Replica.place, Replica.limit_log, Replica.log_bytes
    machine_times_s, abandon_snapshot = Replica.machine_times_s, Replica.abandon_snapshot

    def apply(self, entries):
        self.node.now_s += sum(float(bytes(command)) for _, command in entries)
        return [None for _ in entries]

    def snapshot(self):
        return bytes(min(self.snapshot_size, 10**5))


class Node:
    def __init__(self, *sizes, disk=None):
        self.now_s, self.disk, self.logger = 0.0, disk or Disk(), Mock()
        host = SimpleNamespace(monotonic_s=lambda: self.now_s, sizes=LogSizes(segment_bytes=1000))
        self.wal = Wal(self.disk, LogIdentity("c", "n"), segment_bytes=1000)
        self.wal.load()
        self.space, self.groups, self.sizes = space.DiskMonitor(Mock()), {}, dict(enumerate(sizes))
        self.space.usage = EMPTY_DISK
        self.policy = SnapshotPolicy(
            host, self.logger, self.wal, self.space, self.groups, self.sizes
        )
        self.wal.on_pressure = self.policy.on_pressure
        for number, size in self.sizes.items():
            self.groups[number] = Group(self, number)
            self.resize(number, size)

    def resize(self, number, size):
        self.sizes[number] = self.groups[number].size = self.groups[number].snapshot_size = size

    def execute(self, number, cpu_s, size=1):
        self.groups[number].driver.propose([str(cpu_s).encode().ljust(size)], lambda outcome: None)

    def poll(self):
        """Return the groups that take a snapshot in the next polls."""
        before = {number: it.snapshot_index for number, it in self.groups.items()}
        for _ in range(3):
            self.space.update(self.sizes.values())
            self.policy.poll(self.groups)
        return [n for n, it in self.groups.items() if it.snapshot_index != before[n]]


def test_a_few_costly_bytes_cause_a_snapshot():
    node = Node(10, 10)
    node.execute(1, 0.9)
    assert node.poll() == []
    node.execute(1, 0.2)
    assert node.poll() == [1]
    assert node.groups[1].driver.replay_s == 0


def test_the_replay_of_all_groups_counts_together():
    node = Node(*[10] * 5)
    for number, cpu_s in enumerate([0.2, 0.2, 0.4, 0.2, 0.2]):
        node.execute(number, cpu_s)
    assert node.poll() == [2]


def test_a_large_state_may_have_a_longer_replay_and_a_small_one_goes_first():
    node = Node(4 * GB, 10)
    node.execute(0, 4)
    node.execute(1, 1.5)
    assert node.poll() == []
    node.execute(1, 1)
    assert node.poll() == [1]
    node.execute(0, 2.5)
    assert node.poll() == [0]


def test_the_snapshot_of_a_state_that_has_shrunk_counts_as_replay(monkeypatch):
    monkeypatch.setattr(snapshot_policy, "SNAPSHOT_BYTES_PER_S_MAX", 10**4)
    node = Node(10**5)
    node.policy.request()
    node.execute(0, 0)
    assert node.poll() == []
    node.resize(0, 10)
    node.space.usage = None  # which leaves only this reason
    assert node.poll() == [0]


@pytest.mark.parametrize(("free", "segments"), [(900 * GB, 30), (50 * GB, 8), (10**6, 1)])
def test_the_log_shrinks_with_the_room_and_without_any_write(free, segments):
    node = Node(2 * 10**4, 2 * 10**4)
    while node.wal.segment_count < 30:
        node.execute(1, 0, size=1000)
    node.space.usage = free, 1000 * GB
    node.poll()
    assert node.wal.segment_count <= segments
    assert node.wal.segment_count == 30 or segments < 30


def test_a_node_that_restarts_in_a_loop_does_not_collect_segments():
    node = Node(10)
    for starts in range(2, 2 * limits.WAL_SEGMENTS_MAX + 1):
        node = Node(10, disk=node.disk)
        assert (node.poll(), node.wal.segment_count) == ([], starts)
    node = Node(10, disk=node.disk)
    assert (node.poll(), node.wal.segment_count) == ([0], 1)


def test_a_log_that_cannot_shrink_writes_nothing_until_it_can():
    node = Node(10**5, 10**5)
    while node.wal.segment_count < 4:
        node.execute(1, 0, size=1000)
    node.space.usage = 0, GB
    node.poll()
    batch_count = node.wal.batch_count
    assert (node.poll(), node.wal.batch_count, node.wal.segment_count) == ([], batch_count, 4)
    node.space.usage = 102_000, GB  # with any more log, no snapshot would fit again
    node.poll()
    assert node.wal.segment_count == 1


@pytest.mark.parametrize("sizes", [[40_000], [5000] * 8])
def test_a_nearly_full_disk_does_not_rewrite_its_data_for_each_segment(sizes):
    node = Node(*sizes)
    node.space.usage = 10**6, GB
    written = longest = 0
    for at in range(48):
        node.execute(at % len(sizes), 0, size=1000)
        longest = max(longest, node.wal.segment_count)
        written += sum(sizes[it] for it in node.poll())
    assert node.space.is_tight
    assert written <= 48_000 * limits.SHARD_SNAPSHOT_DIVISOR
    assert longest <= 12


@pytest.mark.parametrize("usage", [EMPTY_DISK, (1000, GB)])
def test_a_node_replaces_the_snapshot_of_a_state_that_has_shrunk(usage):
    node = Node(10**5)
    node.policy.request()
    node.execute(0, 0)
    node.resize(0, 60_000)
    assert node.poll() == []
    node.resize(0, 10)
    node.space.usage = usage
    assert node.poll() == [0]


def test_no_snapshot_begins_that_would_fill_the_disk():
    node = Node(10**5, 10)
    node.space.usage = 10**5, GB
    node.policy.request()
    assert [it.snapshot_index for it in node.groups.values()] == [0, 1]
    node.now_s += limits.SNAPSHOT_REQUEST_S_MAX + 1
    assert node.poll() == []
    assert (node.policy.is_busy, "lacks the room" in node.policy.failure) == (False, True)
    node.space.usage = EMPTY_DISK
    assert (node.poll(), node.policy.failure) == ([0], "")


def test_a_failed_snapshot_is_discarded_reported_and_tried_again():
    node = Node(10)
    node.disk.is_full = True
    node.execute(0, 2)
    for count in 1, 2:
        assert node.poll() == []
        assert node.policy.failed_count == count
        node.now_s += limits.SNAPSHOT_RETRY_S
    assert "No space left" in node.policy.failure
    assert node.logger.error.call_count == 1
    assert (node.wal.failed, node.wal.is_saving) == (None, False)
    assert not [name for name in node.disk.names() if name.endswith(".part")]
    node.disk.is_full = False
    assert (node.poll(), node.policy.failure) == ([0], "")


def test_a_stop_takes_the_snapshots_that_are_cheaper_than_their_replay_and_fit_its_time():
    node = Node(10, 10, GB, GB, 40 * GB)
    for number, cpu_s in enumerate([0.01, 0.5, 0.5, 1.5, 50]):
        node.execute(number, cpu_s)
    asyncio.run(node.policy.before_stop(lambda: None))
    assert [number for number, it in node.groups.items() if it.snapshot_index] == [1, 3]
