"""Commands dial a node's `host`, and its `client_host` only from outside the nodes' network."""

import asyncio
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from support.ports import free_ports

from ringleader.cli.cluster import bench, client_hosts
from ringleader.cli.locks import options
from ringleader.runtime.config.cluster import NodeConfig


@pytest.fixture
def port() -> Iterator[int]:
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield server.getsockname()[1]


@pytest.mark.parametrize(
    ("known", "host"),
    [
        ("inner outer", "inner"),
        ("inner", "inner"),
        ("outer", "outer"),
        ("", "inner"),
        ("stopped outer", "inner"),  # whoever answers at "outer" is not this cluster
    ],
)
@pytest.mark.parametrize("kind", ["port", "locks_port"])
def test_the_host_for_clients_is_used_if_only_it_answers(
    known: str, host: str, kind: str, port: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (closed_port,) = free_ports(1)

    def look_up(name: str, asked: int, *_: Any) -> Any:
        assert asked == port
        if name == "inner" and "stopped" in known:
            return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", ("127.0.0.1", closed_port))]
        if name not in known.split():
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", ("127.0.0.1", port))]

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    ports = {"port": 1, "peer_port": 2, "http_port": 3, "locks_port": 4, kind: port}
    file = tmp_path / "cluster.toml"
    file.write_text(
        'name = "t"\nshards = 1\nreplicas = 1\n[locks]\n'
        '[[nodes]]\nname = "a"\nhost = "inner"\nclient_host = "outer"\n'
        + "".join(f"{key} = {value}\n" for key, value in ports.items()),
        encoding="utf-8",
    )
    if kind == "port":
        assert bench._nodes((), None, str(file))[0] == [(host, port)]
    else:
        assert options._from_cluster_file(None, str(file), None)[0] == f"{host}:{port}"


def test_nodes_without_a_client_host_need_no_event_loop() -> None:
    async def in_a_loop() -> list[tuple[str, int]]:
        node = NodeConfig("a", dc="eu", zone="", host="inner", port=1, peer_port=2, http_port=3)
        return client_hosts.addresses([node])

    assert asyncio.run(in_a_loop()) == [("inner", 1)]
