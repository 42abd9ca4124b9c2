"""A program with replicated objects that runs with every release, in a process of its own."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

#: It evaluates each line of its input.
PROGRAM = """\
import enum, json, sys, threading, time
from collections import Counter, deque
from dataclasses import dataclass, field
from ringleader import limits

limits.MEMBER_ELECTION_MS = 3000  # a release runs as plain Python, which is slow on a busy machine
limits.SHARD_SNAPSHOT_BYTES_MIN, limits.SHARD_KEEP_ENTRIES = 4096, 8
limits.OBJECT_KEY_MS = 2**42  # the archives grow older, and their idempotency keys must not expire
from ringleader.replicated import command, connect, now, query, replicate

class State(enum.Enum):
    OPEN = 1
    DONE = 2

@dataclass
class Order:
    id: str
    state: State = State.OPEN
    at: float = 0.0

@dataclass
class Book:
    orders: dict[str, Order] = field(default_factory=dict)
    ids: list[str] = field(default_factory=list)

    @command
    def add(self, order: Order) -> int:
        self.orders[order.id] = order
        order.at = now()
        if self.ids:
            self.orders[self.ids[-1]].state = State.DONE
        self.ids.append(order.id)
        return len(self.ids)

    @query
    def all(self) -> list[Order]:
        return [self.orders[id] for id in self.ids]

if json.loads(sys.argv[2]):  # release 0.3.0 lacks these types, and idempotency keys
    @dataclass
    class Book(Book):
        counts: Counter[int] = field(default_factory=Counter)
        line: deque[str] = field(default_factory=deque)
        shelves: dict[str, set[int]] = field(default_factory=dict)

        @command
        def add(self, order: Order) -> int:
            if len(self.ids) % 20 == 0:  # the release logs these whole, and runs as plain Python
                numbers = range(len(self.counts), len(self.counts) + (1 if self.ids else 70))
                self.counts.update(numbers)
                self.shelves.setdefault("all", set()).update(numbers)
            self.line.append(order.id)
            return super().add(order)

        @query
        def all(self) -> list[Order]:
            numbers = [*range(70 + (len(self.ids) - 1) // 20)] if self.ids else []
            assert [*self.counts.elements()] == sorted(self.shelves.get("all", ())) == numbers
            assert [*self.line] == self.ids
            return super().all()

if replays := json.loads(sys.argv[3]):  # its first item is the class's `__replay__`
    class Book:
        if replays[0] is not None:
            __replay__ = replays[0]

        def __init__(self):
            self.orders = []

        def snapshot(self) -> list[Order]:
            return self.orders

        def restore(self, state: list[Order]) -> None:
            self.orders = state

        @command
        def add(self, order: Order) -> int:
            self.orders.append(order)
            if order.state is State.DONE:
                raise ValueError
            return len(self.orders)

        @query
        def all(self) -> list[Order]:
            return self.orders

def fail(id):
    try:
        book.add(Order(id, State.DONE))
    except ValueError:
        return True

def load(name):
    while not stop.wait(0.2):
        id = f"{name}.{len(results)}"
        results[id] = book.add(Order(id))

def history():
    return [(it.id, it.state.name) for it in book.all.local()]

options, results, stop = json.loads(sys.argv[1]), {}, threading.Event()
it = connect(Book, **options) if "addresses" in options else replicate(Book, **options).start()
book = it.get(timeout=120)
for line in sys.stdin:
    print(json.dumps(eval(line)), flush=True)
"""


class Program:
    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process = process

    def __call__(self, expression: str) -> Any:
        assert self.process.stdout is not None
        print(expression, file=self.process.stdin, flush=True)
        return json.loads(self.process.stdout.readline())


@contextmanager
def program(
    root: Path,
    options: dict[str, Any],
    old: Path | None = None,
    *,
    has_all_types: bool = True,
    replays: tuple[bool | None, ...] = (),
) -> Iterator[Program]:
    """Run a member or a client in `root`, with the release in `old`, and kill it at the end.

    With `replays`, its class has its own `snapshot`.
    """
    environment = os.environ | ({"PYTHONPATH": str(old), "RINGLEADER_PURE": "1"} if old else {})
    line = [sys.executable, "-c", PROGRAM, *map(json.dumps, (options, has_all_types, replays))]
    pipes: Any = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "encoding": "utf-8"}
    with subprocess.Popen(line, cwd=root, env=environment, **pipes) as process:
        try:
            yield Program(process)
        finally:
            process.kill()
