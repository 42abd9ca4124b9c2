"""examples/llm_router, over HTTP, in front of servers that stream until the test ends them."""

import asyncio
import functools
import json
import math
import runpy
import subprocess
import sys
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from aiohttp import web
from support.ports import free_ports
from support.waiting import until

from ringleader import HashRing

FOLDER = Path(__file__).parents[2] / "examples" / "llm_router"
EXAMPLE = runpy.run_path(str(FOLDER / "router.py"))
affinity = EXAMPLE["affinity"]


async def serve(stack: AsyncExitStack, app: web.Application) -> tuple[str, web.AppRunner]:
    runner = web.AppRunner(app, handler_cancellation=True, shutdown_timeout=0.1)
    await runner.setup()
    stack.push_async_callback(runner.cleanup)
    (port,) = free_ports(1)
    await web.TCPSite(runner, "127.0.0.1", port).start()
    return f"http://127.0.0.1:{port}", runner


class Fleet:
    """Three servers and a router. A server sends its URL, and then what `"then"` asks for."""

    def __init__(self, file: Path) -> None:
        self.file, self.finish = file, asyncio.Event()
        self.servers: dict[str, web.AppRunner] = {}
        self.sick: set[str] = set()
        self.working = self.received = 0

    async def start(self, stack: AsyncExitStack, every_s: float) -> None:
        for _ in range(3):
            app = web.Application()
            app.router.add_get("/health", self.health)
            app.router.add_post("/v1/completions", self.complete)
            url, self.servers[url] = await serve(stack, app)
        self.list(*self.servers)
        router = EXAMPLE["Router"](self.file, 1.25, 2, 8, every_s)
        self.ring, self.loads = router.ring, router.loads
        self.url, _ = await serve(stack, router.application())
        self.http = await stack.enter_async_context(aiohttp.ClientSession(self.url))
        stack.callback(self.finish.set)

    def list(self, *urls: str) -> None:
        self.file.write_text("\n".join(urls), "utf-8")

    async def health(self, request: web.Request) -> web.Response:
        return web.Response(status=503 if f"http://{request.host}" in self.sick else 200)

    async def complete(self, request: web.Request) -> web.StreamResponse:
        then = (await request.json())["then"]
        assert request.transport
        self.received += 1
        self.working += 1
        try:
            if then == "refuse":
                return web.Response(status=429, headers={"Retry-After": "3"})
            if then == "crash at once":
                request.transport.close()
            if then in ("think", "crash at once"):
                await self.finish.wait()
            response = web.StreamResponse()
            await response.prepare(request)
            await response.write(f"http://{request.host}\n".encode())
            if then in ("hold", "crash"):
                await self.finish.wait()
            if then == "crash":
                request.transport.close()
            else:
                await response.write(b"done")
            return response
        finally:
            self.working -= 1

    async def post(self, session: str, then: str = "end") -> aiohttp.ClientResponse:
        body, headers = {"prompt": "Hello", "then": then}, {"X-Session-Id": session}
        return await self.http.post("/v1/completions", json=body, headers=headers)

    async def begin(self, session: str, then: str) -> tuple[str, aiohttp.ClientResponse]:
        """Return the server of a request, and the rest of its answer."""
        answer = await self.post(session, then)
        return (await answer.content.readline()).decode().strip(), answer

    async def ask(self, session: str) -> str:
        server, answer = await self.begin(session, "end")
        assert await answer.read() == b"done"
        return server

    async def idle(self) -> None:
        await until(lambda: len(self.loads) == self.working == 0)


def with_fleet(every_s: float = 600) -> Callable[..., Callable[[Path], None]]:
    """Run a coroutine with a fleet, and check that it leaves no request counted."""

    def decorate(test: Callable[[Fleet], Awaitable[None]]) -> Callable[[Path], None]:
        async def main(folder: Path) -> None:
            async with asyncio.timeout(60), AsyncExitStack() as stack:
                fleet = Fleet(folder / "servers.txt")
                await fleet.start(stack, every_s)
                await test(fleet)
                await fleet.idle()

        return lambda tmp_path: asyncio.run(main(tmp_path))

    return decorate


def key_of(**fields: Any) -> str:
    return affinity(None, json.dumps(fields).encode())


def test_affinity_follows_the_session_the_conversation_or_the_prefix() -> None:
    assert affinity("s", b"one") == affinity("s", b"two") != affinity("t", b"one")
    system, reply = {"role": "system", "content": "Be brief."}, {"role": "assistant", "content": ""}
    why, how = ({"role": "user", "content": text} for text in ("Why?", "How?"))
    chat = functools.partial(key_of, model="m")
    assert chat(messages=[system, why]) == chat(messages=[system, why, reply, how])
    assert chat(messages=[system, why]) != chat(messages=[system, how])
    assert chat(prompt="é" * 300 + "a") == chat(prompt="é" * 300 + "b") != chat(prompt="a")
    assert chat(prompt="a") != key_of(model="other", prompt="a")
    assert HashRing(["a"])[chat(prompt="\ud800")] == "a"


@with_fleet()
async def test_a_session_stays_on_its_server(fleet: Fleet) -> None:
    plain = HashRing(list(fleet.servers))
    for session in "abcdefgh" * 2:
        assert await fleet.ask(session) == plain[affinity(session, b"")]


@with_fleet()
async def test_a_hot_session_overflows_within_the_bound(fleet: Fleet) -> None:
    owner, answers = await fleet.ask("hot"), []
    for count in range(1, 13):
        answers.append(await fleet.begin("hot", "hold"))
        loads = await (await fleet.http.get("/status")).json()
        assert loads == {url: sum(url == each for each, _ in answers) for url in fleet.servers}
        assert max(loads.values()) == loads[owner] == min(count, math.ceil(1.25 * count / 3) + 2)
    counts = await (await fleet.http.get("/counts")).json()
    assert counts == {"attempts": 13, "diverted": 12 - loads[owner]}
    answers += [await fleet.begin("hot", "hold") for _ in range(12)]
    async with await fleet.post("hot") as refused:  # each server is at its limit
        assert refused.status == 429
    fleet.finish.set()
    assert [await answer.read() for _, answer in answers] == [b"done"] * 24
    assert await fleet.ask("hot") == owner


@with_fleet()
async def test_a_client_that_leaves_frees_its_server(fleet: Fleet) -> None:
    waiting = asyncio.create_task(fleet.post("a", "think"))
    _, streaming = await fleet.begin("b", "hold")
    await until(lambda: len(fleet.loads) == fleet.working == 2)
    waiting.cancel()
    await until(lambda: len(fleet.loads) == fleet.working == 1)
    streaming.close()


@with_fleet()
async def test_errors_reach_the_client_and_are_not_retried(fleet: Fleet) -> None:
    async with await fleet.post("a", "refuse") as refused:
        assert (refused.status, refused.headers["Retry-After"]) == (429, "3")
    async with await fleet.post("a", "crash at once") as crashed:
        assert crashed.status == 502
    _, answer = await fleet.begin("a", "crash")
    fleet.finish.set()
    with pytest.raises(aiohttp.ClientPayloadError):
        await answer.read()
    assert fleet.received == 3


@with_fleet()
async def test_bad_bodies_reach_no_server(fleet: Fleet) -> None:
    bodies = [
        b"",
        b"\xff",
        b"7",
        b"[]",
        b"{}",
        b'{"prompt": 1}',
        b'{"messages": [1]}',
        b"[" * 10**5,
    ]
    for body in bodies:
        async with fleet.http.post("/v1/completions", data=body) as answer:
            assert answer.status == 400
            assert "JSON object" in (await answer.json())["error"]["message"]
    assert fleet.received == 0


@with_fleet()
async def test_dead_servers_are_passed_over_until_none_is_left(fleet: Fleet) -> None:
    for server in fleet.ring.get_nodes(affinity("a", b""), 3):
        assert await fleet.ask("a") == server
        await fleet.servers.pop(server).cleanup()
        await asyncio.sleep(0.01)  # the router sees its idle connections close
    for _ in range(2):
        async with await fleet.post("a") as answer:
            assert answer.status == 503


@with_fleet(every_s=0.02)
async def test_servers_come_and_go(fleet: Fleet) -> None:
    before = {session: await fleet.ask(session) for session in "abcdefghijkl"}
    leaving, answer = await fleet.begin("a", "hold")
    fleet.list(*(fleet.servers.keys() - {leaving}))
    await until(lambda: leaving not in fleet.ring)
    for session, server in before.items():
        now = await fleet.ask(session)
        assert now != leaving
        assert server in (now, leaving)
    assert fleet.loads.loads()[leaving] == 1
    fleet.finish.set()
    assert await answer.read() == b"done"

    fleet.list(*fleet.servers)
    await until(lambda: leaving in fleet.ring)
    assert {session: await fleet.ask(session) for session in before} == before

    fleet.list("no URL")  # the list stays, and health is still checked
    fleet.sick.add(leaving)
    await until(lambda: leaving not in fleet.ring)
    assert len(fleet.ring) == 2
    fleet.sick.clear()
    await until(lambda: leaving in fleet.ring)


@with_fleet(every_s=0.02)
async def test_a_request_outlives_the_last_server(fleet: Fleet) -> None:
    _, answer = await fleet.begin("a", "hold")
    fleet.list()
    await until(lambda: len(fleet.ring) == 0)
    async with fleet.http.get("/status") as status:
        assert [*(await status.json()).values()] == [1]
    fleet.finish.set()
    assert await answer.read() == b"done"


@pytest.mark.soak
@pytest.mark.needs("haproxy")
def test_the_comparison_with_haproxy_runs() -> None:
    command = [
        sys.executable,
        str(FOLDER / "compare.py"),
        "--seconds=30",  # a light request takes up to 12 s, and must end before the server fails
        "--margins=2",
        "--factors=150",
        "--json",
    ]
    results = json.loads(subprocess.run(command, capture_output=True, check=True).stdout)
    assert list(results) == ["router.py, margin 2", "HAProxy, factor 150"]
    for parts in results.values():
        assert parts["light"]["failed"] == 0
        assert 0 < parts["heavy"]["failed"] < parts["heavy"]["requests"] / 4
        assert 0 < parts["heavy"]["hits"] < 1
