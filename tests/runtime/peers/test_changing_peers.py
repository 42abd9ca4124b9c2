"""Peers that follow a cluster map, lives on the wire, and visits."""

# ruff: noqa: F811  fixtures are imported

import asyncio
import random
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey
from runtime.peers.test_peers import (  # noqa: F401
    ByHand,
    cluster,
    echo,
    fast,
    logged,
    on_uvloop,
    reply,
    request,
    run,
    until,
)

from ringleader.consensus.raft.wire import CODEC
from ringleader.errors import FormatError, RefusedError, UnreachableError
from ringleader.limits import CELL_GROUP
from ringleader.runtime.config.cluster import Tls
from ringleader.runtime.datadir.replica_ids import REPLICA_ID_MAX
from ringleader.runtime.peers import admin, peers
from ringleader.runtime.peers import codec as c
from ringleader.runtime.peers.link import Link
from ringleader.runtime.peers.messages import replica_id_bits
from ringleader.runtime.peers.reader import FrameReader
from ringleader.runtime.peers.rpc import RpcCall, RpcHandler, rpc_call
from ringleader.runtime.peers.seal import RpcCipher

KEY = bytes(range(32))


def only(config: Any, *names: str) -> Any:
    return replace(config, nodes=tuple(node for node in config.nodes if node.name in names))


@pytest.mark.ci
@on_uvloop
def test_messages_keep_their_replica_ids(run: Any) -> None:
    async def test() -> None:
        async with cluster("+eu-1", "+us-1") as made:
            sent = [
                ("eu-1", group, reply(f"eu-1{mine}", f"us-1{yours}"))
                for group in (0, CELL_GROUP)
                for mine in (f"#{REPLICA_ID_MAX}", "", "#1")
                for yours in ("#2", "", f"#{REPLICA_ID_MAX}")
            ]
            for _, group, message in sent:
                made.nodes["eu-1"].send(group, [message])
            made.nodes["eu-1"].flush()
            await until(lambda: made.messages["us-1"])
            assert made.messages["us-1"] == sent

    run(test)


def test_the_bits_of_replica_ids_are_frozen() -> None:
    assert replica_id_bits("a", "b") == 0
    assert replica_id_bits("a#3", "b#5") == 2**62 + 3 * 2**41 + 5 * 2**20


@on_uvloop
def test_a_peer_comes_and_goes(run: Any, fast: None) -> None:
    async def test() -> None:
        async with cluster("eu-1", "us-1") as made:
            alone = only(made.config(), "eu-1")
            eu, us = await made.start("eu-1", alone), await made.start("us-1")
            estranged: list[Any] = []
            us.hello.on_map_mismatch = estranged.append
            await until(lambda: eu.refused["unknown"] and estranged)
            eu.use(made.config(), epoch=2, disks={})
            await made.connected()
            outcomes: list[c.PeerResponse] = []
            eu.call("us-1", request(b"x"), outcomes.append)
            eu.flush()
            estranged.clear()
            eu.use(alone, epoch=3, disks={}, removed={"us-1"})
            eu.call("us-1", request(b"y"), outcomes.append)
            await until(lambda: estranged)
            assert [each.status for each in outcomes] == ["lost", "unsent"]
            assert (eu.names, eu.silent("us-1"), eu.send_data("us-1", b"")) == ((), True, False)

    run(test)


@on_uvloop
def test_a_removed_peer_is_answered_for_a_while(run: Any, fast: None, monkeypatch: Any) -> None:
    """That includes the time in which it waits only for its last replies."""
    monkeypatch.setattr(peers, "CLIENT_DRAIN_SECONDS", 0.0)
    monkeypatch.setattr(peers, "CLIENT_DRAIN_REPLY_SECONDS", 1.0)

    async def test() -> None:
        async with cluster("eu-1", "us-1") as made:
            eu, us = await made.start("eu-1", answers=echo), await made.start("us-1")
            await made.connected()
            outcomes: list[c.PeerResponse] = []
            us.send(0, [reply("us-1", "eu-1")])
            us.send_data("eu-1", b"x")
            us.call("eu-1", request(b"x"), outcomes.append)
            us.flush()
            eu.use(only(made.config(), "eu-1"), epoch=2, disks={}, removed={"us-1"})
            await until(lambda: outcomes)
            us.call("eu-1", request(b"y"), outcomes.append)
            us.flush()
            await until(lambda: eu.refused["removed"])
            assert [each.status for each in outcomes] == ["done", "done"]
            assert made.messages["eu-1"] == made.data["eu-1"] == []
            assert not us.connected("eu-1")

    run(test)


@on_uvloop
def test_a_peer_with_an_old_address_is_noticed_and_dials_the_new_one(run: Any, fast: None) -> None:
    async def test() -> None:
        async with cluster("eu-1", "us-1", "old") as made:
            new = only(made.config(), "eu-1", "us-1")
            moved = replace(new.nodes[1], peer_port=made.addresses["old"][1])
            eu = await made.start("eu-1", replace(new, nodes=(new.nodes[0], moved)))
            us = await made.start("us-1", new)
            estranged: list[Any] = []
            us.hello.on_map_mismatch = estranged.append
            await until(lambda: estranged)
            eu.use(new, epoch=2, disks={})
            await made.connected()

    run(test)


def open_office(node: Any) -> list[bytes]:
    """Returns the requests that it serves."""
    served = []

    def serve(call: RpcCall, text: bytes) -> None:
        served.append(text)
        call.reply(text.upper())

    node.rpc_handlers["admin"] = RpcHandler([b"another", KEY], serve, "wrong key")
    return served


@on_uvloop
def test_an_rpc_shows_nothing_and_cannot_be_repeated(run: Any, monkeypatch: Any) -> None:
    wire: list[bytes] = []
    frame = c.frame
    monkeypatch.setattr(c, "frame", lambda *args: wire.append(frame(*args)) or wire[-1])

    async def test() -> None:
        async with cluster("+eu-1") as made:
            served, address = open_office(made.nodes["eu-1"]), made.addresses["eu-1"]
            text = b"password" * 100_000
            assert await rpc_call(address, None, "admin", KEY, text) == text.upper()
            knock, _, proof, asked, _ = wire
            assert not any(each in b"".join(wire) for each in (b"password", b"PASSWORD", KEY))
            for again, words in ((proof, "does not have the key"), (asked[:99], "at most 4096")):
                async with ByHand.to(address) as hand:
                    hand.say(knock + again)
                    assert words in (await hand.bye()).text
            assert served == [text]
            await until(lambda: not made.nodes["eu-1"]._rpc_calls)

    run(test)


@on_uvloop
def test_a_node_without_the_key_is_not_believed(run: Any) -> None:
    async def test() -> None:
        async with cluster("+eu-1") as made:

            def answer(link: Link[Any], kind: int, value: Any) -> None:
                if kind == c.KNOCK:
                    RpcCall(link, value, RpcHandler((), print, ""), b"another").reply(b"done")

            made.nodes["eu-1"]._on_first_frame = answer
            with pytest.raises(RefusedError, match="does not have the key"):
                await rpc_call(made.addresses["eu-1"], None, "admin", KEY, b"")

    run(test)


def test_the_frames_of_an_rpc_are_frozen(monkeypatch: Any) -> None:
    private = X25519PrivateKey.from_private_bytes(KEY)
    monkeypatch.setattr(X25519PrivateKey, "generate", lambda: private)
    seal = RpcCipher("admin", KEY)
    seal.derive_keys(seal.knock, is_client=True)
    assert (c.frame(c.KNOCK, seal.knock) + c.frame(c.SEALED, seal.encrypt(b"text"))).hex() == (
        "524c5046010800003b00000000000000b65d192093a561646d696ec410c69b1e6a02825ab48289002ae1"
        "03a053c4208f40c5adb68f25624ae5b214ea767a6ec94d829d3d7b5e1ad1ba6f3e2138285f524c504601"
        "0900001600000000000000cd5b05e0c4146a1888aa1d212d835e69d36dbdcf8f980efdc9fe"
    )


def test_damaged_frames_of_an_rpc_open_nothing() -> None:
    chance = random.Random(1)

    def damaged(data: bytes) -> bytes:
        at = chance.randrange(len(data))
        changed = bytes([data[at] ^ chance.randrange(1, 256)]) + data[at + 1 :]
        return data[:at] + chance.choice([b"", changed])

    def converse(which: int) -> bytes:
        client, node, frames = RpcCipher("admin", KEY), RpcCipher("admin", KEY), FrameReader(CODEC)
        client.derive_keys(node.knock, is_client=True)
        knock = c.Knock("admin", b"", client.knock.public)
        for kind, value in ((c.KNOCK, knock), (c.SEALED, client.encrypt(b"text"))):
            control = c.frame(kind, value)[c.HEAD_BYTES :]
            control = damaged(control) if kind == which else control
            frames.feed(c.encode_head(kind, control, 0) + control)
        node.derive_keys(frames.next()[1], is_client=False)
        return node.decrypt(frames.next()[1])

    assert converse(0) == b"text"
    for which in (c.KNOCK, c.SEALED) * 200:
        with pytest.raises(FormatError):
            converse(which)
    with pytest.raises(FormatError, match="impossible public key"):
        RpcCipher("admin", KEY).derive_keys(c.Knock("admin", b"", bytes(32)), is_client=False)


@on_uvloop
def test_the_admin_call_finds_a_node_that_answers(run: Any, tmp_path: Path) -> None:
    async def ask() -> bytes:
        return await asyncio.to_thread(admin.ask, tmp_path, b"status")

    async def test() -> None:
        async with cluster("eu-1", "+eu-2", "+eu-3") as made:
            made.close("eu-1")
            with pytest.raises(RefusedError, match="not found"):
                await ask()
            admin.write_key(tmp_path, KEY, made.addresses.values(), Tls())
            assert (tmp_path / "admin.key").stat().st_mode & 0o777 == 0o600
            with pytest.raises(UnreachableError, match=r"refused.*this node has no cluster map"):
                await ask()
            open_office(made.nodes["eu-3"])
            assert await ask() == b"STATUS"
            admin.write_key(tmp_path, b"wrong", made.addresses.values(), Tls())
            with pytest.raises(RefusedError, match="wrong key"):
                await ask()
            (tmp_path / "admin.key").write_text("{}", encoding="utf-8")
            with pytest.raises(RefusedError, match="damaged"):
                await ask()

    run(test)
