"""The settings, times and files of scheduled backups, without running nodes."""

import asyncio
import os
import threading
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from ringleader.errors import ClusterFileError, StorageError
from ringleader.node.backup import command
from ringleader.node.backup import schedule as schedule_module
from ringleader.node.backup.folder import BackupFolder
from ringleader.node.backup.schedule import ScheduledBackups, is_due
from ringleader.runtime.config import environment
from ringleader.runtime.config.cluster import BackupSchedule, ClusterConfig
from ringleader.runtime.config.parse import parse_config
from ringleader.runtime.host import Host
from ringleader.runtime.lifecycle.environment import provisional

#: 2026-12-28, at midnight UTC.
MIDNIGHT = 1_798_416_000
HOUR = 3600
ID = "0123abcd"


def parsed(backup: object, service: str = "") -> ClusterConfig:
    nodes = [{"name": "a", "host": "localhost", "peer_port": 1}]
    given = {"name": "c", "shards": 1, "replicas": 1, "nodes": nodes, "backup": backup}
    return parse_config(given, path="/etc/c/cluster.toml", service=service)


@pytest.mark.parametrize(
    ("backup", "error"),
    [
        ({"dir": "d"}, "backup.nodes: is missing"),
        ({"nodes": ["a"]}, "backup.dir: is missing"),
        ({"nodes": ["a"], "dir": ""}, "backup.dir: is empty"),
        *(({"nodes": it, "dir": "d"}, "must be a list") for it in ("a", [], [1], [[]], ["../a"])),
        ({"nodes": ["a"], "dir": "d", "keep": 0}, "backup.keep: 0 is not between"),
        ({"nodes": ["a"], "dir": "d", "interval": 5}, "unknown key.*interval_s"),
        *(({"nodes": ["a"], "dir": "d", "command": it}, "a program") for it in ("cp a b", [1])),
        (True, "backup: must be a table"),
    ],
)
def test_invalid_settings_are_refused(backup: object, error: str) -> None:
    with pytest.raises(ClusterFileError, match=error):
        parsed(backup)


def test_a_misspelt_node_gets_a_warning_and_a_member_refuses_the_table() -> None:
    config = parsed({"nodes": ["a", "b"], "dir": "saved"})
    assert config.backup == BackupSchedule(("a", "b"), "/etc/c/saved")
    assert "backup.nodes: not in the cluster: b" in config.warnings()
    with pytest.raises(ClusterFileError, match="only the store"):
        parsed({"nodes": ["a"], "dir": "saved"}, "objects")


def test_the_environment_gives_a_schedule() -> None:
    given = {"PEERS": "a=127.0.0.1", "NODE": "a", "DIR": "/d", "BIND": "127.0.0.1"}
    given |= {"BACKUP_NODES": "a, b", "BACKUP_DIR": "/b", "BACKUP_KEEP": "3"}
    given |= {"BACKUP_COMMAND": "cp {file} '/a, b'"}
    env = environment.read({f"RINGLEADER_{key}": value for key, value in given.items()})
    expected = BackupSchedule(("a", "b"), "/b", keep=3, command=("cp", "{file}", "/a, b"))
    assert provisional(env, may_bootstrap=True).backup == expected


@pytest.mark.parametrize(("node", "hours"), [("a", [0, 2, 26, 50]), ("b", [0, 14, 38, 62])])
def test_nodes_take_turns_at_fixed_times(node: str, hours: list[int]) -> None:
    schedule, taken = BackupSchedule(("a", "b"), "", offset_s=2 * HOUR), list[int]()
    for now_s in range(MIDNIGHT, MIDNIGHT + 72 * HOUR, 600):
        if is_due(schedule, node, taken[-1] if taken else None, now_s):
            taken.append(now_s)
    assert taken == [MIDNIGHT + it * HOUR for it in hours]
    assert is_due(schedule, node, MIDNIGHT + 1, MIDNIGHT), "the clock has gone back"


def test_only_the_oldest_of_the_own_backups_are_deleted(tmp_path: Path) -> None:
    folder = BackupFolder(tmp_path, "a", "orders", ID)
    paths = [folder.prepare(MIDNIGHT + hour * HOUR) for hour in (0, 1, 2, 3, 999)]
    assert paths[1] == tmp_path / "a" / f"orders-20261228T010000Z-{ID}.backup"
    earlier = ["orders-20201228T010000Z.backup", "orders-20211228T010000Z-ffffffff.backup"]
    names = ["kept.backup", f"orders-2-20201228T010000Z-{ID}.backup", *earlier]
    names.append(f"orders-20209999T010000Z-{ID}.backup")
    others = [tmp_path / "a" / name for name in (*names, f"{paths[0].name}.gz")]
    unfinished = tmp_path / "a" / f".{paths[0].name}.0badcafe.partial"
    for path in (*paths, *others, unfinished):
        path.write_bytes(b"data")
    folder.prepare(now_s := MIDNIGHT + 4 * HOUR)
    folder.prune(2, now_s)
    assert {*(tmp_path / "a").iterdir()} == {*paths[2:], *others}
    assert folder.backups(now_s)[0] == (MIDNIGHT + 3 * HOUR, paths[3], 4)
    assert [it.name for it in folder.earlier()] == earlier


def test_a_missing_directory_is_not_created(tmp_path: Path) -> None:
    with pytest.raises(StorageError, match="is no directory"):
        BackupFolder(tmp_path / "unmounted", "a", "orders", ID).prepare(MIDNIGHT)
    assert not [*tmp_path.iterdir()]


def test_a_backup_that_would_not_fit_into_the_cgroup_is_refused() -> None:
    def check(limit_mib: int) -> None:
        host = SimpleNamespace(cgroup_limits=lambda: (limit_mib << 20, 0), usage=lambda: (2**29,))
        shards = [SimpleNamespace(restoring=False, machine=SimpleNamespace(size=2**28))] * 2
        runtime: Any = SimpleNamespace(host=host, shards=shards)
        (service := ScheduledBackups()).attach(runtime)
        service._check_memory()

    check(0)
    check(900)
    with pytest.raises(StorageError, match="needs 352 MiB"):
        check(800)


@pytest.mark.skipif(not hasattr(os, "mkfifo"), reason="The test needs a named pipe.")
def test_a_backup_whose_process_hangs_is_ended(tmp_path: Path) -> None:
    os.mkfifo(pipe := tmp_path / "cluster.toml")
    (service := ScheduledBackups()).attach(Mock(host=Host()))
    work = service._run(["backup", str(tmp_path / "file"), f"--config={pipe}"])
    with pytest.raises(StorageError, match=r"had not ended after 0\.1 s"):
        asyncio.run(service._watched(work, 0.1))


def test_a_folder_that_hangs_is_reported_while_it_does() -> None:
    (service := ScheduledBackups()).attach(Mock())

    async def hang() -> None:
        while not service.status()["service_warnings"]:
            await asyncio.sleep(0.001)

    asyncio.run(asyncio.wait_for(service._watched(hang(), 0.01), 60))
    assert "had not ended after 0.01 s" in service.status()["backups"]["failed"]


def copier(*words: str, timeout_s: int = 60) -> BackupSchedule:
    return BackupSchedule(("a",), "", command=words, command_timeout_s=timeout_s)


def test_the_command_meets_no_shell_and_no_secret(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for variable in ("RINGLEADER_SECRET", "STORE_PASSWORD"):
        monkeypatch.setenv(variable, "sesame")
    (path := tmp_path / "a b;$(c)*").write_bytes(b"data")
    command.run(copier("cp", "{file}", "{file}.{copy}"), path, threading.Event())
    assert Path(f"{path}.{{copy}}").read_bytes() == b"data"
    script = "! env | grep sesame"
    command.run(copier("sh", "-c", script), path, threading.Event(), "STORE_PASSWORD")


@pytest.mark.parametrize(
    ("words", "error"),
    [
        (["no-such-program"], "cannot run no-such-program"),
        (["sh", "-c", "seq 100000; echo denied >&2; exit 3"], "exited with 3: .{,400} denied$"),
        (["sh", "-c", "sleep 600 & exit 1"], "exited with 1$"),
        (["sh", "-c", "kill -9 $$"], "killed by signal 9"),
    ],
)
def test_a_command_that_fails_says_why(tmp_path: Path, words: list[str], error: str) -> None:
    with pytest.raises(StorageError, match=error):
        command.run(copier(*words), tmp_path / "file", threading.Event())


def test_a_command_that_hangs_is_ended_with_its_children(tmp_path: Path) -> None:
    os.mkfifo(pipe := tmp_path / "pipe")
    with open(os.open(pipe, os.O_RDONLY | os.O_NONBLOCK), "rb") as reader:
        schedule = copier("sh", "-c", "sleep 600 >pipe & wait", timeout_s=1)
        with pytest.raises(StorageError, match="had not ended after"):
            command.run(schedule, tmp_path / "file", threading.Event())
        os.set_blocking(reader.fileno(), True)
        assert reader.read() == b"", "the child has closed the pipe"


def test_a_backup_is_late_until_its_command_succeeds_also_after_a_restart(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(schedule_module, "_POLL_S", 0.001)
    monkeypatch.setattr(schedule_module, "BACKUP_RETRY_S", 0.01)
    given = {"nodes": ["a"], "dir": str(tmp_path), "command": ["cp", "{file}", "../vault/"]}
    config, folder, host = parsed(given), BackupFolder(tmp_path, "a", "c", ID), Host()

    def status_after_start(holds: Any) -> Any:
        async def follow() -> Any:
            (service := ScheduledBackups()).attach(runtime := Mock(config=config, host=host))
            runtime.name, service._is_ready = "a", lambda: False
            service._founding_id, service._confined = lambda: ID, lambda dcs: []
            await service.start()
            while not holds(status := service.status()["backups"]):
                await asyncio.sleep(0.001)
            await service.drain()
            return status

        return asyncio.run(asyncio.wait_for(follow(), 60))

    folder.prepare(host.wall_s() - 10 * HOUR).write_bytes(b"old")
    assert status_after_start(lambda it: it["failed"])["age_s"] is None
    (vault := tmp_path / "vault").mkdir()
    assert not status_after_start(lambda it: it["age_s"])["failed"]
    vault.rename(tmp_path / "away")
    folder.prepare(host.wall_s() - HOUR).write_bytes(b"new")
    folder.prune(1, host.wall_s())
    assert status_after_start(lambda it: it["failed"])["age_s"] >= 10 * HOUR
    vault.mkdir()
    status_after_start(lambda it: it["age_s"] and it["age_s"] < 2 * HOUR)
    assert [it.read_bytes() for it in vault.iterdir()] == [b"new"]
