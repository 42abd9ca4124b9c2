"""A stop leaves no connection open, in whichever iteration of the event loop it comes."""

import asyncio
import contextlib
import socket
import ssl
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from support.ports import free_ports

from ringleader.replicated import new_secret
from ringleader.runtime.base.loop import new_loop
from ringleader.runtime.config.cluster import Tls
from ringleader.runtime.host import SYSTEM
from ringleader.runtime.monitor.http_server import HealthServer
from ringleader.runtime.net import resolver, tls
from ringleader.runtime.peers.rpc_server import RpcServer
from ringleader.runtime.peers.secret_files import tls_in, write_certificates

HOST = "127.0.0.1"


@pytest.fixture(params=[new_loop, asyncio.SelectorEventLoop])
def run(request: pytest.FixtureRequest) -> Iterator[Callable[[Any], Any]]:
    with asyncio.Runner(loop_factory=request.param) as runner:
        yield runner.run


@pytest.fixture
def files(tmp_path: Path) -> Tls:
    write_certificates(tmp_path, "a", [new_secret()])
    return tls_in(tmp_path)


class OtherEnd:
    """Makes a TLS handshake, one step at a time, and never answers the closing of TLS."""

    def __init__(self, sock: socket.socket, context: ssl.SSLContext | None, **side: Any) -> None:
        assert context is not None
        sock.setblocking(False)
        self.sock = context.wrap_socket(sock, do_handshake_on_connect=False, **side)

    def step(self) -> None:
        with contextlib.suppress(ssl.SSLWantReadError):
            self.sock.do_handshake()

    def is_closed(self) -> bool:
        """Return whether the connection ends below TLS, while the event loop stands still."""
        self.sock.settimeout(10)
        try:
            while socket.socket.recv(self.sock, 2**16):
                pass
        except TimeoutError:
            return False
        except ConnectionResetError:
            pass
        return True


async def iterations(count: int, each: Callable[[], object] = lambda: None) -> None:
    for _ in range(count):
        each()
        await asyncio.sleep(0)


@pytest.mark.parametrize("delay", [0, 10])
def test_a_dial_that_is_cancelled_as_its_handshake_ends_leaves_no_connection(
    run: Callable[[Any], Any], files: Tls, monkeypatch: pytest.MonkeyPatch, delay: int
) -> None:
    ours, theirs = socket.socketpair()
    other = OtherEnd(theirs, tls.peer_port(files), server_side=True)
    monkeypatch.setattr(resolver, "resolve", lambda *address: asyncio.sleep(0))
    monkeypatch.setattr(resolver, "connect", lambda found: asyncio.sleep(0, ours))
    connection_made = asyncio.StreamReaderProtocol.connection_made

    async def test() -> None:
        dial = asyncio.create_task(SYSTEM.open_connection(("a", 1), tls.peer_dial(files)))

        def cancel(*args: Any) -> None:
            connection_made(*args)
            dial.cancel()

        monkeypatch.setattr(asyncio.StreamReaderProtocol, "connection_made", cancel)
        await iterations(delay)
        while not dial.cancelling() and not dial.done():
            await iterations(1, other.step)
        with pytest.raises(asyncio.CancelledError):
            await dial
        await iterations(3)
        assert other.is_closed()

    with ours, other.sock:
        run(test())


def test_a_node_without_a_cluster_leaves_no_connection(
    run: Callable[[Any], Any], files: Tls
) -> None:
    async def stop_after(count: int) -> bool:
        server, (port,) = RpcServer("purpose", Mock(), SYSTEM), free_ports(1)
        await server.start(HOST, port, tls.peer_port(files))
        sock = socket.create_connection((HOST, port))
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        other = OtherEnd(sock, tls.peer_dial(files), server_hostname="a")
        with other.sock:
            await iterations(count, other.step)
            is_complete = bool(server.open)
            await server.stop()
            await iterations(3)
            assert other.is_closed(), count
        return is_complete

    # The stop comes ever later, until the handshake has ended before it.
    assert any(run(stop_after(count)) for count in range(1, 1000))


@pytest.mark.parametrize("count", range(6))
@pytest.mark.parametrize("is_http", [False, True])
def test_a_port_leaves_no_plain_connection(
    run: Callable[[Any], Any], count: int, is_http: bool
) -> None:
    async def test() -> None:
        (port,) = free_ports(1)
        if is_http:
            await (server := HealthServer(Mock())).start(HOST, port)
        else:
            await (server := RpcServer("purpose", Mock(), SYSTEM)).start(HOST, port, None)
        with socket.create_connection((HOST, port), timeout=1) as sock:
            await iterations(count)
            await server.stop()
            await iterations(3)
            with contextlib.suppress(ConnectionResetError):
                assert sock.recv(1) == b""

    run(test())
