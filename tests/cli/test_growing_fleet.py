"""examples/growing_fleet moves the data of real processes, and notices a wrong read."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

EXAMPLE = Path(__file__).parents[2] / "examples" / "growing_fleet"
Start = Callable[..., "subprocess.Popen[bytes]"]


@pytest.mark.ci
def test_the_fleet_grows(start: Start) -> None:
    process = start("-W", "error", str(EXAMPLE / "grow.py"))
    out, err = process.communicate(timeout=120)
    assert (process.returncode, err.decode()) == (0, "")
    assert out.count(b"reads were right") == 2
    assert out.decode().endswith("All 300 keys are on exactly their new replicas.\n")


@pytest.mark.soak
def test_the_routers_notice_missing_copies(start: Start, tmp_path: Path) -> None:
    script = Path(shutil.copytree(EXAMPLE, tmp_path / "example"), "grow.py")
    script.write_text(script.read_text("utf-8").replace("source.read(keys)", "{}"), "utf-8")
    process = start(str(script))
    _, err = process.communicate(timeout=120)
    assert process.returncode == 1
    assert b"has None for user:" in err
