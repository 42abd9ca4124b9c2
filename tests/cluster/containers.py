"""Runs the containers that deploy/ describes, without Docker or Kubernetes.

A container is PID 1 of its own namespaces, with the image's user and a read-only root. That root is
this machine's (machines.sh), so the code under test stands in for the image's files. Each start
gets a new network namespace of a `Wan`, and so a new address. The old address then drops packets,
and the container's name keeps leading there for a while.
"""

import compileall
import contextlib
import http.client
import os
import shlex
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from cluster.machines import CODE, FOLDERS, MACHINES_SH, RINGLEADER, install
from cluster.processes import inside, wait_until
from cluster.wan import Wan, libc
from support import deploy

#: Each start of a container takes one of these networks.
NETWORKS = [f"network-{number}" for number in range(12)]
#: A name leads to a new container this long after the container has opened its HTTP port.
NAME_DELAY_S = 1.5
HOSTS_BYTES = 4096
PATH = "/run/stand-ins:/usr/sbin:/usr/bin:/sbin:/bin"
_CLONE_NEWNET = 0x40000000


@dataclass
class Spec:
    """How to run a container. `mounts` has a folder for each path, and whether it is writable."""

    hostname: str
    dns_name: str
    command: list[str]
    environment: dict[str, str]
    user: str
    mounts: dict[str, tuple[Path, bool]]
    is_read_only: bool
    grace_s: float
    client_port: int
    http_port: int
    #: The probes of Kubernetes, by the name of their field.
    probes: dict[str, dict[str, Any]] = field(default_factory=dict)
    is_named_before_ready: bool = True


class Probe:
    """Counts the results of one probe, as the kubelet does."""

    def __init__(self, settings: dict[str, Any]) -> None:
        self.settings = settings
        self.successes = self.failures = 0
        self.passes = self.has_failed = False
        self._due = 0.0

    def run_if_due(self, container: Container) -> None:
        if time.monotonic() < self._due:
            return
        self._due = time.monotonic() + self.settings["periodSeconds"]
        get = self.settings["httpGet"]
        if container.answers(get["path"], get["port"], self.settings["timeoutSeconds"]):
            self.successes, self.failures = self.successes + 1, 0
            self.passes |= self.successes >= self.settings.get("successThreshold", 1)
        else:
            self.successes, self.failures = 0, self.failures + 1
            if self.failures >= self.settings["failureThreshold"]:
                self.passes, self.has_failed = False, True


class Container:
    """One run of a container, with a thread that probes it and publishes its name."""

    def __init__(self, engine: Engine, spec: Spec, network: str) -> None:
        self.engine, self.spec, self.network = engine, spec, network
        self.address = f"10.{engine.wan.dcs.index(network) + 1}.0.1"
        self.probes = {name: Probe(settings) for name, settings in spec.probes.items()}
        self.is_named = False
        self._ending = threading.Event()
        namespace = engine.wan.namespace(network)
        private = ["unshare", "--mount-proc", "--uts", "--pid", "--kill-child"]
        with (engine.folder / f"{spec.hostname}.log").open("ab") as log:
            self.process = subprocess.Popen(
                [*inside(namespace), *private, "bash", "-c", self._script()],
                cwd=tempfile.mkdtemp(dir=engine.folder),
                pass_fds=[namespace],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )
        self._watcher = threading.Thread(target=self._watch)
        self._watcher.start()

    def _script(self) -> str:
        spec, folder, root = self.spec, self.engine.folder, "machines/own/root"
        lines = [
            ["cp", "-r", str(folder / "stand-ins"), "."],
            ["source", str(MACHINES_SH)],
            ["new_machine", "own", "127.0.0.2", *FOLDERS],
            ["hostname", spec.hostname],
            ["mkdir", "-p", *(root + path for path in (*spec.mounts, self.engine.image.workdir))],
            ["cp", "--remove-destination", str(folder / "resolv.conf"), f"{root}/etc/"],
            ["mount", "--bind", str(folder / "hosts"), f"{root}/etc/hosts"],
        ]
        for path, (source, is_writable) in spec.mounts.items():
            mode = "rw" if is_writable else "ro"
            lines.append(["mount", "--bind", "-o", mode, str(source), root + path])
        for code in FOLDERS:  # a volume at /tmp may hide them
            lines.append(["mount", "--bind", "-o", "ro,X-mount.mkdir", code, root + code])
        if spec.is_read_only:
            lines.append(["mount", "-o", "remount,bind,ro", root])
        lines.append(["exec", "chroot", root, *self._as_user(spec.command)])
        return "\n".join(map(shlex.join, lines))

    def _as_user(self, command: Sequence[str]) -> list[str]:
        image, (user, group) = self.engine.image, self.spec.user.split(":")
        variables = image.environment | self.spec.environment | {"PATH": PATH}
        return [
            *("setpriv", "--reuid", user, "--regid", group, "--clear-groups", "--no-new-privs"),
            *("--bounding-set", "-all", "--pdeathsig", "KILL", "env", "-i", "-C", image.workdir),
            *(f"{name}={value}" for name, value in variables.items()),
            *command,
        ]

    def _watch(self) -> None:
        spec, opened = self.spec, None
        while not self._ending.wait(0.1):
            is_starting = "startupProbe" in self.probes and not self.probes["startupProbe"].passes
            for name, probe in self.probes.items():
                if (name == "startupProbe") == is_starting:
                    probe.run_if_due(self)
            if opened is None:
                opened = time.monotonic() if self.answers("/live", spec.http_port, 1) else None
            elif not self.is_named and time.monotonic() > opened + NAME_DELAY_S:
                self.is_named = spec.is_named_before_ready or self.probes["readinessProbe"].passes
                if self.is_named:
                    self.engine.publish(spec.dns_name, self.address)

    def answers(self, path: str, port: int, seconds: float) -> bool:
        """Return whether a GET of this path succeeds."""
        connection = http.client.HTTPConnection(self.address, port, timeout=seconds)
        with (
            contextlib.suppress(OSError, http.client.HTTPException),
            contextlib.closing(connection),
        ):
            connection.request("GET", path)
            return connection.getresponse().status == 200
        return False

    @property
    def pid(self) -> int:
        """The id, as seen from outside, of the container's PID 1."""
        own = self.process.pid
        return int(Path(f"/proc/{own}/task/{own}/children").read_text(encoding="ascii"))

    def check_alive(self) -> None:
        """Fail if an orchestrator would have had to restart this container."""
        assert self.process.poll() is None, f"{self.spec.hostname} has exited"
        failed = {name for name, probe in self.probes.items() if probe.has_failed}
        assert failed <= {"readinessProbe"}, f"{self.spec.hostname} has failed {failed}"

    def execute(self, *command: str, given: bytes = b"") -> subprocess.CompletedProcess[bytes]:
        """Run a command in the container, as `docker exec` does."""
        enter = [
            "nsenter",
            "--target",
            str(self.pid),
            "--mount",
            "--net",
            "--uts",
            "--pid",
            "--root",
        ]
        words = [*enter, *self._as_user(command)]
        return subprocess.run(words, input=given, capture_output=True, timeout=60)

    def end(self, number: signal.Signals) -> int:
        """Send PID 1 a signal, and return its exit code. It must end within the grace period."""
        self._ending.set()
        try:
            if self.process.poll() is None:
                with contextlib.suppress(ValueError):  # PID 1 may not exist yet
                    os.kill(self.pid, number)
            return self.process.wait(self.spec.grace_s)
        finally:
            self.process.kill()
            self.process.wait()
            self._watcher.join()
            self.engine.wan.cut(self.network)


class Engine:
    """The running containers, by host name, and their DNS."""

    def __init__(self, folder: Path, wan: Wan) -> None:
        self.folder, self.wan, self.image = folder, wan, deploy.image()
        self.running: dict[str, Container] = {}
        self._networks = iter(NETWORKS)
        self._names: dict[str, str] = {}
        self._lock = threading.Lock()
        compileall.compile_dir(CODE, quiet=1)  # the image has bytecode too
        python = f'exec "{sys.executable}" "$@"'
        install(folder / "stand-ins", {"ringleader": RINGLEADER, "python3": python})
        (folder / "resolv.conf").write_text("nameserver 127.0.0.1\n", encoding="ascii")
        (folder / "hosts").touch(0o644)
        self.publish("localhost", "127.0.0.1")

    def publish(self, name: str, address: str) -> None:
        """Let a name resolve to this address in all containers."""
        with self._lock, (self.folder / "hosts").open("r+b") as file:  # it is mounted, so it stays
            self._names[name] = address
            lines = "".join(f"{address} {name}\n" for name, address in self._names.items())
            file.write(lines.encode().ljust(HOSTS_BYTES, b"\n"))

    def volume(self, name: str, owner: str, mode: int) -> Path:
        """Return the folder of a volume, which is created at its first use."""
        path = self.folder / "volumes" / name
        if not path.exists():
            path.mkdir(parents=True)
            os.chown(path, *map(int, owner.split(":")))
            path.chmod(mode)
        return path

    def start(self, spec: Spec) -> Container:
        assert spec.hostname not in self.running
        self.running[spec.hostname] = Container(self, spec, next(self._networks))
        return self.running[spec.hostname]

    def stop(self, name: str) -> None:
        """End a container with SIGTERM, which it must obey."""
        self.running[name].check_alive()
        assert self.running.pop(name).end(signal.SIGTERM) == 0

    def kill(self, name: str) -> None:
        self.running.pop(name).end(signal.SIGKILL)

    def wait_until(self, holds: Callable[[], object], what: str, step: float = 0.1) -> None:
        """Wait for a condition, while no container may need a restart."""

        def check() -> bool:
            for container in self.running.values():
                container.check_alive()
            return bool(holds())

        wait_until(check, what, step=step)


@contextlib.contextmanager
def running_engine(folder: Path) -> Iterator[Engine]:
    """Yield an engine. Meanwhile this thread and its new threads are in the containers' network."""
    with Wan([*NETWORKS, "clients"]) as wan, open("/proc/thread-self/ns/net", "rb") as home:
        engine = Engine(folder, wan)
        assert libc.setns(wan.namespace("clients"), _CLONE_NEWNET) == 0
        try:
            yield engine
        finally:
            assert libc.setns(home.fileno(), _CLONE_NEWNET) == 0
            for name in list(engine.running):
                engine.kill(name)
            for log in sorted(folder.glob("*.log")):
                lines = log.read_text(encoding="utf-8").splitlines()[-30:]
                print(log.name, *(line[:400] for line in lines), sep="\n")
