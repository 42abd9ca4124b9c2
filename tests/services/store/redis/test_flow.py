"""A connection's replies in flight are bounded in bytes, and its end is told from a timeout."""

import pytest
from services.store.redis.conversation import Talk, replies_in
from services.store.redis.fake_loop import FakeLoop, FakeTransport
from services.store.redis.fake_router import FakeRouter
from support.resp import encoded

from ringleader import limits
from ringleader.runtime.groups.shedding import ABANDONED, OVERLOADED
from ringleader.services.store.redis.server import ClientSettings, RedisConnection, RedisServer


class Timed(Talk):
    def __init__(self) -> None:
        self.now_s = 1000.0
        super().__init__(FakeRouter(deferred=True, defers_reads=True), clock_s=lambda: self.now_s)


def test_connections_share_the_bytes_of_their_node_and_each_goes_on() -> None:
    first = Timed()
    talks = [Talk(first.router, state=first.state) for _ in range(50)]
    for talk in talks:
        talk.session.receive(encoded("GET", "a") * 100)
    shared = limits.CLIENTS_READS_BYTES_TARGET // limits.CLIENT_REPLY_BYTES_FIRST
    assert first.router.begun_count == shared + 50
    assert talks[-1].commit() == [None] * 100
    for talk in talks[:-1]:
        talk.session.ending.close()
    assert first.state.reply_pool.free_bytes == limits.CLIENTS_READS_BYTES_TARGET


def test_a_pipeline_of_slow_commands_keeps_the_queue_short() -> None:
    talk, widths = Timed(), []
    talk.session.receive(encoded("GET", "a") * 3000)
    while talk.router.is_dirty:
        widths.append(sum(map(len, talk.router.queues)))
        talk.now_s += widths[-1] * 0.002
        talk.router.commit()
        talk.session.drain()
    assert sum(widths) == 3000
    assert 0.2 < max(widths) * 0.002 < 0.3


@pytest.mark.parametrize(
    ("waited_s", "stalled_s", "unread_s", "gives_up"),
    [(0.5, 0, 0, False), (1, 0, 0, True), (2, 2, 0, False), (2, 0, 2, False)],
    ids=["closes soon", "times out", "the node has stalled", "the socket was not read"],
)
def test_a_client_that_leaves_after_a_wait_has_given_up(
    waited_s: float, stalled_s: float, unread_s: float, gives_up: bool
) -> None:
    talk = Timed()
    talk.session.receive(encoded("SET", "a", 1, "GET") * 100)
    assert talk.session.admission.is_full
    assert not talk.session.must_pause()  # or its end would not be seen
    talk.now_s, talk.router.unpolled_s = 1000 + waited_s, stalled_s
    talk.session.ending.client_left(1000 + unread_s)
    talk.session.ending.end()
    assert talk.session.origin.has_given_up == gives_up
    assert talk.session.state.dropped_commands == (100 - 32) * gives_up
    assert talk.commit().count(ABANDONED.text) == (100 - 32) * gives_up
    assert talk.router.begun_count == (32 if gives_up else 100)


@pytest.mark.parametrize(
    ("silent_s", "has_unread", "gives_up"),
    [(0.3, False, False), (2, True, False), (2, False, True)],
)
def test_a_half_closed_pipeline_goes_on_while_it_is_answered(
    silent_s: float, has_unread: bool, gives_up: bool
) -> None:
    router, now_s = FakeRouter(deferred=True), 1000.0
    server = RedisServer(ClientSettings(), router, router)
    server.loop = FakeLoop()  # type: ignore[assignment]
    server.state.clock_s = lambda: now_s
    connection = RedisConnection(server)
    connection.connection_made(FakeTransport(connection))
    assert (session := connection.session) is not None
    connection.data_received(encoded("SET", "a", 1, "EX", 9) * 1000)
    now_s += 2
    router.commit()
    connection.flush()
    if has_unread:
        connection.pause_writing()
    now_s += silent_s
    connection.eof_received()
    assert session.origin.has_given_up == gives_up


def connected(router: FakeRouter) -> tuple[RedisServer, RedisConnection]:
    server = RedisServer(ClientSettings(), router, router)
    server.loop = FakeLoop()  # type: ignore[assignment]
    connection = RedisConnection(server)
    connection.connection_made(FakeTransport(connection))
    return server, connection


def test_the_writes_of_a_client_whose_socket_is_lost_go_on_and_its_reads_do_not() -> None:
    router = FakeRouter(deferred=True, shard_count=1)
    server, connection = connected(router)
    connection.data_received((encoded("RPUSH", "q", 1, 2) + encoded("LLEN", "q")) * 100)
    assert router.begun_count == 64
    connection.connection_lost(ConnectionResetError())
    while server.connections:
        assert router.is_dirty or server.loop.soon
        router.commit()
        server.flush()
        server.loop.turn()  # a busy machine ends the client's slice early
    assert router.stores[0].read([b"LLEN", b"q"]) == 200
    assert (router.begun_count, server.connections, server.state.dropped_commands) == (132, {}, 0)


@pytest.mark.parametrize("hides_failover", [False, True])
def test_a_sender_that_half_closes_after_a_wait_gets_a_reply_to_each_command(
    hides_failover: bool,
) -> None:
    router, now_s = FakeRouter(deferred=True), 1000.0
    server = RedisServer(ClientSettings(), router, router)
    server.loop = FakeLoop()  # type: ignore[assignment]
    server.state.clock_s, server.state.policy.hides_failover = lambda: now_s, hides_failover
    connection = RedisConnection(server)
    connection.connection_made(transport := FakeTransport(connection))
    connection.data_received(encoded("RPUSH", "q", 1, 2) * 20_000)
    now_s += 2
    assert connection.eof_received()
    (_, first), *others = next(filter(None, router.queues))
    first.resolve(2)
    for _, waiter in others:
        waiter.resolve(ABANDONED)
    for _ in range(100):
        server.flush()
        server.loop.turn()
        assert len(transport.unread) <= 2 * limits.CLIENT_OUTPUT_TURN_BYTES
        transport.flush()
    assert replies_in(transport.read) == [2] + [ABANDONED.text] * 19_999
    assert (transport.closing, server.state.dropped_commands) == (True, 19_999)


def test_the_port_accepts_little_while_many_wait_at_an_overloaded_gate() -> None:
    server, _ = connected(router := FakeRouter())
    gate = server.state.gates[0, True]
    gate._queue.update(dict.fromkeys(range(limits.CLIENTS_CLOSED_PER_TURN)))
    assert server._wants_more()
    gate.overloaded_s = router.clock.now_s()
    assert not server._wants_more()
    gate._queue.popitem()
    assert server._wants_more()


def test_nothing_begins_behind_a_refusal_that_closes_the_connection() -> None:
    talk = Timed()
    talk.state.policy.hides_failover = True
    talk.session.receive(encoded("INCR", "a"))
    ((_, waiter),) = next(filter(None, talk.router.queues))
    waiter.resolve(OVERLOADED)
    talk.session.receive(encoded("INCR", "a"))
    assert (talk.router.begun_count, talk.session.ending.is_finished) == (1, True)
    assert (talk.session.origin.has_given_up, talk.state.dropped_commands) == (True, 1)


def test_a_refusal_that_the_client_has_muted_is_counted() -> None:
    talk = Timed()
    talk.session.receive(encoded("CLIENT", "REPLY", "OFF") + encoded("INCR", "a") * 2)
    (_, first), (_, second) = next(filter(None, talk.router.queues))
    first.resolve(1)
    second.resolve(OVERLOADED)
    assert talk.state.dropped_commands == 1


def test_a_client_can_give_up_while_it_waits_for_its_turn() -> None:
    talk = Timed()
    talk.session.hold(encoded("INCR", "a"))
    assert not talk.session.must_pause()
    talk.now_s += 2
    talk.session.ending.client_left(0)
    assert (talk.commit(), talk.router.begun_count) == ([ABANDONED.text], 0)


def test_a_waiting_client_is_read_only_a_little_further() -> None:
    talk = Timed()
    talk.session.receive(encoded("GET", "a") * (limits.CLIENT_READ_AHEAD_BYTES // 10))
    assert talk.session.must_pause()
