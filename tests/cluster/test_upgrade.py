"""A cluster of an earlier release is upgraded node by node, under load, and every write stays."""

from __future__ import annotations

import os
import re
import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import hiredis
import pytest
import redis
from click.testing import CliRunner
from cluster.directories import SHARDS, contents, unpack
from cluster.history import Load
from cluster.pages import status
from cluster.processes import Cluster, Node, wait_until
from cluster.releases import (
    EIGHTH,
    ELEVENTH,
    FIFTH,
    FIRST,
    FOURTH,
    NINTH,
    SEVENTH,
    SIXTH,
    TENTH,
    THIRD,
    THIRTEENTH,
    TWELFTH,
    release,
)

from ringleader._internal import features
from ringleader.cli.app import app
from ringleader.runtime.datadir.level import NEWEST

pytestmark = pytest.mark.soak

PUSH = "return redis.call('LPUSH', KEYS[1], ARGV[1])"
REDELIVER = "set", "--db", "1", "redeliver", "on"


def upgrade(cluster: Cluster, *options: str) -> tuple[int, str]:
    """`ringleader cluster upgrade`: its exit code, and what it says."""
    command = ["cluster", "upgrade", "--config", str(cluster.config), *options]
    done = CliRunner().invoke(app, command)
    return done.exit_code, done.output


def levels(cluster: Cluster) -> set[int]:
    return {cluster.call(name, "CLUSTER", "LEVEL") for name in cluster.nodes}


@contextmanager
def counting(cluster: Cluster) -> Iterator[None]:
    """Count through every node by pipelines, transactions and redis-py's lock, whose scripts become
    Lua at level 5. No command may fail, and each must count once, in its connection's order."""
    stopping = threading.Event()

    def count(node: Node, rounds: list[None]) -> None:
        with redis.Redis(node.host, node.port, socket_timeout=30) as client:
            key, lock = f"count:{node.name}", client.lock(f"lock:{node.name}", timeout=60)
            client.script_load(lock.LUA_RELEASE_SCRIPT)  # or it would stay a built-in command
            while not stopping.is_set():
                assert lock.acquire(blocking=False)
                for at, is_transaction in enumerate((False, True)):
                    pipeline, first = client.pipeline(is_transaction), 6 * len(rounds) + 3 * at + 1
                    counts = pipeline.incr(key).incr(key).incr(key).execute()
                    assert counts == [first, first + 1, first + 2]
                lock.release()
                rounds.append(None)

    def wait_for_progress() -> None:
        goals = [len(rounds) + 10 for rounds in clients.values()]
        wait_until(
            lambda: all(
                client.done() or len(rounds) >= goal
                for (client, rounds), goal in zip(clients.items(), goals, strict=True)
            ),
            "all clients count",
        )

    with ThreadPoolExecutor(len(cluster.nodes)) as pool:
        clients: dict[Future[None], list[None]] = {}
        for node in cluster.nodes.values():
            done: list[None] = []
            clients[pool.submit(count, node, done)] = done
        try:
            wait_for_progress()
            yield
            wait_for_progress()
        finally:
            stopping.set()
    for client in clients:
        client.result()


def use_level_8(cluster: Cluster) -> None:
    """The nodes count each other's subscribers, and all replicas apply a delivery."""
    with cluster.connect("eu-1") as subscriber:
        subscriber.call("SUBSCRIBE", "news")
        wait_until(lambda: cluster.call("eu-2", "PUBLISH", "news", "x") == 1, "it is counted")
    cluster.admin("eu-1", *REDELIVER)
    wait_until(lambda: cluster.call("eu-1", "SET", "created", 1, db=1), "the database serves")
    assert cluster.call("eu-2", "RPUSH", "jobs", "a", "b", db=1) == 2
    assert cluster.call("eu-3", "BRPOP", "jobs", 0, db=1) == [b"jobs", b"b"]
    assert cluster.call("eu-1", "LINDEX", "jobs", 0, db=1) == b"a"


def use_level_9(cluster: Cluster, first_level: int) -> None:
    """The new commands work, and database 1 calls itself what it did at first."""
    wait_until(
        lambda: cluster.call("eu-1", "CONFIG", "SET", "notify-keyspace-events", "Ez"), "it is set"
    )
    assert cluster.call("eu-2", "ZUNIONSTORE", "{z}1", 1, "{z}2") == 0
    assert b"cluster_enabled:%d" % (first_level < 9) in cluster.call(
        "eu-1", "INFO", "cluster", db=1
    )


def grow(cluster: Cluster) -> None:
    """A fourth node gets its share."""
    at_once = ["cluster", "plan", "--dir", str(cluster.nodes["eu-1"].directory)]
    assert (done := CliRunner().invoke(app, at_once)).exit_code != 2, done.output
    cluster.join("eu-4", "eu-1")
    wait_until(lambda: status(cluster, "eu-4")["shards"], "it gets a shard")
    cluster.admin("eu-1", "rebalance")
    cluster.wait_ready()


@pytest.mark.soak(f"paxos-{THIRTEENTH}")
@pytest.mark.ci(f"raft-{THIRTEENTH}")
@pytest.mark.parametrize("commit", [TENTH, ELEVENTH, TWELFTH, THIRTEENTH])
def test_the_last_releases_need_no_new_level(tmp_path: Path, consensus: str, commit: str) -> None:
    """So each node can go back to that release at any time, with the data that it has written."""
    last = release(commit, tmp_path / "last")
    with Cluster(tmp_path / "c", settings={"consensus": consensus, "shards": 2}) as cluster:
        for node in cluster.nodes.values():
            node.release = last
        cluster.start()
        wait_until(lambda: levels(cluster) == {NEWEST}, "its level is in force")

        def run(name: str, code: Path | None) -> None:
            assert cluster.stop(name) == {name: 0}
            cluster.nodes[name].release = code
            cluster.start(name)
            load.wait_for_progress()

        with Load(cluster, 1, clients=4) as load:
            load.wait_for_progress()
            for name in cluster.nodes:
                run(name, None)
            code, said = upgrade(cluster, "--finish")
            assert code == 0, said
            run("eu-1", last)
            run("eu-2", last)
        load.verify()


@pytest.mark.soak("paxos-7056923-1", "paxos-63fb26fa-9")
@pytest.mark.parametrize(
    ("consensus", "commit", "level"),
    [
        ("raft", FIRST, 1),
        ("paxos", FIRST, 1),
        ("raft", THIRD, 3),
        ("raft", FOURTH, 4),
        ("paxos", FOURTH, 4),
        ("raft", FIFTH, 5),
        ("paxos", FIFTH, 5),
        ("raft", SIXTH, 6),
        ("paxos", SIXTH, 6),
        ("raft", SEVENTH, 7),
        ("paxos", SEVENTH, 7),
        ("raft", EIGHTH, 8),
        ("paxos", EIGHTH, 8),
        ("raft", NINTH, 9),
        ("paxos", NINTH, 9),
    ],
)
def test_node_by_node_under_load(tmp_path: Path, consensus: str, commit: str, level: int) -> None:
    first = release(commit, tmp_path / "first")
    with Cluster(tmp_path / "c", settings={"consensus": consensus, "shards": 2}) as cluster:
        for node in cluster.nodes.values():
            node.release = first
        cluster.start()
        wait_until(lambda: level == 1 or levels(cluster) == {level}, "its level is in force")

        def run(name: str, code: Path | None) -> None:
            assert cluster.stop(name) == {name: 0}
            cluster.nodes[name].release = code
            cluster.start(name)
            load.wait_for_progress()

        with Load(cluster, 1, clients=4) as load:
            load.wait_for_progress()
            run("eu-1", None)
            code, said = upgrade(cluster, "--finish")
            assert code == 1, said
            assert re.search(rf"eu-2 runs \S+, which knows levels up to {level}", said)
            wait_until(lambda: "may restart next" in upgrade(cluster)[1], "all nodes serve")
            run("eu-1", first)  # it can be put back
            run("eu-1", None)
            run("eu-2", None)
            run("eu-3", None)
            assert levels(cluster) == {level}, "nobody has finished it"
            assert any(cluster.directory.glob("*/map.json")) == (level >= features.MAPPED)
            early = ["cluster", *REDELIVER, "--dir", str(cluster.nodes["eu-1"].directory)]
            if features.MAPPED <= level < features.REDELIVERY:
                assert "upgrade --finish" in CliRunner().invoke(app, early).output
            code, said = upgrade(cluster, "--finish", "--dry-run", "--json")
            assert code == 1, said
            assert f"All nodes know level {NEWEST}" in said
            code, said = upgrade(cluster, "--finish")
            assert code == 0, said
            assert levels(cluster) == {NEWEST}
            use_level_9(cluster, level)
            if commit == SEVENTH:
                use_level_8(cluster)
            if commit != FIRST:  # the next test grows those of the first release
                grow(cluster)
            load.wait_for_progress()
        load.verify()
        # And now the earlier release refuses these data, instead of misreading them.
        cluster.stop("eu-3")
        cluster.nodes["eu-3"].release = first
        cluster.launch("eu-3")
        process = cluster.nodes["eu-3"].process
        assert process is not None
        assert process.wait(30) == 2
        assert (
            "they are of format 2" if level == 1 else "install a newer release"
        ) in cluster.logs()
        print(load.tally)


def test_the_second_release_gets_databases_lists_and_scripts(
    tmp_path: Path, consensus: str
) -> None:
    old = release(FOURTH, tmp_path / "old")
    settings = {"consensus": consensus, "shards": 2, "timing": {"election_ms": 1500}}
    with Cluster(tmp_path / "c", settings=settings) as cluster:
        for node in cluster.nodes.values():
            node.release = old
        cluster.start()
        wait_until(lambda: levels(cluster) == {features.MAPPED}, "its level is in force")
        with Load(cluster, 1, clients=3, think_seconds=0.02) as load:
            for name, node in cluster.nodes.items():
                load.wait_for_progress()
                assert cluster.stop(name) == {name: 0}
                node.release = None
                cluster.start(name)
                with pytest.raises(hiredis.ReplyError, match="cluster upgrade --finish"):
                    cluster.call(name, "SET", "early", "v", db=1)
                for early in (("LPUSH", "early", "v"), ("EVAL", PUSH, 1, "early", "v")):
                    with pytest.raises(hiredis.ReplyError, match=r"level 5.*cluster upgrade"):
                        cluster.call(name, *early)
            command = ["cluster", "set", "--db", "1", "leaders", "eu", "--dir", str(node.directory)]
            refused = CliRunner().invoke(app, command)
            assert refused.exit_code == 2, refused.output
            assert "upgrade --finish" in refused.output

            wait_until(lambda: levels(cluster) == {features.MAPPED}, "all nodes serve")
            with counting(cluster):
                wait_until(lambda: upgrade(cluster, "--finish")[0] == 0, "the upgrade is finished")
            assert cluster.call("eu-2", "SET", "first", "v", db=1, seconds=20) == b"OK"
            for db in (0, 1):
                assert cluster.call("eu-1", "LPUSH", "jobs", "a", db=db) == 1
                assert cluster.call("eu-2", "EVAL", PUSH, 1, "jobs", "b", db=db) == 2
            with Load(cluster, 2, clients=3, think_seconds=0.02, db=1) as second:
                second.wait_for_progress()
                cluster.kill("eu-1")
                cluster.start("eu-1")
                second.wait_for_progress()
            for db in (0, 1):
                assert cluster.call("eu-1", "BRPOP", "jobs", 5, db=db) == [b"jobs", b"a"]
                assert cluster.call("eu-3", "LRANGE", "jobs", 0, -1, db=db) == [b"b"]
        load.verify()
        second.verify()
        assert cluster.call("eu-3", "MGET", "early", "first", db=1) == [None, b"v"]
        assert cluster.call("eu-3", "MGET", "early", "first") == [None, None]

        # The earlier release cannot save a database, so it must not make a backup without it.
        saving = ["backup", tmp_path / "backup", "--config", cluster.config, "--patience=0"]
        done = subprocess.run(
            [sys.executable, "-m", "ringleader", *saving],
            env={**os.environ, "PYTHONPATH": str(old), "RINGLEADER_PURE": "1"},
            capture_output=True,
            check=False,
        )
        assert b"databases that this backup would miss" in done.stderr
        assert not (tmp_path / "backup").exists()


@pytest.mark.soak("paxos")
@pytest.mark.parametrize("consensus", ["raft", "paxos"])
def test_directories_of_the_first_release_open_and_grow(tmp_path: Path, consensus: str) -> None:
    expected = unpack(f"first-{consensus}", tmp_path / "c")
    with Cluster(tmp_path / "c", settings={"consensus": consensus, "shards": SHARDS}) as cluster:
        cluster.start()
        for name in cluster.nodes:
            assert contents(cluster, name) == expected
        assert len(expected) == 64
        assert levels(cluster) == {1}
        wait_until(lambda: upgrade(cluster, "--finish")[0] == 0, "all are connected")
        grow(cluster)
        assert contents(cluster, "eu-4") == expected


@pytest.mark.ci
def test_a_new_cluster_begins_at_the_newest_level(tmp_path: Path) -> None:
    with Cluster(tmp_path / "c", settings={"shards": 2}) as cluster:
        cluster.launch("eu-1", "eu-2")
        level = wait_until(lambda: cluster.call("eu-1", "CLUSTER", "LEVEL"), "it answers")
        assert level == 1, "who knows what eu-3 will run?"
        cluster.start("eu-3")
        wait_until(lambda: levels(cluster) == {NEWEST}, "all begin at the newest level")
        assert upgrade(cluster)[0] == 0
