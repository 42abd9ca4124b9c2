"""Dropping a group from a shared log, and a new group under its number."""

from collections import Counter
from pathlib import Path
from random import Random

import pytest

from ringleader.consensus.log import Block
from ringleader.consensus.membership import Membership
from ringleader.consensus.ready import BytesSource, HardState, Ready, Snapshot, SnapshotChunk
from ringleader.errors import LogDamagedError, MisuseError, StorageError
from ringleader.hashing import crc32c
from ringleader.sim.clock import Clock
from ringleader.sim.disk import SimDisk
from ringleader.sim.profiles import DiskFaults, Latency
from ringleader.storage import examine, layout, record
from ringleader.storage.files import Bytes, Disk
from ringleader.storage.memory import MemoryDisk
from ringleader.storage.record import LogIdentity
from ringleader.storage.wal import GroupStorage, Wal

IDENTITY = LogIdentity("orchard", "eu-1")
FIXTURE = Path(__file__).parents[1] / "vectors" / "segment-4.bin"


def opened(disk: Disk) -> Wal:
    wal = Wal(disk, IDENTITY, segment_bytes=600)
    wal.load()
    return wal


def entry(index: int, term: int = 1) -> Ready:
    ready = Ready(1)
    ready.hard_state = HardState(term, 1, 0)
    ready.block = Block.pack(index, term, [b"x"])
    return ready


def snapshot_of(index: int, term: int) -> Snapshot:
    return Snapshot(index, term, Membership([1]), BytesSource(b"data"), crc32c(b"data"))


def ignore(*_: object) -> None:
    pass


class Lives:
    """One group number.  Each life has a lower term than the last, so that no two can mix."""

    def __init__(self, number: int) -> None:
        self.number = number
        self.term = 1000
        self.last = self.acknowledged = 0
        self.is_dropping = False

    def act(self, wal: Wal, what: str) -> None:
        if self.is_dropping:
            return
        if what == "drop":
            self.is_dropping = True
            wal.drop(self.number, self.dropped)
            return
        group, term, index = wal.group(self.number), self.term, self.last + 1
        if what == "save":
            if self.last:
                group.save_snapshot(snapshot_of(self.last, term), index, ignore)
            return
        ready = entry(index, term)
        if what != "append":
            data = b"data" if what == "install" else b"da"
            ready.chunks = [SnapshotChunk(index, term, 4, crc32c(b"data"), 0, data)]
        if what == "install":
            ready.block, ready.snapshot = None, snapshot_of(index, term)
        self.last = index
        group.write(ready, lambda _: setattr(self, "acknowledged", index))

    def dropped(self) -> None:
        self.term -= 1
        self.last = self.acknowledged = 0
        self.is_dropping = False

    def recover(self, wal: Wal) -> str:
        if self.is_dropping and self.number not in wal.groups:
            self.dropped()
            return "gone"
        found = wal.group(self.number).load()
        assert self.acknowledged <= found.log.last <= self.last
        assert {found.hard_state.term, found.log.last_term} <= {0, self.term}
        assert found.snapshot is None or found.snapshot.term == self.term
        assert found.partial is None or found.partial[1] == self.term
        self.last = self.acknowledged = found.log.last
        was_dropping, self.is_dropping = self.is_dropping, False
        return "whole" if was_dropping else "kept"


@pytest.mark.ci
def test_a_crash_leaves_all_of_a_group_or_nothing() -> None:
    outcomes: Counter[str] = Counter()
    for seed in range(100):
        random, clock = Random(seed), Clock()
        faults = DiskFaults(torn_rate=0.6, fill_rate=0.3, flip_unsynced_rate=0.2)
        disk = SimDisk(clock, random, sync=Latency(1, 5, 9, 9, 9, 9), faults=faults)
        wal, groups = opened(disk), [Lives(number) for number in (0, 5, 65_536)]
        for _ in range(300):
            what = random.choice(["append"] * 4 + ["save", "install", "receive", "drop"])
            random.choice(groups).act(wal, what)
            for _ in range(random.randrange(5)):
                clock.step()
            assert wal.failed is None, seed
            if random.random() < 0.05:
                disk.crash(power=random.random() < 0.8)
                wal = opened(disk)
                outcomes.update(group.recover(wal) for group in groups)
        for group in groups:
            group.act(wal, "drop")
        while clock.step():
            wal.mark()
        assert (wal.groups, wal.idle, wal.is_saving) == ([], True, False), seed
        assert [name for name in disk.names() if not name.endswith(".log")] == [], seed
        assert wal.segment_count <= 2, seed
    assert min(outcomes["gone"], outcomes["whole"]) > 20


def test_while_a_group_is_dropped() -> None:
    disk = MemoryDisk()
    wal = Wal(disk, IDENTITY, manual=True)
    wal.load()
    old, done = wal.group(1), []
    wal.drop(1, lambda: done.append("first"))
    wal.drop(1, lambda: done.append("again"))
    wal.drop(2, lambda: done.append("unknown"))
    with pytest.raises(MisuseError, match="being dropped"):
        wal.group(1)
    wal.flush()
    old.write(entry(1), lambda _: done.append("late"))
    wal.flush()
    assert done == ["unknown", "first", "again"]
    assert opened(disk).groups == []


def test_only_a_drop_locks_out_older_releases(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(layout, "FORMAT_VERSION", layout.VERSION_SHARED)
    disk = MemoryDisk()
    opened(disk).group(1).write(entry(1), ignore)
    opened(disk).drop(1, ignore)
    with pytest.raises(StorageError, match="version 4 is newer"):
        opened(disk)


def test_a_drop_where_none_can_be() -> None:
    single = GroupStorage(MemoryDisk(), IDENTITY)
    single.load()
    with pytest.raises(MisuseError, match="single group"):
        single.wal.drop(0, ignore)
    disk = MemoryDisk()
    opened(disk)
    parts: list[Bytes] = []
    record.encode(parts, record.DROP, b"", IDENTITY.tag, 2, 1)
    disk.append(layout.log_name(1), parts[0])
    with pytest.raises(LogDamagedError, match="does not allow"):
        opened(disk)


def test_a_stored_segment_opens(tmp_path: Path) -> None:
    """Group 7 had an entry of term 9, was dropped, and began again in term 2."""
    (tmp_path / layout.log_name(2)).write_bytes(FIXTURE.read_bytes())
    assert [(it.group, it.term, it.last) for it in examine.verify(tmp_path).groups] == [(7, 2, 1)]
    assert "drop" in [told.kind for told in examine.dump(tmp_path, 7)]
