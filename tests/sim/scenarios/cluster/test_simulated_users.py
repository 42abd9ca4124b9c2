"""A node misses a change of users, and returns while the old user keeps trying through it."""

import asyncio
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import pytest
from sim.scenarios.cluster.test_simulated_cluster import sound
from support.rare_events import search
from support.scale import seeds

from ringleader.limits import CELL_GROUP, USER_CHECK_S_MAX
from ringleader.locks import jute
from ringleader.runtime.membership.planner.requests import SetDatabase
from ringleader.runtime.routing.router import Router
from ringleader.runtime.user_editor import UserEditor
from ringleader.runtime.user_sync import UserSync
from ringleader.runtime.users import Users
from ringleader.sim.profiles import MS, SECOND
from ringleader.sim.runner import Settings, run
from ringleader.sim.scenarios.cluster.computer import Computer
from ringleader.sim.scenarios.cluster.scenario import OperatedCluster

pytestmark = pytest.mark.ci

LOGIN, ROOT = "AUTH former secret", "AUTH root secret"
CHANGES = ("ACL DELUSER former", "ACL SETUSER former -@all resetchannels resetlocks")


class Client(asyncio.Protocol):
    """Sends inline commands, and keeps all that it receives."""

    def __init__(self, node: Computer, *commands: str) -> None:
        self.node, self.received, self.transport = node, b"", None
        node.run(self.connect)
        self.send(*commands)

    def connect(self) -> None:
        self.node.host.accept(self.node.own.port, self)

    def connection_made(self, transport: Any) -> None:
        self.transport = transport

    def data_received(self, data: bytes) -> None:
        self.received += data

    def write(self, data: bytes) -> None:
        if self.transport is None:
            self.node.run(lambda: self.transport and self.transport.write(data))
        else:  # a paused node finds this in its socket
            self.transport.write(data)

    def send(self, *commands: str) -> None:
        self.write("".join(f"{each}\r\n" for each in commands).encode())


class LockClient(Client):
    """Logs in to the lock service."""

    def __init__(self, node: Computer) -> None:
        super().__init__(node)
        login = bytes(4) + jute.buffer(b"digest") + jute.buffer(b"former:secret")
        self.write(jute.buffer(jute.CONNECT.pack(0, 0, 30_000, 0) + jute.buffer(bytes(16)) + b"\0"))
        self.write(jute.buffer(jute.REQUEST.pack(-4, jute.Op.AUTH) + login))

    def connect(self) -> None:
        if self.node.own.locks_port in self.node.host.ports:
            self.node.host.accept(self.node.own.locks_port, self)

    def create(self, path: bytes) -> None:
        head = jute.REQUEST.pack(1, jute.Op.CREATE) + jute.buffer(path) + jute.buffer(b"")
        self.write(jute.buffer(head + jute.OPEN_ACL + bytes(4)))


class WithUser(OperatedCluster):
    """Three nodes with a lock service, and the user "former"."""

    def begin(self, shards: int = 1) -> None:
        self.operator.has_locks, self.operator.shards = True, shards
        self.operator.bootstrap(3, 3)
        self.wait(lambda: (it for it in "123" if len(self.checker.map.groups) < shards + 2))
        self.wait(self.unfinished)
        self.nodes = [*self.site.nodes.values()]
        rules = "on >secret ~* &* +@all alllocks"
        first = Client(self.nodes[0], f"ACL SETUSER root {rules}")
        self.wait(lambda: self.missing(first, b"+OK\r\n"))
        self.call(self.nodes[0], f"ACL SETUSER former {rules}")
        self.call(self.nodes[0], "ACL SETUSER default off")

    def missing(self, client: Client, expected: bytes) -> Iterator[str]:
        if client.received != expected:
            yield f"a client has got {client.received!r}"

    def digest(self) -> str:
        return ""

    def sleep(self, us: float) -> None:
        self.clock.run(self.clock.now_us + int(us))

    def call(self, node: Computer, command: str) -> bytes:
        """Repeat a command of "root" until it succeeds, and return as soon as it has."""
        for _ in range(10):
            client = Client(node, ROOT, command)
            for _ in range(3000):
                self.sleep(5 * MS)
                if reply := client.received.removeprefix(b"+OK\r\n"):
                    break
            if reply[:1] not in b"-":
                return reply
        raise AssertionError(f"{command} fails with {client.received!r}")


@dataclass(frozen=True)
class MissedChange:
    fault: str

    def __call__(self, settings: Settings) -> WithUser:
        made = _MissedChange(settings)
        made.fault = self.fault
        return made


class _MissedChange(WithUser):
    fault: str

    def play(self) -> None:
        self.begin()
        random = self.random
        away, near, far = random.sample(self.nodes, 3)
        users = [Client(away, LOGIN) for _ in range(3)]
        follower, locker = Client(away, LOGIN, "SUBSCRIBE news"), LockClient(away)
        self.sleep(2 * SECOND)
        locker.create(b"/before")
        self.sleep(SECOND)
        assert [it.received for it in users] == [b"+OK\r\n"] * 3
        assert b"subscribe" in follower.received
        assert b"/before" in locker.received

        if self.fault == "restart":
            away.crash(1000 * SECOND)
        elif self.fault == "pause":
            away.host.loop.paused_until_us = self.clock.now_us + 12 * SECOND
        else:
            self.network.isolate(away.id)
        self.sleep(random.choice((0, 1.5, 4)) * SECOND)
        self.call(near, random.choice(CHANGES))

        def attempt(_: None = None) -> None:
            if not away.is_serving:
                return
            users.append(Client(away, LOGIN, "SET mark 1", "GET report"))
            users.append(Client(away, LOGIN, "ACL SETUSER door on nopass"))
            users.append(Client(away, LOGIN, "ECHO served"))
            LockClient(away).create(b"/after")

        users[0].send("SET mark 1", "GET report")
        users[1].send("ACL SETUSER door on nopass")
        users[2].send("ECHO served")
        locker.create(b"/after")
        attempt()
        self.call(far, "SET report confidential")
        if self.fault == "restart":
            away.start(away.boot)
        elif self.fault == "pause":
            self.sleep(max(0, away.host.loop.paused_until_us - self.clock.now_us - 50 * MS))
        else:
            self.network.heal()
        for _ in range(20):
            attempt()
            Client(far, ROOT, "PUBLISH news confidential")
            self.sleep(random.choice((2, 20, 200)) * MS)
        self.sleep(9 * SECOND)

        assert self.call(away, "GET report") == b"$12\r\nconfidential\r\n"
        received = b"".join(it.received for it in (*users, follower))
        leaks = {
            "reads": b"confidential" in received,
            "writes": self.call(far, "EXISTS mark") != b":0\r\n",
            "creates a user": "door" in self.checker.map.users,
            "creates a znode": b"/after" in far.process.drivers[CELL_GROUP].machine.tree.nodes,
            "is served": self.fault != "cut" and b"served" in received,
        }
        if found := [name for name, has_leaked in leaks.items() if has_leaked]:
            self.checker.violate(7, f"the former user {', '.join(found)}")


def settings(seed: int) -> Settings:
    profile, consensus = ("lan-5", "wan-5dc")[seed % 2], ("raft", "paxos")[seed // 2 % 2]
    return Settings(seed, profile, "none", nodes=3, consensus=consensus)


@pytest.mark.parametrize("fault", ["restart", "pause", "cut"])
@pytest.mark.parametrize("seed", seeds([1], soak=8))
def test_a_returning_node_does_nothing_for_a_former_user(fault: str, seed: int) -> None:
    sound(settings(seed), MissedChange(fault))


MISTAKES = {
    "connects with old users": ("cut", UserSync, "must_catch_up", lambda *_: False),
    "acknowledges early": ("cut", UserSync, "has_spread", lambda *_: True),
    "sends waiting commands": ("cut", Router, "give_up_waiting", lambda *_: None),
    "serves after a pause": ("pause", Users, "confirm", lambda *_: None),
    "serves after a start": ("restart", Users, "confirm", lambda *_: None),
    "repeats a change": (
        "cut", UserEditor, "submit",
        lambda self, request, _, done, real=UserEditor.submit: real(self, request, lambda: 1, done),
    ),
}  # fmt: skip


@pytest.mark.parametrize("mistake", MISTAKES)
def test_each_rule_is_needed(mistake: str, monkeypatch: pytest.MonkeyPatch) -> None:
    fault, *change = MISTAKES[mistake]
    monkeypatch.setattr(*change)

    def lets_the_user_in(seed: int) -> bool:
        failure = run(settings(seed), scenario=MissedChange(fault)).failure
        return failure is not None and "the former user" in failure.text

    assert search("the mistake", lets_the_user_in, range(1, 40))


class WaitingTransaction(WithUser):
    """A transaction across shards waits on a cut-off node, outside the router's queues."""

    def play(self) -> None:
        self.begin(shards=2)
        away = next(it for it in self.nodes if not any(r.leads for r in it.process.runtime.shards))
        near = next(it for it in self.nodes if it is not away)
        self.sleep(SECOND)
        self.network.isolate(away.id)
        self.call(near, "ACL DELUSER former")
        client = Client(away, LOGIN, "MSET a 1 b 1")
        self.sleep(50 * MS)
        assert client.received == b"+OK\r\n"
        self.network.heal()
        self.sleep(6 * SECOND)
        assert self.call(near, "EXISTS a") == b":0\r\n"


def test_a_transaction_of_a_former_user_that_waits_is_given_up() -> None:
    sound(settings(4), WaitingTransaction)


class Spares(WithUser):
    """The link between two nodes breaks, and returns while their detour is in use.

    The nodes have connected before the cluster required a password.
    """

    def play(self) -> None:
        self.begin()
        self.sleep(SECOND)
        one, other, _ = self.nodes
        peers = one.process.runtime.peers
        peer = peers.dialer.peers[other.own.name]
        self.network.partition([one.id], [other.id])
        self.sleep(5 * SECOND)
        assert peer.out.route

        check, peers.hello.must_catch_up = peers.hello.must_catch_up, lambda *_: True
        self.network.heal()
        for _ in range(80):
            self.sleep(100 * MS)
            assert all(it.route for it in peers.dialer.links if it.ready and it.peer is peer)
        peers.hello.must_catch_up = check
        self.wait(lambda: iter(["it has no direct link"] * bool(peer.out.route)))


def test_a_spare_connection_waits_for_equal_users_too() -> None:
    sound(settings(4), Spares)


class CutOffDatacenter(WithUser):
    """A datacenter with the only replica of a database is cut off, and restarts its node."""

    def play(self) -> None:
        self.begin()
        alone, near, _ = self.nodes
        self.operator.ask(SetDatabase(1, {alone.own.dc: 1}))
        client = Client(alone, LOGIN, "SELECT 1", "SET key 0")
        self.wait(lambda: self.missing(client, b"+OK\r\n" * 3))
        self.network.isolate(alone.id)
        change = Client(near, ROOT, "ACL SETUSER other on nopass")
        self.keep_writing(client, 10 * SECOND)
        assert change.received == b"+OK\r\n" * 2

        alone.crash(0)
        self.wait(lambda: iter(["it has not started"] * (not alone.is_serving)))
        client = Client(alone, LOGIN, "SELECT 1")
        self.sleep(USER_CHECK_S_MAX * SECOND + 100 * MS)
        assert client.received == b"+OK\r\n" * 2
        client.send("SET key 1")  # it waits for the database's election
        self.wait(lambda: self.missing(client, b"+OK\r\n" * 3), 4 * SECOND)

        self.network.heal()
        for _ in range(8):
            client.received = b""
            client.send("SET key 1")
            self.wait(lambda: self.missing(client, b"+OK\r\n"), 2 * SECOND)
            self.sleep(SECOND)
        assert "other" in alone.process.runtime.users.all

    def keep_writing(self, client: Client, us: int) -> None:
        for _ in range(us // (200 * MS)):
            client.received = b""
            client.send("SET key 1")
            self.sleep(200 * MS)
            assert client.received == b"+OK\r\n"


def test_a_cut_off_datacenter_goes_on_serving_its_own_database() -> None:
    sound(settings(1), CutOffDatacenter)
