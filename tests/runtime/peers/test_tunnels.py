"""A node relays only between members, within bounds, and vouches only for those who proved it."""

import asyncio
from collections.abc import Callable
from typing import Any

import pytest
from runtime.peers import test_peers
from runtime.peers.test_peers import Test, cluster, echo, request, until

from ringleader.runtime.peers import codec as c
from ringleader.runtime.peers import tunnels

pytestmark = pytest.mark.soak

run, logged = test_peers.run, test_peers.logged
NAMES = ("eu-1", "us-1", "ap-1")


async def start(made: Any) -> list[Any]:
    """Start three nodes, of which the first two do not reach each other."""
    nodes = [
        await made.start(name, answers=echo, has_own_timer=False, check_seconds=0.01)
        for name in made.names
    ]
    await made.connected()
    for node, other in zip(nodes, ("us-1", "eu-1"), strict=False):
        peer, dial = node.dialer.peers[other], node.dialer._connect

        async def connect(target: Any, dial: Any = dial, peer: Any = peer) -> Any:
            return await (asyncio.Event().wait() if target is peer else dial(target))

        node.dialer._connect = connect
        for link in (peer.out, peer.incoming):
            link.transport.pause_reading()
    return nodes


async def checked(nodes: list[Any], holds: Callable[[], object]) -> None:
    """Let the nodes watch their links until something holds."""

    def step() -> bool:
        for node in nodes:
            node.flush()
            node.check()
        return bool(holds())

    await until(step)


def relay(path: str, action: Any = "open", number: int = 1, data: bytes = b"") -> list[bytes]:
    return [c.head(c.RELAY, c.Relay((*path.split(),), 7, number, action), len(data)), data]


@pytest.mark.ci("uvloop")
def test_a_request_on_a_broken_link_is_executed_once(run: Callable[[Test], None]) -> None:
    async def test() -> None:
        async with cluster(*NAMES) as made:
            eu, us, ap = nodes = await start(made)
            us.dialer.peers["eu-1"].incoming.transport.resume_reading()  # only answers are lost
            answers: list[c.PeerResponse] = []
            eu.call("us-1", request(b"INCR", b"k"), answers.append)
            await checked(nodes, lambda: answers and eu.dialer.peers["us-1"].relays)
            eu.call("us-1", request(b"SET", bytes(10**6)), answers.append)
            await checked(nodes, lambda: len(answers) == 2)
            assert [(it.status, len(it.reply)) for it in answers] == [
                ("done", 5),
                ("done", 10**6 + 3),
            ]
            assert len(made.requests["us-1"]) == 2
            assert all(is_connected for *_, is_connected in made.seen)
            assert ap.counters("eu-1").bytes_relayed > 10**6
            assert all(node.needs_detour("us-1") for node in (eu, ap))
            assert not eu.needs_detour("ap-1")

    run(test)


@pytest.mark.ci("uvloop-True", "uvloop-False")
@pytest.mark.parametrize("is_orderly", [True, False])
def test_a_detour_moves_to_another_relay(run: Callable[[Test], None], is_orderly: bool) -> None:
    async def test() -> None:
        async with cluster(*NAMES, "sa-1") as made:
            eu, *_ = nodes = await start(made)
            peer, answers = eu.dialer.peers["us-1"], []
            eu.call("us-1", request(b"GET", b"k"), answers.append)
            await checked(nodes, lambda: answers and peer.relays)
            first = made.nodes[peer.relays[0]]
            if is_orderly:
                first.drain()
            else:
                first.tunnels.receive = lambda *_: None
            eu.call("us-1", request(b"INCR", b"k"), answers.append)
            await checked(nodes, lambda: len(answers) == 2 and peer.relays != (first.name,))
            assert [it.status for it in answers] == ["done", "done"]
            assert len(made.requests["us-1"]) == 2

    run(test)


@pytest.mark.daily(
    "uvloop-eu-1 ap-1 stranger-False",
    "uvloop-stranger eu-1 ap-1 us-1-False",
    "uvloop-us-1 ap-1 eu-1-True",
    "uvloop-ap-1 eu-1 us-1-True",
    "uvloop-eu-1 us-1 other-True",
    "uvloop-eu-1 ap-1 eu-1-True",
)
@pytest.mark.parametrize(
    ("path", "is_refused"),
    [
        ("eu-1 ap-1 stranger", False),
        ("stranger eu-1 ap-1 us-1", False),
        ("us-1 ap-1 eu-1", True),
        ("ap-1 eu-1 us-1", True),
        ("eu-1 us-1 other", True),
        ("eu-1 ap-1 eu-1", True),
    ],
)
def test_a_route_must_be_of_members_and_come_from_its_last_hop(
    run: Callable[[Test], None], path: str, is_refused: bool
) -> None:
    async def test() -> None:
        async with cluster(*NAMES) as made:
            eu, us, ap = await start(made)
            closes: list[c.Relay] = []
            eu.tunnels.receive = lambda link, relay, data: closes.append(relay)
            eu.dialer.peers["ap-1"].out.write(relay(path))
            await until(lambda: ap.refused["format"] if is_refused else closes)
            assert [it.action for it in closes] == ["close"] * (not is_refused)
            assert not us.tunnels.open

    run(test)


@pytest.mark.daily("uvloop")
def test_a_gap_closes_a_tunnel_and_no_hop_gains_trust(run: Callable[[Test], None]) -> None:
    async def test() -> None:
        async with cluster(*NAMES) as made:
            eu, us, _ = await start(made)
            eu.tunnels.receive = lambda *_: None
            out = eu.dialer.peers["ap-1"].out
            out.write(relay("eu-1 ap-1 us-1"))
            await until(lambda: us.tunnels.open)
            assert not us.tunnels.open["eu-1", 7].link.is_authenticated
            out.write(relay("eu-1 ap-1 us-1", "data", 3, b"RLPF"))
            await until(lambda: not us.tunnels.open)

    run(test)


@pytest.mark.daily("uvloop")
def test_a_relay_bounds_what_waits(run: Callable[[Test], None], monkeypatch: Any) -> None:
    monkeypatch.setattr(tunnels, "PEER_RELAY_BYTES_MAX", 300_000)

    async def test() -> None:
        async with cluster(*NAMES) as made:
            eu, us, ap = await start(made)
            closes: list[c.Relay] = []
            eu.tunnels.receive = lambda link, relay, data: closes.append(relay)
            us.dialer.peers["ap-1"].incoming.transport.pause_reading()
            for number in range(1, 21):
                frame = relay("eu-1 ap-1 us-1", "data", number, bytes(100_000))
                eu.dialer.peers["ap-1"].out.write(frame)
            await until(lambda: ap.counters("eu-1").bytes_relayed == 2 * 10**6 and closes)
            assert ap.dialer.peers["us-1"].outbox.bytes < 410_000

    run(test)
