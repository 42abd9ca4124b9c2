"""Simulates clients that speak RESP to the Redis sessions of any node."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass, field
from io import BytesIO
from random import Random
from typing import Any, Generic, TypeVar

from ringleader.runtime.base.replies import ReplyError
from ringleader.runtime.groups.routing import PENDING
from ringleader.services.store.redis.session import RedisSession
from ringleader.sim.scenarios.cluster.computer import Computer, Site


@dataclass(slots=True, eq=False)
class Call:
    """One or more commands that a client sends together, and their outcome.

    Attributes:
        returned_us: when the call got its reply.
        reply: the reply to its last command, or `PENDING` if it never got one.
    """

    name: bytes
    node: str
    invoked_us: int
    returned_us: int | None = field(default=None, init=False)
    reply: Any = field(default=PENDING, init=False)

    def __str__(self) -> str:
        reply = "no reply" if self.reply is PENDING else repr(self.reply)
        where = f"through {self.node} at {self.invoked_us / 1e6:.6f} s"
        return f"{self.name.decode()}, {self.title} {where} ({reply})"

    @property
    def title(self) -> str:
        """Return what the call does."""
        raise NotImplementedError

    @property
    def is_unknown(self) -> bool:
        """Return whether the client cannot tell if the call took effect."""
        reply = self.reply
        return reply is PENDING or (type(reply) is ReplyError and reply.text[:9] == "UNCERTAIN")

    @property
    def is_ok(self) -> bool:
        """Return whether the call has a reply that is not an error."""
        return self.reply is not PENDING and type(self.reply) is not ReplyError


C = TypeVar("C", bound=Call)


def _decode(data: BytesIO) -> Any:
    """Read one reply in RESP2."""
    line = data.readline()
    kind, text = line[:1], line[1:-2]
    if kind in b"+-":
        return text.decode() if kind == b"+" else ReplyError(text.decode())
    number = int(text)
    if kind == b":":
        return number
    if number < 0:
        return None
    return data.read(number + 2)[:-2] if kind == b"$" else [_decode(data) for _ in range(number)]


def _encode(args: list[bytes]) -> bytes:
    """Return a command in RESP."""
    return b"*%d\r\n" % len(args) + b"".join(b"$%d\r\n%s\r\n" % (len(it), it) for it in args)


class Connection(Generic[C]):
    """A client's connection to the process that now runs on a node.

    Attributes:
        calls: the calls that were sent, in order.
    """

    #: The errors that a fault may cause. Any other error is a bug.
    errors: tuple[str, ...] = ("UNCERTAIN", "CLUSTERDOWN", "TRYAGAIN")

    def __init__(self, node: Computer, database: int) -> None:
        self.node = node
        self.checker = node.site.checker
        self.process = process = node.process
        self.calls: list[C] = []
        self._is_closed = False
        #: For each command without a reply: its call, if it is the last command of that call.
        self._waiting: deque[C | None] = deque()
        self._session = RedisSession(process.state, self._wake)
        self._session.select(database)

    @property
    def is_alive(self) -> bool:
        """Return whether the connection's process is still running."""
        return self.node.up and self.node.process is self.process

    @property
    def is_open(self) -> bool:
        """Return whether the connection can take more calls."""
        return self.is_alive and not self._is_closed

    @property
    def unanswered(self) -> list[C]:
        """Return the calls that a running process has yet to answer."""
        return [call for call in self._waiting if call] if self.is_open else []

    def write(self, calls: Iterable[tuple[C, list[list[bytes]]]]) -> None:
        """Send calls with their commands in one packet. Run this on the node."""
        commands = []
        for call, own in calls:
            self.calls.append(call)
            commands += own
            self._waiting += [*[None] * (len(own) - 1), call]
        data = b"".join(map(_encode, commands))
        self.process.state.bytes_in += len(data)
        self._session.receive(data)
        self._wake(self._session)

    def _wake(self, _: RedisSession) -> None:
        """Have the session's replies taken at the end of this turn."""
        self.process.awake[self._flush] = None

    def _flush(self) -> None:
        """Pass the session's replies to their calls, and close the connection if the node asks."""
        session = self._session
        if self._is_closed:
            return
        session.drain()
        data = BytesIO(taken := session.take())
        while data.tell() < len(taken):
            reply = _decode(data)
            if not self._waiting:
                self.checker.violate(15, f"no command asked for the reply {reply!r}")
            if call := self._waiting.popleft():
                self.answer(call, reply)
        if session.is_finished:
            self.checker.coverage["connections closed by their node"] += 1
            for call in self.unanswered[:1]:
                self.given_up(call)
            self.close()
        elif session.can_resume:
            self.node.later(100, self._wake, session)

    def answer(self, call: C, reply: Any) -> None:
        """Record the reply to a call."""
        checker = self.checker
        call.reply, call.returned_us = reply, checker.clock.now_us
        checker.note(call)
        if type(reply) is ReplyError:
            checker.coverage[f"replies -{reply.text.split()[0]}"] += 1
            if not reply.text.startswith(self.errors):
                checker.violate(7, f"{call} fails")
            if call.is_unknown:
                self.given_up(call)

    def given_up(self, call: C) -> None:
        """Note that the node has given up a call whose outcome it does not know."""

    def close(self) -> None:
        """Close the connection, so that its unanswered calls never get a reply."""
        if self.is_open:
            self._is_closed = True
            self._session.close()


class Clients:
    """The simulated clients of a run.

    Attributes:
        calls: all calls, in the order in which they were sent.
        has_expired_sessions: a fault has made the sessions of the nodes expire.
    """

    #: A client pauses for up to this long between its calls.
    think_us = 1_500_000

    def __init__(self, site: Site) -> None:
        self.site = site
        self.random = Random(f"{site.seed}:clients")
        self.calls: list[Any] = []
        self.connections: list[Any] = []
        self.has_expired_sessions = False
        self.is_stopped = False

    def start(self, count: int) -> None:
        """Start this number of clients."""
        for _ in range(count):
            self.site.clock.after(self.random.randrange(self.think_us // 4), self._act)

    def nodes(self) -> list[Computer]:
        """Return the nodes to which clients can connect."""
        return self.site.running()

    def _act(self, connection: Connection[Any] | None) -> None:
        """Send a client's next calls unless it is waiting, and schedule its next action."""
        random = self.random
        if self.is_stopped:
            return
        if not (connection and connection.unanswered) and (nodes := self.nodes()):
            if not (connection and connection.is_open) or random.random() < 0.3:
                connection = self.connect(random.choice(nodes), random)
            self.send(connection, random, 0)
        self.site.clock.after(random.randrange(self.think_us), self._act, connection)

    def burst(self, random: Random, count: int, within_us: int, subject: Any = None) -> None:
        """Let `count` new clients send calls through random nodes."""
        for node in random.choices(nodes, k=count) if (nodes := self.nodes()) else ():
            # Calls at the same moment share a turn of their node, and so perhaps a request.
            connection = self.connect(node, random, subject)
            self.send(connection, random, random.randrange(8) * within_us // 8)

    def connect(self, node: Computer, random: Random, subject: Any = None) -> Connection[Any]:
        """Open a connection for calls on `subject`, or on a random one. Add it to `connections`."""
        raise NotImplementedError

    def send(self, connection: Any, random: Random, delay_us: int) -> None:
        """Send random calls after a delay."""
        raise NotImplementedError
