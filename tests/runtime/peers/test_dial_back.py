"""A caller counts only if the same process answers at the address of its node."""

# ruff: noqa: F811  fixtures are imported

import socket
from dataclasses import replace
from typing import Any

import pytest
from runtime.peers.test_peers import (  # noqa: F401
    LOOPS,
    ByHand,
    Cluster,
    CutPeers,
    cluster,
    logged,
    on_uvloop,
    request,
    run,
    until,
)

from ringleader.runtime.datadir.about import About
from ringleader.runtime.datadir.level import NEWEST, OLDEST
from ringleader.runtime.peers import codec as c
from ringleader.runtime.peers import dial_back


async def start(made: Cluster, name: str, **settings: Any) -> CutPeers:
    return await made.start(name, dials_back=True, **settings)


@pytest.mark.soak
@pytest.mark.daily("uvloop")
def test_two_nodes_that_call_each_other_back_connect_without_a_refusal(run: Any) -> None:
    async def test() -> None:
        async with cluster("eu-1", "us-1") as made:
            eu, us = await start(made, "eu-1"), await start(made, "us-1")
            await made.connected()
            us.send_data("eu-1", b"hello")
            us.flush()
            await until(lambda: made.data["eu-1"] == [("us-1", b"hello")])
            assert not eu.refused + us.refused
            assert eu.counters("us-1").connects == us.counters("eu-1").connects == 1

    run(test)


@pytest.mark.soak
@pytest.mark.daily("uvloop")
def test_a_copy_of_a_stopped_node_changes_nothing(run: Any, monkeypatch: Any) -> None:
    monkeypatch.setattr(dial_back, "PEER_DIAL_BACK_SECONDS", 0.05)

    async def test() -> None:
        async with cluster("eu-1", "us-1") as made:
            made.close("us-1")
            eu = await start(made, "eu-1")
            async with ByHand.to(made.addresses["eu-1"]) as copy:
                copy.hello(about=About(level=NEWEST, knows=NEWEST))
                assert (await copy.next())[0] == c.HELLO
                copy.say(b"".join(c.frames(c.REQUESTS, [request(b"FLUSHALL")])[0]))
                bye = await copy.bye()
            assert bye.reason == "address"
            assert f"port {made.addresses['us-1'][1]}" in bye.text
            assert (made.requests["eu-1"], eu.level.active) == ([], OLDEST)

    run(test)


@on_uvloop
def test_an_answer_at_a_source_address_verifies_no_other_process(run: Any) -> None:
    async def test() -> None:
        async with cluster("eu-1", "us-1") as made:
            eu = await start(made, "eu-1")
            connect = eu.dialer._connect

            async def to_source(peer: Any) -> Any:
                link = await connect(peer)
                link.is_to_source = True
                return link

            eu.dialer._connect = to_source
            await start(made, "us-1")
            await until(lambda: eu.refused["misdirected"])
            assert (eu.status()[0]["incarnation"], eu.connected("us-1")) == (None, False)

    run(test)


@on_uvloop
@pytest.mark.parametrize("is_first", [True, False], ids=["before", "after"])
def test_the_original_keeps_its_name_whenever_a_copy_starts(run: Any, is_first: bool) -> None:
    async def test() -> None:
        async with cluster("eu-1", "us-1") as made:
            eu = await start(made, "eu-1")
            if not is_first:
                await start(made, "us-1", incarnation=1)
                await made.connected()
            original = made.nodes.get("us-1")
            own = made.sockets["us-1"]
            with socket.create_server(("127.0.0.1", 0)) as made.sockets["us-1"]:
                copy = await start(made, "us-1", incarnation=2)
            made.sockets["us-1"] = own
            await until(lambda: copy.tried("eu-1"))
            made.nodes["us-1"] = original or await start(made, "us-1", incarnation=1)
            await made.connected()
            for node, data in ((copy, b"copy"), (made.nodes["us-1"], b"original")):
                node.send_data("eu-1", data)
                node.flush()
            await until(lambda: made.data["eu-1"])
            await copy.stop()
            assert made.data["eu-1"] == [("us-1", b"original")]
            assert eu.status()[0]["incarnation"] == 1

    run(test)


@pytest.mark.parametrize("run", [LOOPS["asyncio"]], ids=["asyncio"], indirect=True)
def test_a_node_is_followed_to_the_new_address_of_its_dns_name(run: Any, monkeypatch: Any) -> None:
    async def test() -> None:
        async with cluster("eu-1", "us-1") as made:
            look_up = socket.getaddrinfo

            def resolved(host: str, port: int, *more: Any) -> Any:
                address, real_port = made.addresses[host]
                return look_up(address, real_port if port else 0, *more)

            monkeypatch.setattr(socket, "getaddrinfo", resolved)
            nodes = tuple(replace(node, host=node.name) for node in made.config().nodes)
            config = replace(made.config(), nodes=nodes)
            eu = await start(made, "eu-1", config=config)
            for incarnation in (2, 1):
                made.close("us-1")
                made.sockets["us-1"] = socket.create_server(("127.0.0.1", 0))
                made.addresses["us-1"] = made.sockets["us-1"].getsockname()
                us = await start(made, "us-1", config=config, incarnation=incarnation)
                await made.connected()
                assert eu.status()[0]["incarnation"] == incarnation
                await us.stop()

    run(test)
