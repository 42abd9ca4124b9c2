"""Fixtures that the tests of storage share."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.needs import NEEDS_ROOT


@pytest.fixture
def tiny(tmp_path: Path) -> Iterator[Path]:
    """A file system of 1 MiB."""
    mount = ["mount", "-t", "tmpfs", "-o", "size=1m", "ringleader", str(tmp_path)]
    try:
        subprocess.run(mount, check=True, capture_output=True)
    except (OSError, subprocess.CalledProcessError):
        pytest.skip(NEEDS_ROOT)
    yield tmp_path
    subprocess.run(["umount", "--lazy", str(tmp_path)], check=True)
