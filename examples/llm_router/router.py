"""A request router with bounded loads, for language-model servers with an OpenAI-style API.

    pip install aiohttp
    python router.py servers.txt --port 8000

A server answers sooner if it still has the beginning of the prompt in its cache. So the requests of
a session, or with the same prefix, go to the same server, unless that server is too busy.
"""

import argparse
import asyncio
import json
import logging
from collections.abc import AsyncIterator, Mapping
from contextlib import suppress
from pathlib import Path

import aiohttp
from aiohttp import web

from ringleader import HashRing
from ringleader.errors import EmptyRingError, NodesFull
from ringleader.placement import BoundedLoads

log = logging.getLogger("router")

#: A server gets at most BOUND times the average load, plus MARGIN requests.
BOUND, MARGIN = 1.25, 2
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
    except ValueError, TypeError, LookupError, RecursionError:
        raise ValueError('The body must be a JSON object with "messages" or "prompt".') from None


class Router:
    """Passes requests on to those servers of a file that are healthy."""

    http: aiohttp.ClientSession

    def __init__(
        self,
        servers_file: Path,
        bound: float = BOUND,
        margin: int = MARGIN,
        limit: int | None = None,
        every_s: float = 2.0,
    ) -> None:
        self.servers_file, self.every_s = servers_file, every_s
        self.listed = self.read_servers()
        self.ring = HashRing()
        self.loads = BoundedLoads(self.ring, bound, margin=margin, limit=limit)

    def application(self) -> web.Application:
        """Run it with `handler_cancellation=True`, so that a client that leaves ends its work."""
        app = web.Application(client_max_size=REQUEST_BYTES_MAX)
        app.router.add_post("/v1/completions", self.complete)
        app.router.add_post("/v1/chat/completions", self.complete)
        app.router.add_get("/status", self.status)
        app.router.add_get("/counts", self.counts)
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
        listed = list(self.listed)
        answers = await asyncio.gather(*map(self.is_healthy, listed))
        self.use({server for server, is_healthy in zip(listed, answers, strict=True) if is_healthy})

    async def is_healthy(self, server: str) -> bool:
        try:
            async with self.http.get(
                f"{server}/health", timeout=HEALTH_TIMEOUT, allow_redirects=False
            ) as answer:
                return answer.status == 200
        except aiohttp.ClientError, TimeoutError, ValueError:
            return False

    def use(self, servers: set[str]) -> None:
        """Send new requests to these servers. The requests in flight go on to their end."""
        for server in servers.symmetric_difference(self.ring):
            log.info("%s gets %s.", server, "requests" if server in servers else "no more requests")
        self.ring.set_nodes(servers)

    # --- requests ---

    async def complete(self, request: web.Request) -> web.StreamResponse:
        body = await request.read()
        try:
            key = affinity(request.headers.get("X-Session-Id"), body)
        except ValueError as error:
            return failure(400, str(error))
        tried: set[str] = set()
        while True:
            try:
                server = self.loads.acquire(key, exclude=tried)
            except EmptyRingError:
                return failure(503, "No server is available.")
            except NodesFull:
                return failure(429, "All servers are busy.")
            try:
                return await self.relay(request, body, server)
            except aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError:
                # The server has seen nothing of the request, so another one may take it.
                tried.add(server)
            except (aiohttp.ClientError, TimeoutError) as error:
                log.warning("%s did not answer: %r", server, error)
                return failure(502, "The server did not answer.")
            finally:  # also if the client has left
                self.loads.release(server)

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
        return web.json_response(self.loads.loads())

    async def counts(self, request: web.Request) -> web.Response:
        """Answer with the attempts so far, and those that found their usual server too busy."""
        return web.json_response({"attempts": self.loads.acquired, "diverted": self.loads.diverted})


def passed_on(headers: Mapping[str, str]) -> dict[str, str]:
    return {name: headers[name] for name in HEADERS if name in headers}


def failure(status: int, message: str) -> web.Response:
    return web.json_response({"error": {"message": message}}, status=status)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("servers", type=Path, help="a file with the URL of one server on each line")
    parser.add_argument("--host", default="127.0.0.1")
    parser.add_argument("--port", type=int, default=8000)
    parser.add_argument("--bound", type=float, default=BOUND, help="times the average load")
    parser.add_argument("--margin", type=int, default=MARGIN, help="requests beyond the bound")
    parser.add_argument("--limit", type=int, help="the most requests of one server")
    given = parser.parse_args()
    logging.basicConfig(level=logging.INFO, format="%(message)s")
    try:
        app = Router(given.servers, given.bound, given.margin, given.limit).application()
    except (OSError, ValueError) as error:
        parser.error(str(error))
    web.run_app(app, host=given.host, port=given.port, handler_cancellation=True, access_log=None)


if __name__ == "__main__":
    main()
