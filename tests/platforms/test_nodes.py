"""A cluster of three nodes, and each kind of client. `.ci/platforms` and the wheels' tests run it.

Windows runs no nodes. There, NODES_BASE_PORT names a cluster that runs on the Linux around Wine.
"""

import asyncio
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
import redis
from support.local_nodes import running_nodes

from ringleader import live, locks
from ringleader.locks import aio

pytestmark = pytest.mark.soak

LOCKS_OFFSET = 300


@pytest.fixture(scope="module")
def directory(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("nodes") / "data"


@pytest.fixture(scope="module")
def port(directory: Path) -> Iterator[int]:
    if given := os.environ.get("NODES_BASE_PORT"):
        yield int(given)
    elif sys.platform == "win32":
        pytest.skip("Windows runs no nodes")
    else:
        with running_nodes(directory) as base:
            yield base


@pytest.fixture
def hosts(port: int) -> str:
    return f"127.0.0.1:{port + LOCKS_OFFSET}"


def ringleader(*words: object) -> bytes:
    command = [sys.executable, "-m", "ringleader", *map(str, words)]
    done = subprocess.run(command, capture_output=True, timeout=600)
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_the_store_and_a_ring_that_follows_it(port: int) -> None:
    with redis.Redis("127.0.0.1", port, socket_timeout=100) as first:
        first.hset("caches", "cache-1", "{}")
        assert first.eval("return 6 * 7", 0) == 42
    third = redis.Redis("127.0.0.1", port + 2, socket_timeout=100)
    with third, live.from_store(third, "caches") as ring:
        assert ring["key"] == "cache-1"


def test_the_clients_of_the_lock_service(hosts: str) -> None:
    async def take() -> bool:
        async with aio.connect(hosts, timeout=30) as cell, cell.lock("/a", timeout=100) as held:
            return bool(held)

    with locks.connect(hosts, timeout=30) as cell, cell.lock("/b", data=b"mine", timeout=100):
        assert b"mine" in ringleader("cell", "holders", "/b", "--hosts", hosts)
    assert asyncio.run(take())


def test_bench(port: int) -> None:
    words = ["--at", f"127.0.0.1:{port}", "--clients", 2, "--requests", 20, "--json"]
    assert json.loads(ringleader("bench", *words))


@pytest.mark.skipif(sys.platform == "win32", reason="Windows refuses these commands")
def test_status_lock_and_backup(hosts: str, directory: Path, tmp_path: Path) -> None:
    ringleader("status", "--dir", directory, "--wait", 100)
    assert ringleader("lock", "/c", "--hosts", hosts, "--", "echo", "held") == b"held\n"
    ringleader("backup", tmp_path / "backup", "--dir", directory)
    ringleader("backup", tmp_path / "backup", "--verify")
