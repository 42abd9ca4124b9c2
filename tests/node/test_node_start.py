"""What a start says when it is slow, or a port is taken."""

import asyncio
import errno
import socket
from pathlib import Path
from unittest.mock import Mock

import pytest
from cluster.processes import wait_until
from support.ports import free_ports

from ringleader.node.node import Node
from ringleader.runtime import start
from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.config.parse import parse_config
from ringleader.runtime.host import SYSTEM
from ringleader.storage.wal import Wal

KEYS = ("port", "peer_port", "http_port", "locks_port")


@pytest.fixture
def config() -> ClusterConfig:
    own = {"name": "a", "host": "127.0.0.1", **dict(zip(KEYS, free_ports(4), strict=True))}
    return parse_config({"name": "c", "shards": 1, "replicas": 1, "locks": {}, "nodes": [own]})


async def start_and_stop(config: ClusterConfig, directory: Path, logger: Mock) -> None:
    with start.progress(SYSTEM, logger, "first") as on_step:
        node = Node(config, "a", directory, logger, on_step=on_step)
    try:
        await node.start()
    finally:
        await node.stop()


@pytest.mark.parametrize("key", KEYS)
def test_a_port_in_use_names_its_key(config: ClusterConfig, tmp_path: Path, key: str) -> None:
    port = getattr(config.node("a"), key)
    words = rf", {key} = {port}\): address already in use"
    with socket.create_server(("127.0.0.1", port)), pytest.raises(OSError, match=words) as caught:
        asyncio.run(start_and_stop(config, tmp_path, Mock()))
    assert caught.value.errno == errno.EADDRINUSE


def test_a_slow_step_is_named_while_it_lasts(
    config: ClusterConfig, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    logger = Mock()

    class SlowWal(Wal):
        def load(self) -> None:
            wait_until(lambda: "checking the log" in str(logger.info.call_args), "it is said")
            super().load()

    monkeypatch.setattr(start, "PROGRESS_PERIOD_S", 0.01)
    monkeypatch.setattr("ringleader.runtime.runtime.Wal", SlowWal)
    asyncio.run(start_and_stop(config, tmp_path, logger))
