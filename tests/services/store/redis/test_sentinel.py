"""A node as a sentinel: whom it names as the master, what it announces, and whom it sends away."""

from __future__ import annotations

import time
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest
from services.store.redis.conversation import Talk, replies_in
from services.store.redis.fake_router import FakeRouter
from services.store.redis.linked import EU, US, Net, messages
from services.store.redis.nodes import Client, Cluster
from services.store.redis.test_turn import Crowd

from ringleader.limits import SENTINEL_CONNECT_S_MAX
from ringleader.runtime.base.users import User
from ringleader.runtime.config.password import hashed
from ringleader.services.store.redis import cut_off, sentinel
from ringleader.services.store.redis.cut_off import CutOffClients

ASK = "SENTINEL get-master-addr-by-name demo"
OWN, SECOND, THIRD = ([b"10.0.0.%d" % number, b"6379"] for number in (1, 2, 3))


@pytest.fixture
def talk() -> Talk:
    """A client of the first of three nodes, on which database 3 is open."""
    router = FakeRouter(host="10.0.0.1", deferred=True)
    for host in ("10.0.0.2", "10.0.0.3"):
        FakeRouter(host=host, beside=router)
    for each in router.routers:
        each.port = 6379
    router.databases.open(3, lambda why: None)
    router.commit()
    return Talk(router)


def other(talk: Talk, *lines: str, host: str = "10.9.9.9") -> Talk:
    """Return another client of the same node, which has sent these commands."""
    made = Talk(talk.router, state=talk.state)
    made.session.address = f"{host}:{made.session.id}"
    for line in lines:
        made.send(*line.split())
    made.read()
    return made


def fields(flat: list[bytes]) -> dict[bytes, bytes]:
    return dict(zip(flat[::2], flat[1::2], strict=True))


def test_the_master_is_the_node_that_was_asked(talk: Talk) -> None:
    assert talk.line(ASK) == OWN
    master = fields(talk.line("SENTINEL MASTER demo"))
    assert [master[b"ip"], master[b"port"]] == OWN
    assert (master[b"flags"], master[b"num-other-sentinels"]) == (b"master", b"2")
    assert [fields(it)[b"name"] for it in talk.line("SENTINEL MASTERS")] == [
        b"demo",
        b"demo-eu",
        b"demo-db3",
    ]
    others = map(fields, talk.line("SENTINEL SENTINELS demo"))
    assert [[it[b"ip"], it[b"port"]] for it in others] == [SECOND, THIRD]
    assert talk.line("SENTINEL SLAVES demo") == talk.line("SENTINEL REPLICAS demo") == []
    assert talk.line("SENTINEL CKQUORUM demo") == b"OK 3 usable Sentinels"
    assert talk.line("SENTINEL MYID") == master[b"runid"]
    assert talk.line("ROLE") == [b"master", 0, []]
    assert b"role:master" in talk.line("INFO replication")
    talk.line("HELLO 3")
    assert talk.line("SENTINEL MASTER demo") == master


def test_wrong_names_and_changes_are_refused(talk: Talk) -> None:
    talk.send("SENTINEL", "get-master-addr-by-name", "mymaster")
    assert talk.session.take() == b"*-1\r\n"
    for word in ("MASTER", "REPLICAS", "SENTINELS", "CKQUORUM"):
        assert talk.line(f"SENTINEL {word} mymaster").endswith("use one of 'demo', 'demo-eu'")
    assert "use `ringleader cluster`" in talk.line("SENTINEL FAILOVER demo")


def test_a_node_that_is_not_ready_is_only_the_master_of_what_it_serves(talk: Talk) -> None:
    talk.router.cut_off.add(0)
    flags = [fields(it)[b"flags"] for it in talk.line("SENTINEL MASTERS")]
    assert flags == [b"master,s_down,o_down"] * 2 + [b"master"]
    assert talk.line("SENTINEL MASTER demo").startswith("MASTERDOWN this node is not ready")
    assert talk.line("SENTINEL CKQUORUM demo").endswith("it reaches no shard's leader")
    assert talk.line("ROLE")[0] == b"slave"
    assert b"role:slave" in talk.line("INFO replication")
    assert talk.line(f"{ASK}-db3") == OWN
    talk.line("SELECT 3")
    assert talk.line("ROLE")[0] == b"master"


def test_a_client_that_asks_no_other_sentinel_gets_each_other_node(talk: Talk) -> None:
    talk.router.cut_off.add(0)
    assert [talk.line(ASK) for _ in range(5)] == [None, SECOND, None, THIRD, None]
    assert other(talk).line(ASK) is None
    first, second, third = talk.router.nodes()
    talk.router.nodes = lambda: (first, replace(second, is_silent=True), third)  # type: ignore[method-assign]
    assert [talk.line(ASK) for _ in range(3)] == [THIRD, None, THIRD]


def test_a_node_in_a_minority_names_no_node_of_that_minority(talk: Talk) -> None:
    talk.router.cut_off.add(0)
    first, second, third = talk.router.nodes()
    far = [replace(third, name=f"us-{number}", alive=False) for number in range(3)]
    talk.router.nodes = lambda: (first, second, *far)  # type: ignore[method-assign]
    assert [talk.line(ASK) for _ in range(4)] == [None, THIRD, None, THIRD]


def test_only_a_connection_that_follows_an_answer_uses_sentinel() -> None:
    crowd, now_s = Crowd(), 0.0
    crowd.server.state.sentinel._clock_s = crowd.server.state.clock_s = lambda: now_s
    before = crowd.client()
    for question in (ASK, "SENTINEL MASTER demo", "SENTINEL MASTERS"):
        assert not crowd.client().connection.uses_sentinel
        before.send(question.encode() + b"\r\n")
        assert crowd.client().connection.uses_sentinel
        now_s += SENTINEL_CONNECT_S_MAX + 1
    assert not before.connection.uses_sentinel


def test_a_client_that_was_sent_elsewhere_is_not_expected(talk: Talk) -> None:
    talk.router.cut_off.add(0)
    other(talk, ASK, ASK, f"{ASK}-db3", "SENTINEL MASTERS", host="a")
    assert not talk.state.sentinel.expects("a:1", time.time())


@pytest.mark.parametrize("write", ["SET X old", "EVAL return(redis.call('SET',KEYS[1],'old')) 1 X"])
def test_the_waiting_write_of_a_client_that_was_sent_away_is_never_sent(write: str) -> None:
    cluster = Cluster()
    cluster.ask(write, "c")
    cluster.cut("c")
    cluster.tick(100)
    gone, stays = Client(cluster, "c").send(write), Client(cluster, "c").send("SET Y kept")
    cluster.tick(2)
    gone.session.close()
    cluster["c"].router.expire_abandoned()
    assert cluster.ask("SET X new", "a") == [b"OK"]
    cluster.cuts.clear()
    assert stays.replies() == [b"OK"]
    cluster.tick(100)
    assert cluster.ask("GET X;GET Y", "a") == [b"new", b"kept"]


def test_the_hosts_of_clients_are_bounded(talk: Talk, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sentinel, "SENTINEL_HOSTS_MAX", 2)
    for host in "abac":
        other(talk, ASK, host=host)
    assert [talk.state.sentinel.expects(f"{it}:1", time.time()) for it in "abc"] == [
        True,
        False,
        True,
    ]


def test_it_needs_a_login_but_no_dangerous_right_and_no_channel(talk: Talk) -> None:
    user = User(is_on=True, hashes=(hashed(b"secret"),), commands=("+@all", "-@dangerous"))
    talk.state.users.use_map({"default": User(), "app": user})
    client = other(talk)
    assert client.line(ASK).startswith("NOAUTH")
    client.line("AUTH app secret")
    assert (client.line(ASK), client.line("ROLE")[0]) == (OWN, b"master")
    assert client.line("SUBSCRIBE news").startswith("NOPERM")
    assert client.line("SUBSCRIBE +switch-master") == [b"subscribe", b"+switch-master", 1]
    assert client.line("PSUBSCRIBE [-+]sdown") == [b"psubscribe", b"[-+]sdown", 2]


class TestEvents:
    def test_a_node_calls_no_clients_that_it_cannot_serve(self) -> None:
        net = Net()
        router, talk = net[EU].router, net.client(EU, "SUBSCRIBE +switch-master")
        router.databases.open(3, lambda why: None)
        router.commit()
        router.cut_off |= {0, 3}
        net.cut(US)
        net.wait(9)
        assert not [it for it in messages(talk) if it.endswith(b"eu-1 6379")]

    def test_nobody_else_can_publish_one(self, talk: Talk) -> None:
        assert talk.line("PUBLISH failover-end x") == 0, "no client subscribes to it by name"
        talk.line("SUBSCRIBE +switch-master")
        assert "reserved" in other(talk).line("PUBLISH +switch-master x")
        script = "return redis.call('PUBLISH', '+switch-master', 'x')"
        assert other(talk).ask("EVAL", script, 1, "key") == 0
        assert talk.read() == []


class TestCutOff:
    def connect(self, talk: Talk, *lines: str, host: str = "10.9.9.9") -> Any:
        uses_sentinel = talk.state.sentinel.expects(f"{host}:1", time.time())
        session = other(talk, *lines, host=host).session
        made = SimpleNamespace(session=session, abort=session.close, end=session.end)
        made.uses_sentinel = uses_sentinel
        self.connections[session.id] = made
        return session

    def poll(self) -> None:
        self.clients.poll((0, 3))
        while self.calls:
            self.calls.pop()()

    @pytest.fixture(autouse=True)
    def _clients(self, talk: Talk, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setattr(cut_off, "CLIENTS_CHECKED_PER_TURN", 2)
        self.connections: dict[int, Any] = {}
        self.calls: list[Any] = []
        #: For each call of `expire_abandoned`, the number of sessions that were closed by then.
        self.expired: list[int] = []
        self.clients = CutOffClients(
            talk.router.cut_off.__contains__,
            self.connections,
            lambda: self.expired.append(
                sum(it.session.origin.is_closed for it in self.connections.values())
            ),
            self.calls.append,
            lambda event, **fields: None,
        )

    def test_only_those_of_its_lost_databases_are_sent_away(self, talk: Talk) -> None:
        closed = [self.connect(talk, it) for it in ("PING", "SUBSCRIBE news", "SELECT 5")]
        kept = [self.connect(talk, it) for it in ("READONLY", "SELECT 3", "SUBSCRIBE +sdown")]
        self.poll()
        assert not any(it.closing for it in closed + kept)
        talk.router.cut_off.add(0)
        self.poll()
        assert all(it.is_finished for it in closed)
        assert not any(it.closing for it in kept)
        talk.router.cut_off.add(3)
        self.poll()
        assert [it.closing for it in kept] == [False, True, False]

    def test_a_write_in_flight_is_answered_also_to_a_client_of_sentinel(self, talk: Talk) -> None:
        self.poll()
        plain = self.connect(talk, "INCR a")
        other(talk, ASK)
        moving, reading = self.connect(talk, "INCR b"), self.connect(talk, "GET b")
        talk.router.cut_off.add(0)
        self.poll()
        assert [it.is_finished for it in (plain, moving, reading)] == [False, False, True]
        assert self.expired == [1]
        talk.router.commit()
        plain.drain()
        assert (replies_in(plain.take()), plain.is_finished) == ([1], True)

    def test_of_later_clients_only_those_of_sentinel_are_sent_away(self, talk: Talk) -> None:
        self.poll()
        other(talk, ASK, host="b")
        talk.router.cut_off.add(0)
        self.poll()
        kept = [self.connect(talk, "GET a", "INCR a"), self.connect(talk, ASK, host="b")]
        closed = [self.connect(talk, it, host="b") for it in ("INCR a", "SUBSCRIBE news")]
        self.poll()
        assert [it.closing for it in kept + closed] == [False, False, True, True]

    def test_no_client_is_sent_away_again_by_the_node_that_calls_it_back(self, talk: Talk) -> None:
        self.poll()
        talk.router.cut_off.add(3)
        self.poll()
        assert other(talk).line(ASK) == OWN
        session = self.connect(talk, "SELECT 3", "INCR a")
        self.poll()
        assert not session.closing

    def test_a_start_without_a_leader_sends_nobody_away(self, talk: Talk) -> None:
        talk.router.cut_off.add(0)
        session = self.connect(talk, "INCR a")
        self.poll()
        assert not session.closing
