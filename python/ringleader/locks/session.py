"""A session: it outlives connections, and knows for how long it is certainly alive.

Callers write to the socket themselves.  The session's own thread reads, pings and reconnects; it
runs no code of users.  `mutex` guards all state, also that of subscribers.

The cell expires a session a whole timeout after it last heard of it.  So the session is *safe* for
two thirds of the timeout after it **sent** a ping or connect request that was answered.  Other
replies prove nothing: a node gives them without asking the leader.  After that it is in *jeopardy*,
until a server says whether it still lives.
"""

from __future__ import annotations

import atexit
import logging
import math
import os
import selectors
import socket
import ssl
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from struct import Struct
from threading import Event, Lock, RLock, Thread
from typing import Protocol

from ringleader.errors import AccessDenied, CellError, CellUnavailable, FormatError, SessionLost
from ringleader.locks import calls, jute
from ringleader.locks.calls import AGAIN, ALWAYS, ONCE, Call
from ringleader.locks.jute import Code, Op, Reader, Xid
from ringleader.locks.wire import Wire, now, servers

log = logging.getLogger("ringleader.locks")

#: Shares of the timeout: how long a ping makes the session safe, how often one is sent, and how
#: long its answer may take.  The rest of the safe time is for finding another server.
SAFE, _PING, _ANSWER = 2 / 3, 1 / 6, 1 / 3
#: No server is given up sooner: it may be waiting for an election.
_PATIENCE_S = 1.0
#: For so long after a reply, a call that can wait does wait for the next one, to share its batch.
#: The thread looks again then in any case, so nobody has to wake it.  poll() has no shorter time.
_LINGER_S = 0.001
#: How often a caller that waits looks at the clock.
STEP_S = 0.1

#: Length, xid, operation.
_HEAD = Struct(">iii")
#: ZooKeeper's ConnectionLoss, OperationTimeout and SessionMoved.
_WRONG_SERVER = frozenset((calls.NO_REPLY, -7, -118))
_Selector = getattr(selectors, "PollSelector", selectors.SelectSelector)


class Subscriber(Protocol):
    """A watch or a cache.  `ping_s` is how often it needs a ping."""

    ping_s: float

    def on_connect(self) -> None: ...
    def on_disconnect(self) -> None: ...
    def on_pong(self, sent_s: float) -> None: ...
    def on_event(self, kind: int, path: bytes) -> None: ...
    def on_stale(self, zxid: int, paths: list[bytes]) -> None: ...


class Session:
    """See the module docstring.

    safe_until   by `now`.
    ended        the error that calls raise from now on.
    is_ours      false on a ZooKeeper.
    claims       those that hold: path -> the event that says that it is lost.
    """

    def __init__(
        self,
        hosts: list[tuple[str, int]],
        timeout_s: float,
        grace_s: float,
        password: str | None,
        tls: ssl.SSLContext | None,
    ) -> None:
        self.timeout_s, self.grace_s = timeout_s, grace_s
        self.id = 0
        self.safe_until = 0.0
        self.ended: tuple[type[CellError], str] | None = None
        self.is_ours = True
        self.mutex = RLock()
        self.claims: dict[bytes, Event] = {}
        self.subscribers: list[Subscriber] = []
        self._hosts, self._password, self._tls = hosts, password, tls
        #: The nodes that the cell has moved to; None unless this session follows it.
        self._learned: list[tuple[str, int]] | None = None
        self._secret = bytes(jute.PASSWORD_BYTES)
        self._xid = self._zxid = 0
        #: Only while a server has accepted the session.
        self._wire: Wire | None = None
        #: Unanswered calls, in order.  With a wire all have been given to it, else none.
        self._calls: deque[Call] = deque()
        self._watched: dict[bytes, Event] = {}
        #: When the last ping or connect request was sent, and whether its answer is missing.
        self._asked_s, self._is_asking = 0.0, False
        self._lingers = self.is_closing = False
        self._trouble = "no reply"
        self._bell, self._button = socket.socketpair()
        self._button.setblocking(False)
        self._thread = Thread(target=self._run, name="ringleader.locks", daemon=True)
        _sessions.add(self)
        self._thread.start()

    # --- for callers ----------------------------------------------------------------------------

    def send(self, *batch: Call, can_wait: bool = False) -> None:
        """Send calls in one packet, as soon as there is a connection."""
        with self.mutex:
            if self.ended:
                return
            wire = self._wire
            try:
                self._calls += batch
                if wire is None:
                    return
                for call in batch:
                    call.xid = self._xid = self._xid % 0x7FFFFFFF + 1
                    wire.unsent += _HEAD.pack(8 + len(call.body), call.xid, call.op) + call.body
                if not (can_wait and self._lingers):
                    wire.flush()
                    if wire.unsent:
                        self._wake()
            except BaseException:
                if wire:
                    wire.abort()  # after a KeyboardInterrupt, nobody knows which bytes have left
                raise

    def ask(self, *batch: Call, until_s: float = math.inf) -> Call:
        """Send calls, wait for the last one, and return it.

        Without a connection it gives up after the grace period, or at `until_s`.
        """
        last, grace_until = batch[-1], now() + self.grace_s
        last.done = done = Lock()
        done.acquire()
        try:
            self.send(*batch)
            while not self.ended and not done.acquire(True, STEP_S):
                limit_s = grace_until + self.timeout_s if self._wire else min(grace_until, until_s)
                if now() > limit_s:
                    break
        finally:
            if is_unanswered := last.code == calls.NO_REPLY:
                is_write = last.retry == ONCE
                self._withdraw(batch)
        if is_unanswered and not (is_write and last.xid):
            self.require_alive()
            raise CellUnavailable(f"the lock service does not answer ({self._trouble})")
        return last

    def read(self, op: int, path: bytes, until_s: float = math.inf) -> Call:
        """A linearizable read."""
        return self.ask(calls.sync(), Call(op, path, calls.NO_WATCH), until_s=until_s)

    def make(self, path: bytes, until_s: float = math.inf) -> None:
        """Create a znode and those above it, where they are missing."""
        names = path.split(b"/")
        paths = [b"/".join(names[: depth + 1]) for depth in range(1, len(names))]
        batch = [calls.create(each, retry=AGAIN) for each in paths]
        self.ask(*batch, until_s=until_s)
        # The deepest one that had a parent decides: an ACL may refuse those that exist above it.
        made = next((call for call in reversed(batch) if call.code != Code.NO_NODE), batch[-1])
        if made.code != Code.NODE_EXISTS:
            made.result()

    def watch(self, path: bytes) -> Event:
        """An event that is set when the znode may have changed or gone."""

        def answered(call: Call) -> None:
            if call.code == Code.NO_NODE:
                self._fire(jute.Event.DELETED, path)
            elif call.code == Code.NO_AUTH and call.op == Op.GET_DATA:
                # This needs no right, but would leave a watch behind if the znode were gone.
                self.send(Call(Op.EXISTS, path, calls.WATCH, ALWAYS, answered))

        with self.mutex:
            if path not in self._watched:
                self.send(Call(Op.GET_DATA, path, calls.WATCH, ALWAYS, answered))
            return self._watched.setdefault(path, Event())

    def follow(self) -> None:
        """From now on, also try the nodes that the cell moves to."""

        def answered(call: Call) -> None:
            if not call.code:
                found = servers(call.result().string())
                self._learned = [each for each in found if each not in self._hosts]

        with self.mutex:
            self._learned = self._learned or []
            self.send(Call(Op.GET_DATA, jute.CONFIG, calls.WATCH, ONCE, answered))

    def hosts(self) -> list[str]:
        """Those that were given, and those that the cell has moved to."""
        known = [*self._hosts, *(self._learned or ())]
        return [f"[{host}]:{port}" if ":" in host else f"{host}:{port}" for host, port in known]

    def require_alive(self) -> None:
        if self.ended:
            raise self.ended[0](self.ended[1])

    def close(self) -> None:
        with self.mutex:
            self.is_closing, self.safe_until = True, 0.0  # before the cell frees the locks
            for subscriber in self.subscribers:
                subscriber.on_disconnect()
        try:
            if self.id:
                with suppress(CellError):
                    self.ask(Call(Op.CLOSE, b""), until_s=now() + _PATIENCE_S)
        finally:
            self._end(SessionLost, "the session is closed")
        self._thread.join(_PATIENCE_S)

    def disown(self) -> None:
        """In the child of a fork: the session stays the parent's, and must not be disturbed."""
        self.mutex = RLock()
        self.safe_until = 0.0
        self.ended = SessionLost, "the session belongs to the parent process: connect after fork"
        self._bell.close()
        self._button.close()
        if self._wire:
            self._wire.socket.close()

    def _withdraw(self, batch: tuple[Call, ...]) -> None:
        with self.mutex:
            for call in batch:
                call.retry = ONCE
                if not call.xid and call in self._calls:
                    self._calls.remove(call)

    def _wake(self) -> None:
        with suppress(OSError):
            self._button.send(b"!")

    def _end(self, kind: type[CellError], why: str) -> None:
        with self.mutex:
            if not self.ended:
                self.safe_until = 0.0
                self.ended = (
                    (SessionLost, "the session is closed") if self.is_closing else (kind, why)
                )
                while self.claims:
                    self.claims.popitem()[1].set()
                self._wake()

    # --- connections ----------------------------------------------------------------------------

    def _in_turn(self) -> Iterator[tuple[str, int]]:
        while True:
            yield from self._hosts
            yield from self._learned or ()

    def _run(self) -> None:
        failures = 0
        try:
            for host in self._in_turn():
                count = len(self._hosts) + len(self._learned or ())
                rounds, began_s = failures // count, now()
                if rounds:
                    self._pause(min(0.02 * rounds, self.timeout_s * _PING / count))
                if self.ended:
                    return
                wait_s = max(_PATIENCE_S, self.timeout_s * _PING) * min(1 + rounds, 3)
                try:
                    self._serve(Wire(host, self._tls, wait_s), wait_s)
                except (OSError, ValueError) as error:
                    self._trouble = f"{host[0]}:{host[1]}: {error}"
                    log.info("session %#x: %s", self.id, self._trouble)
                has_worked = self.safe_until > began_s + self.timeout_s * (SAFE + _PING)
                failures = 0 if has_worked else failures + 1
        finally:
            with self.mutex:
                self._end(SessionLost, "the session's thread has failed")
                self._disconnect()
                self._bell.close()
                self._button.close()
            _sessions.discard(self)

    def _pause(self, seconds: float) -> None:
        self._bell.settimeout(seconds)
        with suppress(TimeoutError):
            self._bell.recv(1024)

    def _serve(self, wire: Wire, wait_s: float) -> None:
        """Use a connection until it fails, or the session ends."""
        selector, wanted = _Selector(), selectors.EVENT_READ
        selector.register(wire.socket, wanted)
        bell = selector.register(self._bell, wanted)
        hello = jute.CONNECT.pack(0, self._zxid, round(self.timeout_s * 1000), self.id)
        wire.unsent += jute.buffer(hello + jute.buffer(self._secret) + b"\0")
        self._asked_s, self._is_asking = now(), True
        sleep_s = 0.0
        try:
            while not self.ended:
                ready = selector.select(sleep_s)
                with self.mutex:
                    for key, _ in ready:
                        if key is bell:
                            self._bell.recv(1024)
                        else:
                            self._receive(wire)
                    sleep_s = self._ping() if self._wire else self._asked_s + wait_s - now()
                    if sleep_s <= 0:
                        raise TimeoutError("no reply")
                    if wire.unsent:
                        wire.flush()
                    events = selectors.EVENT_READ | (selectors.EVENT_WRITE if wire.unsent else 0)
                    if events != wanted:
                        selector.modify(wire.socket, wanted := events)
                    self._lingers = bool(ready)
                    if ready:
                        sleep_s = _LINGER_S
        except FormatError:
            with self.mutex:  # asking again might get the same reply, for ever
                for call in self._calls:
                    if call.xid and call.retry == AGAIN:
                        call.code, call.retry = calls.BAD_REPLY, ONCE
            raise
        finally:
            with self.mutex:
                self._disconnect()
                wire.socket.close()

    def _on_welcome(self, wire: Wire, reader: Reader) -> None:
        _, timeout_ms, id = reader.record(jute.CONNECTED)
        secret = reader.string()
        if timeout_ms <= 0 or self.id not in (0, id):
            self._end(SessionLost, "the session has expired")
            return
        self.id, self._secret, self.timeout_s, self._wire = id, secret, timeout_ms / 1000, wire
        self._on_pong()
        if self._password:
            credential = b"default:" + self._password.encode(errors="surrogateescape")
            fields = jute.INT.pack(0) + jute.buffer(b"digest") + jute.buffer(credential)
            wire.unsent += _HEAD.pack(8 + len(fields), Xid.AUTH, Op.AUTH) + fields
        waiting, self._calls = self._calls, deque()
        self.send(*waiting)
        if self._learned is not None:
            self.follow()
        for subscriber in self.subscribers:
            subscriber.on_connect()

    def _disconnect(self) -> None:
        self._wire = None
        for subscriber in self.subscribers:
            subscriber.on_disconnect()
        unanswered, self._calls = self._calls, deque()
        for call in unanswered:
            if not (self.ended or (call.xid and call.retry == ONCE)):
                call.xid = 0
                self._calls.append(call)
            elif call.done:
                call.done.release()
        while self._watched:
            self._watched.popitem()[1].set()

    # --- pings ----------------------------------------------------------------------------------

    def _ping(self) -> float:
        """Ping if it is time.  Returns the seconds until the next ping, or an answer, is due."""
        assert self._wire is not None
        now_s = now()
        if not self._is_asking:
            every_s = self.timeout_s * _PING
            for subscriber in self.subscribers:
                every_s = min(every_s, subscriber.ping_s)
            if (left_s := self._asked_s + every_s - now_s) > 0:
                return left_s
            self._asked_s, self._is_asking = now_s, True
            if self.is_ours:
                self._wire.unsent += _HEAD.pack(8, Xid.PING, Op.PING)
            else:  # a follower of ZooKeeper answers pings even if it is cut off from its leader
                self.send(Call(Op.SYNC, b"/", b"", ONCE, self._on_synced))
            # Somebody may delete a claim.  Looking only now costs short holds nothing.
            for path in self.claims.keys() - self._watched.keys():
                self.watch(path)
        return self._asked_s + max(_PATIENCE_S, self.timeout_s * _ANSWER) - now_s

    def _on_synced(self, call: Call) -> None:
        if not call.code:
            self._on_pong()

    def _on_pong(self) -> None:
        self._is_asking = False
        if not (self.is_closing or self.ended):
            for subscriber in self.subscribers:
                subscriber.on_pong(self._asked_s)
            self.safe_until = self._asked_s + self.timeout_s * SAFE

    # --- what the server sends ------------------------------------------------------------------

    def _receive(self, wire: Wire) -> None:
        for frame in wire.frames():
            if self._wire is None:
                self._on_welcome(wire, Reader(frame))
                continue
            xid, zxid, code = jute.REPLY.unpack_from(frame)
            if xid <= 0:
                self._on_notice(wire, xid, zxid, code, Reader(frame, jute.REPLY.size))
                continue
            if not self._calls or (call := self._calls[0]).xid != xid:
                raise FormatError("the server sent a reply out of order")
            if code in _WRONG_SERVER:
                raise ConnectionError("the server no longer has the session")
            if zxid > self._zxid:
                self._zxid = zxid
            call.reply, call.zxid, call.code = frame, zxid, code
            if call.then:
                call.then(call)
            self._calls.popleft()
            if call.done:
                call.done.release()

    def _on_notice(self, wire: Wire, xid: int, zxid: int, code: int, reader: Reader) -> None:
        if xid == Xid.PING and not code:
            self._on_pong()
        elif xid == Xid.EVENT:
            kind, _, path = reader.int32(), reader.int32(), reader.string()
            self._fire(kind, path)
            if path == jute.CONFIG and self._learned is not None:
                self.follow()
            for subscriber in self.subscribers:
                subscriber.on_event(kind, path)
        elif xid == Xid.CACHE:
            paths = reader.strings()
            for subscriber in self.subscribers:
                subscriber.on_stale(zxid, paths)
            wire.unsent += _HEAD.pack(16, Xid.CACHE, Op.CONFIRM) + jute.LONG.pack(zxid)
        elif xid != Xid.AUTH:
            raise FormatError("the server sent a reply to no request")
        elif code:
            self._end(AccessDenied, "the lock service refuses the password")

    def _fire(self, kind: int, path: bytes) -> None:
        if kind == jute.Event.DELETED and path in self.claims:
            self.claims.pop(path).set()
        if path in self._watched:
            self._watched.pop(path).set()


_sessions: set[Session] = set()


@atexit.register
def _close_all() -> None:
    """Otherwise locks would stay taken for a timeout, even those whose release has not left yet."""
    for session in list(_sessions):
        session.close()


def _disown_all() -> None:
    while _sessions:
        _sessions.pop().disown()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_disown_all)
