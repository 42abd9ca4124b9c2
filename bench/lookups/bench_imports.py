"""The time of an import in a new interpreter, without the time that the interpreter takes to start.

The package is imported through a link outside the checkout, as if it were installed. In a
checkout, `import ringleader` also looks for sources that are newer than the build.
"""

import os
import subprocess
import sys
from pathlib import Path

import ringleader
from bench.support import peers
from bench.support.harness import Absent, Case, Compare, Contestant, Kind, Within

#: Without `site`, no .pth file imports modules in advance. `os` is one that `site` itself imports.
PROGRAM = """
import os, time
began = time.perf_counter()
from {module} import HashRing
print(time.perf_counter() - began, HashRing.__module__)
"""


def importing(title: str, kind: Kind, module: str, folder: Path) -> Contestant:
    path = os.pathsep.join([str(folder), *sys.path])
    environment = {**os.environ, "PYTHONPATH": path}
    environment.pop("PYTHONDONTWRITEBYTECODE", None)  # an installed package has its bytecode
    command = [sys.executable, "-S", "-c", PROGRAM.format(module=module)]

    def output() -> list[str]:
        return subprocess.check_output(command, env=environment, encoding="utf-8").split()

    return Contestant(
        title, lambda: float(output()[0]), 1, kind, answers=lambda: output()[1], own_clock=True
    )


def test_adapter(compare: Compare, tmp_path: Path) -> None:
    (tmp_path / "ringleader").symlink_to(Path(ringleader.__file__).parent)
    reason, peer = peers.missing("uhashring"), "uhashring"
    own = "ringleader, its own `HashRing`"
    contestants = [
        importing("ringleader", "ours", "ringleader.compat.uhashring", tmp_path),
        importing(own, "ours", "ringleader", tmp_path),
        Absent(peer, reason) if reason else importing(peer, "peer", peer, tmp_path),
    ]
    title = "Import the replacement for uhashring's `HashRing`"
    compare(Case(title, "import", contestants, [Within(2, peer), Within(2, peer, own)]))
