"""The commands of task queues, each against a plain command on the same cluster in the same run.

All commands use database 1, at the node that leads it. Redis runs alone with a sync for each write,
and only shows the scale. `python -m bench compare` measures SET against an earlier commit.
"""

import shutil
import socket
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Any

import pytest
from cluster.processes import Cluster, Connection, wait_until
from frameworks.run import ENVIRONMENT
from support.ports import free_ports

from bench.cluster import loads
from bench.cluster.bench_databases import ROUND_TRIPS, first_use_s, folder, turn_ms
from bench.cluster.generator import HERE, KEYS, VALUE_BYTES
from bench.cluster.loads import AtMost, Times
from bench.queues.application import MISSING
from bench.support.cases import scaled, wanted
from bench.support.harness import Record

ROUNDS = scaled(9, 2)
CONNECTIONS = 32
#: The commands in one turn of a load, and the pushes in one turn of a latency.
TURN_COMMANDS = scaled(6000, 320)
TURN_PUSHES = scaled(30, 3)
#: The time in which a blocking command gets to its wait.
BLOCK_SECONDS = 0.003
VALUE = "x" * VALUE_BYTES
#: redis-benchmark puts a random number below `KEYS` in place of this word.
RANDOM = "__rand_int__"
#: A script as rate limiters send it.
COUNT_SCRIPT = "local n = redis.call('incr', KEYS[1]) redis.call('expire', KEYS[1], 60) return n"

Turn = Callable[[], float]


def call(port: int, *command: object) -> Any:
    with connect(port) as connection:
        return checked(connection, *command)


def connect(port: int) -> Connection:
    sock = socket.create_connection(("127.0.0.1", port), 20)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    connection = Connection(sock)
    checked(connection, "SELECT", 1)
    return connection


def checked(connection: Connection, *command: object) -> Any:
    reply = connection.call(*command)
    assert not isinstance(reply, Exception), reply
    return reply


@contextmanager
def ringleader(dcs: dict[str, int], **settings: object) -> Iterator[list[int]]:
    """Run a cluster, and yield the ports of its nodes. The first leads database 1, and is in eu."""
    settings |= {"shards": 1, "leaders": ["eu"], "timing": {"settle_ms": 100}}
    with folder() as directory, Cluster(directory, dcs, settings) as cluster:
        cluster.start()
        cluster.healthy("eu-1")
        first_use_s(cluster, "eu-1", 1)

        def preferred_leader() -> str | None:
            (database,) = cluster.admin("eu-1", "status", codes=(0, 1))["databases"]
            return database["leader"] if database["leader"] == database["replicas"][0] else None

        leader = wait_until(preferred_leader, "database 1 has its preferred leader", step=0.2)
        yield [it.port for it in sorted(cluster.nodes.values(), key=lambda it: it.name != leader)]


@pytest.fixture(scope="module")
def nodes() -> Iterator[list[int]]:
    with ringleader({"eu": 3}) as ports:
        yield ports


@pytest.fixture(scope="module")
def redis() -> Iterator[int | None]:
    """Run Redis and yield its port, or None if it is missing or not wanted."""
    if not shutil.which("redis-server") or not wanted("Redis"):
        yield None
        return
    (port,) = free_ports(1)
    with folder() as directory:
        command = ["redis-server", "--port", str(port), "--bind", "127.0.0.1", "--save", ""]
        command += ["--dir", str(directory), "--appendonly", "yes", "--appendfsync", "always"]
        with HERE.popen(command, stdout=subprocess.DEVNULL) as process:
            try:
                wait_until(lambda: call(port, "PING"), "Redis serves")
                yield port
            finally:
                process.kill()


def compare(record: Record, title: str, unit: str, turns: Mapping[str, Turn], goal: float) -> None:
    """Take the turns in rotation. The first may take `goal` times as long as the second."""
    names = list(turns)
    entries = [Times(name, [], kind="peer" if at else "ours") for at, name in enumerate(names)]
    for turn in turns.values():
        turn()
    for at in loads.in_turns(len(names), ROUNDS):
        entries[at].values.append(turns[names[at]]())
    result = loads.compare_times(title, unit, entries, goals=[AtMost(goal, names[1])])
    record("times", result.as_json(), result.seconds())


def load_us(port: int, command: Sequence[object], pushed_to: str = "") -> float:
    """Send a command on many connections to an empty database, and return the µs for each.

    redis-benchmark ends at the first error. If it pushes to a list, the list's length is checked.
    """
    if not shutil.which("redis-benchmark"):
        pytest.skip("redis-benchmark is not on the PATH (Debian's redis-tools has it)")
    call(port, "FLUSHDB")
    options = ["-p", port, "--dbnum", 1, "-c", CONNECTIONS, "-n", TURN_COMMANDS, "-r", KEYS]
    words = map(str, ["redis-benchmark", "-h", "127.0.0.1", *options, "--csv", *command])
    done = subprocess.run([*words], capture_output=True, encoding="utf-8", check=False)
    assert done.returncode == 0, done.stderr
    if pushed_to:
        assert call(port, "LLEN", pushed_to) >= TURN_COMMANDS
    return 1e6 / float(done.stdout.rsplit('","', 7)[1])


@pytest.mark.parametrize("name", ["LPUSH", "ZADD"])
def test_rate(record: Record, nodes: list[int], redis: int | None, name: str) -> None:
    member = f"{RANDOM}:{VALUE}"
    command, key = (
        (("LPUSH", "k", VALUE), "k") if name == "LPUSH" else (("ZADD", "k", RANDOM, member), "")
    )
    turns = {
        name: partial(load_us, nodes[0], command, key),
        "HSET": partial(load_us, nodes[0], ("HSET", "k", RANDOM, VALUE)),
    }
    if redis:
        turns[f"Redis, {name}"] = partial(load_us, redis, command, key)
    compare(record, f"{name}, {CONNECTIONS} connections: the time for each", "µs", turns, 1 / 0.9)


def test_dramatiq_enqueue(record: Record, nodes: list[int], redis: int | None) -> None:
    """The script is Dramatiq's own, with the arguments that its broker sends."""
    path = next(ENVIRONMENT.glob("lib/*/site-packages/dramatiq/brokers/redis/dispatch.lua"), None)
    if path is None:
        pytest.skip(MISSING)

    def enqueue(port: int) -> Turn:
        sha = call(port, "SCRIPT", "LOAD", path.read_bytes()).decode()
        broker = (int(time.time() * 1000), "default", "b" * 36, 60_000, 604_800_000, 0, 3996)
        command = ("EVALSHA", sha, 1, "dramatiq", "enqueue", *broker, RANDOM * 3, VALUE * 2)
        return partial(load_us, port, command, "dramatiq:default")

    turns = {
        "enqueue": enqueue(nodes[0]),
        "SET": partial(load_us, nodes[0], ("SET", f"key:{RANDOM}", VALUE)),
    }
    if redis:
        turns["Redis, enqueue"] = enqueue(redis)
    title = f"Dramatiq's enqueue, {CONNECTIONS} connections: the time for each"
    compare(record, title, "µs", turns, 1 / 0.4)


def after_pause_ms(prepare: Callable[[], object], timed: Callable[[], object]) -> float:
    """Return the median time of an operation that follows `prepare` and a short pause."""
    times_s = []
    for _ in range(TURN_PUSHES):
        prepare()
        time.sleep(BLOCK_SECONDS)
        began_s = time.perf_counter()
        timed()
        times_s.append(time.perf_counter() - began_s)
    return 1e3 * sorted(times_s)[len(times_s) // 2]


@pytest.mark.parametrize("role", ["leader", "follower"])
def test_wake_up(record: Record, nodes: list[int], redis: int | None, role: str) -> None:
    """The producer and the worker use the same node, and SET follows the same pause."""
    with ExitStack() as stack:

        def wake_up(port: int) -> Turn:
            producer, worker = (stack.enter_context(connect(port)) for _ in range(2))

            def push() -> None:
                producer.send(("LPUSH", "jobs", VALUE))
                assert worker.reply() == [b"jobs", VALUE.encode()]
                assert producer.reply() == 1

            return partial(after_pause_ms, partial(worker.send, ("BRPOP", "jobs", 0)), push)

        port = nodes[role == "follower"]
        write = partial(checked, stack.enter_context(connect(port)), "SET", "key", VALUE)
        turns = {"BRPOP": wake_up(port), "SET": partial(after_pause_ms, lambda: None, write)}
        if redis:
            turns["Redis, BRPOP"] = wake_up(redis)
        title = f"from LPUSH to the reply of a blocked BRPOP, at a {role}"
        compare(record, title, "ms", turns, 2.5)


def test_script_across_datacenters(record: Record) -> None:
    dcs = {"eu": 1, "us": 1, "ap": 1}
    with ringleader(dcs, wan=ROUND_TRIPS) as ports, connect(ports[0]) as connection:
        sha = checked(connection, "SCRIPT", "LOAD", COUNT_SCRIPT)
        turns = {
            "the script": partial(turn_ms, partial(checked, connection, "EVALSHA", sha, 1, "n")),
            "SET": partial(turn_ms, partial(checked, connection, "SET", "key", VALUE)),
        }
        compare(record, "a script, with the nearest other datacenter 80 ms away", "ms", turns, 1.1)
