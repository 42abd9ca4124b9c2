"""A TLS listener that counts connections from the moment they are accepted.

asyncio's own server calls the protocol only after the handshake. Until then silent connections
would not be counted, and could use up the file descriptors of the process.

A handshake costs a millisecond or more, and a client may start many at once. So a handshake begins
only when the client's hello is complete, and only a few begin in each turn of the event loop. Idle
connections cannot keep others out: at the limit, the oldest silent one is closed.
"""

from __future__ import annotations

import asyncio
import math
import socket
import ssl
from collections import deque
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from ringleader.limits import (
    CLIENT_KEEPALIVE_SECONDS,
    MISFIT_LOG_S,
    TLS_HANDSHAKE_GRACE_SECONDS,
    TLS_HANDSHAKES_MAX,
    TLS_HANDSHAKES_TURN,
    TLS_HELLO_RETRY_SECONDS,
)
from ringleader.runtime.net.acceptor import Acceptor, connecting
from ringleader.runtime.net.handshake import original_tls_errors

#: A TLS handshake record: its type, header size and maximum size.
_HANDSHAKE = 22
_HEAD_BYTES = 5
_RECORD_BYTES = _HEAD_BYTES + 2**14


class TlsListener:
    """A TLS server that bounds unfinished handshakes, and creates a protocol for each finished one.

    Args:
        factory: makes the protocols.
        context: the server's TLS context.
        seconds: timeout for a client's hello, and again for the handshake.
        admits: whether to accept another connection, given the number of unfinished handshakes. It
            counts its refusals. A refused connection is closed silently: TLS has no message for
            that.
        failed: called with the address and the error of each failed handshake.
        accept: takes the place of the event loop's `connect_accepted_socket` (`native_tls.py`).
        plain: makes the protocols for clients whose first byte begins no handshake. Without it,
            their handshake fails.
        warn: logs such a client now and then, because it would be refused if TLS were required.

    Attributes:
        sockets: the listening sockets.
    """

    def __init__(
        self,
        factory: Callable[[], asyncio.BaseProtocol],
        context: ssl.SSLContext,
        *,
        seconds: float,
        admits: Callable[[int], bool],
        failed: Callable[[object, Exception], None] = lambda address, error: None,
        accept: Callable[..., Awaitable[object]] | None = None,
        plain: Callable[[], asyncio.BaseProtocol] | None = None,
        warn: Callable[..., object] = lambda event, **fields: None,
    ) -> None:
        self._acceptor = Acceptor(self._take, self._wants_more)
        self.sockets = self._acceptor.sockets
        self._factory = factory
        self._context = context
        self._seconds = seconds
        self._admits = admits
        self._failed = failed
        self._loop = asyncio.get_running_loop()
        self._connect = accept or self._loop.connect_accepted_socket
        self._take_plain = connecting(plain, lambda sock: False) if plain else None
        self._warn, self._warned_s = warn, -math.inf
        #: Connections without a complete hello, and their addresses; oldest first.
        self._silent: dict[socket.socket, object] = {}
        #: Connections whose handshake can begin.
        self._ready: deque[tuple[socket.socket, object]] = deque()
        self._begins = False
        #: Handshakes in progress, and when they began.
        self._handshakes: dict[asyncio.Task[None], float] = {}
        #: Sockets whose task has not run yet. If it is cancelled, `_end` must close them.
        self._fresh: set[socket.socket] = set()

    async def listen(self, host: str, port: int, backlog: int) -> None:
        """Start to accept connections on this port, on all addresses of `host`.

        Raises:
            OSError: an address is not available. No socket stays open.
        """
        await self._acceptor.listen(host, port, backlog)

    def _wants_more(self) -> bool:
        """Return whether the next turn could begin another handshake. Otherwise a connection had
        better wait in the kernel, where it counts against no limit."""
        return len(self._silent) + len(self._ready) < TLS_HANDSHAKES_TURN

    def _take(self, sock: socket.socket, address: object) -> None:
        """Keep an accepted connection if there is room, and wait for its TLS client hello."""
        if not self._admits(self.unfinished_count) and not self._make_room():
            sock.close()
            return
        self._silent[sock] = address
        self._loop.add_reader(sock, self._peek, sock)
        self._loop.call_later(self._seconds, self._drop, sock)

    def _make_room(self) -> bool:
        """Close the connection that has been silent for longest. Return False if there is none."""
        for sock in self._silent:
            self._drop(sock)
            return True
        return False

    def _drop(self, sock: socket.socket) -> None:
        """Close a connection if its TLS client hello has still not arrived."""
        if sock in self._silent:
            del self._silent[sock]
            self._loop.remove_reader(sock)
            sock.close()

    def _peek(self, sock: socket.socket) -> None:
        """Peek at the received bytes. If the TLS client hello is complete, queue the handshake."""
        try:
            data = sock.recv(_RECORD_BYTES, socket.MSG_PEEK)
        except (BlockingIOError, InterruptedError):
            return
        except OSError:
            data = b""
        if not data:
            self._drop(sock)
            return
        self._loop.remove_reader(sock)
        if self._take_plain and data[0] != _HANDSHAKE:
            address = self._silent.pop(sock)
            self._log_plain(sock, address)
            self._take_plain(sock, address)
        elif _is_whole(data):
            self._ready.append((sock, self._silent.pop(sock)))
            self._begin_soon()
        else:  # poll: the unread bytes would trigger the reader in every turn
            self._loop.call_later(TLS_HELLO_RETRY_SECONDS, self._peek_again, sock)

    def _log_plain(self, sock: socket.socket, address: object) -> None:
        """Log a client without TLS, at most once in `MISFIT_LOG_S`."""
        if (now_s := self._loop.time()) >= self._warned_s + MISFIT_LOG_S:
            self._warned_s = now_s
            self._warn("client without TLS", host=host_of(address), port=sock.getsockname()[1])

    def _peek_again(self, sock: socket.socket) -> None:
        if sock in self._silent:
            self._loop.add_reader(sock, self._peek, sock)

    def _begin_soon(self) -> None:
        if not self._begins:
            self._begins = True
            self._loop.call_soon(self._begin)

    def _begin(self) -> None:
        """Begin a few of the queued TLS handshakes.

        If too many are in progress, the oldest one is cancelled, unless it has only just begun.
        """
        self._begins = False
        now_s = self._loop.time()
        for _ in range(min(TLS_HANDSHAKES_TURN, len(self._ready))):
            if len(self._handshakes) >= TLS_HANDSHAKES_MAX:
                task, began_s = next(iter(self._handshakes.items()))
                if now_s - began_s < TLS_HANDSHAKE_GRACE_SECONDS:
                    self._loop.call_later(TLS_HELLO_RETRY_SECONDS, self._begin_soon)
                    return
                del self._handshakes[task]
                task.cancel()
            sock, address = self._ready.popleft()
            task = self._loop.create_task(self._shake_hands(sock, address), name="TLS handshake")
            self._handshakes[task] = now_s
            self._fresh.add(sock)
            task.add_done_callback(partial(self._end, sock))
        if self._ready:
            self._begin_soon()

    def _end(self, sock: socket.socket, task: asyncio.Task[None]) -> None:
        """Forget a finished handshake, and close its socket if its task never ran."""
        self._handshakes.pop(task, None)
        if sock in self._fresh:
            self._fresh.discard(sock)
            sock.close()

    async def _shake_hands(self, sock: socket.socket, address: object) -> None:
        """Run the TLS handshake of an accepted socket, and report a failure to `failed`."""
        self._fresh.discard(sock)
        try:
            with original_tls_errors():
                await self._connect(
                    self._factory, sock, ssl=self._context, ssl_handshake_timeout=self._seconds
                )
        except (OSError, EOFError) as error:  # the transport has closed the socket
            self._failed(address, error)

    @property
    def unfinished_count(self) -> int:
        """The number of accepted connections whose handshake has not ended."""
        return len(self._silent) + len(self._ready) + len(self._handshakes)

    def stop_accepting(self) -> None:
        """Close the listening sockets, but let the handshakes go on."""
        self._acceptor.close()

    def close(self) -> None:
        """Stop accepting, and cancel unfinished handshakes. Established connections stay open."""
        self.stop_accepting()
        for sock in list(self._silent):
            self._drop(sock)
        for sock, _ in self._ready:
            sock.close()
        self._ready.clear()
        for task in self._handshakes:
            task.cancel()

    async def wait_closed(self) -> None:
        """Wait until the TLS handshakes that `close` cancelled have ended."""
        await asyncio.gather(*self._handshakes, return_exceptions=True)


def host_of(name: object) -> str:
    """Return the IP address in a socket address, without the prefix of an IPv4-mapped address."""
    return str(name[0]).removeprefix("::ffff:") if isinstance(name, tuple) else ""


def is_local_connection(peer: object, local: object) -> bool:
    """Return whether a connection between these socket addresses comes from this machine."""
    host = host_of(peer)  # "" when it is gone already, though it may have sent something
    return host.startswith("127.") or host == "::1" or host == host_of(local) != ""


def _is_whole(data: bytes) -> bool:
    """Return whether the data is a complete TLS client hello, or no client hello at all."""
    if data[0] != _HANDSHAKE or len(data) == _RECORD_BYTES:
        return True
    return len(data) >= _HEAD_BYTES + int.from_bytes(data[3:_HEAD_BYTES])


def keep_alive(listener: Any) -> None:
    """Turn on TCP keepalive on a listening socket, so that dead clients are detected.

    Accepted connections inherit the setting.
    """
    interval_s = CLIENT_KEEPALIVE_SECONDS // 3
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for name, value in (
        ("TCP_KEEPIDLE", CLIENT_KEEPALIVE_SECONDS),
        ("TCP_KEEPALIVE", CLIENT_KEEPALIVE_SECONDS),  # its name on macOS
        ("TCP_KEEPINTVL", interval_s),
        ("TCP_KEEPCNT", 3),
    ):
        if (option := getattr(socket, name, None)) is not None:
            listener.setsockopt(socket.IPPROTO_TCP, option, value)
