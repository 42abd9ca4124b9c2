"""A request router with bounded loads, for language-model servers with an OpenAI-style API.

    pip install aiohttp
    python router.py servers.txt --port 8000

A server answers sooner if it still has the beginning of the prompt in its cache. So the requests of
a session, or with the same prefix, go to the same server, unless that server is too busy.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import logging
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path

import aiohttp
from aiohttp import web

from ringleader import HashRing
from ringleader.errors import EmptyRingError
from ringleader.placement import BoundedLoads

log = logging.getLogger("router")

PREFIX_CHARACTERS = 256
REQUEST_BYTES_MAX = 32 * 2**20
#: The headers that are passed on, in either direction.
HEADERS = ("Accept", "Authorization", "Cache-Control", "Content-Type", "Retry-After")
#: An answer may take any time, but a server may not be silent for longer than `sock_read`.
ANSWER_TIMEOUT = aiohttp.ClientTimeout(total=None, sock_connect=2, sock_read=600)
HEALTH_TIMEOUT = aiohttp.ClientTimeout(total=2)


def affinity(session: str | None, body: bytes) -> str:
    """Return the key of a request: its session, or else its model and how its prompt begins.

    Raises:
        ValueError: there is no session, and the body is not a request for a completion.
    """
    if session:
        return json.dumps(session)
    try:
        fields = json.loads(body)
        if "messages" in fields:
            # Later turns repeat the first question, whereas many users share one system prompt.
            roles = [message["role"] for message in fields["messages"]]
            prefix = fields["messages"][: roles.index("user") + 1 if "user" in roles else 1]
        else:
            prefix = fields["prompt"][:PREFIX_CHARACTERS]
        return json.dumps([fields.get("model"), prefix], sort_keys=True)
    except (ValueError, TypeError, LookupError, RecursionError):
        raise ValueError('The body must be a JSON object with "messages" or "prompt".') from None


class Balancer:
    """Chooses servers and counts their requests in flight. It knows nothing of HTTP."""

    def __init__(self, bound: float) -> None:
        self.ring = HashRing()
        self.loads = BoundedLoads(self.ring, c=bound)

    def set_up(self, server: str, is_up: bool) -> None:
        """Add or remove a server. The requests that a removed server has go on to their end."""
        if is_up and server not in self.ring:
            self.ring.add_node(server)
            log.info("%s gets requests.", server)
        elif not is_up and server in self.ring:
            self.ring.remove_node(server)
            log.warning("%s gets no more requests.", server)

    @contextmanager
    def server_for(self, key: str) -> Iterator[str]:
        """Count a request on its server until the block ends, also by an error or cancellation."""
        server = self.loads.acquire(key)
        try:
            yield server
        finally:
            self.loads.release(server)


class Router:
    """Passes requests on to those servers of a file that are healthy."""

    http: aiohttp.ClientSession

    def __init__(self, servers_file: Path, bound: float = 1.5, every_s: float = 2.0) -> None:
        self.servers_file, self.every_s = servers_file, every_s
        self.listed = self.read_servers()
        self.balancer = Balancer(bound)

    def application(self) -> web.Application:
        """Run it with `handler_cancellation=True`, so that a client that leaves ends its work."""
        app = web.Application(client_max_size=REQUEST_BYTES_MAX)
        app.router.add_post("/v1/completions", self.complete)
        app.router.add_post("/v1/chat/completions", self.complete)
        app.router.add_get("/status", self.status)
        app.cleanup_ctx.append(self.running)
        return app

    async def running(self, app: web.Application) -> AsyncIterator[None]:
        # The default limit of connections would queue requests that are already counted.
        connector, cookies = aiohttp.TCPConnector(limit=0), aiohttp.DummyCookieJar()
        async with aiohttp.ClientSession(connector=connector, cookie_jar=cookies) as self.http:
            await self.check_servers()
            watcher = asyncio.create_task(self.watch_servers())
            yield
            watcher.cancel()
            with suppress(asyncio.CancelledError):
                await watcher

    # --- servers that come and go ---

    def read_servers(self) -> set[str]:
        urls = {url.rstrip("/") for url in self.servers_file.read_text("utf-8").split()}
        for url in urls:
            if not url.startswith(("http://", "https://")):
                raise ValueError(
                    f"{self.servers_file}: {url!r} is not a URL like http://gpu-1:8000"
                )
        return urls

    async def watch_servers(self) -> None:
        while True:
            await asyncio.sleep(self.every_s)
            try:
                self.listed = self.read_servers()
            except (OSError, ValueError) as error:
                log.warning("The list of servers stays as it was: %s", error)
            await self.check_servers()

    async def check_servers(self) -> None:
        for server in set(self.balancer.ring.names) - self.listed:
            self.balancer.set_up(server, False)
        await asyncio.gather(*map(self.check_health, self.listed))

    async def check_health(self, server: str) -> None:
        try:
            async with self.http.get(
                f"{server}/health", timeout=HEALTH_TIMEOUT, allow_redirects=False
            ) as answer:
                self.balancer.set_up(server, answer.status == 200)
        except (aiohttp.ClientError, TimeoutError, ValueError):
            self.balancer.set_up(server, False)

    # --- requests ---

    async def complete(self, request: web.Request) -> web.StreamResponse:
        body = await request.read()
        try:
            key = affinity(request.headers.get("X-Session-Id"), body)
        except ValueError as error:
            return failure(400, str(error))
        with suppress(EmptyRingError):
            for _ in range(len(self.balancer.ring)):
                with self.balancer.server_for(key) as server:
                    try:
                        return await self.relay(request, body, server)
                    except (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError):
                        # The server has seen nothing of the request, so another one may take it.
                        self.balancer.set_up(server, False)
                    except (aiohttp.ClientError, TimeoutError) as error:
                        log.warning("%s did not answer: %r", server, error)
                        return failure(502, "The server did not answer.")
        return failure(503, "No server is available.")

    async def relay(self, request: web.Request, body: bytes, server: str) -> web.StreamResponse:
        """Stream the server's answer to the client. It returns after the last token."""
        async with self.http.post(
            server + request.path,
            data=body,
            headers=passed_on(request.headers),
            timeout=ANSWER_TIMEOUT,
            allow_redirects=False,
        ) as answer:
            response = web.StreamResponse(status=answer.status, headers=passed_on(answer.headers))
            try:
                await response.prepare(request)
                async for chunk in answer.content.iter_any():
                    await response.write(chunk)
            except (aiohttp.ClientError, ConnectionError, TimeoutError) as error:
                # The status is sent. Only a broken connection shows that the answer is incomplete.
                log.warning("An answer of %s broke off: %r", server, error)
                if request.transport:
                    request.transport.close()
            return response

    async def status(self, request: web.Request) -> web.Response:
        """Answer with the requests in flight on each server, also on those that have left."""
        try:
            return web.json_response(self.balancer.loads.loads())
        except EmptyRingError:
            return failure(503, "No server is available.")


def passed_on(headers: Mapping[str, str]) -> dict[str, str]:
    return {name: headers[name] for name in HEADERS if name in headers}


def failure(status: int, message: str) -> web.Response:
    return web.json_response({"error": {"message": message}}, status=status)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("servers", type=Path, help="a file with the URL of one server on each line")
    parser.add_argument("--host", default="127.0.0.1")
    parser.add_argument("--port", type=int, default=8000)
    parser.add_argument("--bound", type=float, default=1.5, help="a multiple of the average load")
    given = parser.parse_args()
    logging.basicConfig(level=logging.INFO, format="%(message)s")
    try:
        app = Router(given.servers, given.bound).application()
    except (OSError, ValueError) as error:
        parser.error(str(error))
    web.run_app(app, host=given.host, port=given.port, handler_cancellation=True, access_log=None)


if __name__ == "__main__":
    main()
