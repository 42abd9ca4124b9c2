"""What the settings of production cost: a limited user, TLS, and the scripts of a queue."""

import json
import os
import shutil
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from statistics import median

import msgspec
import pytest
from cluster.processes import Cluster, wait_until
from frameworks.run import NODE_MODULES
from support.ports import free_ports

from bench.cluster import loads
from bench.cluster.bench_databases import first_use_s
from bench.cluster.bench_queues import call
from bench.cluster.generator import HERE, Work
from bench.cluster.lineup import Lineup
from bench.cluster.loads import AtMost, Times
from bench.cluster.machine import cpu_seconds, wait_until_idle
from bench.cluster.stores.secured import DefaultUser, Deployed, SecuredValkey
from bench.cluster.stores.service import Members, Service
from bench.support import servers
from bench.support.cases import scaled
from bench.support.harness import Record
from ringleader.limits import LUA_CODEC_BYTES_MAX

ROUNDS, TURN_SECONDS = scaled((7, 0.4), (2, 0.1))
SCRIPT_ROUNDS = scaled(4, 2)
JOBS = scaled(5000, 50)

PLAIN = Deployed("ringleader, a limited user", has_tls=False)
DEFAULT = DefaultUser(PLAIN, "ringleader, the user `default`")
DEFAULT.kind = "floor"
VALKEY = SecuredValkey()


def _cpu_us(work: Work) -> Callable[[Service], float]:
    def turn(service: Service) -> float:
        sample = service.load(work, TURN_SECONDS)
        return 1e6 * sample.cpu_s / sample.count

    return turn


@pytest.mark.parametrize(
    ("title", "work"),
    [
        pytest.param("a GET, 32 connections", Work("get", 32), id="get-32"),
        pytest.param(
            "a SET, 32 connections x pipeline 16", Work("put", 32, 16), id="set-pipelined"
        ),
    ],
)
def test_rights(record: Record, lineup: Lineup, title: str, work: Work) -> None:
    entered = lineup.enter(PLAIN, DEFAULT)
    loads.take_times(entered.present, _cpu_us(work), 1)
    times = loads.take_times(entered.present, _cpu_us(work), ROUNDS)
    title = f"CPU time with a limited user for {title}"
    result = loads.compare_times(title, "µs", times, entered.absent, [AtMost(1.1, DEFAULT.name)])
    record("times", result.as_json(), result.seconds())


@pytest.mark.usefixtures("tls")
def test_tls(record: Record, lineup: Lineup) -> None:
    others = Deployed(), VALKEY, SecuredValkey("Valkey, without TLS", has_tls=False)
    entered = lineup.enter(PLAIN, *others)
    turn = _cpu_us(Work("get", 32))
    loads.take_times(entered.present, turn, 1)
    found = {it.name: it for it in loads.take_times(entered.present, turn, ROUNDS)}
    factors = []
    for secured, plain in ((others[0], PLAIN), others[1:]):
        if secured.name in found and plain.name in found:
            with_tls, without = found[secured.name].values, found[plain.name].values
            note = f"{median(with_tls):.3g} µs over {median(without):.3g} µs"
            ratios = [a / b for a, b in zip(with_tls, without, strict=True)]
            factors.append(Times(secured.name, ratios, note, secured.kind))
    title = "CPU time for a GET with TLS, 32 connections"
    goals = [AtMost(1, VALKEY.name)]
    result = loads.compare_times(title, "x that without", factors, entered.absent, goals)
    record("times", result.as_json())


# --- scripts, on one node ------------------------------------------------------------------------


class OneNode(Service):
    name, kind = "ringleader", "ours"

    def __init__(self, package: Path | None = None) -> None:
        """`package` is the folder that has another compiled version."""
        super().__init__()
        self._environment = {"PYTHONPATH": str(package)} if package else {}

    def start(self, directory: Path) -> None:
        settings = {"shards": 1, "limits": {"patience_ms": 60_000}}  # the machine may be busy
        self._cluster = Cluster(directory, {"eu": 1}, settings, environment=self._environment)
        self._cluster.start()
        self._cluster.healthy("eu-1")
        first_use_s(self._cluster, "eu-1", 1)
        self.port = self._cluster.nodes["eu-1"].port

    def stop(self) -> None:
        self._cluster.close()

    def pids(self) -> list[int]:
        return [node.process.pid for node in self._cluster.nodes.values() if node.process]


class Redis(Members):
    name = "Redis"

    def missing(self) -> str | None:
        return servers.needs("redis-server", "redis-server")

    def settings(self) -> str:
        return "appendfsync always"

    def start(self, directory: Path) -> None:
        self.directory, (self.port,) = directory, free_ports(1)
        self.launch(0)
        wait_until(lambda: call(self.port, "PING"), "Redis serves")

    def command(self, member: int) -> list[str]:
        return [
            *("redis-server", "--port", str(self.port), "--bind", "127.0.0.1", "--save", ""),
            *("--appendonly", "yes", "--appendfsync", "always"),
        ]


ONE_NODE, REDIS = OneNode(), Redis()


def _beside_redis(
    record: Record, lineup: Lineup, title: str, goal: float, work: Callable[[int], int]
) -> None:
    """Compare the CPU time for one operation. `work` gets a port, and returns how many it did."""

    def turn(server: OneNode | Redis) -> float:
        call(server.port, "FLUSHDB")
        wait_until_idle(server.pids())
        before_s = cpu_seconds(server.pids())
        count = work(server.port)
        wait_until_idle(server.pids())
        return 1e6 * (cpu_seconds(server.pids()) - before_s) / count

    entered = lineup.enter(ONE_NODE, REDIS)
    loads.take_times(entered.present, turn, 1)
    times = loads.take_times(entered.present, turn, SCRIPT_ROUNDS)
    result = loads.compare_times(title, "µs", times, entered.absent, [AtMost(goal, REDIS.name)])
    record("times", result.as_json(), result.seconds())


def _record(number: int) -> dict[str, object]:
    names = {"name": f"user {number}", "email": f"u{number}@example.com", "tags": ["a", "b"]}
    return {"id": number, **names, "score": round(number / 7, 6), "active": True}


@pytest.mark.parametrize("size", ["record", "limit"])
@pytest.mark.parametrize(
    ("library", "decode", "encode"),
    [("cjson", "decode", "encode"), ("cmsgpack", "unpack", "pack")],
    ids=["cjson", "cmsgpack"],
)
def test_codecs(
    record: Record, lineup: Lineup, library: str, decode: str, encode: str, size: str
) -> None:
    """The time includes that of receiving the text."""
    dump = msgspec.json.encode if library == "cjson" else msgspec.msgpack.encode
    if size == "record":
        text, count, name = dump(_record(1000)), scaled(20_000, 100), "one record"
    else:
        records = scaled(LUA_CODEC_BYTES_MAX // len(dump(_record(99_999))), 100)
        text, count = dump([*map(_record, range(records))]), 1
        name = f"{len(text) / 2**20:.1f} MiB"
    script = f"""local text
        for _ = 1, ARGV[2] do text = {library}.{encode}({library}.{decode}(ARGV[1])) end
        return #text"""

    def work(port: int) -> int:
        assert call(port, "EVAL", script, 0, text, count) == pytest.approx(len(text), rel=0.02)
        return count

    title = f"CPU time for `{library}` to decode and encode {name}"
    _beside_redis(record, lineup, title, 2, work)


@pytest.fixture
def add_bulk() -> Iterator[Callable[[int], int]]:
    """Yield a function that has BullMQ add jobs at a port."""
    if not (shutil.which("node") and NODE_MODULES.exists()):
        pytest.skip("BullMQ is not installed: run `.ci/frameworks --install`")
    producers: dict[int, subprocess.Popen[bytes]] = {}
    with ExitStack() as stack:

        def add(port: int) -> int:
            if port not in producers:
                command = ["node", Path(__file__).with_name("add_bulk.js"), str(port), str(JOBS)]
                pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
                environment = {**os.environ, "NODE_PATH": str(NODE_MODULES)}
                producers[port] = stack.enter_context(HERE.popen(command, env=environment, **pipes))
                stack.callback(producers[port].kill)
            producers[port].stdin.write(b"\n")
            assert json.loads(producers[port].stdout.readline()) == JOBS
            return JOBS

        yield add


def test_bullmq(record: Record, lineup: Lineup, add_bulk: Callable[[int], int]) -> None:
    title = f"CPU time for each of {JOBS:,} jobs in BullMQ's `addBulk`"
    _beside_redis(record, lineup, title, 4, add_bulk)
