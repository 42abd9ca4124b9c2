"""One client's connection: its session (S1, S5), and its requests in order (S6, S7).

    bytes ─► waiting ─► started ─► replies

A started write is on its way through the log.  A read behind it is answered the moment that the
write is applied, so it sees no later write of its own session.  Requests wait to start while a
`sync` or an unconfirmed ping is ahead of them, or while the client does not read its replies.

Pings are answered in order with the other requests, because some clients match replies by their
order.  Only so that a slow write costs no session, the answer to a ping overtakes a reply that
takes longer than `Pings.wait_s`, or waits for caches.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

from msgspec import Struct
from msgspec.structs import replace

from ringleader import limits
from ringleader.errors import FormatError
from ringleader.locks import jute
from ringleader.locks.jute import Code, Op, Reader, Xid
from ringleader.services.locks import acl as rights
from ringleader.services.locks import commands as c
from ringleader.services.locks import logins, reads, requests
from ringleader.services.locks.caches import Caches, Hold
from ringleader.services.locks.commands import Identities, Refused
from ringleader.services.locks.forwarder import Courier
from ringleader.services.locks.group import Group, Settings
from ringleader.services.locks.machine import SESSION_BASE, Machine, Session
from ringleader.services.locks.pings import Pings
from ringleader.services.locks.stream import Stream, Transport
from ringleader.services.locks.traffic import Traffic
from ringleader.services.locks.tree import Change

#: The states of a connection.  In ENDING it takes no more requests, and sends what it owes.
NEW, CONNECTING, ATTACHED, READ_ONLY, ENDING, CLOSED = range(6)


@dataclass
class Floor:
    """What the speakers of a node share.

    speakers     all open connections, oldest first.
    strangers    those without a session, or without the password.
    connecting   by token: those whose `Open` or `Attach` is on its way.
    attached     by attachment.
    busy, dirty  those that need a `turn`, and a `flush`.
    overtaking   those with a confirmed ping behind an unanswered request -> when it overtakes.
    closed       how many connections this node ended, by reason.
    refused      how many requests met each bound.
    """

    settings: Settings
    machine: Machine
    group: Group
    courier: Courier
    caches: Caches
    reads: reads.Reads
    word: Callable[[bytes], bytes]
    speakers: dict[Speaker, None] = field(default_factory=dict)
    strangers: dict[Speaker, None] = field(default_factory=dict)
    connecting: dict[bytes, Speaker] = field(default_factory=dict)
    attached: dict[int, Speaker] = field(default_factory=dict)
    busy: dict[Speaker, None] = field(default_factory=dict)
    dirty: dict[Speaker, None] = field(default_factory=dict)
    overtaking: dict[Speaker, float] = field(default_factory=dict)
    closed: Counter[str] = field(default_factory=Counter)
    refused: Counter[str] = field(default_factory=Counter)
    requests: int = 0
    traffic: Traffic = field(init=False)

    def __post_init__(self) -> None:
        self.traffic = Traffic(self.group.now_s())


class _Request(Struct, gc=False):
    """`round` is the first one after it arrived, `pings` counts those before it, and `code` refuses
    it."""

    xid: int
    op: int
    frame: bytes
    round: int
    pings: int
    arrived_s: float
    code: int = Code.OK


class Speaker:
    """See the module docstring.

    Args:
        who: what the connection itself proves: its address, and its certificate.
        address: the client's host and port, for people.

    `login_s` is when a new session has had its chance to show the password.
    """

    def __init__(self, floor: Floor, transport: Transport, who: Identities, address: str) -> None:
        self.floor = floor
        self.stream = Stream(transport)
        self.who = who
        self.state = NEW
        self.session = self.attachment = self.timeout_ms = 0
        self.address = address
        self.received = self.sent = self._hurried = 0
        self.pings = Pings(floor.group.now_s() + limits.CELL_HANDSHAKE_S)
        self.login_s = float("inf")
        self._is_admitted = not floor.settings.password
        #: The connect request.
        self._greeting: c.Open | c.Attach | None = None
        self._greeted_s = 0.0
        self._password = b""
        self._seen = 0
        self._may_read_only: bool | None = None
        self._waiting: deque[_Request] = deque()
        #: Invariant: the first is a write.
        self._started: deque[_Request] = deque()
        self._request_bytes = 0
        self._written = self._applied = 0
        self._synced = -1
        self._watching: Iterator[bool] | None = None
        floor.speakers[self] = floor.strangers[self] = None

    @property
    def buffered_bytes(self) -> int:
        return len(self.stream.received) + self._request_bytes + self.stream.backlog

    @property
    def outstanding(self) -> int:
        return len(self._waiting) + len(self._started)

    # --- input ----------------------------------------------------------------------------------

    def feed(self, data: bytes) -> None:
        if self.state < ENDING:
            self.stream.received += data
            self.wake()

    def wake(self) -> None:
        if not self.floor.busy:
            self.floor.group.wake()
        self.floor.busy[self] = None

    def turn(self, until_s: float) -> None:
        """Take and start some requests.  If that lasts beyond `until_s`, the rest has to wait."""
        try:
            if self.state == NEW:
                self._greet()
            if self.state in (ATTACHED, READ_ONLY):
                before, now_s = self.received, self.floor.group.now_s()
                self._take(now_s)
                if self.received > before:
                    self._on_news(now_s)
                self._start(until_s)
            elif self.state == CONNECTING:
                self.stream.pause(bool(self.stream.received))
        except FormatError:
            self.close("bad or oversized frame")

    def _take(self, now_s: float) -> None:
        floor, stream = self.floor, self.stream
        for _ in range(limits.CELL_TURN_REQUESTS):
            if (
                not stream.received
                or len(self._waiting) + len(self._started) >= limits.CELL_PENDING_MAX
                or self._request_bytes >= limits.CELL_PENDING_BYTES_MAX
            ):
                break
            frame = stream.take(is_trusted=self._is_admitted)
            if frame is None:
                stream.pause(False)
                return
            if len(frame) < jute.REQUEST.size:
                raise FormatError("a request has no header")
            xid, op = jute.REQUEST.unpack_from(frame)
            floor.requests += 1
            self.received += 1
            if op == Op.PING:
                self.pings.add()
            elif op == Op.CONFIRM:
                floor.caches.confirm(self.session, Reader(frame, jute.REQUEST.size).int64())
            else:
                round, pings = floor.courier.next_round, self.pings.received
                self._waiting.append(_Request(xid, op, frame, round, pings, now_s))
                self._request_bytes += len(frame)
                floor.traffic.outstanding += 1
            if op == Op.AUTH:  # it decides how long the next frame may be
                self.wake()
                break
        else:
            self.wake()
        stream.pause(bool(stream.received))

    # --- the session ----------------------------------------------------------------------------

    def _greet(self) -> None:
        floor, settings = self.floor, self.floor.settings
        if len(word := bytes(self.stream.received[:4])) == 4 and word.isalpha():
            self._end(floor.word(word))
            return
        if (frame := self.stream.take(is_trusted=False)) is None:
            return
        reader = Reader(frame)
        _, self._seen, asked_ms, self.session = reader.record(jute.CONNECT)
        self._password = reader.string()
        self._may_read_only = reader.flag() if reader.has_more else None
        self.timeout_ms = max(settings.timeout_ms_min, min(asked_ms, settings.timeout_ms_max))
        self._greeted_s = floor.group.now_s()
        token = settings.random(12)
        if not self.session:
            self._password = settings.random(jute.PASSWORD_BYTES)
            secret = logins.hashed(self._password)
            self._greeting = c.Open(token, settings.name, secret, self.timeout_ms)
        else:
            known = floor.machine.sessions.get(self.session)
            id = self.session if 0 < self.session < 2 * SESSION_BASE else 0
            replaces = known.attachment if known and self._may_move(known) else 0
            secret = logins.hashed(self._password)
            self._greeting = c.Attach(token, settings.name, secret, id, replaces)
        self.state = CONNECTING
        if floor.courier.is_cut_off:
            self.on_cut_off()
        else:
            floor.connecting[token] = self
            floor.courier.deliver(self, self._greeting)

    def on_connect(self, session: Session | None) -> None:
        """This connection's `Open` or `Attach` has run."""
        floor, greeting = self.floor, self._greeting
        assert greeting is not None
        if isinstance(greeting, c.Attach) and session and session.token != greeting.token:
            if self.state == CONNECTING and not self._may_move(session):
                self.close("not authenticated")  # not "expired": its proof may be on its way
            elif self.state == CONNECTING and greeting.replaces != session.attachment:
                # This replica was behind.
                self._greeting = replace(greeting, replaces=session.attachment)
                floor.courier.forget(self)
                floor.courier.deliver(self, self._greeting)
                self.wake()
            return
        del floor.connecting[greeting.token]
        floor.courier.forget(self)
        if self.state != CONNECTING:
            self._abandon(session.attachment if session else 0)
        elif session is None and isinstance(greeting, c.Open):
            floor.refused["locks.sessions_max"] += 1
            self.close("too many sessions")
        elif session is None or (self.session and self._seen >= session.attachment):
            # In the second case, the client has seen more than there is: the data went back.
            self.session = self.timeout_ms = 0
            self._password = bytes(jute.PASSWORD_BYTES)
            self._end(self._welcome())
        else:
            self.session, self.attachment = session.id, session.attachment
            self.timeout_ms = session.timeout_ms
            floor.attached[self.attachment] = self
            self._begin(ATTACHED)

    def on_cut_off(self) -> None:
        """No leader will answer the connect request: serve reads, or let the client move on."""
        if self._may_read_only and self._seen <= self.floor.machine.tree.zxid:
            self.floor.courier.forget(self)
            self._begin(READ_ONLY)
        else:
            self.close("no leader")

    def _begin(self, state: int) -> None:
        self.state = state
        self.pings.timeout_s = self.timeout_ms / 1000
        self.pings.confirm(self._greeted_s, 0)
        self.tell(self._welcome())
        if state == READ_ONLY:
            self.session = 0  # nobody has checked that it is this client's
        if self._is_admitted:
            del self.floor.strangers[self]
        elif state == ATTACHED and isinstance(self._greeting, c.Open):
            self.login_s = self.floor.group.now_s() + limits.CELL_LOGIN_S
        self.wake()

    def _welcome(self) -> bytes:
        is_read_only = self.state == READ_ONLY
        id = self.session or int(is_read_only)  # the log never has a session 1
        flag = b"" if self._may_read_only is None else jute.BOOL.pack(is_read_only)
        head = jute.CONNECTED.pack(0, self.timeout_ms, id)
        return jute.buffer(head + jute.buffer(self._password) + flag)

    def _abandon(self, attachment: int) -> None:
        """End a new session that was never used, so that strangers cannot use up all sessions."""
        if attachment and isinstance(self._greeting, c.Open):
            self.floor.courier.deliver(None, c.Write(attachment, 1, (), c.Close()))
            self.floor.group.wake()

    def _may_move(self, session: Session) -> bool:
        """A stranger's session stays on its first connection, or it would escape `_abandon`."""
        is_unused = session.id == SESSION_BASE + session.attachment and not session.written
        return not (is_unused and self.floor.settings.password)

    def _prove(self) -> bool:
        """A new session has shown the password.  An empty write tells `_may_move` on all nodes."""
        is_new = self.state == ATTACHED and isinstance(self._greeting, c.Open) and not self._written
        if not (is_new and self._is_admitted and self.floor.settings.password):
            return False
        self._written = 1
        self.floor.courier.deliver(self, c.Write(self.attachment, 1, (), c.Fail(Code.OK)))
        return True

    def _authenticate(self, reader: Reader) -> bool:
        _, scheme, credential = reader.int32(), reader.string(), reader.string()
        if (who := logins.log_in(self.floor.settings, self.who, scheme, credential)) is None:
            return False
        self.who = who
        if logins.has_password(who):
            self._is_admitted = True
            self.floor.strangers.pop(self, None)
        return True

    # --- pings ----------------------------------------------------------------------------------

    def _on_news(self, now_s: float) -> None:
        pings = self.pings
        if self.state != ATTACHED:
            self.on_confirmed(now_s, pings.received)
            return
        self.floor.courier.hear(self)
        awaited = self._waiting[-1].pings if self._waiting else 0
        if pings.expect(now_s) or (awaited > pings.confirmed and awaited > self._hurried):
            self._hurried = pings.received
            self.floor.courier.hurry(self)

    def on_confirmed(self, sent_s: float, pings: int) -> None:
        self.pings.confirm(sent_s, pings)
        if self.floor.courier.has_news(self):
            self.pings.expect(self.floor.group.now_s())
        if self.pings.answered < self.pings.confirmed:
            self.answer_pings()
        if self._waiting:
            self.wake()

    def answer_pings(self, *, overtakes: bool = False) -> None:
        """Answer the confirmed pings that came before all unanswered requests, or all of them."""
        floor, pings, ahead = self.floor, self.pings, self._started or self._waiting
        if count := pings.take(ahead[0].pings if ahead and not overtakes else pings.confirmed):
            self.tell(jute.reply(Xid.PING, floor.machine.tree.zxid) * count, overtakes=True)
            floor.overtaking.pop(self, None)
        if pings.answered < pings.confirmed:
            floor.overtaking.setdefault(self, floor.group.now_s() + pings.wait_s)

    # --- requests -------------------------------------------------------------------------------

    def _start(self, until_s: float) -> None:
        floor, waiting, started = self.floor, self._waiting, self._started
        while waiting and self.state < ENDING and self.stream.backlog < limits.CELL_BACKLOG_BYTES:
            request = waiting[0]
            op, frame, code = request.op, request.frame, Code.OK
            if request.pings > self.pings.confirmed:
                return
            if not self._is_admitted and op not in (Op.AUTH, Op.CLOSE):
                if op in reads.SET_WATCHES:  # clients would ignore NoAuth, and lose their watches
                    self.close("not authenticated")
                    return
                code = Code.NO_AUTH
                self.login_s -= limits.CELL_LOGIN_S
            elif op in requests.WRITES:
                code = self._send(op, frame)
            elif op == Op.AUTH:
                if started:
                    return  # earlier reads must not get its rights
            elif op in reads.SET_WATCHES:
                if started or (outcome := self._set_watches(op, frame)) is None:
                    return
                code = outcome
            elif len(started) - (self._written - self._applied) >= limits.CELL_STARTED_READS_MAX:
                return
            elif started and floor.reads.is_long(op, frame):
                return  # behind a write, it would run outside of any turn's budget
            elif request.round > self._synced and reads.needs_sync(op, frame):
                if self.state == ATTACHED:
                    floor.courier.sync(self, request.round, self._on_synced)
                    return
                code = Code.NOT_READ_ONLY
            request.code = code
            started.append(waiting.popleft())
            if self._written == self._applied:
                self._answer_reads()
            if op == Op.CLOSE and self.state < ENDING:
                self.state = ENDING
            elif waiting and floor.group.now_s() > until_s:
                self.wake()
                return

    def _set_watches(self, op: int, frame: bytes) -> int | None:
        """Do this request, or one step of a long one.  Returns its code when it is done."""
        reader, code = Reader(frame, jute.REQUEST.size), Code.OK
        self._watching = self._watching or self.floor.reads.set_watches(op, reader, self)
        try:
            for _ in self._watching:
                if len(frame) > limits.CELL_TURN_WATCH_BYTES:
                    self.wake()
                    return None
        except Refused as refusal:
            code = self._counted(refusal)
            if not isinstance(refusal, reads.WatchesFired):
                self.close("watches cannot be set again")
                return None
        self._watching = None
        return code

    def _send(self, op: int, frame: bytes) -> int:
        """Send a write to the log.  Returns 0, or the code that refuses it."""
        if self.state == READ_ONLY:
            return Code.NOT_READ_ONLY
        try:
            operation = requests.operation(op, Reader(frame, jute.REQUEST.size), self.who)
            if type(operation) is c.Cache and operation.begins:
                self.floor.caches.check_memory(self.session, operation.path)
        except Refused as refusal:
            return self._counted(refusal)
        self._written += 1
        who = logins.for_log(self.who, operation, self.floor.machine.tree)
        self.floor.courier.deliver(self, c.Write(self.attachment, self._written, who, operation))
        return Code.OK

    def _on_synced(self, round: int) -> None:
        self._synced = max(self._synced, round)
        self.wake()

    def on_write(self, code: int, body: bytes, hold: Hold | None) -> None:
        """This connection's oldest write has run."""
        if self._applied == self._written:
            self.close("write of another connection")  # only a faulty peer proposes that
            return
        self.floor.courier.delivered(self)
        self._applied += 1
        self._reply(code, body, hold)
        if self._started:
            try:
                self._answer_reads()
            except FormatError:
                self.close("bad or oversized frame")

    def _answer_reads(self) -> None:
        """Answer the started requests up to the next write."""
        while self._started:
            request = self._started[0]
            op, frame, code, body = request.op, request.frame, request.code, b""
            if op == Op.AUTH:
                if not self._authenticate(Reader(frame, jute.REQUEST.size)):
                    code, self.state = Code.AUTH_FAILED, ENDING
                    self.floor.closed["failed authentication"] += 1
                elif self._prove():
                    return  # the write's reply answers it
            elif not code:
                if op in requests.WRITES:
                    return
                try:
                    body = self.floor.reads.answer(op, Reader(frame, jute.REQUEST.size), self)
                except Refused as refusal:
                    code = self._counted(refusal)
            elif op == Op.CLOSE:
                code = Code.OK  # of a read-only session
            self._reply(code, body, None)

    def _counted(self, refusal: Refused) -> int:
        if refusal.bound:
            self.floor.refused[refusal.bound] += 1
        return refusal.code

    # --- output ---------------------------------------------------------------------------------

    def _reply(self, code: int, body: bytes, hold: Hold | None) -> None:
        floor, request = self.floor, self._started.popleft()
        self._request_bytes -= len(request.frame)
        floor.traffic.add_reply(floor.group.now_s() - request.arrived_s)
        self.tell(jute.reply(request.xid, floor.machine.tree.zxid, code, body), hold)
        if self.pings.answered < self.pings.confirmed:
            self.answer_pings()

    def invalidate(self, changes: list[Change]) -> None:
        """Tell the client's caches what to drop.  An empty path stands for all."""
        stale = {
            path if self._is_admitted and rights.allows(acl, self.who, rights.READ) else b"": None
            for _, path, acl in changes
        }
        body = jute.strings(stale if len(stale) <= limits.CELL_INVALIDATED_MAX else [b""])
        self.tell(jute.reply(Xid.CACHE, self.floor.machine.tree.zxid, body=body), overtakes=True)

    def tell(self, frame: bytes, hold: Hold | None = None, *, overtakes: bool = False) -> None:
        self.stream.put(frame, hold, overtakes=overtakes)
        self.floor.dirty[self] = None
        self.floor.traffic.sent += 1
        self.sent += 1

    def _end(self, last: bytes) -> None:
        self.state = ENDING
        self.tell(last)

    def flush(self) -> None:
        floor, stream = self.floor, self.stream
        if self.state == CLOSED:
            return
        if floor.group.now_s() > self.pings.until_s:
            self.close("no confirmed news")
        elif stream.backlog > limits.CELL_OUTPUT_BYTES_MAX:
            self.close("too slow to read")
        else:
            if hold := stream.write(floor.caches):
                floor.caches.waiting[self.flush] = hold
            if self.state == ENDING and not (hold or self._started):
                # It stays among the speakers until the socket has drained, or its time is over.
                stream.transport.close()
            elif self._waiting or stream.received:
                self.wake()

    def close(self, reason: str = "") -> None:
        """End the connection at once; its session lives on.  No reason: the socket is gone."""
        if self.state == CLOSED:
            return
        floor, self.state = self.floor, CLOSED
        del floor.speakers[self]
        floor.strangers.pop(self, None)
        floor.attached.pop(self.attachment, None)
        floor.overtaking.pop(self, None)
        floor.traffic.outstanding -= self.outstanding
        floor.caches.waiting.pop(self.flush, None)
        floor.courier.disconnect(self)
        floor.reads.watches.forget(self)
        self._watching = None
        if not self._is_admitted:
            self._abandon(self.attachment)
        if reason:
            floor.closed[reason] += 1
            self.stream.transport.abort()
