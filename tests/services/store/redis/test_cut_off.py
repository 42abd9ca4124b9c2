"""A node that is cut off sends its clients away, and lets none of them repeat a write."""

import pytest
from services.store.redis.conversation import replies_in
from services.store.redis.fake_loop import FakeLoop, FakeTransport
from services.store.redis.fake_router import FakeRouter
from services.store.redis.nodes import KEYS, Cluster
from support.resp import encoded
from support.transaction_group import key

from ringleader.limits import COORDINATOR_GRACE_S, POLL_PERIOD_S
from ringleader.runtime.config.cluster import Limits
from ringleader.services.store.redis import cut_off
from ringleader.services.store.redis.cut_off import CutOffClients
from ringleader.services.store.redis.server import ClientSettings, RedisConnection, RedisServer

ASK = "SENTINEL get-master-addr-by-name demo"
SCRIPT = "EVAL return(redis.call('INCR',KEYS[1])) 1"
JOBS = key(0, 1).decode()
#: A command of `Cluster` times out after 100 ticks. Its client would repeat it after a ninth more.
STILL_WAITS, BEFORE_ITS_TIMEOUT = 95, 110


class Node:
    """The client port of a node, which is cut off from the databases in `lost`."""

    def __init__(self, router, state=None):
        self.server = RedisServer(ClientSettings(), router, router)
        self.server.loop, self.server.state = FakeLoop(), state or self.server.state
        self.lost = router.cut_off
        self.clients = CutOffClients(
            self.lost.__contains__,
            self.server.connections,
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


def codes(client):
    return [str(it).split()[0] for it in read(client)]


def test_by_default_an_error_comes_before_the_timeout_of_redis_py():
    assert Limits().patience_ms / 1000 + COORDINATOR_GRACE_S + 2 * POLL_PERIOD_S < 5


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

    def test_a_write_in_flight_is_answered_also_to_a_client_of_sentinel(self, node, router):
        node.poll()
        plain = node.connect("INCR a")
        node.connect(ASK)
        moving, reading = node.connect("INCR b"), node.connect("BLPOP c 0")
        node.lost.add(0)
        node.poll()
        assert [it.closing for it in (plain, moving, reading)] == [False, True, True]
        router.commit()
        node.turn()
        assert (read(plain), plain.closing, codes(moving)) == ([1], True, ["UNCERTAIN"])

    @pytest.mark.parametrize("uses_sentinel", [False, True])
    def test_nobody_amid_a_pipeline_whose_writes_may_have_run(self, node, router, uses_sentinel):
        node.poll()
        client, rest = node.connect("INCR a"), encoded("INCR", "a")
        client.connection.uses_sentinel = uses_sentinel
        client.connection.data_received(rest[:9])
        node.lost.add(0)
        node.poll()
        for data in (rest[9:] + rest[:9], rest[9:]):
            router.commit()
            node.turn()
            assert (client.closing, client.reading) == (False, True)
            client.connection.data_received(data)
        router.commit()
        node.turn()
        assert (read(client), client.closing) == ([1, 2, 3], True)

    def test_a_write_is_answered_although_a_blocking_pop_follows_it(self, node, router):
        """ioredis would send that write again."""
        node.poll()
        client = node.connect("INCR a; BLPOP jobs 0")
        node.lost.add(0)
        node.poll()
        router.commit()
        node.turn()
        assert (read(client), client.closing) == ([1], True)

    def test_also_a_client_that_always_has_a_write_in_flight(self, node, router):
        """Otherwise one of node-redis would never follow its balancer to another node."""
        node.poll()
        client = node.connect("INCR a")
        node.lost.add(0)
        node.poll()
        router.commit()
        client.connection.data_received(encoded("INCR", "a"))
        node.turn()
        assert not client.reading
        router.commit()
        node.turn()
        assert (read(client), client.closing) == ([1, 2], True)

    def test_of_later_clients_only_those_of_sentinel(self, node):
        node.poll()
        node.connect(ASK, "b")
        node.lost.add(0)
        node.poll()
        kept = [node.connect("GET a;INCR a"), node.connect(ASK, "b")]
        closed = [node.connect(it, "b") for it in ("INCR a", "SUBSCRIBE news")]
        node.poll()
        assert [it.closing for it in kept + closed] == [False, False, True, True]

    def test_no_client_that_the_node_would_call_back(self, node):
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
        assert not client.connection.session.closing


class TestWaitingCommands:
    """Node "c" leads the shard of Z, and forwards the commands on X and Y."""

    @pytest.fixture(autouse=True)
    def _nodes(self):
        self.cluster = cluster = Cluster()
        opening = "SET X 0", "SET Y 0", "LPOP Z"  # each opens the session with a shard
        assert [cluster.ask(it) for it in opening] == [[b"OK"], [b"OK"], [None]]
        self.node = Node(FakeRouter(), cluster.states["c"])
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

    def lose_replies(self, *clients, uses_sentinel=False):
        """Let the other leaders execute these commands, and cut "c" off before they answer."""
        self.cluster.mute |= {"a", "b"}
        sockets = [self.node.connect(it) for it in clients]
        for each in sockets:
            each.connection.uses_sentinel = uses_sentinel
        self.tick(1)
        assert not any(map(read, sockets))
        self.cut_off()
        return sockets

    def wait_for_errors(self, clients, passed=1):
        self.tick(STILL_WAITS - passed)
        assert not any(map(read, clients))
        self.tick(BEFORE_ITS_TIMEOUT - STILL_WAITS)
        assert all(it.closing for it in clients)
        return [codes(it) for it in clients]

    @pytest.mark.parametrize("count", [1, 3], ids=["alone", "in a shared request"])
    def test_an_unknown_outcome_is_reported_before_the_clients_timeout(self, count):
        clients = self.lose_replies(*["INCR X"] * count)
        assert self.wait_for_errors(clients) == [["UNCERTAIN"]] * count
        self.heal()
        assert self.cluster.ask("GET X", "a") == [b"%d" % count]

    @pytest.mark.parametrize("write", ["INCR Z", "LPOP Z", SCRIPT + " Z"])
    def test_so_is_that_of_a_write_that_the_node_itself_has_proposed(self, write):
        self.cluster.cut("c")
        replica = self.cluster["c"].router.local_replicas[2]
        last, client = replica.last_index, self.node.connect(write)
        self.tick(40)
        assert (replica.last_index, replica.leads) == (last + 1, False)
        self.cut_off()
        assert self.wait_for_errors([client], 40) == [["UNCERTAIN"]]

    def test_so_is_that_of_a_transaction_across_shards(self):
        (client,) = self.lose_replies("MSET X 1 Y 1")
        self.tick(STILL_WAITS)
        assert not read(client)
        self.tick(15 + round(100 * COORDINATOR_GRACE_S))  # the coordinator looks every 5 ticks
        assert (codes(client), client.closing) == (["UNCERTAIN"], True)

    def test_a_later_write_is_refused_before_its_clients_timeout(self):
        self.cut_off()
        self.tick(100)
        client = self.node.connect("INCR X")
        self.tick(STILL_WAITS)
        assert not read(client)
        self.tick(BEFORE_ITS_TIMEOUT - STILL_WAITS)
        assert (codes(client), client.closing) == (["CLUSTERDOWN"], False)

    def test_plain_clients_lose_nothing_in_a_short_outage_beside_a_client_of_sentinel(self):
        assert self.cluster.ask(f"RPUSH {JOBS} job") == [1]
        worker, sender = self.lose_replies(f"LPOP {JOBS}", "CLIENT REPLY OFF" + ";INCR Y" * 2000)
        moving = self.node.connect("INCR X")
        moving.connection.uses_sentinel = True
        self.tick(40)
        assert (moving.closing, worker.closing) == (True, False)
        self.heal()
        assert (read(worker), worker.closing, sender.closing) == ([b"job"], True, True)
        assert self.cluster.ask("GET X;GET Y", "a") == [b"0", b"2000"]

    def test_the_waiting_write_of_a_client_that_gives_up_afterwards_is_never_sent(self):
        self.cluster.cut("c")
        self.tick(100)
        self.node.server.state.clock_s = self.cluster["c"].time.now_s
        client = self.node.connect("SET X old")
        self.cut_off()
        self.tick(STILL_WAITS)
        assert client.reading, "or the node would not see the client leave"
        client.connection.eof_received()
        assert self.cluster.ask("SET X new", "a") == [b"OK"]
        self.heal()
        assert self.cluster.ask("GET X", "a") == [b"new"]
        assert codes(client) in (["TRYAGAIN"], ["CLUSTERDOWN"])

    @pytest.mark.parametrize("count", [1, 300, 20_000])
    def test_a_client_of_sentinel_gets_a_true_error_for_each_command_at_once(self, count):
        (client,) = self.lose_replies(";".join(["INCR X", "INCR Y"] * count), uses_sentinel=True)
        self.tick(30)  # in which it reads them
        errors = codes(client)
        assert (len(errors), client.closing) == (2 * count, True)
        assert {*errors} <= {"UNCERTAIN", "TRYAGAIN"}
        self.heal()
        for stored, own in zip(self.cluster.ask("GET X;GET Y", "a"), (0, 1), strict=True):
            assert 0 < int(stored) <= errors[own::2].count("UNCERTAIN")

    @pytest.mark.parametrize("write", ["INCR X", SCRIPT + " X", "INCR X;BLPOP Z 0"])
    def test_the_waiting_write_of_a_client_that_was_sent_away_is_never_sent(self, write):
        self.cluster.cut("c")
        self.tick(100)
        gone, stays = self.node.connect(write), self.node.connect("SET Y kept")
        gone.connection.uses_sentinel = True
        self.tick(2)
        self.cut_off()
        assert gone.closing
        assert self.cluster.ask("SET X 7", "a") == [b"OK"]
        self.heal()
        assert read(stays) == [b"OK"]
        assert self.cluster.ask("GET X;GET Y", "a") == [b"7", b"kept"]
