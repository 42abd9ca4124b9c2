"""Connecting: sessions, read-only mode, the password, and four-letter words."""

from random import Random

import pytest
from services.locks import frames as f
from services.locks.lone import Client, Lone

from ringleader.locks import jute
from ringleader.locks.jute import Code, Op
from ringleader.services.locks import acl
from ringleader.services.locks import commands as c
from ringleader.services.locks.reads import SET_WATCHES

WORDS = b"ruok srvr envi isro stat mntr conf cons dump wchs wchp".split()


def test_a_reconnect_gives_the_same_session_or_none(lone: Lone, ann: Client) -> None:
    ann.do(f.create("/e", mode=f.EPHEMERAL))
    for wrong in ((ann.session, bytes(16)), (ann.session + 1, ann.password), (-1, b"")):
        refused = lone.connect(*wrong)
        assert (refused.timeout_ms, refused.password, refused.is_closed) == (0, bytes(16), True)
    assert not ann.is_closed
    back = lone.connect(ann.session, ann.password, read_only=None)  # as old clients greet
    assert (ann.is_closed, back.is_read_only) == (True, None)
    assert back.stat("/e").owner == back.session == ann.session
    lone.expire(back)
    assert lone.connect(ann.session, ann.password).timeout_ms == 0
    assert not lone.connect().has("/e")


def test_when_the_data_went_back_a_new_session_is_welcome(lone: Lone, ann: Client) -> None:
    assert lone.connect(ann.session, ann.password, seen=10**6).password == bytes(16)
    assert lone.connect(seen=10**6).has("/")


def test_a_late_expiry_is_void(lone: Lone, ann: Client, bob: Client) -> None:
    back = lone.connect(ann.session, ann.password)
    lone.term = 2
    lone.settle()
    lone.propose([c.Expire(ann.connection.attachment, 2), c.Expire(bob.connection.attachment, 1)])
    back.do(f.put("/"))
    bob.do(f.put("/"))


def test_no_ping_is_answered_while_an_expiry_is_on_its_way(
    lone: Lone, ann: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    proposed: list[c.Command] = []
    propose = lone.propose
    monkeypatch.setattr(lone, "propose", lambda some: (proposed.extend(some), propose(some)))
    ann.connection.pings.until_s += 60  # as on a node whose clock is slow
    ann.is_silent = True
    with lone.losing(c.Expire):
        lone.wait(3)
        assert c.Expire(ann.connection.attachment, 1) in proposed
        ann.is_silent = False
        lone.wait(1 / 4)
    assert (ann.is_closed, ann.received) == (False, b"")


def test_time_that_the_leader_stood_still_does_not_count(lone: Lone, ann: Client) -> None:
    lone.wait(1)
    lone.seconds += 600
    lone.wait(1)
    assert lone.connect(ann.session, ann.password).session == ann.session


def test_read_only_mode(lone: Lone) -> None:
    lone.is_stuck = True
    lone.wait(3)
    assert lone.word(b"isro") == "ro"
    assert lone.connect().is_closed
    reader = lone.connect(read_only=True)
    assert (reader.is_read_only, reader.has("/")) == (True, True)
    for request in (f.put("/"), f.exists("/ringleader/held/x-1/lock")):
        assert reader.code(request) == Code.NOT_READ_ONLY
    lone.is_stuck = False
    lone.wait(1)
    assert (reader.is_closed, lone.word(b"isro")) == (True, "rw")


@pytest.mark.parametrize("read_only", [False, True])
def test_without_the_password_there_is_no_data(read_only: bool) -> None:
    lone = Lone(password=b"sesame")
    owner = lone.connect()
    owner.do(f.auth("default:sesame"), f.create("/a", b"secret"))
    before, random = lone.contents(), Random(1)
    lone.is_stuck = read_only
    lone.wait(3)
    anonymous = lone.connect(read_only=read_only)
    anonymous.do(f.auth("ann:sesame"), f.auth("super:"), f.auth("", "ip"))
    ops = {*range(-12, 110), Op.CACHE, Op.UNCACHE, Op.ADVANCE} - {Op.PING, Op.AUTH, Op.CLOSE}
    requests = [f.pack(op, "/a", 1) for op in ops]
    requests += [f.random_request(random, ["/a"]) for _ in range(100)]
    requests = [each for each in requests if int.from_bytes(each[:4]) not in SET_WATCHES]
    anonymous.send(*requests)
    assert anonymous.received == jute.reply(1, anonymous.zxid, Code.NO_AUTH) * len(requests)
    anonymous.received.clear()
    anonymous.send(f.auth("default:wrong"), f.auth("default:sesame"), f.get("/a"))
    assert [code for code, _ in anonymous.replies()] == [Code.AUTH_FAILED]
    assert anonymous.is_closed
    assert (lone.contents(), lone.cell.watches.count) == (before, 0)
    assert list(lone.machine.sessions) == [owner.session]
    for secret in (b"sesame", acl.digest(b"default:sesame").rpartition(b":")[2]):
        assert secret not in b"".join(lone.log)


def test_unauthenticated_clients_cannot_use_up_the_sessions_by_reconnecting() -> None:
    lone = Lone(password=b"sesame", bounds=c.Bounds(sessions_max=2))
    for _ in range(2):
        first = lone.connect()
        lone.connect(first.session, first.password).close()
        first.close()
        lone.settle()
    assert not lone.machine.sessions
    reader = lone.connect()
    reader.do(f.auth("default:sesame"), f.get("/"))
    for _ in range(2):
        assert lone.connect(reader.session, reader.password).session == reader.session


def test_each_connection_shows_the_password_again() -> None:
    lone = Lone(password=b"sesame")
    first = lone.connect()
    first.do(f.auth("default:sesame"), f.put("/", bytes(100_000)))
    second = lone.connect(first.session, first.password)
    assert second.code(f.get("/")) == Code.NO_AUTH
    assert second.code(f.put("/", bytes(100_000))) is None
    third = lone.connect(first.session, first.password)
    assert third.code(f.set_watches(0, ["/"], [], [])) is None  # it would ignore NoAuth


@pytest.mark.parametrize(
    ("password", "all_words", "count"), [(b"x", True, 4), (b"", False, 7), (b"", True, 10)]
)
def test_which_words_are_answered(password: bytes, all_words: bool, count: int) -> None:
    lone = Lone(password=password, all_words=all_words)
    assert [word for word in WORDS if "whitelist" not in lone.word(word)] == WORDS[:count]


def test_what_words_say() -> None:
    lone = Lone(all_words=True)
    ann = lone.connect()
    ann.do(f.create("/é", mode=f.EPHEMERAL), f.get("/", True))
    for word, text in {
        b"ruok": "imok",
        b"envi": "zookeeper.version=3.8.0",
        b"srvr": "Mode: standalone\nNode count: 5\n",
        b"mntr": "zk_ephemerals_count\t1\n",
        b"conf": "maxSessionTimeout=60000",
        b"cons": f" /127.0.0.1:1[1](queued=0,recved=2,sent=3,sid={ann.session:#x},to=30000)",
        b"dump": f"{ann.session:#x}:\n\t/é\n",
        b"wchs": "Total watches:1",
    }.items():
        assert text in lone.word(word)


def test_stat_has_the_lines_of_zookeeper_and_mntr_has_latencies(lone: Lone, bob: Client) -> None:
    bob.is_silent = lone.is_stuck = True
    bob.send(f.put("/"))
    lone.wait(1 / 4)
    assert "zk_outstanding_requests\t1\n" in lone.word(b"mntr")
    lone.is_stuck = False
    lone.settle()
    bob.send(f.get("/"))
    assert lone.word(b"stat").splitlines() == [
        "Zookeeper version: 3.8.0-ringleader",
        "Clients:",
        " /10.1.2.3:1[1](queued=0,recved=2,sent=3)",
        " /127.0.0.1:3[0](queued=0,recved=0,sent=0)",
        "",
        "Latency min/avg/max: 0/125.0/250",
        "Received: 2",
        "Sent: 4",
        "Connections: 2",
        "Outstanding: 0",
        "Zxid: 0x2",
        "Mode: standalone",
        "Node count: 4",
    ]
    lone.is_stuck = True
    bob.send(f.put("/"))
    bob.close()
    values = dict(line.split("\t") for line in lone.word(b"mntr").splitlines())
    wanted = ["avg_latency", "max_latency", "outstanding_requests", "packets_sent", "uptime"]
    assert [values[f"zk_{name}"] for name in wanted] == ["125.0", "250", "0", "5", "250"]


def test_the_leader_knows_which_nodes_have_no_clients(lone: Lone) -> None:
    lone.wait(0.25)
    assert lone.cell.nodes_without_clients == {"a"}
    ann = lone.connect()
    assert not lone.cell.nodes_without_clients, "at once, or the client would wait for a heartbeat"
    lone.wait(1)
    assert not lone.cell.nodes_without_clients
    ann.connection.close()
    lone.wait(0.25)
    assert lone.cell.nodes_without_clients == {"a"}
