"""A `DurableLog` keeps each change that has returned, and never a part of one."""

import copy
import errno
import pickle
import subprocess
import sys
from functools import partial
from random import Random
from types import SimpleNamespace

import numpy as np
import pytest
from support.scale import seeds

from ringleader.consensus import Log
from ringleader.errors import (
    LogDamagedError,
    LogError,
    MisuseError,
    SettingTypeError,
    StorageError,
)
from ringleader.limits import BLOCK_ENTRIES_MAX
from ringleader.storage import DurableLog, durable_log, examine, record
from ringleader.storage.directory import Directory, failure
from ringleader.storage.memory import MemoryDisk
from ringleader.storage.wal import GroupStorage, Wal


@pytest.fixture
def small(monkeypatch):
    """Blocks of a few entries, and segments of a few blocks."""
    monkeypatch.setattr(durable_log, "DURABLE_LOG_BLOCK_BYTES", 100)
    monkeypatch.setattr(durable_log, "Wal", partial(Wal, segment_bytes=600))
    monkeypatch.setattr(durable_log, "Directory", partial(Directory, segment_bytes=4096))


def content(log):
    return log.first, log.last, [(at, log.term(at), payload) for at, payload in log]


def test_changes_are_found_again(tmp_path, small):
    numbers = np.arange(10)
    with DurableLog(tmp_path / "new") as log:
        assert (log.first, log.last, len(log)) == (1, 0, 0)
        assert (log.append(1, numbers), log.append(2, []), log.append(2, numbers)) == (1, 11, 11)
        log.truncate(14)
        log.compact(8)
    with DurableLog(tmp_path / "new") as log:
        rows = log.rows(numbers.dtype)
        assert (log.first, log.last, log.term(10), log.term(11)) == (9, 13, 1, 2)
        assert list(log.ragged()) == log.entries(9, 14).commands() == [*map(bytes, rows[:, None])]
        assert list(reversed(log))[::-1] == list(log.block(9, 14)) == list(log)
        assert (log[9], len(log.block(9, 14, 0))) == (rows[0].tobytes(), 1)
    assert rows.tolist() == [8, 9, 0, 1, 2]
    assert examine.verify(tmp_path / "new").groups[0].commit == 13
    for call in partial(log.append, 2, numbers), log.rows, partial(log.truncate, 9):
        with pytest.raises(MisuseError, match="closed"):
            call()


def test_refused_arguments_change_nothing(tmp_path, small):
    with DurableLog(tmp_path) as log:
        log.append(2, [b"a", b"b"])
        log.compact(1)
        for call, error in [
            (partial(log.append, 1, [b"c"]), LogError),
            (partial(log.append, 2, [b"c", "text"]), SettingTypeError),
            (partial(log.truncate, 1), LogError),
            (partial(log.compact, 3), LogError),
        ]:
            with pytest.raises(error):
                call()
        log.append(2, [b"c"])
    with DurableLog(tmp_path) as log:
        assert list(log) == [(2, b"b"), (3, b"c")]


def test_a_folder_in_use_or_of_a_replica_is_refused(tmp_path, small):
    with DurableLog(tmp_path / "own"), pytest.raises(StorageError, match="this process is using"):
        DurableLog(tmp_path / "own")
    with Directory(tmp_path / "other", segment_bytes=0) as disk:
        GroupStorage(disk, record.LogIdentity("bank", 1)).load()
    for _ in range(2):  # the first refusal has freed the folder
        with pytest.raises(StorageError, match="belongs to"):
            DurableLog(tmp_path / "other")


def test_a_log_that_is_dropped_frees_its_folder(tmp_path, small):
    DurableLog(tmp_path).append(1, np.arange(3))
    rows = DurableLog(tmp_path).rows(int)
    with DurableLog(tmp_path) as log:
        assert log.rows(int).tolist() == rows.tolist() == [0, 1, 2]


@pytest.mark.parametrize("duplicate", [copy.copy, copy.deepcopy, pickle.dumps])
def test_a_log_has_no_copy_that_shares_its_folder(tmp_path, small, duplicate):
    with DurableLog(tmp_path) as log, pytest.raises(TypeError, match="owns its folder"):
        duplicate(log)


def test_a_folder_of_other_files_is_left_alone(tmp_path, small):
    files = dict.fromkeys([f"{1:016}.part", "LOCK", "notes.txt", "spare", "watermark"], "precious")
    for name, text in files.items():
        (tmp_path / name).write_text(text, "utf-8")
    with pytest.raises(StorageError, match=r"has 'notes\.txt' and no log"):
        DurableLog(tmp_path)
    assert {file.name: file.read_text("utf-8") for file in tmp_path.iterdir()} == files


def test_files_of_the_system_or_beside_a_log_are_no_obstacle(tmp_path, small):
    (tmp_path / "lost+found").mkdir()
    (tmp_path / ".gitkeep").touch()
    Directory(tmp_path, segment_bytes=4096).close()  # as after a kill during the first opening
    with DurableLog(tmp_path) as log:
        log.append(1, [b"kept"])
    (tmp_path / "notes.txt").touch()
    with DurableLog(tmp_path) as log:
        assert list(log) == [(1, b"kept")]


def test_damage_to_the_last_append_is_reported(tmp_path, small):
    with DurableLog(tmp_path) as log:
        log.append(1, [b"precious"])
    (segment,) = tmp_path.glob("*.log")
    segment.write_bytes(segment.read_bytes().replace(b"precious", b"previous"))
    with pytest.raises(LogDamagedError):
        DurableLog(tmp_path)


def test_compaction_frees_segments(tmp_path, small):
    with DurableLog(tmp_path) as log:
        log.append(1, np.arange(60))
        assert len([*tmp_path.glob("*.log")]) > 3
        log.compact(60)
        assert len([*tmp_path.glob("*.log")]) <= 2


@pytest.mark.parametrize("error", [StorageError("the disk is full"), KeyboardInterrupt()])
def test_a_failed_append_closes_the_log(tmp_path, small, error):
    def fail_once_written():
        disk.wait()
        raise error

    log = DurableLog(tmp_path)
    log.append(1, [b"kept"])
    disk = log._disk
    log._disk = SimpleNamespace(path=disk.path, close=disk.close, wait=fail_once_written)
    with pytest.raises(type(error)):
        log.append(1, np.arange(20))
    with pytest.raises(MisuseError, match="closed"):
        log.rows()
    with DurableLog(tmp_path) as log:
        assert list(log) == [(1, b"kept")]


def test_the_advice_for_a_full_disk_names_no_node(tmp_path, small, monkeypatch):
    def refuse(*arguments):
        raise failure(tmp_path, "it cannot be written", OSError(errno.ENOSPC, "No space"))

    log = DurableLog(tmp_path)
    log._disk = SimpleNamespace(path=tmp_path, close=log._disk.close, wait=refuse)
    monkeypatch.setattr(durable_log, "Directory", refuse)
    for call in partial(log.append, 1, [b"a"]), partial(DurableLog, tmp_path):
        with pytest.raises(StorageError, match=r"then open the folder again$") as raised:
            call()
        assert raised.value.errno == errno.ENOSPC


class Recording(MemoryDisk):
    """Keeps the files as a crash could leave them: after each step, and within each append."""

    def __init__(self, contents):
        super().__init__(contents)
        self.moments = []

    def note(self):
        self.moments.append({name: bytes(data) for name, data in self.contents.items()})

    def append(self, name, data):
        for part in data[:-9], data[-9:]:
            super().append(name, part)
            self.note()

    def delete(self, name):
        super().delete(name)
        self.note()

    def wait(self):
        pass

    def close(self):
        pass


def random_change(model, random):
    kind = random.choice(["append", "append", "truncate", "compact"])
    if kind == "append":
        payloads = [random.randbytes(random.randrange(30)) for _ in range(random.randrange(9))]
        return kind, max(1, model.last_term + random.randrange(2)), payloads
    edges = (model.first, model.last + 1) if kind == "truncate" else (model.base, model.last)
    return kind, random.choice([*edges, random.randint(*edges), random.randint(*edges)])


@pytest.mark.parametrize("seed", seeds(range(6), 200))
def test_a_crash_leaves_all_of_a_change_or_nothing(small, monkeypatch, seed):
    monkeypatch.setattr(durable_log, "Directory", lambda disk: disk)
    monkeypatch.setattr(durable_log, "_check_folder", lambda disk: None)
    random, model, disk = Random(seed), Log(), Recording({})
    log = DurableLog(disk)
    for _ in range(24):
        before, disk.moments = content(model), []
        kind, *arguments = random_change(model, random)
        for each in model, log:
            getattr(each, kind)(*arguments)
        assert content(DurableLog(Recording(disk.contents))) == content(log) == content(model)
        for files in disk.moments:
            assert content(DurableLog(Recording(files))) in (before, content(model))
        if disk.moments and random.random() < 0.4:
            disk = Recording(random.choice(disk.moments))
            log = DurableLog(disk)
            model = Log(log.first - 1, log.term(log.first - 1))
            for at, payload in log:
                model.append(log.term(at), [payload])


WRITER = """
import sys, numpy as np
from ringleader.storage import DurableLog
count = int(sys.argv[2])
with DurableLog(sys.argv[1]) as log:
    while True:
        log.append(1, np.arange(log.last, log.last + count, dtype="<u4"))
        print(log.last, flush=True)
"""


@pytest.mark.ci
def test_appends_of_more_than_a_block_survive_kills(tmp_path):
    count = BLOCK_ENTRIES_MAX + 5
    command = [sys.executable, "-c", WRITER, tmp_path, str(count)]
    for _ in range(2):
        with subprocess.Popen(command, stdout=subprocess.PIPE) as writer:
            try:
                acknowledged = int(writer.stdout.readline())
            finally:
                writer.kill()
        with DurableLog(tmp_path) as log:
            assert log.last >= acknowledged
            assert log.last % count == 0
            assert np.array_equal(log.rows("<u4"), np.arange(log.last))
