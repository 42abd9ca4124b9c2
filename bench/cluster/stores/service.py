"""What the suites ask of a contestant."""

import subprocess
from collections.abc import Callable
from pathlib import Path

from bench.cluster.generator import HERE, Place, Sample, Work
from bench.support.cases import progress

TRIES = 3


class Service:
    """A store that runs on this machine, with the way in which its clients reach it."""

    name = ""
    kind = "peer"
    #: How its clients reach it.
    note = ""
    #: What its clients can rely on.
    guarantee = ""

    @property
    def store(self) -> Service:
        """The service that has to be started for this one."""
        return self

    @property
    def runs_our_code(self) -> bool:
        """Whether its server or its client is ringleader, so that no failure may be passed over."""
        return self.kind == "ours"

    def missing(self) -> str | None:
        """Return why it cannot run here."""
        return None

    def version(self) -> str:
        return ""

    def settings(self) -> str:
        """Return the settings that matter for a comparison. It must have been started."""
        return ""

    def start(self, directory: Path) -> None:
        """Start it in an empty folder, and write the keys that the loads read."""
        raise NotImplementedError

    def warm_up(self) -> None:
        """Do what it needs once, before the first load that counts."""

    def stop(self) -> None:
        raise NotImplementedError

    def pids(self) -> list[int]:
        raise NotImplementedError

    def load(self, work: Work, seconds: float) -> Sample:
        raise NotImplementedError

    def fail_over(self) -> float:
        """Kill the leader and start it again. Return the seconds until a write was acknowledged."""
        raise NotImplementedError


def retried[T](
    service: Service, call: Callable[[], T], errors: tuple[type[Exception], ...] | None = None
) -> T:
    """Call up to `TRIES` times while `call` raises one of `errors`, and print each such failure.

    By default, these are the errors of a peer that stalls or breaks off, and none of ours.
    """
    if errors is None:
        errors = () if service.runs_our_code else (RuntimeError, AssertionError)
    for _ in range(TRIES - 1):
        try:
            return call()
        except errors as error:
            progress(f"Trying {service.name} again after this failure: {error}")
    return call()


class Client(Service):
    """Another way to reach a store, which may also be a contestant itself."""

    def __init__(self, store: Service, name: str) -> None:
        self._store, self.name = store, name
        self.kind, self.guarantee = store.kind, store.guarantee

    @property
    def store(self) -> Service:
        return self._store

    def missing(self) -> str | None:
        return self._store.missing()

    def pids(self) -> list[int]:
        return self._store.pids()


class Members(Service):
    """A store of several processes, each started by a command of its own."""

    member_count = 3

    def __init__(self) -> None:
        self.directory = Path()
        self._processes: dict[int, subprocess.Popen[bytes]] = {}

    def command(self, member: int) -> list[str]:
        raise NotImplementedError

    def place(self, member: int) -> Place:
        return HERE

    def launch(self, member: int) -> None:
        folder = self.directory / f"member-{member}"
        folder.mkdir(parents=True, exist_ok=True)
        with (folder / "log").open("ab") as log:
            self._processes[member] = self.place(member).popen(
                self.command(member), stdout=log, stderr=subprocess.STDOUT, cwd=folder
            )

    def stop(self) -> None:
        for process in self._processes.values():
            process.kill()
        for process in self._processes.values():
            process.wait()

    def kill(self, member: int) -> None:
        self._processes[member].kill()
        self._processes[member].wait()

    def pids(self) -> list[int]:
        return [process.pid for process in self._processes.values()]
