"""Programs, directories and clients of each release go through a rolling upgrade under load."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest
from cluster.releases import (
    EIGHTH,
    ELEVENTH,
    FIFTH,
    NINTH,
    SEVENTH,
    SIXTH,
    TENTH,
    THIRTEENTH,
    TWELFTH,
    release,
)
from runtime.counter import wait_for
from support.ports import free_ports

pytestmark = pytest.mark.soak

#: The same program runs with both releases. It evaluates each line of its input.
PROGRAM = """\
import enum, json, sys, threading, time
from collections import Counter, deque
from dataclasses import dataclass, field
from ringleader import limits
from ringleader.replicated import command, connect, now, query, replicate

limits.MEMBER_ELECTION_MS = 3000  # a release runs as plain Python, which is slow on a busy machine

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
LOAD = "(caller := threading.Thread(target=load, args=[{!r}])).start()"


class Program:
    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process = process

    def __call__(self, expression: str) -> Any:
        assert self.process.stdout is not None
        print(expression, file=self.process.stdin, flush=True)
        return json.loads(self.process.stdout.readline())


@contextmanager
def program(
    root: Path, options: dict[str, Any], old: Path | None, commit: str, text: str = PROGRAM
) -> Iterator[Program]:
    environment = os.environ | ({"PYTHONPATH": str(old), "RINGLEADER_PURE": "1"} if old else {})
    line = [sys.executable, "-c", text, json.dumps(options), json.dumps(commit != FIFTH)]
    pipes: Any = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "encoding": "utf-8"}
    with subprocess.Popen(line, cwd=root, env=environment, **pipes) as process:
        try:
            yield Program(process)
        finally:
            process.kill()


@pytest.mark.soak(f"{THIRTEENTH}-paxos")
@pytest.mark.ci(f"{THIRTEENTH}-raft")
@pytest.mark.parametrize("consensus", ["raft", "paxos"])
@pytest.mark.parametrize(
    "commit", [FIFTH, SIXTH, SEVENTH, EIGHTH, NINTH, TENTH, ELEVENTH, TWELFTH, THIRTEENTH]
)
def test_a_rolling_upgrade_under_load(tmp_path: Path, commit: str, consensus: str) -> None:
    old, ports = release(commit, tmp_path / "old"), free_ports(6)
    peers = {name: f"127.0.0.1:{port}" for name, port in zip("abc", ports, strict=False)}
    with ExitStack() as stack:

        def start(name: str, source: Path | None) -> Program:
            options = {"me": name, "members": peers, "directory": name, "consensus": consensus}
            options["port"] = ports[3 + "abc".index(name)]  # type: ignore[assignment]
            return stack.enter_context(program(tmp_path, options, source, commit))

        def progress() -> None:
            for client in clients:
                count = client("len(results)")
                wait_for(lambda c=client, n=count: c("len(results)") > n + 5, "commands")

        members = {name: start(name, old) for name in "abc"}
        addresses = {"addresses": [f"127.0.0.1:{port}" for port in ports[3:]]}
        clients = [
            stack.enter_context(program(tmp_path, addresses, it, commit)) for it in (old, None)
        ]
        clients[0]("[book.add(Order(f'first.{at}')) for at in range(35)]")
        keyed = "it.get('keyed', timeout=120).add.with_key('key')(Order('once'))"
        assert commit == FIFTH or clients[0](keyed) == 1
        for name, client in zip(("old", "new"), clients, strict=True):
            client("book.all() and None")
            client(LOAD.format(name))
        for name in "abc":
            progress()
            members[name]("it.stop()")
            members[name] = start(name, None)
            members[name]("it.wait_ready(120)")
        if commit != FIFTH:  # until the upgrade is finished, a member can go back
            for source in (old, None):
                progress()
                members["a"]("it.stop()")
                members["a"] = start("a", source)
                members["a"]("it.wait_ready(120)")
                assert len(members["a"]("history()")) > 35
        replays = "it.status()['objects']['shards'][0]['replays']"
        assert all(member(replays) == (commit == FIFTH) for member in members.values())
        finish = [sys.executable, "-m", "ringleader", "cluster", "upgrade", "--finish", "--dir=a"]
        subprocess.run(finish, cwd=tmp_path, check=True, capture_output=True)
        wait_for(lambda: not any(member(replays) for member in members.values()), "the switch")
        progress()
        members["a"].process.kill()
        members["a"].process.wait()
        members["a"] = start("a", None)
        members["a"]("it.wait_ready(120)")
        progress()

        assert commit == FIFTH or [client(keyed) for client in clients] == [1, 1]
        results = {f"first.{at}": at + 1 for at in range(35)}
        for client in clients:
            assert client("caller.is_alive()"), "a call has failed"
            results |= client("stop.set() or caller.join() or results")
        ids = sorted(results, key=results.__getitem__)
        assert sorted(results.values()) == [*range(1, len(ids) + 1)]
        expected = [[id, "OPEN" if id == ids[-1] else "DONE"] for id in ids]
        for each in (*members.values(), *clients):
            wait_for(lambda it=each: it("history()") == expected, "the same history everywhere")
        members["b"]("it.backup('backup')")  # a majority confirms the checksum of the rows
        assert [it("it.status()['problems']") for it in members.values()] == [[]] * 3


#: With this release, its fields are lazy if the options say so.
STORE = """\
import json, sys
from collections import Counter, deque
from dataclasses import dataclass, field
from ringleader import replicated
from ringleader.replicated import command, now, query, replicate, set_alarm
from ringleader.replicated.testing import advance_clock

options = json.loads(sys.argv[1])
Map, Tally, Set, Queue = dict, Counter[int], set, deque
if options.pop("is_lazy"):
    Map, Tally = replicated.Table, replicated.Table[int, int]
    Set, Queue = replicated.TableSet, replicated.TableQueue

@dataclass
class Store:
    items: Map[str, int] = field(default_factory=Map)
    tally: Tally = field(default_factory=Tally)
    rooms: dict[str, Set[int]] = field(default_factory=dict)
    line: Queue[int] = field(default_factory=Queue)

    @command
    def go_on(self, count: int) -> int:
        room = self.rooms.setdefault("room", Set())
        for number in range(first := len(self.items), first + count):
            self.items[str(number)] = self.tally[number] = number
            room.add(number)
            self.line.appendleft(number)
        self.items["7"] = self.items.pop("7")
        return len(self.items)

    @command(atomic=True)
    def fail(self, is_due: bool) -> None:
        set_alarm("fail", now(), self.fail, True)
        assert not is_due

    @query
    def is_whole(self, count: int) -> bool:
        room, numbers = self.rooms["room"], [*range(count)]
        assert len(self.items) == len(self.tally) == len(room) == count
        assert all(self.items[str(it)] == self.tally[it] and it in room for it in numbers)
        return [*self.line] == numbers[::-1]

it = replicate(Store, **options).start()
store = it.get(timeout=120)
for line in sys.stdin:
    print(json.dumps(eval(line)), flush=True)
"""


def test_indexes_and_alarms_pass_between_release_0_5_and_plain_or_lazy_fields(
    tmp_path: Path,
) -> None:
    old, count = release(SEVENTH, tmp_path / "old"), 0
    for source, is_lazy in (
        (old, 0),
        (None, 0),
        (old, 0),
        (None, 1),
        (old, 0),
        (None, 1),
        (None, 0),
    ):
        options = {"directory": "data", "is_lazy": is_lazy}
        with program(tmp_path, options, source, SEVENTH, STORE) as member:
            for more in (300, 1, 1):
                count += more
                assert member(f"store.go_on({more})") == count
            assert member(f"store.is_whole({count})")
            if count == 2 * 302:
                member("store.fail(False) or [advance_clock(it, 601) for _ in range(12)]")
            if source is None:
                assert member("it.status()['objects']['shards'][0]['alarms_failed']") == 1
            member("it.stop()")


#: The options have the members of its enum.
SHOW = """\
import json, sys
from dataclasses import dataclass, field
from enum import IntEnum
from ringleader.replicated import Table, command, query, replicate

Tier = IntEnum("Tier", json.loads(sys.argv[1])["tiers"])

@dataclass
class Show:
    seats: Table[tuple[Tier, int], str] = field(default_factory=Table)

    @command(deadline=120)
    def sell(self, count: int, buyer: str) -> int:
        free = [at for at in range(count) if (Tier.STALLS, at) not in self.seats]
        self.seats.update({(Tier.STALLS, at): buyer for at in free})
        return len(free)

    @command(deadline=120)
    def keep_first_buyers(self) -> None:
        seats = Table()
        for seat, buyer in self.seats.items():
            seats.setdefault(seat, buyer)
        self.seats = seats

    @query(deadline=120)
    def buyers(self) -> str:
        return "".join(self.seats.values())

it = replicate(Show, directory="data").start()
sound, damaged = (it.get(name, timeout=120) for name in ("sound", "damaged"))
for line in sys.stdin:
    print(json.dumps(eval(line)), flush=True)
"""


def test_sound_and_damaged_tables_pass_between_release_0_6_and_this_one(tmp_path: Path) -> None:
    old = release(EIGHTH, tmp_path / "old")
    named = "[text.split()[4] for text in it.status()['warnings'] if 'damaged table' in text]"

    def run(source: Path | None, tiers: str, *expressions: str) -> list[Any]:
        with program(tmp_path, {"tiers": tiers}, source, EIGHTH, SHOW) as member:
            return [member(it) for it in (*expressions, "it.stop()")][:-1]

    assert run(old, "STALLS", "sound.sell(200, 'a')", "damaged.sell(200, 'a')") == [200, 200]
    assert run(old, "BOX STALLS", "damaged.sell(200, 'b')") == [200]
    for count, source in enumerate((None, old, None), 201):
        sales = [f"{show}.sell({count}, 'c')" for show in ("sound", "damaged")]
        assert run(source, "BOX STALLS", *sales, named) == [1, 1, [] if source else ["'damaged'"]]
    steps = "damaged.buyers()", "damaged.keep_first_buyers()", named, "damaged.buyers()"
    expected = ["a" * 200 + "b" * 200 + "ccc", None, [], "a" * 200 + "ccc"]
    assert run(None, "BOX STALLS", *steps) == expected


MAILING = """\
import json, sys
from dataclasses import dataclass, field
from ringleader.replicated import TableSet, command, connect, replicate

@dataclass
class Mailing:
    recipients: TableSet[int] = field(default_factory=TableSet)
    cursor: int | None = None

    @command(deadline=120)
    def begin(self, first: int, count: int) -> list[int]:
        self.recipients, self.cursor = TableSet(range(first, first + 300)), None
        return self.next_part(count) if count else []

    @command(deadline=120)
    def next_part(self, count: int) -> list[int]:
        self.cursor, part = self.recipients.scan(self.cursor, count)
        for recipient in part:
            self.recipients.remove(recipient)
        return part

options = json.loads(sys.argv[1])
is_client = "addresses" in options
it = connect(Mailing, **options) if is_client else replicate(Mailing, **options).start()
mailing = it.get(timeout=120)
for line in sys.stdin:
    print(json.dumps(eval(line)), flush=True)
"""


@pytest.mark.soak
def test_release_0_7_goes_on_with_a_scan_and_lists_its_names(tmp_path: Path) -> None:
    old, [port] = release(NINTH, tmp_path / "old"), free_ports(1)

    def run(source: Path | None, expression: str) -> Any:
        options, addresses = {"directory": "data", "port": port}, {"addresses": f"127.0.0.1:{port}"}
        with (
            program(tmp_path, options, source, NINTH, MAILING) as member,
            program(tmp_path, addresses, None if source else old, NINTH, MAILING) as client,
        ):
            result = client(expression)
            assert client("it.names(timeout=120)") == [""]
            member("it.stop()")
        return result

    run(old, "mailing.begin(0, 0)")
    sent = run(None, "mailing.begin(1000, 100)") + run(old, "mailing.next_part(500)")
    assert sent == [*range(1000, 1300)]
