"""Clients and tools that knew a cluster before it moved and split."""

import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import pytest
import redis
from click.testing import CliRunner
from cluster.cells import LONG_S, CellCluster, Client
from cluster.processes import wait_until
from cluster.test_backup import call, restore, run
from support.ports import free_ports

from ringleader import locks
from ringleader.cli.app import app
from ringleader.node import local
from ringleader.runtime.backup.file import BackupWriter

pytestmark = pytest.mark.soak

KEYS = sorted(b"%d" % number for number in range(60))


@contextmanager
def running(directory: Path, **options: Any) -> Iterator[local.LocalCluster]:
    wanted = local.Options(dcs=("eu",), base_port=free_ports(410)[0], **options)
    with local.LocalCluster(local.prepare(directory, wanted), directory) as cluster:
        cluster.start()
        try:
            asking = ["cluster", "status", "--dir", str(directory)]
            wait_until(lambda: not CliRunner().invoke(app, asking).exit_code, "a map", step=0.3)
            yield cluster
        except BaseException as error:
            error.add_note("\n".join(line for it in cluster.names for line in cluster.tail(it)))
            raise


def admin(cluster: local.LocalCluster, *command: object) -> Any:
    return run("cluster", *command, "--dir", cluster.directory)


def test_a_lock_outlives_the_only_node_that_its_client_knew(
    tmp_path: Path, consensus: str, request: pytest.FixtureRequest
) -> None:
    with running(tmp_path, nodes_per_dc=1, shards=1, consensus=consensus) as cluster:
        hosts = run("status", "--dir", tmp_path, "--wait", 60)["locks"]["hosts"]
        kazoo = Client(hosts, LONG_S)
        kazoo.start(LONG_S)
        request.addfinalizer(kazoo.end)
        other = kazoo.take("/other")

        def follow(data: bytes, stat: object) -> None:
            if data:
                kazoo.set_hosts([line.partition(";")[2] for line in data.decode().split()])

        kazoo.DataWatch("/zookeeper/config", follow)
        with locks.connect(hosts, timeout=LONG_S) as cell, cell.lock("/lock") as held:
            cluster.join("eu-2", admin(cluster, "replace", "eu-1", "eu-2")["secret"])
            assert wait_until(cluster.ended, "the founder has gone") == {"eu-1": 0}
            cell.check(held.sequencer, "/lock")
            cell.create("/after")
            wait_until(lambda: kazoo.connected, "kazoo has followed")
            assert kazoo.holds(other)
            home = cluster.config.directory("eu-2")
            seen = run("status", "--dir", home, "--wait", 60)["locks"]
            assert (seen["replicas"], seen["sessions"]) == (["eu-2"], 2)
            assert run("backup", tmp_path / "b", "--dir", home)["znodes"] == seen["znodes"]
            listed = CliRunner().invoke(app, ["cell", "ls", "/", "--dir", str(tmp_path)])
            assert "after" in listed.output


def test_a_cluster_client_finds_the_heir_of_the_first_master(tmp_path: Path) -> None:
    with running(tmp_path, nodes_per_dc=1, shards=2, replicas="1") as cluster:
        at = cluster.config.nodes[0].host, cluster.config.nodes[0].port
        with closing(redis.RedisCluster(*at)) as client, redis.Redis(*at) as plain:

            def uses_both() -> bool:
                assert all(client.set(key, key) and plain.get(key) == key for key in KEYS)
                return len({client.get_node_from_key(key).port % 100 for key in KEYS}) == 2

            assert not uses_both()
            cluster.join("eu-2", admin(cluster, "add", "eu-2")["secret"])
            wait_until(uses_both, "the client uses the new node", step=0.3)
            assert sorted(client.scan_iter()) == sorted(client.keys()) == KEYS


def test_cluster_clients_and_backups_follow(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with running(tmp_path / "old", nodes_per_dc=2, shards=6, replicas="1") as cluster:
        first, file = cluster.config.nodes[0], cluster.config.path
        run("status", "--config", file, "--wait", 60)
        with closing(redis.RedisCluster(first.host, first.port)) as client:

            def uses_three() -> bool:
                assert all(client.set(key, key) for key in KEYS)
                return len({client.get_node_from_key(key).port % 100 for key in KEYS}) == 3

            assert not uses_three()
            cluster.join("eu-3", admin(cluster, "add", "eu-3")["secret"])
            wait_until(uses_three, "the client uses the new node", step=0.3)
            epoch = admin(cluster, "status", "--watch")["epoch"]
            assert sorted(client.scan_iter()) == KEYS
        for node in (seen := run("status", "--config", file, "--wait", 60)["nodes"]):
            with redis.Redis(node["host"], node["port"]) as plain:
                assert [plain.get(key) for key in KEYS] == KEYS
                assert int(plain.cluster("INFO")["cluster_current_epoch"]) >= epoch
        assert [node["shards"] for node in seen] == [2, 2, 2]

        def end_and_split(*args: Any) -> None:
            monkeypatch.undo()
            BackupWriter.end(*args)
            with ThreadPoolExecutor() as pool:  # this thread has an event loop
                pool.submit(admin, cluster, "split", "--shards", 8).result()

        monkeypatch.setattr(BackupWriter, "end", end_and_split)
        held = run("backup", tmp_path / "a", "--config", file, "--prefer", "eu-3")
        assert (held["shards"], held["keys"]) == (6, len(KEYS))  # its snapshots came first
        made = run("backup", tmp_path / "b", "--config", file, "--prefer", "eu-3")
        assert (made["shards"], made["keys"]) == (8, len(KEYS))
    dirs = [f"--from-dir={cluster.config.directory(name)}" for name in cluster.names]
    assert "(eu-3)" in run("backup", tmp_path / "s", *dirs[:2], code=2)
    saved = run("backup", tmp_path / "s", *dirs)
    assert [it["count"] for it in saved["parts"]] == [it["count"] for it in made["parts"]]
    with CellCluster(tmp_path / "new", dcs={"us": 1}, settings={"shards": 8, "locks": {}}) as new:
        restore(tmp_path / "b", new, int(time.time()))
        new.start()
        assert call(new, "us-1", "MGET", *KEYS) == KEYS
