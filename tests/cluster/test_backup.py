"""Backups of real clusters, and the clusters that are restored from them."""

import asyncio
import itertools
import json
import shutil
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner
from cluster.cells import CellCluster
from cluster.processes import Cluster, wait_until
from kazoo.exceptions import NoAuthError
from kazoo.security import make_digest_acl
from support.certificates import Authority

from ringleader.cli.app import app
from ringleader.cli.cluster.held_shards import HeldShards
from ringleader.limits import BACKUPS_MAX
from ringleader.node.backup.file import Backup, machine_of
from ringleader.runtime.backup.file import BackupWriter

pytestmark = pytest.mark.soak

SETTINGS = {"shards": 2, "locks": {}}
DATA = {f"k{number}": b"%d" % number * 10_000 for number in range(150)}


def run(*command: object, code: int = 0) -> Any:
    done = CliRunner().invoke(app, [*map(str, command), "--json"], catch_exceptions=False)
    assert done.exit_code == code, done.output
    return done.output if code else json.loads(done.output)


def restore(file: Path, cluster: Cluster, token: int, *names: str) -> None:
    for name in names or cluster.nodes:
        shutil.rmtree(cluster.nodes[name].directory, ignore_errors=True)
        run("restore", file, "--config", cluster.config, "--node", name, "--token", token)


def call(cluster: Cluster, name: str, *command: object) -> Any:
    return wait_until(lambda: cluster.call(name, *command), f"{command[0]} is answered")


def logs(cluster: Cluster, name: str, words: str) -> None:
    log = cluster.nodes[name].log
    wait_until(
        lambda: words in log.read_text("utf-8").rpartition("--- life")[2], f"{name}: {words}"
    )


def generation(sequencer: str) -> int:
    return int(sequencer[2:].partition("/")[0])


@pytest.mark.ci("raft")
def test_a_backup_survives_a_leader_and_opens_elsewhere(
    tmp_path: Path, consensus: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    file, last = tmp_path / "backup", tmp_path / "last"
    with CellCluster(tmp_path / "old", settings={**SETTINGS, "consensus": consensus}) as old:
        old.start()
        call(old, "eu-1", "MSET", *(each for pair in DATA.items() for each in pair))
        call(old, "eu-1", "SET", "brief", "v", "EX", 1000)
        leader = min(old.leaders().items())[1]
        others = [name for name in old.whole() if name != leader]
        client = old.client(*others)
        client.create("/kept", b"data")
        held = client.take("/lock")
        with monkeypatch.context() as patch:
            add = BackupWriter.add
            patch.setattr(BackupWriter, "add", lambda *args: (add(*args), old.kill(leader)))
            made = run("backup", file, "--config", old.config, "--prefer", leader)
        assert made["keys"] == len(DATA) + 1
        assert {part["node"] for part in made["parts"]} <= set(others)
        assert made.pop("paused_ms") > made.pop("frozen_ms") > 0
        assert run("backup", file, "--verify") == made
        unfrozen = run("backup", tmp_path / "unfrozen", "--config", old.config, "--no-freeze")
        assert ("frozen_ms" in unfrozen, unfrozen["keys"]) == (False, made["keys"])
        later = old.client(*others).take("/later")
        call(old, others[0], "SET", "after", "v")
        old.end_clients()
        dirs = [f"--from-dir={old.nodes[name].directory}" for name in others]
        assert "stop it first" in run("backup", last, *dirs, code=2)
        old.kill()
        assert "lost for good" in run("backup", last, dirs[0], code=2)
        assert "not two nodes" in run("backup", last, dirs[0], dirs[0], code=2)
        assert run("backup", tmp_path / "both", *dirs)["doubtful"] == []
        assert run("backup", last, dirs[0], "--accept-loss")["keys"] == len(DATA) + 2

    settings = {**SETTINGS, "consensus": "paxos" if consensus == "raft" else "raft"}
    with CellCluster(tmp_path / "new", dcs={"us": 3}, settings=settings) as new:
        restore(file, new, int(time.time()))
        new.start("us-1", "us-2")
        assert call(new, "us-1", "MGET", *DATA, "after") == [*DATA.values(), None]
        assert 0 < call(new, "us-1", "TTL", "brief") <= 1000
        client = new.client("us-1", "us-2")
        assert client.get("/kept")[0] == b"data"
        assert not client.holds(held)
        assert generation(client.take("/lock")) > generation(later)
        call(new, "us-1", "SET", "new", "v")
        new.end_clients()
        new.start("us-3")
        new.kill("us-1", "us-2")
        new.start("us-2")
        assert call(new, "us-3", "MGET", "new", "k1") == [b"v", DATA["k1"]]


@pytest.mark.ci("raft")
@pytest.mark.parametrize("consensus", ["raft", "paxos"])
def test_a_backup_is_one_moment(
    tmp_path: Path, consensus: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A client writes a rising number to two shards, a database and a znode, in this order."""
    settings = {**SETTINGS, "consensus": consensus, "timing": {"election_ms": 1000}}
    stopping, ask_all, freezes = threading.Event(), HeldShards._ask_all, []

    def count_up() -> None:
        with cluster.connect("eu-1") as first, cluster.connect("eu-2") as second:
            assert second.call("SELECT", 1) == b"OK"
            for number in itertools.takewhile(lambda _: not stopping.is_set(), itertools.count(1)):
                for connection, key in ((first, "b"), (first, "a"), (second, "c")):
                    assert connection.call("SET", key, number) == b"OK"
                locks.set("/d", b"%d" % number)

    def go_on() -> None:
        before = int(locks.get("/d")[0])
        wait_until(lambda: int(locks.get("/d")[0]) > before + 1, "the client goes on")

    async def hanging_once(held: HeldShards, nodes: dict[int, str], *args: bytes) -> Any:
        replies = await ask_all(held, nodes, *args)
        if args[0] == b"FREEZE":
            freezes.append(replies)
            if len(freezes) == 1:
                await asyncio.to_thread(go_on)  # so the freeze has ended by itself
        return replies

    with CellCluster(tmp_path / "c", settings=settings) as cluster, ThreadPoolExecutor() as pool:
        cluster.start()
        cluster.call("eu-1", "SET", "c", 0, db=1, seconds=20)
        (locks := cluster.client("eu-3")).create("/d", b"0")
        monkeypatch.setattr(HeldShards, "_ask_all", hanging_once)
        counting, files = pool.submit(count_up), [tmp_path / f"{at}" for at in range(3)]
        try:
            for file in files:
                go_on()
                run("backup", file, "--config", cluster.config)
        finally:
            stopping.set()
        counting.result()
        cluster.end_clients()
    assert len(freezes) > len(files)
    for file in files:
        machines: list[Any] = []
        for group, source in Backup(file).sources.items():
            machines.append(machine_of(group))
            machines[-1].restore(source)
        *stores, cell = machines
        values = [
            store.data.get(key) for store, key in zip(stores, (b"b", b"a", b"c"), strict=True)
        ]
        numbers = [*map(int, values), int(cell.tree.nodes[b"/d"].data)]
        assert numbers == sorted(numbers, reverse=True)
        assert numbers[0] - numbers[-1] <= 1


def test_a_restored_node_that_loses_its_directory_returns_by_itself(tmp_path: Path) -> None:
    file = tmp_path / "backup"
    with CellCluster(tmp_path / "c") as cluster:
        cluster.start()
        call(cluster, "eu-1", "SET", "k", "saved")
        run("backup", file, "--config", cluster.config)
        cluster.kill(*cluster.nodes)
        restore(file, cluster, int(time.time()), *cluster.nodes)
        cluster.start()
        call(cluster, "eu-1", "SET", "later", "too")

        cluster.kill("eu-3")
        shutil.rmtree(cluster.nodes["eu-3"].directory)
        cluster.launch("eu-3")
        logs(cluster, "eu-3", "votes in all its shards")
        cluster.kill("eu-1")
        assert call(cluster, "eu-3", "GET", "k") == b"saved"
        assert call(cluster, "eu-3", "GET", "later") == b"too"


def test_restored_nodes_mix_with_no_others(tmp_path: Path) -> None:
    file = tmp_path / "backup"
    with CellCluster(tmp_path / "c", settings={"limits": {"patience_ms": 1000}}) as cluster:
        cluster.start()
        call(cluster, "eu-1", "SET", "k", "saved")
        run("backup", file, "--config", cluster.config)
        words = CliRunner().invoke(app, ["backup", str(file), "--verify"]).stdout
        assert words.startswith(f"{file}: verified: ")
        call(cluster, "eu-1", "SET", "k", "later")
        cluster.kill("eu-1", "eu-2")
        token = int(time.time())
        restore(file, cluster, token, "eu-1", "eu-2")
        logs(cluster, "eu-3", "closing clients")  # that would end the backup's connection too
        stale = run("backup", tmp_path / "no", "--config", cluster.config, "--patience=0", code=1)
        assert "eu-3: no leader confirms" in stale
        assert sorted(each.name for each in tmp_path.iterdir()) == ["backup", "c"]
        cluster.start("eu-1", "eu-2")
        logs(cluster, "eu-3", "not of the same restore")

        cluster.kill("eu-3")
        restore(file, cluster, token + 1, "eu-3")
        cluster.launch("eu-3")
        logs(cluster, "eu-3", "not of the same restore")

        cluster.kill("eu-3")
        shutil.rmtree(cluster.nodes["eu-3"].directory)
        cluster.launch("eu-3", options=["--refetch"])
        logs(cluster, "eu-3", "rebuilt shard")

        cluster.kill("eu-1")
        restore(file, cluster, token, "eu-1")  # it has forgotten its votes
        cluster.launch("eu-1")
        logs(cluster, "eu-1", "it lost its data")
        assert call(cluster, "eu-3", "GET", "k") == b"saved"


@pytest.mark.ci
def test_tls_and_passwords(tmp_path: Path) -> None:
    Authority(tmp_path).issue("node", "subjectAltName=DNS:eu-1,IP:127.0.0.1")
    for name in ("password", "super", "wrong"):
        (tmp_path / name).write_text(name, encoding="utf-8")
    tls = {"cert": "node.pem", "key": "node.key", "ca": "ca.pem", "clients": True}
    settings = {"password_file": "password", "locks": {"super_file": "super"}, "tls": tls}
    with CellCluster(tmp_path, dcs={"eu": 1}, settings=settings) as cluster:
        cluster.whole()
        (tmp_path / "node.key").unlink()
        command = ("backup", tmp_path / "backup", "--config", cluster.config, "--patience=0")
        cluster.write_config(password_file="wrong", locks={})
        wait_until((key := cluster.nodes["eu-1"].directory / "admin.key").exists, "it has a map")
        assert run("backup", tmp_path / "by-found-key", *command[2:])["znodes"]
        cluster.write_config(password_file="wrong", data_dir="elsewhere")
        assert "eu-1 refuses" in run(*command, code=2)
        assert run("backup", tmp_path / "by-given-key", *command[2:], "--admin-key", key)["znodes"]
        assert "damaged" in run(*command, "--admin-key", tmp_path / "wrong", code=2)
        for locks in ({}, {"super_file": "wrong"}):
            cluster.write_config(locks=locks, data_dir="elsewhere")
            assert "locks.super_file" in run(*command, code=2)
        cluster.write_config(tls={**tls, "ca": str(Authority(tmp_path, "other").pem)})
        assert "not trusted" in run(*command, code=1)
        cluster.write_config(name="other")
        assert "another cluster" in run(*command, code=2)
        cluster.write_config(data_dir="elsewhere")
        assert run(*command)["znodes"]


@pytest.mark.ci
def test_acls_hold_and_transfers_are_bounded(tmp_path: Path) -> None:
    with CellCluster(tmp_path / "c", dcs={"eu": 1}, settings=SETTINGS) as cluster:
        cluster.start()
        cluster.client("eu-1").create("/secret", acl=[make_digest_acl("ann", "x", all=True)])
        cluster.end_clients()
        command = ("backup", tmp_path / "backup", "--config", cluster.config)
        wait_until((cluster.nodes["eu-1"].directory / "admin.key").exists, "it has the admin key")
        assert run("backup", tmp_path / "by-key", *command[2:])["znodes"]
        cluster.write_config(data_dir="elsewhere")
        assert "--no-locks" in run(*command, code=2)
        connections = [cluster.connect("eu-1") for _ in range(BACKUPS_MAX + 1)]
        assert "saved together" in str(connections[0].call("CLUSTER", "BACKUP", 0))
        *paused, refused = (
            each.call("CLUSTER", "BACKUP", "PAUSE", f"{at:16}")
            for at, each in enumerate(connections)
        )
        assert [len(reply) for reply in paused] == [2] * BACKUPS_MAX
        assert "backups already" in str(refused)
        hold = ("CLUSTER", "BACKUP", "HOLD", f"{0:16}", 0)
        *held, refused = (each.call(*hold) for each in connections)
        assert "backups already" in str(refused)
        begun = [each.call("CLUSTER", "BACKUP", 0) for each in connections[:-1]]
        assert [[reply] for reply in begun] == held
        refused = connections[-1].call("CLUSTER", "BACKUP", 0)
        assert all(isinstance(reply, list) for reply in begun)
        assert "backups already" in str(refused)
        for each in connections:
            each.close()
        assert run(*command, "--no-locks")["znodes"] is None
        cluster.kill()
        run("backup", tmp_path / "all", "--from-dir", cluster.nodes["eu-1"].directory)
        restore(tmp_path / "all", cluster, int(time.time()))
        cluster.start()
        with pytest.raises(NoAuthError):
            cluster.client("eu-1").get("/secret")
        cluster.end_clients()
