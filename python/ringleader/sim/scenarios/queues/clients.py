"""Simulates the clients of task queues, which speak RESP to the Redis sessions of any node."""

from __future__ import annotations

from collections import deque
from io import BytesIO
from random import Random
from typing import Any, Final

from ringleader.runtime.base.replies import ReplyError
from ringleader.services.store.redis.session import RedisSession
from ringleader.sim.scenarios.cluster.computer import Computer, Site
from ringleader.sim.scenarios.cluster.process import COMMAND_TIMEOUT_S
from ringleader.sim.scenarios.queues.calls import STOPPED, Kind, Queue, QueueCall

#: The queues of database 0 lie in the two halves of the first split.
QUEUES: Final = (Queue(1, b"jobs"), Queue(0, b"b"), Queue(0, b"a"))
_WEIGHTS: Final = {
    Kind.PUSH: 7,
    Kind.POP: 3,
    Kind.BLOCKING_POP: 4,
    Kind.READ: 1,
    Kind.TRANSACTION: 2,
    Kind.SCRIPT: 5,
    Kind.SCRIPT_IN_TRANSACTION: 1,
    Kind.READING_SCRIPT: 2,
    Kind.STOPPED_SCRIPT: 1,
}
#: The errors that a fault may cause. Any other error is a bug.
_ERRORS: Final = ("UNCERTAIN", "CLUSTERDOWN", "TRYAGAIN", STOPPED)
THINK_US: Final = 1_500_000
#: The share of the connections with a blocking pop that their client closes early.
CLOSE_RATE: Final = 0.4
#: A node repeats a request for at least this long. Its clock may be fast.
PATIENCE_US: Final = round(0.9e6 * COMMAND_TIMEOUT_S)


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


class Connection:
    """A client's connection to the process that now runs on a node. It serves one queue.

    Attributes:
        calls: the calls that were sent, in order.
    """

    def __init__(self, clients: QueueClients, node: Computer, queue: Queue) -> None:
        self.clients = clients
        self.node = node
        self.queue = queue
        self.process = process = node.process
        self.calls: list[QueueCall] = []
        self._is_closed = False
        #: For each command without a reply: its call, if it is the last command of that call.
        self._waiting: deque[QueueCall | None] = deque()
        self._session = RedisSession(process.state, self._wake)
        self._session.select(queue.database)

    @property
    def is_alive(self) -> bool:
        """Return whether the connection's process is still running."""
        return self.node.up and self.node.process is self.process

    @property
    def is_open(self) -> bool:
        """Return whether the connection can take more calls."""
        return self.is_alive and not self._is_closed

    @property
    def unanswered(self) -> list[QueueCall]:
        """Return the calls that a running process has yet to answer."""
        return [call for call in self._waiting if call] if self.is_open else []

    def send(self, kinds: list[Kind], timeout_s: float) -> None:
        """Send calls in one packet, without waiting for earlier replies. Run this on the node."""
        if not self.is_open:
            return
        clients, commands = self.clients, []
        for kind in kinds:
            name, now_us = b"e%d" % len(clients.calls), clients.site.clock.now_us
            after = self.calls[-1] if self.calls else None
            call = QueueCall(name, kind, self.queue, self.node.id, now_us, after)
            call.is_alone = len(kinds) == 1 and not self._waiting
            clients.calls.append(call)
            self.calls.append(call)
            own = call.commands(timeout_s)
            commands += own
            self._waiting += [*[None] * (len(own) - 1), call]
        self._session.receive(b"".join(map(_encode, commands)))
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
                self.clients.site.checker.violate(15, f"no command asked for the reply {reply!r}")
            if call := self._waiting.popleft():
                self._answer(call, reply)
        if session.is_finished:
            self.clients.site.checker.coverage["connections closed by their node"] += 1
            for call in self.unanswered[:1]:
                self.clients.check_patience(call)
            self.close()
        elif session.can_resume:
            self.node.later(100, self._wake, session)

    def _answer(self, call: QueueCall, reply: Any) -> None:
        """Record the reply to a call."""
        checker = self.clients.site.checker
        if call.kind is Kind.SCRIPT_IN_TRANSACTION and type(reply) is list:
            reply = reply[0] if type(reply[0]) is ReplyError else reply
        call.reply, call.returned_us = reply, checker.clock.now_us
        checker.note(call)
        if type(reply) is ReplyError:
            checker.coverage[f"replies -{reply.text.split()[0]}"] += 1
            if not reply.text.startswith(_ERRORS):
                checker.violate(7, f"{call} fails")
            if call.is_unknown:
                self.clients.check_patience(call)

    def close(self) -> None:
        """Close the connection, so that its unanswered calls never get a reply."""
        if self.is_open:
            self._is_closed = True
            self._session.close()


class QueueClients:
    """The simulated clients of a run. Each sends a few calls, and waits until they have ended.

    Attributes:
        calls: all calls, in the order in which they were sent.
        has_expired_sessions: a fault has made the sessions of the nodes expire.
    """

    def __init__(self, site: Site) -> None:
        self.site = site
        self.random = Random(f"{site.seed}:clients")
        self.calls: list[QueueCall] = []
        self.connections: list[Connection] = []
        self.has_expired_sessions = False
        self.is_stopped = False

    def start(self, count: int) -> None:
        """Start this number of clients."""
        for _ in range(count):
            self.site.clock.after(self.random.randrange(THINK_US // 4), self._act)

    def nodes(self) -> list[Computer]:
        """Return the running nodes that know of the queues' database."""
        return [node for node in self.site.running() if node.process.router.shard_of_database]

    def _act(self, connection: Connection | None) -> None:
        """Send a client's next calls unless it is waiting, and schedule its next action."""
        random = self.random
        if self.is_stopped:
            return
        if not (connection and connection.unanswered) and (nodes := self.nodes()):
            if not (connection and connection.is_open) or random.random() < 0.3:
                connection = self._connect(random.choice(nodes), random.choice(QUEUES))
            self._send(connection, random, 0)
        self.site.clock.after(random.randrange(THINK_US), self._act, connection)

    def burst(self, queue: Queue, random: Random, count: int, within_us: int) -> None:
        """Let `count` new clients send calls for one queue through random nodes."""
        for node in random.choices(nodes, k=count) if (nodes := self.nodes()) else ():
            # Calls at the same moment share a turn of their node, and so perhaps a request.
            self._send(self._connect(node, queue), random, random.randrange(8) * within_us // 8)

    def _connect(self, node: Computer, queue: Queue) -> Connection:
        """Open a new connection."""
        self.connections.append(Connection(self, node, queue))
        return self.connections[-1]

    def _send(self, connection: Connection, random: Random, delay_us: int) -> None:
        """Send one or two packets of random calls, and perhaps give up a blocking pop."""
        node = connection.node
        for _ in range(random.choice((1, 1, 2))):
            kinds = random.choices([*_WEIGHTS], [*_WEIGHTS.values()], k=random.choice((1, 1, 1, 3)))
            node.later(delay_us, connection.send, kinds, random.choice((0.2, 1.5)))
            if Kind.BLOCKING_POP in kinds and random.random() < CLOSE_RATE:
                node.later(
                    delay_us + random.randrange(10 ** random.randint(3, 6)), connection.close
                )
            delay_us += random.choice((300, 30_000))

    def check_patience(self, call: QueueCall) -> None:
        """Check that a node which gives up a call had a reason not to repeat its request."""
        kinds = (Kind.READ,) if call.queue.database else (Kind.READ, Kind.PUSH)
        has_id = call.is_alone and call.kind not in kinds
        is_early = self.site.clock.now_us < call.invoked_us + PATIENCE_US
        is_member = call.node in self.site.checker.map.nodes
        if has_id and is_early and is_member and not self.has_expired_sessions:
            self.site.checker.violate(17, f"{call} is given up before its timeout")

    def excuse_losses(self) -> None:
        """Note for each call without a reply whether it may have lost an element.

        A blocking pop may do that only if its node has stopped, or its session has expired.
        """
        for connection in self.connections:
            for call in connection.calls:
                is_safe = call.kind is Kind.BLOCKING_POP and connection.is_alive
                call.may_lose = not is_safe or self.has_expired_sessions
