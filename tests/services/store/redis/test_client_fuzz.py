"""A connection under any order of events: bytes, commits, a full socket, ends, kills."""

import contextlib
import itertools
from unittest import mock

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule
from services.store.redis.conversation import Error, replies_in
from services.store.redis.fake_loop import FakeLoop, FakeTransport, Log
from services.store.redis.fake_router import FakeCoordinator, FakeRouter
from support.resp import encoded

from ringleader.limits import CLIENT_SLICE_SECONDS
from ringleader.runtime.users import Users
from ringleader.services.store.redis.requests import RequestLimits
from ringleader.services.store.redis.server import ClientSettings, RedisConnection, RedisServer
from ringleader.services.store.redis.turn import TurnBudget

COMMANDS = [
    encoded(*text.split())
    for text in (
        "SET a 1",
        "SET b 2",
        "GET a",
        "GET big",
        "MGET a b c big",
        "MSET a 1 b 2",
        "INCR n",
        "PING",
        "HELLO 3",
        "HELLO 2",
        "CLIENT ID",
        "MULTI",
        "EXEC",
        "WATCH a",
        "DISCARD",
        "RESET",
        "CLIENT REPLY SKIP",
        "NOPE",
        "KEYS *",
        "COMMAND",
        "AUTH p",
    )
]
#: Everything happens in small portions, so that there are several.
SMALL = {
    "output.CLIENT_OUTPUT_TURN_BYTES": 3000,
    "session.CLIENT_OUTPUT_TURN_BYTES": 3000,
    "session.CLIENT_STEP_COMMANDS": 3,
    "requests.CLIENT_STEP_COMMANDS": 3,
    "turn.CLIENTS_UNTIMED_BYTES": 300,
}


class ConnectionMachine(RuleBasedStateMachine):
    """Whatever happens: no fault, no reply without its command, nothing stuck."""

    password = ""

    def __init__(self) -> None:
        super().__init__()
        self.small = contextlib.ExitStack()
        for name, value in SMALL.items():
            self.small.enter_context(mock.patch(f"ringleader.services.store.redis.{name}", value))
        self.log = Log()
        self.router = FakeRouter(deferred=True)
        self.server = RedisServer(
            ClientSettings(
                users=Users(self.password),
                unanswered_max=8,
                output_bytes_max=2**20,
                requests=RequestLimits(bulk_bytes_max=10_000),
            ),
            self.router,
            self.router,
            logger=self.log,
        )
        self.server.state.transactions = FakeCoordinator(self.router)  # type: ignore[assignment]
        self.loop = FakeLoop()
        self.server.loop = self.loop  # type: ignore[assignment]
        # Each look at the clock takes so long that a client's time is soon over.
        clock = itertools.count(1)
        turn = TurnBudget(self.loop.call_soon, lambda: next(clock) * CLIENT_SLICE_SECONDS / 3)
        self.server.state.turn = turn
        self.connection = RedisConnection(self.server)
        self.transport = FakeTransport(self.connection)
        self.connection.connection_made(self.transport)
        self.ended = False
        if self.password:
            self.connection.data_received(encoded("AUTH", self.password))
        self.connection.data_received(encoded("SET", "big", "x" * 1500))

    def alive(self) -> bool:
        return not self.transport.lost and not self.ended

    @precondition(alive)
    @rule(
        pieces=st.lists(st.sampled_from(COMMANDS), min_size=1, max_size=12), cut=st.integers(0, 99)
    )
    def send(self, pieces: list[bytes], cut: int) -> None:
        """What a socket holds arrives though reading was paused a moment ago."""
        data = b"".join(pieces)
        at = len(data) * cut // 100
        for piece in (data[:at], data[at:]):
            if piece and not self.transport.closing:
                self.connection.data_received(piece)

    @precondition(alive)
    @rule(data=st.one_of(st.binary(min_size=1, max_size=8), st.sampled_from([b"*x\r\n", b"\r\n"])))
    def send_rubbish(self, data: bytes) -> None:
        if not self.transport.closing:
            self.connection.data_received(data)

    @rule()
    def commit(self) -> None:
        self.router.commit()

    @rule()
    def turn(self) -> None:
        self.loop.turn()

    @rule()
    def client_reads(self) -> None:
        self.transport.flush()

    @precondition(alive)
    @rule()
    def end_of_input(self) -> None:
        if not self.transport.closing:
            self.ended = True
            if not self.connection.eof_received():
                self.transport.close()

    @precondition(alive)
    @rule()
    def time_passes(self) -> None:
        self.loop.now_s += 20
        self.connection.check(self.loop.now_s)

    @precondition(lambda self: self.connection.session is not None)
    @rule()
    def kill(self) -> None:
        assert self.connection.session is not None
        self.connection.session.kill()

    @precondition(alive)
    @rule(is_throttled=st.booleans())
    def others_hold_much(self, is_throttled: bool) -> None:
        self.connection.set_throttled(is_throttled)

    @precondition(alive)
    @rule()
    def drain(self) -> None:
        self.connection.end()

    @precondition(lambda self: not self.transport.lost)
    @rule(forced=st.booleans())
    def lose(self, forced: bool) -> None:
        if self.transport.closing or forced:
            self.transport.lost = self.transport.closing = True
            self.connection.connection_lost(None)

    @invariant()
    def no_fault(self) -> None:
        assert not self.log.errors

    @invariant()
    def paused_as_the_session_wants(self) -> None:
        session = self.connection.session
        if session is not None and not session.closing and not self.transport.closing:
            assert self.transport.reading is not session.must_pause()

    def teardown(self) -> None:
        """When all is committed and read, nothing is left unanswered."""
        self.connection.set_throttled(False)
        session = self.connection.session
        # A turn may begin only one command, and a command has at least four bytes.
        for _ in range(200 + (session.buffered_bytes // 4 if session else 0)):
            self.router.commit()
            self.loop.turn()
            self.transport.flush()
        self.small.close()
        self.no_fault()
        session = self.connection.session
        if session is not None and not self.transport.closing:
            assert not session.unanswered_count
            assert not session.working_bytes
            assert not session.admission.is_full
            assert self.transport.reading
        if not self.transport.closing:
            replies = replies_in(self.transport.read)
            assert replies[0] == b"OK"


class UnauthenticatedMachine(ConnectionMachine):
    """The same where there is a password, which RESET makes it forget."""

    password = "p"


ConnectionMachine.TestCase.settings = UnauthenticatedMachine.TestCase.settings = settings(
    max_examples=150, stateful_step_count=40, deadline=None
)
TestConnection = ConnectionMachine.TestCase
TestConnection.pytestmark = pytest.mark.ci
TestUnauthenticated = UnauthenticatedMachine.TestCase
TestUnauthenticated.pytestmark = pytest.mark.ci


@given(st.lists(st.binary(min_size=1, max_size=50), max_size=20))
def test_any_bytes_end_in_an_error_or_go_on(pieces: list[bytes]) -> None:
    machine = ConnectionMachine()
    for piece in pieces:
        if not machine.transport.closing:
            machine.connection.data_received(piece)
    for _ in range(50):
        machine.router.commit()
        machine.loop.turn()
        machine.transport.flush()
    assert not machine.log.errors
    machine.small.close()
    replies = replies_in(machine.transport.read)
    if machine.transport.closing:
        assert isinstance(replies[-1], Error)
        assert replies[-1].startswith("ERR Protocol error: ")
    else:
        machine.connection.data_received(b"\r\n" * 2)
