"""Real nodes refuse and drop nothing because of latency, but shed what a disk cannot write."""

from __future__ import annotations

import shutil
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
from cluster.pages import status
from cluster.processes import Cluster, wait_until
from support.resp import encoded

#: A busy machine neither changes the leader, nor lets a command time out.
SETTINGS = {"shards": 1, "timing": {"election_ms": 3000}, "limits": {"patience_ms": 30_000}}


@contextmanager
def on_a_slow_disk(folder: Path, sync_ms: int, bytes_per_s: float = 1e12) -> Iterator[Cluster]:
    """Yield one node whose disk has just become slow."""
    compiler = shutil.which("cc")
    if sys.platform != "linux" or compiler is None:
        pytest.skip("a C compiler, and Linux, make a disk slow")
    library, source = folder / "slow_disk.so", Path(__file__).with_name("slow_disk.c")
    subprocess.run([compiler, "-shared", "-fPIC", "-o", library, source, "-ldl"], check=True)
    environment = {
        "LD_PRELOAD": str(library),
        "SLOW_FILE": str(folder / "slow"),
        "SYNC_MS": str(sync_ms),
        "BYTES_PER_S": str(bytes_per_s),
    }
    with Cluster(folder / "cluster", {"eu": 1}, SETTINGS, environment=environment) as cluster:
        cluster.start()
        cluster.healthy("eu-1")
        (folder / "slow").touch()
        yield cluster


def outcomes(cluster: Cluster, name: str, rate: int, seconds: int, size: int = 1) -> Counter[str]:
    """Write at a steady rate, each time on a new connection. Count the replies by their code."""
    with ExitStack() as stack:
        connections, began_s = [], time.monotonic()
        for number in range(rate * seconds):
            time.sleep(max(0, began_s + number / rate - time.monotonic()))
            connections.append(stack.enter_context(cluster.connect(name, seconds=60)))
            connections[-1].send(("SET", "key", bytes(size)))
        replies = [it.reply() for it in connections]
    return Counter("OK" if it == b"OK" else str(it).split()[0] for it in replies)


def check_that_nothing_is_shed(cluster: Cluster, name: str) -> None:
    """Send ordinary writes, and then pipelines whose senders leave without their replies."""
    assert outcomes(cluster, name, 50, 1) + outcomes(cluster, name, 100, 3) == {"OK": 350}
    for seconds in (0, 0.25, 1):
        with cluster.connect(name) as sender:
            sender.send(("PING",), *[("RPUSH", "events", "a", "b")] * 50)
            time.sleep(seconds)
    wait_until(lambda: cluster.call(name, "LLEN", "events") == 300, "all events have arrived")
    for each in cluster.nodes:
        own = status(cluster, each)
        assert (own["overloaded"], own["clients"]["dropped_commands"]) == ([], 0)


@pytest.mark.ci
def test_a_slow_disk_is_no_overload(tmp_path: Path) -> None:
    with on_a_slow_disk(tmp_path, 600) as cluster:
        check_that_nothing_is_shed(cluster, "eu-1")


@pytest.mark.ci
def test_a_distant_majority_is_no_overload(tmp_path: Path) -> None:
    wan = {"eu": {"us": 600, "ap": 600}, "us": {"ap": 600}}
    settings = {**SETTINGS, "leaders": ["eu"], "wan": wan}
    with Cluster(tmp_path, {"eu": 1, "us": 1, "ap": 1}, settings) as cluster:
        cluster.start()
        cluster.healthy("eu-1")
        check_that_nothing_is_shed(cluster, "us-1")


@pytest.mark.ci
def test_a_batch_job_is_served_and_keeps_the_queue_short(tmp_path: Path) -> None:
    with on_a_slow_disk(tmp_path, 600) as cluster, ExitStack() as stack:
        other, *workers = [
            stack.enter_context(cluster.connect("eu-1", seconds=60)) for _ in range(101)
        ]
        assert cluster.call("eu-1", "INCR", "count") == 1
        for worker in workers:
            worker.sock.sendall(encoded("INCR", "count") * 1000)
        for _ in range(3):
            time.sleep(0.4)  # the node takes in what it can
            other.send(("GET", "count"), ("INCR", "count"))
            before, count = int(other.reply()), other.reply()
            assert count - before < 36_000  # 16,000 are shared, and each worker has under 200
        assert {type(worker.reply()) for worker in workers for _ in range(1000)} == {int}


@pytest.mark.soak
def test_large_values_within_the_bandwidth_of_a_slow_disk_are_no_overload(tmp_path: Path) -> None:
    with on_a_slow_disk(tmp_path, 600) as cluster:
        assert outcomes(cluster, "eu-1", 60, 10, 50_000) == {"OK": 600}


@pytest.mark.soak
def test_a_disk_that_is_the_bottleneck_refuses_the_excess_and_recovers(tmp_path: Path) -> None:
    with on_a_slow_disk(tmp_path, 5, bytes_per_s=2e6) as cluster:
        peak = outcomes(cluster, "eu-1", 100, 8, 50_000)
        assert peak.keys() == {"OK", "TRYAGAIN"}
        assert peak["OK"] > 150  # half of what the disk can write meanwhile
        assert outcomes(cluster, "eu-1", 10, 5, 50_000) == {"OK": 50}
