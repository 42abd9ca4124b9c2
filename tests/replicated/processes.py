"""Members in processes of their own, and callers that record the outcome of every command.

The processes are forked from a server that has imported everything, so a restart is cheap.
"""

import logging
import multiprocessing
import random
import threading
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any, Self

from support.ports import free_ports

from ringleader.replicated import (
    Member,
    OutcomeUnknown,
    Table,
    Unavailable,
    client_token,
    command,
    connect,
    new_secret,
    query,
    replicate,
)
from ringleader.runtime import snapshot_policy
from ringleader.runtime.host import SYSTEM, LogSizes

WAIT_S = 60.0
#: The mean pause of a caller between two commands.
PAUSE_S = 0.05
_FORKS = multiprocessing.get_context("forkserver")


@dataclass
class Ledger:
    """A counter that remembers which command has caused each step."""

    ids: list[str] = field(default_factory=list)
    notes: dict[str, int] = field(default_factory=dict)

    @command
    def add(self, id: str) -> int:
        self.ids.append(id)
        return len(self.ids)

    @command
    def fill(self, first: int, count: int) -> None:
        self.notes |= {f"key {key}": key for key in range(first, first + count)}

    @command
    def count_bytes(self, key: str, data: bytes) -> None:
        self.notes[key] = len(data)

    @query
    def sizes(self) -> tuple[int, int]:
        return len(self.ids), len(self.notes)

    @query
    def history(self) -> list[str]:
        return self.ids


@dataclass
class Ledger2(Ledger):
    limit: int = 100

    @classmethod
    def upgrade(cls, old: Ledger) -> Self:
        return cls(ids=old.ids, notes=old.notes)


@dataclass
class Job:
    text: str = "some text"
    tries: int = 0


@dataclass
class Jobs:
    jobs: dict[int, Job] = field(default_factory=dict)

    @command(deadline=60)
    def fill(self, first: int, count: int) -> None:
        self.jobs.update({key: Job() for key in range(first, first + count)})

    @command
    def retry(self, key: int) -> int:
        self.jobs[key].tries += 1
        return self.jobs[key].tries


@dataclass
class LazyJobs(Jobs):
    jobs: Table[int, Job] = field(default_factory=Table)  # type: ignore[assignment]


def call_until(stop: threading.Event, ledger: Ledger, journal: Path, caller: str) -> None:
    """Send commands with unique ids. The journal gets a line before and after each of them."""
    with journal.open("ab", buffering=0) as file:
        number = 0
        while not stop.wait(random.uniform(0, 2 * PAUSE_S)):
            id = f"{caller}.{(number := number + 1)}"
            file.write(f"{id} killed\n".encode())  # the outcome, unless another line follows
            try:
                outcome = str(ledger.add(id))
            except Unavailable:
                outcome = "refused"
            except OutcomeUnknown:
                outcome = "unknown"
            except Exception as error:
                outcome = f"raised {error!r}"
            file.write(f"{id} {outcome}\n".encode())


def check(journal: Path, history: list[str]) -> Counter[str]:
    """Compare the callers' outcomes with the commands that have applied, and count them."""
    outcomes = dict(line.split(" ", 1) for line in journal.read_text("utf-8").splitlines())
    positions = {id: str(position) for position, id in enumerate(history, 1)}
    twice = [id for id, count in Counter(history).items() if count > 1]
    assert not twice, f"these commands have applied twice: {twice[:5]}"
    assert positions.keys() <= outcomes.keys(), "a command has applied that nobody has sent"
    counts: Counter[str] = Counter()
    for id, outcome in outcomes.items():
        position = positions.get(id)
        if outcome in ("unknown", "killed"):
            counts[f"{outcome}, {'applied' if position else 'not applied'}"] += 1
        else:
            assert outcome == (position or "refused"), f"{id} got {outcome}, but is at {position}"
            counts["acknowledged" if position else "refused"] += 1
    return counts


def _serve(
    pipe: Connection, cls: type, arguments: dict[str, Any], journal: Path, caller: str
) -> None:
    """Run a member, and call the functions that arrive on the pipe with it, until that closes."""
    logging.basicConfig(filename=journal.with_name(f"{arguments['me']}.log"), level=logging.INFO)
    if caller:
        SYSTEM.sizes = LogSizes(snapshot_bytes_min=2_000, keep_entries_max=10)
        snapshot_policy.SHARD_SNAPSHOT_DIVISOR = 2**30
    member: Member[Any] = replicate(cls, **arguments).start()
    stop = threading.Event()
    given = (stop, member.get(timeout=1), journal, caller)
    calling = threading.Thread(target=call_until, args=given, daemon=True)
    if caller:
        member._service.checkpoints.period_s = 0.5
        calling.start()
    while (function := pipe.recv()) is not None:
        stop.set()
        if caller:
            calling.join()
        pipe.send(function(member))
    member.stop()


def status(member: Member[Ledger]) -> dict[str, Any]:
    member.wait_ready(WAIT_S)
    return member.status()


def local_history(member: Member[Ledger]) -> list[str]:
    return member.get().history.local()


def local_notes(member: Member[Ledger]) -> int:
    """Return the number of notes in the member's own replica, without asking the leader."""
    machine = member._calls.machines.get(0)
    sizes = member._service.catalog.newest.methods["sizes"]
    result = machine and machine.query(sizes.fingerprint, "", sizes.pack((), {}))
    return int(sizes.unpack(result)[1]) if result else 0


def names(member: Member[Ledger]) -> list[str]:
    return [node.name for node in member._node.runtime.config.nodes]


def snapshot_index(member: Member[Ledger]) -> int:
    return int(member._node.runtime.router.local_replicas[0].snapshot_index)


def take_snapshot(member: Member[Ledger]) -> None:
    member._node.call(member._node.runtime.router.local_replicas[0].take_snapshot)


def drop_log(member: Member[Ledger]) -> bool:
    """Delete the beginning of the log, so that an empty replica needs a snapshot."""
    replica = member._node.runtime.router.local_replicas[0]
    return bool(member._node.call(lambda: replica.compact_through(1)))


def upgrade(member: Member[Ledger]) -> None:
    member.upgrade()


class Processes:
    """Members with TLS and client ports, and a client. A member d can join a, b and c.

    Args:
        initial: the names of the first members.
        is_busy: each member has a caller until it is first asked something, and takes a snapshot
            after every few dozen commands. Its log is then so short that others need snapshots.
    """

    def __init__(
        self,
        root: Path,
        consensus: str,
        cls: type = Ledger,
        *,
        initial: str = "abc",
        is_busy: bool = False,
    ) -> None:
        _FORKS.set_forkserver_preload(["ringleader.replicated", "uvloop", __name__])
        self._initial, names = initial, sorted({*initial, "d"})
        ports = free_ports(2 * len(names))
        self.journal = root / "journal"
        self.journal.touch()
        self.peers = {name: f"127.0.0.1:{it}" for name, it in zip(names, ports, strict=False)}
        self._ports = dict(zip(names, ports[len(names) :], strict=True))
        self._root, self._cls, self._is_busy = root, cls, is_busy
        self._common = {"secret": new_secret(), "consensus": consensus}
        self._running: dict[str, tuple[Any, Connection]] = {}
        addresses = [f"127.0.0.1:{port}" for port in self._ports.values()]
        self.client = connect(cls, addresses, token=client_token(self._common["secret"]))

    def __enter__(self) -> Self:
        self.start(self._initial, self._cls, self._initial)
        return self

    def __exit__(self, *_: object) -> None:
        self.client.close()
        for process, pipe in self._running.values():
            process.kill()
            process.join()
            pipe.close()

    def start(self, names: str, cls: type = Ledger, listed: str = "abc", **more: Any) -> None:
        for name in names:
            members = {each: self.peers[each] for each in listed}
            arguments = {"me": name, "members": members, "directory": self._root / name}
            arguments |= {"port": self._ports[name], **self._common, **more}
            caller = f"{name}{time.monotonic_ns():x}" if self._is_busy else ""
            pipe, other_end = _FORKS.Pipe()
            given = (other_end, cls, arguments, self.journal, caller)
            process = _FORKS.Process(target=_serve, args=given, daemon=True)
            process.start()
            other_end.close()
            self._running[name] = process, pipe

    def kill(self, names: str) -> None:
        """Send SIGKILL to these members at once. None of them may have ended by itself."""
        for name in names:
            self._running[name][0].kill()
        assert [self._join(name) for name in names] == [-9] * len(names)

    def reap(self) -> str:
        """Return the names of the members that have ended by themselves, and forget those."""
        ended = [name for name, (process, _) in self._running.items() if not process.is_alive()]
        for name in ended:
            self._join(name)
        return "".join(ended)

    def stop(self, name: str) -> None:
        self._running[name][1].send(None)
        assert self._join(name) == 0

    def _join(self, name: str) -> int:
        process, pipe = self._running[name]
        process.join(WAIT_S)
        code = process.exitcode
        process.close()
        pipe.close()
        del self._running[name]
        return int(code)

    def ask(self, name: str, function: Any) -> Any:
        """Return `function(member)` from a member's process."""
        pipe = self._running[name][1]
        pipe.send(function)
        assert pipe.poll(2 * WAIT_S), f"{name} does not answer"
        return pipe.recv()

    @contextmanager
    def calling(self, *timeouts: float) -> Iterator[None]:
        """Run a caller with each of these timeouts through the client."""
        stop = threading.Event()
        with ThreadPoolExecutor(len(timeouts)) as pool:
            callers = [
                pool.submit(call_until, stop, self.client.get(timeout=it), self.journal, f"k{n}")
                for n, it in enumerate(timeouts)
            ]
            try:
                yield
            finally:
                stop.set()
            for caller in callers:
                caller.result()
