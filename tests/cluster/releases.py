"""Earlier releases, from the history of the repository, for tests of what they leave behind."""

import io
import subprocess
import tarfile
from pathlib import Path

import pytest
from cluster.processes import ROOT

#: Release 0.14.0. Its nodes, members and workers run beside those of today.
LAST = "6095dd46"


def unpack(archive: bytes, folder: Path) -> None:
    with tarfile.open(fileobj=io.BytesIO(archive)) as opened:
        opened.extractall(folder)


def check_out(commit: str, folder: Path, *paths: str) -> None:
    """Write these paths of a commit, or all, to a folder. Skip the test if there is no history."""
    try:
        packed = subprocess.run(
            ["git", "-C", str(ROOT), "archive", commit, *paths], capture_output=True, check=True
        ).stdout
    except OSError, subprocess.CalledProcessError:
        pytest.skip("Earlier releases need git and the whole history: git fetch --unshallow")
    unpack(packed, folder)


def release(commit: str, folder: Path) -> Path:
    """The Python code of a commit, to be run as it is; skips the test where there is no history."""
    check_out(commit, folder, "python")
    if commit == "0535a34e":
        # Since Python 3.14, msgspec looks up inherited annotations in the module of the subclass.
        path = folder / "python/ringleader/node/console/gather.py"
        line = "from ringleader.runtime.monitor.health import"
        path.write_text(path.read_text("utf-8").replace(line, f"{line} *\n{line}"), "utf-8")
    return folder / "python"
