"""Lets a node's idle shards rest (`consensus.quiescence`): its messages as bytes, and their
ages."""

from __future__ import annotations

from collections.abc import Callable
from typing import Annotated, Final, final

import msgspec

from ringleader.consensus.quiescence import Beat, Echo, Lull, Rest
from ringleader.errors import FormatError
from ringleader.limits import SHARDS_MAX
from ringleader.runtime.datadir.replica_ids import node_of
from ringleader.runtime.groups.replica import Clock, Shard

#: The first byte of this module's node data.
MARK: Final = b"r"
#: Beats whose time is kept.  A lease lasts for a few.
_BEATS_KEPT: Final = 32
#: More than a beat with a lull for every shard.
_BYTES_MAX: Final = 1024 * SHARDS_MAX

_Bits = Annotated[bytes, msgspec.Meta(max_length=SHARDS_MAX // 8)]
_Lulls = Annotated[list[Lull], msgspec.Meta(max_length=SHARDS_MAX)]
_decode = msgspec.msgpack.Decoder(tuple[int, int, _Bits, _Lulls | None]).decode


def pack(message: Beat | Echo) -> bytes:
    bits = message.groups.to_bytes((message.groups.bit_length() + 7) // 8, "little")
    lulls = message.lulls if isinstance(message, Beat) else None
    return MARK + msgspec.msgpack.encode((message.boot, message.tick, bits, lulls))


def unpack(data: bytes) -> Beat | Echo:
    """Raises `FormatError` for bytes that `pack` did not make."""
    if len(data) > _BYTES_MAX:
        raise FormatError(f"a beat of {len(data)} bytes is too long")
    try:
        boot, tick, bits, lulls = _decode(data[len(MARK) :])
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise FormatError(f"invalid beat: {error}") from error
    groups = int.from_bytes(bits, "little")
    return Echo(boot, tick, groups) if lulls is None else Beat(boot, tick, groups, lulls)


@final
class Resting:
    """A `clock.Ticking` that stands for the drivers of all shards.

    Args:
        boot: a random number, new at each start.
        send: sends node data to a peer.
        is_allowed: whether all nodes know beats, and this node's disk works.
    """

    def __init__(
        self,
        clock: Clock,
        election_ticks: int,
        heartbeat_ticks: int,
        boot: int,
        send: Callable[[str, bytes], object],
        is_allowed: Callable[[], bool],
    ) -> None:
        self.rest = Rest(election_ticks, heartbeat_ticks, boot, node_of, self._pass, self._freshen)
        self._clock = clock
        self._send = send
        self._is_allowed = is_allowed
        self._shards: dict[int, Shard] = {}
        #: Tick -> a time before its beats left.
        self._beaten_s: dict[int, float] = {}

    def add(self, shard: Shard) -> None:
        self._shards[shard.number] = shard
        self.rest.add(shard.number, shard.driver)

    def remove(self, number: int) -> None:
        self.rest.remove(number)
        del self._shards[number]

    def tick(self, count: int = 1) -> None:
        self.rest.allow(self._is_allowed())
        self.rest.tick(count)

    def receive(self, peer: str, data: bytes) -> None:
        """Handle node data that begins with `MARK`.  Raises `FormatError` if it is invalid."""
        message = unpack(data)
        self._clock.catch_up()
        self.rest.receive(peer, message)

    def _pass(self, peer: str, message: Beat | Echo) -> None:
        if isinstance(message, Beat):
            self._beaten_s.setdefault(message.tick, self._clock.now_s())
            if len(self._beaten_s) > _BEATS_KEPT:
                del self._beaten_s[next(iter(self._beaten_s))]
        self._send(peer, pack(message))

    def _freshen(self, number: int, tick: int) -> None:
        """A leader that is cut off still serves READONLY reads, up to their bound."""
        shard = self._shards[number]
        shard.fresh_s = max(shard.fresh_s, self._beaten_s.get(tick, shard.fresh_s))
