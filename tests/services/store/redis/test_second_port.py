"""The port for cluster clients has the guards of the first."""

import asyncio
from pathlib import Path
from typing import Any

import pytest
from services.store.redis.test_server import Wire, contexts, serving
from support.ports import free_ports
from support.resp import encoded

from ringleader.runtime.base.users import initial
from ringleader.runtime.config.password import hashes_of


async def said(port: int, text: str, **options: Any) -> bytes:
    client = Wire(*await asyncio.open_connection("127.0.0.1", port, **options))
    try:
        await client.send(b"".join(encoded(*line.split()) for line in text.split(";") if line))
        return await client.rest()
    finally:
        await client.close()


def test_tls_and_passwords(tmp_path: Path) -> None:
    context, trusting = contexts(tmp_path)

    async def main() -> None:
        async with serving(tls=context, password="old") as server:
            await server.listen_on_second_port(port := free_ports(1)[0])
            assert b"+OK" not in await said(port, "QUIT")
            text = "AUTH new;SET a 1;DBSIZE;QUIT"
            assert (await said(port, text, ssl=trusting)).count(b"-NOAUTH") == 2
            server.state.users.use_map({"default": initial("default", hashes_of("new"))})
            assert (await said(port, text, ssl=trusting)).split() == b"+OK +OK :0 +OK".split()
            assert b":1" in await said(server.port, text, ssl=trusting)

    asyncio.run(main())


def test_only_this_port_ignores_an_invalid_option_of_scan() -> None:
    """`ringleader import` and `export` tell the port by that."""

    async def main() -> None:
        async with serving() as server:
            await server.listen_on_second_port(port := free_ports(1)[0])
            assert (await said(port, "SCAN 0 COUNT 0;QUIT")).startswith(b"*2")
            assert (await said(server.port, "SCAN 0 COUNT 0;QUIT")).startswith(b"-ERR")

    asyncio.run(main())


def test_protected_mode(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        "ringleader.services.store.redis.server.is_local_connection", lambda *_: False
    )

    async def main() -> None:
        async with serving(is_protected=True, handshake_s_max=0.1, sweep_s=0.05) as server:
            await server.listen_on_second_port(port := free_ports(1)[0])
            assert (await asyncio.wait_for(said(port, ""), 60)).startswith(b"-DENIED")

    asyncio.run(main())
