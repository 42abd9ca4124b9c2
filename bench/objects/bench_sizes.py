"""What a call of an object with large tables costs, beside the same call of a small one.

The members run in this process. *Work* is the time that the leader spends on a call: loading what
the method uses, running it, and encoding its changes. The commit would hide that, and is left out.
"""

import asyncio
import contextlib
import gc
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from support.ports import free_ports

from bench.cluster.loads import Times, TimesResult
from bench.objects.bench_objects import OURS, Goal, Row, verdict
from bench.support.cases import progress, scaled
from bench.support.harness import Record
from ringleader.replicated import (
    Member,
    StateError,
    Table,
    TableQueue,
    TableSet,
    command,
    now,
    query,
    replicate,
    set_alarm,
)

SMALL = "the same with 100 items"
RECORDS, ITEMS = scaled(1_000_000, 1_000), scaled(100_000, 300)
ROUNDS, CALLS = scaled(5, 1), scaled(50, 5)
#: A failover gives one sample of a single commit, which varies by more than the goal allows.
FAILOVERS = scaled(15, 1)
PIECE = 10_000
CONTAINERS = ("TableSet", "TableQueue", "Table", "nested Table")


@dataclass
class Job:
    text: str = "some text"
    tries: int = 0


@dataclass
class Everything:
    total: int = 0
    jobs: Table[int, Job] = field(default_factory=Table)
    seen: TableSet[int] = field(default_factory=TableSet)
    line: TableQueue[Job] = field(default_factory=TableQueue)
    used: Table[int, Job] = field(default_factory=Table)
    nested: dict[str, Table[int, Job]] = field(default_factory=dict)

    @command(deadline=60)
    def fill(self, what: str, first: int, count: int) -> None:
        for key in range(first, first + count):
            if what == "alarms":
                set_alarm(str(key), now() + 86_400 + key, self.retry, key, False)
            elif what == "jobs":
                self.jobs[key] = Job()
            else:
                self.seen.add(key)
                self.line.append(Job())
                self.used[key] = Job()
                self.nested.setdefault("inner", Table())[key] = Job()

    @command
    def retry(self, key: int, is_undone: bool) -> None:
        self.jobs[key].tries += 0.5 if is_undone else 1  # type: ignore[assignment]

    @command
    def finish(self, key: int) -> None:
        del self.jobs[key]

    @command
    def use(self, container: str, key: int) -> None:
        if container == "TableSet":
            self.seen.remove(key)
            self.seen.add(key)
        elif container == "TableQueue":
            self.line.append(self.line.popleft())
        elif container == "Table":
            self.used.move_to_end(key)
        elif container == "nested Table":
            self.nested["inner"][key].tries += 1
        else:
            self.total += 1

    @query
    def size(self) -> int:
        return len(self.jobs)


def fill(member: Member[Everything], name: str, what: str, count: int) -> None:
    for first in range(0, count, PIECE):
        member.get(name, timeout=120).fill(what, first, min(PIECE, count - first))


def show(record: Record, key: str, row: Row, values: dict[str, list[float]]) -> None:
    entries = {
        name: Times(name, each, kind="ours" if name == OURS else "floor")
        for name, each in sorted(values.items(), key=lambda it: it[0] != OURS)  # as pages expect
    }
    verdicts = [verdict(row, goal, entries) for goal in row.goals]
    found = TimesResult(row.title, row.unit, [*entries.values()], [], verdicts)
    record(f"times of {key}", found.as_json(), found.seconds())


def work_us(member: Member[Everything], method: str, calls: Callable[[], int]) -> float:
    """Return the leader's mean work for some calls, given a function that returns their number."""
    before = member.status()["objects"]["methods"][method]["seconds"]
    count = calls()
    return (member.status()["objects"]["methods"][method]["seconds"] - before) / count * 1e6


def test_one_item(record: Record) -> None:
    sizes = {OURS: ITEMS, SMALL: 100}
    with replicate(Everything) as member:
        for name, size in sizes.items():
            fill(member, name, "containers", size)
        for container in (*CONTAINERS, "int"):
            values = defaultdict(list)
            for turn in range(2 * ROUNDS):
                name = (OURS, SMALL)[turn % 2]

                def calls(name: str = name, container: str = container, turn: int = turn) -> int:
                    for at in range(turn * CALLS, (turn + 1) * CALLS):
                        member.get(name).use(container, at * 7919 % sizes[name])
                    return CALLS

                values[name].append(work_us(member, "use", calls))
            what = f"one item of the {container} with" if container != "int" else "an int beside"
            row = Row(f"The work for {what} {ITEMS:,} items", "µs", (Goal(2, SMALL),))
            show(record, container, row, values)


def test_failover(record: Record) -> None:
    peers = {name: f"127.0.0.1:{port}" for name, port in zip("abc", free_ports(3), strict=True)}
    values: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    with tempfile.TemporaryDirectory() as root, contextlib.ExitStack() as stack:

        def start(name: str) -> Member[Everything]:
            member = replicate(Everything, me=name, members=peers, directory=Path(root, name))
            stack.callback(member.start().stop)
            return member

        members = {name: start(name) for name in peers}
        progress(f"Filling an object with {RECORDS:,} records.")
        for name, size in ((OURS, RECORDS), (SMALL, 100), ("other", 100)):
            fill(members["a"], name, "jobs", size)
        for turn in range(FAILOVERS):
            for member in members.values():
                member.wait_ready(120)
            leader = members["a"].status()["shards"][0]["leader"]
            members.pop(leader).stop()
            caller = next(iter(members.values()))
            for _ in range(3):  # these wait for the election, and for the new leader's first turns
                caller.get("other", timeout=120).retry(1, False)
            for key, is_undone in (("first", False), ("undo", True)):
                for name in (OURS, SMALL)[:: 1 if turn % 2 else -1]:
                    began_s = time.perf_counter()
                    with contextlib.suppress(StateError):
                        caller.get(name).retry(turn, is_undone)
                    values[key][name].append((time.perf_counter() - began_s) * 1e3)
            members[leader] = start(leader)
    for key, title in (("first", "The first command"), ("undo", "A command that is undone")):
        row = Row(f"{title} after a failover, with {RECORDS:,} records", "ms", (Goal(2, SMALL),))
        show(record, key, row, values[key])


def test_idle_alarms(record: Record) -> None:
    values, without = defaultdict(list), "the same without alarms"
    for name, count in ((without, 0), (OURS, ITEMS)):
        with replicate(Everything) as member:
            fill(member, "", "jobs", 1)
            fill(member, "", "alarms", count)
            time.sleep(scaled(2.0, 0.0))
            for _ in range(ROUNDS):
                began_s, seconds = time.process_time(), scaled(1.0, 0.2)
                time.sleep(seconds)
                values[name].append((time.process_time() - began_s) / seconds * 1e3)
    title = f"CPU time in each second of an idle member with {ITEMS:,} alarms"
    show(record, "alarms", Row(title, "ms", (Goal(1.2, without),)), values)


def test_memory_of_a_queue(record: Record) -> None:
    async def blocks_after(queue: Any, first: int, count: int) -> int:
        for at in range(first, first + count, 100):
            await queue.fill.aio("jobs", at, 100)
            await asyncio.gather(*map(queue.finish.aio, range(at, at + 100)))
        gc.collect()
        return sys.getallocatedblocks()

    with replicate(Everything) as member:
        queue = member.get()
        queue.size()
        before = asyncio.run(blocks_after(queue, 0, 1000))
        grown = asyncio.run(blocks_after(queue, 1000, ITEMS)) - before
    row = Row(f"Memory left by each of {ITEMS:,} finished jobs", "blocks", (Goal(0.05),))
    show(record, "memory", row, {OURS: [max(grown, 1) / ITEMS]})
