"""What storage keeps is for its owner alone."""

import os
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from ringleader.storage import durable, layout
from ringleader.storage.directory import LOCK_NAME, SPARE_NAME, Directory

pytestmark = pytest.mark.skipif(sys.platform == "win32", reason="rights of POSIX")

SMALL = 2**16


def mode(path: Path) -> int:
    return path.stat().st_mode & 0o777


@pytest.fixture(params=[0o000, 0o022, 0o077], ids="{:03o}".format)
def umask(request: pytest.FixtureRequest) -> Iterator[None]:
    before = os.umask(request.param)
    yield
    os.umask(before)


def test_what_is_made_is_private_whatever_the_umask(tmp_path: Path, umask: None) -> None:
    with Directory(tmp_path / "data" / "log", segment_bytes=SMALL) as disk:
        names = [layout.log_name(1), layout.log_name(2), layout.snapshot_name(1)]
        for name in names:
            disk.create(name)
            disk.append(name, b"x")
            disk.sync(name, lambda error: None)
        disk.delete(names[0])  # it is the next one
        while disk.wait(1):
            pass
        found = sorted(os.listdir(disk.path))
        assert {LOCK_NAME, SPARE_NAME, *names[1:]} <= set(found)
        assert {mode(disk.path / name) for name in found} == {0o600}
    durable.replace(tmp_path / "data" / "file", b"x")
    assert mode(tmp_path / "data" / "file") == 0o600
    assert {mode(tmp_path / "data"), mode(tmp_path / "data" / "log")} == {0o700}


def test_what_was_open_to_others_is_closed(tmp_path: Path) -> None:
    ours = [LOCK_NAME, layout.log_name(1), layout.snapshot_name(7), layout.part_name(8)]
    for name in (*ours, "report.csv"):
        (tmp_path / name).touch()
        (tmp_path / name).chmod(0o644)
    tmp_path.chmod(0o755)
    Directory(tmp_path, segment_bytes=SMALL).close()
    assert {mode(tmp_path / name) for name in ours} == {0o600}
    assert (mode(tmp_path), mode(tmp_path / "report.csv")) == (0o755, 0o644)  # a user's own


def test_it_is_told_what_was_open_and_what_is_still(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder = tmp_path / "node"
    (folder / "log").mkdir(parents=True)
    folder.chmod(0o2775)
    script = tmp_path / "script"
    script.touch()
    script.chmod(0o755)
    (folder / "link").symlink_to(script)
    (folder / "log" / "a").touch()
    (folder / "log" / "a").chmod(0o640)

    monkeypatch.setattr(os, "geteuid", lambda: os.getuid() + 1)
    (words,) = durable.tighten(durable.everything(folder))
    assert f"{folder} (it belongs to the user {os.getuid()}) and 2 more: other users" in words
    assert "chown" in words
    assert folder.stat().st_mode & 0o7777 == 0o2775

    monkeypatch.undo()
    moved = tmp_path / "moved"
    (folder / "log").rename(moved)
    (folder / "log").symlink_to(moved)  # onto another disk
    (words,) = durable.tighten(durable.everything(folder, folder / "log", folder / "none"))
    assert words.startswith(f"{folder} and 2 more: other users of this machine had access")
    assert folder.stat().st_mode & 0o7777 == 0o2700
    assert (mode(moved), mode(moved / "a"), mode(script)) == (0o700, 0o600, 0o755)
    assert durable.tighten(durable.everything(folder, folder / "log")) == []
