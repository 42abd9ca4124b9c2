"""The cache of examples/shared_cache gives no stale read, with real servers and three processes."""

import re
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from types import SimpleNamespace

import pytest
import redis
from placement import cache_client
from support.ports import free_ports

pytestmark = pytest.mark.needs("redis-server")

MODULE = Path(__file__).parents[2] / "examples/shared_cache/shared_cache.py"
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
    """With a short `SKIP_S`, so that the processes soon read from a server that has returned."""
    return MODULE.read_text("utf-8").replace("= 3600, 0.2, 2\n", "= 3600, 0.2, 0.05\n")


@pytest.fixture
def cache(fleet: Fleet, monkeypatch: pytest.MonkeyPatch) -> Iterator[SimpleNamespace]:
    """The module in this process, with all keys cached. `calls` counts those of its database."""
    calls = Counter()

    def counted(name: str, result: object) -> object:
        calls[name] += 1
        time.sleep(0.002)
        return result

    database = SimpleNamespace(
        load=lambda key: counted("load", key),
        generations=lambda: counted("generations", dict.fromkeys(NAMES, 0)),
    )
    monkeypatch.setitem(sys.modules, "database", database)
    source = re.sub(r"(?m)^PORTS = .*", f"PORTS = {fleet.ports}", MODULE.read_text("utf-8"))
    exec(source, names := {})
    module = SimpleNamespace(**names, calls=calls)
    for server in module.servers.values():
        while not is_up(server):
            time.sleep(0.02)
    assert [*map(module.read, cache_client.KEYS)] == cache_client.KEYS
    calls.clear()
    yield module
    for server in module.servers.values():
        server.close()


def is_up(server: redis.Redis) -> bool:
    with suppress(redis.RedisError):
        return server.ping()
    return False


@pytest.mark.ci
def test_a_silent_server_is_not_asked_for_each_read(fleet: Fleet, cache: SimpleNamespace) -> None:
    server, asked = cache.servers["cache-1"], []
    get, server.get = server.get, lambda key: asked.append(key) or get(key)
    fleet.servers["cache-1"].send_signal(signal.SIGSTOP)
    keys, began_s = [key for key in cache_client.KEYS if cache.ring[key] == "cache-1"], time.time()
    assert [*map(cache.read, keys * 5)] == keys * 5
    assert 1 <= len(asked) <= 1 + (time.time() - began_s) / cache.SKIP_S < len(keys) * 5


@pytest.mark.ci
def test_a_full_server_still_has_hits(cache: SimpleNamespace) -> None:
    for server in cache.servers.values():
        server.config_set("maxmemory", 1)
    keys = ["new", *cache_client.KEYS]
    assert ([*map(cache.read, keys)], cache.calls["load"]) == (keys, 1)


@pytest.mark.ci
def test_threads_share_the_generations(cache: SimpleNamespace) -> None:
    def read(key: str) -> None:
        while time.monotonic() < began_s + 1:
            cache.read(key)

    began_s = time.monotonic()
    with ThreadPoolExecutor(len(cache_client.KEYS)) as pool:
        [*pool.map(read, cache_client.KEYS)]
    assert 1 <= cache.calls["generations"] <= 1 + (time.monotonic() - began_s) / cache.REFRESH_S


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
