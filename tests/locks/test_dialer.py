"""Which server a session uses, on a network and a clock that the test makes up."""

import asyncio
import itertools
import math
import random
import socket
import ssl
import struct
import threading
from collections import Counter
from concurrent.futures import Future
from contextlib import nullcontext
from functools import partial

import pytest

from ringleader import errors
from ringleader._internal.threads import start_thread
from ringleader.locks import aio, jute, options
from ringleader.locks._dialer import Dialer, Process
from ringleader.locks._names import Names, Server, resolve
from ringleader.locks._probes import Answer, Clock
from ringleader.locks.jute import Op, Xid
from ringleader.locks.protocol.calls import NO_WATCH, Call
from ringleader.locks.protocol.session import Session

WELCOME = jute.buffer(jute.CONNECTED.pack(0, 10_000, 7) + jute.buffer(bytes(16)))
REFUSED = ConnectionRefusedError("refused")
TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
with_and_without_tls = pytest.mark.parametrize("tls", [None, TLS], ids=["plain", "tls"])
EU, US, AP = (1, 2, 3), (4, 5, 6), (7, 8, 9)
ROUND_TRIPS_S = dict.fromkeys(EU, 0.001) | dict.fromkeys(US, 0.08) | dict.fromkeys(AP, 0.18)
_seeds = itertools.count()


class Network:
    """Nine servers, named by their ports.  `states` has those that do not serve.

    A server is "dead", "silent" or "read-only", or it answers probes but "refuses" sessions. One
    that is "cut off" has not noticed that yet, so it answers probes and nothing else. A "frozen"
    one is silent, but its kernel accepts connections. Each connection first waits for `queue_s`.
    """

    mutex = nullcontext()

    def __init__(self, states=(), tls=None):
        self.now_s, self.states, self.events = 1000.0, dict(states), []
        self.port, self.probed, self.dialed = None, [], []
        self.handshakes, self.queue_s = [], 0
        self.process = Process(Clock(lambda: self.now_s), random.Random(next(_seeds)))
        hosts = [f"127.0.0.1:{port}" for port in ROUND_TRIPS_S]
        self.session = Session(options.checked(hosts, 10, 45, None, tls), self, lambda: self.now_s)
        self.dialer = Dialer(self.session, self, self.process)

    def run(self, seconds, until=bool):
        """Returns the time that has passed."""
        began_s = self.now_s
        while not until() and self.now_s < began_s + seconds:
            due_s = self.now_s + min(self.session.tick(), self.dialer.tick(), 1) + 1e-9
            self.events.sort(key=lambda event: event[0])
            if self.events and self.events[0][0] <= due_s:
                self.now_s, happen = self.events.pop(0)
                happen()
            else:
                self.now_s = due_s
        return self.now_s - began_s

    def attached(self):
        return self.run(60, lambda: self.session.is_attached)

    def fail(self, state, *ports):
        self.states |= dict.fromkeys(ports, state)
        if self.port in ports and state not in ("silent", "cut off", "frozen"):
            self.session.connection_lost("the connection was closed")

    def _reach(self, port, wait_s, result, needs_reply):
        future, state = Future(), self.states.get(port)
        future.set_running_or_notify_cancel()
        takes_s = 2 * ROUND_TRIPS_S[port] + self.queue_s
        is_silent = state == "silent" or (state == "frozen" and needs_reply)
        if state == "dead":
            self._after(2 * ROUND_TRIPS_S[port], partial(future.set_exception, REFUSED))
        elif is_silent or takes_s > wait_s:
            self._after(wait_s, partial(future.set_exception, TimeoutError()))
        else:
            self._after(takes_s, lambda: future.set_result(result()))
        if not (is_silent or state == "dead"):
            self.handshakes.append(port)
        return future

    def _after(self, seconds, happen):
        self.events.append((self.now_s + seconds, happen))

    def probe(self, server, wait_s):
        self.probed.append(port := server.address[1])
        mode = b"read-only" if self.states.get(port) == "read-only" else b"follower"
        answer = Answer(b"Mode: " + mode, ROUND_TRIPS_S[port], self.queue_s)
        return self._reach(port, wait_s, lambda: answer, needs_reply=True)

    def connect(self, server, wait_s, answer_s, takes):
        def made():
            if takes():
                self.port = port
                self.session.connection_made(str(server), answer_s)

        self.dialed.append(port := server.address[1])
        return self._reach(port, wait_s, made, needs_reply=bool(self.session.options.tls))

    def write(self, data):
        """Answers the connect request and pings, but no calls."""
        port, session, state = self.port, self.session, self.states.get(self.port)
        is_ping = data[4:] == jute.REQUEST.pack(Xid.PING, Op.PING)
        if state in ("refuses", "read-only"):
            self._after(0, lambda: session.connection_lost("closed"))
        elif not state and (is_ping or not session.is_attached):
            reply = jute.reply(Xid.PING, 1) if is_ping else WELCOME
            self._after(ROUND_TRIPS_S[port], lambda: session.data_received(reply))

    def abort(self):
        self.port = None

    def look_up(self, host):
        raise AssertionError("all hosts are addresses")


def test_sessions_spread_over_the_nearest_servers():
    chosen = Counter()
    for _ in range(90):
        network = Network()
        assert network.attached() < 0.03
        chosen[network.port] += 1
    assert sorted(chosen) == [*EU]


@pytest.mark.parametrize("state", ["dead", "silent", "read-only"])
def test_servers_that_do_not_serve_delay_nothing(state):
    network = Network(dict.fromkeys([*EU, *AP, 4, 5], state))
    assert network.attached() < 0.5
    assert network.dialed == [6]


@with_and_without_tls
@pytest.mark.parametrize("state", ["silent", "frozen"])
def test_a_session_stays_safe_when_its_datacenter_falls_silent(state, tls):
    network = Network(tls=tls)
    network.run(5)
    network.fail(state, *EU)
    assert network.run(30, lambda: network.session.state != "safe") >= 30
    assert network.port in (US + AP if tls else US)


@pytest.mark.parametrize("closes", [False, True])
def test_a_session_does_not_go_back_to_the_server_that_left_it_without_a_reply(closes):
    network = Network(dict.fromkeys([2, 3], "dead"))
    network.run(5)
    network.fail("cut off", 1)
    if closes:  # a node does that if its leader confirms no ping
        network.run(3)
        network.session.connection_lost("the connection was closed")
    assert network.run(30, lambda: network.session.state != "safe") >= 30
    assert (network.port in US, len(network.dialed)) == (True, 2)


@pytest.mark.parametrize("pings_first", [False, True])
def test_a_pause_of_the_client_does_not_count_against_its_server(pings_first):
    network = Network(dict.fromkeys([2, 3], "dead"))
    network.run(6)
    network.now_s += 2
    if pings_first:
        network.session.tick()
        network.events.clear()  # the reply is lost with the connection
    network.session.connection_lost("the connection was reset")
    network.attached()
    assert network.port == 1


@pytest.mark.parametrize("state", ["refuses", "cut off"])
def test_a_session_returns_to_servers_that_once_did_not_accept_it(state):
    network = Network(dict.fromkeys(EU, state))
    network.attached()
    assert network.port in US
    network.states.clear()
    assert network.run(600, lambda: network.port in EU) < 121


def after_failed_returns(state):
    """The session has stayed safe in AP for half an hour, while all nearer servers were so."""
    network = Network(dict.fromkeys([*EU, *US], "dead"))
    network.attached()
    network.fail(state, *EU, *US)
    assert network.run(1800, lambda: network.session.state != "safe") >= 1800
    network.run(10, lambda: network.session.is_attached)
    return network


@pytest.mark.parametrize("state", ["refuses", "cut off"])
def test_failed_returns_end_at_the_old_server_and_become_rare(state):
    network = after_failed_returns(state)
    assert {*network.dialed} - {*EU} == {network.port}
    assert 3 <= network.dialed.count(network.port) - 1 <= 5


def test_a_return_resets_the_wait_for_the_next():
    network = after_failed_returns("cut off")
    network.states = dict.fromkeys(EU, "dead")
    assert network.run(3600, lambda: network.port in US) < 961
    network.states.clear()
    assert network.run(3600, lambda: network.port in EU) < 122


def test_a_reconnect_to_a_near_server_resets_the_wait_for_a_return():
    network = after_failed_returns("cut off")
    network.states.clear()
    for dead in (AP, EU):
        network.fail("dead", *dead)
        network.run(10)
        network.states.clear()
    assert network.port in US
    assert network.run(3600, lambda: network.port in EU) < 121


def test_a_return_goes_on_to_the_neighbours_of_a_server_that_refuses():
    for _ in range(10):
        network = Network(dict.fromkeys(EU, "dead"))
        network.attached()
        network.states = dict.fromkeys([1, 2], "refuses")
        network.run(121)
        assert network.port == 3


def test_the_death_of_a_node_costs_one_connection():
    network = Network()
    network.run(5)
    network.probed.clear()
    network.fail("dead", network.port)
    assert network.attached() < 0.01
    assert (network.port in EU, len(network.dialed), network.probed) == (True, 2, [])


def test_a_silent_neighbour_of_a_dead_node_costs_one_wait():
    network = Network()
    network.run(5)
    network.fail("silent", *EU)
    network.fail("dead", network.port)
    assert network.attached() < 10 / 6 + 0.6
    assert network.port in US


@pytest.mark.parametrize("queue_s", [0, 2, 2.9])
def test_the_death_of_the_only_near_node_costs_one_handshake(queue_s):
    network = Network(dict.fromkeys([2, 3], "dead"), TLS)
    network.run(5)
    network.handshakes, network.queue_s = [], queue_s
    network.fail("dead", 1)
    assert network.run(30, lambda: network.session.state != "safe") >= 30
    assert network.handshakes == [network.port]


@pytest.mark.parametrize(("tls", "expected"), [(None, US), (TLS, US + AP)], ids=["plain", "tls"])
def test_where_the_sessions_of_the_only_near_node_go(tls, expected):
    chosen = set()
    for _ in range(120):
        network = Network(dict.fromkeys([2, 3], "dead"), tls)
        network.run(2)
        network.fail("dead", 1)
        network.attached()
        chosen.add(network.port)
    assert chosen == {*expected}


@pytest.mark.parametrize("state", ["silent", "frozen"])
def test_the_silence_of_the_only_near_node_costs_one_handshake(state):
    network = Network(dict.fromkeys([2, 3], "dead"), TLS)
    network.run(5)
    network.handshakes.clear()
    network.fail(state, 1)
    assert network.run(30, lambda: network.session.state != "safe") >= 30
    assert network.handshakes == [network.port]


def test_a_late_handshake_is_not_given_up_while_the_others_are_as_late():
    network = Network(tls=TLS)
    network.run(5)
    network.dialed, network.probed, network.queue_s = [], [], 8
    network.fail("dead", network.port)
    assert network.attached() < 8.1
    assert (network.dialed[0], network.probed) == (network.port, [])
    assert len(network.dialed) == len(set(network.dialed))


@pytest.mark.parametrize(("is_ahead", "count"), [(True, 1), (False, 9)])
def test_no_handshake_is_late_while_those_ahead_of_it_are_answered(is_ahead, count):
    network = Network(tls=TLS)
    network.run(5)
    network.dialed, network.queue_s, died_s = [], 8, network.now_s
    network.fail("dead", network.port)
    for _ in range(8):
        network.run(1)
        host = ("127.0.0.1", network.dialed[0])
        began_s = died_s if is_ahead else network.now_s
        network.process.progress[Server(host, host)] = began_s, network.now_s
    network.attached()
    assert (network.port, len(network.dialed)) == (network.dialed[0], count)


def test_handshakes_that_a_silence_has_swallowed_are_repeated_in_time():
    network = Network(tls=TLS)
    network.run(5.1)
    network.fail("silent", *ROUND_TRIPS_S)
    network.run(7)
    network.states.clear()
    assert network.attached() < 2.5


def test_a_server_gets_no_second_probe_while_it_owes_an_answer():
    network = Network({1: "dead"}, TLS)
    network.queue_s = 4
    network.run(3.9)
    assert [network.probed.count(port) for port in (2, 3)] == [1, 1]
    assert network.probed.count(1) > 1
    assert network.attached() < 5


@with_and_without_tls
@pytest.mark.parametrize("state", ["silent", "frozen"])
@pytest.mark.parametrize("after_s", [5, 5.8, 6.6])
def test_many_silent_servers_after_a_death_cost_no_lock(after_s, state, tls):
    network = Network(tls=tls)
    network.run(after_s)
    network.fail(state, *EU, *US, 7, 8)
    network.fail("dead", network.port)
    assert network.run(30, lambda: network.session.state != "safe") >= 30
    assert network.port == 9


def test_retries_with_tls_become_rare_while_no_server_serves():
    network = Network(tls=TLS)
    network.run(5)
    network.probed.clear()
    network.fail("read-only", *ROUND_TRIPS_S)
    network.run(15)
    assert network.probed.count(1) <= 12
    network.probed.clear()
    network.run(60)
    assert network.probed.count(1) <= 30
    network.states.clear()
    assert network.attached() < 4


def test_retries_are_rare_from_the_start_if_handshakes_wait_for_their_turn():
    network = Network(dict.fromkeys([2, 3, 5, 6, 8, 9], "dead"), TLS)
    network.run(5)
    network.handshakes, network.queue_s = [], 1.5
    network.fail("read-only", 4, 7)
    network.fail("dead", 1)
    network.run(7.5)
    assert len(network.handshakes) <= 2


def test_a_server_that_drops_each_session_at_once_is_not_flooded():
    network = Network(dict.fromkeys([2, 3], "dead"))
    while network.now_s < 1030:
        network.attached()
        network.session.connection_lost("the connection was closed")
    assert len(network.dialed) < 100


def test_near_servers_that_refuse_the_session_do_not_keep_it_from_others():
    network = Network(dict.fromkeys(EU, "refuses"))
    assert network.attached() < 1
    assert network.port in US


def test_the_only_server_that_answers_is_tried_again():
    network = Network(dict.fromkeys(ROUND_TRIPS_S, "dead") | {1: "refuses"})
    network.run(3)
    assert "127.0.0.1:1: closed" in network.session.trouble
    del network.states[1]
    assert network.attached() < 1


def test_a_near_session_never_probes_again():
    network = Network()
    network.run(600)
    assert (len(network.probed), len(network.dialed)) == (9, 1)


def test_a_distant_session_stays_where_it_is_if_no_server_is_nearer():
    network = Network(dict.fromkeys(EU, "dead"))
    network.run(600)
    assert (len(network.probed) > 9, len(network.dialed)) == (True, 1)


def test_a_session_returns_while_it_has_no_request_in_flight():
    network = Network(dict.fromkeys(EU, "dead"))
    network.attached()
    network.states.clear()
    network.session.send(call := Call(Op.EXISTS, b"/a", NO_WATCH))
    network.run(400)
    assert len(network.dialed) == 1
    network.session.data_received(jute.reply(call.xid, 1))
    assert network.run(math.inf, lambda: network.port in EU) < 121
    network.run(600)
    assert (len(network.dialed), network.session.state) == (2, "safe")


def test_a_name_has_all_its_addresses_and_outlasts_a_failure_of_dns(monkeypatch):
    answers, is_up = ["192.0.2.1", "192.0.2.2", "192.0.2.3"], threading.Event()
    names = Names(lambda host: start_thread(partial(resolve, host), "lookup"))
    hosts = [("cell.test", 2181)]

    def answer(name, port, **hints):
        is_up.wait()
        if not answers:
            raise socket.gaierror("no such name")
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (each, port)) for each in answers]

    def addresses():
        """Nothing is dialed."""
        (lookup,) = names.look_up(hosts)
        if is_up.is_set():
            lookup.exception()
        return [server.address[0] for server in names.servers(hosts)]

    monkeypatch.setattr(socket, "getaddrinfo", answer)
    assert addresses() == []
    assert "no reply" in names.failure(hosts[0])
    is_up.set()
    first = addresses()
    assert first == answers
    answers.clear()
    assert addresses() == first
    is_up.clear()
    assert addresses() == first
    answers.append("192.0.2.4")
    is_up.set()
    addresses()  # the lookup that hung may have seen no answer
    assert addresses() == answers


@pytest.mark.ci
@pytest.mark.parametrize(("resets", "said"), [(True, "reset"), (False, "connection was closed")])
def test_asyncio_says_why_a_probe_got_no_reply(resets, said):
    """TLS 1.3 reports a refused client certificate at the same point as a reset."""

    async def refuse(reader, writer):
        await reader.read(4)
        linger = struct.pack("ii", resets, 0)
        writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)
        writer.close()

    async def main():
        listen = partial(asyncio.start_server, refuse, "127.0.0.1", 0)
        async with await listen() as first, await listen() as second:
            hosts = [f"127.0.0.1:{each.sockets[0].getsockname()[1]}" for each in (first, second)]
            with pytest.raises(errors.CellUnavailable, match=said):
                await aio.connect(hosts, connect_timeout=1)

    asyncio.run(main())
