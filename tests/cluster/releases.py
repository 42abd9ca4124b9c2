"""Earlier releases, from the history of the repository, for tests of what they leave behind."""

from __future__ import annotations

import io
import subprocess
import tarfile
from pathlib import Path

import pytest
from cluster.processes import ROOT

#: What counts as released: its data open, and its nodes work with those of today.
FIRST = "7056923"


def release(commit: str, folder: Path) -> Path:
    """The Python code of a commit, to be run as it is; skips the test where there is no history."""
    try:
        packed = subprocess.run(
            ["git", "-C", str(ROOT), "archive", commit, "python"], capture_output=True, check=True
        ).stdout
    except (OSError, subprocess.CalledProcessError) as error:
        pytest.skip(f"the history has no {commit}: {getattr(error, 'stderr', error)!r}")
    with tarfile.open(fileobj=io.BytesIO(packed)) as archive:
        archive.extractall(folder, filter="data")
    return folder / "python"
