"""Debian machines with a real systemd as PID 1, each in namespaces of its own.

All machines begin with the same root, which debian.sh bootstraps from Debian's packages. That takes
minutes, so it is kept in `CACHE`, which you may delete at any time.
"""

import contextlib
import fcntl
import hashlib
import os
import re
import shutil
import signal
import subprocess
import sysconfig
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest
from cluster.machines import need
from cluster.processes import ROOT, inside, wait_until
from support.needs import needs, needs_micromamba

SCRIPT = Path(__file__).with_suffix(".sh")
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "ringleader-tests")
#: The version of Python that runs the tests, and so the only one that can load their extensions.
PYTHON = sysconfig.get_python_version()
PATH = "/opt/stand-ins:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
ENVIRONMENT = {"PATH": PATH, "HOME": "/root", "COLUMNS": "80", "LANG": "C.UTF-8"}
_UNSHARE = "unshare", "--mount", "--pid", "--uts", "--ipc", "--cgroup", "--kill-child"


@contextlib.contextmanager
def locked(name: str) -> Iterator[Path]:
    """Provide a path in the cache, which no other test uses meanwhile."""
    CACHE.mkdir(parents=True, exist_ok=True)
    with open(CACHE / f"{name}.lock", "wb") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield CACHE / name


def base() -> Path:
    """Return the root that all machines begin with, or skip the test if there can be none."""
    need("ip", "nsenter", "setpriv")
    recipe = re.findall(r"= bootstrap \].*?\nfi\n", SCRIPT.read_text("utf-8"), re.DOTALL)[0]
    with locked(f"debian-{hashlib.sha256(recipe.encode()).hexdigest()[:8]}") as root:
        if not root.exists():
            needs("mmdebstrap")
            draft = Path(tempfile.mkdtemp(dir=CACHE))
            draft.chmod(0o755)
            done = subprocess.run(
                ["unshare", "--mount", SCRIPT, "bootstrap", draft],
                capture_output=True, encoding="utf-8",
            )  # fmt: skip
            if done.returncode:
                shutil.rmtree(draft)
            assert done.returncode == 0, done.stderr
            draft.rename(root)
    return root


def python() -> Path:
    """Return a folder with conda-forge's `PYTHON`, for a machine to mount at /opt/python."""
    with locked(f"python-{PYTHON}") as prefix:
        if not prefix.exists():
            needs_micromamba()
            with tempfile.TemporaryDirectory(dir=CACHE) as folder:
                draft = Path(folder, "python")
                subprocess.run([ROOT / ".ci/portable-python", PYTHON, draft], check=True)
                draft.rename(prefix)
    return prefix


def new_cgroup() -> Path:
    """Create a cgroup of version 2 below that of this process, or skip the test if none can be."""
    mounts = re.findall(r"^\S+ (\S+) cgroup2 ", Path("/proc/mounts").read_text("utf-8"), re.M)
    own = re.findall(r"^0::/(.*)", Path("/proc/self/cgroup").read_text("utf-8"), re.M)
    if not (mounts and own and os.access(path := Path(mounts[0], own[0]), os.W_OK)):
        pytest.skip("The machines of this test need a writable cgroup of version 2.")
    cgroup = Path(tempfile.mkdtemp(prefix="ringleader-test-", dir=path))
    cgroup.chmod(0o755)
    return cgroup


def in_cgroup(cgroup: Path) -> list[str]:
    """Return what goes before a command that is to run in this cgroup."""
    return ["sh", "-c", 'echo $$ >"$0/cgroup.procs" && exec "$@"', str(cgroup)]


def remove_cgroup(cgroup: Path) -> None:
    """Remove a cgroup and those below it, once their processes have ended."""
    for folder, _, _ in os.walk(cgroup, topdown=False):
        wait_until(lambda: not os.rmdir(folder), "the cgroup is empty")  # noqa: B023


def entering(disk: Path, mounts: Sequence[str]) -> list[str]:
    """Return what goes before a command that is to be PID 1 of a machine. See debian.sh."""
    return [*_UNSHARE, str(SCRIPT), "enter", str(base()), str(disk), *mounts, "--"]


class Debian:
    """A machine that is off until `boot`. Its `home` is root's, where the commands run.

    Args:
        namespace: its network, or None for one without any connection.
        mounts: as for debian.sh.
    """

    def __init__(
        self, folder: Path, name: str, namespace: int | None, mounts: Sequence[str] = ()
    ) -> None:
        self.name, self.home, self._disk = name, folder / "home", folder / "disk"
        self._namespace, self._mounts = namespace, [f"rw:{self.home}:/root", *mounts]
        self._process: subprocess.Popen[bytes] | None = None
        shutil.copytree(base() / "root/.ssh", self.home / ".ssh")
        self.home.chmod(0o755)
        if subprocess.run([*entering(self._disk, ()), "true"], capture_output=True).returncode:
            pytest.skip(f"The kernel does not let root mount a machine's file systems in {folder}.")
        self.put("/etc/hostname", f"{name}\n")

    def put(self, path: str, text: str) -> None:
        """Write a file while the machine is off."""
        (file := self._disk / "changes" / path[1:]).parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text, "utf-8")

    def boot(self) -> None:
        self._cgroup = new_cgroup()
        shared = [] if self._namespace is None else [self._namespace]
        command = [*inside(*shared), *in_cgroup(self._cgroup)]
        command += [] if shared else ["unshare", "--net"]
        command += [*entering(self._disk, self._mounts), "env", "-i", "container=other"]
        self._process = subprocess.Popen(
            [*command, "/lib/systemd/systemd"], stdin=subprocess.DEVNULL, pass_fds=shared
        )
        wait_until(self._is_up, f"{self.name} has booted", 300, step=0.2)

    def _pid(self) -> str:
        """Return the process id of the machine's PID 1, or "" if there is none."""
        assert self._process is not None
        own = self._process.pid
        return Path(f"/proc/{own}/task/{own}/children").read_text("ascii").strip()

    def _is_up(self) -> bool:
        assert self._process is not None
        assert self._process.poll() is None, f"{self.name} has ended"
        # Before that, a command would still see the real machine's files.
        if not (pid := self._pid()) or Path(f"/proc/{pid}/comm").read_bytes() != b"systemd\n":
            return False
        return self._call("systemctl is-system-running").stdout in ("running\n", "degraded\n")

    def _call(self, commands: str) -> subprocess.CompletedProcess[str]:
        shell = "env", "-C", "/root", "bash", "-euo", "pipefail", "-c", commands
        kept = {key: os.environ[key] for key in ["RINGLEADER_PURE"] if key in os.environ}
        return subprocess.run(
            ["nsenter", "--target", self._pid(), "--all", *shell], env=ENVIRONMENT | kept,
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
            encoding="utf-8", timeout=900,
        )  # fmt: skip

    def run(self, commands: str, code: int = 0) -> str:
        """Run commands as root, and return their output. They must end with this exit code."""
        print(f"{self.name}# {commands}", flush=True)
        done = self._call(commands)
        print(done.stdout, flush=True)
        assert done.returncode == code, f"{commands}\n{done.stdout}"
        return done.stdout

    def reboot(self) -> None:
        """Shut the machine down in good order, and boot it again."""
        assert self._process is not None
        self._call("systemctl reboot")  # the shutdown may end this command
        self._process.wait(300)
        self.cut_power()
        self.boot()

    def cut_power(self) -> None:
        """Kill all processes of the machine, if it runs."""
        if self._process is None:
            return
        if self._process.poll() is None and (pid := self._pid()):
            os.kill(int(pid), signal.SIGKILL)
        self._process.wait()
        self._process = None
        remove_cgroup(self._cgroup)
