"""With the real pip, the guides' commands install the release that the operator has brought."""

import re
import shlex
import subprocess
import sys
import venv
from pathlib import Path

import pytest
from support.wheels import write_wheel

DOCS = Path(__file__).parents[1] / "docs"


@pytest.mark.ci
def test_pip_upgrades_and_rolls_back(tmp_path):
    venv.create(tmp_path / "venv", symlinks=True)
    pip = shlex.join([sys.executable, "-m", "pip", "--python", str(tmp_path / "venv")])

    def follow(page, clone, *versions, status=0):
        """Run a page's pip in a clone with these wheels. Return the clone whose code then runs."""
        for version in versions:
            files = {"ringleader/cli.py": f"def main(): print({clone!r})"}
            write_wheel(tmp_path / clone / "wheels", version, files)
        text = (DOCS / page).read_text("utf-8")
        (arguments,) = re.findall(r"^/opt/ringleader/bin/pip (.*)", text, re.MULTILINE)
        done = subprocess.run(f"{pip} {arguments}", shell=True, cwd=tmp_path / clone)
        assert done.returncode == status
        program = tmp_path / "venv/bin/ringleader"
        return subprocess.check_output([program], env={}, encoding="utf-8").strip()

    assert follow("howto/deploy.md", "old", "1.0") == "old"
    assert follow("upgrade.md", "new", "2.0") == "new"
    assert follow("upgrade.md", "patched", "2.0") == "patched"
    assert follow("upgrade.md", "mixed", "1.0", "2.0", status=1) == "patched"
    assert follow("upgrade.md", "old", "1.0") == "old"
