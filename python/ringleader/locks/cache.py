"""The client's half of invalidating caches: rules C4 and C5 of `cell.caches`."""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import TypeVar, overload

from ringleader.errors import MisuseError, ZnodeNotFound
from ringleader.locks import calls, claims
from ringleader.locks.calls import Call
from ringleader.locks.jute import Code, Op
from ringleader.locks.session import Session
from ringleader.locks.watch import Subscription, checked
from ringleader.locks.wire import now

#: A cache with so many replies starts again.  Missing keys count, and there is no end to those.
REPLIES_MAX = 250_000
#: The share of `cache_ms` for which a ping is trusted.  The rest is for clocks that drift.
_TRUST = 0.9
#: Sequencers, sessions and the usage of quotas change without an invalidation.
_MADE_UP = (claims.OWN + b"/", b"/zookeeper/quota/")

_T = TypeVar("_T")
_Callback = TypeVar("_Callback", bound=Callable[[], object])


class Cache(Subscription):
    """A subtree, read from memory.  `cache["/rate"]` is the data of its child "rate".

    The key "/" is the subtree's own znode.  The first read of a key asks the cell, as does each
    read while the cache cannot be trusted.  `close`, or leaving its `with` block, ends it.

    Attributes:
        strict: no read is older than a write that has finished.  False on a ZooKeeper, where the
            cache learns of a write a little later.
    """

    __iter__ = None  # or Python would try the keys 0, 1, 2

    def __init__(self, session: Session, path: bytes) -> None:
        super().__init__(session, path)
        self.strict = session.is_ours
        if self.strict:
            self._begin, self._end = (Op.CACHE, b""), (Op.UNCACHE, b"")
        self._replies: dict[tuple[int, bytes], Call] = {}
        self._callbacks: list[Callable[[], object]] = []
        #: For how long a ping is trusted; 0 until this connection has the subscription.
        self._trust_s = 0.0
        self._trusted_until = 0.0
        self._stale_zxid = 0

    def __getitem__(self, key: str) -> bytes:
        return self._read(Op.GET_DATA, key).result().string()

    def __contains__(self, key: str) -> bool:
        return self.get(key) is not None

    @overload
    def get(self, key: str) -> bytes | None: ...
    @overload
    def get(self, key: str, default: _T) -> bytes | _T: ...
    def get(self, key: str, default: object = None) -> object:
        """The data at a key, or `default` if there is no such znode."""
        try:
            return self[key]
        except ZnodeNotFound:
            return default

    def children(self, key: str = "/") -> list[str]:
        """The names below a key, sorted."""
        return sorted(map(calls.text, self._read(Op.GET_CHILDREN, key).result().strings()))

    def on_change(self, callback: _Callback) -> _Callback:
        """Call `callback()` in another thread whenever the subtree may have changed.

        Several changes can share one call.  This also works as a decorator.
        """
        checked(callback)
        self._callbacks.append(callback)
        return callback

    def _read(self, op: int, key: str) -> Call:
        path = self._path if key == "/" else self._path.rstrip(b"/") + calls.encoded(key)
        # In this order no mutex is needed: replies are dropped before trust is renewed.
        if self._is_trusted() and (known := self._replies.get((op, path))):
            return known
        if self._is_closed and not self._session.ended:
            raise MisuseError("the cache is closed")
        return self._session.ask(calls.sync(), Call(op, path, calls.NO_WATCH, then=self._keep))

    def _is_trusted(self) -> bool:
        return self._trusted_until > now() < self._session.safe_until

    def _keep(self, call: Call) -> None:
        if call.path.startswith(_MADE_UP):
            return
        if len(self._replies) >= REPLIES_MAX:
            self._replies.clear()
        is_current = self._is_trusted() and call.zxid >= self._stale_zxid  # C5
        if is_current and call.code in (Code.OK, Code.NO_NODE):
            self._replies[call.op, call.path] = call

    def _drop(self, path: bytes) -> None:
        if not path:
            self._replies.clear()
        elif self._covers(path):
            self._replies.pop((Op.GET_DATA, path), None)
            self._replies.pop((Op.GET_CHILDREN, path), None)
            self._replies.pop((Op.GET_CHILDREN, calls.parent(path)), None)
        else:
            return
        for callback in self._callbacks:
            if callback not in self._backlog:
                self._call_soon(callback)

    # --- for the session ------------------------------------------------------------------------

    def _on_begun(self, sent_s: float, call: Call) -> None:
        if not (call.code or self._is_closed):
            self._trust_s = call.result().int32() / 1000 * _TRUST if self.strict else math.inf
            self.ping_s = self._trust_s / 3
            self.on_pong(sent_s)
        super()._on_begun(sent_s, call)

    def _on_gap(self) -> None:
        self._drop(b"")

    def on_disconnect(self) -> None:
        self._trust_s = self._trusted_until = 0.0
        self._replies.clear()
        super().on_disconnect()

    def on_pong(self, sent_s: float) -> None:
        if not self._is_trusted():
            self._replies.clear()
        self._trusted_until = max(self._trusted_until, sent_s + self._trust_s)  # C4

    def on_event(self, kind: int, path: bytes) -> None:
        if not self.strict:
            self._drop(path)

    def on_stale(self, zxid: int, paths: list[bytes]) -> None:
        self._stale_zxid = zxid
        for path in paths:
            self._drop(path)
