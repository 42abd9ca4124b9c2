"""Members in a hash of the store, polled."""

from __future__ import annotations

from collections.abc import Mapping
from inspect import iscoroutine
from typing import Any

from ringleader.errors import SettingError, SettingTypeError
from ringleader.live.ring import LiveRing, Source
from ringleader.locks.protocol.calls import seconds
from ringleader.locks.wire import now

#: How late a poll may be before the ring is stale, besides a whole interval.
_LATE_S = 1.0


def from_store(
    client: Any,
    key: str | bytes,
    *,
    every: float = 1.0,
    vnodes: int = 160,
    hash: str = "xxh3",
    seed: int = 0,
) -> LiveRing:
    """Follow the members in a hash of the store, or of a Redis. Each field is a member.

    A missing key has no members. The ring is stale after a poll has failed, or if the last answer
    is older than two intervals and a second. If the first poll fails, the client's error is raised.

    Args:
        client: a client of redis-py, not of its asyncio. It stays yours to use and to close. Give
            it a `socket_timeout`, or a dead server can keep the ring stale for long.
        every: seconds between polls. Each reads the whole hash.
        vnodes, hash, seed: as for `HashRing`. All followers need the same.
    """
    if not callable(getattr(client, "execute_command", None)):
        raise SettingTypeError(f"client must be a Redis client, not {type(client).__name__}")
    if getattr(client, "connection", None) is not None:  # the child of a fork would share it
        raise SettingError("the client needs a pool of connections: omit single_connection_client")
    if not isinstance(key, str | bytes):
        raise SettingTypeError(f"key must be str or bytes, not {type(key).__name__}")
    seconds("every", every, 0.01, 86_400)
    return LiveRing(_Poller(client, key, every), vnodes=vnodes, hash=hash, seed=seed)


class _Poller(Source):
    def __init__(self, client: Any, key: str | bytes, every_s: float) -> None:
        super().__init__(f"the key {key!r}", every_s)
        self._client, self._key = client, key
        self._trust_s, self._current_until = 2 * every_s + _LATE_S, 0.0

    def is_current(self) -> bool:
        return now() < self._current_until

    def _step(self) -> None:
        asked_s = now()
        try:
            self.tell(sorted(self._read().items()))
        except BaseException:
            self._current_until = 0.0
            raise
        self._current_until = asked_s + self._trust_s

    def _read(self) -> Mapping[bytes, bytes]:
        # Not `hgetall`: a client that decodes would fail on one bad entry, or read it differently.
        found = self._client.execute_command("HGETALL", self._key, NEVER_DECODE=True)
        if not isinstance(found, Mapping):
            if iscoroutine(found):
                found.close()
            raise SettingTypeError(
                f"the client answers with a {type(found).__name__}, not a dict: use redis.Redis"
            )
        return found
