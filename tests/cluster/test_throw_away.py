"""The manual's fixtures for pytest work, also for several runs at once."""

import subprocess
import sys
from pathlib import Path

import pytest
from cluster.processes import ROOT


@pytest.mark.soak
def test_two_runs_of_the_fixture_get_their_own_ports(tmp_path: Path) -> None:
    page = (ROOT / "docs/howto/testing.md").read_text("utf-8")
    (tmp_path / "test_app.py").write_text(page.split("```")[1].removeprefix("python"), "utf-8")
    command = [sys.executable, "-m", "pytest", "-q", "test_app.py", "--basetemp"]
    with (
        subprocess.Popen([*command, "one"], cwd=tmp_path) as one,
        subprocess.Popen([*command, "other"], cwd=tmp_path) as other,
    ):
        assert (one.wait(), other.wait()) == (0, 0)
    assert len({it.read_text("utf-8") for it in tmp_path.glob("*/*0/cluster.toml")}) == 2


@pytest.mark.ci
def test_the_fixtures_for_locks_and_owners(tmp_path: Path) -> None:
    page = (ROOT / "docs/howto/testing.md").read_text("utf-8")
    (tmp_path / "test_app.py").write_text(page.split("```")[3].removeprefix("python"), "utf-8")
    command = [sys.executable, "-m", "pytest", "-q", "-Werror", "test_app.py", "--basetemp", "run"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, encoding="utf-8")
    assert (done.returncode, "2 passed" in done.stdout) == (0, True), done.stdout
