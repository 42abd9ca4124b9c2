"""Nodes that talk over real sockets: what arrives, what is refused, and what is left behind."""

import asyncio
import gc
import random
import re
import socket
import ssl
import struct
import time
from collections import Counter
from collections.abc import Callable, Coroutine, Iterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
import structlog
import uvloop
from support.certificates import Authority
from support.waiting import until

from ringleader import limits
from ringleader.consensus.log import Block
from ringleader.consensus.message import Message, TimeoutNow
from ringleader.consensus.raft.messages import AppendEntries, AppendReply
from ringleader.consensus.raft.wire import CODEC
from ringleader.errors import NodeNotFound, SettingError
from ringleader.limits import PEER_UNAUTHENTICATED_MAX
from ringleader.runtime.base import replies
from ringleader.runtime.config.cluster import ClusterConfig, NodeConfig
from ringleader.runtime.config.cluster_secret import new_secret
from ringleader.runtime.config.parse import parse_config
from ringleader.runtime.datadir.about import About
from ringleader.runtime.datadir.disks import Disks
from ringleader.runtime.datadir.identity import Identity
from ringleader.runtime.datadir.level import NEWEST, OLDEST, Level
from ringleader.runtime.datadir.refetch import Refetch
from ringleader.runtime.groups.factory import PiggybackTransport
from ringleader.runtime.host import Host
from ringleader.runtime.net import acceptor
from ringleader.runtime.net.handshake import TlsContext
from ringleader.runtime.net.tls import TlsContexts
from ringleader.runtime.peers import calls as calls_module
from ringleader.runtime.peers import codec as c
from ringleader.runtime.peers import dial as dial_module
from ringleader.runtime.peers import link as link_module
from ringleader.runtime.peers import peers as peers_module
from ringleader.runtime.peers.advice import ADVICE, SAME_SECRET
from ringleader.runtime.peers.calls import Responder
from ringleader.runtime.peers.messages import MessagesWriter
from ringleader.runtime.peers.peer import Peer
from ringleader.runtime.peers.peers import Peers
from ringleader.runtime.peers.reader import FrameReader
from ringleader.runtime.peers.secret_files import tls_in, write_certificates

pytestmark = pytest.mark.soak

Test = Callable[[], Coroutine[Any, Any, None]]
LOOPS = {"asyncio": asyncio.new_event_loop, "uvloop": uvloop.new_event_loop}


# Nodes run on uvloop.
@pytest.fixture(params=[LOOPS["asyncio"], LOOPS["uvloop"]], ids=LOOPS)
def run(request: pytest.FixtureRequest) -> Callable[[Test], None]:
    """Runs a test's coroutine on each loop; nothing may be left of it."""

    def runs(test: Test) -> None:
        problems: list[dict[str, Any]] = []

        async def watched() -> None:
            loop = asyncio.get_running_loop()
            loop.set_exception_handler(lambda _, context: problems.append(context))
            async with asyncio.timeout(30):
                await test()
            await asyncio.sleep(0)
            assert asyncio.all_tasks() == {asyncio.current_task()}

        with asyncio.Runner(loop_factory=request.param) as runner:
            runner.run(watched())
        gc.collect()  # what was not closed warns now
        assert problems == []

    return runs


#: Not on asyncio's own loop: it leaks a connection that it accepts in the turn in which the server
#: is closed (an AssertionError in Server._attach, which only its debug mode shows).
on_uvloop = pytest.mark.parametrize("run", [LOOPS["uvloop"]], ids=["uvloop"], indirect=True)


@pytest.fixture(autouse=True)
def logged() -> Iterator[list[Any]]:
    with structlog.testing.capture_logs() as entries:
        yield entries


@pytest.fixture
def fast(monkeypatch: pytest.MonkeyPatch) -> None:
    """Patience is shorter than in real life."""
    monkeypatch.setattr(dial_module, "PEER_HANDSHAKE_SECONDS", 0.3)
    monkeypatch.setattr(dial_module, "PEER_REFUSED_SECONDS", 0.2)
    monkeypatch.setattr(peers_module, "PEER_PING_SECONDS", 0.02)
    monkeypatch.setattr(calls_module, "PEER_PING_SECONDS", 0.02)


# --- a cluster in one process -------------------------------------------------------------------


@dataclass(frozen=True, kw_only=True)
class Config(ClusterConfig):
    """Its identity does not depend on its nodes, as that of a cluster with a map."""

    name: str = "orders"
    shards: int = 1
    replicas: int = 1

    def identity(self) -> Identity:
        return Identity(self.name, self.consensus, self.shards, (("eu-1", "us-1"),) * self.shards)


class CutLink(link_module.Link[Peer]):
    """A connection of `CutPeers`, which loses what is written for a peer that is cut off."""

    __slots__ = ()

    def write(self, pieces: list[bytes], peer: Peer | None = None) -> int:
        if self.ready and peer is not None and self.owner.is_lost(peer.name):
            return sum(map(len, pieces))
        return super().write(pieces, peer)


class CutPeers(Peers):
    """Peers between which the line can be cut: what is under way, and all after it, is lost.
    Connections die of the silence, as they do in real partitions."""

    def __init__(self, *args: Any, dials_back: bool = False, **settings: Any) -> None:
        super().__init__(*args, **settings)
        if not dials_back:  # a peer that a test plays by hand answers at no address
            self.dialer.dial_back.holds = lambda link, peer, hello: False
        self.lost: set[str] = set()
        self.hello._on_hello = partial(self._on_hello, self.hello._on_hello)
        self.dialer._connect = partial(self._connect, self.dialer._connect)
        self.dialer.on_link = partial(self._on_link, self.dialer.on_link)
        self.dialer.is_lost = lambda name: name in self.lost

    def cut(self, names: list[str]) -> None:
        """From the peers named, or those of datacenters named."""
        for peer in self.dialer.peers.values():
            if peer.name in names or peer.node.dc in names:
                self.lost.add(peer.name)
                for link in (peer.out, peer.incoming):
                    if link is not None:
                        link._forget_held()

    def heal(self) -> None:
        healed, self.lost = self.lost, set()
        for name in healed:
            self._peer(name).wake.set()

    def _on_link(self, real: Any, link: Any) -> None:
        link.__class__ = CutLink
        real(link)

    def on_frame(self, link: Any, kind: int, value: Any) -> None:
        if not link.ready or link.peer.name not in self.lost:
            super().on_frame(link, kind, value)

    def _on_hello(self, real: Any, link: Any, hello: c.Hello) -> None:
        if hello.name in self.lost:
            link.abort()
        else:
            real(link, hello)

    async def _connect(self, real: Any, peer: Peer) -> Any:
        if peer.name not in self.lost:
            return await real(peer)
        link = link_module.Link(self.dialer, self.dialer.codec, peer)
        link.connection_lost(OSError("cut off"))
        return link


@dataclass
class Cluster:
    """A socket for each node, and nodes that write down what they are told."""

    names: tuple[str, ...]
    wan: dict[frozenset[str], float] = field(default_factory=dict)
    sockets: dict[str, socket.socket] = field(default_factory=dict)
    addresses: dict[str, tuple[str, int]] = field(default_factory=dict)
    nodes: dict[str, CutPeers] = field(default_factory=dict)
    messages: dict[str, list[tuple[str, int, Message]]] = field(default_factory=dict)
    requests: dict[str, list[tuple[str, c.PeerRequest, Responder]]] = field(default_factory=dict)
    data: dict[str, list[tuple[str, bytes]]] = field(default_factory=dict)
    seen: list[tuple[str, str, bool]] = field(default_factory=list)

    def __post_init__(self) -> None:
        for name in self.names:
            self.sockets[name] = socket.create_server(("127.0.0.1", 0))
            self.addresses[name] = self.sockets[name].getsockname()
            self.messages[name] = []
            self.requests[name] = []
            self.data[name] = []

    def close(self, name: str) -> None:
        """Nobody listens at its address any more."""
        self.sockets[name].close()

    def listen(self, name: str) -> None:
        """Somebody listens there again."""
        self.sockets[name] = socket.create_server(self.addresses[name])

    def config(self, **changes: Any) -> Config:
        places = tuple(
            NodeConfig(name, name.partition("-")[0], name, host, 0, port, 0)
            for name, (host, port) in self.addresses.items()
        )
        return Config(nodes=places, wan=self.wan, **changes)

    async def start(self, name: str, config: Config | None = None, **settings: Any) -> CutPeers:
        answers = settings.pop("answers", None)

        def on_requests(peer: str, some: list[c.PeerRequest], respond: Responder) -> None:
            for request in some:
                self.requests[name].append((peer, request, respond))
                if answers is not None:
                    respond(answers(request))
            made.flush()

        made = CutPeers(
            config or self.config(),
            name,
            asyncio.get_running_loop(),
            lambda peer, some: self.messages[name].extend((peer, *pair) for pair in some),
            on_requests,
            on_data=lambda peer, data: self.data[name].append((peer, data)),
            on_peer=lambda peer, connected: self.seen.append((name, peer, connected)),
            **settings,
        )
        sock = self.sockets[name].dup()  # the port stays reserved while the node is stopped
        with patch.object(acceptor, "listening_sockets", return_value=[sock]):
            await made.start()
        self.nodes[name] = made
        return made

    async def connected(self) -> None:
        await until(
            lambda: all(
                node.connected(peer) and node.dialer.peers[peer].incoming is not None
                for node in self.nodes.values()
                for peer in node.names
                if peer in self.nodes
            )
        )

    async def stop(self) -> None:
        await asyncio.gather(*(node.stop() for node in self.nodes.values()))
        for sock in self.sockets.values():
            sock.close()


@asynccontextmanager
async def cluster(*names: str, **settings: Any) -> Any:
    """A cluster of nodes that are started here if `names` begin with a plus sign."""
    made = Cluster(tuple(name.lstrip("+") for name in names), settings.pop("wan", {}))
    try:
        for name in names:
            if name.startswith("+"):
                await made.start(name[1:], **settings)
        await made.connected()
        yield made
    finally:
        await made.stop()


def reply(sender: str, to: str, round: int = 0) -> AppendReply:
    return AppendReply(sender, to, 5, 100, round)


def echo(request: c.PeerRequest) -> c.PeerResponse:
    return c.PeerResponse(request.id, "done", b"".join(request.args))


def request(*args: bytes, budget_ms: int = 30_000) -> c.PeerRequest:
    """By default, the request has as much time as the whole test, so it cannot time out first."""
    return c.PeerRequest(0, 3, "write", list(args), budget_ms)


# --- by hand ------------------------------------------------------------------------------------


class ByHand:
    """A peer of which every byte is told."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer = reader, writer
        self.frames = FrameReader(CODEC)

    @classmethod
    @asynccontextmanager
    async def to(cls, address: tuple[str, int]) -> Any:
        reader, writer = await asyncio.open_connection(*address)
        try:
            yield cls(reader, writer)
        finally:
            writer.close()
            await asyncio.gather(writer.wait_closed(), return_exceptions=True)

    def say(self, data: bytes) -> None:
        self.writer.write(data)

    def hello(self, **changes: Any) -> None:
        self.say(hello(**changes))

    async def next(self) -> tuple[int, Any] | None:
        """The next frame, or None at the end of the stream."""
        while (frame := self.frames.next()) is None:
            try:
                data = await asyncio.wait_for(self.reader.read(2**16), 5)
            except ConnectionError:
                return None
            if not data:
                return None
            self.frames.feed(data)
        if frame[0] == c.HELLO:
            self.frames.introduce(frame[1].name, frame[1].to)
        return frame

    async def bye(self) -> c.Bye:
        """The last word, after which nothing comes."""
        frame = await self.next()
        while frame is not None and frame[0] != c.BYE:
            frame = await self.next()
        assert frame is not None, "closed without a word"
        assert await self.next() is None
        assert isinstance(frame[1], c.Bye)
        return frame[1]


def hello(**changes: Any) -> bytes:
    plain = {
        "protocol": 1,
        "cluster": "orders",
        "consensus": "raft",
        "name": "us-1",
        "to": "eu-1",
        "incarnation": 1,
        "wall_ms": 0,
        "cluster_id": Config(nodes=()).identity().cluster_id,
        "about": About(OLDEST, OLDEST),
    }
    return c.frame(c.HELLO, c.Hello(**(plain | changes)))  # type: ignore[arg-type]


def nested(depth: int) -> bytes:
    """A HELLO that is an array in an array, and so on."""
    control = b"\x91" * depth + b"\x01"
    return c.encode_head(c.HELLO, control, 0) + control


# --- what arrives -------------------------------------------------------------------------------


@pytest.mark.daily("uvloop")
def test_two_nodes_exchange_messages_data_and_requests(run: Callable[[Test], None]) -> None:
    async def test() -> None:
        async with cluster("+eu-1", "+us-1", answers=echo) as made:
            eu, us = made.nodes["eu-1"], made.nodes["us-1"]
            block = Block.pack(8, 5, [b"x" * 100_000] * 3)
            sent = [
                AppendEntries("eu-1", "us-1", 5, 7, 5, 7, 1, block),
                AppendEntries("eu-1", "us-1", 5, 10, 5, 7, 2),
            ]
            answers: list[c.PeerResponse] = []
            eu.send(1, sent)
            eu.send(2, [TimeoutNow("eu-1", "us-1", 9)])
            assert eu.send_data("us-1", b"load: 5")
            asked = [request(b"SET", b"k%d" % number, b"v") for number in range(3)]
            for one in asked:
                eu.call("us-1", one, answers.append)
            us.send(1, [reply("us-1", "eu-1")])
            assert answers == []
            eu.flush()
            us.flush()
            await until(lambda: len(answers) == 3 and made.messages["eu-1"])
            await until(lambda: len(made.messages["us-1"]) == 3)
            assert sorted(made.messages["us-1"], key=lambda it: it[1]) == [  # groups take turns
                *(("eu-1", 1, message) for message in sent),
                ("eu-1", 2, TimeoutNow("eu-1", "us-1", 9)),
            ]
            assert made.messages["eu-1"] == [("us-1", 1, reply("us-1", "eu-1"))]
            assert made.data["us-1"] == [("eu-1", b"load: 5")]
            assert [answer.reply for answer in answers] == [b"SETk0v", b"SETk1v", b"SETk2v"]
            assert [answer.id for answer in answers] == [one.id for one in asked]
            assert len({one.id for one in asked}) == 3
            ((peer, got, _), *_) = made.requests["us-1"]
            assert (peer, got) == ("eu-1", asked[0])
            counters = eu.counters("us-1")
            assert counters.messages_out == 4  # node data counts as one
            assert counters.requests_out == counters.responses_in == 3
            assert us.counters("eu-1").messages_in == 3
            await until(lambda: eu.rtt_ms("us-1") is not None)
            assert 0 < eu.rtt_ms("us-1") < 1000
            assert eu.status()[0]["rtt_max_ms"] > 0
            assert abs(eu.status()[0]["skew_ms"]) < 1000

    run(test)


@pytest.mark.daily("uvloop")
def test_three_nodes(run: Callable[[Test], None]) -> None:
    async def test() -> None:
        async with cluster("+eu-1", "+us-1", "+ap-1") as made:
            for name, node in made.nodes.items():
                assert set(node.names) == made.nodes.keys() - {name}
                node.send(1, [reply(name, peer) for peer in node.names])
                node.flush()
            await until(lambda: all(len(got) == 2 for got in made.messages.values()))
            for name, got in made.messages.items():
                assert {peer for peer, _, _ in got} == made.nodes.keys() - {name}
                assert all((m.sender, m.to) == (peer, name) for peer, _, m in got)

    run(test)


@pytest.mark.ci("uvloop")
def test_10_000_frames_in_order(run: Callable[[Test], None]) -> None:
    async def test() -> None:
        async with cluster("+eu-1", "+us-1") as made:
            eu = made.nodes["eu-1"]
            block = Block.pack(8, 5, [b"x" * 1000])
            for number in range(10_000):
                eu.send(number, [AppendEntries("eu-1", "us-1", 5, 7, 5, 7, number, block)])
                eu.flush()
                if number % 100 == 0:
                    await asyncio.sleep(0)
            await until(lambda: len(made.messages["us-1"]) == 10_000)
            assert [(group, m.round) for _, group, m in made.messages["us-1"]] == [
                (number, number) for number in range(10_000)
            ]
            assert eu.counters("us-1").messages_dropped == 0

    run(test)


@pytest.mark.daily("uvloop")
def test_an_announced_commit_shares_the_next_frame_or_leaves_soon(
    run: Callable[[Test], None],
) -> None:
    async def test() -> None:
        async with cluster("+eu-1", "+us-1") as made:
            eu, arrived = made.nodes["eu-1"], made.messages["us-1"]
            transport, counters = PiggybackTransport(eu, 0, lambda: None), eu.counters("us-1")
            commit = AppendEntries("eu-1", "us-1", 5, 7, 5, 7, 0, None)
            heartbeat = AppendEntries("eu-1", "us-1", 5, 7, 5, 7, 3, None)
            entry = AppendEntries("eu-1", "us-1", 5, 7, 5, 7, 0, Block.pack(8, 5, [b"x"]))
            for urgent in (heartbeat, entry, reply("eu-1", "us-1")):
                before = counters.messages_out
                transport.send([commit])
                eu.flush()
                assert counters.messages_out == before
                transport.send([urgent])
                eu.flush()
                assert counters.messages_out == before + 2
            await until(lambda: len(arrived) == 6)
            for count in (7, 8):
                transport.send([commit])
                await until(lambda count=count: len(arrived) == count)

    run(test)


@pytest.mark.daily("uvloop")
def test_delayed_messages_leave_after_the_longest_delay_or_once_they_are_large(
    run: Callable[[Test], None],
) -> None:
    async def test() -> None:
        async with cluster("+eu-1", "+us-1") as made:
            eu, arrived = made.nodes["eu-1"], made.messages["us-1"]
            small, large = (
                AppendEntries("eu-1", "us-1", 5, 7, 5, 7, 3, Block.pack(8, 5, [bytes(size)]))
                for size in (1, limits.PEER_WAITING_BYTES_MAX)
            )
            for delay_s in (0.002, 60.0, 0.002):
                eu.send(0, [small], delay_s=delay_s)
            eu.flush()
            await asyncio.sleep(0.02)
            assert eu.counters("us-1").messages_out == 0
            eu.send(0, [large], delay_s=60.0)
            eu.flush()
            await until(lambda: len(arrived) == 4)
            eu.send(0, [small], delay_s=0.002)
            await until(lambda: len(arrived) == 5)
            eu.send(0, [small], delay_s=60.0)
            eu.flush_delayed()
            await until(lambda: len(arrived) == 6)

    run(test)


@pytest.mark.daily("uvloop")
def test_a_node_that_stops_sends_its_delayed_messages(run: Callable[[Test], None]) -> None:
    async def test() -> None:
        async with cluster("+eu-1", "+us-1") as made:
            eu = made.nodes["eu-1"]
            eu.send(0, [AppendEntries("eu-1", "us-1", 5, 7, 5, 7, 0, None)], delay_s=60.0)
            await eu.stop()
            assert eu.counters("us-1").messages_out == 1
            await until(lambda: made.messages["us-1"])

    run(test)


@pytest.mark.daily("uvloop")
def test_one_frame_for_one_turn(run: Callable[[Test], None]) -> None:
    async def test() -> None:
        async with cluster("+eu-1", "+us-1") as made:
            eu, us = made.nodes["eu-1"], made.nodes["us-1"]
            before = us.counters("eu-1").frames_in
            for group in range(1000):
                eu.send(group, [reply("eu-1", "us-1")])
            eu.flush()
            eu.flush()
            await until(lambda: len(made.messages["us-1"]) == 1000)
            # A ping or two may have come in between.
            assert us.counters("eu-1").frames_in <= before + 4

    run(test)


@pytest.mark.ci("uvloop")
def test_a_long_value(run: Callable[[Test], None]) -> None:
    async def test() -> None:
        async with cluster("+eu-1", "+us-1", answers=echo) as made:
            answers: list[c.PeerResponse] = []
            value = bytes(range(256)) * 100_000
            senders: set[str] = set()
            made.nodes["eu-1"].on_bulk_frame = senders.add
            made.nodes["eu-1"].call("us-1", request(value), answers.append)
            made.nodes["eu-1"].flush()
            await until(lambda: answers)
            assert answers[0].reply == value
            assert senders == {"", "us-1"}

    run(test)


@pytest.mark.daily("uvloop")
def test_a_call_asks_for_a_flush(run: Callable[[Test], None]) -> None:
    """Otherwise what is only passed on would wait for the next thing that happens."""

    async def test() -> None:
        async with cluster("eu-1", "+us-1") as made:
            calls: list[str] = []
            eu = await made.start("eu-1", on_call=lambda: calls.append("flush"))
            await made.connected()
            eu.send(1, [reply("eu-1", "us-1")])
            assert calls == []
            eu.call("us-1", request(), lambda response: None)
            assert calls == ["flush"]

    run(test)


@pytest.mark.daily("uvloop")
def test_a_node_without_the_other(run: Callable[[Test], None], logged: list[Any]) -> None:
    async def test() -> None:
        async with cluster("eu-1", "us-1") as made:
            made.close("us-1")
            made.sockets["us-1"] = socket.socket()  # so that no other test listens at that port
            made.sockets["us-1"].bind(made.addresses["us-1"])
            eu = await made.start("eu-1")
            answers: list[c.PeerResponse] = []
            eu.send(1, [reply("eu-1", "us-1")])
            assert not eu.send_data("us-1", b"")
            eu.call("us-1", request(), answers.append)
            assert answers == []  # never within the call
            eu.flush()
            await asyncio.sleep(0)
            assert [answer.status for answer in answers] == ["unsent"]
            assert not eu.connected("us-1")
            assert eu.rtt_ms("us-1") is None
            counters = eu.counters("us-1")
            assert (counters.messages_dropped, counters.requests_unsent) == (2, 1)
            await until(lambda: counters.failures >= 8)
            (state,) = eu.status()
            assert (state["name"], state["dc"], state["connected"]) == ("us-1", "us", False)
            assert state["trouble"]
            warnings = [entry for entry in logged if entry["event"] == "not connected"]
            assert len(warnings) == 1  # not for each attempt

    run(test)


@pytest.mark.daily("uvloop")
def test_a_peer_that_comes_is_reached_at_once(
    run: Callable[[Test], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    """However long the next attempt would wait."""
    monkeypatch.setattr(dial_module, "PEER_RETRY_SECONDS_MIN", 600.0)
    monkeypatch.setattr(dial_module, "PEER_RETRY_SECONDS_MAX", 600.0)

    async def test() -> None:
        async with cluster("eu-1", "us-1") as made:
            made.close("us-1")
            eu = await made.start("eu-1")
            await until(lambda: eu.counters("us-1").failures == 1)
            made.listen("us-1")
            await made.start("us-1")
            await made.connected()
            assert sorted(made.seen) == [("eu-1", "us-1", True), ("us-1", "eu-1", True)]

    run(test)


@pytest.mark.daily("uvloop")
def test_a_peer_that_is_started_again(run: Callable[[Test], None]) -> None:
    async def test() -> None:
        async with cluster("+eu-1", "+us-1") as made:
            eu, us = made.nodes["eu-1"], made.nodes["us-1"]
            answers: list[c.PeerResponse] = []
            eu.call("us-1", request(b"a"), answers.append)
            eu.flush()
            await until(lambda: made.requests["us-1"])
            assert not eu.draining("us-1")
            us.drain()  # said at the beginning, not at the end
            await until(lambda: eu.draining("us-1"))
            assert eu.connected("us-1")
            eu.call("us-1", request(b"b"), answers.append)
            await us.stop()
            await until(lambda: len(answers) == 2)
            # The first may have been executed; the second never left.
            assert [answer.status for answer in answers] == ["unsent", "lost"]
            assert not eu.connected("us-1")
            assert eu.draining("us-1")
            counters = eu.counters("us-1")
            assert (counters.requests_lost, counters.requests_unsent) == (1, 1)
            await made.start("us-1")
            await made.connected()
            assert not eu.draining("us-1")
            assert counters.connects == 2
            made.requests["us-1"][0][2](c.PeerResponse(1, "done"))  # of the process that is gone
            assert [entry for entry in made.seen if entry[0] == "eu-1"] == [
                ("eu-1", "us-1", True),
                ("eu-1", "us-1", False),
                ("eu-1", "us-1", True),
            ]

    run(test)


@pytest.mark.daily("uvloop")
def test_responses_to_a_process_that_is_gone_are_dropped(run: Callable[[Test], None]) -> None:
    async def test() -> None:
        async with cluster("+eu-1", "+us-1") as made:
            eu, us = made.nodes["eu-1"], made.nodes["us-1"]
            eu.call("us-1", request(b"a"), lambda response: None)
            eu.flush()
            await until(lambda: made.requests["us-1"])
            await eu.stop()
            await asyncio.sleep(0.05)
            await made.start("eu-1")
            await made.connected()
            ((_, asked, respond),) = made.requests["us-1"]
            respond(c.PeerResponse(asked.id, "done"))
            us.flush()
            assert us.counters("eu-1").responses_dropped == 1

    run(test)


@pytest.mark.daily("uvloop")
def test_a_call_takes_no_longer_than_its_budget(run: Callable[[Test], None], fast: None) -> None:
    async def test() -> None:
        async with cluster("+eu-1", "+us-1") as made:
            eu, us = made.nodes["eu-1"], made.nodes["us-1"]
            answers: list[c.PeerResponse] = []
            eu.call("us-1", request(b"a", budget_ms=100), answers.append)
            eu.flush()
            eu.call("us-1", request(b"b", budget_ms=100), answers.append)  # never flushed
            await until(lambda: len(answers) == 2)
            assert {answer.status for answer in answers} == {"lost", "unsent"}
            eu.flush()
            ((_, asked, respond),) = made.requests["us-1"]
            respond(c.PeerResponse(asked.id, "done"))
            us.flush()
            await until(lambda: eu.counters("us-1").responses_late == 1)
            assert len(answers) == 2

    run(test)


@pytest.mark.daily("uvloop")
def test_responses_go_back_on_the_other_connection_if_need_be(run: Callable[[Test], None]) -> None:
    async def test() -> None:
        async with cluster("eu-1", "us-1", "ap-1") as made:
            made.close("ap-1")
            nowhere = made.addresses["ap-1"][1]
            places = (replace(made.config().nodes[0], peer_port=nowhere), *made.config().nodes[1:])
            us = await made.start("us-1", replace(made.config(), nodes=places), answers=echo)
            eu = await made.start("eu-1")
            await until(lambda: eu.connected("us-1"))
            assert not us.connected("eu-1")
            answers: list[c.PeerResponse] = []
            eu.call("us-1", request(b"a"), answers.append)
            eu.flush()
            await until(lambda: answers)
            assert answers[0].reply == b"a"

    run(test)


@pytest.mark.daily("uvloop")
def test_a_done_that_raises_keeps_nobody_from_hearing(run: Callable[[Test], None]) -> None:
    async def test() -> None:
        async with cluster("+eu-1", "+us-1", answers=echo) as made:
            problems: list[Any] = []
            loop = asyncio.get_running_loop()
            before = loop.get_exception_handler()
            loop.set_exception_handler(lambda _, context: problems.append(context["exception"]))
            answers: list[c.PeerResponse] = []

            def bad(response: c.PeerResponse) -> None:
                raise ZeroDivisionError

            for done in (bad, answers.append):
                made.nodes["eu-1"].call("us-1", request(), done)
            made.nodes["eu-1"].flush()
            await until(lambda: answers)
            loop.set_exception_handler(before)
            assert [type(problem) for problem in problems] == [ZeroDivisionError]

    run(test)


# --- bounds -------------------------------------------------------------------------------------


@pytest.mark.daily("uvloop")
def test_a_slow_peer_costs_no_more_than_the_limit(run: Callable[[Test], None]) -> None:
    async def test() -> None:
        async with cluster("eu-1", "us-1") as made:
            made.close("us-1")
            held: list[ByHand] = []

            async def slow(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
                held.append(ByHand(reader, writer))
                await held[0].next()
                held[0].hello()

            server = await asyncio.start_server(slow, *made.addresses["us-1"], limit=1000)
            limit = 5_000_000
            eu = await made.start("eu-1", queue_bytes_max=limit)
            await until(lambda: eu.connected("us-1"))
            eu.dialer.peers["us-1"].outbox.open_wide()  # this peer answers no ping
            block = Block.pack(8, 5, [b"x" * 500_000])
            answers: list[c.PeerResponse] = []
            for number in range(100):
                eu.send(1, [AppendEntries("eu-1", "us-1", 5, 7, 5, 7, number, block)])
                eu.flush()
                (state,) = eu.status()
                assert state["queued_bytes"] <= limit + 600_000
                await asyncio.sleep(0)
            counters = eu.counters("us-1")
            assert counters.messages_dropped > 50
            assert state["paused"]
            eu.call("us-1", request(), answers.append)
            await until(lambda: answers)
            assert answers[0].status == "unsent"
            # It reads again: there is room again, and what had been queued comes in order.
            rounds: list[int] = []
            while len(rounds) < counters.messages_out:
                frame = await held[0].next()
                assert frame is not None
                if frame[0] == c.MESSAGES:
                    rounds += [message.round for _, message in frame[1][0]]
            assert rounds == sorted(rounds)
            dropped = counters.messages_dropped
            eu.send(1, [reply("eu-1", "us-1")])
            assert counters.messages_dropped == dropped
            held[0].writer.close()
            server.close()
            await server.wait_closed()

    run(test)


@pytest.mark.daily("uvloop")
def test_requests_of_a_peer_that_takes_no_responses_are_refused(
    run: Callable[[Test], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(calls_module, "PEER_RESPONSE_BYTES_MAX", 2_000_000)

    async def test() -> None:
        def large(request: c.PeerRequest) -> c.PeerResponse:
            return c.PeerResponse(request.id, "done", bytes(100_000))

        def asked(start: int, count: int) -> bytes:
            some = [c.PeerRequest(start + n, 0, "read", [b"GET"], 1000) for n in range(count)]
            return c.frame(c.REQUESTS, some)

        async with cluster("eu-1", "us-1") as made:
            made.close("us-1")  # so that responses go back on the connection of the requests
            eu = await made.start("eu-1", answers=large)
            counters = eu.counters("us-1")
            async with ByHand.to(made.addresses["eu-1"]) as us:
                us.hello()
                await us.next()
                us.say(asked(1, 1000))
                await until(lambda: counters.requests_in == 1000)
                # All came in one frame; what was executed is what it could be expected to take.
                executed = len(made.requests["eu-1"])
                assert counters.requests_refused == 1000 - executed
                assert 20 <= executed <= 200  # the socket's buffers take some megabytes, too
                eu.flush()
                statuses: list[str] = []
                while len(statuses) < 1000:
                    frame = await us.next()
                    assert frame is not None
                    if frame[0] == c.RESPONSES:
                        statuses += [response.status for response in frame[1]]
                assert statuses == ["done"] * executed + ["refused"] * (1000 - executed)
                # Now it has taken them, and is served again.
                us.say(asked(1001, 5))
                await until(lambda: counters.responses_out == 1005)
                assert counters.requests_refused == 1000 - executed
                # What was on its way when it was refused some is for the router to refuse.
                respond = made.requests["eu-1"][-1][2]
                assert respond.refuses(0, 0)
                assert not respond.refuses(0, 1)
                assert not respond.refuses(1, 0)

    run(test)


@pytest.mark.daily("uvloop")
def test_long_responses_that_come_all_at_once(
    run: Callable[[Test], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(calls_module, "PEER_UNREAD_BYTES_MAX", 2_000_000)

    async def test() -> None:
        async with cluster("+eu-1", "+us-1") as made:
            eu, us = made.nodes["eu-1"], made.nodes["us-1"]
            answers: list[c.PeerResponse] = []
            for _ in range(100):
                eu.call("us-1", request(), answers.append)
            eu.flush()
            await until(lambda: len(made.requests["us-1"]) == 100)
            us.dialer.peers["eu-1"].outbox.open_wide()  # so that they wait in the socket's buffer
            for number, (_, asked, respond) in enumerate(made.requests["us-1"]):
                respond(c.PeerResponse(asked.id, "done", bytes(100_000 if number % 2 else 10)))
            assert respond.is_full
            us.flush()
            await until(lambda: len(answers) == 100)
            await until(lambda: not respond.is_full)
            statuses = Counter((answer.status, len(answer.reply)) for answer in answers)
            # Whatever is short gets through.
            assert statuses == {("done", 10): 50, ("done", 100_000): 20, ("unknown", 0): 30}
            assert us.counters("eu-1").responses_dropped == 30

    run(test)


@pytest.mark.daily("uvloop")
def test_one_turn_cannot_queue_without_bound(run: Callable[[Test], None]) -> None:
    async def test() -> None:
        async with cluster("+eu-1", "+us-1", queue_bytes_max=1_000_000) as made:
            eu = made.nodes["eu-1"]
            block = Block.pack(8, 5, [b"x" * 100_000])
            answers: list[c.PeerResponse] = []
            for number in range(100):
                eu.send(1, [AppendEntries("eu-1", "us-1", 5, 7, 5, 7, number, block)])
                eu.call("us-1", request(b"x" * 100_000), answers.append)
            assert 85 <= eu.counters("us-1").messages_dropped <= 95
            assert 85 <= eu.counters("us-1").requests_unsent <= 95

    run(test)


@pytest.mark.daily("uvloop")
def test_calls_that_wait_are_bounded(
    run: Callable[[Test], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(calls_module, "PEER_CALLS_MAX", 10)

    async def test() -> None:
        async with cluster("+eu-1", "+us-1") as made:
            answers: list[c.PeerResponse] = []
            for _ in range(15):
                made.nodes["eu-1"].call("us-1", request(), answers.append)
            await until(lambda: len(answers) == 5)
            assert {answer.status for answer in answers} == {"unsent"}

    run(test)


@pytest.mark.daily("uvloop")
def test_unidentified_connections_are_bounded(
    run: Callable[[Test], None], monkeypatch: pytest.MonkeyPatch, fast: None
) -> None:
    monkeypatch.setattr(dial_module, "PEER_UNAUTHENTICATED_MAX", 3)

    async def test() -> None:
        async with cluster("+eu-1", "us-1") as made:
            eu = made.nodes["eu-1"]
            pairs = [await asyncio.open_connection(*made.addresses["eu-1"]) for _ in range(5)]
            await until(lambda: eu.refused["strangers"] == 2)
            for reader, _ in pairs[:2]:  # those that were there first
                with suppress(ConnectionError):
                    assert await reader.read() == b""
            # The others are told to go when they have said nothing for too long.
            await until(lambda: eu.refused["timeout"] >= 3 and not eu.dialer.unidentified)
            for _, writer in pairs:
                writer.close()
                await asyncio.gather(writer.wait_closed(), return_exceptions=True)
            async with ByHand.to(made.addresses["eu-1"]) as us:
                us.hello()
                frame = await us.next()
                assert frame is not None
                assert frame[0] == c.HELLO

    run(test)


@pytest.mark.daily("uvloop")
def test_a_response_too_large_for_any_frame(
    run: Callable[[Test], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    async def test() -> None:
        def large(request: c.PeerRequest) -> c.PeerResponse:
            return c.PeerResponse(request.id, "done", bytes(30_000))

        async with cluster("+eu-1", "+us-1", answers=large) as made:
            monkeypatch.setattr(c, "PEER_FRAME_BYTES", 10_000)
            monkeypatch.setattr(c, "PEER_FRAME_BYTES_MAX", 20_000)
            eu, us = made.nodes["eu-1"], made.nodes["us-1"]
            answers: list[c.PeerResponse] = []
            eu.call("us-1", request(bytes(40_000)), answers.append)
            eu.flush()
            await until(lambda: answers)
            assert answers[0].status == "unsent"
            eu.call("us-1", request(), answers.append)
            eu.flush()
            await until(lambda: len(answers) == 2)
            assert us.counters("eu-1").responses_dropped == 1
            assert answers[1].status == "done"
            assert "too large to be passed on" in str(replies.unpack(answers[1].reply))

    run(test)


# --- the level ----------------------------------------------------------------------------------

NEXT = OLDEST + 1


@pytest.fixture
def next_release(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let the nodes know one more level."""
    monkeypatch.setattr("ringleader.runtime.peers.hello.NEWEST", NEXT)


@pytest.mark.daily("uvloop")
@pytest.mark.usefixtures("next_release")
def test_a_level_is_heard_before_what_is_written_at_it(run: Callable[[Test], None]) -> None:
    async def test() -> None:
        async with cluster("+eu-1", "us-1", "ap-1") as made:
            told: dict[str, int] = {}

            def save(name: str, to: int) -> None:
                told[name] = len(made.messages[name])

            for name in ("us-1", "ap-1"):
                await made.start(name, level=Level(save=partial(save, name)))
            await made.connected()
            eu = made.nodes["eu-1"]
            assert [about and about.level for about in eu.abouts().values()] == [OLDEST] * 2
            eu.raise_level(NEXT)
            eu.send(1, [reply("eu-1", "us-1"), reply("eu-1", "ap-1")])
            eu.flush()
            await until(lambda: made.messages["us-1"] and made.messages["ap-1"])
            assert told == {"us-1": 0, "ap-1": 0}
            await until(lambda: {a and a.level for a in eu.abouts().values()} == {NEXT})
            assert all(node.level.active == NEXT for node in made.nodes.values())
            # One that was away hears of it when it comes back.
            await made.nodes["us-1"].stop()
            us = await made.start("us-1", level=Level())
            await until(lambda: us.connected("eu-1"))
            assert us.level.active == NEXT

    run(test)


@pytest.mark.daily("uvloop")
@pytest.mark.usefixtures("next_release")
def test_a_level_that_rises_while_a_peer_is_dialled(run: Callable[[Test], None]) -> None:
    async def test() -> None:
        async with cluster("eu-1", "us-1") as made:
            made.close("us-1")
            dialled: asyncio.Future[ByHand] = asyncio.get_running_loop().create_future()
            server = await asyncio.start_server(
                lambda *pair: dialled.set_result(ByHand(*pair)), *made.addresses["us-1"]
            )
            eu = await made.start("eu-1")
            us = await dialled
            first = await us.next()
            assert first is not None
            assert first[1].about.level == OLDEST
            eu.raise_level(NEXT)
            us.hello(about=About(OLDEST, NEXT))
            await until(lambda: eu.connected("us-1"))
            eu.send(1, [reply("eu-1", "us-1")])
            eu.flush()
            again = await us.next()
            assert again is not None
            assert again[0] == c.HELLO
            assert again[1].about.level == NEXT
            us.writer.close()
            server.close()
            await server.wait_closed()

    run(test)


@pytest.mark.daily("uvloop")
@pytest.mark.usefixtures("next_release")
def test_a_release_that_does_not_know_the_level_is_refused(
    run: Callable[[Test], None], fast: None
) -> None:
    async def test() -> None:
        async with cluster("+eu-1", "us-1") as made:
            eu = made.nodes["eu-1"]
            async with ByHand.to(made.addresses["eu-1"]) as old:
                old.hello()
                frame = await old.next()
                assert frame is not None
                assert frame[1].about == About(OLDEST, NEXT)
                eu.raise_level(NEXT)
                bye = await old.bye()
                assert bye.reason == "version"
                assert f"'us-1' knows levels up to {OLDEST}, and {NEXT} is active" in bye.text
            async with ByHand.to(made.addresses["eu-1"]) as old:
                old.hello()
                assert (await old.bye()).reason == "version"
            async with ByHand.to(made.addresses["eu-1"]) as new:
                new.hello(about=About(OLDEST, NEXT))
                frame = await new.next()
                assert frame is not None
                assert frame[1].about.level == NEXT

    run(test)


@pytest.mark.daily("uvloop")
@pytest.mark.usefixtures("next_release")
def test_a_node_of_another_cluster_raises_no_level(
    run: Callable[[Test], None], tmp_path: Path
) -> None:
    async def test() -> None:
        async with cluster("eu-1", "us-1") as made:
            made.config().identity().claim(tmp_path, "eu-1")
            disks = Disks(
                tmp_path, "eu-1", [("eu-1", "us-1")], Refetch(tmp_path), has_all_records=True
            )
            disks.admit({})
            disks.record_hello("us-1", About(disk=b"o" * 16))
            eu = await made.start("eu-1", disks=disks)
            async with ByHand.to(made.addresses["eu-1"]) as other:
                other.hello(about=About(NEXT, NEXT, disk=b"n" * 16))
                assert (await other.bye()).reason == "disk"
            assert eu.level.active == OLDEST

    run(test)


@pytest.mark.daily("uvloop")
@pytest.mark.usefixtures("next_release")
def test_a_level_that_cannot_be_recorded_is_not_followed(run: Callable[[Test], None]) -> None:
    def full(to: int) -> None:
        raise OSError(28, "No space left on device")

    async def test() -> None:
        async with cluster("us-1", "eu-1") as made:
            eu = await made.start("eu-1", level=Level(save=full))
            async with ByHand.to(made.addresses["eu-1"]) as us:
                us.hello(about=About(NEXT, NEXT))
                bye = await us.bye()
                assert bye.reason == "record"
                assert "No space left" in bye.text
            assert eu.level.active == OLDEST

    run(test)


# --- what is refused ----------------------------------------------------------------------------


@pytest.mark.daily(every=2)
@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"cluster": "other"}, "cluster"),
        ({"consensus": "paxos"}, "consensus"),
        ({"protocol": 2}, "version"),
        ({"name": "zz-1"}, "unknown"),
        ({"name": "eu-1"}, "self"),
        ({"to": "ap-1"}, "misdirected"),
        ({"about": About(NEWEST + 1, NEWEST + 1)}, "version"),
        ({"about": About(OLDEST - 1, OLDEST - 1)}, "version"),
    ],
)
def test_a_hello_that_is_refused(
    run: Callable[[Test], None], logged: list[Any], changes: dict[str, Any], reason: str
) -> None:
    async def test() -> None:
        async with cluster("+eu-1", "us-1") as made:
            async with ByHand.to(made.addresses["eu-1"]) as stranger:
                stranger.hello(**changes)
                bye = await stranger.bye()
                assert bye.reason == reason
                assert bye.text
            eu = made.nodes["eu-1"]
            assert eu.refused == {reason: 1}
            (entry,) = [entry for entry in logged if entry["event"] == "peer refused"]
            assert (entry["reason"], entry["log_level"]) == (reason, "error")
            assert (entry["why"], entry["advice"]) == (bye.text, ADVICE[reason])
            assert not eu.connected("us-1")

    run(test)


@pytest.mark.daily(every=2)
@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n", "format"),
        (bytes(1000), "format"),
        (c.frame(c.PING, c.Ping(1)), "format"),
        (c.frame(c.BYE, c.Bye("x")), "format"),
        (c.frame(c.REQUESTS, [c.PeerRequest(1, 1, "write", [], 1)]), "format"),
        (struct.pack("<4sBBHIII", b"RLPF", 2, 1, 0, 10, 0, 0), "version"),
        (struct.pack("<4sBBHIII", b"RLPF", 1, 1, 0, 5000, 0, 0), "format"),
        (hello() + hello(incarnation=2), "format"),
        (nested(3000), "format"),
        (hello() + b"garbage that is longer than a head", "format"),
        (hello() + struct.pack("<4sBBHIII", b"RLPF", 1, 2, 0, 2**31, 2**31 - 1, 0), "format"),
    ],
)
def test_bytes_that_are_refused(run: Callable[[Test], None], data: bytes, reason: str) -> None:
    async def test() -> None:
        async with cluster("+eu-1", "us-1") as made:
            async with ByHand.to(made.addresses["eu-1"]) as stranger:
                stranger.say(data)
                assert (await stranger.bye()).reason == reason
            assert made.nodes["eu-1"].refused[reason] == 1
            assert made.messages["eu-1"] == made.requests["eu-1"] == []

    run(test)


@pytest.mark.daily("uvloop")
def test_half_frames_and_silence(run: Callable[[Test], None], fast: None) -> None:
    async def test() -> None:
        async with cluster("+eu-1", "us-1", silent_seconds=0.2) as made:
            eu = made.nodes["eu-1"]
            async with ByHand.to(made.addresses["eu-1"]) as slow:
                for byte in hello()[:3]:  # a loris
                    slow.say(bytes([byte]))
                    await asyncio.sleep(0.01)
                assert (await slow.bye()).reason == "timeout"
            async with ByHand.to(made.addresses["eu-1"]) as half:
                half.say(hello() + hello()[:10])
                frame = await half.next()
                assert frame is not None
                assert frame[0] == c.HELLO
                assert await half.next() is None
                assert eu.counters("us-1").silent == 1
            async with ByHand.to(made.addresses["eu-1"]) as half:
                half.say(hello() + hello()[:10])
                await half.next()
            await until(lambda: eu.dialer.peers["us-1"].incoming is None)

    run(test)


@pytest.mark.daily("uvloop")
def test_a_peer_that_dies_amid_a_frame(run: Callable[[Test], None]) -> None:
    async def test() -> None:
        async with cluster("+eu-1", "us-1") as made:
            eu = made.nodes["eu-1"]
            writer = MessagesWriter(CODEC)
            writer.add(1, reply("us-1", "eu-1", 1))
            first = b"".join(writer.take())
            writer.add(1, AppendReply("us-1", "eu-1", 5, 6, 2))
            second = b"".join(writer.take())
            async with ByHand.to(made.addresses["eu-1"]) as us:
                us.say(hello() + first + second[:-1])
                await until(lambda: made.messages["eu-1"])
                us.writer.transport.abort()
            await until(lambda: eu.dialer.peers["us-1"].incoming is None)
            async with ByHand.to(made.addresses["eu-1"]) as us:
                us.say(hello() + second)
                await until(lambda: len(made.messages["eu-1"]) == 2)
            assert [message.round for _, _, message in made.messages["eu-1"]] == [1, 2]

    run(test)


@pytest.mark.daily("uvloop")
def test_damage_on_the_way_costs_one_connection(
    run: Callable[[Test], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(dial_module, "PEER_REFUSED_SECONDS", 600.0)  # no slow retry

    async def test() -> None:
        async with cluster("+eu-1", "+us-1") as made:
            eu, us = made.nodes["eu-1"], made.nodes["us-1"]
            link = eu.dialer.peers["us-1"].out
            assert link is not None
            data = bytearray(c.frame(c.PING, c.Ping(1)))
            data[-1] ^= 1
            link.write([bytes(data)])
            await until(lambda: eu.counters("us-1").connects == 2)
            assert us.refused == {"format": 1}
            assert eu.refused == {"by peer": 1}

    run(test)


@pytest.mark.daily("uvloop")
def test_nobody_speaks_in_anothers_name(run: Callable[[Test], None]) -> None:
    async def test() -> None:
        async with cluster("+eu-1", "us-1", "ap-1") as made:
            writer = MessagesWriter(CODEC)
            writer.add(1, reply("ap-1", "us-1"))
            async with ByHand.to(made.addresses["eu-1"]) as us:
                us.say(hello() + b"".join(writer.take()))
                await until(lambda: made.messages["eu-1"])
            ((peer, _, message),) = made.messages["eu-1"]
            assert (peer, message.sender, message.to) == ("us-1", "us-1", "eu-1")

    run(test)


@pytest.mark.daily("uvloop-older", "uvloop-newer")
@pytest.mark.parametrize("second", [6, 8], ids=["older", "newer"])
def test_a_second_process_of_one_name(run: Callable[[Test], None], second: int) -> None:
    async def test() -> None:
        async with cluster("+eu-1", "us-1") as made:
            eu = made.nodes["eu-1"]
            async with (
                ByHand.to(made.addresses["eu-1"]) as new,
                ByHand.to(made.addresses["eu-1"]) as old,
                ByHand.to(made.addresses["eu-1"]) as again,
            ):
                new.hello(incarnation=7)
                await new.next()
                old.hello(incarnation=second)
                bye = await old.bye()
                assert bye.reason == "duplicate"
                assert "another process is still connected as 'us-1'" in bye.text
                assert eu.refused == {"duplicate": 1}
                # The same process again: its first connection broke, and only it knows.
                again.hello(incarnation=7)
                assert await again.next() is not None
                assert await new.next() is None
            await until(lambda: eu.dialer.peers["us-1"].incoming is None)
            # With the first one gone, the order of their clocks does not matter.
            async with ByHand.to(made.addresses["eu-1"]) as old:
                old.hello(incarnation=second)
                frame = await old.next()
                assert frame is not None
                assert frame[0] == c.HELLO

    run(test)


@pytest.mark.daily("uvloop")
def test_another_node_answers_at_the_address(run: Callable[[Test], None], fast: None) -> None:
    async def test() -> None:
        async with cluster("eu-1", "us-1", "ap-1") as made:
            nodes = list(made.config().nodes)
            wrong = [
                replace(node, peer_port=made.addresses["ap-1"][1]) if node.name == "us-1" else node
                for node in nodes
            ]
            await made.start("ap-1")
            eu = await made.start("eu-1", replace(made.config(), nodes=tuple(wrong)))
            await until(lambda: eu.refused["by peer"] >= 2)  # tried again, slowly
            assert made.nodes["ap-1"].refused["misdirected"] >= 2
            assert not eu.connected("us-1")
            assert "misdirected" in eu.status()[0]["trouble"]

    run(test)


@pytest.mark.daily("uvloop")
def test_an_address_that_cannot_be_looked_up(run: Callable[[Test], None], fast: None) -> None:
    async def test() -> None:
        async with cluster("eu-1", "us-1") as made:
            nodes = [replace(node, host="b..example") for node in made.config().nodes]
            nodes[0] = made.config().nodes[0]
            eu = await made.start("eu-1", replace(made.config(), nodes=tuple(nodes)))
            await until(lambda: eu.counters("us-1").failures >= 3)  # tried again
            assert all(not task.done() for task in eu.dialer._dialling.values())
            assert eu.status()[0]["trouble"]

    run(test)


@pytest.mark.daily("uvloop")
def test_clusters_that_share_an_address(run: Callable[[Test], None], logged: list[Any]) -> None:
    async def test() -> None:
        async with cluster("eu-1", "us-1") as made:
            await made.start("eu-1")
            await made.start("us-1", made.config(name="others"))
            eu, us = made.nodes["eu-1"], made.nodes["us-1"]
            await until(lambda: eu.refused["cluster"] and us.refused["cluster"])
            await until(lambda: eu.refused["by peer"] and us.refused["by peer"])
            await asyncio.sleep(0.1)
            assert eu.refused["cluster"] == us.refused["cluster"] == 1  # no fast retry
            why = {entry["why"] for entry in logged if entry["event"] == "peer refused"}
            assert why == {
                "belongs to the cluster 'others', not 'orders'",
                "belongs to the cluster 'orders', not 'others'",
            }

    run(test)


@pytest.mark.daily("uvloop")
def test_cluster_files_that_contradict_each_other(
    run: Callable[[Test], None], logged: list[Any]
) -> None:
    async def test() -> None:
        async with cluster("eu-1", "us-1") as made:
            await made.start("eu-1")
            await made.start("us-1", made.config(shards=2))
            eu, us = made.nodes["eu-1"], made.nodes["us-1"]
            await until(lambda: eu.refused["layout"] and us.refused["layout"])
            assert not eu.connected("us-1")
            assert not us.connected("eu-1")
            await asyncio.sleep(0.1)
            assert eu.refused["layout"] == us.refused["layout"] == 1  # no fast retry
            why = {entry["why"] for entry in logged if entry["event"] == "peer refused"}
            assert any(
                "'us-1' has a cluster file that puts shards elsewhere" in each for each in why
            )

    run(test)


@pytest.mark.daily
@pytest.mark.parametrize("change", ["shards", "weights", "zones", "replicas"])
def test_what_makes_cluster_files_contradict_each_other(change: str) -> None:
    """What decides where a key is, is in what peers show each other; where leaders stand is not."""

    def given(**changes: Any) -> dict[str, Any]:
        nodes = [
            {"name": f"n{at}", "host": f"10.0.0.{at + 1}", "zone": f"z{at % 3}"} for at in range(6)
        ]
        return {"name": "orders", "shards": 8, "replicas": 3, "nodes": nodes} | changes

    def cluster_id(given: dict[str, Any]) -> bytes:
        return parse_config(given).identity().cluster_id

    other = given()
    if change == "weights":
        other["nodes"][0]["weight"] = 4.0
    elif change == "zones":
        other["nodes"][0]["zone"] = "z1"
    else:
        other[change] = 5
    assert cluster_id(other) != cluster_id(given())
    assert cluster_id(given(timing={"settle_ms": 1})) == cluster_id(given())


@pytest.mark.daily("uvloop")
def test_random_bytes_from_a_peer(run: Callable[[Test], None]) -> None:
    async def test() -> None:
        async with cluster("+eu-1", "+us-1") as made:
            eu = made.nodes["eu-1"]
            good = hello(name="us-1", incarnation=2**60)
            for number in range(100):
                data = bytearray(good + c.frame(c.PING, c.Ping(number)))
                data[number % len(data)] ^= 1 + number
                async with ByHand.to(made.addresses["eu-1"]) as us:
                    us.say(bytes(data))
            await made.connected()
            eu.send(1, [reply("eu-1", "us-1")])
            eu.flush()
            await until(lambda: made.messages["us-1"])

    run(test)


@pytest.mark.daily
def test_every_reason_has_advice() -> None:
    root = Path(__file__).parents[3]
    folder = root / "python" / "ringleader" / "runtime" / "peers"
    source = "".join(
        (folder / name).read_text("utf-8") for name in ("dial.py", "hello.py", "peers.py")
    )
    used = set(re.findall(r'return "(\w+)", f?"', source))
    used |= set(re.findall(r'refuse\(link, "(\w+)"', source)) | {"version", "format"}
    assert set(ADVICE) == used


@pytest.mark.daily
def test_misuse() -> None:
    async def test() -> None:
        async with cluster("eu-1", "us-1") as made:
            config = made.config()

            def peers(name: str, config: Config, **settings: Any) -> Peers:
                loop = asyncio.get_running_loop()
                return Peers(config, name, loop, lambda *_: None, lambda *_: None, **settings)

            with pytest.raises(NodeNotFound, match="no node 'zz-1'"):
                peers("zz-1", config)
            with pytest.raises(SettingError, match="unknown consensus 'zab'"):
                peers("eu-1", replace(config, consensus="zab"))
            with pytest.raises(SettingError, match="two contexts"):
                peers("eu-1", config, server_ssl=ssl.create_default_context())
            eu = peers("eu-1", config)
            for wrong in (
                lambda: eu.call("zz-1", request(), print),
                lambda: eu.send_data("zz-1", b""),
                lambda: eu.rtt_ms("zz-1"),
            ):
                with pytest.raises(NodeNotFound):
                    wrong()
            assert not eu.connected("zz-1")
            eu.send(1, [reply("eu-1", "zz-1")])  # never fails
            eu.flush()
            await eu.stop()
            await eu.stop()

    asyncio.run(test())


# --- the wide area ------------------------------------------------------------------------------

WAN = {frozenset({"eu", "us"}): 60.0}


@pytest.mark.daily("uvloop")
def test_the_wide_area_delays(run: Callable[[Test], None]) -> None:
    async def test() -> None:
        async with cluster("+eu-1", "+eu-2", "+us-1", wan=WAN, answers=echo) as made:
            eu = made.nodes["eu-1"]
            answered: dict[str, float] = {}
            began = time.monotonic()
            for peer in ("eu-2", "us-1"):
                eu.call(
                    peer,
                    request(),
                    lambda _, peer=peer: answered.setdefault(peer, time.monotonic()),
                )
            eu.flush()
            await until(lambda: len(answered) == 2)
            assert answered["us-1"] - began >= 0.058
            assert answered["us-1"] - began < 5  # the cores may be busy
            assert answered["eu-2"] < answered["us-1"]
            assert eu.rtt_ms("us-1") >= 58
            await until(lambda: eu.rtt_ms("eu-2") is not None)
            # Many at different times: all come, in order.
            for number in range(300):
                eu.send(number, [reply("eu-1", "us-1", number)])
                eu.flush()
                if number % 10 == 0:
                    await asyncio.sleep(0.001)
            await until(lambda: len(made.messages["us-1"]) == 300)
            assert [group for _, group, _ in made.messages["us-1"]] == list(range(300))
            for state in eu.status():
                assert state["queued_bytes"] < 1000  # a ping, perhaps

    run(test)


@pytest.mark.daily("uvloop")
def test_what_is_on_its_way_counts_as_queued(run: Callable[[Test], None]) -> None:
    async def test() -> None:
        wan = {frozenset({"eu", "us"}): 400.0}
        async with cluster("+eu-1", "+us-1", wan=wan, queue_bytes_max=1_000_000) as made:
            eu = made.nodes["eu-1"]
            block = Block.pack(8, 5, [b"x" * 100_000])
            for number in range(30):
                eu.send(1, [AppendEntries("eu-1", "us-1", 5, 7, 5, 7, number, block)])
                eu.flush()
            assert 18 <= eu.counters("us-1").messages_dropped <= 22
            assert 800_000 < eu.status()[0]["queued_bytes"] < 1_200_000
            await until(lambda: len(made.messages["us-1"]) >= 8)
            eu.send(1, [reply("eu-1", "us-1")])
            eu.flush()

    run(test)


@pytest.mark.daily("uvloop")
def test_cut_and_heal(run: Callable[[Test], None], fast: None) -> None:
    async def test() -> None:
        async with cluster("+eu-1", "+us-1", "+us-2", silent_seconds=1.0) as made:
            eu, us = made.nodes["eu-1"], made.nodes["us-1"]
            answers: list[c.PeerResponse] = []
            eu.cut(["us"])
            eu.send(1, [reply("eu-1", "us-1")])
            eu.call("us-1", request(), answers.append)
            eu.flush()
            us.send(1, [reply("us-1", "eu-1"), reply("us-1", "us-2")])
            us.flush()
            await until(lambda: not eu.connected("us-1") and not us.connected("eu-1"))
            await until(lambda: not eu.connected("us-2"))
            assert us.connected("us-2")
            await until(lambda: answers)
            assert answers[0].status == "lost"
            assert made.messages["us-1"] == made.messages["eu-1"] == []
            assert len(made.messages["us-2"]) == 1
            assert eu.lost == {"us-1", "us-2"}
            await asyncio.sleep(0.3)
            assert not eu.connected("us-1")
            assert not us.connected("eu-1")
            eu.heal()
            await made.connected()
            eu.send(1, [reply("eu-1", "us-1")])
            eu.flush()
            us.send(1, [reply("us-1", "eu-1")])
            us.flush()
            await until(lambda: made.messages["us-1"] and made.messages["eu-1"])

    run(test)


@pytest.mark.daily("uvloop")
def test_a_short_cut_loses_what_was_said_and_nothing_else(run: Callable[[Test], None]) -> None:
    async def test() -> None:
        async with cluster("+eu-1", "+us-1", wan=WAN) as made:
            eu = made.nodes["eu-1"]
            for number in range(30):
                if number == 10:
                    eu.cut(["us-1"])
                if number == 20:
                    eu.heal()
                eu.send(number, [reply("eu-1", "us-1")])
                eu.flush()
            await until(lambda: len(made.messages["us-1"]) >= 10)
            await asyncio.sleep(0.05)
            # Those before were still under way.
            assert [group for _, group, _ in made.messages["us-1"]] == list(range(20, 30))
            assert eu.counters("us-1").connects == 1

    run(test)


@pytest.mark.daily("uvloop")
def test_clocks_that_differ(run: Callable[[Test], None], logged: list[Any], fast: None) -> None:
    async def test() -> None:
        ahead = 2000

        host = Host()
        host.wall_s = lambda: time.time() + ahead / 1000

        async with cluster("+eu-1", "us-1") as made:
            await made.start("us-1", host=host)
            eu = made.nodes["eu-1"]
            await until(lambda: 1900 < (eu.status()[0]["skew_ms"] or 0) < 2100)
            ahead = 0
            await until(lambda: abs(eu.status()[0]["skew_ms"]) < 100)
            events = [entry["event"] for entry in logged if entry["node"] == "eu-1"]
            assert events.count("clocks differ") == 1
            assert events.count("clocks agree again") == 1

    run(test)


@pytest.mark.daily("uvloop")
def test_a_loop_that_stood_still_closes_nothing(run: Callable[[Test], None], fast: None) -> None:
    async def test() -> None:
        async with cluster("+eu-1", "+us-1", silent_seconds=0.2) as made:
            await asyncio.sleep(0.05)
            time.sleep(0.5)
            await asyncio.sleep(0.1)
            for node, peer in (("eu-1", "us-1"), ("us-1", "eu-1")):
                assert made.nodes[node].counters(peer).silent == 0
                assert made.nodes[node].counters(peer).connects == 1

    run(test)


@pytest.mark.ci
@on_uvloop
@pytest.mark.parametrize("seed", range(3))
def test_whatever_happens(run: Callable[[Test], None], fast: None, seed: int) -> None:
    """Nodes stop, start, are cut off and healed: a group's messages come in order and
    once, each call has one outcome, and in the end all is as it was."""
    chance = random.Random(seed)

    async def test() -> None:
        names = ("+eu-1", "+us-1", "+ap-1")
        wan = {frozenset({"eu", "us"}): 10.0}
        async with cluster(*names, wan=wan, answers=echo, silent_seconds=0.1) as made:
            sent = 0
            outcomes: dict[int, list[c.PeerResponse]] = {}
            for _ in range(150):
                for name, node in made.nodes.items():
                    for peer in node.names:
                        sent += 1
                        size = chance.choice([1, 1, 1, 100_000])
                        block = Block.pack(8, 5, [b"x" * size])
                        node.send(sent % 5, [AppendEntries(name, peer, 5, 7, 5, 7, sent, block)])
                        outcome = outcomes.setdefault(sent, [])
                        node.call(peer, request(b"%d" % sent, budget_ms=1000), outcome.append)
                    node.flush()
                name = chance.choice([*made.nodes])
                match chance.randrange(12):
                    case 0:
                        await made.nodes[name].stop()
                        await made.start(name, answers=echo, silent_seconds=0.1)
                    case 1:
                        made.nodes[name].cut([chance.choice(["eu", "us", "ap"])])
                    case 2 | 3:
                        made.nodes[name].heal()
                    case 4:
                        for link in list(made.nodes[name].dialer.links)[:1]:
                            link.abort()
                await asyncio.sleep(chance.choice([0, 0, 0.002, 0.02]))
            for node in made.nodes.values():
                node.heal()
            await made.connected()
            await until(lambda: all(outcomes.values()))
            await asyncio.sleep(0.05)
            assert {len(outcome) for outcome in outcomes.values()} == {1}
            statuses = Counter(outcome[0].status for outcome in outcomes.values())
            assert statuses["done"] > 50, statuses
            assert all(
                outcome[0].reply == b"%d" % number
                for number, outcome in outcomes.items()
                if outcome[0].status == "done"
            )
            for got in made.messages.values():
                for source in {it[:2] for it in got}:
                    rounds = [it[2].round for it in got if it[:2] == source]
                    assert rounds == sorted(set(rounds))
            before = {name: len(got) for name, got in made.messages.items()}
            for name, node in made.nodes.items():
                node.send(1, [reply(name, peer) for peer in node.names])
                node.flush()
            await until(
                lambda: all(len(got) == before[name] + 2 for name, got in made.messages.items())
            )

    run(test)


# --- the end ------------------------------------------------------------------------------------


@pytest.mark.daily("uvloop")
def test_stop_amid_work(run: Callable[[Test], None]) -> None:
    async def test() -> None:
        async with cluster("+eu-1", "+us-1", "+ap-1", "gone-1", wan=WAN, answers=echo) as made:
            answers: list[c.PeerResponse] = []
            block = Block.pack(8, 5, [b"x" * 100_000])
            eu = made.nodes["eu-1"]
            for _ in range(20):
                for peer in ("us-1", "ap-1"):
                    eu.call(peer, request(), answers.append)
                    eu.send(1, [AppendEntries("eu-1", peer, 5, 7, 5, 7, 1, block)])
                eu.flush()
                await asyncio.sleep(0)
            await eu.stop()
            assert len(answers) == 40
            assert {answer.status for answer in answers} <= {"done", "lost", "unsent"}
            await until(lambda: not made.nodes["us-1"].connected("eu-1"))
            # What was flushed before the end has left.
            await until(lambda: len(made.messages["us-1"]) == 20)
            eu.call("us-1", request(), answers.append)
            eu.send(1, [reply("eu-1", "us-1")])
            eu.flush()
            await until(lambda: len(answers) == 41)
            assert answers[-1].status == "unsent"

    run(test)


@pytest.mark.daily
@on_uvloop
def test_stop_before_anything_is_connected(run: Callable[[Test], None]) -> None:
    async def test() -> None:
        for turns in range(6):
            made = Cluster(("eu-1", "us-1"))
            await made.start("eu-1")
            await made.start("us-1")
            for _ in range(turns):
                await asyncio.sleep(0)
            await made.stop()

    run(test)


@pytest.mark.daily("uvloop")
def test_a_peer_that_never_reads_does_not_hold_up_the_end(
    run: Callable[[Test], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(dial_module, "_STOP_SECONDS", 0.1)
    monkeypatch.setattr(link_module, "_CLOSE_SECONDS", 60.0)

    async def test() -> None:
        async with cluster("eu-1", "us-1") as made:
            made.close("us-1")
            held: list[asyncio.StreamWriter] = []

            async def slow(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
                held.append(writer)
                writer.write(hello())

            server = await asyncio.start_server(slow, *made.addresses["us-1"], limit=1000)
            eu = await made.start("eu-1")
            await until(lambda: eu.connected("us-1"))
            for _ in range(20):
                eu.send_data("us-1", bytes(1_000_000))
            eu.flush()
            began = time.monotonic()
            await eu.stop()
            assert time.monotonic() - began < 30
            held[0].transport.abort()
            server.close()
            await server.wait_closed()

    run(test)


# --- TLS ----------------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def certificates(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Keys and certificates of a few nodes, from one authority, and of one from another."""
    ca = Authority(tmp_path_factory.mktemp("tls"))
    ca.issue("eu-1", "subjectAltName=DNS:eu-1")
    ca.issue("us-1", "subjectAltName=DNS:us-1,DNS:elsewhere")
    ca.issue("ap-1")  # a common name alone
    ca.issue("us-1", "subjectAltName=DNS:elsewhere", file="renamed")
    ca.issue("us-1", from_days=-9, to_days=-1, file="expired")
    ca.issue("us-1", "extendedKeyUsage=serverAuth", file="server")
    ca.issue("us-1", "extendedKeyUsage=clientAuth", file="client")
    stranger = Authority(ca.folder / "others", "stranger").issue("us-1")
    for suffix in (".pem", ".key"):
        stranger.with_suffix(suffix).rename(ca.folder / f"foreign{suffix}")
    return ca.folder


def tls(folder: Path, name: str) -> dict[str, Any]:
    contexts = {}
    for side, purpose in (("server_ssl", ssl.PROTOCOL_TLS_SERVER), ("client_ssl", None)):
        context = TlsContext(purpose or ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_REQUIRED
        context.load_verify_locations(folder / "ca.pem")
        context.load_cert_chain(folder / f"{name}.pem", folder / f"{name}.key")
        contexts[side] = context
    return contexts


@pytest.mark.ci("uvloop")
def test_mutual_tls(run: Callable[[Test], None], certificates: Path) -> None:
    async def test() -> None:
        names = ("eu-1", "us-1", "ap-1")
        async with cluster(*names) as made:
            for name in names:
                await made.start(name, **tls(certificates, name), answers=echo)
            await made.connected()
            eu = made.nodes["eu-1"]
            block = Block.pack(8, 5, [b"x" * 1_000_000] * 3)
            answers: list[c.PeerResponse] = []
            for peer in ("us-1", "ap-1"):
                eu.send(1, [AppendEntries("eu-1", peer, 5, 7, 5, 7, 1, block)] * 5)
                eu.call(peer, request(b"x" * 1_000_000), answers.append)
            eu.flush()
            await until(lambda: len(answers) == 2, seconds=25)
            assert {(each.status, len(each.reply)) for each in answers} == {("done", 1_000_000)}
            for peer in ("us-1", "ap-1"):
                await until(lambda peer=peer: len(made.messages[peer]) == 5, seconds=25)
                assert made.messages[peer][0][2].block == block

    run(test)


@pytest.mark.ci("uvloop")
def test_unidentified_connections_before_their_handshake_are_bounded(
    run: Callable[[Test], None], certificates: Path, logged: list[Any]
) -> None:
    async def test() -> None:
        async with cluster("eu-1", "us-1") as made:
            for name in ("eu-1", "us-1"):
                await made.start(name, **tls(certificates, name), answers=echo)
            await made.connected()
            eu, us = made.nodes["eu-1"], made.nodes["us-1"]
            silent = []
            for _ in range(PEER_UNAUTHENTICATED_MAX + 20):
                _, writer = await asyncio.open_connection(*made.addresses["eu-1"])
                silent.append(writer)
            await until(lambda: eu.refused["strangers"] >= 20)
            assert eu.refused["strangers"] == 20
            assert [each["reason"] for each in logged if "reason" in each] == ["strangers"]
            answers: list[c.PeerResponse] = []
            us.call("eu-1", request(b"x"), answers.append)
            us.flush()
            await until(lambda: bool(answers))
            for writer in silent:
                writer.close()

    run(test)


@pytest.mark.daily(
    "uvloop-foreign-unable to get local issuer certificate-unknown ca",
    "uvloop-client-unsuitable certificate purpose-unsupported certificate",
    "uvloop-server-unsuitable certificate purpose-unsupported certificate",
)
@pytest.mark.ci("uvloop-expired-certificate has expired-certificate expired")
@pytest.mark.parametrize(
    ("certificate", "refuses", "is_told"),
    [
        ("expired", "certificate has expired", "certificate expired"),
        ("foreign", "unable to get local issuer certificate", "unknown ca"),
        ("client", "unsuitable certificate purpose", "unsupported certificate"),
        ("server", "unsuitable certificate purpose", "unsupported certificate"),
    ],
)
def test_both_sides_say_why_a_certificate_is_refused(
    run: Callable[[Test], None],
    certificates: Path,
    logged: list[Any],
    certificate: str,
    refuses: str,
    is_told: str,
) -> None:
    def said(node: str, reason: str) -> set[str]:
        return {
            each["why"] for each in logged if (each["node"], each.get("reason")) == (node, reason)
        }

    async def test() -> None:
        async with cluster("eu-1", "us-1") as made:
            eu = await made.start("eu-1", **tls(certificates, "eu-1"))
            us = await made.start("us-1", **tls(certificates, certificate))
            await until(lambda: eu.refused["certificate"] and us.refused["by peer"])
            assert said("eu-1", "certificate") == {f"its certificate is not accepted: {refuses}"}
            assert said("us-1", "by peer: certificate") == {
                f"it does not accept this node's certificate: {is_told}"
            }
            assert not any("closed by the other side" in str(each) for each in logged)

    run(test)


@pytest.mark.ci("uvloop")
def test_nodes_with_different_secrets_say_so(
    run: Callable[[Test], None], tmp_path: Path, logged: list[Any]
) -> None:
    async def start(made: Cluster, name: str) -> CutPeers:
        write_certificates(tmp_path / name, name, [new_secret()])
        files = tls_in(tmp_path / name)
        contexts = TlsContexts.of(files)
        config = replace(made.config(), tls=files)
        return await made.start(name, config, server_ssl=contexts.peers, client_ssl=contexts.dial)

    async def test() -> None:
        async with cluster("eu-1", "us-1") as made:
            eu, us = await start(made, "eu-1"), await start(made, "us-1")
            await until(lambda: eu.refused["certificate"] and us.refused["by peer"])
            assert "another secret" in eu.status()[0]["trouble"]
            assert {each["advice"] for each in logged if "advice" in each} == {SAME_SECRET}

    run(test)


@pytest.mark.daily("uvloop")
def test_a_common_name_counts_only_where_there_is_no_other(
    run: Callable[[Test], None], certificates: Path, logged: list[Any]
) -> None:
    async def test() -> None:
        async with cluster("eu-1", "us-1") as made:
            eu = await made.start("eu-1", **tls(certificates, "eu-1"))
            await made.start("us-1", **tls(certificates, "renamed"))
            await until(lambda: eu.refused["certificate"])
            assert "'us-1' has a certificate for elsewhere" in {each.get("why") for each in logged}

    run(test)


@pytest.mark.ci("uvloop")
def test_certificates_that_are_refused(
    run: Callable[[Test], None], certificates: Path, fast: None
) -> None:
    async def test() -> None:
        async with cluster("eu-1", "us-1") as made:
            eu = await made.start("eu-1", **tls(certificates, "eu-1"))
            # The certificate of another node of this cluster.
            us = await made.start("us-1", **tls(certificates, "ap-1"))
            await until(lambda: eu.refused["certificate"] >= 2)
            assert not eu.connected("us-1")
            await us.stop()
            # A certificate of another authority: the handshake fails already.
            us = await made.start("us-1", **tls(certificates, "foreign"))
            failures = eu.counters("us-1").failures
            await until(lambda: eu.counters("us-1").failures > failures)
            assert not eu.connected("us-1")
            await us.stop()
            # None at all, and no TLS.
            us = await made.start("us-1")
            failures = eu.counters("us-1").failures
            await until(lambda: eu.counters("us-1").failures > failures and eu.refused["format"])
            assert not us.connected("eu-1")
            assert made.messages["eu-1"] == []

    run(test)
