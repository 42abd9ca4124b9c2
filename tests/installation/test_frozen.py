"""An application that PyInstaller has frozen finds what ringleader imports by computed names."""

import ast
import re
import subprocess
import sys
from importlib.metadata import entry_points
from pathlib import Path

import pytest

APPLICATION = """
from ringleader import HashRing, Replicas, placement
from ringleader.consensus import Log, Raft

ring = HashRing(["cache-1", "cache-2", "cache-3"])
print(ring["user:42"], *ring.group_keys(["user:42"]), *ring.lookup_names(iter(["user:42"])))
print(*ring.get_nodes("user:42", Replicas(1, "zone"), exclude={"cache-3"}))
print(placement.BoundedLoads(placement.locator_from_bytes(ring.to_bytes())).acquire("user:42"))
"""


def test_the_hook_names_what_the_kernels_import() -> None:
    (hooks,) = entry_points(group="pyinstaller40").select(
        value="ringleader._pyinstaller:hook_folders"
    )
    hook = ast.parse(Path(*hooks.load()(), "hook-ringleader.py").read_text("utf-8"))
    named = {node.value for node in ast.walk(hook) if isinstance(node, ast.Constant)}
    sources = "".join(it.read_text("utf-8") for it in Path(__file__).parents[2].glob("pyx/*.pyx"))
    found = re.findall(
        r"^ *(?:from ([\w.]+) import |import ([\w.]+)(?: as \w+)?(?:  #.*)?$)", sources, re.M
    )
    outside = {name for pair in found for name in pair if name and "ringleader" not in name}
    assert "numpy" in outside
    assert outside <= named


@pytest.mark.soak
def test_a_frozen_application(tmp_path: Path) -> None:
    pytest.importorskip("PyInstaller")
    (tmp_path / "app.py").write_text(APPLICATION, "utf-8")
    subprocess.run([sys.executable, "-m", "PyInstaller", "app.py"], cwd=tmp_path, check=True)
    said = subprocess.check_output([tmp_path / "dist" / "app" / "app"], encoding="utf-8")
    assert said.split() == ["cache-3", "cache-3", "cache-3", "cache-2", "cache-3"]
