"""A node's HTTP port for monitoring.

    GET /           the console, a page for people (`node.console`)
    GET /live       200 while the node's event loop runs
    GET /ready      200 if the node works and reaches a leader, or 503 and the reasons, one per line
    GET /health     the same, if also its replicas are up to date, and its shards have leaders
    GET /health/all the same, if also memory, disk space and certificate are in order
    GET /status     the node's `status()` as JSON, which `ringleader status` collects
    GET /layout     the cluster's nodes and shards as JSON (`cluster.outline`)
    GET /metrics    metrics for Prometheus

The event loop that serves clients also serves this port, so an answer proves that the loop runs.
Each connection has one request.  Its size, its time, and the number of connections are limited.

`status()` of a node returns a `LocalNodeStatus`, whose values are all from the same moment.  The probes
show what `verdict` makes of it.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Container, Mapping, Sequence
from http import HTTPStatus
from typing import Any, NamedTuple, TypeAlias, TypedDict, cast

import msgspec

from ringleader.limits import (
    CELL_GROUP,
    HTTP_CONNECTIONS_MAX,
    HTTP_REQUEST_BYTES_MAX,
    HTTP_SECONDS_MAX,
)
from ringleader.runtime.monitor import state, verdict
from ringleader.runtime.monitor.state import Fault, NodeState, ReplicaStates
from ringleader.runtime.monitor.verdict import Severity

TEXT = "text/plain; charset=utf-8"
JSON = "application/json"
PROMETHEUS = "text/plain; version=0.0.4; charset=utf-8"
#: An older release gives lag only in entries.  A replica that lacks this many counts as lagging.
LAGGING_ENTRIES = 1000
#: With each answer.  A browser loads nothing from elsewhere, and turns no text into markup.
_HEADERS = {
    "Cache-Control": "no-store",
    "Connection": "close",
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; "
    "img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; "
    "frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
}

#: Status, content type and body.
HttpResponse: TypeAlias = tuple[HTTPStatus, str, bytes]


class HttpRequest(NamedTuple):
    """A GET or HEAD.  Headers are named in lower case; `peer` and `local` are socket addresses."""

    target: str
    headers: Mapping[str, str]
    peer: object
    local: object


class ShardStatus(TypedDict, total=False):
    """One replica of one shard.

    Attributes:
        id: the shard's number.
        role: "leader", "follower", "candidate" or "learner".
        leader: the name of the shard's leader, or None if this node does not know it.
        term: the term of Raft, or the ballot of Paxos.
        commit, applied: index of the last committed entry, and of the last one applied here.
        lag: for each other replica, by name, the entries that it lacks; only on the leader, and
            only as far as `known_lag` keeps it.
        has_lease: whether the leader can read without asking a quorum.
        rests: it is idle, and shares its heartbeats with other shards.
        keys, bytes: number of keys, and their approximate size with values.
        failed: why the replica has stopped for good, or None.
        moving: it is still coming, or is going, so it need not know a leader.
    """

    id: int
    role: str
    leader: str | None
    term: int
    commit: int
    applied: int
    lag: dict[str, int]
    has_lease: bool
    rests: bool
    keys: int
    bytes: int
    failed: str | None
    moving: bool


class LocksStatus(TypedDict, total=False):
    """One replica of the lock service.  Until it has begun, only `port` and `waiting` are there.

    Attributes:
        waiting, failed: why it has not begun, or has stopped for good; else None.
        leader, term: as of a shard.
        zxid, znodes, bytes, sessions: of the whole cell, as this replica has it.
        connections, watches, requests: of this node's clients.
        closed: connections that this node ended, by reason.
        refused: requests and connections, by the bound that they met.
    """

    port: int
    waiting: str | None
    failed: str | None
    leader: str | None
    term: int
    zxid: int
    znodes: int
    bytes: int
    sessions: int
    connections: int
    watches: int
    requests: int
    closed: dict[str, int]
    refused: dict[str, int]


class LocalNodeStatus(TypedDict, total=False):
    """One node.  Counters begin at 0 when the node starts, and never decrease.

    Attributes:
        name, dc, pid, version: the node's name, datacenter, process id and release.
        level: the level in force on this node; see `runtime.datadir.level`.
        epoch: of its cluster map; 0 without one.
        moves: replicas that are on their way, in the whole cluster.
        knows: the highest level that it knows.
        host, port: the address for clients.
        started: start time, in seconds since 1970.
        ready: whether it accepts commands: it has recovered, and is not stopping.
        failed: why the node has stopped for good, or None.
        waiting: why it does not take part in all its shards, or None.
        cut_off: whether it reaches the leader of no shard at all.
        refuses_writes: whether it lacks memory, or one of its shards disk space, for more data.
        data_bytes, memory_bytes_max, memory_full, no_room: as in `state.NodeState`.
        replica_states: the faults of its replicas, and what it knows as a leader.
        lagging: the groups whose leaders say that its replica lags.
        disk_free_bytes, disk_size_bytes, disk_low, disk_short: see `space.DiskMonitor`.
        certificate_left_s: seconds until its certificate or authority expires; only with TLS.
        slow_turns, slow_turns_s: turns of the event loop above 50 ms, and their total length.
        consensus: "raft" or "paxos".
        shards: the shards of which it has a replica.
        locks: its replica of the lock service, or None.
        peers: by name: "connected", "rtt_ms" (or None), and counters such as "messages_dropped",
            "connects", "failures", "bytes_in", "bytes_out".
        clients: "connected", "held_bytes", and counters: "accepted", "commands", and "refused" by
            reason.
        wal: the counters "batches", "bytes", "syncs" and "sync_seconds" (total); "segments".
        refused: invalid input from clients and peers, by reason.
        clock_ahead_s: how far the system's clock is ahead of the time that the node uses.
        timing_warning: a warning of a wrong clock or too short an election timeout, or None.
        disk_warning: a warning if the disk has not answered for too long, or None.
        disk_silent_s: seconds for which the disk has had work and completed none of it.
    """

    name: str
    dc: str
    pid: int
    version: str
    level: int
    epoch: int
    moves: int
    knows: int
    host: str
    port: int
    started: float
    ready: bool
    failed: str | None
    waiting: str | None
    cut_off: bool
    refuses_writes: bool
    data_bytes: int
    memory_bytes_max: int
    memory_full: bool
    no_room: list[int]
    replica_states: ReplicaStates
    lagging: list[int]
    disk_free_bytes: int
    disk_size_bytes: int
    disk_low: bool
    disk_short: bool
    certificate_left_s: float
    slow_turns: int
    slow_turns_s: float
    consensus: str
    shards: list[ShardStatus]
    locks: LocksStatus | None
    peers: dict[str, dict[str, Any]]
    clients: dict[str, Any]
    wal: dict[str, Any]
    refused: dict[str, int]
    clock_ahead_s: float
    timing_warning: str | None
    disk_warning: str | None
    disk_silent_s: float


def node_state(status: LocalNodeStatus) -> NodeState:
    """Return the state in the status of a node of any release."""
    return NodeState(
        ready=bool(status.get("ready")),
        failed=status.get("failed") or "",
        waiting=status.get("waiting") or "",
        cut_off=bool(status.get("cut_off")),
        unreachable={
            name: peer.get("trouble") or "connecting"
            for name, peer in status.get("peers", {}).items()
            if peer.get("connected") is False
        },
        disk_hangs=status.get("disk_warning") or "",
        disk_low=bool(status.get("disk_low")),
        disk_full=bool(status.get("disk_short")),
        disk_free_bytes=status.get("disk_free_bytes"),
        disk_size_bytes=status.get("disk_size_bytes", 0),
        no_room=status.get("no_room", []),
        data_bytes=status.get("data_bytes", 0),
        memory_bytes_max=status.get("memory_bytes_max", 0),
        memory_full=bool(status.get("memory_full", status.get("refuses_writes"))),
        certificate_left_s=status.get("certificate_left_s"),
        timing_warning=status.get("timing_warning") or "",
        replicas=_replica_states(status),
    )


def _replica_states(status: LocalNodeStatus) -> ReplicaStates:
    """An older release reports no `replica_states`.  Its shards and locks tell most of that."""
    with contextlib.suppress(msgspec.ValidationError):
        return msgspec.convert(status.get("replica_states"), ReplicaStates, str_keys=True)
    found = ReplicaStates(checks_followers=False)
    replicas = status.get("shards", [])
    if (locks := status.get("locks")) and "term" in locks:
        role = "leader" if locks.get("leader") == status.get("name", "") else "follower"
        own = ShardStatus(id=CELL_GROUP, role=role, leader=locks.get("leader"))
        replicas = [*replicas, own | ShardStatus(failed=locks.get("failed"))]
    for each in replicas:
        number = each.get("id", -1)
        if (why := each.get("failed")) is not None:  # it is "" for some errors
            found.faults[number] = Fault(state.FAILED, why)
        elif each.get("role") == "leader":
            found.leads.append(number)
            lags = [name for name, lag in each.get("lag", {}).items() if lag >= LAGGING_ENTRIES]
            if lags:
                found.behind[number] = dict.fromkeys(lags, state.LAGGING_S)
        elif not each.get("leader") and not each.get("moving"):
            found.faults[number] = Fault(state.LEADERLESS)
    return found


def known_lag(lag: Mapping[str, int], last: int, targets: Container[str] = ()) -> dict[str, int]:
    """Return a leader's `lag` without the replicas that seem to lack all entries up to `last`.

    A new leader knows no position until a replica answers, and that is no lag.  Only the `targets`
    of moves do lack the whole log, until their copy has arrived.
    """
    return {name: count for name, count in lag.items() if count < last or name in targets}


def probe(status: LocalNodeStatus, least: Severity) -> list[str]:
    """Return the reasons why a node fails the probe for problems of at least this severity."""
    return verdict.probe(node_state(status), status.get("lagging", []), least)


_CHECKS = {
    "/ready": Severity.UNREADY,
    "/health": Severity.UNHEALTHY,
    "/health/all": Severity.CAPACITY,
}


class HealthServer:
    """The server of the port.

    Args:
        status: the node's.
        metrics: the page of metrics, as `metrics.Metrics.page` makes it.
        layout: the page of that name.

    `console` is asked first.  It returns what makes the answer, or None for others' paths.
    """

    def __init__(
        self,
        status: Callable[[], LocalNodeStatus],
        metrics: Callable[[], bytes] | None = None,
        layout: Callable[[], bytes] | None = None,
    ) -> None:
        self.console: (
            Callable[[HttpRequest], Callable[[], Awaitable[HttpResponse]] | None] | None
        ) = None
        self._layout = layout
        self._status = status
        self._metrics = metrics
        self._server: asyncio.Server | None = None
        #: As they came.
        self._open: dict[_Connection, None] = {}
        self._now: LocalNodeStatus | None = None

    async def start(self, host: str, port: int) -> None:
        """Listen.

        Raises:
            OSError: the address cannot be listened on.
        """
        loop = asyncio.get_running_loop()
        self._server = await loop.create_server(lambda: _Connection(self), host, port)

    @property
    def port(self) -> int:
        """The port that is listened on."""
        assert self._server is not None
        number: int = self._server.sockets[0].getsockname()[1]
        return number

    async def stop(self) -> None:
        """Stop listening, and close what is open."""
        if self._server is not None:
            self._server.close()
            for connection in list(self._open):
                connection.abort()
            await self._server.wait_closed()

    def _looked_up(self) -> LocalNodeStatus:
        """The node's status.  Requests in the same iteration of the event loop share it."""
        if self._now is None:
            self._now = self._status()
            asyncio.get_running_loop().call_soon(self._forget)
        return self._now

    def _forget(self) -> None:
        self._now = None

    def answer(self, method: str, path: str) -> HttpResponse:
        """Status, content type and body of the answer to one request."""
        if method not in {"GET", "HEAD"}:
            return HTTPStatus.METHOD_NOT_ALLOWED, TEXT, b"only GET and HEAD\n"
        match path.partition("?")[0]:
            case "/live":
                return HTTPStatus.OK, TEXT, b"ok\n"
            case page if page in _CHECKS:
                if found := probe(self._looked_up(), _CHECKS[page]):
                    words = "".join(f"{each}\n" for each in found)
                    return HTTPStatus.SERVICE_UNAVAILABLE, TEXT, words.encode()
                return HTTPStatus.OK, TEXT, b"ok\n"
            case "/status":
                return HTTPStatus.OK, JSON, msgspec.json.encode(self._looked_up()) + b"\n"
            case "/layout" if self._layout is not None:
                return HTTPStatus.OK, JSON, self._layout() + b"\n"
            case "/metrics" if self._metrics is not None:
                return HTTPStatus.OK, PROMETHEUS, self._metrics()
            case _:
                known = b"/live\n/ready\n/health\n/health/all\n/status\n/layout\n/metrics\n"
                return HTTPStatus.NOT_FOUND, TEXT, b"not found; the paths are:\n" + known


def _failure(error: Exception) -> HttpResponse:
    """The client is told; the node continues."""
    words = f"{type(error).__name__}: {error}\n".encode(errors="replace")
    return HTTPStatus.INTERNAL_SERVER_ERROR, TEXT, words


class _Connection(asyncio.Protocol):
    """One request, one answer."""

    def __init__(self, server: HealthServer) -> None:
        self._server = server
        self._received = bytearray()
        self._transport: asyncio.Transport | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._answered = False
        self._task: asyncio.Task[None] | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport = cast(asyncio.Transport, transport)
        if len(self._server._open) >= HTTP_CONNECTIONS_MAX:
            next(iter(self._server._open)).abort()  # the oldest: idle ones must not block others
        self._server._open[self] = None
        self._timer = asyncio.get_running_loop().call_later(HTTP_SECONDS_MAX, self.abort)

    def connection_lost(self, exc: Exception | None) -> None:
        self._server._open.pop(self, None)
        if self._timer is not None:
            self._timer.cancel()
        if self._task is not None:
            self._task.cancel()

    def eof_received(self) -> bool:
        return self._task is not None  # the answer is still to come

    def abort(self) -> None:
        """Close at once, and discard unsent data."""
        self._server._open.pop(self, None)
        if self._transport is not None:
            self._transport.abort()

    def data_received(self, data: bytes) -> None:
        if self._answered:
            return
        self._received += data
        if len(self._received) > HTTP_REQUEST_BYTES_MAX:
            self._send("GET", HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE, TEXT, b"too long\n")
            return
        end = self._received.find(b"\r\n\r\n")
        if end < 0:
            return
        line, *fields = bytes(self._received[:end]).split(b"\r\n")
        try:
            method, path, version = line.decode("ascii").split(" ")
        except ValueError:
            version = ""
        if not version.startswith("HTTP/1."):
            self._send("GET", HTTPStatus.BAD_REQUEST, TEXT, b"not an HTTP/1 request\n")
            return
        console = self._server.console if method in {"GET", "HEAD"} else None
        try:
            if console and (make := console(self._request(path, fields))):
                self._answered = True
                self._task = asyncio.create_task(self._send_later(method, make))
            else:
                self._send(method, *self._server.answer(method, path))
        except Exception as error:
            self._send(method, *_failure(error))

    def _request(self, target: str, fields: Sequence[bytes]) -> HttpRequest:
        assert self._transport is not None
        pairs = (field.decode("latin-1").partition(":") for field in fields)
        headers = {name.lower(): value.strip(" \t") for name, _, value in pairs}
        about = self._transport.get_extra_info
        return HttpRequest(target, headers, about("peername"), about("sockname"))

    async def _send_later(self, method: str, make: Callable[[], Awaitable[HttpResponse]]) -> None:
        try:
            answer = await make()
        except Exception as error:
            answer = _failure(error)
        if self._transport is not None and not self._transport.is_closing():
            self._send(method, *answer)

    def _send(self, method: str, status: HTTPStatus, kind: str, body: bytes) -> None:
        assert self._transport is not None
        self._answered = True
        headers = {"Content-Type": kind, "Content-Length": len(body), **_HEADERS}
        lines = [f"HTTP/1.1 {status.value} {status.phrase}"]
        lines += [f"{name}: {value}" for name, value in headers.items()]
        head = "\r\n".join([*lines, "", ""]).encode()
        self._transport.write(head if method == "HEAD" else head + body)
        self._transport.close()
