"""The clients of docs/howto/failover.md, and the processes that run one of them.

A client's program, in drivers/, writes a new token at each interval, or as soon as the last write
has ended. It appends each acknowledged token to the file `acknowledged`, with the Unix time. A
queue's token is a job, and the worker appends it to the file `ran` in the same way. The store's
other clients increment their token, which shows a repeat. Each error that reaches a program gets a
line in `errors`.
"""

import shlex
import shutil
import subprocess
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from frameworks.run import NODE_MODULES
from support.needs import GO_SENTINEL, PACKAGES, is_installed

from bench.failover import manual
from bench.page.faults import INTERVAL_SECONDS
from bench.queues.application import MISSING, PYTHON, kill, launch
from bench.support import programs

DRIVERS = Path(__file__).resolve().with_name("drivers")


@dataclass(frozen=True)
class Client:
    """One row of the table.

    Attributes:
        writer, worker, proxy: the commands of its processes. {scripts} is the folder of the
            frameworks' programs, and {python} is the interpreter that has ringleader.
        db: the database that the manual gives it, or None if it is no client of the store.
        has_counterpart: whether it also runs against Redis.
        pops_jobs: whether its worker takes a job with a pop, so that it needs redelivery.
        must_run: whether a job that has not run counts as lost, although the store still has it.
        needs: the programs and files that it needs, as tests/support/needs.py names them.
    """

    title: str
    writer: str
    db: int | None
    worker: str = ""
    proxy: str = ""
    has_counterpart: bool = True
    pops_jobs: bool = False
    must_run: bool = False
    needs: tuple[str, ...] = ()


CLIENTS = {
    "plain": Client("redis-py", "{scripts}/python -m drive plain", 1),
    "aio": Client("redis-py with asyncio", "{scripts}/python -m drive aio", 1),
    "cluster": Client("redis-py's cluster client", "{scripts}/python -m drive cluster", 0),
    "celery": Client(
        "Celery",
        "{scripts}/python -m drive celery",
        2,
        worker=f"{{scripts}}/{manual.worker('celery')} --include celery_job --concurrency 1",
        pops_jobs=True,
    ),
    "countdown": Client(
        "Celery with countdowns",
        "{scripts}/python -m drive countdown",
        2,
        worker=f"{{scripts}}/{manual.worker('celery')} --include celery_job --pool solo -Q later",
        pops_jobs=True,
        must_run=True,
    ),
    "rq": Client(
        "RQ",
        "{scripts}/python -m drive rq",
        3,
        worker=f"{{scripts}}/{manual.worker('rq')}",
        pops_jobs=True,
    ),
    "django": Client("django-redis", "{scripts}/python -m drive django", 4),
    "bullmq": Client(
        "BullMQ",
        "node {drivers}/drive.js",
        5,
        worker="node {drivers}/drive.js work",
        needs=("node", "npm"),
    ),
    "sidekiq": Client(
        "Sidekiq",
        "ruby {drivers}/drive.rb",
        6,
        worker="sidekiq --require {drivers}/drive.rb --concurrency 1",
        pops_jobs=True,
        needs=("sidekiq",),
    ),
    "redigo": Client("redigo", "./redigo", 7, needs=("go", GO_SENTINEL)),
    "haproxy": Client(
        "redis-py behind HAProxy",
        "{scripts}/python -m drive haproxy",
        1,
        proxy="haproxy -db -f haproxy.cfg",
        has_counterpart=False,
        needs=("haproxy",),
    ),
    "kazoo": Client("kazoo", "{python} -m drive kazoo", None, has_counterpart=False),
    "locks": Client("`ringleader.locks`", "{python} -m drive locks", None, has_counterpart=False),
    "objects": Client(
        "`ringleader.replicated`", "{python} -m drive objects", None, has_counterpart=False
    ),
}


def missing(names: Sequence[str]) -> str | None:
    """Return what must be installed before these clients can run."""
    needed = ["openssl", *(each for name in names for each in CLIENTS[name].needs)]
    if packages := [PACKAGES[each] for each in needed if not is_installed(each)]:
        return f"Programs are missing: sudo apt-get install {' '.join(packages)}"
    if not PYTHON.exists() or ("bullmq" in names and not NODE_MODULES.exists()):
        return MISSING
    return None


class Application:
    """The processes of one client, in a folder of their own that has the manual's files."""

    def __init__(
        self,
        name: str,
        directory: Path,
        hosts: Sequence[str],
        files: Mapping[str, str],
        password: str,
    ) -> None:
        self.name, self.client, self.directory = name, CLIENTS[name], directory
        self.restarts, self.interval_seconds = 0, INTERVAL_SECONDS
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        self._variables = {
            manual.PASSWORD_VARIABLE: password,
            "OWN_HOST": hosts[0],
            "PYTHONPATH": f"{directory}:{DRIVERS}",
            "NODE_PATH": str(NODE_MODULES),
            # redis-py would otherwise read all of the system's authorities for each connection.
            "SSL_CERT_FILE": "ca.pem",
            "PYTHONDONTWRITEBYTECODE": "",
        }
        directory.mkdir()
        for file, text in {**manual.files(hosts), **files}.items():
            (directory / file).write_text(text, encoding="utf-8")
        if name == "redigo":
            self._compile()

    def _compile(self) -> None:
        sources = [
            self.directory / "pool.go",
            Path(shutil.copy(DRIVERS / "drive.go", self.directory)),
        ]
        built = programs.compiled(
            "redigo", sources, lambda target: ["go", "build", "-o", str(target), *map(str, sources)]
        )
        if isinstance(built, str):
            raise RuntimeError(built)
        (self.directory / "redigo").symlink_to(built[0])

    def _launch(self, role: str, command: str, namespace: int) -> subprocess.Popen[bytes]:
        paths = {"scripts": PYTHON.parent, "python": sys.executable, "drivers": DRIVERS}
        words = [word.format(**paths) for word in shlex.split(command)]
        log = self.directory / f"{role}.log"
        self._processes[role] = launch(words, log, self._variables, namespace)
        return self._processes[role]

    def start(self, namespace: int) -> None:
        self._namespace = namespace
        self._variables["INTERVAL_SECONDS"] = str(self.interval_seconds)
        for role in ("proxy", "worker", "writer"):
            if command := getattr(self.client, role):
                self._launch(role, command, namespace)

    def keep_worker(self) -> None:
        """Start the worker again if it has exited, as the manual asks of a supervisor."""
        if (worker := self._processes.get("worker")) and worker.poll() is not None:
            kill(worker)
            self.restarts += 1
            self._launch("worker", self.client.worker, self._namespace)

    def exited(self) -> list[str]:
        """Return the logs of the processes that have ended by themselves."""
        ended = [role for role, process in self._processes.items() if process.poll() is not None]
        return [str(self.directory / f"{role}.log") for role in ended]

    def stop_writer(self) -> None:
        kill(self._processes.pop("writer"))

    def close(self) -> None:
        while self._processes:
            kill(self._processes.popitem()[1])

    def read_back(self, namespace: int) -> str:
        """Return the tokens that a new client finds in the lock service or in the object."""
        log = self.directory / "reader.log"
        if self._launch("reader", f"{self.client.writer} contents", namespace).wait(60):
            raise RuntimeError(log.read_text("utf-8"))
        del self._processes["reader"]
        return log.read_text("utf-8")

    def lines(self, file: str) -> list[tuple[str, float]]:
        """Return the token and the time of each line in `acknowledged`, `ran` or `errors`."""
        path = self.directory / file
        lines = path.read_text("utf-8").split("\n")[:-1] if path.exists() else []
        return [(token, float(when)) for token, when in map(str.split, lines)]

    def noted(self, file: str) -> dict[str, float]:
        """Return the tokens in one of those files, each with the time of its first line."""
        return dict(reversed(self.lines(file)))

    def progress(self) -> list[dict[str, float]]:
        """Return what the writer has done, and then what the worker has, if there is one."""
        return [
            self.noted(file) for file in ("acknowledged", "ran")[: 1 + bool(self.client.worker)]
        ]
