"""A node that stops closes real sockets so that their clients get every reply, and waits for no
idle one."""

import asyncio
import socket
import threading
from contextlib import asynccontextmanager

import pytest
from services.store.redis.conversation import with_users
from services.store.redis.fake_router import FakeRouter
from services.store.redis.test_server import contexts, in_thread, run_here, serving, until, wire
from support.resp import encoded

from ringleader.runtime.net.native_tls import native_accept
from ringleader.services.store.redis import graceful
from ringleader.services.store.redis.server import ClientSettings, RedisServer


@asynccontextmanager
async def connected(tmp_path, has_tls):
    """Yield a server that waits for its clients without a limit, and a blocking socket to it."""
    ours, theirs = contexts(tmp_path) if has_tls else (None, None)
    async with serving(tls=ours, drain_s_max=3600) as server:

        def connect():
            sock = socket.create_connection(("127.0.0.1", server.port), 60)
            return theirs.wrap_socket(sock, server_hostname="localhost") if has_tls else sock

        with await in_thread(connect) as sock:
            await until(lambda: bool(server.connections))
            yield server, sock


@pytest.mark.parametrize("has_tls", [False, True])
def test_a_client_that_sends_on_and_reads_late_gets_every_reply(tmp_path, monkeypatch, has_tls):
    monkeypatch.setattr(graceful, "CLOSE_LINGER_S_MAX", 3600)
    if has_tls:
        try:
            native_accept()
        except ImportError as error:
            pytest.skip(f"the event loop's TLS cannot close one direction: {error}")
    may_read = threading.Event()

    def send_and_read(sock):
        sock.sendall(encoded("CLIENT", "SETINFO", "LIB-NAME", "ioredis"))
        while not may_read.wait(0.01):
            sock.sendall(encoded("INCR", "n"))  # a reset would make this raise
        with sock, sock.makefile("rb") as file:
            return file.read().split()

    async def main():
        async with connected(tmp_path, has_tls) as (server, sock):
            [session] = server.state.sessions.values()
            replies = asyncio.create_task(in_thread(send_and_read, sock))
            try:
                await until(lambda: session.answered_count > 1)
                draining = asyncio.create_task(server.drain(is_graceful=True))
                await until(lambda: session.ending.is_finished)
                await asyncio.sleep(5 * graceful.CLOSE_LINGER_S)
            finally:
                may_read.set()
            last = (await replies)[-1]
            await draining
            stored = [it.read([b"GET", b"n"]) for it in server.state.router.stores]
            assert [b":" + it for it in stored if it] == [last]

    run_here(main())


@pytest.mark.parametrize("is_graceful", [False, True])
def test_an_idle_client_of_tls_does_not_hold_up_a_stop(tmp_path, is_graceful):
    async def main():
        async with connected(tmp_path, has_tls=True) as (server, _):
            # TLS by itself would wait 30 s for the client's answer.
            await asyncio.wait_for(server.drain(is_graceful), 25)
            assert not server.connections

    run_here(main())


@pytest.mark.ci
@pytest.mark.parametrize("is_graceful", [False, True])
def test_a_stop_amid_a_bulk_load_answers_every_executed_write(is_graceful):
    """The shard would need more than 10 s for the load, and may go on with it for 3 s."""
    router = FakeRouter(deferred=True, shard_count=1)
    router.on_dirty = lambda: asyncio.get_running_loop().call_later(0.2, router.commit)

    def stored_count(key):
        return router.stores[0].read([b"LLEN", key])

    async def load(server, key, first=b""):
        async with wire(server) as client:
            await client.send(first + encoded("RPUSH", key, bytes(5000)) * 14)
            return (await client.rest()).count(b":")

    async def main():
        async with serving(router, gate_bytes_max=50_000, drain_s_max=3) as server:
            loads = asyncio.gather(*[load(server, "events") for _ in range(80)])
            await until(lambda: len(server.connections) == 80 and stored_count(b"events"))
            muted = asyncio.create_task(load(server, "muted", encoded("CLIENT", "REPLY", "OFF")))
            await until(
                lambda: not all(it.options.replying for it in server.state.sessions.values())
            )
            await server.drain(is_graceful)
        router.commit()
        assert sum(await loads) == stored_count(b"events") < 80 * 14
        assert (await muted, stored_count(b"muted")) == (0, 14)

    run_here(main())


@pytest.mark.ci
def test_a_stop_cuts_no_pipeline_that_ends_within_its_time():
    """redis-py would send all of a cut pipeline again. The shard stalls for over half the time."""
    router = FakeRouter(deferred=True, shard_count=1)
    router.on_dirty = lambda: None

    def resume():
        router.on_dirty = lambda: asyncio.get_running_loop().call_soon(router.commit)
        router.commit()

    async def load(server):
        async with wire(server) as client:
            await client.send(encoded("RPUSH", "events", bytes(5000)) * 14)
            return (await client.rest()).count(b":")

    async def main():
        async with serving(router, gate_bytes_max=50_000, drain_s_max=6) as server:
            loads = asyncio.gather(*[load(server) for _ in range(8)])
            sessions = server.state.sessions.values()
            await until(lambda: sum(it.taken_count for it in sessions) == 8 * 14)
            assert any(it.admission.is_at_gate() for it in sessions)
            asyncio.get_running_loop().call_later(3.2, resume)
            await server.drain()
        assert await loads == [14] * 8

    run_here(main())


@pytest.mark.ci
def test_a_stop_waits_for_the_second_command_of_a_distant_client():
    """Nagle's algorithm sends the LPUSH of Sidekiq 40 ms and a round trip after its SADD."""

    async def main():
        async with serving(drain_s_max=3600) as server, wire(server) as client:
            await until(lambda: bool(server.connections))
            [connection] = server.connections.values()
            connection.close_gracefully().is_stopping = True
            # The event loop runs its timers in order, however busy the machine is.
            server.loop.call_later(0.1, connection.data_received, encoded("LPUSH", "q", "job"))
            connection.data_received(encoded("SADD", "queues", "q"))
            assert await client.rest() == b":1\r\n:1\r\n"

    run_here(main())


def test_a_server_that_has_never_started_can_be_stopped():
    """A node does that when its start fails, and must then report the cause of that failure."""

    async def main():
        router = FakeRouter()
        server = RedisServer(ClientSettings(**with_users({})), router, router)
        await server.drain()
        await server.stop()
        assert server.is_draining

    run_here(main())
