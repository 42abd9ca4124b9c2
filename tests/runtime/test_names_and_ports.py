"""Names that resolve late or wrongly, advertised ports, and listening on both address families."""

import asyncio
import contextlib
import errno
import socket
import threading
import tomllib
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from support.cluster_file import to_toml
from support.ports import free_ports

from ringleader.errors import ClusterFileError
from ringleader.node.node import Node
from ringleader.runtime.base.loop import new_loop
from ringleader.runtime.config import environment, node_file
from ringleader.runtime.config.cluster import ClusterConfig, NodeConfig
from ringleader.runtime.config.names import is_loopback, is_name
from ringleader.runtime.config.parse import parse_config
from ringleader.runtime.host import SYSTEM
from ringleader.runtime.lifecycle import name_wait
from ringleader.runtime.monitor.collect import fetch
from ringleader.runtime.net import resolver, sockets
from ringleader.services.locks.hosting.service import _config_text

HOST = "127.0.0.1"
#: An address for documentation, which no machine has. The tests never dial it.
ELSEWHERE = "192.0.2.77"


@pytest.fixture
def dns(monkeypatch: pytest.MonkeyPatch) -> Iterator[dict[str, str]]:
    """The addresses of names. The lookup of a name with the address "slow" does not end."""
    records: dict[str, str] = {}
    look_up, over = socket.getaddrinfo, threading.Event()

    def answer(host: str, *more: Any, **named: Any) -> Any:
        if is_name(host):
            host = records.get(host, "")
        if host == "slow":
            over.wait()
        if host in ("", "slow"):
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return look_up(host, *more, **named)

    monkeypatch.setattr(socket, "getaddrinfo", answer)
    monkeypatch.setattr(sockets, "_last_found", {})
    monkeypatch.setattr(name_wait, "PERIOD_S", 0.01)
    yield records
    over.set()


def run(test: Any) -> None:
    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(asyncio.wait_for(test, 30))


async def until(holds: Callable[[], object]) -> None:
    while not holds():
        await asyncio.sleep(0.01)


def cluster(*nodes: dict[str, Any], **more: Any) -> ClusterConfig:
    given = {"name": "c", "shards": len(nodes), "replicas": len(nodes), "nodes": [*nodes]}
    return parse_config(given | more)


# --- names --------------------------------------------------------------------------------------


def test_slow_lookups_delay_no_other_and_nothing_is_cached(dns: dict[str, str]) -> None:
    async def test() -> None:
        dns.update({f"slow-{number}": "slow" for number in range(40)})
        threads = threading.active_count()
        slow = [asyncio.create_task(resolver.resolve(name, 1)) for name in [*dns] * 2]
        await asyncio.sleep(0)
        assert threading.active_count() <= threads + 40
        for address in (HOST, "127.0.0.2"):
            dns["fast"] = address
            assert await resolver.resolve("fast", 1) == [(socket.AF_INET, (address, 1))]
        slow[0].cancel()
        await asyncio.sleep(0.01)
        assert not any(task.done() for task in slow[1:])

    run(test())


def test_the_next_address_of_a_name_is_dialled() -> None:
    async def test() -> None:
        with socket.create_server((HOST, 0)) as server, socket.socket() as closed:
            closed.bind((HOST, 0))
            found = [(socket.AF_INET, it.getsockname()) for it in (closed, server)]
            with await resolver.connect(found) as sock:
                assert sock.getpeername() == server.getsockname()
            with pytest.raises(ConnectionRefusedError):
                await resolver.connect(found[:1])

    run(test())


@pytest.mark.parametrize(
    ("first", "ending"), [("", "name"), (ELSEWHERE, "name"), ("slow", "stop"), ("", "moved")]
)
def test_a_node_waits_for_its_name(dns: dict[str, str], first: str, ending: str) -> None:
    async def test() -> None:
        (port,), name = free_ports(1), f"{ending}.test"
        own, logger = NodeConfig("a", "", "", name, 1, 2, 3, bind_http_port=port), Mock()
        dns[name], stop, moved = first, asyncio.Event(), asyncio.Event()
        waiting = asyncio.create_task(name_wait.wait(own, logger, stop, moved.wait))
        await until(lambda: logger.warning.called)
        await asyncio.sleep(0.05)
        assert [(await fetch(HOST, port, path))[0] for path in ("/live", "/ready")] == [200, 503]
        if ending == "name":
            dns[name] = HOST
        else:
            (stop if ending == "stop" else moved).set()
        assert await waiting == (ending == "name")
        assert len(logger.method_calls) == 1
        sockets.check_port(HOST, port)  # the node can open the port again
        if ending == "name":
            del dns[name]  # another DNS server does not know it yet
            assert await sockets.listen_addresses(name) == [HOST]

    run(test())


@pytest.mark.parametrize(
    ("peer", "bind", "is_refused"),
    [(ELSEWHERE, "", True), (ELSEWHERE, "own.test", False), (HOST, "", False), ("", "", False)],
)
def test_a_name_on_loopback_is_refused_only_if_a_peer_is_elsewhere(
    dns: dict[str, str], peer: str, bind: str, is_refused: bool
) -> None:
    async def test() -> None:
        dns["own.test"], dns["peer.test"] = HOST, peer
        own, logger = NodeConfig("a", "", "", "own.test", 1, 2, 0, bind=bind), Mock()
        nodes = own, NodeConfig("b", "", "", "peer.test", 1, 2, 0)
        waiting = asyncio.create_task(name_wait.wait(own, logger, asyncio.Event(), nodes=nodes))
        if is_refused:
            await until(lambda: logger.warning.called)
            with pytest.raises(OSError, match=f"loopback address {HOST}.*/etc/hosts"):
                await sockets.check_reachable(own, nodes)
            assert not waiting.done()
            dns["peer.test"] = HOST
        assert await waiting

    run(test())


# --- both families ------------------------------------------------------------------------------


@pytest.mark.skipif(not sockets._is_local((socket.AF_INET6, ("::1", 0))), reason="no IPv6")
def test_all_addresses_are_those_of_both_families() -> None:
    async def test() -> None:
        seen, (port,) = [], free_ports(1)

        class Caller(asyncio.Protocol):
            def connection_made(self, transport: Any) -> None:
                seen.append(transport.get_extra_info("peername")[0])
                transport.close()

        with contextlib.closing(await SYSTEM.listen(Caller, "::", port)):
            for host in (HOST, "::1"):
                reader, writer = await SYSTEM.open_connection((host, port))
                await reader.read()
                writer.close()
        assert seen == [HOST, "::1"]

    run(test())


def test_without_ipv6_all_addresses_are_those_of_ipv4(monkeypatch: pytest.MonkeyPatch) -> None:
    class Ipv4Socket(socket.socket):
        def __init__(self, family: int = -1, *more: Any) -> None:
            if family == socket.AF_INET6:
                raise OSError(errno.EAFNOSUPPORT, "Address family not supported by protocol")
            super().__init__(family, *more)

    async def test() -> None:
        monkeypatch.setattr(socket, "socket", Ipv4Socket)
        assert await sockets.listen_addresses("::") == ["0.0.0.0"]
        with pytest.raises(OSError, match="annot assign"):
            await sockets.listen_addresses("::2")

    monkeypatch.setattr(sockets, "_last_found", {})
    run(test())


def test_a_mapped_address_counts_as_its_ipv4_address() -> None:
    assert is_loopback("::ffff:127.0.0.1")
    assert not is_loopback("::ffff:10.0.0.1")


# --- advertised ports ---------------------------------------------------------------------------


def test_the_files_keep_the_listening_ports() -> None:
    binding = {"bind": "::", "bind_port": 1, "bind_peer_port": 26379, "client_host": "outside"}
    config = cluster({"name": "a", "host": "a", "port": 7001, **binding})
    assert parse_config(tomllib.loads(to_toml(config))).nodes == config.nodes
    text = node_file.text(config, config.node("a").binding)
    identity = {"node": "a", "cluster": "c", "consensus": "raft"}
    assert node_file.parse(tomllib.loads(text), Path("n"), identity).node("a").binding == binding


@pytest.mark.parametrize(
    "wrong",
    [{"bind_http_port": 6379}, {"bind_port": 0}, {"client_host": "::"}, {"client_host": "a:1"}],
)
def test_wrong_settings_are_refused(wrong: dict[str, Any]) -> None:
    with pytest.raises(ClusterFileError, match=next(iter(wrong))):
        cluster({"name": "a", "host": "a", **wrong})


def test_the_environment_has_listening_and_advertised_ports() -> None:
    def read(**given: str) -> NodeConfig:
        given = {"PEERS": "a:30001", "NODE": "a", "DIR": "/data", **given}
        found = environment.read({f"RINGLEADER_{key}": value for key, value in given.items()})
        assert not found.warnings
        return cluster(found.node).node("a")

    own = read(
        ADVERTISED_CLIENT_PORT="60001", ADVERTISED_PEER_PORT="30001", ADVERTISED_CLIENT_HOST="out"
    )
    assert (own.host_for_clients, own.port, own.peer_port) == ("out", 60001, 30001)
    kinds = ("port", "peer_port", "http_port")
    assert [own.listen_port(kind) for kind in kinds] == [6379, 16379, 26379]
    assert read(ADVERTISED_LOCKS_PORT="1", LOCKS_PORT="2").listen_port("locks_port") == 2
    for wrong in ({"ADVERTISED_PEER_PORT": "30002"}, {"ADVERTISED_HTTP_PORT": "0"}):
        with pytest.raises(ClusterFileError, match=next(iter(wrong))):
            read(**wrong)


def test_the_lock_service_gives_clients_the_advertised_address() -> None:
    node = NodeConfig("a", "", "", "a", 1, 2, 3, locks_port=4, bind_locks_port=5, client_host="::1")
    text = _config_text([node], lambda it: it.host_for_clients)
    assert text.endswith(b";[::1]:4\n")


@asynccontextmanager
async def forwarding(port: int, to: int) -> AsyncIterator[None]:
    """Forward one port to another, as Docker does with a published port."""

    async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            while data := await reader.read(2**16):
                writer.write(data)
        finally:
            writer.close()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            back, forth = await asyncio.open_connection(HOST, to)
        except OSError:
            writer.close()
            return
        await asyncio.gather(copy(reader, forth), copy(back, writer), return_exceptions=True)

    async with await asyncio.start_server(serve, HOST, port):
        yield


@pytest.mark.ci
def test_nodes_behind_mapped_ports_meet_once_their_names_are_right(
    dns: dict[str, str], tmp_path: Path
) -> None:
    keys = ("bind_port", "peer_port", "bind_peer_port", "bind_http_port")
    tables = [
        {"name": name, "host": name, "bind": HOST, "port": port}
        | dict(zip(keys, free_ports(4), strict=True))
        for name, port in (("a", 7001), ("b", 7002))
    ]
    # Each node knows only its own host for clients.
    configs = {
        name: cluster(*(it | {"client_host": f"{name}.out"} if it is own else it for it in tables))
        for name, own in zip("ab", tables, strict=True)
    }
    a, b = configs["a"].nodes

    async def slots() -> bytes:
        reader, writer = await asyncio.open_connection(HOST, a.bind_port)
        writer.write(b"CLUSTER SLOTS\r\nQUIT\r\n")
        reply = await reader.read()
        writer.close()
        return reply

    async def test() -> None:
        nodes = [Node(configs[name], name, tmp_path / name, Mock()) for name in "ab"]
        async with (
            forwarding(a.peer_port, a.bind_peer_port),
            forwarding(b.peer_port, b.bind_peer_port),
        ):
            try:
                for node in nodes:
                    await node.start()
                await until(lambda: "not resolve" in nodes[0].peers.status()[0]["trouble"])
                assert (await fetch(HOST, a.bind_http_port, "/ready"))[0] == 503
                dns.update(a=HOST, b=HOST)
                await until(lambda: all(node.config.epoch for node in nodes))
                while b"b.out\r\n:7002" not in (reply := await slots()):
                    await asyncio.sleep(0.05)
                assert b"a.out\r\n:7001" in reply
                assert nodes[0].store.server.state.redirects.first.addresses == {"b": "b.out:7002"}
                assert nodes[0].config.node("a").binding == a.binding
            finally:
                for node in nodes:
                    await node.stop()

    run(test())
