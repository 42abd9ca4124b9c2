"""GETs read a leader's keys directly, and stay linearizable. Those of a turn share one check."""

from unittest import mock

import pytest
from services.store.redis.fake_loop import FakeLoop, FakeTransport
from services.store.redis.fake_router import FakeRouter
from support.node_group import NodeGroup
from support.resp import encoded

from ringleader.services.store.redis.server import ClientSettings, RedisConnection, RedisServer

GET = encoded("GET", "k")


class Clients:
    """Two connections to the leader, whose input goes through a batch. The key k is "old"."""

    def __init__(self) -> None:
        self.group = NodeGroup()
        self.group.lead("a")
        self.node = self.group["a"]
        self.write("SET", "k", "old")
        self.loop = FakeLoop()
        router = self.node.router
        self.checks = router.leased_reader = mock.Mock(wraps=router.leased_reader)
        self.server = RedisServer(ClientSettings(), self.node.router, FakeRouter())
        self.server.loop = self.loop  # type: ignore[assignment]
        self.first, self.second, other = self._connect(), self._connect(), self._connect()
        other.connection.data_received(encoded("PING"))  # a client that is alone is not batched
        self.loop.turn()

    def _connect(self) -> FakeTransport:
        transport = FakeTransport(RedisConnection(self.server))
        transport.connection.connection_made(transport)
        return transport

    def make_alone(self) -> None:
        """Leave one client, whose input is executed at once."""
        self.second = self.first
        self.send(encoded("PING"))
        self.loop.turn()
        self.first.unread = b""

    def write(self, *args: str) -> None:
        self.node.ask(*args)
        self.group.settle()

    def send(self, data: bytes) -> None:
        for each in dict.fromkeys([self.first, self.second]):
            each.connection.data_received(data)

    def replies(self) -> bytes:
        """Run the node, and return what each of the two clients has received."""
        for _ in range(3):
            self.loop.turn()
            self.group.settle()
        assert self.first.unread == self.second.unread
        return self.first.unread


@pytest.fixture
def clients() -> Clients:
    return Clients()


def test_a_batch_checks_the_lease_once_and_counts_each_read(clients: Clients) -> None:
    replica = clients.node.shards[0]
    replica.reads = 0
    with mock.patch.object(replica, "read", wraps=replica.read) as read:
        clients.send(GET + GET)
        assert clients.replies() == b"$3\r\nold\r\n" * 2
    assert (clients.checks.call_count, read.call_count, replica.reads) == (1, 0, 4)
    assert clients.server.state.stats.section()["cmdstat_get"].startswith("calls=4,")


def test_a_lone_get_is_answered_at_once_and_counted(clients: Clients) -> None:
    clients.make_alone()
    replica = clients.node.shards[0]
    replica.reads = 0
    clients.send(GET + encoded("GET", "missing"))
    assert clients.first.unread == b"$3\r\nold\r\n$-1\r\n"
    counts = replica.machine.key_counts
    assert (clients.checks.call_count, replica.reads, counts.hits, counts.misses) == (1, 2, 1, 1)


@pytest.mark.parametrize("is_alone", [False, True])
def test_a_leader_that_was_stopped_does_not_answer_from_its_keys(
    clients: Clients, is_alone: bool
) -> None:
    if is_alone:
        clients.make_alone()
    group = clients.group
    clients.node.up = False
    for _ in range(60):
        group.tick()
    written = group["b"].ask("SET", "k", "new")
    group.tick(60)
    assert written == ["OK"]
    clients.node.up = True
    clients.send(GET)
    clients.loop.turn()
    assert not clients.first.unread
    group.tick(30)
    assert clients.replies() == b"$3\r\nnew\r\n"


def test_an_expired_key_is_not_returned(clients: Clients) -> None:
    clients.write("SET", "k", "v", "PX", "50")
    clients.node.time.wall += 60
    clients.send(GET)
    assert clients.replies() == b"$-1\r\n"


def test_a_hash_is_an_error(clients: Clients) -> None:
    clients.write("DEL", "k")
    clients.write("HSET", "k", "f", "v")
    clients.send(GET)
    assert clients.replies().startswith(b"-WRONGTYPE")


def test_long_values_are_answered(clients: Clients) -> None:
    clients.write("SET", "k", "v" * 2000)
    clients.send(GET + GET)
    assert clients.replies() == b"$2000\r\n%b\r\n" % (b"v" * 2000) * 2


def test_a_read_follows_the_earlier_write_of_its_connection(clients: Clients) -> None:
    clients.send(encoded("SET", "k", "new"))
    clients.send(GET)
    assert clients.replies() == b"+OK\r\n$3\r\nnew\r\n"


def test_later_input_does_not_overtake_a_batch(clients: Clients) -> None:
    clients.send(GET + GET[:-3])
    clients.send(GET[-3:] + encoded("PING"))
    assert clients.replies() == b"$3\r\nold\r\n" * 2 + b"+PONG\r\n"


@pytest.mark.parametrize("how", ["eof_received", "end"])
def test_a_read_is_answered_if_the_input_ends_before_its_batch(clients: Clients, how: str) -> None:
    clients.send(GET)
    for each in clients.first, clients.second:
        getattr(each.connection, how)()
    assert clients.replies() == b"$3\r\nold\r\n"
    assert clients.first.closing


def test_a_read_in_a_transaction_is_queued(clients: Clients) -> None:
    clients.send(encoded("MULTI"))
    clients.loop.turn()
    clients.send(GET)
    assert clients.replies() == b"+OK\r\n+QUEUED\r\n"


def test_reads_are_not_deferred_while_another_node_answers_them(clients: Clients) -> None:
    clients.group.lead("b")
    clients.group.tick(3)
    clients.send(GET)
    assert clients.replies() == b"$3\r\nold\r\n"
    before = clients.node.router.forwarded
    clients.send(GET)
    assert clients.node.router.forwarded == before + 2
