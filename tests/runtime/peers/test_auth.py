"""Nodes that have a password authenticate each other before they tell or believe anything."""

# ruff: noqa: F811  fixtures are imported

import asyncio
import contextlib
import random
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
import structlog
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey
from runtime.peers.test_peers import (  # noqa: F401
    ByHand,
    cluster,
    hello,
    logged,
    on_uvloop,
    run,
    until,
)
from support.ports import free_ports

from ringleader.consensus.raft.wire import CODEC
from ringleader.errors import FormatError, RefusedError
from ringleader.node.node import Node
from ringleader.runtime.config.parse import parse_config
from ringleader.runtime.datadir.about import About
from ringleader.runtime.datadir.level import NEWEST
from ringleader.runtime.peers import auth, cpace
from ringleader.runtime.peers import codec as c
from ringleader.runtime.peers.auth import Credentials, Handshake
from ringleader.runtime.peers.reader import FrameReader
from ringleader.runtime.peers.rpc import PeerCheck, RpcHandler, rpc_call


def secrets(
    *passwords: str, key: bytes = b"", cluster: str = "orders", **more: bool
) -> Credentials:
    made = Credentials(cluster, **more)
    made.set_passwords(*passwords)
    made.set_key(key)
    return made


def settings(*passwords: str, **more: Any) -> dict[str, Any]:
    return {"credentials": secrets(*passwords, **more)}


def parsed(data: bytes) -> tuple[int, Any]:
    frames = FrameReader(CODEC)
    frames.feed(data)
    found = frames.next()
    assert found is not None
    return found


def shake(dialler: Handshake, acceptor: Handshake) -> list[bytes]:
    """Run a whole handshake, and return its three frames."""
    challenge = dialler.challenge()
    answer = acceptor.receive(*parsed(challenge))
    proof = dialler.receive(*parsed(answer))
    assert acceptor.receive(*parsed(proof)) == b""
    return [challenge, answer, proof]


# --- without sockets ----------------------------------------------------------------------------


def test_cpace_gives_the_test_vector_of_its_specification() -> None:
    """The values are those for X25519 and SHA-512 in draft-irtf-cfrg-cpace."""
    session = bytes.fromhex("7e4b4791d6a8ef019b936c79fb7f2c57")
    point = cpace.generator(b"Password", b"oc\x0bB_responder\x0bA_initiator", session)
    assert point.hex() == "64e8099e3ea682cfdc5cb665c057ebb514d06bf23ebc9f743b51b82242327074"
    a, b = (
        cpace.Party(point, X25519PrivateKey.from_private_bytes(bytes.fromhex(scalar)))
        for scalar in (
            "21b4f4bd9e64ed355c3eb676a28ebedaf6d8f17bdc365995b319097153044080",
            "848b0779ff415f0af4ea14df9dd1d3c29ac41d836c7808896c4eba19c51ac40a",
        )
    )
    assert a.share.hex() == "1b02dad6dbd29a07b6d28c9e04cb2f184f0734350e32bb7e62ff9dbcfdb63d15"
    assert b.share.hex() == "20cda5955f82c4931545bcbf40758ce1010d7db4db2a907013d79c7a8fcf957f"
    for party in (a, b):
        key = party.key(cpace.Message(a.share, b"ADa"), cpace.Message(b.share, b"ADb"), session)
        assert key.hex() == (
            "a051ee5ee2499d16da3f69f430218b8ea94a18a45b67f9e86495b382c33d14a5"
            "c38cecc0cc834f960e39e0d1bf7d76b9ef5d54eecc5e0f386c97ad12da8c3d5f"
        )


def test_every_generator_is_on_the_curve_and_not_on_its_twist() -> None:
    """Otherwise a share would show one bit of the password's hash to everybody."""
    prime = 2**255 - 19
    for length in range(0, 300, 10):
        x = int.from_bytes(cpace.generator(b"p" * length, b""), "little")
        assert pow(x**3 + 486_662 * x**2 + x, (prime - 1) // 2, prime) == 1


@pytest.mark.parametrize(
    ("first", "second", "is_shared"),
    [
        (secrets("a"), secrets("a", key=b"k"), True),  # an empty directory
        (secrets("a", "b"), secrets("b"), True),  # the password is being changed
        (secrets("a", key=b"k"), secrets("b", key=b"k"), True),  # a node has missed that
        (secrets(key=b"k"), secrets("a", key=b"k"), True),  # a password is added or dropped
        (secrets("a", key=b"old"), secrets("b", "a", key=b"new"), True),  # the key was rotated
        (secrets("\udcff"), secrets("\udcff"), True),
        (secrets(), secrets("a", key=b"k"), False),
        (secrets("", ""), secrets("", ""), False),
        (secrets("a", "b", key=b"old"), secrets("c", "d", key=b"new"), False),
        (secrets("k"), secrets(key=b"k"), False),
        (secrets("a", cluster="staging"), secrets("a"), False),
    ],
)
def test_one_shared_secret_authenticates_both_sides(
    first: Credentials, second: Credentials, is_shared: bool
) -> None:
    for ours, theirs in ((first, second), (second, first)):
        dialler, acceptor = Handshake(ours, "eu-1"), Handshake(theirs, "eu-1")
        shake(dialler, acceptor)
        assert (dialler.is_proven, acceptor.is_proven) == (is_shared, is_shared)


def test_another_node_cannot_answer_in_the_place_of_the_one_that_was_dialled() -> None:
    dialler, acceptor = Handshake(secrets("a"), "eu-1"), Handshake(secrets("a"), "eu-2")
    shake(dialler, acceptor)
    assert (dialler.is_proven, acceptor.is_proven) == (False, False)


def test_recorded_and_reflected_frames_prove_nothing() -> None:
    def side() -> Handshake:
        return Handshake(secrets("a"), "eu-1")

    challenge, answer, proof = shake(side(), side())
    dialler, acceptor, mirrored = side(), side(), side()
    dialler.challenge()
    assert parsed(dialler.receive(*parsed(answer))) == (c.PROOF, b"")
    acceptor.receive(*parsed(challenge))
    acceptor.receive(*parsed(proof))
    (own_tag,) = parsed(mirrored.receive(*parsed(challenge)))[1].tags
    mirrored.receive(c.PROOF, own_tag)
    assert [each.is_proven for each in (dialler, acceptor, mirrored)] == [False] * 3


def test_the_right_password_does_not_explain_an_answer_to_a_wrong_guess() -> None:
    """An offline guess needs a check that the right password passes.  A stranger knows its own
    scalar, and with the right password and that scalar it still computes another tag."""
    scalar = X25519PrivateKey.generate()
    wrong, right = (cpace.Party(secrets(it).generators[0], scalar) for it in ("guess", "right"))
    for sent in (wrong, right):
        acceptor = Handshake(secrets("right"), "eu-1")
        answer = parsed(acceptor.receive(c.CHALLENGE, c.Challenge([sent.share])))[1]
        theirs = cpace.Message(answer.shares[0], b"acceptor eu-1")
        for party in (wrong, right):
            key = party.key(cpace.Message(party.share, b"dialler"), theirs)
            assert (answer.tags == [cpace.tag(key, theirs)]) == (sent is party is right)


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (c.CHALLENGE, c.Challenge([bytes(32)])),  # points of low order
        (c.CHALLENGE, c.Challenge([(1).to_bytes(32, "little")])),
        (c.CHALLENGE, c.Challenge([bytes(31)])),
        (c.CHALLENGE, c.Challenge([b"\x09" * 32] * 4)),
        (c.CHALLENGE, c.Challenge([], [b""] * 10)),
        (c.PROOF, b""),
        (c.PROOF, bytes(65)),
    ],
)
def test_an_impossible_first_frame_is_refused(kind: int, value: Any) -> None:
    with pytest.raises(FormatError):
        Handshake(secrets("a"), "eu-1").receive(*parsed(c.frame(kind, value)))


@pytest.mark.parametrize("kind", [c.CHALLENGE, c.PROOF])
def test_a_large_frame_is_refused_by_its_head_even_from_a_peer(kind: int) -> None:
    frames = FrameReader(CODEC)
    frames.introduce("eu-1", "us-1")
    frames.feed(c.frame(kind, bytes(5000))[: c.HEAD_BYTES])
    with pytest.raises(FormatError, match="at most 4096"):
        frames.next()


@pytest.mark.ci
def test_damaged_frames_raise_only_format_errors_and_authenticate_nobody() -> None:
    chance, ours = random.Random(1), secrets("a")
    for number in range(300):
        dialler, acceptor = Handshake(ours, "eu-1"), Handshake(ours, "eu-1")
        data = dialler.challenge()
        with contextlib.suppress(FormatError):
            for step, side in enumerate((acceptor, dialler, acceptor)):
                kind, whole = parsed(data)
                if step == number % 3:
                    control = bytearray(data[c.HEAD_BYTES :])
                    at = chance.randrange(len(control))
                    control[at : at + chance.randint(1, 2)] = chance.randbytes(chance.randrange(3))
                    data = c.encode_head(kind, bytes(control), 0) + control
                    if (damaged := parsed(data)[1]) == whole or (
                        step == 0 and damaged.shares == whole.shares
                    ):
                        break
                data = side.receive(*parsed(data))
        assert not acceptor.is_proven


# --- over sockets -------------------------------------------------------------------------------


@contextlib.asynccontextmanager
async def answering(made: Any, name: str, answer: bytes) -> AsyncIterator[list[tuple[int, Any]]]:
    """Answer each first frame at this node's address with fixed bytes.  Yields what arrives."""
    heard: list[tuple[int, Any]] = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        other, is_first = ByHand(reader, writer), True
        while frame := await other.next():
            heard.append(frame)
            other.say(answer if is_first else b"")
            is_first = False
        writer.close()

    async with await asyncio.start_server(serve, sock=made.sockets[name].dup()):
        yield heard
        await asyncio.gather(*(node.stop() for node in made.nodes.values()))
    await until(lambda: len(asyncio.all_tasks()) == 1)


@pytest.mark.ci("uvloop-passwords0")
@pytest.mark.parametrize("passwords", [(), ("wrong",)])
@on_uvloop
def test_a_node_without_the_password_gets_no_hello(run: Any, passwords: tuple[str, ...]) -> None:
    async def test() -> None:
        async with cluster("eu-1", "us-1") as made:
            node = await made.start("eu-1", **settings("right"))
            other = await made.start("us-1", **settings(*passwords))
            await until(lambda: node.tried("us-1") and other.tried("eu-1"))
            for each in (node, other):
                (status,) = each.status()
                assert "password_file" in status["trouble"]
                assert status["incarnation"] is None
            assert node.refused["password"] > 0

    run(test)


@pytest.mark.parametrize(
    "answer",
    [
        hello(about=About(NEWEST, NEWEST)),
        c.frame(c.BYE, c.Bye("removed")),
        c.frame(c.BYE, c.Bye("drain")),
        c.frame(c.BYE, c.Bye("format", "unknown frame kind 10")),
        c.frame(c.CHALLENGE, c.Challenge([])) + hello(),
        c.frame(c.CHALLENGE, c.Challenge([b"\x09" * 32], [b""])) + hello(),
        c.frame(c.PROOF, b"") + hello(),
    ],
    ids=["hello", "removed", "drain", "older", "no shares", "empty tag", "proof"],
)
@on_uvloop
def test_an_unauthenticated_node_at_the_address_of_a_peer_is_neither_told_nor_believed(
    run: Any, answer: bytes
) -> None:
    async def test() -> None:
        async with cluster("eu-1", "us-1") as made, answering(made, "us-1", answer) as heard:
            signs: list[Any] = []
            node = await made.start("eu-1", **settings("right"))
            hello = node.hello
            hello.on_prior_cluster = hello.on_map_mismatch = lambda *sign: signs.append(sign)
            await until(lambda: [kind for kind, _ in heard].count(c.CHALLENGE) > 1)
            assert {kind for kind, _ in heard} <= {c.CHALLENGE, c.PROOF, c.BYE}
            assert not any(name in repr(heard) for name in ("eu-1", "us-1", "orders"))
            assert (signs, made.seen) == ([], [])
            assert not node.draining("us-1")

    run(test)


@pytest.mark.parametrize(
    ("frames", "reason"),
    [
        ([hello()], "password"),
        ([c.frame(c.CHALLENGE, c.Challenge([])), hello()], "password"),
        ([c.frame(c.CHALLENGE, c.Challenge([]))] * 2, "format"),
        ([c.frame(c.PROOF, b""), hello()], "format"),
    ],
)
@on_uvloop
def test_no_step_of_the_handshake_can_be_skipped(
    run: Any, frames: list[bytes], reason: str
) -> None:
    async def test() -> None:
        async with cluster("eu-1", "us-1") as made:
            node = await made.start("eu-1", **settings("right"))
            async with ByHand.to(made.addresses["eu-1"]) as other:
                other.say(b"".join(frames))
                assert (await other.bye()).reason == reason
            assert node.status()[0]["incarnation"] is None

    run(test)


@on_uvloop
@pytest.mark.parametrize("passwords", [(), ("b",), ("b", "a")])
def test_a_peer_that_proves_only_the_key_is_connected_and_logged(
    run: Any, logged: list[Any], passwords: tuple[str, ...]
) -> None:
    async def test() -> None:
        async with cluster("eu-1", "us-1") as made:
            await made.start("eu-1", **settings("a", key=b"k"))
            await made.start("us-1", **settings(*passwords, key=b"k"))
            await made.connected()

    run(test)
    warned = {entry["peer"] for entry in logged if "another password" in entry["event"]}
    assert warned == {(): {"us-1"}, ("b",): {"us-1", "eu-1"}, ("b", "a"): set()}[passwords]


@on_uvloop
def test_a_whole_node_takes_its_password_from_the_cluster_file(run: Any, tmp_path: Path) -> None:
    (tmp_path / "password").write_text("right", encoding="utf-8")
    ports, kinds = iter(free_ports(6)), ("port", "peer_port", "http_port")
    nodes = [
        {"name": name, "host": "127.0.0.1", **{kind: next(ports) for kind in kinds}}
        for name in ("eu-1", "us-1")
    ]
    given = {"name": "orders", "shards": 1, "replicas": 2, "nodes": nodes}
    config = parse_config(given | {"password_file": str(tmp_path / "password")})

    async def test() -> None:
        node = Node(config, "eu-1", tmp_path / "eu-1", structlog.get_logger())
        await node.start()
        try:
            async with ByHand.to((node.own.host, node.own.peer_port)) as other:
                other.hello(cluster_id=config.identity().cluster_id, about=About(NEWEST, NEWEST))
                assert await other.next() == (c.BYE, c.Bye("password", auth.NOT_OFFERED))
        finally:
            await node.stop()

    run(test)


@on_uvloop
def test_both_sides_of_an_rpc_between_peers_need_a_shared_secret(run: Any) -> None:
    async def test() -> None:
        async with cluster("eu-1") as made:
            node = await made.start("eu-1", **settings("right"))
            node.rpc_handlers["map"] = RpcHandler([b"k"], lambda it, text: it.reply(text), "", True)

            async def ask(peer: PeerCheck | None) -> bytes:
                return await rpc_call(made.addresses["eu-1"], None, "map", b"k", b"hi", peer=peer)

            assert await ask(node.auth.peer_check("eu-1")) == b"hi"
            wrong = PeerCheck("eu-1", Handshake(secrets("wrong"), "eu-1"), needs_proof=False)
            for peer in (None, wrong):
                with pytest.raises(RefusedError, match="password"):
                    await ask(peer)
            check = node.auth.peer_check("eu-1")
            node.auth.credentials.set_passwords()  # now only the visitor insists
            with pytest.raises(RefusedError, match="share no password"):
                await ask(check)

    run(test)
