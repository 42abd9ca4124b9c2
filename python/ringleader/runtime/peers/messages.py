# cython: auto_pickle=False
"""Encodes and decodes MESSAGES frames, which carry the consensus messages of all groups to a peer.

The control part is one flat array of integers for all groups, encoded by one call of msgspec. Each
message contributes its group, a kind word (its kind's number in `consensus.wire.Codec.kinds`, with
flags in the higher bits), its integers in the order of `FIELDS`, and a description of each of its
byte strings in the tail. The connection implies sender and receiver, so no peer can pose as
another. A block of log entries goes from the log to the socket unchanged.
"""

from __future__ import annotations

import mmap
from functools import cache, lru_cache
from typing import Any

import msgspec

from ringleader.consensus.log import Block
from ringleader.consensus.membership import NodeId
from ringleader.consensus.message import Message
from ringleader.consensus.wire import Codec
from ringleader.errors import FormatError
from ringleader.kernels import hashing
from ringleader.limits import (
    BLOCK_ENTRIES_MAX,
    GROUP_ID_MAX,
    PEER_CONTROL_BYTES_MAX,
    PEER_FRAME_BYTES,
    PEER_FRAME_BYTES_MAX,
)
from ringleader.runtime.datadir.replica_ids import (
    REPLICA_ID_BITS,
    REPLICA_ID_MAX,
    member,
    replica_id_of,
)
from ringleader.runtime.peers.codec import HEAD_BYTES, MESSAGES, Int64, encode_head

#: A tail up to this size is joined into one piece: copying costs less than separate writes.
_JOINED_BYTES = 2**15
#: Limit of integers in a frame. Even at 9 bytes each, one more message fits.
_INTS_MAX = PEER_CONTROL_BYTES_MAX // 9 - 32
_TAIL_BYTES_MAX = PEER_FRAME_BYTES_MAX - PEER_CONTROL_BYTES_MAX - HEAD_BYTES
#: Approximate size of a message without its tail.
_MESSAGE_BYTES = 20
_FLAGS = frozenset({"pre", "transfer", "granted", "refused", "installed", "probe"})
_BYTES = frozenset({"membership", "data", "context"})
#: In a message's word, the flags are above the number of its kind.
_FLAG_SHIFT = 8
_NUMBER_MASK = 2**_FLAG_SHIFT - 1
#: In place of a kind: opaque node data, of no group.
_NODE_DATA = 0
#: If this bit is set in a message's group number, the bits above `_GROUP_BITS` hold the replica ids
#: of sender and receiver.
_HAS_REPLICA_IDS = 1 << 62
_GROUP_BITS = 62 - 2 * REPLICA_ID_BITS

_encode = msgspec.msgpack.Encoder().encode
_decode_ints = msgspec.msgpack.Decoder(list[Int64]).decode


@lru_cache(maxsize=2**14)
def replica_id_bits(sender: NodeId, to: NodeId) -> int:
    """Return the bits that, added to a group's number, encode the replica ids of two members.

    The result is 0 if both are initial replicas.
    """
    both = replica_id_of(sender) << REPLICA_ID_BITS | replica_id_of(to)
    return both and _HAS_REPLICA_IDS | both << _GROUP_BITS


@lru_cache(maxsize=2**14)
def _with_replica_ids(number: int, ends: tuple[NodeId, NodeId]) -> tuple[int, NodeId, NodeId]:
    """Decode a group number with replica ids into the group, the sender and the receiver."""
    both, group = divmod(number - _HAS_REPLICA_IDS, 1 << _GROUP_BITS)
    if both <= 0:
        raise FormatError(f"there is no group {number}")
    return (
        group,
        member(str(ends[0]), both >> REPLICA_ID_BITS),
        member(str(ends[1]), both & REPLICA_ID_MAX),
    )


class MessageLayout:
    """Describes how the fields of one kind of consensus message are laid out in a frame.

    It is derived from the message class's `FIELDS`.
    """

    __slots__ = ("flags", "inserts", "kind", "mask", "numbers", "parts", "word")

    def __init__(self, number: int, kind: Any) -> None:
        names = list(kind.FIELDS[2:])  # sender and receiver are the connection's
        numbers = [name for name in names if name not in _FLAGS and not _is_part(name)]
        flags = [name for name in names if name in _FLAGS]
        self.kind = kind
        self.word = number
        self.numbers = tuple(numbers)
        self.flags = tuple((name, 1 << _FLAG_SHIFT + i) for i, name in enumerate(flags))
        self.mask = sum(bit for _, bit in self.flags)
        self.parts = tuple(name for name in names if _is_part(name))
        #: The fields to insert among the integers: (position, a flag's bit or 0, name).
        bits = dict(self.flags)
        self.inserts = tuple(
            (position, bits.get(name, 0), name)
            for position, name in enumerate(names, 2)
            if name not in numbers
        )


def _is_part(name: str) -> bool:
    """Return whether a message field of this name is sent as raw bytes at the end of a frame."""
    return name in _BYTES or name in ("block", "payloads")


@cache
def message_layouts(codec: Codec) -> tuple[dict[type, MessageLayout], dict[int, MessageLayout]]:
    """Return the wire layouts of an algorithm's messages, by class and by kind number."""
    by_number = {number: MessageLayout(number, kind) for number, kind in codec.kinds.items()}
    return {layout.kind: layout for layout in by_number.values()}, by_number


class MessagesWriter:
    """Collects the consensus messages of all groups for one peer, and encodes them as frames.

    Args:
        codec: the consensus core's codec, which numbers the kinds of messages.
    """

    __slots__ = ("_core", "_done", "_ints", "_layouts", "_tail", "_tail_bytes", "bytes", "count")

    def __init__(self, codec: Codec) -> None:
        self._core = codec.core
        self._layouts = message_layouts(codec)[0]
        self._ints: list[int] = []
        self._tail: list[bytes] = []
        self._done: list[bytes] = []
        #: Size of the current frame's tail.
        self._tail_bytes = 0
        #: Messages and pieces of node data since `take`.
        self.count = 0
        #: Their approximate size.
        self.bytes = 0

    def __len__(self) -> int:
        return self.count

    def add(self, group: int, message: Any, bytes_max: int = 2**62) -> int:
        """Queue one consensus message of a group, unless `bytes` would then exceed `bytes_max`.

        Return `bytes` with the message, in either case. The cost is O(fields); entries are not
        copied.

        Raises:
            FormatError: its kind is unknown, or it is too large for any frame. Nothing was added.
        """
        layout = self._layouts.get(type(message))
        if layout is None:
            raise FormatError(
                f"{type(message).__name__} has no number among {self._core}'s messages"
            )
        size, strings, word = 0, 0, layout.word
        for name in layout.parts:
            value = getattr(message, name)
            if name == "block":
                size += 0 if value is None else value.nbytes
            elif name == "payloads":
                size, strings = size + sum(map(len, value)), len(value)
            else:
                size += len(value)
        total = self.bytes + size + _MESSAGE_BYTES
        if total > bytes_max:
            return total
        self._make_room(size, 2 + len(layout.numbers) + 2 * (len(layout.parts) + strings))
        for name, bit in layout.flags:
            if getattr(message, name):
                word |= bit
        ints = self._ints
        ints.append(group)
        ints.append(word)
        for name in layout.numbers:
            ints.append(getattr(message, name))
        for name in layout.parts:
            value = getattr(message, name)
            if name == "block":
                data = b"" if value is None else value.__bytes__()  # which copies nothing
                ints.append(len(data))
                self._tail.append(data)
            elif name == "payloads":
                ints.append(strings)
                for payload in value:
                    self._put_string(payload)
            else:
                self._put_string(value)
        self._tail_bytes += size
        self.bytes = total
        self.count += 1
        return total

    def add_data(self, data: bytes) -> None:
        """Queue a byte string for the peer node itself, which belongs to no consensus group.

        Raises:
            FormatError: it is too large for any frame.
        """
        self._make_room(len(data), 4)
        self._ints += (0, _NODE_DATA)
        self._put_string(data)
        self._tail_bytes += len(data)
        self.bytes += len(data)
        self.count += 1

    def _put_string(self, data: bytes) -> None:
        """Append a byte string to the tail, and its size and checksum to the integers."""
        self._ints += (len(data), hashing.crc32c(data))
        self._tail.append(data)

    def _make_room(self, size: int, ints: int) -> None:
        """Finish the current frame if `size` more bytes or `ints` more integers would overfill
        it.
        """
        if size > _TAIL_BYTES_MAX or ints > _INTS_MAX:
            raise FormatError(f"a message of {size} bytes in {ints} integers fits no frame")
        is_full = size > 0 and self._tail_bytes + size > PEER_FRAME_BYTES
        if is_full or len(self._ints) + ints > _INTS_MAX:
            self._close()

    def _close(self) -> None:
        """Encode the current frame, unless it is empty, and begin the next one."""
        if not self._ints:
            return
        control = _encode(self._ints)
        head = encode_head(MESSAGES, control, self._tail_bytes)
        if self._tail_bytes <= _JOINED_BYTES:
            self._done.append(b"".join([head, control, *self._tail]))
        else:
            self._done.append(head + control)
            self._done += filter(None, self._tail)
        self._ints = []
        self._tail = []
        self._tail_bytes = 0

    def take(self) -> list[bytes]:
        """Return all queued messages as encoded byte strings to send in order, and empty the
        queue.
        """
        self._close()
        done, self._done = self._done, []
        self.count = self.bytes = 0
        return done


def read_messages(
    layouts: dict[int, MessageLayout],
    ends: tuple[NodeId, NodeId],
    control: bytes | memoryview,
    buffer: mmap.mmap,
    tail_start: int,
    tail_end: int,
) -> tuple[list[tuple[int, Message]], list[bytes]]:
    """Decode a MESSAGES frame into its (group, message) pairs and its byte strings for the node.

    `ends` has the names of the sending and the receiving node, and the frame's tail is in `buffer`.
    Raises FormatError for a malformed frame.
    """
    ints = _decode_ints(control)
    end = len(ints)
    at = 0
    reader = _Tail(buffer, tail_start, tail_end)
    messages: list[tuple[int, Message]] = []
    data: list[bytes] = []
    while at < end:
        if end - at < 3:
            raise FormatError("a frame ends inside a message")
        group, word = ints[at], ints[at + 1]
        at += 2
        if 0 <= group <= GROUP_ID_MAX:
            sender, to = ends
        else:
            group, sender, to = _with_replica_ids(group, ends)
        layout = layouts.get(word & _NUMBER_MASK)
        if layout is None:
            if word != _NODE_DATA:
                raise FormatError(f"kind {word} is not a message of this cluster's algorithm")
            at = reader.string(ints, at)
            data.append(reader.value)
            continue
        stop = at + len(layout.numbers)
        if stop > end:
            raise FormatError("a frame ends inside a message")
        if word & ~layout.mask != layout.word:
            raise FormatError(f"{word:#x} has flags that its kind does not have")
        fields: list[Any] = ints[at - 2 : stop]
        fields[0], fields[1] = sender, to  # in place of the group and the word
        at = stop
        for position, bit, name in layout.inserts:
            if bit:
                fields.insert(position, word & bit != 0)
                continue
            if name == "block":
                at = reader.block(ints, at)
            elif name == "payloads":
                at = reader.payloads(ints, at)
            else:
                at = reader.string(ints, at)
            fields.insert(position, reader.value)
        messages.append((group, layout.kind(*fields)))
    if reader.at != tail_end:
        raise FormatError(f"a frame has {tail_end - reader.at} bytes that no message describes")
    return messages, data


class _Tail:
    """Reads the raw byte strings at the end of a frame (its tail), with bounds checks.

    Each method except `take` reads a description from `ints` at `at`, stores the result in `value`,
    and returns the position of the next description.
    """

    __slots__ = ("at", "buffer", "end", "value")

    def __init__(self, buffer: mmap.mmap, start: int, end: int) -> None:
        self.buffer, self.at, self.end = buffer, start, end
        self.value: Any = None

    def take(self, size: int) -> bytes:
        """Return the next `size` bytes of the raw byte strings at the end of a frame."""
        start = self.at
        if not 0 <= size <= self.end - start:
            raise FormatError(f"a string of {size} bytes is outside the frame's tail")
        self.at += size
        return self.buffer[start : self.at]

    def block(self, ints: list[int], at: int) -> int:
        """Read the block of log entries that `ints[at]` describes into `value`; None if it is
        empty.
        """
        if at >= len(ints):
            raise FormatError("a frame ends inside a message")
        size = ints[at]
        self.value = Block(self.take(size)) if size else None
        return at + 1

    def string(self, ints: list[int], at: int) -> int:
        """Read the byte string that `ints[at:]` describes into `value`, and verify its checksum."""
        if at + 2 > len(ints):
            raise FormatError("a frame ends inside a message")
        value = self.take(ints[at])
        if hashing.crc32c(value) != ints[at + 1]:
            raise FormatError("a byte string is damaged: its checksum differs")
        self.value = value
        return at + 2

    def payloads(self, ints: list[int], at: int) -> int:
        """Read a list of byte strings, which `ints[at:]` describes, from a frame into `value`."""
        count = ints[at] if at < len(ints) else -1
        at += 1
        if not 0 <= count <= min(BLOCK_ENTRIES_MAX, (len(ints) - at) // 2):
            raise FormatError("a frame ends inside its payloads, or has too many")
        payloads = []
        for _ in range(count):
            at = self.string(ints, at)
            payloads.append(self.value)
        self.value = tuple(payloads)
        return at
