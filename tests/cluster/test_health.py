"""Real nodes with a fault: the commands tell of it, and only that node's probe fails."""

from pathlib import Path

import pytest
from cluster.pages import get
from cluster.processes import Cluster, wait_until
from cluster.test_hanging_disk import Disks, disks, writes  # noqa: F401

pytestmark = pytest.mark.soak

SETTINGS = {"shards": 1, "timing": {"election_ms": 1000}}


def sees(cluster: Cluster, words: str) -> None:
    def is_listed() -> bool:
        problems = cluster.admin("eu-1", "status", codes=(0, 1)).get("problems", [])
        return any(words in each for each in problems)

    wait_until(is_listed, f"the status says {words!r}", 90)


def codes(cluster: Cluster, path: str) -> list[int]:
    return [get(cluster, name, path)[0] for name in cluster.nodes]


def test_a_damaged_snapshot_is_reported_and_replaced(tmp_path: Path, consensus: str) -> None:
    with Cluster(tmp_path, settings=SETTINGS | {"consensus": consensus}) as cluster:
        cluster.start()
        log = cluster.nodes["eu-2"].directory / "log"
        # The large write must be the last entry, or the snapshot is replaced before anybody asks.
        wait_until(lambda: writes(cluster, "eu-1", "first"), "a write")
        cluster.healthy("eu-1")
        wait_until(lambda: cluster.call("eu-1", "SET", "k", "v" * 5_000_000) == b"OK", "a write")
        (file,) = wait_until(lambda: list(log.glob("*.snapshot")), "there is a snapshot")
        cluster.healthy("eu-1")
        with file.open("r+b") as opened:
            opened.seek(1000)
            opened.write(b"?")
        sees(cluster, "eu-2: its snapshot of shard 0 is damaged")
        assert codes(cluster, "/health") == [200, 503, 200]
        assert codes(cluster, "/ready") == [200, 200, 200]
        said = cluster.nodes["eu-2"].log
        wait_until(lambda: '"snapshot damaged"' in said.read_text("utf-8"), "the log says so")
        wait_until(lambda: writes(cluster, "eu-1", "next"), "a write")
        cluster.healthy("eu-1")
        cluster.stop("eu-2")
        cluster.start("eu-2")


def test_a_disk_that_hangs_is_found_without_writes(tmp_path: Path, disks: Disks) -> None:  # noqa: F811
    with Cluster(tmp_path / "c", settings=SETTINGS, environment=disks.environment) as cluster:
        cluster.start()
        cluster.healthy("eu-1")
        disks.hang(cluster.nodes["eu-2"])
        sees(cluster, "eu-2: the disk has not answered")
        assert cluster.admin("eu-1", "drain", "eu-3", codes=(1,))["stop_risks"]
        assert codes(cluster, "/health") == [200, 503, 200]
        disks.go_on(cluster.nodes["eu-2"])
        cluster.healthy("eu-1")
        assert cluster.admin("eu-1", "drain", "eu-3")["stop_risks"] == []


def test_a_cluster_that_refuses_writes_is_not_healthy(tmp_path: Path) -> None:
    limits = {"limits": {"memory_bytes_max": 2**20}}
    with Cluster(tmp_path, settings=SETTINGS | limits) as cluster:
        cluster.start()
        wait_until(lambda: cluster.call("eu-1", "SET", "k", "v" * 2**21) == b"OK", "a write")
        sees(cluster, "refused with -OOM")
        assert not writes(cluster, "eu-1", "more")
        assert codes(cluster, "/health") == [200, 200, 200]
        wait_until(lambda: codes(cluster, "/health/all") == [503] * 3, "/health/all fails")
        cluster.call("eu-1", "DEL", "k")
        cluster.healthy("eu-1")
