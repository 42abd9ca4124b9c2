"""An event loop, a socket and a log that do what a test says, and nothing by themselves."""

import asyncio
from functools import partial
from typing import Any
from unittest import mock

from ringleader.services.store.redis.server import RedisConnection


class FakeLoop:
    """Calls what is to be called soon when told to."""

    def __init__(self) -> None:
        self.soon: list[Any] = []
        self.now_s = 0.0

    def time(self) -> float:
        return self.now_s

    def call_soon(self, call: Any, *args: Any) -> None:
        self.soon.append(partial(call, *args))

    def call_later(self, delay_s: float, call: Any) -> Any:
        """Nothing is ever called later."""
        return mock.Mock()

    def turn(self) -> None:
        soon, self.soon = self.soon, []
        for call in soon:
            call()


class FakeTransport(asyncio.Transport):
    """Keeps what is written until it is read; says so when that is too much."""

    HIGH = 8000

    def __init__(self, connection: RedisConnection, host: str | None = "127.0.0.1") -> None:
        super().__init__()
        self.host = host
        self.connection = connection
        self.unread = b""
        self.read = b""
        self.reading = True
        self.closing = False
        self.lost = False
        self.paused = False

    def write(self, data: Any) -> None:
        assert data
        assert not self.closing, "nothing is written once it is closed"
        self.unread += data
        if len(self.unread) > self.HIGH and not self.paused:
            self.paused = True
            self.connection.pause_writing()

    def set_protocol(self, protocol: Any) -> None:
        pass

    def get_write_buffer_size(self) -> int:
        return len(self.unread)

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        pass

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        if name == "peername":
            return self.host and (self.host, 5)
        return ("10.0.0.1", 5) if name == "sockname" else default

    def pause_reading(self) -> None:
        assert self.reading
        self.reading = False

    def resume_reading(self) -> None:
        assert not self.reading
        self.reading = True

    def is_closing(self) -> bool:
        return self.closing

    def close(self) -> None:
        self.closing = True

    def abort(self) -> None:
        self.closing = True
        self.unread = b""

    def flush(self) -> None:
        """The client reads everything."""
        self.read += self.unread
        self.unread = b""
        if self.paused and not self.lost:
            self.paused = False
            self.connection.resume_writing()


class Log:
    def __init__(self) -> None:
        self.errors: list[Any] = []

    def error(self, event: str, **fields: Any) -> None:
        self.errors.append(fields)

    def info(self, event: str, **fields: Any) -> None:
        pass

    warning = info
