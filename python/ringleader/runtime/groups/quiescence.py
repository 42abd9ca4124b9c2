"""Lets a node's idle shards rest (`consensus.quiescence`): its messages as bytes, and their
ages."""

from __future__ import annotations

from collections.abc import Callable
from typing import Annotated, Final, final

import msgspec

from ringleader.consensus.quiescence import (
    CoalescedHeartbeat,
    CoalescedResponse,
    Quiescer,
    QuiesceRequest,
)
from ringleader.errors import FormatError
from ringleader.limits import SHARDS_MAX
from ringleader.runtime.datadir.replica_ids import node_of
from ringleader.runtime.groups.interfaces import ReplicaClock
from ringleader.runtime.groups.replica import Replica

#: The first byte of this module's node data.
MARK: Final = b"r"
#: Beats whose time is kept.  A lease lasts for a few.
_BEATS_KEPT: Final = 32
#: More than a beat with a lull for every shard.
_BYTES_MAX: Final = 1024 * SHARDS_MAX

_Bits = Annotated[bytes, msgspec.Meta(max_length=SHARDS_MAX // 8)]
_Requests = Annotated[list[QuiesceRequest], msgspec.Meta(max_length=SHARDS_MAX)]
_decode = msgspec.msgpack.Decoder(tuple[int, int, _Bits, _Requests | None]).decode


def pack(message: CoalescedHeartbeat | CoalescedResponse) -> bytes:
    bits = message.groups.to_bytes((message.groups.bit_length() + 7) // 8, "little")
    requests = message.requests if isinstance(message, CoalescedHeartbeat) else None
    return MARK + msgspec.msgpack.encode((message.boot, message.tick, bits, requests))


def unpack(data: bytes) -> CoalescedHeartbeat | CoalescedResponse:
    """Raises `FormatError` for bytes that `pack` did not make."""
    if len(data) > _BYTES_MAX:
        raise FormatError(f"a beat of {len(data)} bytes is too long")
    try:
        boot, tick, bits, requests = _decode(data[len(MARK) :])
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise FormatError(f"invalid beat: {error}") from error
    groups = int.from_bytes(bits, "little")
    return (
        CoalescedResponse(boot, tick, groups)
        if requests is None
        else CoalescedHeartbeat(boot, tick, groups, requests)
    )


@final
class NodeQuiescence:
    """A `clock.Ticking` that stands for the drivers of all shards.

    Args:
        boot: a random number, new at each start.
        send: sends node data to a peer.
        is_allowed: whether all nodes know beats, and this node's disk works.
    """

    def __init__(
        self,
        clock: ReplicaClock,
        election_ticks: int,
        heartbeat_ticks: int,
        boot: int,
        send: Callable[[str, bytes], object],
        is_allowed: Callable[[], bool],
    ) -> None:
        self.quiescer = Quiescer(
            election_ticks, heartbeat_ticks, boot, node_of, self._pass, self._freshen
        )
        self._clock = clock
        self._send = send
        self._is_allowed = is_allowed
        self._replicas: dict[int, Replica] = {}
        #: Tick -> a time before its beats left.
        self._beaten_s: dict[int, float] = {}

    def add(self, replica: Replica) -> None:
        self._replicas[replica.number] = replica
        self.quiescer.add(replica.number, replica.driver)

    def remove(self, number: int) -> None:
        self.quiescer.remove(number)
        del self._replicas[number]

    def tick(self, count: int = 1) -> None:
        self.quiescer.allow(self._is_allowed())
        self.quiescer.tick(count)

    def receive(self, peer: str, data: bytes) -> None:
        """Handle node data that begins with `MARK`.  Raises `FormatError` if it is invalid."""
        message = unpack(data)
        self._clock.catch_up()
        self.quiescer.receive(peer, message)

    def _pass(self, peer: str, message: CoalescedHeartbeat | CoalescedResponse) -> None:
        if isinstance(message, CoalescedHeartbeat):
            self._beaten_s.setdefault(message.tick, self._clock.now_s())
            if len(self._beaten_s) > _BEATS_KEPT:
                del self._beaten_s[next(iter(self._beaten_s))]
        self._send(peer, pack(message))

    def _freshen(self, number: int, tick: int) -> None:
        """A leader that is cut off still serves READONLY reads, up to their bound."""
        replica = self._replicas[number]
        replica.fresh_s = max(replica.fresh_s, self._beaten_s.get(tick, replica.fresh_s))
