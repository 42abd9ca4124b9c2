"""Gives writes a request id, and repeats them when their leader is lost. Each takes effect once.

A connection's commands are *held* from its first such write until the end of the turn. Then:

    one write                       becomes a request
    only writes with short replies  become one request, shared by connections in databases 1 to 15
    anything else                   goes on without an id, and may end as -UNCERTAIN

While a request is in flight, its connection's later commands are held. So a repeat never takes
effect after a later command. A request keeps its id and its shard until the outcome is known.
docs/internals/requests.md gives the reasons, and `groups/request_ids.py` the commands with ids.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from operator import attrgetter
from typing import Any, Final, Protocol, TypeAlias, final

from ringleader.limits import (
    REQUEST_SHARED_BYTES_MAX,
    REQUEST_SHARED_COMMANDS_MAX,
    REQUESTS_TURN_COMMANDS,
    SESSION_IDLE_MS,
    SESSION_RESULTS_MAX,
)
from ringleader.runtime.base.callbacks import ignore
from ringleader.runtime.base.replies import Reply, ReplyError
from ringleader.runtime.groups import request_ids
from ringleader.runtime.groups.replica import BUSY, Args, Replica
from ringleader.runtime.groups.request_ids import NONCE, REQUEST_ID, RequestRules
from ringleader.runtime.groups.routing import CallbackWaiter, HeldCommand, Origin, ReplyWaiter
from ringleader.runtime.groups.shedding import ABANDONED
from ringleader.runtime.routing.pending import (
    UNCERTAIN,
    USERS_CHANGED,
    PendingCommand,
    PendingRouter,
)
from ringleader.runtime.routing.refusals import RefusalKind, refusal_kind

SKIPPED: Final = ReplyError(
    "TRYAGAIN an earlier command of this connection got no answer: this one was not executed"
)
#: A session that was idle for this long is replaced, before its shard can end it.
_RENEW_S: Final = SESSION_IDLE_MS / 2000

#: A connection, and its commands in a request.
_Member: TypeAlias = tuple[Origin, list[HeldCommand]]


class RequestRouter(PendingRouter, Protocol):
    """The part of `Router` that requests use. `Router` describes each member."""

    local_replicas: list[Replica | None]
    shard_count: int
    shard_of_database: dict[int, int]
    random_bytes: Callable[[int], bytes]

    def generation_of(self, number: int) -> int:
        """Return the generation by which a shard's commands are routed."""

    def prolonged(self, deadline_s: float, numbers: Iterable[int]) -> float:
        """Return the deadline of a command for these shards, allowing for their long scripts."""

    def submit(self, pending: PendingCommand) -> None:
        """Send a command to its shard's leader as it is, or park it."""

    def submit_writes(
        self, origin: Origin, commands: list[Args], number: int, waiters: Sequence[ReplyWaiter]
    ) -> bool:
        """Try to begin several writes at once, as they are."""

    def divide(self, held: HeldCommand) -> list[HeldCommand]:
        """Divide a held command among the shards into which its shard has been split."""


@final
class _Session:
    """This node's client session with one shard.

    Attributes:
        number: the shard's number for the session, or None until it is open.
        unsettled: the numbers of the requests in flight, in rising order.
        waiting: the requests that wait until the session is open, or has room for their records.
        is_sending: True while those are sent. A request that is refused at once must not send the
            next one itself, because the calls would nest too deeply.
    """

    __slots__ = (
        "is_opening",
        "is_sending",
        "last",
        "nonce",
        "number",
        "unsettled",
        "used_s",
        "waiting",
    )

    def __init__(self, now_s: float, nonce: bytes) -> None:
        self.number: int | None = None
        self.nonce = nonce
        self.is_opening = self.is_sending = False
        self.last = 0
        self.unsettled: dict[int, None] = {}
        self.waiting: deque[_Request | Reservation] = deque()
        self.used_s = now_s

    @property
    def watermark(self) -> int:
        """Return the lowest number of a request that this node may still send."""
        return next(iter(self.unsettled), self.last + 1)

    def id_of(self, request: _Request | Reservation) -> bytes:
        """Return the id for an attempt of a request, with the present watermark."""
        (nonce,) = NONCE.unpack(self.nonce)
        return REQUEST_ID.pack(
            self.number,
            nonce,
            request.number,
            self.watermark,
            request.generation,
            request.is_unknown,
        )


class Reservation:
    """A request id for a command that its owner sends and repeats by itself. Owners subclass this.

    The session's watermark stays at or below the id from `Requests.reserve` to `Requests.settle`.

    Attributes:
        generation: the generation of the shard by which the command was routed.
        since_s: the wait for a session times out like a command that arrived at this time.
        is_unknown: the owner sets this when an attempt may have taken effect.
    """

    __slots__ = ("generation", "is_unknown", "number", "session", "shard", "since_s")

    session: _Session

    def __init__(self, shard: int, generation: int, since_s: float) -> None:
        self.shard = shard
        self.generation = generation
        self.since_s = since_s
        self.number = 0
        self.is_unknown = False

    def id(self) -> bytes:
        """Return the id for the next attempt."""
        return self.session.id_of(self)

    def on_reserved(self, error: ReplyError | None) -> None:
        """Handle the end of `Requests.reserve`: the id exists, or no session could be opened."""
        raise NotImplementedError


@final
class _Request:
    """Tracks the commands that have one id, from their first attempt until their outcome.

    Attributes:
        name, body: the arguments before and after the id.
        origin: orders the request after earlier commands. A shared request has its own.
        is_unknown: whether an attempt may have taken effect.
        on_overdue: if this is not None, the request is repeated until its outcome is known.
    """

    __slots__ = (
        "body",
        "generation",
        "is_unknown",
        "members",
        "name",
        "number",
        "on_overdue",
        "origin",
        "session",
        "shard",
        "since_s",
        "waiters",
    )

    session: _Session

    def __init__(
        self, members: list[_Member], name: bytes, body: Args, waiters: list[ReplyWaiter]
    ) -> None:
        self.members = members
        self.name = name
        self.body = body
        self.waiters = waiters
        self.origin = members[0][0] if len(members) == 1 else _proxy_for(members)
        self.shard: int = members[0][1][0][2]
        self.number = self.generation = 0
        self.since_s = 0.0
        self.is_unknown = False
        self.on_overdue = waiters[0].on_overdue if type(waiters[0]) is PatientWaiter else None


def _proxy_for(members: list[_Member]) -> Origin:
    """Return the origin of a shared request. It gives up as soon as one of its members does."""
    proxy = Origin(0.0)
    proxies, proxy.is_refusable = (proxy,), True
    for origin, _ in members:
        origin.proxies = proxies
        if not origin.is_refusable:
            proxy.is_refusable = False
    return proxy


@final
class PatientWaiter:
    """Marks a command that is repeated until its outcome is known, and passes its reply on.

    `on_overdue` is called once if the outcome is still unknown at the router's timeout.
    """

    __slots__ = ("on_overdue", "resolve")

    def __init__(self, waiter: ReplyWaiter, on_overdue: Callable[[], None]) -> None:
        self.resolve = waiter.resolve
        self.on_overdue = on_overdue


@final
class Requests:
    """Holds the commands of connections, turns them into requests, and repeats those.

    Attributes:
        wake: schedules a turn, which must call `flush`.
        repeats: the number of attempts that followed one with an unknown outcome.
    """

    def __init__(
        self, router: RequestRouter, rules: RequestRules, wake: Callable[[], None]
    ) -> None:
        self._router, self._rules, self.wake = router, rules, wake
        self.repeats = 0
        #: The connections that hold commands, and have no request in flight.
        self._due: list[Origin] = []
        self._sessions: dict[int, _Session] = {}

    # --- from held commands to requests ---------------------------------------------------------

    def hold(self, origin: Origin, held: HeldCommand) -> None:
        """Keep a command until the end of the turn, or of the connection's request in flight."""
        if origin.held is not None:
            origin.held.append(held)
            return
        origin.held = [held]
        self._due.append(origin)
        if len(self._due) == 1:
            self.wake()

    #: Is true if commands wait only for the next `flush`. Every turn asks, so the property runs no
    #: Python code.
    is_due: Any = property(attrgetter("_due"))

    def flush(self) -> None:
        """Send the commands of this turn. Call this before the replicas propose their batches."""
        if not self._due:
            return
        due, self._due = self._due, []
        shard_count, may_share = self._router.shard_count, self._rules.may_share
        shared: dict[int, list[_Member]] = defaultdict(list)
        # In database 0, one connection's locked slot would hold back the others in its request.
        lockless = self._router.shard_of_database.values()
        left = REQUESTS_TURN_COMMANDS
        for origin in due:
            held = origin.held
            assert held, "a connection is due only while it holds commands"
            origin.held = []
            if held[0][4] != shard_count:
                held = [part for each in held for part in self._router.divide(each)]
            if len(held) == 1 and (command := held[0][0]) is not None:
                is_shared = may_share(command, held[0][1]) and type(held[0][3]) is not PatientWaiter
                is_request = command.is_write
            else:
                is_shared = is_request = self._is_run(held)
            if is_shared and (number := held[0][2]) in lockless and self._is_idle(origin, number):
                shared[number].append((origin, held))
            elif is_request:
                self._begin([(origin, held)])
            else:
                origin.held[:0] = held[left:]
                del held[left:]
                left -= len(held)
                self._send_plain(origin, held)
        for members in shared.values():
            self._begin(members)
        if self._due:
            self.wake()

    def _is_run(self, held: list[HeldCommand]) -> bool:
        """Return whether a connection's commands can all be part of one shared request."""
        count = 0
        for command, args, number, _, _ in held:
            count += len(args) if command is None else 1
            if count > REQUEST_SHARED_COMMANDS_MAX or number != held[0][2]:
                return False
            if command is not None and not self._rules.may_share(command, args):
                return False
        return count > 0

    def _is_idle(self, origin: Origin, number: int) -> bool:
        """Return whether a connection has no earlier command that a request could overtake."""
        if origin.has_given_up:
            return False  # the others would be dropped with it
        if origin.parked_count or number in origin.remote:
            return False
        if not (after := origin.pending.get(number)):
            return True
        replica = self._router.local_replicas[number]
        return replica is None or not replica.has_unanswered(after)

    def _send_plain(self, origin: Origin, held: list[HeldCommand]) -> None:
        """Send a connection's commands without an id, in order, and release the connection."""
        router = self._router
        now_s = router.clock.now_s()
        for command, args, number, waiter, _ in held:
            if command is not None:
                router.submit(PendingCommand(router, origin, command, args, number, waiter, now_s))
            elif not router.submit_writes(origin, args, number, waiter):
                for write, own in zip(args, waiter, strict=True):
                    found = router.commands.find(write[0])
                    router.submit(PendingCommand(router, origin, found, write, number, own, now_s))
        self._release(origin)

    def _release(self, origin: Origin) -> None:
        """Let a connection's later commands go on. The caller must see to a `flush`."""
        if origin.held:
            self._due.append(origin)
        else:
            origin.held = None

    def _begin(self, members: list[_Member]) -> None:
        """Make one request of these connections' commands, or several if it would be too large."""
        commands: list[Args] = []
        waiters: list[ReplyWaiter] = []
        for at, (_, held) in enumerate(members):
            count = len(commands)
            for command, args, _, waiter, _ in held:
                if command is None:
                    commands += args
                    waiters += waiter
                else:
                    commands.append(args)
                    waiters.append(waiter)
            if len(commands) > REQUEST_SHARED_COMMANDS_MAX:
                del commands[count:], waiters[count:]
                for start in range(0, len(members), at):
                    self._begin(members[start : start + at])
                return
        if len(commands) == 1:
            request = _Request(members, request_ids.ONCE, commands[0], waiters)
        elif len(packed := self._rules.pack(commands)) <= REQUEST_SHARED_BYTES_MAX:
            request = _Request(members, request_ids.ONCE_ALL, [packed], waiters)
        else:
            self._begin_apart(members)
            return
        request.since_s = self._router.clock.now_s()
        request.generation = self._router.generation_of(request.shard)
        self.reserve(request)

    def _begin_apart(self, members: list[_Member]) -> None:
        """Send the commands of a shared request separately. Only a lone write gets an id."""
        for origin, held in members:
            if len(held) == 1 and held[0][0] is not None:
                self._begin([(origin, held)])
            else:
                self._send_plain(origin, held)

    # --- sessions -------------------------------------------------------------------------------

    def settle(self, reservation: Reservation) -> None:
        """Let the watermark pass a reserved id, whose outcome is known. This may be repeated."""
        session = reservation.session
        session.unsettled.pop(reservation.number, None)
        if session.waiting:
            self._send_waiting(session)

    def leave_session(self, reservation: Reservation) -> None:
        """Give no more ids from a reservation's session, which has ended or is held up by it."""
        self._retire(reservation.session, reservation.shard)

    def reserve(self, request: _Request | Reservation) -> None:
        """Give a request that has not taken effect an id of its shard's session, at once or when
        the session has room. Then send it, or tell the owner of a reservation."""
        now_s = self._router.clock.now_s()
        session = self._sessions.get(request.shard)
        if session is None or now_s - session.used_s > _RENEW_S:
            session = self._sessions[request.shard] = _Session(
                now_s, self._router.random_bytes(NONCE.size)
            )
        session.used_s = now_s
        request.session = session
        session.waiting.append(request)
        self._send_waiting(session)

    def _send_waiting(self, session: _Session) -> None:
        """Send the requests that the session has room for, or open the session."""
        router, waiting = self._router, session.waiting
        if session.number is None:
            if waiting and not session.is_opening:
                session.is_opening = True
                first, args = waiting[0], [request_ids.OPEN, session.nonce]
                opened = CallbackWaiter(partial(self._opened, session))
                router.submit(self._pending(Origin(0.0), args, first, opened))
            return
        if session.is_sending:
            return
        session.is_sending = True
        try:
            while waiting and session.last + 1 < session.watermark + SESSION_RESULTS_MAX:
                request = waiting.popleft()
                session.last = request.number = session.last + 1
                session.unsettled[request.number] = None
                if isinstance(request, _Request):
                    router.submit(self._attempt(request))
                else:
                    request.on_reserved(None)
        finally:
            session.is_sending = False
        if waiting and 2 * len(session.unsettled) < SESSION_RESULTS_MAX:
            self._retire(session, waiting[0].shard)  # a few requests lag, as they wait for locks

    def _retire(self, session: _Session, shard: int) -> None:
        """Give a shard's later requests another session, because a slow request holds this one's
        watermark. They could otherwise wait for room for as long as that request does."""
        if self._sessions.get(shard) is session:
            del self._sessions[shard]
        while session.waiting:
            self.reserve(session.waiting.popleft())

    def _opened(self, session: _Session, reply: Reply) -> None:
        """Send the requests that waited for a session. If it was not opened, try again for those
        that have time left."""
        session.is_opening = False
        router, waiting = self._router, session.waiting
        if type(reply) is int:
            session.number = reply
            self._send_waiting(session)
            return
        if reply is UNCERTAIN:
            router.uncertain -= 1  # no client gets this reply
            session.is_opening = True
            opened = CallbackWaiter(partial(self._opened, session))
            router.park(
                self._pending(Origin(0.0), [request_ids.OPEN, session.nonce], waiting[0], opened)
            )
            return
        is_certain = type(reply) is ReplyError and refusal_kind(reply) is not RefusalKind.UNKNOWN
        error = reply if is_certain else BUSY
        old_s = router.clock.now_s() - router.timeout_s
        is_timeout = waiting[0].since_s <= old_s
        failed = [waiting.popleft()]
        while waiting and not (is_timeout and waiting[0].since_s > old_s):
            failed.append(waiting.popleft())
        for request in failed:
            if isinstance(request, _Request):
                self._fail(request, error)
            else:
                request.on_reserved(error)
        self._send_waiting(session)

    # --- attempts -------------------------------------------------------------------------------

    def _pending(
        self, origin: Origin, args: Args, request: _Request | Reservation, waiter: Any
    ) -> PendingCommand:
        """Return a command for the shard of a request, which times out with that request."""
        router = self._router
        command = router.commands.find(args[0])
        shard, since_s = request.shard, request.since_s
        pending = PendingCommand(router, origin, command, args, shard, waiter, since_s)
        pending.deadline_s = router.prolonged(pending.deadline_s, (shard,))
        return pending

    def _attempt(self, request: _Request) -> PendingCommand:
        """Return the command that executes a request, or gets its recorded reply."""
        id = request.session.id_of(request)
        answered = CallbackWaiter(partial(self._answered, request))
        return self._pending(request.origin, [request.name, id, *request.body], request, answered)

    def _answered(self, request: _Request, reply: Reply) -> None:
        """Handle the outcome of one attempt: answer the clients, or try again."""
        is_done = type(reply) is list and len(reply) == len(request.waiters)
        if not is_done and self._repeats(request, reply):
            return
        session = request.session
        del session.unsettled[request.number]
        if is_done:
            self._finish(request, reply)
        else:
            self._refused(request, reply if type(reply) is ReplyError else UNCERTAIN)
        if session.waiting:
            self._send_waiting(session)

    def _repeats(self, request: _Request, reply: Reply) -> bool:
        """Send a request again if its outcome is unknown and can be found out. Return whether."""
        router = self._router
        if reply is UNCERTAIN:
            router.uncertain -= 1  # `_refused` counts the commands that stay uncertain
            request.is_unknown = True
        elif (
            not request.is_unknown
            or type(reply) is not ReplyError
            or reply in (request_ids.NO_SESSION, request_ids.SPLIT, request_ids.GIVEN_UP)
            or refusal_kind(reply) not in (RefusalKind.NOT_APPLIED, RefusalKind.NO_SPACE)
        ):
            return False
        now_s = router.clock.now_s()
        is_overdue = now_s >= router.prolonged(request.since_s + router.timeout_s, (request.shard,))
        if request.on_overdue is None:
            if is_overdue or all(it.is_closed or it.has_given_up for it, _ in request.members):
                return False
        elif is_overdue:
            on_overdue, request.on_overdue, request.since_s = request.on_overdue, ignore, now_s
            on_overdue()
            self._retire(request.session, request.shard)
        self.repeats += 1
        if request.origin.has_given_up:
            request.origin = Origin(0.0)  # only a repeat finds out what has happened
        router.park(self._attempt(request))
        return True

    def _refused(self, request: _Request, error: ReplyError) -> None:
        """Handle the error that ends the attempts with a request's present id."""
        if error == request_ids.NO_SESSION and self._sessions.get(request.shard) is request.session:
            del self._sessions[request.shard]
        if error == request_ids.SPLIT:  # the shard has no record, and refuses all further attempts
            for origin, held in request.members:
                self._reroute(origin, held)
            self.wake()
        elif error == request_ids.EXECUTED:
            self._finish(request, [error] * len(request.waiters))
        elif request.is_unknown or error is UNCERTAIN:
            self._router.uncertain += len(request.waiters)
            self._fail(request, UNCERTAIN)
        elif error == request_ids.NO_SESSION:
            self.reserve(request)
        elif error == ABANDONED and len(request.members) > 1:
            for member in request.members:  # those that still wait go on
                self._begin([member])
        elif refusal_kind(error) is not RefusalKind.NO_SPACE:
            self._fail(request, error)
        elif len(request.waiters) == 1:
            self._finish(request, [error])
        else:  # some of its commands may need no space
            self._begin_apart(request.members)
            self.wake()

    def _reroute(self, origin: Origin, held: list[HeldCommand]) -> None:
        """Send a connection's commands again after a split. A lone write gets a new id, even if
        later commands are held behind it by now."""
        divide = self._router.divide
        parts = [part for each in held for part in divide(each)]
        if len(parts) == 1 and parts[0][0] is not None:
            self._begin([(origin, parts)])
        else:
            origin.held = parts + [part for each in origin.held or () for part in divide(each)]
            self._release(origin)

    def _fail(self, request: _Request, error: ReplyError) -> None:
        """Answer the commands of a request with an error, and refuse those held behind it. In
        database 0, the connection stays open, and its commands for other shards go on."""
        closes = error is USERS_CHANGED or request.shard in self._router.shard_of_database.values()
        for origin, _ in request.members:
            held, origin.held = origin.held or [], []
            for each in held:
                command, _, number, waiter, _ = each
                if closes or number == request.shard:
                    request.waiters += waiter if command is None else [waiter]
                else:
                    origin.held.append(each)
        count = sum(
            len(args) if command is None else 1
            for _, held in request.members
            for command, args, _, _, _ in held
        )
        self._finish(request, [error] * count + [SKIPPED] * (len(request.waiters) - count))

    def _finish(self, request: _Request, replies: list[Reply]) -> None:
        """Release the connections of a request, and deliver the replies to its commands."""
        shard = request.shard
        is_local = shard in request.origin.pending
        for origin, _ in request.members:
            if is_local and shard not in origin.pending:
                origin.pending[shard] = 0  # as if the connection itself had queued it
            self._release(origin)
        try:
            for waiter, reply in zip(request.waiters, replies, strict=True):
                waiter.resolve(reply)
        finally:
            if self._due:
                self.wake()
