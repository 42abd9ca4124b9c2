"""Long replies, made and encoded piece by piece.

A `ReplyStream` shows the state at the moment of its command, however late it is read.
Nothing is made
before the reader asks for it.  Dropping the last reference frees what a stream holds.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from itertools import chain, islice
from typing import Final, Protocol, final

from ringleader.limits import SCHEDULER_STEP_ITEMS, STREAM_PIECE_BYTES, STREAM_VALUE_BYTES
from ringleader.runtime.base.replies import (
    CommandError,
    Reply,
    ReplyError,
    ReplyStream,
    encode,
    pack,
    unpack,
)
from ringleader.runtime.base.scheduler import DeferredReply, Steps

_NESTED: Final = (list, tuple, dict)
_STRINGS: Final = frozenset((bytes, str))
_FLAT: Final = frozenset((bytes, int, str, type(None)))


class ItemSource(Protocol):
    """A store's long read: lists of items, and their total number if it is known."""

    is_map: bool

    @property
    def count(self) -> int | None: ...
    def __iter__(self) -> Iterator[list[bytes]]: ...


@final
class ListingStream(ReplyStream):
    """A long read of a local store.

    RESP sends the number of items first.  If that is not known, a second source is opened at once:
    one counts, and the other sends.  So the reply is never in memory as a whole.
    """

    def __init__(self, source: ItemSource, again: Callable[[], ItemSource | None]) -> None:
        super().__init__(source.count, b"%" if source.is_map else b"*")
        self._sources = [source]
        self._items: Iterable[list[bytes]] = source
        if source.count is None:
            second = again()
            assert second is not None, "the state is the same"
            self._sources.append(second)

    def counted(self) -> Steps[int]:
        if self.count is None:
            count = size = 0
            kept = []
            for items in self._sources[1]:
                count += len(items)
                if items and size <= STREAM_PIECE_BYTES:
                    size += sum(map(len, items)) + len(items)
                    kept.append(items)
                yield None
            self._sources.pop()
            if size <= STREAM_PIECE_BYTES:  # few matches need no second pass
                self._items = kept
            self.count = count
        return self.count

    def pieces(self) -> Iterator[bytes | DeferredReply | None]:
        for items in self._items:
            yield None
            yield from _bulks(items)

    def whole(self) -> Reply:
        items = chain.from_iterable(self._items)
        return dict(zip(items, items, strict=True)) if self.kind == b"%" else list(items)


@final
class StringStream(ReplyStream):
    """One long string."""

    def __init__(self, value: bytes) -> None:
        super().__init__(len(value), b"$")
        self._value = value

    def counted(self) -> Steps[int]:
        yield None
        return len(self._value)

    def pieces(self) -> Iterator[bytes]:
        return in_pieces([self._value, b"\r\n"])

    def whole(self) -> Reply:
        return self._value


@final
class PackedStream(ReplyStream):
    """A list or map of strings, kept as one object.  Millions of separate strings would hold up the
    event loop whenever they are freed, or the garbage collector visits them."""

    def __init__(self, strings: list[bytes] | dict[bytes, bytes]) -> None:
        is_map = isinstance(strings, dict)
        items = list(chain.from_iterable(strings.items())) if isinstance(strings, dict) else strings
        super().__init__(len(items), b"%" if is_map else b"*")
        self.data = pack(items)

    def counted(self) -> Steps[int]:
        yield None
        return self.count or 0

    def pieces(self) -> Iterator[bytes]:
        yield from _bulks(unpack(self.data))

    def whole(self) -> Reply:
        items = unpack(self.data)
        return dict(zip(items[::2], items[1::2], strict=True)) if self.kind == b"%" else items


@final
class JoinedStream(ReplyStream):
    """The items of several streams and lists, as one array."""

    def __init__(self, parts: Iterable[ReplyStream | list[bytes]]) -> None:
        super().__init__(None, b"*")
        self._parts = deque(parts)

    def counted(self) -> Steps[int]:
        count = 0
        for part in self._parts:
            count += len(part) if isinstance(part, list) else (yield from part.counted())
        return count

    def pieces(self) -> Iterator[bytes | DeferredReply | None]:
        while self._parts:
            part = self._parts.popleft()
            yield from _bulks(part) if isinstance(part, list) else part.pieces()


def _bulks(items: list[bytes]) -> Iterator[bytes]:
    for at in range(0, len(items), SCHEDULER_STEP_ITEMS):
        yield from in_pieces(_without_head(items[at : at + SCHEDULER_STEP_ITEMS], 2))


def _without_head(items: list[Reply], protocol: int) -> list[bytes]:
    out: list[bytes] = []
    encode(items, protocol, out)
    del out[0]
    return out


def in_pieces(out: list[bytes]) -> Iterator[bytes]:
    """The same bytes, in pieces of at most twice `STREAM_PIECE_BYTES`."""
    if sum(map(len, out)) <= 2 * STREAM_PIECE_BYTES:
        yield b"".join(out)
    elif len(out) > 1:
        yield from in_pieces(out[: len(out) // 2])
        yield from in_pieces(out[len(out) // 2 :])
    else:
        for at in range(0, len(out[0]), STREAM_PIECE_BYTES):
            yield out[0][at : at + STREAM_PIECE_BYTES]


def room_after(reply: Reply, room: int = SCHEDULER_STEP_ITEMS) -> int:
    """`room` less the items of a reply, at all depths.  Below 0, it is too long for one step."""
    kind = reply.__class__
    if kind not in _NESTED:
        return -1 if isinstance(reply, ReplyStream) else room
    room -= len(reply)
    items = reply.values() if kind is dict else reply
    if room >= 0 and not _FLAT.issuperset(map(type, items)):
        for item in items:
            if (room := room_after(item, room)) < 0:
                break
    return room


def held_bytes(reply: Reply) -> int:
    """The bytes of the strings that a reply holds in memory, at all depths."""
    kind = reply.__class__
    if kind is bytes or kind is str:
        return len(reply)
    if kind is PackedStream:
        return len(reply.data)
    if kind not in _NESTED:
        return 0
    items = [*filter(None, chain(reply, reply.values()) if kind is dict else reply)]
    return sum(map(len if _STRINGS.issuperset(map(type, items)) else held_bytes, items))


def too_large(size: int, most: int) -> ReplyError:
    """The error instead of a reply.  Any other code would promise that nothing was written."""
    return ReplyError(
        f"UNCERTAIN the command was executed, but its reply of at least {size} bytes is too large: "
        f"limits.client_output_bytes_max is {most}"
    )


def is_long(reply: Reply, items_max: int = SCHEDULER_STEP_ITEMS) -> bool:
    """Whether a reply has too many items or bytes to be copied in one step."""
    return room_after(reply, items_max) < 0 or held_bytes(reply) > STREAM_VALUE_BYTES


def portions(items: Iterable[Reply]) -> Iterator[list[Reply]]:
    """The items in lists that each take one step, unless a single item takes more.

    Each list is let go before the next is made.  So if the caller keeps no other reference to
    `items`, a long reply is also freed in steps.
    """
    rest, count = deque(items), SCHEDULER_STEP_ITEMS
    del items
    while rest:
        count = min(len(rest), 2 * count, SCHEDULER_STEP_ITEMS)
        while count > 1 and is_long(list(islice(rest, count))):
            count //= 2
        yield [rest.popleft() for _ in range(count)]


def _head(count: int, kind: bytes, protocol: int) -> bytes:
    if kind == b"%":
        kind, count = (kind, count // 2) if protocol == 3 else (b"*", count)
    return b"%b%d\r\n" % (kind, count)


def parts_of(reply: Reply, protocol: int) -> Iterator[list[bytes] | ReplyStream]:
    """`encode` in steps.  Streams are left as they are."""
    if isinstance(reply, ReplyStream):
        yield reply
    elif room_after(reply) >= 0:
        yield _without_head([reply], protocol)
    else:
        is_map = reply.__class__ is dict
        yield [_head(len(reply) * (1 + is_map), b"%" if is_map else b"*", protocol)]
        rest = portions(chain.from_iterable(reply.items()) if is_map else reply)
        del reply
        for items in rest:
            if len(items) > 1:
                yield _without_head(items, protocol)
            else:
                yield from parts_of(items.pop(), protocol)


def bytes_of(stream: ReplyStream, protocol: int) -> Iterator[bytes | DeferredReply | None]:
    """A stream with its head, or the error that came before its first byte.

    Raises:
        CommandError: it broke off later.
    """
    try:
        count = yield from stream.counted()
    except CommandError as error:
        yield from _without_head([error.reply], protocol)
        return
    yield _head(count, stream.kind, protocol)
    yield from stream.pieces()
