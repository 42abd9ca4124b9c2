"""One of three processes that replicate a counter, which also makes the calls and times them.

    python -m bench.objects.member LIBRARY DIRECTORY

It reads lines of JSON, `[method, arguments...]`, and answers each with one line. The first method
is `start`. It ends when its input does. The results of all calls are checked, outside the time.
"""

import asyncio
import importlib
import json
import os
import sys
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from itertools import pairwise
from pathlib import Path
from random import Random
from statistics import median
from time import perf_counter
from typing import Any

from bench.objects.yardstick import Yardstick

#: How long a call waits, in both libraries.
TIMEOUT_S = 3.0
#: The range from which our members draw their election timeouts.
EQUAL_TIMEOUTS = {"raftMinTimeout": 0.5, "raftMaxTimeout": 1.0}
#: The settings of PySyncObj in addition to its journal and dump file, by the name in the tables.
PYSYNCOBJ: dict[str, dict[str, Any]] = {
    "PySyncObj": {},
    "batching off": {"appendEntriesUseBatch": False, **EQUAL_TIMEOUTS},
    "1 ms ticks": {"autoTickPeriod": 0.001, "appendEntriesPeriod": 0.002, **EQUAL_TIMEOUTS},
}
#: The name of our members that replicate a dict, and the size of its values.
DICT = "ringleader with a dict"
VALUE_BYTES = 100


class Library(ABC):
    """Puts loads on a replicated counter.

    Attributes:
        add: adds a number, blocks, and returns the new total.
        errors: what `add` raises if a call fails.
        results: the totals that the calls of the current load have returned.
        failures: an item for each call of the current load that has failed.
    """

    add: Callable[[int], int]
    errors: tuple[type[Exception], ...]

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.results: list[int] = []
        self.failures: list[object] = []
        self._before = 0

    @abstractmethod
    def start(self, me: int, ports: list[int], secret: str) -> None:
        """Listen on the port of this member, and look for the others."""

    @abstractmethod
    def role(self) -> str:
        """Return "leader" or "follower" once this member is ready, and "" until then."""

    @abstractmethod
    def total(self) -> int:
        """Return the total of this member's replica."""

    @abstractmethod
    def pending(self, count: int, seconds: float) -> float:
        """Keep `count` commands pending, and return the commands a second."""

    def cpu_seconds(self) -> float:
        """Return the CPU time of this process and of its children, which may write snapshots."""
        times = os.times()
        return time.process_time() + times.children_user + times.children_system

    def begin(self) -> None:
        """Begin a load."""
        self.results, self.failures = [], []
        self._before = self.add(0)

    def check(self) -> dict[str, int]:
        """Verify that each answered call of a load counted once, and return the numbers."""
        total, answered, failed = self.add(0), len(self.results), len(self.failures)
        assert len(set(self.results)) == answered, "two calls got the same result"
        assert self._before < min(self.results) <= max(self.results) <= total, "a wrong result"
        assert answered <= total - self._before <= answered + failed, "the total is wrong"
        return {"total": total, "answered": answered, "failed": failed}

    def _calls_until(self, end_s: float) -> list[float]:
        """Make one call after another, and return when each was answered."""
        add, results, answered_s = self.add, self.results, [perf_counter()]
        while answered_s[-1] < end_s:
            try:
                results.append(add(1))
            except self.errors as error:
                self.failures.append(error)
                if perf_counter() > end_s + TIMEOUT_S:
                    raise
            else:
                answered_s.append(perf_counter())
        return answered_s

    def _in_threads(self, count: int, seconds: float) -> list[float]:
        """Call from several threads, and return the start and the times of all answers."""
        begun_s = perf_counter()
        with ThreadPoolExecutor(count) as pool:
            threads = list(pool.map(self._calls_until, [begun_s + seconds] * count))
        return [begun_s, *(at for times in threads for at in times[1:])]

    def serial(self, seconds: float) -> float:
        """Return the median seconds of one caller's commands."""
        times = self._calls_until(perf_counter() + seconds)
        return median(end - begin for begin, end in pairwise(times))

    def threads(self, count: int, seconds: float) -> float:
        """Return the commands a second of `count` threads."""
        begun_s, *times = self._in_threads(count, seconds)
        return len(times) / (max(times) - begun_s)

    def pause(self, count: int, seconds: float) -> float:
        """Return the longest time in which none of `count` threads got an answer."""
        times = sorted(self._in_threads(count, seconds))
        return max(end - begin for begin, end in pairwise(times))


class Ringleader(Library):
    """Uses the public API with its default settings: mutual TLS, and a sync for each write."""

    def start(self, me: int, ports: list[int], secret: str) -> None:
        from ringleader.limits import MEMBER_ELECTION_MS
        from ringleader.replicated import command, query

        assert [*EQUAL_TIMEOUTS.values()] == [MEMBER_ELECTION_MS / 1000, MEMBER_ELECTION_MS / 500]

        @dataclass
        class Counter:
            total: int = 0

            @command
            def add(self, number: int) -> int:
                self.total += number
                return self.total

            @query
            def value(self) -> int:
                return self.total

        self._replicate(Counter, me, ports, secret)
        self.counter = self.member.get(timeout=TIMEOUT_S)
        self.add = self.counter.add

    def _replicate(self, cls: type, me: int, ports: list[int], secret: str) -> None:
        from ringleader.errors import OutcomeUnknown, Unavailable
        from ringleader.replicated import replicate

        members = {f"m{number}": f"127.0.0.1:{port}" for number, port in enumerate(ports)}
        self.member: Any = replicate(
            cls, me=f"m{me}", members=members, directory=self.directory, secret=secret
        ).start()
        self.errors = OutcomeUnknown, Unavailable

    def role(self) -> str:
        return self.member.status()["shards"][0]["role"] if self.member.ready else ""

    def total(self) -> int:
        return self.counter.value.local()

    def pending(self, count: int, seconds: float) -> float:
        """Await the commands in `count` tasks of asyncio's own event loop."""
        add, results, begun_s = self.counter.add, self.results, perf_counter()
        end_s = begun_s + seconds

        async def calls() -> None:
            results.append(await add.aio(1))
            while perf_counter() < end_s:
                results.append(await add.aio(1))

        async def tasks() -> None:
            await asyncio.gather(*(calls() for _ in range(count)))

        asyncio.run(tasks())
        return len(results) / (perf_counter() - begun_s)

    def queries(self, is_local: bool, seconds: float) -> float:
        """Return the median seconds of a query. Local ones are timed a hundred at a time."""
        value, lap = (self.counter.value.local, 100) if is_local else (self.counter.value, 1)
        total, times, results = self.add(0), [perf_counter()], []
        while times[-1] < times[0] + seconds:
            for _ in range(lap):
                results.append(value())
            times.append(perf_counter())
        assert set(results) == {total}, "a query has a wrong result"
        return median(end - begin for begin, end in pairwise(times)) / lap


class RingleaderDict(Ringleader):
    """Replicates tables. Each command replaces the value of one key, and counts."""

    def start(self, me: int, ports: list[int], secret: str) -> None:
        from ringleader.replicated import Table, command, query

        @dataclass
        class Items:
            total: int = 0
            items: Table[str, bytes] = field(default_factory=Table)

            @command(deadline=60)
            def extend(self, count: int) -> None:
                numbers = range(len(self.items), len(self.items) + count)
                self.items.update({f"key {at}": os.urandom(VALUE_BYTES) for at in numbers})

            @command
            def put(self, key: str, value: bytes, number: int) -> int:
                if key not in self.items:
                    raise KeyError(key)
                self.items[key] = value
                self.total += number
                return self.total

            @query
            def value(self) -> int:
                return self.total

        Items.__annotations__["items"] = Table[str, bytes]  # the module does not know that name
        self._replicate(Items, me, ports, secret)

    def fill(self, name: str, count: int) -> None:
        """Give a new object `count` keys."""
        table = self.member.get(name, timeout=60)
        for first in range(0, count, 10_000):
            table.extend(min(10_000, count - first))

    def use(self, name: str, count: int) -> None:
        """Have the next loads change random keys of an object that has `count` of them."""
        put, random = self.member.get(name, timeout=60).put, Random(count)
        self.add = lambda number: put(
            f"key {random.randrange(count)}", random.randbytes(VALUE_BYTES), number
        )

    def snapshot(self) -> None:
        """Save a snapshot of this replica, as it does by itself when its log has grown."""
        node = self.member._node
        [replica] = node.runtime.shards
        index = replica.applied_index
        while replica.snapshot_index < index:
            node.call(replica.take_snapshot)
            time.sleep(0.05)

    def snapshot_pause(self) -> tuple[float, float]:
        """Return the longest seconds of one caller's commands during a snapshot, and its length."""
        longest_s, begun_s = 0.0, perf_counter()
        with ThreadPoolExecutor(1) as pool:
            saving = pool.submit(self.snapshot)
            while not (longest_s and saving.done()):
                longest_s = max(longest_s, self.longest(0.0))
            saving.result()
        return longest_s, perf_counter() - begun_s

    def longest(self, seconds: float) -> float:
        """Return the longest seconds of one caller's commands. It makes at least one."""
        times = [perf_counter()]
        while len(times) == 1 or times[-1] < times[0] + seconds:
            self.results.append(self.add(1))
            times.append(perf_counter())
        return max(end - begin for begin, end in pairwise(times))


class PySyncObj(Library):
    """Uses PySyncObj with a journal and a dump file. It encrypts nothing and syncs nothing."""

    def __init__(self, directory: Path, settings: dict[str, Any]) -> None:
        super().__init__(directory)
        self.settings = settings

    def start(self, me: int, ports: list[int], secret: str) -> None:
        from pysyncobj import SyncObj, replicated

        class Counter(SyncObj):
            def __init__(self, *args: Any) -> None:
                super().__init__(*args)
                self.total = 0

            @replicated
            def add(self, number: int) -> int:
                self.total += number
                return self.total

        counter = self._replicate(Counter, me, ports)
        self.add = lambda number: counter.add(number, sync=True, timeout=TIMEOUT_S)

    def _replicate(self, cls: type, me: int, ports: list[int]) -> Any:
        from pysyncobj import SyncObjConf, SyncObjException

        others = [f"127.0.0.1:{port}" for port in ports]
        files = {
            "journalFile": f"{self.directory}/journal",
            "fullDumpFile": f"{self.directory}/dump",
        }
        self.counter = cls(others.pop(me), others, SyncObjConf(**files, **self.settings))
        self.errors = (SyncObjException,)
        return self.counter

    def role(self) -> str:
        if not self.counter.isReady():
            return ""
        return "leader" if self.counter._isLeader() else "follower"

    def total(self) -> int:
        return self.counter.total

    def pending(self, count: int, seconds: float) -> float:
        """Make each call from the callback of an earlier one, which needs no other thread."""
        add, results, begun_s = self.counter.add, self.results, perf_counter()
        end_s, ended = begun_s + seconds, threading.Semaphore(0)

        def done(result: int, error: int) -> None:
            if error:
                self.failures.append(error)
            else:
                results.append(result)
            if perf_counter() < end_s:
                add(1, callback=done)
            else:
                ended.release()

        for _ in range(count):
            add(1, callback=done)
        for at in range(count):
            if not ended.acquire(timeout=seconds + TIMEOUT_S):
                self.failures += ["no callback"] * (count - at)
                break
        return len(results) / (perf_counter() - begun_s)


def serve(kinds: dict[str, Callable[[Path], Library | Yardstick]], peer: type[PySyncObj]) -> None:
    """Answer the requests of the input with the contestant that the command line names."""
    name, directory = sys.argv[1], Path(sys.argv[2])
    if name != "floor":  # the three processes import at the same time, and then start in order
        importlib.import_module("pysyncobj" if name in PYSYNCOBJ else "ringleader.replicated")
    member = peer(directory, PYSYNCOBJ[name]) if name in PYSYNCOBJ else kinds[name](directory)
    for line in sys.stdin:
        method, *arguments = json.loads(line)
        print(json.dumps(getattr(member, method)(*arguments)), flush=True)


if __name__ == "__main__":
    serve({"ringleader": Ringleader, DICT: RingleaderDict, "floor": Yardstick}, PySyncObj)
