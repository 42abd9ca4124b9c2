"""A node as a sentinel: whom it names as the master, and what it announces."""

import time
from dataclasses import replace

import pytest
from services.store.redis.conversation import Talk
from services.store.redis.fake_router import FakeRouter
from services.store.redis.linked import EU, US, Net, messages
from services.store.redis.test_turn import Crowd

from ringleader.limits import SENTINEL_CONNECT_S_MAX
from ringleader.runtime.base.users import User
from ringleader.runtime.config.password import hashed
from ringleader.services.store.redis import sentinel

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
    assert talk.session.output.take() == b"*-1\r\n"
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
