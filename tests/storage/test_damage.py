"""A real directory whose newest records are damaged, lost or torn.

Damage is refused and changes no file. A torn write is cut off and logged. `examine.verify` agrees.
"""

import logging
import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from random import Random

import pytest

from ringleader.consensus.log import Block
from ringleader.consensus.membership import Membership
from ringleader.consensus.ready import BytesSource, HardState, Ready, Snapshot
from ringleader.errors import LogDamagedError
from ringleader.hashing import crc32c
from ringleader.storage import examine, layout
from ringleader.storage.directory import Directory
from ringleader.storage.record import LogIdentity
from ringleader.storage.wal import Wal

IDENTITY = LogIdentity("orchard", "eu-1", layout="raft, 4 groups")
SEGMENT_BYTES = 2**13
SECTOR_BYTES = 512


class Log:
    """An open log of one group, whose writes are durable on return."""

    def __init__(self, disk: Directory) -> None:
        self.disk = disk
        self.wal = Wal(disk, IDENTITY, segment_bytes=SEGMENT_BYTES)
        self.wal.load()
        self.last = self.wal.group(0).load().log.last

    def append(self, payload: bytes) -> None:
        self.last += 1
        self.write(block=Block.pack(self.last, 1, [payload]))

    def write(self, **fields: object) -> None:
        ready, done = Ready(1), []
        for name, value in fields.items():
            setattr(ready, name, value)
        self.wal.group(0).write(ready, done.append)
        while not done:
            self.disk.wait(30)

    def compact(self) -> None:
        snapshot = Snapshot(self.last, 1, Membership([1]), BytesSource(b"state"), crc32c(b"state"))
        self.wal.group(0).save_snapshot(snapshot, self.last + 1, lambda: None)
        while self.disk.wait(30):
            pass


@contextmanager
def opened(path: Path, direct: bool = True) -> Iterator[Log]:
    with Directory(path, segment_bytes=2 * SEGMENT_BYTES, direct=direct) as disk:
        yield Log(disk)


def files_of(path: Path) -> dict[str, bytes]:
    """The files that hold data. A copy of them is what `kill -9` would leave."""
    names = [*filter(layout.parse_name, os.listdir(path)), layout.WATERMARK_NAME]
    return {name: (path / name).read_bytes() for name in names if (path / name).exists()}


def put(path: Path, files: dict[str, bytes]) -> Path:
    shutil.rmtree(path, ignore_errors=True)
    path.mkdir()
    for name, data in files.items():
        (path / name).write_bytes(data)
    return path


def newest(path: Path) -> tuple[str, int, int]:
    """The file, start and end of the last record."""
    *_, last, end = examine.dump(path)
    return last.file, last.at, end.at


def flipped(data: bytes, at: int, bit: int = 0) -> bytes:
    return data[:at] + bytes([data[at] ^ 1 << bit]) + data[at + 1 :]


def assert_refused(path: Path, files: dict[str, bytes]) -> None:
    put(path, files)
    with pytest.raises(LogDamagedError) as by_open, opened(path):
        pass
    with pytest.raises(LogDamagedError) as by_verify:
        examine.verify(path)
    assert str(by_open.value) == str(by_verify.value)
    assert files_of(path) == files


@pytest.mark.ci
@pytest.mark.parametrize("direct", [True, False], ids=["direct", "cached"])
@pytest.mark.parametrize("is_killed", [True, False], ids=["killed", "stopped"])
@pytest.mark.parametrize("last", ["entry", "vote", "first of its segment"])
def test_the_last_acknowledged_write_is_never_cut_off(
    tmp_path: Path, direct: bool, is_killed: bool, last: str
) -> None:
    source, copy = tmp_path / "log", tmp_path / "copy"
    with opened(source, direct) as log:
        log.append(bytes(SEGMENT_BYTES))
        if last != "first of its segment":
            log.append(b"earlier")
        if last == "vote":
            log.write(hard_state=HardState(2, "us-1", 0))
        else:
            log.append(b"acknowledged")
        files = files_of(source)
    files = files if is_killed else files_of(source)
    name, start, end = newest(source)
    data = files.pop(name)
    assert_refused(copy, files)
    for damaged in (
        *(flipped(data, at, at % 8) for at in (start, start + 5, start + 17, end - 9, end - 1)),
        *(data[:at] for at in (0, start, end - 1)),
        *(data[:at].ljust(len(data), b"\0") for at in (0, start, start + 40)),
    ):
        assert_refused(copy, {**files, name: damaged})


def test_a_log_without_any_segment_is_refused(tmp_path: Path) -> None:
    with opened(tmp_path) as log:
        log.append(b"acknowledged")
    (tmp_path / layout.log_name(1)).unlink()
    with pytest.raises(LogDamagedError, match="files are gone"), opened(tmp_path):
        pass


def test_a_damaged_snapshot_leaves_the_segments_as_they_are(tmp_path: Path) -> None:
    with opened(tmp_path / "log") as log:
        log.append(b"acknowledged")
        log.compact()
    files = files_of(tmp_path / "log")
    (name,) = (name for name in files if name.endswith(".snapshot"))
    assert_refused(tmp_path / "copy", {**files, name: flipped(files[name], 0)})


@pytest.mark.ci
@pytest.mark.parametrize("seed", range(60))
def test_torn_writes_and_damage_in_recycled_segments(
    tmp_path: Path, seed: int, caplog: pytest.LogCaptureFixture
) -> None:
    random = Random(seed)
    source = tmp_path / "log"
    with opened(source, direct=bool(seed % 2)) as log:
        for count in range(random.randint(40, 60)):
            log.append(random.randbytes(random.randint(500, 1500)))
            if count % 8 == 0:
                log.compact()
        while log.disk.wait(30):
            pass
        before = files_of(source)
        spare = (source / "spare").read_bytes() if (source / "spare").exists() else b""
        log.append(random.choice((random.randbytes, bytes))(random.randint(1, 4000)))
        after = files_of(source)
    name, start, end = newest(source)
    old, new = before.get(name, spare).ljust(len(after[name]), b"\0"), after[name]

    # The power fails during the last write: any of its sectors may have reached the disk.
    caplog.set_level(logging.INFO, "ringleader.storage")
    for attempt in range(8):
        sectors = range(0, len(new), SECTOR_BYTES)
        torn = b"".join(random.choice((old, new))[at : at + SECTOR_BYTES] for at in sectors)
        # The last log still has readers, and Wine keeps their folder.
        copy = put(tmp_path / f"torn-{attempt}", {**before, name: torn})
        (summary,) = examine.verify(copy).groups
        caplog.clear()
        with opened(copy) as again:
            assert again.last == summary.last >= log.last - 1
        if again.last < log.last and any(torn[start:end]):
            assert f"{name}: cut off" in caplog.text

    # It was acknowledged, and then the disk flips a bit or forgets the write.
    damaged = flipped(new, random.randrange(start, end), random.randrange(8))
    assert_refused(tmp_path / "flipped", {**after, name: damaged})
    assert_refused(tmp_path / "forgotten", {**after, name: old})


@pytest.mark.parametrize("watermark", ["missing", "empty", "older", "damaged", "of another log"])
def test_a_log_opens_with_any_watermark_and_gets_a_new_one(tmp_path: Path, watermark: str) -> None:
    """Earlier releases write none, and leave an existing one as it is."""
    source, other = tmp_path / "log", tmp_path / "other"
    with Directory(other, segment_bytes=0) as disk:
        for _ in range(9):
            Wal(disk, LogIdentity("meadow", 1)).load()
    with opened(source) as log:
        older = log.disk.read_watermark()
        log.append(b"acknowledged")
    name, start, _ = newest(source)
    files = files_of(source)
    current = files.pop(layout.WATERMARK_NAME)
    if watermark != "missing":
        files[layout.WATERMARK_NAME] = {
            "empty": b"",
            "older": older,
            "damaged": flipped(current, 25),
            "of another log": (other / layout.WATERMARK_NAME).read_bytes(),
        }[watermark]
    with opened(put(source, files)) as log:
        assert log.last == 1
    files = files_of(source)
    del files[layout.log_name(2)]
    assert_refused(source, {**files, name: files[name][:start]})
