"""Sessions and their dialers in a seeded model of three nodes, their names and a load balancer.

The bounds on liveness, for a timeout of 10 s:

- While a majority serves, every session is confirmed before its locks would be lost. That holds
  through restarts at new addresses, with names that lag by up to 2 s. Behind a balancer, it holds
  unless that picks a node that hangs more often in a row than `STREAKS` says.
- Within two timeouts after a ZooKeeper has come back without a session's writes, the session has
  ended. A session that is alive never uses a server that lags behind it.
"""

import heapq
import itertools
import random
import ssl
from concurrent.futures import Future
from contextlib import nullcontext

import pytest
from support.scale import seeds

from ringleader.locks import jute, options
from ringleader.locks._dialer import Dialer, Process
from ringleader.locks._probes import Answer, Clock
from ringleader.locks.jute import Op, Xid
from ringleader.locks.protocol.calls import NO_WATCH, Call
from ringleader.locks.protocol.session import Session

TIMEOUT_S, PORT, BALANCER = 10, 2181, "198.51.100.1"
TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
STREAKS = {TLS: 4, None: 2}
with_and_without_tls = pytest.mark.parametrize("tls", [None, TLS], ids=["plain", "tls"])
with_seeds = pytest.mark.parametrize("seed", seeds([0, 144282517, 144282675], 100))


class Node:
    """It "serves", "refuses" connections, is "silent", or "hangs" while its kernel accepts them."""

    def __init__(self, world, name):
        self.name, self.address, self.state = name, world.new_address(), "serves"
        self.round_trip_s = world.chooser.choice([0.001, 0.001, 0.03, 0.08])
        #: What a ZooKeeper has applied, until a `sync` lets it catch up.
        self.zxid = 0


class World:
    """`names` is what DNS answers.  Unless the nodes `are_reachable`, only the balancer is."""

    def __init__(self, seed):
        self.chooser, self.now_s, self._events = random.Random(seed), 1000.0, []
        self._numbers, self._addresses = itertools.count(), itertools.count(1)
        self.nodes = [Node(self, f"n{number}.cell.test") for number in range(3)]
        self.names = {"balancer.test": [BALANCER]}
        self.publish()
        self.lookup_s, self.are_reachable, self.unreachable = 0.002, True, "silent"
        self.process = Process(Clock(lambda: self.now_s), self.chooser)
        self.clients, self.sessions, self.zxid = [], set(), 0

    def new_address(self):
        return f"192.0.2.{next(self._addresses)}"

    def publish(self):
        self.names |= {node.name: [node.address] for node in self.nodes}
        self.names["cell.test"] = [node.address for node in self.nodes]

    def after(self, seconds, happen):
        heapq.heappush(self._events, (self.now_s + seconds, next(self._numbers), happen))

    def run(self, seconds):
        until_s = self.now_s + seconds
        while self._events and self._events[0][0] <= until_s:
            self.now_s, _, happen = heapq.heappop(self._events)
            happen()
        self.now_s = until_s

    def connect(self, count, hosts, tls, *, is_ours=True):
        for _ in range(count):
            self.clients.append(client := Client(self, hosts, tls))
            client.session.is_ours = is_ours
            client.tick()
            self.run(self.chooser.uniform(0, 0.5))
        self.run(TIMEOUT_S)
        assert all(client.session.state == "safe" for client in self.clients)

    def stop(self, node, state):
        """End a node's connections, as its process does when it stops."""
        node.state = state
        for client in self.clients:
            if client.node is node:
                client.session.connection_lost("the connection was closed")
                client.tick()

    def losers(self):
        return [client.session.trouble for client in self.clients if client.has_lost]


class Client:
    """The transport and the network of one session.

    has_lost   whether its locks would have been lost.
    seen       the zxid of the server at each read.
    """

    mutex = nullcontext()

    def __init__(self, world, hosts, tls):
        self.world, self.node, self.has_lost, self.seen = world, None, False, []
        self._connection = self._timer = None
        self._streak, self._awaits_hello = 0, False
        settings = options.checked(hosts, TIMEOUT_S, 45, None, tls)
        self.session = Session(settings, self, world.process.clock.now)
        self._dialer = Dialer(self.session, self, world.process)

    def tick(self):
        session = self.session
        self.has_lost |= bool(session.id) and self.world.now_s >= session.lost_at
        self._timer = timer = object()
        if not session.ended:
            sleep_s = min(session.tick(), self._dialer.tick(), 1) + 1e-9
            self.world.after(sleep_s, lambda: self._timer is timer and self.tick())

    def _later(self, seconds, outcome):
        """A future that gets the result of `outcome()`, or fails if that is an error."""

        def end():
            is_error = isinstance(outcome, Exception)
            future.set_exception(outcome) if is_error else future.set_result(outcome())
            self.tick()

        future = Future()
        future.set_running_or_notify_cancel()
        self.world.after(seconds, end)
        return future

    def _node_at(self, address):
        world = self.world
        if address != BALANCER:
            found = (node for node in world.nodes if node.address == address)
            return next(found, None) if world.are_reachable else None
        is_due = self._streak >= STREAKS[self.session.options.tls]
        return world.chooser.choice([n for n in world.nodes if n.state == "serves" or not is_due])

    def _reach(self, server, wait_s, needs_reply, result):
        node, is_tls = self._node_at(server.address[0]), bool(self.session.options.tls)
        state = node.state if node else self.world.unreachable
        if state == "refuses":
            return self._later(0.001, ConnectionRefusedError())
        if state == "silent" or (state == "hangs" and (needs_reply or is_tls)):
            return self._later(wait_s, TimeoutError())
        round_trips = 1 + 2 * is_tls + needs_reply
        return self._later(round_trips * node.round_trip_s, lambda: result(node))

    def look_up(self, host):
        found = [(address, PORT) for address in self.world.names[host[0]]]
        return self._later(self.world.lookup_s, lambda: found)

    def probe(self, server, wait_s):
        def answer(node):
            return Answer(b"Mode: follower", node.round_trip_s, node.round_trip_s)

        return self._reach(server, wait_s, True, answer)

    def connect(self, server, wait_s, answer_s, takes):
        def made(node):
            if not self.session.ended and takes():
                self.node, self._connection, self._awaits_hello = node, object(), True
                self.session.connection_made(str(server), answer_s)

        future = self._reach(server, wait_s, False, made)
        self._streak += server.address[0] == BALANCER and bool(self.session.id)
        return future

    def write(self, data):
        while data:
            size = 4 + int.from_bytes(data[:4])
            if self.node and self.node.state == "serves":
                self._deliver(self._answer(jute.Reader(data[4:size])))
            data = data[size:]

    def _answer(self, request):
        """The reply of a node that serves, or None if it closes the connection."""
        world, node = self.world, self.node
        if self._awaits_hello:
            self._awaits_hello, self._streak = False, 0
            _, zxid, timeout_ms, id = request.record(jute.CONNECT)
            if zxid > node.zxid:
                return None
            if not id:
                world.sessions.add(id := world.clients.index(self) + 1)
            timeout_ms *= id in world.sessions
            return jute.buffer(jute.CONNECTED.pack(0, timeout_ms, id) + jute.buffer(bytes(16)))
        xid, op = request.record(jute.REQUEST)
        if op == Op.SYNC:
            node.zxid = world.zxid
        elif xid != Xid.PING:
            self.seen.append(node.zxid)
        return jute.reply(xid, node.zxid)

    def _deliver(self, reply):
        def arrive():
            if self._connection is connection:
                if reply is None:
                    self.session.connection_lost("the connection was closed")
                else:
                    self.session.data_received(reply)
                self.tick()

        connection = self._connection
        self.world.after(self.node.round_trip_s, arrive)

    def abort(self):
        self.node = self._connection = None

    stop = abort


@with_seeds
@with_and_without_tls
@pytest.mark.parametrize("hosts", ["cell.test", "n0.cell.test,n1.cell.test,n2.cell.test"])
def test_a_rolling_restart_at_new_addresses_costs_no_lock(seed, tls, hosts):
    world = World(seed)
    world.connect(8, hosts, tls)
    chooser = world.chooser
    world.lookup_s = chooser.choice([0.002, 0.1, 0.4])
    for node in chooser.sample(world.nodes, 3) * 2:
        world.stop(node, "silent")
        world.run(chooser.uniform(1, 6))
        node.address, node.state = world.new_address(), "serves"
        world.after(chooser.uniform(0, 2), world.publish)
        world.run(chooser.uniform(2, 8))
    world.run(TIMEOUT_S)
    assert world.losers() == []


@with_seeds
@with_and_without_tls
@pytest.mark.parametrize("nodes", ["reachable", "silent", "refuses", "unknown"])
def test_behind_a_balancer_a_node_that_hangs_costs_no_lock(seed, tls, nodes):
    """The cell tells a session the addresses of its nodes, which the client may not reach."""
    world = World(seed)
    world.are_reachable = nodes == "reachable"
    learned = [(node.address, PORT) for node in world.nodes if nodes != "unknown"]
    world.unreachable = "refuses" if nodes == "refuses" else "silent"
    world.connect(12, "balancer.test", tls)
    for client in world.clients:
        client.session.learned = learned
    for node in world.nodes:
        node.state = "hangs"
        world.run(TIMEOUT_S * 2)
        world.stop(node, "serves")
        world.run(world.chooser.uniform(1, TIMEOUT_S))
    assert world.losers() == []


def after_an_outage_of_zookeeper(seed, tls):
    """All sessions have seen the zxid 100, and all servers are still down."""
    world = World(seed)
    world.zxid = 100
    world.connect(4, "cell.test", tls, is_ours=False)
    for node in world.nodes:
        world.stop(node, "refuses")
    world.run(world.chooser.uniform(0, 3 * TIMEOUT_S))
    return world


@with_seeds
@with_and_without_tls
@pytest.mark.parametrize("knows_them", [False, True], ids=["empty", "older"])
def test_sessions_end_when_a_zookeeper_has_lost_its_data(seed, tls, knows_them):
    world = after_an_outage_of_zookeeper(seed, tls)
    world.zxid, world.sessions = (50, world.sessions) if knows_them else (0, set())
    for node in world.nodes:
        node.state, node.zxid = "serves", world.zxid
    for client in world.clients:
        client.session.send(Call(Op.EXISTS, b"/a", NO_WATCH))
    world.run(2 * TIMEOUT_S)
    assert [(client.session.state, client.seen) for client in world.clients] == [("lost", [])] * 4


@with_seeds
@with_and_without_tls
def test_a_session_that_is_alive_reads_nothing_from_a_follower_that_lags(seed, tls):
    world = after_an_outage_of_zookeeper(seed, tls)
    for node in world.nodes:
        node.state, node.zxid = "serves", 50
    for client in world.clients:
        client.session.send(Call(Op.EXISTS, b"/a", NO_WATCH))
    world.run(TIMEOUT_S)
    for node in world.nodes:
        node.zxid = world.zxid
    world.run(TIMEOUT_S)
    found = [(client.session.state, client.seen) for client in world.clients]
    assert found == [("safe", [100])] * 4
