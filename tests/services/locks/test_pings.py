"""When pings are answered, and when a connection without a confirmed heartbeat is closed."""

import pytest
from services.locks import frames as f
from services.locks.lone import Client, Lone

from ringleader.locks import jute
from ringleader.locks.jute import Op, Xid
from ringleader.services.locks import commands as c

PING = jute.buffer(f.pack(Xid.PING, Op.PING))


def request(xid: int, body: bytes) -> bytes:
    return jute.buffer(f.pack(xid) + body)


def seconds_until_closed(lone: Lone, client: Client) -> float:
    began_s = lone.seconds
    while not client.is_closed:
        lone.wait(1 / 8)
    return lone.seconds - began_s


@pytest.mark.parametrize("timeout_ms", [2250, 3000, 9000])
def test_a_client_may_ping_at_two_thirds_of_its_timeout(lone: Lone, timeout_ms: int) -> None:
    client = lone.connect(timeout_ms=timeout_ms)
    client.is_silent = True
    for _ in range(4):
        lone.wait(timeout_ms / 1500)
        client.ping()
    lone.wait(1 / 4)
    assert (client.is_closed, client.xids()) == (False, [Xid.PING] * 4)


def test_a_silent_client_is_closed_before_its_session_expires(lone: Lone) -> None:
    client = lone.connect(timeout_ms=10_000)
    client.is_silent = True
    assert 8.5 < seconds_until_closed(lone, client) <= 9
    assert client.session in lone.machine.sessions


def test_a_node_without_a_leader_leaves_its_clients_a_third_to_find_another(lone: Lone) -> None:
    client = lone.connect(timeout_ms=9000)
    lone.is_stuck = True
    assert 6 <= seconds_until_closed(lone, client) <= 6.25


def test_pings_and_requests_are_answered_in_order_and_at_once(lone: Lone, bob: Client) -> None:
    read, write = f.get("/"), f.put("/")
    bob.feed(b"".join([PING, request(1, read), request(2, write), PING, PING, request(3, read)]))
    assert bob.xids() == [Xid.PING, 1, 2, Xid.PING, Xid.PING, 3]


def test_a_timely_ping_needs_no_turn_and_keeps_its_place(lone: Lone) -> None:
    client = lone.connect(timeout_ms=9000)
    client.is_silent = True
    client.ping()
    lone.wait(3)
    assert client.xids() == [Xid.PING]
    client.connection.feed(PING)
    assert not lone.cell.shared.busy
    client.feed(request(1, f.get("/")) + PING)
    lone.wait(1 / 4)
    assert client.xids() == [Xid.PING, 1, Xid.PING]


def test_bytes_that_look_like_a_ping_stay_part_of_their_request(lone: Lone) -> None:
    client = lone.connect(timeout_ms=9000)
    client.is_silent = True
    client.ping()
    head, _, tail = request(1, f.put("/", PING)).partition(PING)
    client.feed(head)
    lone.wait(1 / 4)
    client.feed(PING)
    client.feed(tail)
    assert (client.xids(), client.data("/")) == ([Xid.PING, 1], PING)


def test_a_ping_overtakes_a_write_only_after_a_sixth_of_the_timeout(lone: Lone) -> None:
    client = lone.connect(timeout_ms=6000)
    client.is_silent = True
    with lone.losing(c.Write):
        client.feed(request(1, f.put("/")) + PING)
        lone.wait(1)
        assert client.xids() == []
        lone.wait(3 / 8)
        assert client.xids() == [Xid.PING]
    lone.wait(2)
    assert client.xids() == [1]
