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
#: The last one without a cluster map: it knows level 3.
THIRD = "cedc895"
#: The second release.  It knows level 4.
FOURTH = "dddec4b"
#: The third release.  It knows level 5.
FIFTH = "0535a34e"
#: The fourth release.  It knows level 6.
SIXTH = "fc3adc7d"
#: The fifth release.  It knows level 7.
SEVENTH = "172f0573"
#: The sixth release.  It knows level 8.
EIGHTH = "8da516cc"
#: The seventh release.  It knows level 9.
NINTH = "63fb26fa"
#: The eighth release.  It knows level 10.
TENTH = "671bf445"
#: The ninth release, 0.9.0.  It knows level 10 too.
ELEVENTH = "87cab568"
#: The tenth release, 0.10.0.  It knows level 10 too.
TWELFTH = "859ab747"
#: The eleventh release, 0.11.0.  It knows level 10 too.
THIRTEENTH = "7fe9a7bb"
#: .ci/run compares the kernels with those of this release.
LAST = THIRTEENTH


def unpack(archive: bytes, folder: Path) -> None:
    with tarfile.open(fileobj=io.BytesIO(archive)) as opened:
        # Debian 12 has Python 3.11.2, which knows no filters.
        opened.extraction_filter = getattr(tarfile, "data_filter", None)
        opened.extractall(folder)


def check_out(commit: str, folder: Path, *paths: str) -> None:
    """Write these paths of a commit, or all, to a folder. Skip the test if there is no history."""
    try:
        packed = subprocess.run(
            ["git", "-C", str(ROOT), "archive", commit, *paths], capture_output=True, check=True
        ).stdout
    except (OSError, subprocess.CalledProcessError):
        pytest.skip("Earlier releases need git and the whole history: git fetch --unshallow")
    unpack(packed, folder)


def release(commit: str, folder: Path) -> Path:
    """The Python code of a commit, to be run as it is; skips the test where there is no history."""
    check_out(commit, folder, "python")
    if commit == NINTH:
        # It reads this attribute before it sets it. Its compiled class starts it as None.
        path = folder / "python/ringleader/services/store/redis/session.py"
        line = "        self.rights: Rights | None = None\n"
        text = path.read_text("utf-8").replace(line, f"{line}        self.receipts = None\n")
        path.write_text(text, "utf-8")
    return folder / "python"
