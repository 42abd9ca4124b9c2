"""Writes and reads a store's snapshot in pieces. docs/formats/log.md describes the bytes.

Version 1 has its checksum before the body, so writing it takes two passes. Version 2 has the
checksum after the body. The flag `_HALF` beside the version marks a store that resulted from a
split; see `split_entries` and `LayeredSnapshot`.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import chain
from typing import TYPE_CHECKING, Final, final

import msgspec

from ringleader.errors import FormatError, VersionError
from ringleader.kernels import hashing, keyspace
from ringleader.limits import CLOCK_MS_MAX, STORE_PIECE_BYTES, STORE_RESTORE_BYTES
from ringleader.runtime.base.replies import INT64_MAX
from ringleader.services.store.machine.keys import SLOTS
from ringleader.services.store.machine.prepared_splits import changed, keys_of

if TYPE_CHECKING:
    from ringleader.consensus.ready import SnapshotSource

SNAPSHOT_MAGIC: Final = b"RLSTORE"
SNAPSHOT_VERSION: Final = 2
_HALF: Final = 0x80
GENERATION_MAX: Final = 255
#: The feature level from which version 2 is written.
_LEVEL: Final = 3
_READ_BYTES: Final = 2**18

_encode = msgspec.msgpack.Encoder().encode
# For each first byte in MessagePack: how many bytes of a number follow, or else the number itself.
_Marks = dict[int, tuple[int, int]]
_BYTES: Final[_Marks] = {0xC4 + n: (1 << n, 0) for n in range(3)}
_MAP: Final[_Marks] = {0x80 + n: (0, n) for n in range(16)} | {0xDE: (2, 0), 0xDF: (4, 0)}
_NUMBER: Final[_Marks] = {n: (0, n) for n in range(128)} | {0xCC + n: (1 << n, 0) for n in range(4)}
_ARRAY: Final[_Marks] = {0x90 + n: (0, n) for n in range(16)} | {0xDC: (2, 0), 0xDD: (4, 0)}
_ARRAY_OF_7: Final = 0x97
_LAYER: Final = b"\x93"


@dataclass(slots=True)
class StoreState:
    """The replicated state of a store, as a snapshot holds it.

    `Keys` and `Store` describe the fields.
    """

    now: int = 0
    applied: int = 0
    watch_version: int = 0
    data: keyspace.Keyspace = field(default_factory=keyspace.Keyspace)
    watched: dict[bytes, int] = field(default_factory=dict)
    watched_until: dict[bytes, int] = field(default_factory=dict)
    generation: int = 0
    slots: range = field(default=range(0))
    child_state: StoreState | None = None

    def copy(self) -> StoreState:
        """Return an independent copy of the state, in time proportional to the watched keys."""
        watched, until = self.watched.copy(), self.watched_until.copy()
        child_state = self.child_state and self.child_state.copy()
        return replace(
            self,
            data=self.data.copy(),
            watched=watched,
            watched_until=until,
            child_state=child_state,
        )


# --- writing -----------------------------------------------------------------------------------


@final
class StoreCut:
    """A point-in-time snapshot of a store, which is encoded piece by piece as it is read."""

    __slots__ = ("_pieces",)

    def __init__(self, pieces: Iterator[bytes]) -> None:
        self._pieces: Iterator[bytes] | None = pieces

    def read(self) -> bytes:
        """Return the snapshot's next piece, or b"" at its end. Only one thread may call this, but
        it need not be the store's thread.

        Raises:
            ValueError: `close` has been called.
        """
        pieces = self._pieces
        if pieces is None:
            raise ValueError("the cut is closed")
        return next(pieces, b"")

    def close(self) -> None:
        """Release the snapshot's state. Another thread may still be in `read`."""
        self._pieces = None


def writing(state: StoreState, level: int) -> Iterator[bytes]:
    """Return the pieces of a store's snapshot, in the newest format version that the feature level
    `level` allows.

    A store that was split always gets version 2.
    """
    return _version_2(state) if level >= _LEVEL or state.generation else _version_1(state)


def _keys(data: keyspace.Keyspace) -> Iterator[bytes]:
    """Return the encoded keys, values and expiries in pieces."""
    about = 64 + data.key_bytes + data.value_bytes + 32 * (len(data) + data.field_count)
    return data.pieces(min(about, STORE_PIECE_BYTES))


def _body(state: StoreState) -> Iterator[bytes]:
    """Yield a store's encoded state, followed by any state that it keeps for a split-off shard."""
    yield bytes([_ARRAY_OF_7]) + b"".join(
        map(_encode, (state.now, state.applied, state.watch_version))
    )
    yield from _keys(state.data)
    yield _encode(state.watched)
    yield _encode(state.watched_until)
    if state.generation:
        slots, child_count = state.slots, int(state.child_state is not None)
        yield b"".join(map(_encode, (state.generation, slots.start, slots.stop, child_count)))
    if state.child_state is not None:
        yield from _body(state.child_state)


def _version_1(state: StoreState) -> Iterator[bytes]:
    checksum = 0
    for piece in _body(state):
        checksum = hashing.crc32c(piece, checksum)
    yield SNAPSHOT_MAGIC + b"\x01" + checksum.to_bytes(4, "little")
    yield from _body(state)


def _version_2(state: StoreState) -> Iterator[bytes]:
    yield SNAPSHOT_MAGIC + bytes([2 | _HALF if state.generation else 2])
    checksum = 0
    for piece in _body(state):
        checksum = hashing.crc32c(piece, checksum)
        yield piece
    yield _trailer(checksum)


def _trailer(checksum: int) -> bytes:
    """Return the last four bytes of a snapshot of version 2, which are its scrambled checksum.

    All byte strings that end with their own plain CRC have the same CRC. A resumed transfer
    identifies a snapshot by its CRC, and could then join the halves of two snapshots.
    """
    return (checksum * 0x9E3779B1 % 2**32).to_bytes(4, "little")


@final
class LayeredSnapshot:
    """Writes the first snapshot of a new shard in layers, while its keys still change.

    A layer has the keys that changed since the layer before. So the last layer is small, which
    matters because clients wait while it is written. The caller must read each layer to its end.
    `sizes` has the bytes of each layer so far.
    """

    def __init__(self) -> None:
        self.sizes: list[int] = []
        self._written = keyspace.Keyspace()
        self._checksum = 0

    def next_layer(
        self, data: keyspace.Keyspace, state: StoreState | None = None
    ) -> Generator[None, None, StoreCut]:
        """Compute the changes to `data` since the last layer in short steps, and return them.

        `state` is the rest of the new shard's state. If it is given, this layer is the last, and
        the result includes the end of the snapshot.
        """
        old, new = self._written, data.copy()
        self._written = new
        removed, added = (yield from changed(old, new)), (yield from changed(new, old))
        rest = state and replace(state, data=keyspace.Keyspace())
        return StoreCut(
            self._pieces(_layer(removed, added) if removed or added else iter(()), rest)
        )

    def _pieces(self, layer: Iterator[bytes], rest: StoreState | None) -> Iterator[bytes]:
        if not self.sizes:
            yield SNAPSHOT_MAGIC + bytes([2 | _HALF])
        size = 0
        for piece in chain(layer, _body(rest) if rest else ()):
            self._checksum = hashing.crc32c(piece, self._checksum)
            size += len(piece)
            yield piece
        self.sizes.append(size)
        if rest:
            yield _trailer(self._checksum)


def _layer(removed: keyspace.Keyspace, added: keyspace.Keyspace) -> Iterator[bytes]:
    """Yield one set of changes (layer) of a snapshot: the removed keys, then the added ones."""
    yield _LAYER + b"\xdd" + len(removed).to_bytes(4)
    for keys in keys_of(removed):
        yield b"".join(map(_encode, keys))
    yield from _keys(added)


# --- reading -----------------------------------------------------------------------------------


def _invalid(why: str) -> FormatError:
    return FormatError(f"not a snapshot of a store, or a damaged one: {why}")


class _Reader:
    """Takes items from the body of a snapshot. Its generators yield between steps of work."""

    def __init__(self, source: SnapshotSource, start: int, end: int) -> None:
        self._source, self._offset, self._end = source, start, end
        self._data, self._at = b"", 0
        self.checksum = 0

    @property
    def left(self) -> int:
        """Return the number of bytes that are not consumed yet."""
        return self._end - self._offset + len(self._data) - self._at

    def peek(self, size: int) -> bytes:
        """Return the next `size` bytes, or fewer at the end, without consuming them."""
        while len(self._data) - self._at < size and self._offset < self._end:
            count = min(_READ_BYTES - self._offset % _READ_BYTES, self._end - self._offset)
            more = self._source.read(self._offset, count)
            if not more:
                raise _invalid("it is cut off")
            self.checksum = hashing.crc32c(more, self.checksum)
            self._offset += len(more)
            self._data, self._at = self._data[self._at :] + more, 0
        return self._data[self._at : self._at + size]

    def take(self, size: int) -> bytes:
        """Consume and return exactly `size` bytes, or raise `FormatError`."""
        data = self.peek(size)
        if len(data) < size:
            raise _invalid("it is cut off")
        self._at += size
        return data

    def number(self, marks: _Marks, most: int = 2**64) -> int:
        """Read a number, or the length of a string, array or map, which must not exceed `most`."""
        first_byte = self.take(1)[0]
        if first_byte not in marks:
            raise _invalid("an item has the wrong type")
        width, number = marks[first_byte]
        number += int.from_bytes(self.take(width), "big")
        if number > most:
            raise _invalid("a number is too large")
        return number

    def string(self) -> Generator[None, None, bytes]:
        """Read a byte string, in several steps if it is long."""
        size = self.number(_BYTES, self.left)
        parts = []
        for at in range(0, size, _READ_BYTES):
            parts.append(self.take(min(size - at, _READ_BYTES)))
            if size > STORE_RESTORE_BYTES:
                yield
        return b"".join(parts)

    def pairs(
        self,
        many: Callable[[bytes, int], tuple[int, int]],
        one: Callable[[bytes], Iterator[None]],
    ) -> Generator[None, None, int]:
        """Read a map in steps, and return its length.

        The C function `many` loads many key-value pairs at a time. If it cannot load the next pair,
        `one` is called with that pair's key, and reads the value.
        """
        count = left = self.number(_MAP)
        while left:
            used, done = many(self.peek(STORE_RESTORE_BYTES), left)
            self._at += used
            if not done:
                yield from one((yield from self.string()))
            left -= done or 1
            yield
        return count


def reading(source: SnapshotSource, state: StoreState) -> Iterator[None]:
    """Load a snapshot into an empty state, in short steps.

    The state is valid only after the last step.

    Raises:
        FormatError: the snapshot is invalid or damaged.
        VersionError: a newer version of ringleader made it.
    """
    head, end = source.read(0, 12), source.total_bytes
    if len(head) < 12 or not head.startswith(SNAPSHOT_MAGIC):
        raise FormatError("not a snapshot of a store")
    version, is_half = head[7] & ~_HALF, bool(head[7] & _HALF)
    if version > SNAPSHOT_VERSION:
        raise VersionError(f"a snapshot of version {version}; this reads {SNAPSHOT_VERSION}")
    if version < 1 + is_half:
        raise FormatError(f"invalid snapshot version {head[7]}")
    reader = _Reader(source, 12, end) if version == 1 else _Reader(source, 8, end - 4)
    while is_half and reader.peek(1) == _LAYER:
        yield from _read_layer(reader, state.data)
    yield from _read_body(reader, state, is_half, children_max=1)
    if reader.left:
        raise _invalid("extra bytes follow it")
    if version == 1:
        is_whole = head[8:] == reader.checksum.to_bytes(4, "little")
    else:
        is_whole = source.read(end - 4, 4) == _trailer(reader.checksum)
    if not is_whole:
        raise FormatError("a damaged snapshot: its checksum is wrong")


def _read_layer(reader: _Reader, data: keyspace.Keyspace) -> Iterator[None]:
    """Read one set of changes (layer) of a `LayeredSnapshot`, and apply it to the keys."""
    reader.take(1)
    for at in range(1, reader.number(_ARRAY) + 1):
        if not data.remove_all([(yield from reader.string())]):
            raise _invalid("a missing key is removed")
        if at % 128 == 0:
            yield
    yield from _read_keys(reader, data)


def _read_body(
    reader: _Reader, state: StoreState, is_half: bool, children_max: int
) -> Iterator[None]:
    """Read one store's state from a snapshot. If the store resulted from a shard split (`is_half`),
    also read the states of up to `children_max` shards that were split off from it."""
    reader.number({_ARRAY_OF_7: (0, 7)})
    state.now = reader.number(_NUMBER, CLOCK_MS_MAX)
    state.applied = reader.number(_NUMBER)
    state.watch_version = reader.number(_NUMBER)
    yield from _read_keys(reader, state.data)
    yield from _read_watches(reader, state)
    if not is_half:
        return
    state.generation = reader.number(_NUMBER, GENERATION_MAX)
    state.slots = range(reader.number(_NUMBER, SLOTS), reader.number(_NUMBER, SLOTS))
    if not state.generation or not state.slots:
        raise _invalid("a half without a generation or without slots")
    if reader.number(_NUMBER, children_max):
        state.child_state = StoreState()
        yield from _read_body(reader, state.child_state, is_half, children_max=0)


def _read_keys(reader: _Reader, data: keyspace.Keyspace) -> Iterator[None]:
    def read_field(key: bytes, name: bytes) -> Iterator[None]:
        """Read the value of a hash field that the fast C loader could not load, and store it."""
        data.set_fields(key, [name, (yield from reader.string())])

    def read_value(key: bytes) -> Iterator[None]:
        """Read the string or hash of a key that the fast C loader could not load, and store it."""
        if key in data:
            raise _invalid("a key occurs twice")
        if int.from_bytes(reader.peek(1), "big") in _BYTES:
            value = yield from reader.string()
            yield
            data.put(key, value, False)
        elif not (
            yield from reader.pairs(partial(data.load_fields, key), partial(read_field, key))
        ):
            raise _invalid("an empty hash")

    def read_expiry(key: bytes) -> Iterator[None]:
        """Read the expiry of a key that the fast C loader could not load, and store it."""
        if not data.expire(key, reader.number(_NUMBER, INT64_MAX)):
            raise _invalid("a missing key has an expiry")
        yield

    before = len(data)
    if before + (yield from reader.pairs(data.load, read_value)) != len(data):
        raise _invalid("a key occurs twice")
    yield from reader.pairs(data.load_expiries, read_expiry)


def _read_watches(reader: _Reader, state: StoreState) -> Iterator[None]:
    for at in range(1, reader.number(_MAP) + 1):
        key = yield from reader.string()
        state.watched[key] = reader.number(_NUMBER)
        if state.watched[key] > state.watch_version:
            raise _invalid("a watched key has a version above the store's")
        if at % 128 == 0:
            yield
    last = 0
    for at in range(1, reader.number(_MAP) + 1):
        key = yield from reader.string()
        moment = reader.number(_NUMBER, INT64_MAX)
        if key not in state.watched:
            raise _invalid("a deadline for a key that is not watched")
        if moment < last or key in state.watched_until:
            raise _invalid("watched keys out of order")
        last = state.watched_until[key] = moment
        if at % 128 == 0:
            yield
    if len(state.watched) != len(state.watched_until):
        raise _invalid("watched keys without a deadline")
