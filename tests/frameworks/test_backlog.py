"""Libraries work off a backlog of 100,000 jobs or keys, as they do on Redis and on ZooKeeper.

Their clients use a node that does not lead. With `-s`, the test of BullMQ prints how long its
scripts took, and the longest wait of other clients meanwhile.
"""

import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
import redis
from cluster.cell_servers import cell_of, ready, zookeeper_in
from cluster.pages import status
from cluster.processes import ROOT, Cluster, wait_until
from cluster.test_residency import database
from frameworks import run
from frameworks.test_killed_leader import PROGRAMS, Command, bullmq, running, sidekiq, taskiq
from kazoo.client import KazooClient
from redis.backoff import NoBackoff
from redis.retry import Retry
from support.needs import needs

pytestmark = pytest.mark.soak

COUNT = 100_000
#: With the default timeout, a busy machine would change a leader.
SETTINGS = {"shards": 3, "timing": {"election_ms": 2000}}
PYTHON = ROOT / "build/venv-frameworks/bin/python"
stores = pytest.mark.parametrize("store", ["ringleader", "redis"])


@contextmanager
def ports_of(store: str, directory: Path, patience_ms: int = 60_000) -> Iterator[tuple[int, int]]:
    """Yield the ports of the leader of database 1 and of a follower. No leader may change."""
    if store == "redis":
        needs("redis-server")
        with run.redis(directory) as (port,), redis.Redis("127.0.0.1", port) as client:
            # On a busy machine a script takes over five seconds, and then others would get -BUSY.
            client.config_set("lua-time-limit", 1_200_000)
            yield port, port
        return
    settings = {**SETTINGS, "limits": {"patience_ms": patience_ms}}
    with Cluster(directory / "cluster", settings=settings) as cluster:
        cluster.start()
        for number in (1, 2):
            cluster.call("eu-1", "DEL", "opened", db=number)
        cluster.healthy("eu-1")
        leader, follower, _ = database(cluster, "eu-1", 1)["replicas"]
        wait_until(lambda: database(cluster, "eu-1", 1)["leader"] == leader, "the first leads")

        def term() -> int:
            return next(
                it["term"] for it in status(cluster, leader)["shards"] if it.get("database") == 1
            )

        before = term()
        yield cluster.nodes[leader].port, cluster.nodes[follower].port
        assert term() == before


def passes(command: Command, port: int, directory: Path, db: int = 1) -> bool:
    with running([*command, str(COUNT)], port, directory, db) as program:
        return program.wait(1200) == 0


def calls(port: int, db: int, command: str, ended: threading.Event) -> list[tuple[float, float]]:
    """Repeat GET or INCR, and return when each began and ended. None may fail or be lost."""
    options: dict[str, Any] = {"socket_timeout": None, "retry": Retry(NoBackoff(), 0)}
    key, times = f"{command}:{threading.get_ident()}", []
    with redis.Redis("127.0.0.1", port, db, **options) as client:
        while not ended.wait(0.02):
            began = time.time()
            reply = client.execute_command(command, key)
            times.append((began, time.time()))
            assert reply == (len(times) if command == "INCR" else None)
    return times


def bullmq_passes_among_others(leader: int, follower: int, directory: Path) -> bool:
    others = {
        "reader at the leader": (leader, 1, "GET"),
        "reader at a follower": (follower, 1, "GET"),
        "writer of another database": (leader, 2, "INCR"),
        "writer at the leader": (leader, 1, "INCR"),
        "writer at a follower": (follower, 1, "INCR"),
    }
    ended = threading.Event()
    with ThreadPoolExecutor(len(others)) as pool:
        results = {name: pool.submit(calls, *it, ended) for name, it in others.items()}
        try:
            has_passed = passes(["node", PROGRAMS / "bull_backlog.js"], follower, directory)
        finally:
            ended.set()
    for phase, *times in map(str.split, (directory / "phases").read_text("ascii").splitlines()):
        first, last = map(float, times)
        print(f"\n{phase}: {last - first:.2f} s")
        for name, result in results.items():
            waits = [end - start for start, end in result.result() if start < last and end > first]
            print(f"  longest wait of a {name}: {max(waits, default=0):.3f} s")
    return has_passed


@stores
def test_bullmq_drains_and_trims(tmp_path: Path, store: str) -> None:
    bullmq()
    with ports_of(store, tmp_path, patience_ms=5000) as (leader, follower):
        assert bullmq_passes_among_others(leader, follower, tmp_path)


@stores
@pytest.mark.parametrize(
    ("library", "db"),
    [
        ("django_redis", 0),
        *((it, 1) for it in ("django_redis", "rq", "celery", "celery_results", "invalidation")),
    ],
)
def test_a_python_library_clears_its_backlog(
    tmp_path: Path, store: str, library: str, db: int
) -> None:
    taskiq()  # it installs them all
    with ports_of(store, tmp_path) as (_, port):
        assert passes([PYTHON, PROGRAMS / "backlogs.py", library], port, tmp_path, db)


@stores
def test_sidekiq_clears_its_backlog(tmp_path: Path, store: str) -> None:
    sidekiq()
    with ports_of(store, tmp_path) as (_, port):
        assert passes(["ruby", PROGRAMS / "kiq_backlog.rb"], port, tmp_path)


def dramatiq() -> tuple[Command, Command]:
    taskiq()  # it installs them all
    return [PYTHON, PROGRAMS / "drama.py"], [PYTHON, "-m", "dramatiq", "drama", "--processes", "1"]


@pytest.mark.parametrize("framework", [bullmq, dramatiq, sidekiq])
def test_a_worker_runs_each_job_of_a_backlog(tmp_path: Path, framework: Any) -> None:
    (interpreter, program, *_), work = framework()
    count, ran = 2000, tmp_path / "ran"
    jobs = set(map(str, range(count)))
    with ports_of("ringleader", tmp_path) as (_, port):
        with running([interpreter, program, "fill", str(count)], port, tmp_path) as producer:
            assert producer.wait(600) == 0
        with running(work, port, tmp_path):
            wait_until(lambda: set(ran.read_text("ascii").split()) == jobs, "all have run", 600)


@pytest.mark.parametrize("service", ["ringleader", "zookeeper"])
def test_the_queue_of_kazoo_holds_a_backlog(tmp_path: Path, service: str) -> None:
    timing = SETTINGS["timing"]
    servers = (
        zookeeper_in(tmp_path) if service == "zookeeper" else cell_of(tmp_path, 3, timing=timing)
    )
    with servers as hosts:
        client = KazooClient(ready(hosts), timeout=20)
        client.start(60)
        try:
            queue = client.Queue("/jobs")
            queue.put(b"first")
            # These are the znodes of `put`, which would wait for one sync each.
            for _ in range(COUNT // 500):
                transaction = client.transaction()
                for _ in range(500):
                    transaction.create("/jobs/entry-100-", b"job", sequence=True)
                assert set(map(type, transaction.commit())) == {str}
            queue.put(b"urgent", priority=1)
            assert len(queue) == COUNT + 2
            assert [queue.get() for _ in range(3)] == [b"urgent", b"first", b"job"]
        finally:
            client.stop()
            client.close()
