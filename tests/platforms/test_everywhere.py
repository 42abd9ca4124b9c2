"""What must work on every platform, Windows too. `.ci/platforms` and the wheels' tests run it."""

import gc
import os
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import pytest
from support.ports import free_ports

from ringleader.errors import StorageError
from ringleader.replicated import client_token, command, connect, new_secret, query, replicate
from ringleader.storage.directory import Directory

COMMAND = [sys.executable, "-m", "ringleader"]


@dataclass
class Counter:
    total: int = 0

    @command
    def add(self, number: int) -> int:
        self.total += number
        return self.total

    @query
    def read(self) -> int:
        return self.total


@pytest.mark.ci
def test_a_member_restarts_serves_clients_and_is_restored(tmp_path: Path) -> None:
    data, backup, secret = tmp_path / "données 東京", tmp_path / "backup", new_secret()
    (port,) = free_ports(1)
    with replicate(Counter, directory=data, secret=secret) as member:
        assert member.get(timeout=100).add(5) == 5
        assert member.status()["machine_memory_bytes"] > 2**27
        assert "ringleader_" in member.metrics()
    with replicate(Counter, directory=data, secret=secret, port=port) as member:
        with connect(Counter, [f"127.0.0.1:{port}"], token=client_token(secret)) as client:
            assert client.get(timeout=100).add(2) == 7
        member.backup(backup)
    with replicate(Counter, restore=backup) as member:
        assert member.get(timeout=100).read() == 7
        temporary = member._node.directory
    if sys.platform == "win32":  # Wine keeps a deleted file's folder while a reader has it open
        del member
        gc.collect()
        assert not any(path.is_file() for path in temporary.rglob("*"))
    else:
        assert not temporary.exists()


def write(disk: Directory, name: str, data: bytes) -> None:
    results: list[StorageError | None] = []
    disk.create(name)
    disk.append(name, data)
    disk.sync(name, results.append)
    while not results:
        disk.wait()
    assert results == [None]


def test_a_reader_keeps_a_file_that_is_renamed_replaced_or_deleted(tmp_path: Path) -> None:
    data = b"a\r\nb\n\x1a\0c"  # Windows would change these bytes in a text file
    with Directory(tmp_path, segment_bytes=2**16) as disk:
        for name in "abc":
            write(disk, name, name.encode() + data)
        readers = {name: disk.open(name) for name in "abc"}
        disk.rename("a", "b")
        disk.delete("c")
        assert disk.names() == ["b"]
        write(disk, "c", b"new")
        disk.settle()
        assert (disk.open("b").read(0, 99), disk.open("c").read(0, 99)) == (b"a" + data, b"new")
    with Directory(tmp_path, segment_bytes=2**16) as disk:
        assert disk.names() == ["b", "c"]
    for name, reader in readers.items():
        assert reader.read(0, 99) == name.encode() + data


def test_a_file_can_be_deleted_during_its_sync(tmp_path: Path) -> None:
    results: list[StorageError | None] = []
    with Directory(tmp_path, segment_bytes=2**16) as disk:
        for name in ("1.log", "snapshot"):
            disk.create(name)
            disk.append(name, b"x")
            disk.sync(name, results.append)
            disk.delete(name)
        while len(results) < 2:
            disk.wait()
        assert (results, disk.names()) == ([None, None], [])


def test_a_directory_has_one_user(tmp_path: Path) -> None:
    with (
        Directory(tmp_path, segment_bytes=0),
        pytest.raises(StorageError, match=rf"another process \(process {os.getpid()}\) is using"),
    ):
        Directory(tmp_path, segment_bytes=0)
    Directory(tmp_path, segment_bytes=0).close()


@pytest.mark.ci
def test_assign_escapes_a_name_that_its_output_cannot_encode(tmp_path: Path) -> None:
    keys, owners = tmp_path / "keys.txt", tmp_path / "owners.csv"
    keys.write_bytes(b"user:1\n")
    done = subprocess.run(
        [*COMMAND, "assign", keys, "--nodes", "東京", "-o", owners],
        env=os.environ | {"PYTHONIOENCODING": "cp1252"},
        capture_output=True,
    )
    assert (done.returncode, done.stderr) == (0, b"")
    assert rb"\u6771\u4eac" in done.stdout
    assert owners.read_bytes() == "key,node\nuser:1,東京\n".encode()


@pytest.mark.ci
def test_assign_ends_quietly_when_its_reader_leaves(tmp_path: Path) -> None:
    keys = tmp_path / "keys.txt"
    keys.write_bytes(b"user:1\n" * 200_000)
    words = [*COMMAND, "assign", keys, "--nodes", "a,b,c", "-o", "-"]
    with subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        assert process.stdout.readline() == b"key,node\n"
        process.stdout.close()
        assert (process.stderr.read(), process.wait()) == (b"", 141)


@pytest.mark.skipif(sys.platform != "win32", reason="only Windows refuses these")
@pytest.mark.parametrize("line", ["up", "serve --class a:B", "lock /a --hosts 127.0.0.1:1 -- b"])
def test_what_windows_cannot_run_is_refused(line: str) -> None:
    done = subprocess.run([*COMMAND, *line.split()], capture_output=True)
    assert (done.returncode, b"needs Linux" in done.stderr) == (2, True), done.stderr
