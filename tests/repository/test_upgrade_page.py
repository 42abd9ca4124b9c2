"""With the real pip, the guides' commands install the release that the operator has brought.

They stop no node for a release that cannot run. cluster/test_operations.py has real nodes.
"""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from cluster.machines import install
from support.wheels import write_wheel

DOCS = Path(__file__).parents[2] / "docs"
STAND_INS = {
    # A copy of pip in each environment would take most of the test's time.
    "python3.15": f"""
        "{sys.executable}" "$@" --without-pip
        echo 'exec "{sys.executable}" -m pip --python "${{0%/bin/pip}}" "$@"' >"${{@: -1}}/bin/pip"
        chmod +x "${{@: -1}}/bin/pip"
    """,
    "runuser": 'exec "${@:4}"',
    "systemctl": "touch stopped",
}


@pytest.mark.ci
def test_pip_upgrades_and_rolls_back(tmp_path):
    install(tmp_path / "bin", STAND_INS)
    env = os.environ | {"PATH": f"{tmp_path / 'bin'}:{os.environ['PATH']}"}

    def follow(page, clone, *versions, main="print({!r})", status=0):
        """Run a page's block in a clone with these wheels. Return whose code then runs."""
        for version in versions:
            files = {"ringleader/cli.py": f"def main(): {main.format(clone)}"}
            write_wheel(tmp_path / clone / "wheels", version, files)
        text = (DOCS / page).read_text("utf-8")
        (block,) = re.findall(r"^python3\.15 -m venv [^`]*", text, re.MULTILINE)
        block = re.sub(r"/opt/|/usr/local/", f"{tmp_path}/", block)
        done = subprocess.run(["bash", "-c", block], cwd=tmp_path / clone, env=env)
        assert done.returncode == status
        assert (tmp_path / clone / "stopped").exists() == (page == "upgrade.md" and status == 0)
        program = tmp_path / "bin/ringleader"
        return subprocess.check_output([program], env={}, encoding="utf-8").strip()

    assert follow("howto/deploy.md", "old", "1.0") == "old"
    assert follow("upgrade.md", "new", "2.0") == "new"
    assert follow("upgrade.md", "patched", "2.0") == "patched"
    assert follow("upgrade.md", "mixed", "1.0", "2.0", status=1) == "patched"
    assert follow("upgrade.md", "refusing", "3.0", main="return 2", status=2) == "patched"
    assert follow("upgrade.md", "old", "1.0") == "old"
