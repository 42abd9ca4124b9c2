"""Sends the same requests through router.py and through HAProxy, and compares what the servers see.

    pip install aiohttp && apt-get install haproxy
    python compare.py

Each router has its own eight HTTP servers on 127.0.0.1. A server remembers its most recent
sessions, and answers sooner for those. The load is light at first, and then heavy. In the middle of
the heavy part, one server fails. All routers run at the same time, for six minutes.
"""

import argparse
import asyncio
import json
import random
import shutil
import socket
import subprocess
import sys
import tempfile
from collections import Counter, OrderedDict
from collections.abc import Callable
from contextlib import AsyncExitStack, suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

import aiohttp
from aiohttp import web

SERVERS, SESSIONS, CACHED_SESSIONS = 8, 1000, 100
#: The time of an answer, for a session in the cache and for another.
HIT_S, MISS_S = 4.0, 8.0
#: Requests per second.
RATES = {"light": 1.5, "heavy": 18}
HAPROXY = """
defaults
    mode http
    timeout connect 2s
    timeout client 60s
    timeout server 60s
    retries 3
    option redispatch 1
listen router
    bind 127.0.0.1:{port}
    balance hdr(X-Session-Id)
    hash-type consistent sdbm avalanche
    hash-balance-factor {factor}
    option httpchk GET /health
    # The weight 10 gives a server 160 points, as in a HashRing.
    default-server check inter 2s fall 1 rise 1 weight 10
"""
#: Gives the command that starts a router, from a folder, its port and the ports of its servers.
Command = Callable[[Path, int, list[int]], list[str]]


class Request(NamedTuple):
    at_s: float
    part: str
    session: str
    length: float  # a factor for the time of its answer


def requests(part_s: float, seed: int) -> list[Request]:
    """Random arrivals. A session's popularity follows Zipf's law with the exponent 0.8."""
    rng, found = random.Random(seed), []
    weights = [rank**-0.8 for rank in range(1, SESSIONS + 1)]
    for number, (part, rate) in enumerate(RATES.items()):
        now = number * part_s
        while (now := now + rng.expovariate(rate)) < (number + 1) * part_s:
            (session,) = rng.choices(range(SESSIONS), weights)
            found.append(Request(now, part, f"session-{seed}-{session}", rng.uniform(0.5, 1.5)))
    return found


def ours(options: list[str], folder: Path, port: int, servers: list[int]) -> list[str]:
    file = folder / "servers.txt"
    file.write_text("".join(f"http://127.0.0.1:{each}\n" for each in servers), "utf-8")
    router = Path(__file__).with_name("router.py")
    return [sys.executable, str(router), str(file), "--port", str(port), *options]


def haproxy(factor: int, folder: Path, port: int, servers: list[int]) -> list[str]:
    file = folder / "haproxy.cfg"
    lines = [f"    server s{each} 127.0.0.1:{each}\n" for each in servers]
    file.write_text(HAPROXY.format(port=port, factor=factor) + "".join(lines), "utf-8")
    return ["haproxy", "-db", "-f", str(file)]


class Trial:
    """One router with its servers, and what they have seen in each part of the run."""

    def __init__(self, name: str, command: Command) -> None:
        self.name, self.command = name, command
        self.runners: list[web.AppRunner] = []
        self.caches: list[OrderedDict[str, None]] = [OrderedDict() for _ in range(SERVERS)]
        self.in_flight = [0] * SERVERS
        self.hits, self.failed = Counter[str](), Counter[str]()
        #: The load of the fullest server, each time that a request reaches any server.
        self.fullest: dict[str, list[int]] = {part: [] for part in RATES}

    async def start(self, stack: AsyncExitStack) -> None:
        ports = [await self.start_server(stack, number) for number in range(SERVERS)]
        with socket.create_server(("127.0.0.1", 0)) as free:
            port = free.getsockname()[1]
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        log = stack.enter_context((folder / "log").open("wb"))
        router = subprocess.Popen(self.command(folder, port, ports), stdout=log, stderr=log)
        stack.callback(router.wait)
        stack.callback(router.kill)
        connector = aiohttp.TCPConnector(limit=0)
        self.http = aiohttp.ClientSession(f"http://127.0.0.1:{port}", connector=connector)
        await stack.enter_async_context(self.http)
        while router.poll() is None:
            with suppress(aiohttp.ClientConnectorError):
                async with self.http.get("/status") as answer:
                    if answer.status == 200:  # the router has a healthy server
                        return
            await asyncio.sleep(0.1)
        raise SystemExit(f"{self.name} did not start: {(folder / 'log').read_text('utf-8')}")

    async def start_server(self, stack: AsyncExitStack, number: int) -> int:
        async def health(request: web.Request) -> web.Response:
            return web.Response()

        app = web.Application()
        app.router.add_get("/health", health)
        app.router.add_get("/status", health)
        app.router.add_post("/v1/completions", partial(self.complete, number))
        runner = web.AppRunner(app, shutdown_timeout=0.01, access_log=None)
        await runner.setup()
        stack.push_async_callback(runner.cleanup)
        self.runners.append(runner)
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        return int(runner.addresses[0][1])

    async def complete(self, server: int, message: web.Request) -> web.Response:
        request, cache = Request(*await message.json()), self.caches[server]
        is_hit = request.session in cache
        self.hits[request.part] += is_hit
        cache[request.session] = None
        cache.move_to_end(request.session)
        if len(cache) > CACHED_SESSIONS:
            cache.popitem(last=False)
        self.in_flight[server] += 1
        self.fullest[request.part].append(max(self.in_flight))
        try:
            await asyncio.sleep((HIT_S if is_hit else MISS_S) * request.length)
        finally:
            self.in_flight[server] -= 1
        return web.Response()

    async def send(self, request: Request) -> None:
        headers = {"X-Session-Id": request.session}
        with suppress(aiohttp.ClientError):
            async with self.http.post("/v1/completions", json=request, headers=headers) as answer:
                if answer.status == 200:
                    return
        self.failed[request.part] += 1

    def results(self) -> dict[str, dict[str, float]]:
        return {
            part: {
                "requests": len(loads),
                "hits": self.hits[part] / len(loads),
                "fullest_mean": sum(loads) / len(loads),
                "fullest_peak": max(loads),
                "failed": self.failed[part],
            }
            for part, loads in self.fullest.items()
            if loads
        }


async def run(trials: list[Trial], part_s: float, seed: int) -> float:
    """Send all requests, and return the longest time by which one was sent too late."""

    async def fail() -> None:
        await asyncio.sleep(1.5 * part_s)
        await asyncio.gather(*(trial.runners[0].cleanup() for trial in trials))

    async with AsyncExitStack() as stack:
        await asyncio.gather(*(trial.start(stack) for trial in trials))
        planned, clock = requests(part_s, seed), asyncio.get_running_loop().time
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(fail())
            began, late_s = clock(), 0.0
            for request in planned:
                await asyncio.sleep(began + request.at_s - clock())
                late_s = max(late_s, clock() - began - request.at_s)
                for trial in trials:
                    tasks.create_task(trial.send(request))
    return late_s


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--seconds", type=float, default=180, help="the length of each part")
    parser.add_argument("--seed", type=int, default=1, help="chooses the requests")
    parser.add_argument("--margins", type=int, nargs="+", default=[0, 2], help="of router.py")
    parser.add_argument("--factors", type=int, nargs="+", default=[125, 150], help="of HAProxy")
    parser.add_argument("--json", action="store_true", help="print JSON instead of a table")
    given, options = parser.parse_known_args()  # router.py gets the others, such as --bound
    if shutil.which("haproxy") is None:
        parser.error("haproxy is not installed")
    trials = [
        Trial(f"router.py, margin {it}", partial(ours, [*options, f"--margin={it}"]))
        for it in given.margins
    ]
    trials += [Trial(f"HAProxy, factor {it}", partial(haproxy, it)) for it in given.factors]
    late_s = asyncio.run(run(trials, given.seconds, given.seed))
    print(f"No request was sent more than {late_s:.2f} s late.", file=sys.stderr)
    results = {trial.name: trial.results() for trial in trials}
    if given.json:
        print(json.dumps(results))
        return
    print("| load | router | cache hits | fullest server, mean | its peak | failed requests |")
    print("| --- | --- | --- | --- | --- | --- |")
    for part in RATES:
        for name, parts in results.items():
            if seen := parts.get(part):
                figures = "{hits:.1%} | {fullest_mean:.1f} | {fullest_peak} | {failed}"
                print(f"| {part} | {name} | {figures.format(**seen)} |")


if __name__ == "__main__":
    main()
