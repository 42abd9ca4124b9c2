"""Fixtures that the tests of storage share."""

import subprocess
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
from support.needs import NEEDS_ROOT

from ringleader.storage import durable_log
from ringleader.storage.directory import Directory


@pytest.fixture
def small(monkeypatch: pytest.MonkeyPatch) -> None:
    """A `DurableLog` gets blocks of a few entries, and segments of a few blocks."""
    monkeypatch.setattr(durable_log, "DURABLE_LOG_BLOCK_BYTES", 100)
    monkeypatch.setattr(durable_log, "DURABLE_LOG_HEADROOM_BYTES", 0)
    monkeypatch.setattr(durable_log, "WAL_SEGMENT_BYTES", 600)
    monkeypatch.setattr(durable_log, "Directory", partial(Directory, segment_bytes=8192))


@pytest.fixture
def tiny(tmp_path: Path) -> Iterator[Path]:
    """A file system of 1 MiB."""
    mount = ["mount", "-t", "tmpfs", "-o", "size=1m", "ringleader", str(tmp_path)]
    try:
        subprocess.run(mount, check=True, capture_output=True)
    except OSError, subprocess.CalledProcessError:
        pytest.skip(NEEDS_ROOT)
    yield tmp_path
    subprocess.run(["umount", "--lazy", str(tmp_path)], check=True)
