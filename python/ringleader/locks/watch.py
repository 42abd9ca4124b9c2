"""Subscriptions to a subtree, and their callbacks."""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable
from functools import partial
from threading import Thread
from typing import NamedTuple, Self

from ringleader.errors import SettingTypeError
from ringleader.locks.calls import AGAIN, ONCE, Call, child, text
from ringleader.locks.jute import INT, Event, Op
from ringleader.locks.session import Session, log
from ringleader.locks.wire import now

#: Changes that wait for a slow callback.  More become one "unknown".
BACKLOG_MAX = 10_000
_KINDS = {Event.CREATED: "created", Event.CHANGED: "changed", Event.DELETED: "deleted"}


class Change(NamedTuple):
    """What a watch reports.  `kind` is "created", "changed", "deleted" or "unknown".

    "unknown": changes may have been missed, as after a reconnect.  Read again what you need.
    """

    kind: str
    path: str


def checked(callback: object) -> None:
    if not callable(callback):
        raise SettingTypeError(f"a callback must be callable, not {type(callback).__name__}")


class Subscription:
    """What watches and caches share: a `session.Subscriber` that calls back in its own thread."""

    ping_s = math.inf
    #: The operations, with their fields, that begin and end it: a persistent, recursive watch.
    _begin: tuple[int, bytes] = Op.ADD_WATCH, INT.pack(1)
    _end: tuple[int, bytes] = Op.REMOVE_WATCHES, INT.pack(3)

    def __init__(self, session: Session, path: bytes) -> None:
        self._session, self._path = session, path
        self._backlog: deque[Callable[[], object]] = deque()
        self._is_calling = self._has_begun = self._is_closed = False

    def close(self) -> None:
        """End it.  A callback that has begun runs to its end."""
        session = self._session
        with session.mutex:
            self._is_closed = True
            self.on_disconnect()
            self._backlog.clear()
            if self in session.subscribers:
                session.subscribers.remove(self)
                if not any(map(self._is_like, session.subscribers)):
                    session.send(Call(self._end[0], self._path, self._end[1]))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def on_connect(self) -> None:
        if self._has_begun:
            self._session.send(self._request(ONCE))

    def on_disconnect(self) -> None:
        if self._session.ended and not (self._session.is_closing or self._is_closed):
            self._is_closed = True
            self._on_gap()  # whoever reads again learns of the end

    def on_pong(self, sent_s: float) -> None: ...
    def on_event(self, kind: int, path: bytes) -> None: ...
    def on_stale(self, zxid: int, paths: list[bytes]) -> None: ...

    def _on_gap(self) -> None:
        """Changes may have been missed."""

    def _on_begun(self, sent_s: float, call: Call) -> None:
        if self._has_begun and not self._is_closed:
            if call.code:
                log.warning("%s is no longer watched: error %d", text(self._path), call.code)
            self._on_gap()
        self._has_begun = True

    def _open(self) -> Self:
        try:
            with self._session.mutex:
                self._session.subscribers.append(self)
            self._session.ask(self._request(AGAIN)).result()
        except BaseException:
            self.close()
            raise
        return self

    def _request(self, retry: int) -> Call:
        op, fields = self._begin
        return Call(op, self._path, fields, retry, partial(self._on_begun, now()))

    def _is_like(self, other: object) -> bool:
        """Whether the server has one subscription for both."""
        return isinstance(other, Subscription) and (other._path, other._end) == (
            self._path,
            self._end,
        )

    def _covers(self, path: bytes) -> bool:
        return path == self._path or path.startswith(child(self._path, b""))

    def _call_soon(self, callback: Callable[[], object]) -> None:
        self._backlog.append(callback)
        if not self._is_calling:
            self._is_calling = True
            Thread(target=self._call_all, name="ringleader.locks callbacks", daemon=True).start()

    def _call_all(self) -> None:
        while True:
            with self._session.mutex:
                if not self._backlog or self._session.is_closing:
                    self._is_calling = False
                    return
                callback = self._backlog.popleft()
            try:
                callback()
            except BaseException:
                log.exception("a callback for %s failed", text(self._path))


class Watch(Subscription):
    """What `Cell.watch` returns.  `close`, or leaving its `with` block, ends it."""

    def __init__(self, session: Session, path: bytes, callback: Callable[[Change], object]) -> None:
        checked(callback)
        super().__init__(session, path)
        self._callback = callback

    def on_event(self, kind: int, path: bytes) -> None:
        if kind in _KINDS and self._covers(path):
            self._report(_KINDS[kind], path)

    def _on_gap(self) -> None:
        self._report("unknown", self._path)

    def _report(self, kind: str, path: bytes) -> None:
        if len(self._backlog) >= BACKLOG_MAX:
            self._backlog.clear()
            kind, path = "unknown", self._path
        self._call_soon(partial(self._callback, Change(kind, text(path))))
