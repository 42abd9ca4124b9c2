"""Three nodes from `ringleader up`, on any platform that runs nodes."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from support.ports import free_ports


@contextmanager
def running_nodes(directory: Path) -> Iterator[int]:
    """Yield the first node's port. At the end, the nodes must stop cleanly."""
    port = free_ports(403)[0]
    command = [sys.executable, "-m", "ringleader", "up", "--json", "--dir", directory]
    command += ["--base-port", str(port)]
    with (
        directory.with_name("up.log").open("w+b") as log,
        subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log) as up,
    ):
        try:
            assert up.stdout is not None
            assert up.stdout.readline(), Path(log.name).read_text("utf-8")
            # `up` reports after a minute even if the nodes are not ready, as in a busy emulator.
            status = [sys.executable, "-m", "ringleader", "status", "--dir", directory]
            done = subprocess.run([*status, "--wait", "600"], capture_output=True)
            assert done.returncode == 0, done.stdout + done.stderr
            yield port
        finally:
            up.terminate()
            up.communicate(timeout=300)
    assert up.returncode == 0, up.returncode
