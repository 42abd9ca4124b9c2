"""A node that was away is sent a snapshot, is killed on the way, and never shows half of it."""

import time
from pathlib import Path

import pytest
from cluster.processes import Cluster, wait_until

COUNT = 50_000


def write_all(cluster: Cluster, name: str, value: bytes) -> None:
    for first in range(0, COUNT, 2000):
        pairs = [item for key in range(first, first + 2000) for item in (key, value)]
        wait_until(lambda pairs=pairs: cluster.call(name, "MSET", *pairs) == b"OK", "a write")


@pytest.mark.soak
def test_a_copy_is_never_seen_in_part(tmp_path: Path, consensus: str) -> None:
    old, new = b"old", b"new" * 70
    some = range(0, COUNT, 5000)
    with Cluster(tmp_path / "c", settings={"consensus": consensus, "shards": 1}) as cluster:
        cluster.start()
        leader = cluster.leader("key")
        away = next(name for name in cluster.nodes if name != leader)
        write_all(cluster, leader, old)

        def watch_until(value: bytes) -> None:
            with cluster.connect(away) as client:
                assert client.call("READONLY", "MAXLAG", 3_600_000) == b"OK"
                deadline_s = time.monotonic() + 60
                while (found := client.call("MGET", *some)) != [value] * len(some):
                    assert isinstance(found, Exception) or None not in found
                    assert time.monotonic() < deadline_s, found

        # Paused, it keeps its state and believes it fresh enough: only the restore hides it.
        watch_until(old)
        cluster.pause(away)
        for value in (bytes(200), new):  # more than a leader sends without an answer
            write_all(cluster, leader, value)
        cluster.resume(away)
        watch_until(new)

        cluster.kill(away)
        write_all(cluster, leader, new.upper())
        files = cluster.nodes[away].directory / "log"
        before = {path.stem for path in files.glob("*.snapshot")}
        cluster.launch(away)
        wait_until(
            lambda: {path.stem for path in files.glob("*.[ps]*t")} - before, "a snapshot arrives"
        )
        cluster.kill(away)
        cluster.start(away)
        watch_until(new.upper())


@pytest.mark.ci
def test_an_operator_and_a_graceful_stop_take_snapshots(tmp_path: Path) -> None:
    def snapshots() -> set[Path]:
        return {*cluster.nodes["eu-1"].directory.glob("log/*.snapshot")}

    def has_ended() -> bool:
        return b"aof_rewrite_in_progress:0" in cluster.call("eu-1", "INFO", "persistence")

    with Cluster(tmp_path / "c", {"eu": 1}, {"shards": 1}) as cluster:
        cluster.start()
        cluster.call("eu-1", "SADD", "{t}a", *range(20_000))
        assert not snapshots()
        assert b"started" in cluster.call("eu-1", "BGREWRITEAOF")
        wait_until(has_ended, "the snapshots have ended")
        assert (requested := snapshots())
        for _ in range(40):
            cluster.call("eu-1", "SUNIONSTORE", "{t}b", "{t}a")
        assert cluster.stop("eu-1") == {"eu-1": 0}
        assert snapshots() - requested
        cluster.start()
        assert cluster.call("eu-1", "SCARD", "{t}b") == 20_000
