"""The cache of docs/start/ring.md gives no stale read, with real servers and three processes."""

from __future__ import annotations

import re
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from placement import cache_client
from support.ports import free_ports

pytestmark = pytest.mark.needs("redis-server")

PAGE = Path(__file__).parents[2] / "docs/start/ring.md"
NAMES = [f"cache-{number}" for number in range(1, 5)]


class Fleet:
    """The servers, the database, and the processes that use the recipe."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self.folder, self.stack = folder, stack
        *ports, self.closed_port = free_ports(len(NAMES) + 1)
        self.ports = dict(zip(NAMES, ports, strict=True))
        self.servers = {name: self.server(name) for name in NAMES}
        self.database = database = stack.enter_context(closing(cache_client.connect(folder)))
        database.execute("PRAGMA journal_mode = WAL")
        for table, columns, keys in [
            ("data", "key, value DEFAULT 0, returned DEFAULT 0", cache_client.KEYS),
            ("generations", "name, number DEFAULT 0", NAMES),
            ("rounds", "process, count DEFAULT 0", range(cache_client.PROCESSES)),
        ]:
            database.execute(f"CREATE TABLE {table} ({columns})")
            first = columns.partition(",")[0]
            database.executemany(f"INSERT INTO {table} ({first}) VALUES (?)", zip(keys))

    def start(self, *command: object) -> subprocess.Popen[str]:
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "encoding": "utf-8"}
        process = subprocess.Popen([*map(str, command)], cwd=self.folder, **pipes)
        self.stack.enter_context(process)
        self.stack.callback(process.kill)
        return process

    def server(self, name: str) -> subprocess.Popen[str]:
        address = "--bind", "127.0.0.1", "--port", self.ports[name]
        return self.start("redis-server", *address, "--save", "", "--appendonly", "no")

    def use(self, recipe: str) -> None:
        recipe, count = re.subn(r"(?m)^PORTS = .*", f"PORTS = {self.ports}", recipe)
        assert count == 1
        (self.folder / "shared_cache.py").write_text(recipe, "utf-8")
        self.clients = [
            self.start(sys.executable, "-P", cache_client.__file__, number, self.closed_port)
            for number in range(cache_client.PROCESSES)
        ]

    def serve(self, rounds: int) -> None:
        """Wait until each process has made so many further writes, or one has ended."""
        query, end_s = "SELECT process, count FROM rounds", time.monotonic() + 120
        before = dict(self.database.execute(query))
        while all(client.poll() is None for client in self.clients):
            now = dict(self.database.execute(query))
            if all(now[it] >= before[it] + rounds for it in now):
                return
            assert time.monotonic() < end_s
            time.sleep(0.02)

    def go_through_faults(self) -> None:
        self.serve(30)
        for _ in range(2):  # the server returns with its values
            self.servers["cache-1"].send_signal(signal.SIGSTOP)
            self.serve(2)
            self.servers["cache-1"].send_signal(signal.SIGCONT)
            self.serve(15)
        (self.folder / "cut-0").touch()  # the other processes notice nothing
        self.serve(20)
        (self.folder / "cut-0").unlink()
        self.servers["cache-3"].kill()
        self.servers["cache-3"].wait()
        self.serve(5)
        self.servers["cache-3"] = self.server("cache-3")
        self.serve(15)

    def outputs(self) -> list[str]:
        (self.folder / "stop").touch()
        return [client.communicate(timeout=60)[0] for client in self.clients]


@pytest.fixture
def fleet(tmp_path: Path) -> Iterator[Fleet]:
    with ExitStack() as stack:
        yield Fleet(tmp_path, stack)


def recipe() -> str:
    (source,) = re.findall(r"(?ms)^# shared_cache\.py$.*?(?=^```)", PAGE.read_text("utf-8"))
    return source


@pytest.mark.ci
def test_no_read_is_stale(fleet: Fleet) -> None:
    fleet.use(recipe())
    fleet.go_through_faults()
    for output in fleet.outputs():
        assert re.fullmatch(r"\d+ \d+\n", output), output
        reads, loads = map(int, output.split())
        assert 0 < loads < reads


@pytest.mark.soak
@pytest.mark.parametrize(
    ("right", "wrong"),
    [
        ("database.next_generation(name)", "pass"),
        ("time.sleep(REFRESH_S)", "pass"),
        ("redis.call('GET', KEYS[1]) == ARGV[1]", "true"),
    ],
    ids=["no generations", "no wait", "a late value is stored"],
)
def test_each_part_of_the_recipe_is_needed(fleet: Fleet, right: str, wrong: str) -> None:
    assert recipe().count(right) == 1
    fleet.use(recipe().replace(right, wrong))
    for _ in range(10):
        fleet.go_through_faults()
        if any(client.poll() is not None for client in fleet.clients):
            break
    assert any(output.startswith("stale: ") for output in fleet.outputs())
