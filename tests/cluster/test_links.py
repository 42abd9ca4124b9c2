"""Real nodes in three network namespaces serve through a broken link, and beside a thin one."""

import os
import re
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from threading import Event

import pytest
from cluster import test_wan
from cluster.processes import Cluster, wait_until
from cluster.test_wan import far

pytestmark = pytest.mark.soak

_needs_namespaces = test_wan._needs_namespaces


def detours(cluster: Cluster, name: str) -> int:
    return cluster.run(name, "status").count("takes a detour")


def counting(cluster: Cluster, name: str, db: int, done: Event) -> tuple[int, float]:
    """Count up on one connection without any error. Return the count and the longest wait."""
    count, longest_s = 0, 0.0
    with cluster.connect(name, db=db, seconds=20) as connection:
        while not done.wait(0.01):
            began_s, count = time.monotonic(), count + 1
            assert connection.call("INCR", f"count:{name}") == count
            longest_s = max(longest_s, time.monotonic() - began_s)
    return count, longest_s


@pytest.mark.ci("raft")
def test_everything_is_served_while_a_link_is_broken(tmp_path: Path, consensus: str) -> None:
    with ExitStack() as stack:
        # A megabyte needs about three seconds on the detour's cold connections.
        settings = {"consensus": consensus, "limits": {"patience_ms": 10_000}}
        network, cluster = far(stack, tmp_path / "c", 80.0, **settings)
        cluster.admin("eu-1", "set", "--db", "4", "replicas", "eu=1")
        for db in (1, 4):
            cluster.call("us-1", "SET", "k", "v", db=db)
        subscriber = stack.enter_context(cluster.connect("us-1", seconds=20))
        subscriber.call("SUBSCRIBE", "news")
        worker = stack.enter_context(cluster.connect("us-1", db=1, seconds=20))
        worker.send(("BLPOP", "jobs", 0))
        pool, done = stack.enter_context(ThreadPoolExecutor()), Event()
        stack.callback(done.set)
        loads = [pool.submit(counting, cluster, "us-1", db, done) for db in (0, 1)]
        time.sleep(1)

        network.cut("eu", "us")
        cluster.call("eu-1", "PUBLISH", "news", "first")
        cluster.call("eu-1", "RPUSH", "jobs", "job", db=1)
        assert subscriber.reply() == [b"message", b"news", b"first"]
        assert worker.reply() == [b"jobs", b"job"]
        assert cluster.call("us-1", "MSET", "a", "1", "b", "2") == b"OK"
        large = os.urandom(10**6)
        assert cluster.call("us-1", "SET", "large", large, seconds=20) == b"OK"
        assert cluster.call("us-1", "MGET", "a", "b", "large", seconds=20) == [b"1", b"2", large]
        assert set(cluster.leaders("us-1").values()) == {"us-1"}, "its clients do not reach eu"
        assert cluster.call("ap-1", "GET", "k", db=4) == b"v"
        with pytest.raises(ConnectionError):  # the only path leads through ap
            cluster.call("us-1", "GET", "k", db=4, seconds=20)

        said = " ".join(cluster.run("us-1", "status").split())
        assert "us-1 does not reach eu-1 directly, while ap-1 does" in said
        assert not re.search("no leader|no majority|recover|down|none", said)
        said = cluster.run("ap-1", "status", "--check")
        assert "us-1: warning: it does not reach eu-1 directly" in said
        assert "leaves out database 4" in said
        assert not cluster.admin("us-1", "status")["problems"]

        network.heal()
        wait_until(lambda: not detours(cluster, "ap-1"), "the direct link is in use")
        done.set()
        print("the longest waits in seconds:", [round(it.result()[1], 2) for it in loads])
        cluster.call("eu-1", "PUBLISH", "news", "second")
        assert subscriber.reply() == [b"message", b"news", b"second"]
        assert cluster.call("us-1", "GET", "k", db=4) == b"v"


def test_a_burst_on_a_thin_link_fails_no_small_write(tmp_path: Path, consensus: str) -> None:
    with ExitStack() as stack:
        network, cluster = far(stack, tmp_path / "c", 80.0, consensus=consensus)
        for db in (1, 2):
            cluster.call("ap-1", "SET", "k", "v", db=db)
        network.limit("eu", "ap", 1e6)
        pool, done = stack.enter_context(ThreadPoolExecutor()), Event()
        stack.callback(done.set)
        loads = [pool.submit(counting, cluster, "ap-1", db, done) for db in (0, 1, 2)]
        with cluster.connect("eu-1", db=2, seconds=30) as connection:
            for number in range(15):
                assert connection.call("SET", number, os.urandom(10**6)) == b"OK"
        began_s = time.monotonic()
        with cluster.connect("ap-1", db=2, seconds=30) as reader:
            wait_until(
                lambda: b"db2:keys=17," in reader.call("INFO", "keyspace"), "ap-1 has all", 90
            )
        done.set()
        print(f"ap-1 caught up after {time.monotonic() - began_s:.1f} s")
        print("the longest waits in seconds:", [round(it.result()[1], 2) for it in loads])
