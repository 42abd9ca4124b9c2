"""Routes the console's HTTP paths. All but its files return JSON, which is `{"error": text}` if
there is no answer.

    /, /console/FILE    the page
    /console/now        the overview
    /console/plan       what a node in `dc` and `zone` would get
    /console/access     whether this request may see the next two
    /console/key        where `key` is
    /console/locks      the locks whose paths contain `part`

Arguments come in the header `QUERY`, encoded as in a URL.  So no proxy logs a key, and no foreign
page can make a browser ask. These paths are for the page of the same release alone.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from http import HTTPStatus
from importlib import resources
from typing import Final
from urllib.parse import unquote_to_bytes

import msgspec

from ringleader.limits import HTTP_SECONDS_MAX
from ringleader.node.console import gather, keys, moves
from ringleader.node.console.access import Access
from ringleader.node.console.interfaces import ConsoleHost
from ringleader.node.console.locks import LockLister
from ringleader.node.console.overview import Overview
from ringleader.node.console.tasks import CachedResult, TaskRunner, Unavailable
from ringleader.runtime.monitor.http_request import HttpRequest
from ringleader.runtime.monitor.http_server import JSON, HttpResponse

QUERY: Final = "ringleader-query"
KEEP_S: Final = 0.5
_TYPES: Final = {
    "html": "text/html; charset=utf-8",
    "css": "text/css; charset=utf-8",
    "js": "text/javascript; charset=utf-8",
    "svg": "image/svg+xml",
}


def files() -> dict[str, HttpResponse]:
    """Read the console's static files, and return the HTTP response for each path.

    The node calls this when it starts, because later the disk may hang or hold another release.
    """
    found = {
        f"/console/{file.name}": (HTTPStatus.OK, _TYPES[kind], file.read_bytes())
        for file in (resources.files(__package__) / "static").iterdir()
        if (kind := file.name.rpartition(".")[2]) in _TYPES
    }
    found["/"] = found.pop("/console/index.html")
    return found


def _argument(request: HttpRequest, name: str) -> bytes:
    """Return the argument `name` from the request's header `QUERY`, or no bytes if it is
    missing."""
    pairs = (each.partition("=") for each in request.headers[QUERY].split("&"))
    return next((unquote_to_bytes(value) for key, _, value in pairs if key == name), b"")


def _json(value: object, status: HTTPStatus = HTTPStatus.OK) -> HttpResponse:
    return status, JSON, msgspec.json.encode(value)


class Console:
    """Serves the web console on a node's HTTP port: its static files and its JSON views."""

    def __init__(self, host: ConsoleHost) -> None:
        self._host = host
        self._files = files()
        self._access = Access(host)
        self._runner = runner = TaskRunner(host.peers.scheduler)
        # With its own runner, a long list of locks does not count as the cost of the overview.
        self._locks_runner = TaskRunner(host.peers.scheduler)
        self.locks = LockLister(host, self._locks_runner)
        overview = Overview(host, runner)
        self._lines = overview.collector.own
        self._now = CachedResult(runner, overview.make, KEEP_S)
        self._plans = CachedResult(runner, partial(moves.plan, host), KEEP_S, is_remote=True)
        self._views: dict[str, Callable[[HttpRequest], Awaitable[object]]] = {
            "/console/now": lambda request: self._now.get(),
            "/console/plan": self._plan,
            "/console/access": self._access_view,
            "/console/key": lambda request: keys.find(host, _argument(request, "key")),
            "/console/locks": self._locks,
        }

    def close(self) -> None:
        """Cancel all of the console's running tasks."""
        self._runner.close()
        self._locks_runner.close()

    def route(self, request: HttpRequest) -> Callable[[], Awaitable[HttpResponse]] | None:
        """Return the coroutine function that answers an HTTP request, or None if its path is not
        one of the console's."""
        path = request.target.partition("?")[0]
        is_own = path in self._files or path in self._views or request.target == gather.PATH
        return partial(self._answer, path, request) if is_own else None

    async def _answer(self, path: str, request: HttpRequest) -> HttpResponse:
        """Answer a request for a file or a view. Keys and locks need access, and a view that takes
        too long returns an error."""
        if path in self._files:
            return self._files[path]
        if request.target == gather.PATH:
            return HTTPStatus.OK, "application/jsonl", await self._lines.get()
        if QUERY not in request.headers:
            return _json({"error": f"The header {QUERY} is missing."}, HTTPStatus.BAD_REQUEST)
        is_open = path in ("/console/now", "/console/plan", "/console/access")
        if not is_open and (decision := self._access.check(request)).state != "open":
            return _json({"access": decision._asdict()}, HTTPStatus.FORBIDDEN)
        try:
            async with asyncio.timeout(HTTP_SECONDS_MAX - 0.5):
                return _json(await self._views[path](request))
        except Unavailable as error:
            return _json({"error": str(error)})
        except TimeoutError:
            return _json({"error": "The cluster has not answered in time. Try again."})

    async def _access_view(self, request: HttpRequest) -> object:
        """Return whether this request may see keys and locks, so that the page can ask for a
        password."""
        return {"access": self._access.check(request)._asdict()}

    async def _plan(self, request: HttpRequest) -> object:
        """Return the replica moves that a new node in the requested datacenter and zone would
        cause."""
        place = (_argument(request, name).decode(errors="replace") for name in ("dc", "zone"))
        return await self._plans.get(*place)

    async def _locks(self, request: HttpRequest) -> object:
        """Return the locks that match the request, as the lock service's leader sees them."""
        if (cell := (await self._now.get())["locks"]) is None:
            raise Unavailable("This cluster has no lock service.")
        if cell["leader"] is None:
            raise Unavailable("The lock service has no leader, so nobody knows who holds a lock.")
        return await self.locks.ask(cell["leader"], _argument(request, "part"))
