"""Runs a `protocol.session.Session` on an asyncio event loop.

An open connection needs no task.  So a program that cancels all its tasks, as `asyncio.run` does at
its end, still has a session on which these tasks can release their locks.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Callable
from contextlib import closing, nullcontext
from functools import partial
from typing import TypeVar, cast

from ringleader.locks import wire
from ringleader.locks.options import Options
from ringleader.locks.protocol.session import Session, log
from ringleader.locks.protocol.steps import Steps
from ringleader.locks.wire import Attempt, Servers

_T = TypeVar("_T")


async def run(steps: Steps[_T]) -> _T:
    """Run an operation.  A cancellation closes it, and its cleanup needs no further `await`."""
    loop = asyncio.get_running_loop()
    with closing(steps):
        while True:
            try:
                signal, left_s = next(steps)
            except StopIteration as end:
                result: _T = end.value
                return result
            woken = loop.create_future()
            wake = partial(_wake, woken)
            signal.waiters.append(wake)
            timer = loop.call_later(min(left_s, wire.SLEEP_S_MAX), wake)
            try:
                await woken
            finally:
                timer.cancel()
                signal.forget(wake)


def _wake(woken: asyncio.Future[None]) -> None:
    if not woken.done():
        woken.set_result(None)


def start(options: Options) -> Session:
    """Begin a session on the running loop, without waiting for a server."""
    return _Connector(options).session


class _Connector:
    """The `Transport` of a session."""

    mutex = nullcontext()

    def __init__(self, options: Options) -> None:
        self._loop = asyncio.get_running_loop()
        self.session = Session(options, self, wire.now)
        self._servers = Servers(self.session)
        self._connection: _Connection | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._dialing: asyncio.Task[None] | None = None
        #: The loop itself refers to tasks only weakly.
        self._calling: set[asyncio.Task[None]] = set()
        self._tick()

    def write(self, data: bytes) -> None:
        if self._connection and not self._connection.transport.is_closing():
            self._connection.transport.write(data)

    def abort(self) -> None:
        if self._connection:
            self._connection.transport.abort()

    def stop(self) -> None:
        self.abort()
        if self._timer:
            self._timer.cancel()
        if self._dialing:
            self._dialing.cancel()

    def call_back(self, take: Callable[[], Callable[[], object] | None]) -> None:
        async def call_all() -> None:
            while (callback := take()) is not None:
                try:
                    if inspect.isawaitable(result := callback()):
                        await result
                except asyncio.CancelledError:
                    if task.cancelling():
                        raise
                    log.exception("a callback failed")  # it awaited something that was cancelled
                except Exception:
                    log.exception("a callback failed")
                await asyncio.sleep(0)  # a long backlog must not keep the loop from pinging

        task = self._loop.create_task(call_all(), name="ringleader.locks callbacks")
        self._calling.add(task)
        task.add_done_callback(self._calling.discard)

    # --- connections ----------------------------------------------------------------------------

    def on_made(self, connection: _Connection, attempt: Attempt) -> None:
        if self.session.ended or self._connection:
            connection.transport.abort()
        else:
            self._connection = connection
            self.session.connection_made(str(attempt), attempt.wait_s)
            self._tick()

    def on_data(self, connection: _Connection, data: bytes) -> None:
        if connection is self._connection:
            self.session.data_received(data)
            self._tick()

    def on_lost(self, connection: _Connection, error: Exception | None) -> None:
        if connection is self._connection:
            self._connection = None
            self.session.connection_lost(error or "the connection was closed")
            self._tick()

    def _tick(self) -> None:
        if self.session.ended:
            return
        at_s = self._loop.time() + min(self.session.tick(), wire.SLEEP_S_MAX)
        if self._timer is None or at_s < self._timer.when():
            if self._timer:
                self._timer.cancel()
            self._timer = self._loop.call_at(at_s, self._on_timer)
        if self._connection is None and self._dialing is None:
            self._dialing = self._loop.create_task(self._dial(), name="ringleader.locks")
            self._dialing.add_done_callback(self._on_dialed)

    def _on_timer(self) -> None:
        self._timer = None
        self._tick()

    def _on_dialed(self, dialing: asyncio.Task[None]) -> None:
        self._dialing = None
        if not dialing.cancelled():  # else the loop may be ending: the next timer dials again
            dialing.result()
            self._tick()

    async def _dial(self) -> None:
        servers, tls = self._servers, self.session.options.tls
        attempt = servers.next()
        await asyncio.sleep(attempt.pause_s)
        try:
            if lookup := servers.look_up(attempt):
                looking = asyncio.wrap_future(lookup[0])
                try:
                    await asyncio.wait([looking], timeout=lookup[1])
                finally:
                    looking.cancel()  # `address` raises its error, if that matters
            async with asyncio.timeout(attempt.wait_s * (2 if tls else 1)):
                await self._loop.create_connection(
                    partial(_Connection, self, attempt),
                    *servers.address(attempt),
                    ssl=tls,
                    server_hostname=attempt.host[0] if tls else None,
                )
        except (OSError, ValueError) as error:
            self.session.connection_failed(str(attempt), str(error) or "timed out")


class _Connection(asyncio.Protocol):
    transport: asyncio.Transport

    def __init__(self, connector: _Connector, attempt: Attempt) -> None:
        self._connector, self._attempt = connector, attempt

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)
        self._connector.on_made(self, self._attempt)

    def data_received(self, data: bytes) -> None:
        self._connector.on_data(self, data)

    def eof_received(self) -> None:
        self.transport.abort()  # closing would wait for unsent bytes that nobody reads

    def connection_lost(self, error: Exception | None) -> None:
        self._connector.on_lost(self, error)
