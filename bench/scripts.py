"""Measure the CPU time of scripts on one node, beside Redis and another version of ringleader.

    python -m bench.scripts [--against WHEEL|COMMIT|CHECKOUT] [--rounds N] [CASE ...]

The servers take turns, and Redis syncs each write. A figure is the median of the rounds, and a
ratio is the median of the ratios within each round. Only the server's process is counted. The cases
of BullMQ need `.ci/frameworks --install`.
"""

import argparse
import os
import subprocess
import sys
import tempfile
import zipfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from statistics import median
from typing import Final

import redis

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "tests"))

from frameworks.run import NODE_MODULES

from bench.cluster.bench_production import OneNode, Redis
from bench.cluster.bench_queues import connect
from bench.cluster.machine import cpu_seconds, wait_until_idle
from bench.support import builds

#: A case prepares its work, and yields. Then it does the work, and yields its number of operations.
type Case = Callable[[redis.Redis, float], Iterator[int]]

GETS: Final = "local n = 0 for _ = 1, ARGV[1] do n = n + #redis.call('GET', KEYS[1]) end return n"
LIMITER: Final = """local count = redis.call('INCR', KEYS[1])
redis.call('PEXPIRE', KEYS[1], ARGV[1])
return {count, redis.call('PTTL', KEYS[1])}"""
LOOP: Final = """local held, piece = {}, string.rep('x', 2^16)
for i = 1, ARGV[2] do held[i] = i .. piece end
local sum = 0 for i = 1, ARGV[1] do sum = sum + i % 2 end return sum"""


def gets(client: redis.Redis, scale: float) -> Iterator[int]:
    count = int(50_000 * scale)
    client.set("key", "value")
    yield 0
    assert client.eval(GETS, 1, "key", count) == 5 * count
    yield count


def limiter(connections: int, client: redis.Redis, scale: float) -> Iterator[int]:
    """Each connection waits for its reply, and has a key of its own."""
    sha, rounds = client.script_load(LIMITER), int(1000 * scale / connections**0.5)
    port = client.get_connection_kwargs()["port"]
    with ExitStack() as stack:
        opened = [stack.enter_context(connect(port)) for _ in range(connections)]
        yield 0
        for count in range(1, rounds + 1):
            for key, connection in enumerate(opened):
                connection.send(("EVALSHA", sha, 1, key, 600_000))
            assert {connection.reply()[0] for connection in opened} == {count}
        yield rounds * connections


def loop(strings: int, client: redis.Redis, scale: float) -> Iterator[int]:
    """The time includes that of making and freeing the strings."""
    thousands = int(5000 * scale)
    yield 0
    assert client.eval(LOOP, 0, 1000 * thousands, strings) == 500 * thousands
    yield thousands


@contextmanager
def _bullmq(program: str, client: redis.Redis, count: int) -> Iterator[Callable[[], int]]:
    """Yield a function that has the program do its next step, and returns the number it prints."""
    path = Path(__file__).parent / "cluster" / program
    command = ["node", str(path), str(client.get_connection_kwargs()["port"]), str(count)]
    environment = {**os.environ, "NODE_PATH": str(NODE_MODULES)}
    pipe = subprocess.PIPE
    with subprocess.Popen(command, 0, stdin=pipe, stdout=pipe, env=environment) as process:

        def step() -> int:
            process.stdin.write(b"\n")
            return int(process.stdout.readline())

        try:
            yield step
        finally:
            process.kill()


def add_bulk(client: redis.Redis, scale: float) -> Iterator[int]:
    count = int(2000 * scale)
    with _bullmq("add_bulk.js", client, count) as step:
        yield step()
        assert step() == 2 * count
        yield count


def trim(client: redis.Redis, scale: float) -> Iterator[int]:
    count = 1000 * max(1, int(100 * scale))
    with _bullmq("trim.js", client, count) as step:
        assert step() == count + 1
        yield 0
        assert step() == 10
        yield count


CASES: Final[dict[str, tuple[str, Case]]] = {
    "get": ("a GET in a script's loop", gets),
    "limiter-32": ("a rate limiter, 32 connections", partial(limiter, 32)),
    "limiter-1": ("a rate limiter, 1 connection", partial(limiter, 1)),
    "add-bulk": ("a job of BullMQ's addBulk", add_bulk),
    "trim": ("a job that BullMQ trims", trim),
    "loop": ("1,000 turns of a loop", partial(loop, 0)),
    "loop-8": ("the same beside 8 MiB", partial(loop, 128)),
}


def _cpu_us(server: OneNode | Redis, case: Case, scale: float) -> float:
    with redis.Redis("127.0.0.1", server.port, 1, socket_timeout=None) as client:
        client.flushdb()
        marks = []
        for count in case(client, scale):
            wait_until_idle(server.pids())
            marks.append((cpu_seconds(server.pids()), count))
    (before_s, _), (after_s, count) = marks
    return 1e6 * (after_s - before_s) / count


def _package(name: str, folder: Path) -> Path:
    """Return the folder that has the compiled package of a wheel, a commit or a checkout."""
    if name.endswith(".whl"):
        with zipfile.ZipFile(name) as wheel:
            wheel.extractall(folder)
        return folder
    build = builds.locate(name)
    builds.ensure(build)
    return build.path


def main() -> None:
    parser = argparse.ArgumentParser(
        "python -m bench.scripts",
        description=__doc__,
        formatter_class=argparse.RawTextHelpFormatter,
    )
    parser.add_argument("cases", nargs="*", metavar="CASE", help=", ".join(CASES))
    parser.add_argument("--against", help="a wheel, a commit or a compiled checkout")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--scale", type=float, default=1.0, help="multiplies the work")
    chosen = parser.parse_args()
    if unknown := set(chosen.cases) - set(CASES):
        parser.error(f"{min(unknown)!r} is not one of the cases: {', '.join(CASES)}")
    if reason := Redis().missing():
        parser.error(reason)
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        servers: dict[str, OneNode | Redis] = {"ringleader": OneNode(), "Redis": Redis()}
        if chosen.against:
            servers["other"] = OneNode(_package(chosen.against, folder / "wheel"))
        for name, server in servers.items():
            (folder / name).mkdir()
            server.start(folder / name)
            stack.callback(server.stop)
        columns = [*(f"{it}, µs" for it in servers), *(f"ours / {it}" for it in [*servers][1:])]
        print(f"{'':32}", *(f"{it:>14}" for it in columns))
        for title, case in (CASES[name] for name in chosen.cases or CASES):
            rounds = [
                [_cpu_us(server, case, chosen.scale) for server in servers.values()]
                for _ in range(chosen.rounds)
            ]
            rows = [[*times, *(times[0] / it for it in times[1:])] for times in rounds]
            figures = map(median, zip(*rows, strict=True))
            print(f"{title:32}", *(f"{it:14.2f}" for it in figures), flush=True)


if __name__ == "__main__":
    main()
