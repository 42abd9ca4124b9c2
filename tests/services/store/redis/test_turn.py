"""Turns of the event loop are shared out: none is long, and every client gets its part of each."""

from collections.abc import Iterator
from typing import Any

import pytest
from services.store.redis.conversation import with_users
from services.store.redis.fake_loop import FakeLoop, FakeTransport
from services.store.redis.fake_router import FakeRouter
from support.resp import encoded

from ringleader.limits import (
    CLIENT_PREAUTH_SLICE_SECONDS,
    CLIENT_PREAUTH_TURN_SLICES,
    CLIENT_SLICE_SECONDS,
    CLIENT_STEP_COMMANDS,
    CLIENTS_CHECKED_PER_TURN,
    CLIENTS_CLOSED_PER_TURN,
    CLIENTS_FRESH_SECONDS,
    CLIENTS_TURN_BYTES,
    CLIENTS_TURN_SECONDS,
    CLIENTS_UNTIMED_BYTES,
)
from ringleader.services.store.redis.server import ClientSettings, RedisConnection, RedisServer
from ringleader.services.store.redis.turn import TurnBudget
from ringleader.services.store.redis.turn_queue import TurnQueue


class Clock:
    """The time moves when a test says so, and by `step_s` whenever somebody looks."""

    def __init__(self, step_s: float = 0.0) -> None:
        self.now_s = 100.0
        self.step_s = step_s

    def __call__(self) -> float:
        self.now_s += self.step_s
        return self.now_s


class TestTurn:
    @pytest.fixture
    def loop(self) -> FakeLoop:
        return FakeLoop()

    @pytest.fixture
    def clock(self) -> Clock:
        return Clock()

    @pytest.fixture
    def turn(self, loop: FakeLoop, clock: Clock) -> TurnBudget:
        return TurnBudget(loop.call_soon, clock)

    def test_a_slice_ends(self, turn: TurnBudget, clock: Clock) -> None:
        assert turn.begin()
        assert not turn.is_over()
        clock.now_s += 0.9 * CLIENT_SLICE_SECONDS
        assert not turn.is_over()
        clock.now_s += 0.2 * CLIENT_SLICE_SECONDS
        assert turn.is_over()

    def test_who_is_due_has_a_slice_in_any_case(self, turn: TurnBudget, clock: Clock) -> None:
        assert turn.begin()
        clock.now_s += 1.0
        assert not turn.begin()
        assert turn.is_over()
        assert turn.begin(is_due=True)
        assert not turn.is_over()

    def test_bytes_are_bounded(self, turn: TurnBudget, loop: FakeLoop) -> None:
        turn.untimed_bytes -= CLIENTS_TURN_BYTES
        assert turn.begin()
        turn.untimed_bytes -= CLIENTS_UNTIMED_BYTES
        assert not turn.begin()
        loop.turn()
        assert turn.begin()

    def test_the_next_turn_has_slices_again(
        self, turn: TurnBudget, clock: Clock, loop: FakeLoop
    ) -> None:
        assert turn.begin()
        clock.now_s += CLIENTS_TURN_SECONDS - CLIENTS_FRESH_SECONDS / 2
        assert not turn.begin(is_late=True)
        assert turn.begin()
        clock.now_s += CLIENTS_FRESH_SECONDS
        assert not turn.begin()
        assert turn.is_over()
        loop.turn()
        assert turn.begin()
        assert not turn.is_over()

    def test_unauthenticated_clients_have_few_and_short_ones(
        self, turn: TurnBudget, clock: Clock
    ) -> None:
        for _ in range(CLIENT_PREAUTH_TURN_SLICES):
            assert turn.begin(is_unauthenticated=True)
            clock.now_s += 1.1 * CLIENT_PREAUTH_SLICE_SECONDS
            assert turn.is_over()
        assert not turn.begin(is_unauthenticated=True)
        assert turn.begin()

    def test_nobody_is_called_until_much_has_come(self, turn: TurnBudget, loop: FakeLoop) -> None:
        assert turn.untimed_bytes == CLIENTS_UNTIMED_BYTES
        assert not loop.soon
        assert not turn.is_over()
        assert turn.untimed_bytes < 0
        assert len(loop.soon) == 1
        loop.turn()
        assert turn.untimed_bytes == CLIENTS_UNTIMED_BYTES

    def test_without_a_loop_it_never_ends(self) -> None:
        turn = TurnBudget(clock_s=Clock(1.0))
        assert turn.begin()
        assert not any(turn.is_over() for _ in range(5))


class Client:
    """One connection of a server whose loop a test turns."""

    def __init__(self, server: RedisServer) -> None:
        self.connection = RedisConnection(server)
        self.transport = FakeTransport(self.connection)
        self.connection.connection_made(self.transport)
        assert self.connection.session is not None
        self.session = self.connection.session

    def send(self, data: bytes) -> None:
        self.connection.data_received(data)

    def read(self) -> bytes:
        self.transport.flush()
        data, self.transport.read = self.transport.read, b""
        return data


class Crowd:
    """A server whose loop is turned by hand; a look at the clock takes a tenth of a slice."""

    def __init__(self, **settings: Any) -> None:
        self.loop = FakeLoop()
        router = FakeRouter()
        self.server = RedisServer(ClientSettings(**with_users(settings)), router, router)
        self.server.loop = self.loop  # type: ignore[assignment]
        clock = Clock(CLIENT_SLICE_SECONDS / 10)
        self.server.state.turn = turn = TurnBudget(self.loop.call_soon, clock)
        self.server.waiting = TurnQueue(turn, self.loop.call_soon, router.clock.now_s)

    def client(self) -> Client:
        return Client(self.server)

    def turns(self, clients: list[Client]) -> Iterator[list[int]]:
        """Turn the loop until nothing is left to do; how many commands each has had, each time."""
        while self.loop.soon:
            before = [client.session.taken_count for client in clients]
            self.loop.turn()
            for client in clients:
                client.transport.flush()
            after = [client.session.taken_count for client in clients]
            yield [new - old for old, new in zip(before, after, strict=True)]


def test_clients_that_leave_together_are_closed_in_several_turns() -> None:
    crowd = Crowd()
    clients = [crowd.client() for _ in range(2 * CLIENTS_CLOSED_PER_TURN + 1)]
    stays_open = [client.connection.eof_received() for client in clients]
    assert stays_open == [not client.transport.closing for client in clients]
    counts = [sum(client.transport.closing for client in clients)]
    while crowd.loop.soon:
        crowd.loop.turn()
        counts.append(sum(client.transport.closing for client in clients))
    assert counts == [CLIENTS_CLOSED_PER_TURN, 2 * CLIENTS_CLOSED_PER_TURN, len(clients)]


def test_the_replies_to_several_clients_are_written_together() -> None:
    crowd = Crowd()
    first, second, gone = crowd.client(), crowd.client(), crowd.client()
    for _ in range(2):
        first.send(encoded("ECHO", "a"))
        assert first.read() == b"$1\r\na\r\n", "a client that is alone does not wait"
    for client, word in ((second, "b"), (gone, "c"), (first, "d"), (first, "e")):
        client.send(encoded("ECHO", word))
        assert client.read() == b""
    gone.connection.connection_lost(None)
    crowd.loop.turn()
    assert [first.read(), second.read()] == [b"$1\r\nd\r\n$1\r\ne\r\n", b"$1\r\nb\r\n"]
    assert gone.read() == b""
    assert not crowd.loop.soon


#: In a turn of so many looks at the clock, a portion between any two.
MOST = 10 * CLIENT_STEP_COMMANDS * round(CLIENTS_TURN_SECONDS / CLIENT_SLICE_SECONDS)


class TestFloods:
    def test_a_client_gets_a_slice_of_each_turn(self) -> None:
        crowd = Crowd()
        client = crowd.client()
        count = 80_000  # more than is read ahead
        client.send(encoded("PING") * count)
        slice_max = 12 * CLIENT_STEP_COMMANDS
        assert client.session.taken_count <= slice_max
        assert not client.transport.reading
        taken = [counts[0] for counts in crowd.turns([client])]
        assert max(taken) <= slice_max
        assert client.session.taken_count == count
        assert client.read() == b"+PONG\r\n" * count
        assert client.transport.reading

    def test_chunks_of_one_turn_share_it(self) -> None:
        """libuv hands over up to 32 chunks of a connection in one turn."""
        crowd = Crowd()
        client = crowd.client()
        for _ in range(32):
            client.send(encoded("PING") * 1000)
        assert client.session.taken_count <= MOST
        for _ in crowd.turns([client]):
            pass
        assert client.read() == b"+PONG\r\n" * 32_000

    def test_all_go_on_alike_and_who_asks_little_goes_first(self) -> None:
        crowd = Crowd()
        clients = [crowd.client() for _ in range(30)]
        for client in clients:
            client.send(encoded("PING") * 5000)
        other = crowd.client()
        other.send(encoded("PING"))
        turns = crowd.turns([*clients, other])
        counts = next(turns)
        assert counts[-1] == 1
        assert other.read() == b"+PONG\r\n"
        assert sum(counts) <= MOST
        for _ in turns:
            had = [client.session.taken_count for client in clients]
            assert max(had) - min(had) <= 4 * 12 * CLIENT_STEP_COMMANDS
        assert [client.session.taken_count for client in clients] == [5000] * 30

    @pytest.mark.ci
    def test_unauthenticated_clients_get_little_of_a_turn(self) -> None:
        crowd = Crowd(password="p")
        friend = crowd.client()
        friend.send(encoded("AUTH", "p"))
        anonymous_clients = [crowd.client() for _ in range(50)]
        for anonymous in anonymous_clients:
            anonymous.send(b"PING\r\n" * 600)
        friend.send(encoded("PING"))
        turns = crowd.turns([*anonymous_clients, friend])
        for _ in range(100):
            *counts, _ = next(turns)
            assert sum(counts) <= 2 * CLIENT_PREAUTH_TURN_SLICES
        assert friend.read() == b"+OK\r\n+PONG\r\n"
        anonymous_clients[-1].send(encoded("AUTH", "p"))
        for _ in turns:
            pass
        assert anonymous_clients[-1].read().endswith(b"-NOAUTH Authentication required.\r\n+OK\r\n")

    def test_many_clients_are_looked_at_in_several_turns(self) -> None:
        crowd = Crowd(idle_s_max=10)
        clients = [crowd.client() for _ in range(3 * CLIENTS_CHECKED_PER_TURN)]
        for client in clients:
            client.send(b"*2\r\n$4\r\nECHO\r\n$1000\r\n" + b"x" * 500)
        checked: list[RedisConnection] = []

        class Spy:
            """Records the checks of a connection, whose compiled methods cannot be replaced."""

            def __init__(self, connection: RedisConnection) -> None:
                self.connection = connection

            def __getattr__(self, name: str) -> Any:
                if name == "check":
                    checked.append(self.connection)
                return getattr(self.connection, name)

        connections: dict[int, Any] = crowd.server.connections
        connections.update({number: Spy(one) for number, one in connections.items()})
        for _ in range(5):
            crowd.server._sweep()
            assert len(checked) <= CLIENTS_CHECKED_PER_TURN
            while crowd.loop.soon:
                before = len(checked)
                crowd.loop.turn()
                assert len(checked) - before <= CLIENTS_CHECKED_PER_TURN
            assert checked == [client.connection for client in clients]
            checked.clear()
        assert crowd.server.state.held_bytes > 500 * len(clients)

    @pytest.mark.ci
    def test_slow_commands_are_counted_one_by_one(self) -> None:
        crowd = Crowd()
        client = crowd.client()
        client.send(encoded("COMMAND") * 40)
        assert client.session.taken_count - client.session.unanswered_count <= 12
        for _ in crowd.turns([client]):
            pass
        assert not client.session.unanswered_count
