# cython: auto_pickle=False
"""Bounds the replies that Redis connections have asked for, and not yet received.

The size of a reply is not known in advance, so a command in flight *reserves* as many bytes as the
connection's recent replies have taken. A connection has a few bytes of its own for reservations,
and takes more from a pool that all connections of the node share. If neither has room, the
connection's next command waits. Example: a pipeline of 1,000 GETs of 1 MB values has only a few of
them in flight at a time.

The reservation for one command begins large, and halves with each round of replies that were short
and came soon. So a pipeline of slow commands, such as scripts, keeps large reservations, and does
not fill its shard's queue either.

Simple writes have short replies, and reserve nothing. `gate.py` bounds the writes of all
connections.
"""

from __future__ import annotations

from collections.abc import Callable

from ringleader.limits import (
    CLIENT_QUEUE_SECONDS,
    CLIENT_READS_BYTES_TARGET,
    CLIENT_READS_OWN_BYTES,
    CLIENT_REPLY_BYTES_FIRST,
    CLIENT_REPLY_BYTES_MIN,
    CLIENT_ROUND_SECONDS_MAX,
    CLIENTS_READS_BYTES_TARGET,
)


class ReplyPool:
    """Holds the bytes that all connections of a node may still reserve beyond their own parts."""

    __slots__ = ("free_bytes",)

    def __init__(self) -> None:
        self.free_bytes = CLIENTS_READS_BYTES_TARGET


class Reservations:
    """Reserves bytes for the replies that one connection waits for."""

    __slots__ = (
        "_clock_s",
        "_each_bytes",
        "_floor_bytes",
        "_limit_bytes",
        "_pool",
        "_round_bytes",
        "_round_each_bytes",
        "_round_s",
        "_seen_bytes",
        "_shortest_s",
        "reserved_bytes",
    )

    def __init__(self, pool: ReplyPool, clock_s: Callable[[], float]) -> None:
        self._pool, self._clock_s = pool, clock_s
        #: The sum of all reservations, the size of the next one, and its lower bound.
        self.reserved_bytes = 0
        self._each_bytes = CLIENT_REPLY_BYTES_FIRST
        self._floor_bytes = CLIENT_REPLY_BYTES_MIN
        #: The sum at which the present pipeline last ran out of room, or 0 if it never has.
        self._limit_bytes = 0
        #: The bytes of replies that no reservation was compared with yet.
        self._seen_bytes = 0
        #: The round that is timed: what it has yet to release, its reservations, and its start.
        self._round_bytes = self._round_each_bytes = 0
        self._round_s = 0.0
        #: The shortest round of the present pipeline, which is mostly the network's time.
        self._shortest_s = CLIENT_ROUND_SECONDS_MAX

    def has_room(self) -> bool:
        """Return whether another reply may be asked for. One always may."""
        if self.reserved_bytes < CLIENT_READS_OWN_BYTES:
            return True
        fits = self.reserved_bytes + self._each_bytes <= CLIENT_READS_BYTES_TARGET
        return fits and self._pool.free_bytes > 0

    def reserve(self) -> int:
        """Reserve bytes for one reply, and return how many."""
        self._set_bytes(self.reserved_bytes + self._each_bytes)
        if not self.has_room():
            self._limit_bytes = self.reserved_bytes
            if self._round_bytes <= 0:
                self._round_bytes, self._round_each_bytes = self.reserved_bytes, self._each_bytes
                self._round_s = self._clock_s()
        return self._each_bytes

    def release(self, count: int, reserved: int, size: int) -> None:
        """Release `count` reservations of `reserved` bytes, for replies of `size` bytes in all."""
        self._seen_bytes += size
        if not count:
            return
        self._set_bytes(self.reserved_bytes - reserved)
        if self._round_bytes > 0:
            self._round_bytes -= reserved
            if self._round_bytes <= 0:
                self._end_round()
        each = self._each_bytes
        if self._limit_bytes:
            each = each * self._limit_bytes // (self._limit_bytes + count * each)
        each = max(each, self._seen_bytes // count, self._floor_bytes)
        self._each_bytes, self._seen_bytes = min(each, CLIENT_READS_BYTES_TARGET), 0

    def _end_round(self) -> None:
        """Keep later rounds so small that they take little longer than the shortest."""
        took_s = max(0.0, self._clock_s() - self._round_s)
        self._shortest_s = min(self._shortest_s, took_s)
        floor = int(self._round_each_bytes * took_s / (self._shortest_s + CLIENT_QUEUE_SECONDS))
        self._floor_bytes = max(CLIENT_REPLY_BYTES_MIN, min(floor, CLIENT_REPLY_BYTES_FIRST))

    def end_pipeline(self) -> None:
        """Release everything, because the connection waits for no reply any more."""
        self._set_bytes(0)
        self._limit_bytes = self._round_bytes = self._seen_bytes = 0
        self._shortest_s = CLIENT_ROUND_SECONDS_MAX

    def _set_bytes(self, size: int) -> None:
        before, self.reserved_bytes = max(self.reserved_bytes, CLIENT_READS_OWN_BYTES), size
        self._pool.free_bytes -= max(size, CLIENT_READS_OWN_BYTES) - before
