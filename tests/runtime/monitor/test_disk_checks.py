"""Damaged snapshots and a disk that hangs are found while nothing is written."""

import errno
import os
import threading
from pathlib import Path

import pytest
from structlog.testing import CapturingLogger

from ringleader.runtime.monitor import space
from ringleader.runtime.monitor.scrub import Scrubber
from ringleader.storage.directory import Directory
from ringleader.storage.snapshot import Received, SnapshotFile

NAME = "0000000000000001.snapshot"


@pytest.mark.parametrize("harm", ["page", "trailer", "cut", "deleted"])
def test_a_damaged_snapshot_is_found(tmp_path: Path, harm: str) -> None:
    disk, sums, data = Directory(tmp_path), Received(), b"data" * 1000
    sums.add(data)
    whole, path = data + sums.footer(7, 1, 1), tmp_path / NAME
    path.write_bytes(whole)
    scrubber = Scrubber(disk, 7)
    scrubber.files = {0: (file := SnapshotFile(disk, NAME, 7))}
    scrubber.check_all()
    assert file.damage == ""
    if harm == "deleted":
        path.unlink()
    else:
        harmed = {"page": b"?" + whole[1:], "trailer": whole[:-1] + b"?", "cut": whole[:100]}
        path.write_bytes(harmed[harm])
    scrubber.check_all()
    assert NAME in file.damage
    path.write_bytes(whole)
    scrubber.check_all()
    assert file.damage == ""
    disk.close()


def test_an_idle_disk_is_probed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    syncs, answers = threading.Event(), threading.Event()
    monkeypatch.setattr(os, "fsync", lambda fd: syncs.set() or answers.wait())
    monkeypatch.setattr(space, "PROBE_PERIOD_S", 0)
    watched = space.DiskMonitor(CapturingLogger())
    watched.start(tmp_path)
    try:
        assert syncs.wait(60)
        monkeypatch.setattr(space, "PROBE_S_MAX", 3600)
        assert watched.silent_s == 0
        monkeypatch.setattr(space, "PROBE_S_MAX", 0)
        assert watched.silent_s > 0
        assert list(tmp_path.iterdir()) == []
    finally:
        watched.stop()
        answers.set()


@pytest.mark.parametrize(
    ("number", "is_broken"), [(errno.EIO, True), (errno.EROFS, True), (errno.EMFILE, False)]
)
def test_an_idle_disk_that_fails_its_probe_is_found(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, number: int, is_broken: bool
) -> None:
    def fail(fd: int) -> None:
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr(space, "PROBE_PERIOD_S", 0)
    monkeypatch.setattr(space, "PROBE_S_MAX", 0)
    watched = space.DiskMonitor(CapturingLogger())
    with monkeypatch.context() as patch:
        patch.setattr(os, "fsync", fail)
        watched.measure(tmp_path)
    assert (watched.silent_s > 0) == is_broken
    assert watched.probe_error == (os.strerror(number) if is_broken else "")
    watched.measure(tmp_path)
    assert (watched.silent_s, watched.probe_error) == (0, "")
