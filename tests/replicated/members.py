"""A class to replicate, and members of it that run in the test's own process."""

import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Self

from runtime.counter import TIMEOUT_S, wait_for
from support.ports import free_ports

from ringleader.replicated import Member, command, new_secret, query, replicate

#: What the member with this name adds to each number, as if its code had been edited.
SKEW: dict[str, int] = {}
#: `Counter.block` returns only while this is set.
UNBLOCKED = threading.Event()
#: `Counter.call_handle` uses the first of these.
HANDLES: list[Any] = []


@dataclass
class Counter:
    total: int = 0
    notes: list[str] = field(default_factory=list)

    @command
    def add(self, number: int) -> int:
        self.total += number + SKEW.get(threading.current_thread().name[-1], 0)
        return self.total

    @command
    def note(self, text: str) -> list[str]:
        self.notes.append(text)
        return self.notes

    @command
    def fail(self) -> None:
        raise KeyError("no such thing")

    @command
    def block(self) -> None:
        UNBLOCKED.wait()

    @command
    def call_handle(self) -> int:
        return int(HANDLES[0].value())

    @query
    def value(self) -> int:
        return self.total

    @query
    def share(self, amount: int) -> int:
        return amount // self.total

    def unmarked(self) -> int:
        return self.total


@dataclass
class ReplayedCounter(Counter):
    __replay__ = True


@dataclass
class Counter2(Counter):
    limit: int = 100

    @classmethod
    def upgrade(cls, old: Counter) -> Self:
        if old.notes == ["unconvertible"]:
            raise ValueError("this one cannot be converted")
        return cls(total=old.total, notes=old.notes)

    @command
    def set_limit(self, limit: int) -> int:
        self.limit = limit
        return limit


@dataclass
class Counter2Alone(Counter):
    """`Counter2` as it is once the old class has been deleted."""

    limit: int = 100
    set_limit = Counter2.set_limit


class Cluster:
    """Members with one secret on loopback. The letters a to e have addresses."""

    def __init__(
        self, root: Path, initial: str = "abc", cls: type = Counter, **common: Any
    ) -> None:
        self.root, self.initial, self.cls = root, initial, cls
        self.common = {"secret": new_secret(), **common}
        ports = zip("abcde", free_ports(5), strict=True)
        self.addresses = {name: f"127.0.0.1:{port}" for name, port in ports}
        self.members: dict[str, Member[Any]] = {}

    def __getitem__(self, name: str) -> Member[Any]:
        return self.members[name]

    def make(
        self, name: str, cls: type | None = None, listed: str = "", **more: Any
    ) -> Member[Any]:
        members = {each: self.addresses[each] for each in listed or self.initial}
        given = {"me": name, "members": members, "directory": self.root / name}
        if name in self.members:
            self.stop(name)
        self.members[name] = replicate(cls or self.cls, **given | self.common | more)
        return self.members[name]

    def start(
        self, name: str, cls: type | None = None, listed: str = "", **more: Any
    ) -> Member[Any]:
        member = self.make(name, cls, listed, **more).start()
        member._service.checkpoints.period_s = self.checkpoint_s
        return member

    checkpoint_s = 60.0

    def stop(self, names: str = "") -> None:
        members = [self.members.pop(name) for name in names or [*self.members]]
        with ThreadPoolExecutor(5) as pool:
            list(pool.map(Member.stop, members))

    def wait_ready(self) -> None:
        for member in self.members.values():
            member.wait_ready(TIMEOUT_S)

    def leader(self) -> str:
        """Return the member that leads shard 0."""

        def find() -> str | None:
            for name, member in self.members.items():
                replica = member._node.runtime.router.local_replicas[0]
                if replica is not None and replica.leads:
                    return name
            return None

        return str(wait_for(find, "a leader"))

    def followers(self) -> str:
        return "".join(self.members).replace(self.leader(), "")


@contextmanager
def running(root: Path, initial: str = "abc", **common: Any) -> Iterator[Cluster]:
    cluster = Cluster(root, initial, **common)
    try:
        for name in initial:
            cluster.start(name)
        cluster.wait_ready()
        yield cluster
    finally:
        cluster.stop()


@contextmanager
def adding(member: Member[Any], threads: int = 4, name: str = "") -> Iterator[list[int]]:
    """Add 1 again and again from some threads. Yield the results, and raise if a call failed."""
    results: list[int] = []
    stop, counter = threading.Event(), member.get(name, timeout=TIMEOUT_S)

    def work() -> None:
        while not stop.wait(0.005):
            results.append(counter.add(1))

    with ThreadPoolExecutor(threads) as pool:
        workers = [pool.submit(work) for _ in range(threads)]
        try:
            wait_for(lambda: results, "the first result")
            yield results
            count = len(results)
            wait_for(lambda: len(results) > count + threads, "further results")
        finally:
            stop.set()
        for worker in workers:
            worker.result()
