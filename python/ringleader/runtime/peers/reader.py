# cython: auto_pickle=False
"""Cuts the byte stream of a connection between nodes into frames, and checks and decodes them."""

from __future__ import annotations

import mmap
import struct
from collections.abc import Callable
from typing import Annotated, Any

import msgspec
from msgspec import Meta

from ringleader.consensus.membership import NodeId
from ringleader.consensus.wire import Codec
from ringleader.errors import BlockError, FormatError, VersionError
from ringleader.kernels import hashing
from ringleader.limits import (
    PEER_CONTROL_BYTES_MAX,
    PEER_FRAME_BYTES_MAX,
    PEER_HELLO_BYTES_MAX,
    PEER_READ_BYTES,
    PEER_REQUESTS_MAX,
    PEER_RPC_BYTES_MAX,
)
from ringleader.runtime.peers.codec import (
    BYE,
    CHALLENGE,
    CRC,
    FRAGMENT,
    HEAD,
    HEAD_BYTES,
    HELLO,
    KNOCK,
    MAGIC,
    MESSAGES,
    PING,
    PONG,
    PROOF,
    RELAY,
    REQUESTS,
    RESPONSES,
    ROUTES,
    SEALED,
    SWITCH,
    VERSION,
    Bye,
    Challenge,
    Fragment,
    Hello,
    Knock,
    PeerRequest,
    PeerResponse,
    Ping,
    Pong,
    Relay,
    Routes,
    Switch,
    Tag,
)
from ringleader.runtime.peers.messages import message_layouts, read_messages

#: Frames of these kinds stay small, also between nodes that trust each other.
_SMALL = frozenset({HELLO, CHALLENGE, PROOF})
#: With less free space than this, the buffer's content is moved to its front.
_ROOM_BYTES = 2**14
_FIELDS_BYTES = HEAD.size
_unpack_head = struct.Struct(HEAD.format + CRC.format[1:]).unpack
_crc32c = hashing.crc32c
#: Outcomes that only the caller's own node may report.
_LOCAL = frozenset({"lost", "unsent"})

_DECODE: dict[int, Callable[[Any], Any]] = {
    HELLO: msgspec.msgpack.Decoder(Hello).decode,
    REQUESTS: msgspec.msgpack.Decoder(
        Annotated[list[PeerRequest], Meta(max_length=PEER_REQUESTS_MAX)]
    ).decode,
    RESPONSES: msgspec.msgpack.Decoder(
        Annotated[list[PeerResponse], Meta(max_length=PEER_REQUESTS_MAX)]
    ).decode,
    PING: msgspec.msgpack.Decoder(Ping).decode,
    PONG: msgspec.msgpack.Decoder(Pong).decode,
    BYE: msgspec.msgpack.Decoder(Bye).decode,
    KNOCK: msgspec.msgpack.Decoder(Knock).decode,
    SEALED: msgspec.msgpack.Decoder(bytes).decode,
    CHALLENGE: msgspec.msgpack.Decoder(Challenge).decode,
    PROOF: msgspec.msgpack.Decoder(Tag).decode,
    FRAGMENT: msgspec.msgpack.Decoder(Fragment).decode,
    RELAY: msgspec.msgpack.Decoder(Relay).decode,
    SWITCH: msgspec.msgpack.Decoder(Switch).decode,
    ROUTES: msgspec.msgpack.Decoder(Routes).decode,
}


class FrameReader:
    """Buffers the bytes that arrive from a peer in arbitrary pieces, and decodes them into frames.

    Call `feed(data)`, or let the socket write into `room()` and call `wrote(count)`. Then call
    `next()` until it returns None. The results share no memory with the stream.

    The buffer is at most twice as large as the arriving frame, or `limits.PEER_READ_BYTES`. An
    oversized frame is refused as soon as its head arrives.

    Args:
        codec: the consensus core's codec.

    Attributes:
        unread_bytes: the number of bytes that have arrived, and that `next` has not consumed.
        wanted_bytes: the size of the frame that is arriving, or of a head until that has been read.
    """

    __slots__ = (
        *("_buffer", "_bytes_max", "_layouts", "_names", "_start", "_usual", "_view"),
        *("unread_bytes", "wanted_bytes"),
    )

    def __init__(self, codec: Codec) -> None:
        self._layouts = message_layouts(codec)[1]
        self._names: tuple[NodeId, NodeId] | None = None
        self._bytes_max = PEER_HELLO_BYTES_MAX
        #: A mapping gets its pages as the bytes arrive, and a slice of it is `bytes`.
        self._buffer = self._usual = mmap.mmap(-1, PEER_READ_BYTES, access=mmap.ACCESS_COPY)
        self._view = memoryview(self._buffer)
        #: Where the unread bytes begin.
        self._start = self.unread_bytes = 0
        self.wanted_bytes = HEAD_BYTES

    def introduce(self, sender: NodeId, to: NodeId) -> None:
        """Set the node names of both ends, and from now on allow frames of all kinds and sizes."""
        self._names = sender, to
        self._bytes_max = PEER_FRAME_BYTES_MAX

    def trust(self) -> None:
        """Allow the large frames of an RPC from now on, because the other side has proved its
        key.
        """
        self._bytes_max = PEER_RPC_BYTES_MAX

    def room(self) -> memoryview:
        """Return the free part of the receive buffer, for the socket to write into. It is never
        empty.
        """
        if not self.unread_bytes:
            return self._view
        size = len(self._buffer)
        if size - self._start - self.unread_bytes < _ROOM_BYTES or self.wanted_bytes > size:
            self._make_room()
        return self._view[self._start + self.unread_bytes :]

    def wrote(self, count: int) -> None:
        """Record that the socket has written `count` bytes into the buffer that `room()`
        returned.
        """
        self.unread_bytes += count

    def feed(self, data: bytes | bytearray | memoryview) -> None:
        """Copy received bytes, of any length, into the receive buffer."""
        rest = memoryview(data)
        while rest:
            room = self.room()
            count = min(len(room), len(rest))
            room[:count] = rest[:count]
            self.unread_bytes += count
            rest = rest[count:]

    def next(self) -> tuple[int, Any] | None:
        """Decode and return the next frame's kind and value, or None if the frame is incomplete.

        The value of MESSAGES is a list of (group, message) and a list of node data. REQUESTS and
        RESPONSES give a list, FRAGMENT and RELAY an object and the tail, and others one object.

        Raises:
            VersionError: the frame has a newer format.
            FormatError: the frame is invalid, damaged or too large. The stream is now unusable.
        """
        if self.unread_bytes < HEAD_BYTES:
            return None
        buffer, start = self._buffer, self._start
        head = buffer[start : start + HEAD_BYTES]
        magic, version, kind, zero, control_bytes, tail_bytes, crc = _unpack_head(head)
        if magic != MAGIC:
            if magic.startswith(b"\x16\x03"):  # a record of a TLS handshake
                raise FormatError("it speaks TLS, and this node has tls.peers = false")
            raise FormatError("not a frame: it does not begin with 'RLPF'")
        if version > VERSION:
            raise VersionError(
                f"a frame of version {version}; this ringleader reads up to {VERSION}: upgrade it"
            )
        if version != VERSION or zero:
            raise FormatError(f"version {version}, flags {zero:#x}: not a frame")
        total = HEAD_BYTES + control_bytes + tail_bytes
        bytes_max = PEER_HELLO_BYTES_MAX if kind in _SMALL else self._bytes_max
        if total > bytes_max:
            raise FormatError(f"a frame of {total} bytes: at most {bytes_max}")
        if self.unread_bytes < total:
            self.wanted_bytes = total
            return None
        after, end = start + HEAD_BYTES + control_bytes, start + total
        source = buffer if control_bytes <= PEER_READ_BYTES else self._view  # which saves a copy
        control = source[start + HEAD_BYTES : after]
        if _crc32c(control, _crc32c(head[:_FIELDS_BYTES])) != crc:
            raise FormatError("a frame is damaged: its checksum differs")
        self._consume(total)
        try:
            if kind == MESSAGES:
                if self._names is None:
                    raise FormatError("a peer sent messages before its HELLO")
                if control_bytes > PEER_CONTROL_BYTES_MAX:
                    raise FormatError(f"a control part of {control_bytes} bytes")
                return kind, read_messages(self._layouts, self._names, control, buffer, after, end)
            decode = _DECODE.get(kind)
            if decode is None:
                raise FormatError(f"unknown frame kind {kind}")
            if kind in (FRAGMENT, RELAY):
                return kind, (decode(control), buffer[after:end])
            if tail_bytes:
                raise FormatError(f"a frame of kind {kind} must have no tail")
            value = decode(control)
        except BlockError as error:
            raise FormatError(f"a message with a damaged block: {error}") from error
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise FormatError(f"a frame of kind {kind} is malformed: {error}") from error
        if kind == RESPONSES and not _LOCAL.isdisjoint([response.status for response in value]):
            raise FormatError("a peer sent a status that only this node can set")
        return kind, value

    def _consume(self, count: int) -> None:
        """Skip a frame. If it was the last, rewind the buffer, and give up one that has grown."""
        self.unread_bytes -= count
        self.wanted_bytes = HEAD_BYTES
        self._start = self._start + count if self.unread_bytes else 0
        if not self.unread_bytes and self._buffer is not self._usual:
            self._buffer, self._view = self._usual, memoryview(self._usual)

    def _make_room(self) -> None:
        """Move the unread bytes to the front of the buffer, and enlarge it if it is still full."""
        used = self.unread_bytes
        if self._start:
            self._view[:used] = self._view[self._start : self._start + used]
            self._start = 0
        if used == len(self._buffer):  # with room for the whole frame, which is never moved again
            size = self.wanted_bytes if self.wanted_bytes > used else 2 * used
            larger = mmap.mmap(-1, size, access=mmap.ACCESS_COPY)
            larger[:used] = self._view[:used]
            self._buffer, self._view = larger, memoryview(larger)
