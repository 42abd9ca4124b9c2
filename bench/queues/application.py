"""The producers and workers of one framework, and the files in which they record their jobs."""

import os
import signal
import subprocess
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from cluster.processes import Network, inside
from frameworks.run import ENVIRONMENT

PYTHON = ENVIRONMENT / "bin/python"
MISSING = "The frameworks are not installed: .ci/frameworks --install"
#: The command of a worker, and how many run. One of RQ's workers runs one job at a time.
WORKERS = {
    "celery": ("celery -A jobs worker --concurrency 2 --hostname {number}@bench", 2),
    "rq": ("rq.cli worker --url {url}", 4),
    "dramatiq": ("dramatiq jobs --processes 1 --threads 4", 2),
}


def launch(
    command: Sequence[str | Path], log: Path, variables: Mapping[str, str], namespace: int = -1
) -> subprocess.Popen[bytes]:
    """Start a program in the folder of its log, and in a process group of its own."""
    with log.open("ab") as output:
        return subprocess.Popen(
            [*inside(namespace), *command],
            env={**os.environ, **variables},
            cwd=log.parent,
            stdout=output,
            stderr=subprocess.STDOUT,
            start_new_session=True,
            pass_fds=[namespace] if namespace >= 0 else [],
        )


def kill(process: subprocess.Popen[bytes]) -> None:
    """Kill a program of `launch` with its children."""
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()


class Application:
    """`urls` says where the clients of each datacenter connect. The workers are in the first."""

    commands = WORKERS

    def __init__(
        self, framework: str, directory: Path, urls: dict[str, str], network: Network | None = None
    ) -> None:
        self.framework, self.directory, self.urls, self.network = (
            framework,
            directory,
            urls,
            network,
        )
        self.home = next(iter(urls))
        self.workers: dict[int, subprocess.Popen[bytes]] = {}
        self.producers: dict[str, subprocess.Popen[bytes]] = {}
        self.exits = 0

    def _launch(self, name: str, dc: str, arguments: str) -> subprocess.Popen[bytes]:
        namespace = self.network.namespace(dc) if self.network else -1
        variables = {
            "FRAMEWORK": self.framework,
            "REDIS_URL": self.urls[dc],
            "PYTHONPATH": str(Path(__file__).parent),
        }
        log = self.directory / f"{self.framework}-{name}.log"
        return launch(self._command(arguments.split()), log, variables, namespace)

    def _command(self, words: list[str]) -> list[str | Path]:
        """Return the command that runs a module with its arguments."""
        return [PYTHON, "-m", *words]

    def keep_workers(self) -> None:
        """Start the workers that do not run, as a supervisor would, and count those that exited."""
        command, count = self.commands[self.framework]
        for number in range(count):
            if worker := self.workers.get(number):
                if worker.poll() is None:
                    continue
                kill(worker)
                self.exits += 1
            arguments = command.format(number=number, url=self.urls[self.home])
            self.workers[number] = self._launch(f"worker-{number}", self.home, arguments)

    def start_producer(self, dc: str, rate: float, padding_bytes: int = 0) -> None:
        self.producers[dc] = self._launch(dc, dc, f"jobs {dc} {rate} {padding_bytes}")

    def kill_producer(self, dc: str) -> None:
        assert self.producers[dc].poll() is None, f"The producer in {dc} has exited."
        kill(self.producers.pop(dc))

    def close(self) -> None:
        for process in (*self.workers.values(), *self.producers.values()):
            kill(process)

    def lines(self, suffix: str) -> list[str]:
        path = self.directory / f"{self.framework}.{suffix}"
        return path.read_text(encoding="utf-8").split("\n")[:-1] if path.exists() else []

    def acknowledged(self, dc: str) -> dict[str, float]:
        """Return the tokens of a producer's acknowledged jobs, each with its time."""
        return {token: float(when) for token, when in map(str.split, self.lines(dc))}

    def runs(self) -> Counter[str]:
        return Counter(self.lines("ran"))

    def waiting(self) -> set[str]:
        """Return the tokens of the acknowledged jobs that have not run."""
        return {token for dc in self.urls for token in self.acknowledged(dc)} - set(self.runs())
