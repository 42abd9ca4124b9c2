"""Clients on real sockets: redis-py, redis-cli, redis-benchmark, and those that misbehave."""

import asyncio
import contextlib
import errno
import socket
import ssl
import struct
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
import redis
import redis.asyncio
import uvloop
from redis.backoff import NoBackoff
from redis.cluster import LoadBalancingStrategy
from redis.exceptions import RedisError
from redis.retry import Retry
from services.store.redis.conversation import Error, replies_in, with_users
from services.store.redis.fake_loop import FakeLoop, FakeTransport
from services.store.redis.fake_router import FakeCoordinator, FakeRouter
from support import waiting
from support.resp import encoded

from ringleader.limits import (
    CLIENT_GIVE_UP_SECONDS,
    CLIENT_QUEUE_SECONDS,
    OVERLOAD_DEPARTURES,
    TLS_TURN_SECONDS,
)
from ringleader.runtime.config.cluster import Tls
from ringleader.runtime.config.password import admin_password
from ringleader.runtime.net.handshake import TlsContext
from ringleader.runtime.net.listener import NO_ROOM, Listener
from ringleader.runtime.net.tls import any_port
from ringleader.services.store.redis.accept_queue import REFUSAL, AcceptQueue
from ringleader.services.store.redis.requests import RequestLimits
from ringleader.services.store.redis.server import ClientSettings, RedisConnection, RedisServer

LOOPS = {"uvloop": uvloop.new_event_loop, "asyncio": asyncio.new_event_loop}


@pytest.fixture(params=LOOPS)
def run(request: pytest.FixtureRequest) -> Callable[[Any], Any]:
    """Run a coroutine on either event loop."""

    def run(main: Any) -> Any:
        with asyncio.Runner(loop_factory=LOOPS[request.param]) as runner:
            return runner.run(asyncio.wait_for(main, 60))

    return run


def run_here(main: Any) -> Any:
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        return runner.run(asyncio.wait_for(main, 60))


@contextlib.asynccontextmanager
async def serving(router: FakeRouter | None = None, **settings: Any) -> AsyncIterator[RedisServer]:
    """A server on a free port; writes are executed at the end of the turn."""
    if router is None:
        router = FakeRouter(deferred=True)
    loop = asyncio.get_running_loop()
    if router.on_dirty is None:
        router.on_dirty = lambda: loop.call_soon(router.commit)
    server = RedisServer(ClientSettings(**with_users(settings)), router, router)
    server.state.transactions = FakeCoordinator(router)  # type: ignore[assignment]
    await server.start()
    router.port = server.port
    try:
        yield server
    finally:
        await server.stop()


class Wire:
    """A client that sends bytes as it likes."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader = reader
        self.writer = writer

    async def send(self, data: bytes) -> None:
        self.writer.write(data)
        await self.writer.drain()

    async def line(self) -> bytes:
        return await self.reader.readline()

    async def rest(self) -> bytes:
        """All until the server closes."""
        with contextlib.suppress(ConnectionError):
            return await self.reader.read()
        return b""

    async def close(self) -> None:
        self.writer.close()
        with contextlib.suppress(OSError):
            await self.writer.wait_closed()


@contextlib.asynccontextmanager
async def wire(server: RedisServer, **options: Any) -> AsyncIterator[Wire]:
    client = Wire(*await asyncio.open_connection("127.0.0.1", server.port, **options))
    try:
        yield client
    finally:
        await client.close()


async def crowding(
    stack: contextlib.AsyncExitStack, router: FakeRouter | None = None
) -> tuple[RedisServer, Wire]:
    """A server that has clients hold 1 MiB together, and one of them."""
    server = await stack.enter_async_context(serving(router, clients_bytes_max=2**20, sweep_s=0.05))
    return server, await stack.enter_async_context(wire(server))


until = partial(waiting.until, seconds=60, step=0.01)


async def in_thread(call: Callable[..., Any], *args: Any) -> Any:
    """Run what blocks beside the server."""
    return await asyncio.get_running_loop().run_in_executor(None, call, *args)


class TestBytes:
    def test_a_pipeline_in_one_write(self, run: Callable[[Any], Any]) -> None:
        async def main() -> None:
            async with serving() as server, wire(server) as client:
                count = 3000
                await client.send(
                    b"".join(
                        encoded("SET", f"k{number}", number) + encoded("GET", f"k{number}")
                        for number in range(count)
                    )
                    + encoded("QUIT")
                )
                replies = replies_in(await client.rest())
                assert replies == [
                    reply for number in range(count) for reply in (b"OK", b"%d" % number)
                ] + [b"OK"]
                await until(lambda: not server.connections)

        run(main())

    def test_telnet(self, run: Callable[[Any], Any]) -> None:
        async def main() -> None:
            async with serving() as server, wire(server) as client:
                await client.send(b"PI")
                await asyncio.sleep(0.02)
                await client.send(b"NG\r\n\r\nset a 'b c'\nget a\r\n")
                assert [await client.line() for _ in range(4)] == [
                    b"+PONG\r\n",
                    b"+OK\r\n",
                    b"$3\r\n",
                    b"b c\r\n",
                ]

        run(main())

    def test_byte_by_byte(self) -> None:
        async def main() -> None:
            async with serving() as server, wire(server) as client:
                for byte in encoded("SET", "key", "value"):
                    await client.send(bytes((byte,)))
                    await asyncio.sleep(0.001)
                assert await client.line() == b"+OK\r\n"

        run_here(main())

    def test_half_closed(self, run: Callable[[Any], Any]) -> None:
        """`printf ... | nc`: what was sent before the end is answered."""

        async def main() -> None:
            async with serving() as server, wire(server) as client:
                await client.send(encoded("SET", "a", 1) + encoded("CLIENT", "ID") + b"*2\r\n$3")
                client.writer.write_eof()
                assert (await client.rest()).startswith(b"+OK\r\n:")
                await until(lambda: not server.connections)

        run(main())

    @pytest.mark.parametrize(
        ("data", "error"),
        [
            (b"*x\r\n", "invalid multibulk length"),
            (b"*1\r\n$-5\r\n", "invalid bulk length"),
            (b"*99999999999\r\n", "invalid multibulk length"),
            (b"*1\r\n$99999999999\r\n", "invalid bulk length"),
            (b"*1\r\n*1\r\n", "expected '$', got '*'"),
            (b"x" * 70_000, "too big inline request"),
        ],
    )
    def test_broken_bytes(self, data: bytes, error: str) -> None:
        async def main() -> None:
            limits = RequestLimits(bulk_bytes_max=2**24)
            async with serving(requests=limits) as server, wire(server) as client:
                await client.send(encoded("SET", "a", 1) + data + encoded("PING"))
                assert replies_in(await client.rest()) == [
                    b"OK",
                    Error(f"ERR Protocol error: {error}"),
                ]
                assert server.state.protocol_errors == 1
                async with wire(server) as other:
                    await other.send(encoded("GET", "a"))
                    assert await other.line() == b"$1\r\n"

        run_here(main())

    def test_a_fault_of_ours_ends_one_connection(self, run: Callable[[Any], Any]) -> None:
        class Faulty(FakeRouter):
            def execute(self, *args: Any) -> Any:
                raise ZeroDivisionError("no")

        class Log:
            def __init__(self) -> None:
                self.lines: list[str] = []

            def error(self, event: str, **fields: Any) -> None:
                self.lines.append(fields["error"])

            info = warning = error

        async def main() -> None:
            router = Faulty()
            log = Log()
            server = RedisServer(ClientSettings(), router, router, logger=log)
            await server.start()
            async with wire(server) as client, wire(server) as other:
                await client.send(encoded("STRLEN", "a"))
                assert await client.rest() == b""
                await other.send(encoded("PING"))
                assert await other.line() == b"+PONG\r\n"
            await server.stop()
            assert log.lines == ["ZeroDivisionError('no')"]
            assert server.state.failed_connections == 1

        run(main())


class TestLimits:
    def test_too_many_clients(self, run: Callable[[Any], Any]) -> None:
        async def main() -> None:
            async with serving(clients_max=2) as server:
                async with wire(server) as one, wire(server) as two, wire(server) as three:
                    for client in (one, two):
                        await client.send(encoded("PING"))
                        assert await client.line() == b"+PONG\r\n"
                    assert await three.rest() == b"-ERR max number of clients reached\r\n"
                await until(lambda: not server.connections)
                async with wire(server) as client:
                    await client.send(encoded("PING"))
                    assert await client.line() == b"+PONG\r\n"
                assert server.state.rejected_connections == 1

        run(main())

    def test_those_who_hold_most_of_too_much_are_closed(self, run: Callable[[Any], Any]) -> None:
        """Commands that never get complete: all of them together are bounded, too."""

        async def main() -> None:
            async with contextlib.AsyncExitStack() as stack:
                server, small = await crowding(stack)
                clients = []
                for number in range(10):
                    clients.append(await stack.enter_async_context(wire(server)))
                    size = 150_000 + 10_000 * number
                    await clients[-1].send(encoded("SET", f"k{number}", "x" * size)[:-10])
                await until(lambda: server.state.memory_evicted_connections > 0)
                await until(lambda: server.state.held_bytes < 2**20)
                gone = server.state.memory_evicted_connections
                await until(lambda: len(server.connections) == 11 - gone)
                assert 5 <= gone <= 9
                await small.send(encoded("PING"))
                assert await small.line() == b"+PONG\r\n"
                await clients[0].send(b"x" * 8 + b"\r\n")  # of those who hold least
                assert await clients[0].line() == b"+OK\r\n"

        run(main())

    def test_no_evict_is_no_guarantee(self, run: Callable[[Any], Any]) -> None:
        """Who asked not to be closed is closed last, and not spared by those who hold nothing."""

        async def main() -> None:
            async with contextlib.AsyncExitStack() as stack:
                server, small = await crowding(stack)
                for number in range(10):
                    client = await stack.enter_async_context(wire(server))
                    await client.send(encoded("CLIENT", "NO-EVICT", "ON"))
                    assert await client.line() == b"+OK\r\n"
                    await client.send(encoded("SET", f"k{number}", "x" * 250_000)[:-10])
                await until(lambda: server.state.memory_evicted_connections > 0)
                await until(lambda: server.state.held_bytes < 2**20)
                await small.send(encoded("CONFIG", "RESETSTAT"))
                assert await small.line() == b"+OK\r\n"

        run(main())

    def test_who_holds_much_is_not_read_until_it_is_answered(
        self, run: Callable[[Any], Any]
    ) -> None:
        async def main() -> None:
            router = FakeRouter(deferred=True)
            router.on_dirty = lambda: None
            async with contextlib.AsyncExitStack() as stack:
                server, small = await crowding(stack, router)
                state = server.state
                clients = []
                for number in range(10):
                    clients.append(await stack.enter_async_context(wire(server)))
                    await clients[-1].send(encoded("SET", f"k{number}", "x" * 150_000))
                await until(lambda: state.held_bytes > 2**20)
                for client in clients:
                    await client.send(encoded("PING"))
                await small.send(encoded("PING"))
                assert await small.line() == b"+PONG\r\n"
                await until(lambda: state.commands_count >= 11)
                await asyncio.sleep(0.1)
                assert state.commands_count == 11
                assert state.memory_evicted_connections == 0
                router.commit()
                for client in clients:
                    assert await client.line() == b"+OK\r\n"
                    assert await client.line() == b"+PONG\r\n"
                await until(lambda: state.held_bytes == 0)

        run(main())

    def test_what_clients_that_are_gone_have_left_counts(self, run: Callable[[Any], Any]) -> None:
        async def main() -> None:
            router = FakeRouter(deferred=True)
            router.on_dirty = lambda: None
            settings = {"clients_bytes_max": 2**21, "sweep_s": 0.05, "command_timeout_s": 600.0}
            async with serving(router, **settings) as server:
                for number in range(4):
                    async with wire(server) as client:
                        await client.send(encoded("SET", f"k{number}", "x" * 300_000))
                        await until(lambda: router.begun_count > number)  # noqa: B023
                        [*server.connections.values()][-1].abort()
                await until(lambda: not server.connections)
                await until(lambda: server.state.held_bytes > 2**20)
                assert not server.connections
                left = server._memory._closed
                assert len(left) == 4
                for _ in range(4):  # their time is over
                    left.append((0.0, left.popleft()[1]))
                await until(lambda: server.state.held_bytes == 0)
                router.commit()

        run(main())

    def test_slow_loris(self, run: Callable[[Any], Any]) -> None:
        """A byte now and then is not enough, one command after the other is."""

        async def main() -> None:
            async with serving(partial_s_max=1.0, sweep_s=0.05) as server:
                async with wire(server) as slow, wire(server) as steady:
                    farewell = asyncio.create_task(slow.rest())
                    begun_s = time.monotonic()
                    data = encoded("SET", "key", "x" * 50)
                    position = 0
                    while not server.state.timed_out_connections:
                        with contextlib.suppress(ConnectionError):
                            await slow.send(data[position : position + 1])
                            await steady.send(encoded("PING") + b"*1\r\n")
                            await asyncio.sleep(0.03)
                            await steady.send(b"$4\r\nPING\r\n")
                        position += 1
                    assert b"was not completed in time" in await farewell
                    assert time.monotonic() - begun_s > 0.9
                    assert position > 1
                    await steady.send(encoded("ECHO", "still here"))
                    while b"still here" not in await steady.line():
                        pass
                assert server.state.timed_out_connections == 1

        run(main())

    def test_unauthenticated_clients_have_little_time(self) -> None:
        async def main() -> None:
            settings = {"password": "p", "handshake_s_max": 1.0, "sweep_s": 0.05}
            async with (
                serving(**settings) as server,
                wire(server) as anonymous,
                wire(server) as friend,
            ):
                await friend.send(encoded("AUTH", "p"))
                assert await friend.line() == b"+OK\r\n"
                await anonymous.send(encoded("PING"))
                assert await anonymous.line() == b"-NOAUTH Authentication required.\r\n"
                assert await anonymous.rest() == b""
                await friend.send(encoded("PING"))
                assert await friend.line() == b"+PONG\r\n"

        run_here(main())

    def test_who_resets_has_as_much_time_again(self) -> None:
        async def main() -> None:
            settings = {"password": "p", "handshake_s_max": 1.0, "sweep_s": 0.05}
            async with serving(**settings) as server, wire(server) as client:
                await client.send(encoded("AUTH", "p"))
                assert await client.line() == b"+OK\r\n"
                await asyncio.sleep(1.2)
                await client.send(encoded("RESET"))
                assert await client.line() == b"+RESET\r\n"
                await asyncio.sleep(0.1)
                await client.send(encoded("AUTH", "p") + encoded("RESET"))
                assert await client.line() == b"+OK\r\n"
                assert await client.line() == b"+RESET\r\n"
                assert await client.rest() == b""

        run_here(main())

    def test_a_fault_with_one_client_does_not_end_the_time_of_others(self) -> None:
        async def main() -> None:
            settings = {"password": "p", "handshake_s_max": 0.2, "sweep_s": 0.05}
            asyncio.get_running_loop().set_exception_handler(lambda *_: None)
            async with serving(**settings) as server, wire(server) as one:
                await until(lambda: bool(server.connections))
                [(number, faulty)] = server.connections.items()
                server.connections[number] = Any  # type: ignore[assignment]
                await asyncio.sleep(0.2)
                server.connections[number] = faulty
                assert await one.rest() == b""

        run_here(main())

    def test_tcp_finds_out_who_is_gone(self, run: Callable[[Any], Any]) -> None:
        async def main() -> None:
            async with serving() as server, wire(server):
                await until(lambda: bool(server.connections))
                [connection] = server.connections.values()
                assert connection._transport is not None
                accepted = connection._transport.get_extra_info("socket")
                assert accepted.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
                if hasattr(socket, "TCP_KEEPIDLE"):
                    assert accepted.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE) == 300
                    assert accepted.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL) == 100

        run(main())

    def test_idle_clients(self) -> None:
        async def main() -> None:
            async with serving(idle_s_max=2, sweep_s=0.05) as server, wire(server) as client:
                await client.send(encoded("PING"))
                assert await client.line() == b"+PONG\r\n"
                assert await client.rest() == b""

        run_here(main())

    @pytest.mark.ci
    def test_a_client_that_does_not_read_is_not_served(self, run: Callable[[Any], Any]) -> None:
        """Its commands wait, other clients' do not, and memory stays bounded."""

        async def main() -> None:
            router = FakeRouter()
            async with serving(router) as server, wire(server) as client, wire(server) as other:
                await other.send(encoded("SET", "k", "x" * 100_000))
                assert await other.line() == b"+OK\r\n"
                count = 3000
                sending = asyncio.create_task(client.send(encoded("GET", "k") * count))

                def stuck() -> list[RedisConnection]:
                    return [
                        connection
                        for connection in server.connections.values()
                        if connection.session is not None
                        and connection.session.admission.is_output_blocked
                    ]

                await until(lambda: bool(stuck()))
                [held_up] = stuck()
                assert held_up._transport is not None
                assert held_up._transport.get_write_buffer_size() < 5_000_000
                await other.send(encoded("PING"))
                assert await other.line() == b"+PONG\r\n"
                expected = len(b"$100000\r\n" + b"x" * 100_000 + b"\r\n") * count
                while expected:
                    data = await client.reader.read(2**20)
                    assert data
                    expected -= len(data)
                await sending
                assert not stuck()

        run(main())

    def test_a_pipeline_may_be_written_before_it_is_read(self, run):
        """The commands and the replies each exceed what the sockets hold."""

        async def main():
            async with serving(FakeRouter()) as server, wire(server) as client:
                words = [b"%030000d" % number for number in range(1000)]
                pipeline = b"".join(encoded("ECHO", word) for word in words)
                await asyncio.wait_for(client.send(pipeline), 20)
                for word in words:
                    expected = b"$30000\r\n" + word + b"\r\n"
                    assert await client.reader.readexactly(len(expected)) == expected

        run(main())

    @pytest.mark.soak
    def test_subscriptions_begin_although_nobody_reads_their_confirmations(self, run):
        async def main():
            async with serving(FakeRouter()) as server, wire(server) as client:
                names = [b"%01000d" % number for number in range(14_000)]
                await client.send(b"".join(encoded("SUBSCRIBE", name) for name in names))
                await until(lambda: names[-1] in server.state.pubsub.channels)

        run(main())

    def test_a_pipeline_beyond_the_budget_is_closed_at_once(self, run):
        async def main():
            settings = {"clients_bytes_max": 2**23, "sweep_s": 600.0}
            async with serving(FakeRouter(), **settings) as server, wire(server) as client:
                with contextlib.suppress(ConnectionError):
                    await asyncio.wait_for(client.send(encoded("ECHO", bytes(30_000)) * 2000), 20)
                await until(lambda: not server.connections)
                assert server.state.memory_evicted_connections == 1

        run(main())

    def test_a_client_that_never_reads(self, run: Callable[[Any], Any]) -> None:
        async def main() -> None:
            settings = {"stalled_s_max": 0.3, "sweep_s": 0.05}
            async with serving(FakeRouter(), **settings) as server, wire(server) as client:
                await client.send(
                    encoded("SET", "k", "x" * 100_000) + encoded("GET", "k") * 300 + encoded("QUIT")
                )
                await until(lambda: not server.connections)
                assert server.state.evicted_connections == 1

        run(main())

    def test_a_reply_beyond_the_limit(self, run: Callable[[Any], Any]) -> None:
        async def main() -> None:
            settings = {"output_bytes_max": 2**22}
            async with serving(FakeRouter(1), **settings) as server, wire(server) as client:
                await client.send(encoded("SET", "k", "x" * 2**20) + encoded("MGET", *["k"] * 100))
                await client.send(encoded("MGET", *["k"] * 4) + encoded("QUIT"))
                _, error, values, _ = replies_in(await client.rest())
                assert error.startswith("UNCERTAIN the command was executed")
                assert error.endswith("limits.client_output_bytes_max is 4194304")
                assert values == [b"x" * 2**20] * 4

        run(main())

    def test_a_value_beyond_the_limit(self, run: Callable[[Any], Any]) -> None:
        """The client reads only after it has sent more than the sockets hold."""

        async def main() -> None:
            limits = RequestLimits(bulk_bytes_max=1000)
            async with serving(requests=limits) as server, wire(server) as client:
                await client.send(encoded("MULTI") + encoded("SET", "k", "small"))
                await client.send(encoded("SET", "k", bytes(2**24)))
                await client.send(encoded("EXEC") + encoded("GET", "k") + encoded("QUIT"))
                assert replies_in(await client.rest())[2:] == [
                    "ERR a value is too large: limits.value_bytes_max is 1000",
                    "EXECABORT Transaction discarded because of previous errors.",
                    None,
                    b"OK",
                ]

        run(main())

    @pytest.mark.soak
    @pytest.mark.ci("asyncio")
    def test_long_replies_that_were_waited_for(self, run: Callable[[Any], Any]) -> None:
        """A client that pipelines reads of long values, and reads late: few are under way, and
        all are answered."""

        async def main() -> None:
            router = FakeRouter(deferred=True, defers_reads=True)
            async with serving(router) as server, wire(server) as client:
                size = 500_000
                await client.send(encoded("SET", "k", "x" * size))
                assert await client.line() == b"+OK\r\n"
                count = 2000
                sending = asyncio.create_task(client.send(encoded("GET", "k") * count))
                await asyncio.sleep(0.3)
                [connection] = server.connections.values()
                assert connection.session is not None
                assert connection._transport is not None
                assert connection._transport.get_write_buffer_size() < 5_000_000
                assert router.begun_count < 400
                expected = (len(b"$500000\r\n\r\n") + size) * count
                while expected:
                    data = await client.reader.read(2**20)
                    assert data
                    expected -= len(data)
                await sending
                assert router.begun_count == count + 1
                assert router.widest_count <= 257

        run(main())

    @pytest.mark.ci
    def test_two_thousand_connections(self) -> None:
        count = 2000

        async def main() -> None:
            async with serving() as server:
                sockets = []
                try:
                    for _ in range(count):
                        client = socket.create_connection(("127.0.0.1", server.port))
                        sockets.append(client)
                        if len(sockets) % 200 == 0:
                            await until(lambda: len(server.connections) == len(sockets))
                    for number, client in enumerate(sockets):
                        client.sendall(encoded("SET", f"k{number}", number) + encoded("PING"))
                    await in_thread(
                        lambda: (
                            [client.settimeout(20) for client in sockets]
                            and [receive(client, len(b"+OK\r\n+PONG\r\n")) for client in sockets]
                        )
                    )
                    assert len(server.connections) == count
                finally:
                    for client in sockets:
                        client.close()
                await until(lambda: not server.connections)

        def receive(client: socket.socket, size: int) -> None:
            data = b""
            while len(data) < size:
                data += client.recv(100)
            assert data == b"+OK\r\n+PONG\r\n"

        import resource

        if resource.getrlimit(resource.RLIMIT_NOFILE)[0] < 2 * count + 100:
            pytest.skip("The limit of open files is too low: ulimit -n 4096")
        run_here(main())


class TestProtectedMode:
    """Without a password, a new cluster serves only clients on its own machines."""

    @pytest.mark.parametrize(
        ("host", "is_served"),
        [
            ("127.0.0.1", True),
            ("::1", True),
            ("::ffff:127.0.0.1", True),
            ("10.0.0.1", True),  # what the node itself listens on
            ("10.0.0.2", False),
            ("::ffff:10.0.0.2", False),
            ("fe80::1", False),
            (None, False),  # gone already
        ],
    )
    def test_who_is_served(self, host: str | None, is_served: bool) -> None:
        for settings, serves in (
            ({"is_protected": True}, is_served),
            ({"is_protected": False}, True),
            ({"is_protected": True, "password": "p"}, True),
        ):
            router = FakeRouter()
            server = RedisServer(ClientSettings(**with_users(settings)), router, router)
            server.loop = FakeLoop()  # type: ignore[assignment]
            connection = RedisConnection(server)
            transport = FakeTransport(connection, host)
            connection.connection_made(transport)
            connection.data_received(encoded("SET", "a", 1))
            assert transport.closing is not serves
            assert server.state.denied_connections == (not serves)
            if not serves:
                assert transport.unread.startswith(b"-DENIED ringleader is running in protected")
                assert b"password_file" in transport.unread
                assert not any(len(store.data) for store in router.stores)

    @pytest.mark.parametrize(
        ("commands", "replies"),
        [
            ("LOGIN;GET a;SET a 1;QUIT", "+OK $-1 -NOPERM -DENIED"),
            ("AUTH admin:key wrong;GET a", "-WRONGPASS -DENIED"),
            ("AUTH default any;GET a", "-DENIED"),
            ("HELLO 3 AUTH default any;GET a", "-DENIED"),
            ("LOGIN;AUTH default any;SET a 1", "+OK -DENIED"),
            ("LOGIN;HELLO 2 AUTH default any;SET a 1", "+OK -DENIED"),
            ("LOGIN;RESET;SET a 1", "+OK -DENIED"),
        ],
    )
    def test_another_machine_gets_in_only_by_the_admin_key(
        self, commands: str, replies: str, run: Callable[[Any], Any], monkeypatch: Any
    ) -> None:
        monkeypatch.setattr(
            "ringleader.services.store.redis.server.is_local_connection", lambda *_: False
        )
        text = commands.replace("LOGIN", f"AUTH admin:key {admin_password(b'key')}")

        async def main() -> None:
            async with serving(is_protected=True) as server, wire(server) as client:
                server.state.users.use_admin_key(b"key")
                await client.send(b"".join(encoded(*it.split()) for it in text.split(";")))
                lines = (await client.rest()).decode().splitlines()
                assert [it.split()[0] for it in lines] == replies.split()

        run(main())


class TestEnds:
    def test_drain_answers_what_was_read(self, run: Callable[[Any], Any]) -> None:
        async def main() -> None:
            router = FakeRouter(deferred=True)
            router.on_dirty = lambda: None
            async with serving(router) as server, wire(server) as busy, wire(server) as idle:
                await busy.send(encoded("SET", "a", 1) + encoded("CLIENT", "ID"))
                await idle.send(encoded("PING"))
                assert await idle.line() == b"+PONG\r\n"
                await until(lambda: router.is_dirty)
                draining = asyncio.create_task(server.drain())
                assert await idle.rest() == b""
                assert not draining.done()
                router.commit()
                await draining
                assert (await busy.rest()).startswith(b"+OK\r\n:")
                with pytest.raises(ConnectionRefusedError):
                    await asyncio.open_connection("127.0.0.1", server.port)

        run(main())

    def test_who_comes_while_it_drains_is_told_so(self, run: Callable[[Any], Any]) -> None:
        async def main() -> None:
            async with serving() as server:
                server.is_draining = True
                async with wire(server) as client:
                    assert await client.rest() == b"-ERR this node is being stopped\r\n"

        run(main())

    def test_a_wait_for_nothing_closes_the_connection(self, run: Callable[[Any], Any]) -> None:
        async def main() -> None:
            async with serving() as server, wire(server) as client:
                await until(lambda: bool(server.connections))
                [connection] = server.connections.values()
                assert connection.session is not None
                connection.session.watches.in_flight_count = 1
                await client.send(encoded("UNWATCH"))
                assert await client.rest() == b""
                assert server.state.failed_connections == 1
                await until(lambda: not server.connections)

        run(main())

    def test_drain_does_not_wait_for_ever(self) -> None:
        async def main() -> None:
            router = FakeRouter(deferred=True)
            router.on_dirty = lambda: None
            async with serving(router, drain_s_max=0.1) as server, wire(server) as client:
                await client.send(encoded("SET", "a", 1))
                await until(lambda: router.is_dirty)
                await server.drain()
                assert server.connections
                await server.stop()
                assert await client.rest() == b""
                router.commit()

        run_here(main())

    def test_replies_to_clients_that_are_gone(self, run: Callable[[Any], Any]) -> None:
        async def main() -> None:
            router = FakeRouter(deferred=True)
            router.on_dirty = lambda: None
            async with serving(router) as server:
                async with wire(server) as client:
                    await client.send(encoded("SET", "a", 1))
                    await until(lambda: router.is_dirty)
                    raw = client.writer.get_extra_info("socket")
                    linger = struct.pack("ii", 1, 0)  # closing it resets the connection
                    raw.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)
                    client.writer.transport.abort()
                await until(lambda: all(it.is_flushed for it in server.connections.values()))
                router.commit()
                await until(lambda: not server.connections)
                assert not server.state.sessions

        run(main())

    def test_client_kill(self) -> None:
        async def main() -> None:
            async with serving() as server, wire(server) as one, wire(server) as two:
                await one.send(encoded("CLIENT", "ID"))
                number = int((await one.line())[1:])
                await two.send(encoded("CLIENT", "KILL", "ID", number))
                assert await two.line() == b":1\r\n"
                assert await one.rest() == b""
                await two.send(encoded("CLIENT", "KILL", "TYPE", "normal", "SKIPME", "no"))
                assert await two.rest() == b":1\r\n"

        run_here(main())


def make_certificate(directory: Path) -> tuple[Path, Path]:
    """A certificate of 127.0.0.1 and its key."""
    cert, key = directory / "cert.pem", directory / "key.pem"
    command = [
        *("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1"),
        *("-nodes", "-days", "2", "-subj", "/CN=localhost", "-addext"),
        *("subjectAltName=IP:127.0.0.1", "-keyout", str(key), "-out", str(cert)),
    ]
    subprocess.run(command, check=True, capture_output=True)
    return cert, key


def contexts(directory: Path) -> tuple[ssl.SSLContext, ssl.SSLContext]:
    """Of a server, and of its clients."""
    cert, key = make_certificate(directory)
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(cert, key)
    return context, ssl.create_default_context(cafile=str(cert))


def client_hello(context: ssl.SSLContext) -> bytes:
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        context.wrap_bio(incoming, outgoing, server_hostname="127.0.0.1").do_handshake()
    return outgoing.read()


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux shows when a client has left")
@pytest.mark.parametrize("is_overloaded", [False, True])
def test_only_an_overloaded_node_drops_a_client_that_left_before_it_was_accepted(
    run: Callable[[Any], Any], is_overloaded: bool
) -> None:
    async def main() -> None:
        router = FakeRouter()
        async with serving(router) as server:
            server.state.is_overloaded = is_overloaded
            with socket.create_connection(("127.0.0.1", server.port)) as client:
                client.sendall(encoded("INCR", "a") * 3)
                time.sleep(CLIENT_GIVE_UP_SECONDS + 0.05)  # the server's loop stands still
            await until(lambda: server.state.connections_count and not server.connections)
            assert server.state.accept_queue.refused_count == is_overloaded
            async with wire(server) as client:
                await client.send(encoded("INCR", "a"))
                assert await client.line() == (b":1\r\n" if is_overloaded else b":4\r\n")

    run(main())


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux shows how long a client has waited")
@pytest.mark.parametrize("departures", [OVERLOAD_DEPARTURES - 1, OVERLOAD_DEPARTURES])
def test_only_while_clients_give_up_is_a_connection_refused_that_has_waited(
    run: Callable[[Any], Any], departures: int
) -> None:
    async def main() -> None:
        async with serving(FakeRouter()) as server:
            server.state.is_overloaded, address = True, ("127.0.0.1", server.port)
            server.waiting.has_room = lambda: False  # so that a turn takes one connection
            first = socket.create_connection(address)
            first.sendall(encoded("INCR", "first"))
            with socket.create_connection(address) as sender:
                sender.sendall(encoded("INCR", "sent"))
            with first, socket.create_connection(address) as late:
                late.sendall(encoded("INCR", "late"))
                time.sleep(CLIENT_QUEUE_SECONDS + 0.05)  # the server's loop stands still
                for _ in range(departures):
                    server.state.accept_queue.note_departure()
                reply = await asyncio.to_thread(late.recv, 1000)
                assert await asyncio.to_thread(first.recv, 1000) == b":1\r\n"
            is_refused = departures == OVERLOAD_DEPARTURES
            assert reply == (REFUSAL if is_refused else b":1\r\n")
            server.state.accept_queue = AcceptQueue(time.monotonic)
            async with wire(server) as client:
                await client.send(encoded("INCR", "late") + encoded("INCR", "sent"))
                assert await client.line() == (b":1\r\n" if is_refused else b":2\r\n")
                assert await client.line() == b":2\r\n"

    run(main())


def test_senders_that_close_at_once_wait_to_be_accepted_and_lose_nothing() -> None:
    async def main() -> None:
        router = FakeRouter(deferred=True, shard_count=1)
        router.on_dirty = lambda: None
        async with serving(router, clients_max=16) as server:
            for _ in range(40):
                with socket.create_connection(("127.0.0.1", server.port)) as sender:
                    sender.sendall(encoded("INCR", "sent"))
                await asyncio.sleep(0.005)
            assert 3 <= len(server.connections) < 16
            server.state.clients_max = 100  # for those that are accepted together
            await until(lambda: (router.commit(), router.begun_count == 40)[1])
            router.commit()
            await until(lambda: not server.connections)
            assert server.state.rejected_connections == len(server.state.accept_queue.senders) == 0

    asyncio.run(main())


def test_a_client_that_leaves_a_gate_has_given_up_despite_its_single_replies() -> None:
    async def main() -> None:
        router = FakeRouter(deferred=True, shard_count=1)
        router.on_dirty = lambda: None
        async with (
            serving(router, gate_bytes_max=50_000) as server,
            wire(server) as first,
            wire(server) as second,
            wire(server) as last,
        ):
            state, gate = server.state, server.state.gates[0, True]
            for count, client in enumerate([first, second, last]):
                await client.send(encoded("RPUSH", "events", bytes(5000)) * 14)
                await until(lambda count=count: gate.shard_bytes and len(gate._queue) == count)
            await asyncio.sleep(CLIENT_GIVE_UP_SECONDS + 0.05)
            # The gate stays full, as if further clients took the room that becomes free.
            gate._admit_queued = lambda: None
            [*gate._queue][-1].admit(is_whole=False)
            await until(lambda: router.begun_count == 15)
            router.commit()
            assert await last.line() == b":15\r\n"
            await last.close()
            await until(lambda: len(server.connections) == 2, seconds=5)
            assert state.dropped_commands == 13

    run_here(main())


@pytest.mark.parametrize("has_certificate", [False, True])
@pytest.mark.parametrize(
    ("obstacle", "at_once"), [("", 20), ("late newcomers", 1), ("many logins", 1)]
)
def test_a_turn_accepts_many_clients_unless_that_does_harm(
    run: Callable[[Any], Any], obstacle: str, at_once: int, has_certificate: bool
) -> None:
    settings = {
        "unauthenticated_max": 1 if obstacle == "many logins" else 100,
        "tls": ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER) if has_certificate else None,
        "allows_plain": True,
    }

    async def main() -> None:
        async with serving(**settings) as server:
            server.waiting.has_room = lambda: obstacle != "late newcomers"
            with contextlib.ExitStack() as clients:
                for _ in range(20):
                    client = socket.create_connection(("127.0.0.1", server.port))
                    clients.enter_context(client).sendall(encoded("PING"))
                while not server.connections:
                    await asyncio.sleep(0)
                assert len(server.connections) == at_once
                await until(lambda: len(server.connections) == 20)

    run(main())


def test_a_static_openssl_gets_the_transport_of_the_loop(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("aiofastnet.OPENSSL_DYN_LIBS", None)
    settings = ClientSettings(**with_users({"tls": ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)}))
    router, logger = FakeRouter(), Mock()
    assert RedisServer(settings, router, router, logger=logger)._accept_tls is None
    assert "statically" in str(logger.warning.call_args)


@pytest.mark.needs("openssl")
class TestTls:
    @pytest.fixture(autouse=True, params=["aiofastnet", "the loop's"])
    def transport(self, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
        if request.param != "aiofastnet":
            monkeypatch.setitem(sys.modules, "aiofastnet", None)

    def test_only_the_slower_transport_is_warned_of(self) -> None:
        settings = ClientSettings(**with_users({"tls": ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)}))
        router, logger = FakeRouter(), Mock()
        RedisServer(settings, router, router, logger=logger)
        libraries = getattr(sys.modules["aiofastnet"], "OPENSSL_DYN_LIBS", None)
        assert logger.warning.called == (libraries is None)

    def test_new_connections_get_a_renewed_certificate(self, tmp_path: Path) -> None:
        def made(name: str) -> tuple[TlsContext, ssl.SSLContext]:
            (tmp_path / name).mkdir()
            cert, key = make_certificate(tmp_path / name)
            return any_port(Tls(cert=str(cert), key=str(key))), ssl.create_default_context(
                cafile=cert
            )

        (context, trusts_old), (renewed, trusts_new) = made("old"), made("new")

        async def main() -> None:
            async with serving(tls=context) as server, wire(server, ssl=trusts_old) as before:
                context.successor = renewed
                async with wire(server, ssl=trusts_new) as after:
                    for client in (before, after):
                        await client.send(encoded("PING"))
                        assert await client.line() == b"+PONG\r\n"

        run_here(main())

    def test_a_long_pipeline_may_follow_the_login(self, tmp_path: Path) -> None:
        """Reading pauses amid it, and at its end."""
        context, trusting = contexts(tmp_path)
        commands = (encoded("SET", "a", "x" * 999) + encoded("GET", "a")) * 1500

        async def main() -> None:
            async with serving(tls=context, password="p") as server:
                async with wire(server, ssl=trusting) as client:
                    client.writer.write(encoded("AUTH", "p") + commands + encoded("QUIT"))
                    replies = replies_in(await client.rest())
                    assert replies == [b"OK", *[b"OK", b"x" * 999] * 1500, b"OK"]
                await until(lambda: not server.connections, seconds=20)

        run_here(main())

    def test_encrypted(self, run: Callable[[Any], Any], tmp_path: Path) -> None:
        context, trusting = contexts(tmp_path)

        async def main() -> None:
            async with serving(tls=context) as server:
                async with wire(server, ssl=trusting) as client:
                    await client.send(
                        encoded("SET", "a", "x" * 100_000)
                        + encoded("GET", "a") * 50
                        + encoded("QUIT")
                    )
                    replies = replies_in(await client.rest())
                    assert replies == [b"OK", *[b"x" * 100_000] * 50, b"OK"]
                async with wire(server) as plain:
                    await plain.send(encoded("PING"))
                    assert b"PONG" not in await plain.rest()
                await until(lambda: server.state.misfits.handshakes == {"no TLS": 1}, seconds=20)
                async with wire(server, ssl=trusting) as client:
                    await client.send(encoded("PING"))
                    assert await client.line() == b"+PONG\r\n"
                    await server.drain()

        run(main())

    def test_an_allowed_plain_client_may_half_close(
        self, run: Callable[[Any], Any], tmp_path: Path
    ) -> None:
        """The write is committed only after the server has seen the end of the input."""
        context, _ = contexts(tmp_path)

        async def main() -> None:
            router, loop = FakeRouter(deferred=True), asyncio.get_running_loop()
            router.on_dirty = lambda: loop.call_later(0.05, router.commit)
            mixed = serving(router, tls=context, allows_plain=True)
            async with mixed as server, wire(server) as client:
                await client.send(encoded("SET", "a", 1))
                client.writer.write_eof()
                assert await client.rest() == b"+OK\r\n"

        run(main())

    def test_who_says_nothing_keeps_nobody_out(
        self, run: Callable[[Any], Any], tmp_path: Path
    ) -> None:
        """Connections amid their handshake are clients, too: the oldest goes for a new one."""
        context, trusting = contexts(tmp_path)

        async def main() -> None:
            async with contextlib.AsyncExitStack() as stack:
                server = await stack.enter_async_context(serving(tls=context, clients_max=3))
                one = await stack.enter_async_context(wire(server, ssl=trusting))
                await one.send(encoded("PING"))
                assert await one.line() == b"+PONG\r\n"
                silent = [await stack.enter_async_context(wire(server)) for _ in range(20)]
                assert [await client.rest() for client in silent[:18]] == [b""] * 18
                assert server.state.rejected_connections == 18
                other = await stack.enter_async_context(wire(server, ssl=trusting))
                await other.send(encoded("PING"))
                assert await other.line() == b"+PONG\r\n"
                assert await silent[18].rest() == b""
                await server.drain()  # which does not wait for a handshake

        run(main())

    @pytest.mark.parametrize(("part", "count"), [(0.25, 4), (3, 1)], ids=["cheap", "costly"])
    def test_the_handshakes_of_a_turn_fit_into_its_budget(
        self, run: Callable[[Any], Any], tmp_path: Path, monkeypatch, part: float, count: int
    ) -> None:
        """They cost more than anything else that an unauthenticated client can ask for."""
        context, trusting = contexts(tmp_path)
        hello = client_hello(trusting)
        begun: list[int] = []
        begin = Listener._begin

        def counting(listener: Listener) -> None:
            before = len(listener._handshakes)
            begin(listener)
            begun.append(len(listener._handshakes) - before)

        monkeypatch.setattr(Listener, "_begin", counting)
        cost = "ringleader.runtime.net.listener.handshake_cost_s"
        monkeypatch.setattr(cost, lambda context: TLS_TURN_SECONDS * part)

        async def main() -> None:
            async with contextlib.AsyncExitStack() as stack:
                server = await stack.enter_async_context(serving(tls=context))
                clients = [await stack.enter_async_context(wire(server)) for _ in range(12)]
                for client in clients:
                    await client.send(hello[:100])
                await asyncio.sleep(0.05)
                assert not begun
                for client in clients:
                    client.writer.write(hello[100:])
                time.sleep(0.02)  # so that the server finds them all in one turn
                for client in clients:
                    assert await client.reader.read(100)
                assert sum(begun) == 12
                assert max(begun) == count

        run(main())

    @pytest.mark.parametrize("stage", ["silent", "handshake", "login"])
    def test_strangers_are_closed_only_to_make_room_for_a_client_with_the_password(
        self, run: Callable[[Any], Any], tmp_path: Path, stage: str
    ) -> None:
        context, trusting = contexts(tmp_path)

        async def main() -> None:
            async with contextlib.AsyncExitStack() as stack:
                served = serving(tls=context, password="p", unauthenticated_max=3)
                server = await stack.enter_async_context(served)
                server.logger, state = Mock(), server.state
                options = {"ssl": trusting} if stage == "login" else {}
                strangers, (listener,) = [], server._listeners
                for _ in range(3):
                    strangers.append(await stack.enter_async_context(wire(server, **options)))
                    if stage == "handshake":
                        await strangers[-1].send(client_hello(trusting))
                        assert await strangers[-1].reader.read(100)
                    while listener.unfinished_count != len(strangers) * (stage != "login"):
                        await asyncio.sleep(0.001)
                assert not server.logger.warning.called
                async with wire(server, ssl=trusting) as client:
                    await client.send(encoded("AUTH", "p"))
                    assert await client.line() == b"+OK\r\n"
                await strangers[0].rest()
                assert listener.unfinished_count + len(state.unauthenticated) == 2
                assert state.rejected_connections + state.displaced_connections == 1
                assert [it.args for it in server.logger.warning.call_args_list] == [(NO_ROOM,)]

        run(main())

    @pytest.mark.parametrize("says_hello", [False, True])
    def test_a_handshake_that_times_out_is_counted_and_logged(
        self, run: Callable[[Any], Any], tmp_path: Path, monkeypatch, says_hello: bool
    ) -> None:
        context, trusting = contexts(tmp_path)
        monkeypatch.setattr("ringleader.runtime.host.Listener", partial(Listener, seconds=0.1))

        async def main() -> None:
            async with serving(tls=context) as server:
                server.logger = Mock()
                async with wire(server) as client:
                    await client.send(client_hello(trusting) * says_hello)
                    await client.rest()
                await until(lambda: server.state.timed_out_connections == 1)
                assert "handshake in time" in server.logger.warning.call_args.args[0]

        run(main())

    def test_a_client_that_leaves_during_its_handshake_is_not_logged(
        self, run: Callable[[Any], Any], tmp_path: Path, caplog: pytest.LogCaptureFixture
    ) -> None:
        """The clients of an overloaded node do that by the hundreds."""
        context, trusting = contexts(tmp_path)

        async def main() -> None:
            asyncio.get_running_loop().set_exception_handler(None)  # as in a node
            async with serving(tls=context) as server, wire(server) as client:
                await client.send(client_hello(trusting))
                assert await client.reader.read(100)
                client.writer.write_eof()
                await until(lambda: not server._listeners[0].unfinished_count, seconds=20)
            asyncio.get_running_loop().call_exception_handler({"message": "another error"})

        run(main())
        assert [it.message for it in caplog.records if it.levelname == "ERROR"] == ["another error"]

    def test_without_descriptors_it_waits(self, run: Callable[[Any], Any], tmp_path: Path) -> None:
        context, trusting = contexts(tmp_path)

        class Exhausted:
            """A socket that accepts at the third attempt."""

            def __init__(self, real: socket.socket) -> None:
                self.real = real
                self.attempts = 0

            def fileno(self) -> int:
                return self.real.fileno()

            def close(self) -> None:
                self.real.close()

            def accept(self) -> Any:
                self.attempts += 1
                if self.attempts < 3:
                    raise OSError(errno.EMFILE, "Too many open files")
                return self.real.accept()

        async def main() -> None:
            async with serving(tls=context) as server:
                (listener,) = server._listeners
                assert isinstance(listener, Listener)
                [real] = listener.sockets
                slow: Any = Exhausted(real)
                listener._loop.remove_reader(real)
                listener.sockets[:] = [slow]
                listener._loop.add_reader(slow, listener._acceptor._accept, slow)
                async with wire(server, ssl=trusting) as client:
                    await client.send(encoded("PING"))
                    assert await client.line() == b"+PONG\r\n"
                assert slow.attempts >= 3

        run(main())

    def test_who_is_accepted_amid_the_end_is_closed(
        self, run: Callable[[Any], Any], tmp_path: Path
    ) -> None:
        context, _ = contexts(tmp_path)

        async def main() -> None:
            async with serving(tls=context) as server:
                (listener,) = server._listeners
                assert isinstance(listener, Listener)
                [real] = listener.sockets
                listener._loop.remove_reader(real)
                listener._acceptor._wants_more = lambda: False
                accept_one = partial(listener._acceptor._accept, real)
                async with wire(server) as one, wire(server) as two:
                    accept_one()
                    listener._begins = True  # so that it does not begin by itself
                    await one.send(b"no hello")
                    await until(lambda: bool(listener._ready))
                    listener._begin()
                    accept_one()
                    assert (len(listener._handshakes), len(listener._silent)) == (1, 1)
                    await server.drain()
                    assert await one.rest() == await two.rest() == b""
                    left = [*listener._handshakes, *listener._silent, *listener._fresh]
                    assert not left

        run(main())

    def test_redis_py(self, tmp_path: Path) -> None:
        cert, key = make_certificate(tmp_path)
        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        context.load_cert_chain(cert, key)

        def talk(port: int) -> None:
            with redis.Redis(port=port, ssl=True, ssl_ca_certs=str(cert), password="p") as client:
                assert client.set("a", 1)
                assert client.get("a") == b"1"

        async def main() -> None:
            async with serving(tls=context, password="p") as server:
                await in_thread(talk, server.port)

        run_here(main())


# --- clients of Redis ----------------------------------------------------------------------------


def beside(talk: Callable[[int], None], router: FakeRouter | None = None, **settings: Any) -> None:
    """Run a blocking client in a thread, beside a server."""

    async def main() -> None:
        async with serving(router, **settings) as server:
            await in_thread(talk, server.port)

    run_here(main())


def beside_two(talk: Callable[[int], None]) -> None:
    """Run a blocking client beside a cluster of two nodes."""

    async def main() -> None:
        router = FakeRouter(deferred=True)
        async with serving(router) as server, serving(FakeRouter(deferred=True, beside=router)):
            await in_thread(talk, server.port)

    run_here(main())


@pytest.fixture(params=[2, 3], ids=["RESP2", "RESP3"])
def protocol(request: pytest.FixtureRequest) -> int:
    return int(request.param)


@contextlib.contextmanager
def connected(port: int, protocol: int, **options: Any) -> Iterator[Any]:
    options.setdefault("retry", Retry(NoBackoff(), 0))
    with redis.Redis(port=port, protocol=protocol, **options) as client:
        yield client


class TestRedisPy:
    def test_commands(self, protocol: int) -> None:
        def talk(port: int) -> None:
            with connected(port, protocol, client_name="me", decode_responses=True) as client:
                assert client.ping()
                assert client.set("a", 1, ex=100)
                assert client.get("a") == "1"
                assert client.mset({"a": 1, "b": 2, "c": 3})
                assert client.mget("a", "b", "x") == ["1", "2", None]
                assert client.hset("h", mapping={"f": "v", "g": "w"}) == 2
                assert client.hgetall("h") == {"f": "v", "g": "w"}
                assert sorted(client.scan_iter(count=2)) == ["a", "b", "c", "h"]
                assert client.delete("a", "b") == 2
                assert client.dbsize() == 2
                assert client.client_getname() == "me"
                assert client.client_info()["lib-name"].startswith("redis-py")
                assert client.info()["availability_zone"] == "eu"
                assert client.config_get("appendonly") == {"appendonly": "yes"}
                assert len(client.client_list()) == 1
                assert client.command_count() > 70
                assert client.command()["get"]["arity"] == 2
                assert client.cluster("slots")
                assert client.wait(1, 100) == 0  # this node has no other replica
                with pytest.raises(RedisError, match="SORT is not supported"):
                    client.sort("l")

        beside(talk)

    @pytest.mark.ci
    def test_pipelines_and_transactions(self, protocol: int) -> None:
        def talk(port: int) -> None:
            with connected(port, protocol) as client, connected(port, protocol) as other:
                pipeline = client.pipeline(transaction=False)
                for number in range(5000):
                    pipeline.set(f"k{number}", "x" * 100)
                    pipeline.get(f"k{number}")
                assert pipeline.execute() == [True, b"x" * 100] * 5000
                with client.pipeline() as transaction:
                    transaction.incr("n").incr("n").get("n")
                    assert transaction.execute() == [1, 2, b"2"]

                def double(transaction: Any) -> None:
                    value = int(transaction.get("n"))
                    if value == 2:
                        other.set("n", 10)
                    transaction.multi()
                    transaction.set("n", 2 * value)

                assert client.transaction(double, "n") == [True]
                assert client.get("n") == b"20"

        beside(talk)

    def test_a_password(self, protocol: int) -> None:
        def talk(port: int) -> None:
            with connected(port, protocol, password="secret") as client:
                assert client.ping()
            with (
                connected(port, protocol, password="wrong") as client,
                pytest.raises(redis.AuthenticationError),
            ):
                client.ping()
            with (
                connected(port, protocol) as client,
                pytest.raises(redis.AuthenticationError),
            ):
                client.ping()

        beside(talk, password="secret")

    def test_lock(self, protocol: int) -> None:
        def talk(port: int) -> None:
            with connected(port, protocol) as client:
                lock = client.lock("lock", timeout=10)
                other = client.lock("lock", timeout=10, blocking=False)
                assert lock.acquire()
                assert not other.acquire()
                assert lock.extend(5)
                assert lock.reacquire()
                lock.release()
                assert other.acquire()
                other.release()
                with pytest.raises(RedisError):
                    other.release()

        beside(talk)

    def test_cluster(self, protocol: int) -> None:
        def talk(port: int) -> None:
            with redis.RedisCluster(host="127.0.0.1", port=port, protocol=protocol) as client:
                assert client.set("a", 1)
                assert client.get("a") == b"1"
                assert client.mset_nonatomic({"a": 1, "b": 2, "c": 3})
                assert client.mget_nonatomic("a", "b", "c") == [b"1", b"2", b"3"]
                assert client.delete("a", "b") == 2
                with client.pipeline() as pipeline:
                    for number in range(100):
                        pipeline.set(f"k{number}", number)
                    assert pipeline.execute() == [True] * 100
                assert len(set(client.scan_iter(count=10))) == 101
                assert client.dbsize() == 101
                lock = client.lock("lock", timeout=10)
                assert lock.acquire()
                lock.release()
            with redis.RedisCluster(
                host="127.0.0.1",
                port=port,
                protocol=protocol,
                load_balancing_strategy=LoadBalancingStrategy.ROUND_ROBIN,
            ) as client:
                assert [client.get("k1") for _ in range(4)] == [b"1"] * 4

        beside_two(talk)

    def test_async(self, protocol: int) -> None:
        async def main() -> None:
            async with serving() as server:
                client = redis.asyncio.Redis(port=server.port, protocol=protocol)
                assert await client.set("a", 1)
                assert await asyncio.gather(*(client.get("a") for _ in range(50))) == [b"1"] * 50
                await client.aclose()

        run_here(main())


def output_of(*command: str, stdin: bytes = b"") -> str:
    done = subprocess.run(command, input=stdin, capture_output=True, timeout=50, check=False)
    return done.stdout.decode() + done.stderr.decode()


@pytest.mark.needs("redis-cli")
class TestRedisCli:
    def test_commands(self) -> None:
        def talk(port: int) -> None:
            for options in ((), ("-c",), ("-3",), ("-c", "-3")):
                cli = ("redis-cli", "-p", str(port), *options)
                assert output_of(*cli, "set", "a", "1") == "OK\n"
                assert output_of(*cli, "get", "a") == "1\n"
                assert output_of(*cli, stdin=b"set b 2\nmget a b\nhset h f v\nhgetall h\n").split(
                    "\n"
                )[:4] == ["OK", "1", "2", "0" if options else "1"]
            assert "cluster_state:ok" in output_of("redis-cli", "-p", str(port), "cluster", "info")
            assert "[OK] All 16384 slots covered" in output_of(
                "redis-cli", "--cluster", "check", f"127.0.0.1:{port}"
            )

        beside(talk)

    def test_mass_insertion(self) -> None:
        def talk(port: int) -> None:
            stream = b"".join(encoded("SET", f"k{number}", number) for number in range(5000))
            assert "errors: 0, replies: 5000" in output_of(
                "redis-cli", "-p", str(port), "--pipe", stdin=stream
            )

        beside(talk)


@pytest.mark.needs("redis-benchmark")
class TestRedisBenchmark:
    @pytest.mark.soak
    @pytest.mark.ci("options1")
    @pytest.mark.parametrize("options", [(), ("-P", "16"), ("--cluster",), ("-3",)])
    def test_it_runs(self, options: tuple[str, ...]) -> None:
        def talk(port: int) -> None:
            count = "3000"
            command = (
                "redis-benchmark",
                "-p",
                str(port),
                "-n",
                count,
                "-c",
                "20",
                "-q",
                "-r",
                "100",
            )
            text = output_of(*command, *options, "-t", "ping,set,get,incr,hset,mset")
            assert text.count("requests per second") >= 6, text
            assert "rror" not in text
            assert "WARNING" not in text

        (beside_two if "--cluster" in options else beside)(talk)
