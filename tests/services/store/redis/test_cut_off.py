"""A node that is cut off sends its clients away at once, and lets none of them repeat a write."""

import pytest
from services.store.redis.conversation import replies_in
from services.store.redis.fake_loop import FakeLoop, FakeTransport
from services.store.redis.fake_router import FakeRouter
from services.store.redis.nodes import KEYS, Cluster
from support.resp import encoded

from ringleader.services.store.redis import cut_off
from ringleader.services.store.redis.cut_off import CutOffClients
from ringleader.services.store.redis.server import ClientSettings, RedisConnection, RedisServer

ASK = "SENTINEL get-master-addr-by-name demo"
#: A command of `Cluster` times out after 100 ticks, and a transaction has 50 more for its outcome.
AT_ONCE, AFTER_A_QUERY = 3, 55


class Node:
    """The client port of a node, which is cut off from the databases in `lost`."""

    def __init__(self, router, state=None, time_out=None):
        self.server = RedisServer(ClientSettings(), router, router)
        self.server.loop, self.server.state = FakeLoop(), state or self.server.state
        self.lost, self.timed_out = router.cut_off, []
        self.clients = CutOffClients(
            self.lost.__contains__,
            self.server.connections,
            time_out or self.timed_out.append,
            self.server.loop.call_soon,
            lambda event, **fields: None,
        )

    def connect(self, lines, host="10.9.9.9"):
        """Return the socket of a new client, which has sent these commands as one pipeline."""
        connection = RedisConnection(self.server)
        connection.connection_made(transport := FakeTransport(connection, host))
        commands = [[KEYS.get(word, word) for word in line.split()] for line in lines.split(";")]
        connection.data_received(b"".join(encoded(*args) for args in commands))
        self.turn()
        return transport

    def turn(self):
        self.server.flush()
        self.server.loop.turn()

    def poll(self):
        self.clients.poll((0, 3))
        while self.server.loop.soon:
            self.turn()


def read(client):
    client.flush()
    return replies_in(client.read)


class TestWhoIsSentAway:
    @pytest.fixture
    def router(self):
        (router := FakeRouter(deferred=True)).databases.open(3, lambda why: None)
        router.commit()
        return router

    @pytest.fixture
    def node(self, router, monkeypatch):
        monkeypatch.setattr(cut_off, "CLIENTS_CHECKED_PER_TURN", 2)
        return Node(router)

    def test_only_the_clients_of_its_lost_databases(self, node):
        closed = [node.connect(it) for it in ("PING", "SUBSCRIBE news", "SELECT 5")]
        kept = [node.connect(it) for it in ("READONLY", "SELECT 3", "SUBSCRIBE +sdown")]
        node.poll()
        assert not any(it.closing for it in closed + kept)
        node.lost.add(0)
        node.poll()
        assert all(it.closing for it in closed)
        assert not any(it.closing for it in kept)
        node.lost.add(3)
        node.poll()
        assert [it.closing for it in kept] == [False, True, False]
        assert node.timed_out == [0, 3]

    def test_a_write_in_flight_is_answered_also_to_a_client_of_sentinel(self, node, router):
        node.poll()
        plain = node.connect("INCR a")
        node.connect(ASK)
        moving, reading = node.connect("INCR b"), node.connect("BLPOP c 0")
        node.lost.add(0)
        node.poll()
        assert [it.closing for it in (plain, moving, reading)] == [False, False, True]
        router.commit()
        node.turn()
        assert [(read(it), it.closing) for it in (plain, moving)] == [([1], True)] * 2

    def test_of_later_clients_only_those_of_sentinel(self, node, router):
        node.poll()
        node.connect(ASK, "b")
        node.lost.add(0)
        node.poll()
        kept = [node.connect("GET a;INCR a"), node.connect(ASK, "b")]
        closed = [node.connect("SUBSCRIBE news", "b")]
        node.poll()
        assert node.timed_out == [0], "the later commands have their whole time"
        closed.append(node.connect("INCR a", "b"))
        node.poll()
        node.poll()
        assert node.timed_out == [0, 0]
        router.commit()
        node.turn()
        assert [it.closing for it in kept + closed] == [False, False, True, True]

    def test_no_client_that_the_node_would_call_back(self, node, router):
        node.poll()
        node.lost.add(3)
        node.poll()
        assert read(node.connect(ASK))[0][0] == b"127.0.0.1"
        client = node.connect("SELECT 3;INCR a")
        node.poll()
        assert not client.connection.session.closing

    def test_nobody_at_a_start_without_a_leader(self, node):
        node.lost.add(0)
        client = node.connect("INCR a")
        node.poll()
        assert (client.connection.session.closing, node.timed_out) == (False, [])


class TestWaitingCommands:
    """Node "c" leads the shard of Z, and forwards the commands on X and Y."""

    @pytest.fixture(autouse=True)
    def _nodes(self):
        self.cluster = cluster = Cluster()
        opening = "SET X 0", "SET Y 0", "LPOP Z"  # each opens the session with a shard
        assert [cluster.ask(it) for it in opening] == [[b"OK"], [b"OK"], [None]]
        self.node = Node(FakeRouter(), cluster.states["c"], cluster["c"].router.time_out)
        self.node.poll()

    def tick(self, count):
        for _ in range(count):
            self.cluster.tick()
            self.node.turn()
            self.node.poll()
            for connection in self.node.server.connections.values():
                connection._transport.flush()

    def cut_off(self):
        self.cluster.cut("c")
        self.node.lost.add(0)
        self.node.poll()

    def heal(self):
        self.cluster.cuts.clear()
        self.cluster.mute.clear()
        self.node.lost.clear()
        self.tick(200)

    def lose_replies(self, *clients):
        """Let the other leaders execute these commands, and cut "c" off before they answer."""
        self.cluster.mute |= {"a", "b"}
        sockets = [self.node.connect(it) for it in clients]
        self.tick(1)
        assert not any(map(read, sockets))
        self.cut_off()
        return sockets

    @staticmethod
    def codes(client):
        return [str(it).split()[0] for it in read(client)]

    @pytest.mark.parametrize("count", [1, 3], ids=["alone", "in a shared request"])
    def test_an_unknown_outcome_is_reported_at_once(self, count):
        clients = self.lose_replies(*["INCR X"] * count)
        self.tick(AT_ONCE)
        assert [(self.codes(it), it.closing) for it in clients] == [(["UNCERTAIN"], True)] * count
        self.heal()
        assert self.cluster.ask("GET X", "a") == [b"%d" % count]

    @pytest.mark.parametrize(
        "write", ["INCR Z", "LPOP Z", "EVAL return(redis.call('INCR',KEYS[1])) 1 Z"]
    )
    def test_so_is_that_of_a_write_that_the_node_itself_has_proposed(self, write):
        self.cluster.cut("c")
        replica = self.cluster["c"].router.local_replicas[2]
        last, client = replica.last_index, self.node.connect(write)
        self.tick(40)
        assert (replica.last_index, replica.leads, read(client)) == (last + 1, False, [])
        self.cut_off()
        self.tick(AT_ONCE)
        assert (self.codes(client), client.closing) == (["UNCERTAIN"], True)

    def test_a_transaction_across_shards_ends_after_its_query(self):
        (client,) = self.lose_replies("MSET X 1 Y 1")
        self.tick(AFTER_A_QUERY)
        assert (self.codes(client), client.closing) == (["UNCERTAIN"], True)

    @pytest.mark.parametrize("count", [2, 300, 20_000])
    def test_each_command_of_a_pipeline_gets_a_true_error(self, count):
        (client,) = self.lose_replies(";".join(["INCR X", "INCR Y"] * count))
        self.tick(10 * AT_ONCE)
        codes = self.codes(client)
        assert (len(codes), client.closing) == (2 * count, True)
        assert {*codes} <= {"UNCERTAIN", "CLUSTERDOWN", "TRYAGAIN"}
        self.heal()
        for stored, own in zip(self.cluster.ask("GET X;GET Y", "a"), (0, 1), strict=True):
            assert 0 < int(stored) <= codes[own::2].count("UNCERTAIN")

    @pytest.mark.parametrize("write", ["SET X 1", "EVAL return(redis.call('SET',KEYS[1],1)) 1 X"])
    def test_a_write_that_has_not_left_is_never_sent_and_a_later_one_waits(self, write):
        self.cluster.cut("c")
        self.tick(100)
        gone = self.node.connect(write)
        self.tick(2)
        self.cut_off()
        self.tick(AT_ONCE)
        assert (self.codes(gone), gone.closing) == (["CLUSTERDOWN"], True)
        stays = self.node.connect("SET Y kept")
        self.node.poll()
        self.tick(20)
        assert self.cluster.ask("SET X new", "a") == [b"OK"]
        self.heal()
        assert read(stays) == [b"OK"]
        assert self.cluster.ask("GET X;GET Y", "a") == [b"new", b"kept"]
