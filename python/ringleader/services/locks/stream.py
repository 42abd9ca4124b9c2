"""The bytes of one connection: frames in, frames out."""

from __future__ import annotations

from collections import deque
from typing import Protocol

from ringleader.errors import FormatError
from ringleader.limits import (
    CELL_HANDSHAKE_BYTES_MAX,
    CELL_OUTPUT_BYTES_MAX,
    CELL_REQUEST_BYTES_MAX,
    CELL_WATCH_BYTES_MAX,
)
from ringleader.locks.jute import INT, Op
from ringleader.services.locks.caches import Caches, ReplyHold

_LONG_OPS = (INT.pack(Op.SET_WATCHES), INT.pack(Op.SET_WATCHES2))


class ClientTransport(Protocol):
    """A socket.  When its buffer has drained, its owner calls `ClientConnection.wake`."""

    def write(self, data: bytes, /) -> None: ...
    def get_write_buffer_size(self) -> int: ...
    def pause_reading(self) -> None: ...
    def resume_reading(self) -> None: ...
    def close(self) -> None: ...
    def abort(self) -> None: ...


class FrameStream:
    """Buffers both directions.

    received    bytes that no frame has taken yet.
    unsent      bytes of all frames that were put, and not yet written.
    """

    __slots__ = ("_held", "_is_paused", "_ready", "received", "transport", "unsent")

    def __init__(self, transport: ClientTransport) -> None:
        self.transport = transport
        self.received = bytearray()
        self.unsent = 0
        self._ready: list[bytes] = []
        #: A reply that waits for caches, and all frames behind it.
        self._held: deque[tuple[bytes, ReplyHold | None]] = deque()
        self._is_paused = False

    def take(self, *, is_trusted: bool) -> bytes | None:
        """The next frame, if it is complete.

        Raises:
            FormatError: it is too long.
        """
        received = self.received
        if len(received) < INT.size:
            return None
        (size,) = INT.unpack_from(received)
        most = CELL_REQUEST_BYTES_MAX if is_trusted else CELL_HANDSHAKE_BYTES_MAX
        if size > most and is_trusted and (len(received) < 12 or received[8:12] in _LONG_OPS):
            most = CELL_WATCH_BYTES_MAX
        if not 0 <= size <= most:
            raise FormatError(f"a frame of {size} bytes: at most {most}")
        end = INT.size + size
        if len(received) < end:
            return None
        frame = bytes(received[INT.size : end])
        del received[:end]
        return frame

    def pause(self, is_paused: bool) -> None:
        if is_paused != self._is_paused:
            self._is_paused = is_paused
            (self.transport.pause_reading if is_paused else self.transport.resume_reading)()

    @property
    def backlog(self) -> int:
        """Bytes that the client has yet to get.  Above `CELL_OUTPUT_BYTES_MAX`, frames are lost:
        close the connection, and write nothing more."""
        return self.unsent + self.transport.get_write_buffer_size()

    def put(self, frame: bytes, hold: ReplyHold | None = None, *, overtakes: bool = False) -> None:
        self.unsent += len(frame)
        if self.unsent > CELL_OUTPUT_BYTES_MAX:
            return
        if hold is None and (overtakes or not self._held):
            self._ready.append(frame)
        else:
            self._held.append((frame, hold))

    def write(self, caches: Caches) -> ReplyHold | None:
        """Write all that may leave.  Returns what the rest waits for."""
        held = self._held
        while held and ((hold := held[0][1]) is None or caches.is_over(hold)):
            self._ready.append(held.popleft()[0])
        if self._ready:
            data, self._ready = b"".join(self._ready), []
            self.unsent -= len(data)
            self.transport.write(data)
        return held[0][1] if held else None
