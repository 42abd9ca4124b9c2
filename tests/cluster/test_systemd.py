"""A node tells systemd when it is ready. A socket of the test stands in for systemd."""

from __future__ import annotations

import configparser
import os
import socket
from pathlib import Path

import pytest
from cluster.cells import CellCluster
from cluster.processes import START_SECONDS_MAX
from support import deploy

from ringleader.node import systemd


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
