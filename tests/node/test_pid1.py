"""As process 1 of a container, the command obeys a SIGTERM at any moment of its start."""

import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest
from support.ports import free_ports

UNSHARE = ["unshare", "--pid", "--fork", "--kill-child"]


@pytest.fixture(scope="module", autouse=True)
def _has_namespaces() -> None:
    if subprocess.run(" ".join([*UNSHARE, "true"]), shell=True, check=False).returncode:
        pytest.skip("this user cannot make a PID namespace")


def test_a_program_that_imports_ringleader_keeps_its_signals() -> None:
    code = "import ringleader, signal; assert signal.getsignal(15) == signal.SIG_DFL"
    subprocess.run([*UNSHARE, sys.executable, "-c", code], check=True, timeout=30)


@pytest.mark.soak
@pytest.mark.daily("store-0", "class-0")
@pytest.mark.parametrize("delay_s", [0, 0.1, 0.3, 0.6, 1, 4])
@pytest.mark.parametrize("mode", ["store", "class"])
def test_sigterm_stops_a_node_that_starts_or_waits_for_peers(
    tmp_path: Path, mode: str, delay_s: float
) -> None:
    ports = iter(free_ports(6))
    if mode == "store":
        text = 'name = "t"\nshards = 1\nreplicas = 2\n'
        for name in "ab":
            text += f'[[nodes]]\nname = "{name}"\nhost = "127.0.0.1"\n'
            text += "".join(f"{it}port = {next(ports)}\n" for it in ("", "peer_", "http_"))
        (tmp_path / "c.toml").write_text(text, "utf-8")
        flags = ["--config", "c.toml"]
    else:
        text = "from dataclasses import dataclass\nfrom ringleader.replicated import command\n"
        text += "@dataclass\nclass C:\n    n: int = 0\n    @command\n    def f(self) -> None: ...\n"
        (tmp_path / "c.py").write_text(text, "utf-8")
        flags = ["--class", "c:C", "--dir", "data"]
        flags += [f"--member={name}=127.0.0.1:{next(ports)}" for name in "ab"]
    box = subprocess.Popen(
        [*UNSHARE, sys.executable, "-m", "ringleader", "serve", "--node", "a", *flags],
        cwd=tmp_path,
        # A blocked signal stays pending, however early it arrives.
        preexec_fn=lambda: signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM]),
    )
    try:
        children = Path(f"/proc/{box.pid}/task/{box.pid}/children")
        while not (child := children.read_text("ascii")):
            assert box.poll() is None
            time.sleep(0.001)
        time.sleep(delay_s)
        os.kill(int(child), signal.SIGTERM)
        assert box.wait(20) == 0
    finally:
        box.kill()
        box.wait()
