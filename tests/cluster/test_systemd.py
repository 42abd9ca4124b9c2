"""A node tells systemd that it is ready and alive. A socket of the test stands in for systemd."""

import asyncio
import configparser
import os
import socket
from pathlib import Path

import pytest
from cluster.cells import CellCluster
from cluster.processes import START_SECONDS_MAX
from support import deploy

from ringleader.node import serve, systemd


def test_the_unit_shows_the_status_and_does_not_wait_for_a_majority() -> None:
    unit = configparser.RawConfigParser(strict=False)
    unit.read_string((deploy.PACKAGED / "ringleader@.service").read_text("utf-8"))
    assert (unit["Service"]["Type"], unit["Service"]["NotifyAccess"]) == ("exec", "main")


def test_each_field_is_one_line_and_a_missing_socket_is_no_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("NOTIFY_SOCKET", path := str(tmp_path / "s"))
    assert not systemd.notify("READY=1")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(path)
        assert systemd.notify("STATUS=two\nlines")
        assert manager.recv(100) == b"STATUS=two lines\n"


@pytest.mark.ci
def test_the_watchdog_is_fed_and_is_off_while_the_data_loads(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def load(*arguments: object, **options: object) -> None:
        assert manager.recv(100) == b"WATCHDOG_USEC=0\n"
        raise OSError

    async def beats() -> list[bytes]:
        feeding = asyncio.create_task(systemd.feed_watchdog())
        found = [await asyncio.to_thread(manager.recv, 100) for _ in range(3)]
        feeding.cancel()
        return found

    on = b"WATCHDOG_USEC=60000\nWATCHDOG=1\n"
    monkeypatch.setenv("NOTIFY_SOCKET", path := str(tmp_path / "s"))
    monkeypatch.setenv("WATCHDOG_USEC", "60000")
    monkeypatch.setattr(serve, "Node", load)
    monkeypatch.setattr(systemd.faulthandler, "enable", lambda: None)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(path)
        manager.settimeout(START_SECONDS_MAX)
        monkeypatch.setenv("WATCHDOG_PID", "0")
        asyncio.run(systemd.feed_watchdog())  # the watchdog is another process's
        monkeypatch.setenv("WATCHDOG_PID", str(os.getpid()))
        with pytest.raises(OSError):  # noqa: PT011
            serve._build()
        assert manager.recv(100) == on
        assert asyncio.run(beats()) == [on, b"WATCHDOG=1\n", b"WATCHDOG=1\n"]


@pytest.mark.soak
def test_a_node_is_ready_only_with_a_majority(tmp_path: Path) -> None:
    name = f"ringleader-test-{os.getpid()}"
    with (
        socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager,
        CellCluster(tmp_path, environment={"NOTIFY_SOCKET": f"@{name}"}) as cluster,
    ):
        manager.bind(f"\0{name}")
        manager.settimeout(START_SECONDS_MAX)
        cluster.launch("eu-1")
        assert manager.recv(4096).startswith(b"STATUS=starting")
        assert manager.recv(4096).startswith(b"STATUS=not ready: ")
        cluster.environment = {}
        cluster.launch("eu-2", "eu-3")
        while (message := manager.recv(4096)).startswith(b"STATUS=not ready: "):
            pass
        assert message == b"READY=1\nSTATUS=ready\n"
        assert cluster.call("eu-1", "SET", "key", "value") == b"OK"
        cluster.kill("eu-2", "eu-3")
        while b"it reaches no shard's leader" not in manager.recv(4096):
            pass
