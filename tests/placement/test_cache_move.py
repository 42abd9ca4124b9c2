"""The code of docs/howto/move-cache.md gives no stale read on real servers, while two writers race
and a third is paused for the whole move. Each of them has its own copy of the module."""

import re
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial
from itertools import cycle
from pathlib import Path
from types import SimpleNamespace
from uuid import uuid4

import pytest
import redis
from placement.test_cache_recipe import is_up
from pymemcache import PooledClient
from support.memcached import memcached_servers
from support.needs import needs
from support.ports import free_ports

from ringleader import HashRing

pytestmark = pytest.mark.ci

PAGE = (Path(__file__).parents[2] / "docs/howto/move-cache.md").read_text("utf-8")
(CODE,) = re.findall(r"```python\n(.*?)```", PAGE, re.S)
NAMES, REFRESH_S = [f"cache-{number}" for number in range(1, 5)], 0.02
MOVING = HashRing(NAMES).group_keys([f"user:{number}" for number in range(50)])["cache-4"]
BUSY_KEYS, PAUSED_KEY = MOVING[:4], MOVING[4]
REPLACE = "if redis.call('GET', KEYS[1]) == ARGV[1] then redis.call('SET', KEYS[1], ARGV[2]) end"


def read_through(load, server, key):
    """A miss leaves a lease, and stores its value only if no write has deleted that lease."""
    if (found := server.get(key)) and found.isdigit():
        return int(found)
    lease = f"lease-{uuid4()}".encode()
    server.set(key, lease)
    if isinstance(server, redis.Redis):
        server.eval(REPLACE, 1, key, lease, value := load(key))
        return value
    found, unique = server.gets(key)
    value = load(key)
    if found == lease:
        server.cas(key, value, unique)
    return value


@pytest.fixture(params=["memcached", "redis-server"])
def servers(request, tmp_path):
    needs(request.param)
    with ExitStack() as stack:
        if request.param == "memcached":
            addresses = stack.enter_context(memcached_servers(len(NAMES)))
            clients = [PooledClient(it, default_noreply=False, no_delay=True) for it in addresses]
        else:
            clients = []
            for port in free_ports(len(NAMES)):
                command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
                process = subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.DEVNULL)
                stack.callback(stack.enter_context(process).kill)
                clients.append(redis.Redis("127.0.0.1", port, retry=None))
                while not is_up(clients[-1]):
                    assert process.poll() is None
                    time.sleep(0.01)
        yield dict(zip(NAMES, map(stack.enter_context, map(closing, clients)), strict=True))


class Race:
    """A key's value is the number of its writes. `stale` has each read that missed a write."""

    def __init__(self, servers, code, pause_at):
        self.servers, self.code, self.pause_at = servers, code, pause_at
        self.number, self.stale, self.rounds = 0, [], [0, 0]
        self.saved, self.returned = dict.fromkeys(MOVING, 0), dict.fromkeys(MOVING, 0)
        self.lock, self.own = threading.Lock(), threading.local()
        self.is_paused, self.may_wake, self.is_over = (threading.Event() for _ in range(3))

    def process(self, monkeypatch, pause=lambda at: None):
        def save(key, _):
            pause("save")
            with self.lock:
                self.own.value = self.saved[key] = self.saved[key] + 1
            pause("phase")

        def delete(server, key):
            pause("delete")
            server.delete(key)

        service = SimpleNamespace(
            database=SimpleNamespace(save=save, phase_number=lambda: self.number),
            read_through=lambda server, key: read_through(self.saved.get, server.real, key),
            servers={
                name: SimpleNamespace(real=server, delete=partial(delete, server))
                for name, server in self.servers.items()
            },
        )
        monkeypatch.setitem(sys.modules, "service", service)
        exec(self.code, module := {})
        module["REFRESH_S"] = REFRESH_S
        return SimpleNamespace(**module)

    def pause(self, at):
        if at == self.pause_at:
            self.is_paused.set()
            assert self.may_wake.wait(60)

    def write(self, process, key):
        process.write(key, None)
        with self.lock:
            self.returned[key] = max(self.returned[key], self.own.value)

    def read(self, process, key):
        least = self.returned[key]
        if process.read(key) < least:
            self.stale.append(key)

    def keep_busy(self, process, number):
        for key in cycle(BUSY_KEYS):
            if self.is_over.is_set():
                return
            self.write(process, key)
            for each in *BUSY_KEYS, PAUSED_KEY:
                self.read(process, each)
            self.rounds[number] += 1

    def run(self, monkeypatch):
        processes = [self.process(monkeypatch) for _ in self.rounds]
        paused = self.process(monkeypatch, self.pause)
        self.read(paused, PAUSED_KEY)
        with ThreadPoolExecutor(3) as pool, ExitStack() as stack:
            stack.callback(self.is_over.set)
            stack.callback(self.may_wake.set)
            busy = [pool.submit(self.keep_busy, it, at) for at, it in enumerate(processes)]
            late = pool.submit(self.write, paused, PAUSED_KEY)
            assert self.is_paused.wait(60)
            for self.number in range(4):
                time.sleep(2 * REFRESH_S)
                self.serve(busy)
            self.may_wake.set()
            late.result()
            self.serve(busy)
        for each in busy:
            each.result()
        return self.stale

    def serve(self, busy):
        wanted = max(self.rounds) + 2 * len(BUSY_KEYS)
        while min(self.rounds) < wanted and not any(it.done() for it in busy):
            time.sleep(0.002)


@pytest.mark.parametrize("pause_at", ["save", "phase", "delete"])
def test_no_read_is_stale(servers, pause_at, monkeypatch):
    race = Race(servers, CODE, pause_at)
    assert race.run(monkeypatch) == []
    assert servers["cache-4"].get(PAUSED_KEY) is not None
    assert race.returned[PAUSED_KEY] == 1


def test_a_write_that_asks_for_the_phase_before_it_saves_leaves_a_stale_value(servers, monkeypatch):
    right = "    database.save(key, value)\n    for name in phase().writers(key):"
    wrong = (
        "    names = phase().writers(key)\n    database.save(key, value)\n    for name in names:"
    )
    assert PAUSED_KEY in Race(servers, CODE.replace(right, wrong), "save").run(monkeypatch)
