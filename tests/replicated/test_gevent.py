"""A client works where gevent has turned threads into greenlets, as under `gunicorn -k gevent`."""

import importlib.util
import inspect
import subprocess
import sys
from dataclasses import dataclass

import pytest
from runtime.counter import TIMEOUT_S
from support.ports import free_ports

from ringleader.replicated import client_token, command, new_secret, query, replicate


@dataclass
class Counter:
    total: int = 0

    @command
    def add(self) -> int:
        self.total += 1
        return self.total

    @query
    def value(self) -> int:
        return self.total


PROGRAM = f"""\
import os, sys
import gevent
from gevent import monkey
address, token, is_preloaded = sys.argv[1:]
if not is_preloaded:
    monkey.patch_all()
import asyncio
from dataclasses import dataclass
from django.utils.asyncio import async_unsafe
from ringleader.replicated import command, connect, query

{inspect.getsource(Counter)}
clients = [connect(Counter, address, token=token) for _ in range(2)]
if is_preloaded:
    monkey.patch_all()
counters = [client.get(timeout=120) for client in clients]
use_database = async_unsafe(lambda: None)

def other_requests():
    while True:
        use_database()
        gevent.sleep(0.001)

others = gevent.spawn(other_requests)
calls = [gevent.spawn(counter.add) for counter in counters * 10]
assert sorted(call.get() for call in calls) == [*range(1, 21)]
assert next(watch := counters[0].value.watch()) == 20
if not (child := os.fork()):
    counters[0].add()
    gevent.sleep(0.5)
    os._exit(0 if counters[0].add() == 22 else 1)
assert os.waitpid(child, 0)[1] == 0
assert 22 in watch
assert not others.dead
others.kill()
assert asyncio.run(counters[1].add.aio()) == 23
assert 23 in watch
if not (child := os.fork()):
    gevent.sleep(0.3)
    os._exit(counters[0].add() != 24)
assert next(watch) == 24  # no greenlet but this one waits for anything
assert os.waitpid(child, 0)[1] == 0
clients[0].close()
use_database()
"""


WITH_REAL_THREADS = f"""\
import sys
from gevent import monkey
monkey.patch_all(thread=False)
from dataclasses import dataclass
from ringleader.replicated import command, connect, query

{inspect.getsource(Counter)}
with connect(Counter, sys.argv[1], token=sys.argv[2]) as client:
    assert [client.get().add() for _ in range(3)] == [1, 2, 3]
"""

pytestmark = [
    pytest.mark.ci,
    pytest.mark.skipif(
        not importlib.util.find_spec("gevent"), reason="It needs the package gevent."
    ),
]


def run_client(program: str, *more: str) -> None:
    [port], secret = free_ports(1), new_secret()
    with replicate(Counter, port=port, secret=secret):
        arguments = [f"localhost:{port}", client_token(secret), *more]
        line = [sys.executable, "-W", "ignore", "-c", program, *arguments]
        ended = subprocess.run(line, capture_output=True, encoding="utf-8", timeout=TIMEOUT_S)
    assert (ended.returncode, ended.stderr) == (0, "")


@pytest.mark.parametrize("is_preloaded", ["", "preloaded"])
def test_other_greenlets_see_no_event_loop(is_preloaded: str) -> None:
    run_client(PROGRAM, is_preloaded)


def test_a_client_connects_where_threads_are_not_patched() -> None:
    run_client(WITH_REAL_THREADS)
