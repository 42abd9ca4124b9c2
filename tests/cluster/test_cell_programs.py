"""Patroni and tooz, which were written for ZooKeeper, get only the addresses of three nodes."""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack
from importlib.util import find_spec
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest
from cluster.ensemble import Ensemble, word
from cluster.postgres import programs
from cluster.processes import wait_until
from support.needs import give_up, needs
from support.ports import free_ports

pytestmark = pytest.mark.soak

#: Patroni runs as the user postgres, who may not be able to read the Python of these tests.
PYTHON = "/usr/bin/python3"


def needs_package(name: str) -> None:
    if find_spec(name) is None:
        give_up(f"This test needs {name}: pip install --group tooz")


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[Ensemble]:
    with Ensemble(tmp_path) as cluster:
        cluster.start()
        yield cluster


def test_the_lock_tests_of_tooz(nodes: Ensemble, tmp_path: Path) -> None:
    needs_package("tooz")
    needs_package("testtools")
    url = f"kazoo://127.0.0.1:{next(iter(nodes.ports.values()))}?timeout=5"
    done = subprocess.run(
        [sys.executable, "-m", "unittest", "-k", "_lock", "tooz.tests.test_coordination"],
        env=os.environ | {"TOOZ_TEST_URL": url},
        cwd=tmp_path,
        capture_output=True,
        encoding="utf-8",
        timeout=300,
    )
    assert done.returncode == 0, done.stderr
    counts = re.search(r"Ran (\d+) tests.*OK \(skipped=(\d+)\)", done.stderr, re.DOTALL)
    assert counts, done.stderr
    assert int(counts[1]) - int(counts[2]) >= 20  # tooz skips what its driver lacks


class Patroni:
    """One Patroni with its PostgreSQL, which refuses to run as root."""

    def __init__(self, name: str, folder: Path, hosts: list[str]) -> None:
        self.name, self._folder = name, folder
        self._api, self._port = free_ports(2)
        self._process: subprocess.Popen[bytes] | None = None
        api, database = f"127.0.0.1:{self._api}", f"127.0.0.1:{self._port}"
        users = {"superuser": {"username": "postgres"}, "replication": {"username": "replicator"}}
        settings = {
            "scope": "shop",
            "name": name,
            "zookeeper": {"hosts": hosts},
            "restapi": {"listen": api, "connect_address": api},
            "bootstrap": {"dcs": {"ttl": 20, "loop_wait": 1, "retry_timeout": 8}},
            "watchdog": {"mode": "off"},
            "postgresql": {
                "listen": database,
                "connect_address": database,
                "data_dir": str(folder / name),
                "bin_dir": str(programs()),
                "pgpass": str(folder / f"{name}.pgpass"),
                "authentication": users,
                "parameters": {"unix_socket_directories": "", "fsync": "off"},
                "pg_hba": [f"host {it} all 127.0.0.1/32 trust" for it in ("all", "replication")],
            },
        }
        (folder / f"{name}.yml").write_text(json.dumps(settings), "utf-8")

    def start(self) -> None:
        self._process = subprocess.Popen(
            [PYTHON, "-m", "patroni", f"{self.name}.yml"],
            cwd=self._folder,
            user="postgres" if os.geteuid() == 0 else None,
            env={
                "HOME": str(self._folder),
                "PATH": os.defpath,
                "PYTHONPATH": str(self._folder / "packages"),
            },
        )

    def crash(self) -> None:
        """End Patroni and then its PostgreSQL, so that only the session's end frees the lock."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()
        stop = [programs() / "pg_ctl", "stop", "-m", "immediate", "-D", self._folder / self.name]
        subprocess.run(stop, cwd=self._folder, user="postgres" if os.geteuid() == 0 else None)

    def ask(self, path: str, body: dict[str, str] | None = None) -> str:
        """The answer of its REST API. Any other status than 2xx raises an `OSError`."""
        data = None if body is None else json.dumps(body).encode()
        try:
            with urlopen(Request(f"http://127.0.0.1:{self._api}{path}", data), timeout=60) as reply:
                return str(reply.read(), "utf-8")
        except HTTPError as error:
            error.close()
            raise

    def sql(self, command: str) -> str:
        address = ["-h", "127.0.0.1", "-p", str(self._port), "-U", "postgres"]
        psql = [programs() / "psql", *address, "-XAtc", command]
        return subprocess.run(psql, capture_output=True, encoding="utf-8").stdout.strip()


def leads(primary: Patroni, replica: Patroni | None, row: int) -> None:
    """Wait for these roles, write a row, and wait until all rows so far are everywhere."""
    wait_until(lambda: primary.ask("/primary"), f"{primary.name} is the primary", 90, 0.5)
    wait_until(lambda: primary.sql("SELECT pg_is_in_recovery()") == "f", "it is promoted", 30, 0.5)
    primary.sql(f"CREATE TABLE IF NOT EXISTS orders (id int); INSERT INTO orders VALUES ({row})")
    reader = replica or primary
    wait_until(lambda: reader.sql("SELECT count(*) FROM orders") == str(row), "rows", 90, 0.5)
    if replica is not None:
        wait_until(lambda: replica.ask("/replica"), f"{replica.name} is a replica", 30, 0.5)


def test_patroni_replicates_switches_over_and_fails_over(nodes: Ensemble) -> None:
    needs(PYTHON)
    hosts = [f"127.0.0.1:{port}" for port in nodes.ports.values()]
    with ExitStack() as stack:
        # The folders of pytest are closed to the user postgres.
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        if os.geteuid() == 0:
            shutil.chown(folder, "postgres")
        install = ["install", "--quiet", "--group", "patroni", "--target", folder / "packages"]
        pip = [sys.executable, "-m", "pip", "--python", PYTHON]
        subprocess.run([*pip, *install], cwd=Path(__file__).parents[2], check=True)
        first, second = (Patroni(name, folder, hosts) for name in ("first", "second"))
        stack.callback(first.crash)
        stack.callback(second.crash)
        first.start()
        leads(first, None, 1)
        second.start()
        leads(first, second, 2)

        wait_until(lambda: '"lag": 0' in first.ask("/cluster"), "the replica is listed", 30, 0.5)
        first.ask("/switchover", {"leader": "first", "candidate": "second"})
        leads(second, first, 3)

        # The lock outlives the leader of the cell, so the database stays where it is.
        timeline = json.loads(second.ask("/primary"))["timeline"]
        nodes.kill(next(it for it, port in nodes.ports.items() if b"leader" in word(port, b"srvr")))
        leads(second, first, 4)
        assert json.loads(second.ask("/primary"))["timeline"] == timeline

        second.crash()
        leads(first, None, 5)
