"""The port of metrics, health and status; what a node counts; what it logs."""

import asyncio
import contextlib
import io
import json
import logging
from collections.abc import Awaitable, Callable
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from prometheus_client.parser import text_string_to_metric_families
from support.statuses import with_states

from ringleader.limits import HTTP_CONNECTIONS_MAX, HTTP_REQUEST_BYTES_MAX, REASONS_MAX
from ringleader.runtime.monitor import http_server, logs
from ringleader.runtime.monitor.health import LocalNodeStatus, probe
from ringleader.runtime.monitor.http_server import HealthServer
from ringleader.runtime.monitor.metrics import BUCKETS, Latencies, Metrics
from ringleader.runtime.monitor.verdict import Severity


def status(**changes: Any) -> LocalNodeStatus:
    made: dict[str, Any] = {
        "name": "eu-1",
        "dc": "eu",
        "pid": 7,
        "ready": True,
        "failed": None,
        "consensus": "raft",
        "shards": [
            {
                "id": 0,
                "role": "leader",
                "leader": "eu-1",
                "term": 3,
                "commit": 10,
                "applied": 9,
                "lag": {"us-1": 4, "ap-1": 6, "us-2": 1},
                "keys": 5,
                "bytes": 55,
            },
            {"id": 1, "role": "follower", "leader": "us-1", "term": 2, "commit": 1, "applied": 1},
        ],
        "peers": {
            "us-1": {"connected": True, "rtt_ms": 80.5, "connects": 2, "messages_dropped": 0},
            "ap-1": {"connected": False, "rtt_ms": None, "connects": 1, "messages_dropped": 9},
        },
        "clients": {"connected": 3, "accepted": 12, "refused": {"too many": 2}},
        "refused": {"peer: other cluster": 5},
        "wal": {"batches": 4, "bytes": 400, "syncs": 3, "sync_seconds": 0.25},
    }
    return made | changes  # type: ignore[return-value]


Talk = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]


def serving(server: HealthServer, use: Callable[[int], Awaitable[None]]) -> None:
    async def run() -> None:
        await server.start("127.0.0.1", 0)
        try:
            await use(server._server.sockets[0].getsockname()[1])
        finally:
            await server.stop()

    asyncio.run(run())


async def ask(port: int, request: bytes) -> bytes:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        writer.write(request)
        return await asyncio.wait_for(reader.read(), 10)
    finally:
        writer.close()
        await writer.wait_closed()


def test_the_four_pages() -> None:
    now = status()
    metrics = Metrics(lambda: now)
    server = HealthServer(lambda: now, metrics.page)

    async def use(port: int) -> None:
        for path, code, words in (
            ("/live", 200, b"ok"),
            ("/health", 200, b"ok"),
            ("/status?x", 200, b'"name":"eu-1"'),
            ("/metrics", 200, b"ringleader_shards_led 1.0"),
            ("/", 404, b"/metrics"),
        ):
            answer = await ask(port, f"GET {path} HTTP/1.1\r\nHost: x\r\n\r\n".encode())
            head, _, body = answer.partition(b"\r\n\r\n")
            assert head.startswith(b"HTTP/1.1 %d " % code), answer
            assert words in body
            assert b"Content-Length: %d\r\n" % len(body) in head + b"\r\n"
            same, _, date = (await ask(port, f"HEAD {path} HTTP/1.0\r\n\r\n".encode())).partition(
                b"Date: "
            )
            assert head.startswith(same + b"Date: ")
            assert date.endswith(b" GMT\r\n\r\n")
        answer = await ask(port, b"POST /live HTTP/1.1\r\n\r\n")
        assert answer.startswith(b"HTTP/1.1 405 ")
        assert b"\r\nAllow: GET, HEAD\r\n" in answer
        assert b'{kind="write",outcome="refused"} 0.0' in metrics.page()
        now["ready"] = False
        answer = await ask(port, b"GET /health HTTP/1.1\r\n\r\n")
        assert answer.startswith(b"HTTP/1.1 503 ")
        assert b"not ready" in answer

    serving(server, use)


def test_troubles_are_named() -> None:
    def troubles(of: LocalNodeStatus) -> list[str]:
        return probe(with_states(of), Severity.UNHEALTHY)

    assert troubles(status()) == []
    assert troubles(status(failed="disk full")) == ["failed: disk full"]
    assert troubles(status(ready=False, waiting="for eu-2")) == ["waiting: for eu-2"]
    hangs = "the disk has not answered for 7 s: /data/eu-1/log"
    assert troubles(status(disk_warning=hangs, disk_silent_s=7.2)) == [hangs]
    shards = [{"id": n, "leader": None} for n in range(20)] + [{"id": 30, "failed": "torn"}]
    found = troubles(status(shards=shards))
    assert found[0] == "shard 30 failed: torn"
    assert found[1].startswith("no known leader for shard 0, 1, 2")
    assert "15, ...:" in found[1]


@given(st.binary(max_size=300) | st.just(b"GET /live HTTP/1.1\r\n"))
@settings(max_examples=60, deadline=None)
def test_any_request_is_answered_or_waits_for_more(request: bytes) -> None:
    server = HealthServer(status)

    class Transport(asyncio.Transport):
        written = b""
        closed = False

        def write(self, data: Any) -> None:
            self.written += bytes(data)

        def close(self) -> None:
            self.closed = True

        abort = close

    async def run() -> None:
        transport = Transport()
        connection = http_server._Connection(server)
        connection.connection_made(transport)
        for byte in request:
            connection.data_received(bytes([byte]))
        assert transport.closed == (b"\n\n" in request.replace(b"\r\n", b"\n").lstrip(b"\r\n"))
        assert transport.closed == transport.written.startswith(b"HTTP/1.1 ")
        connection.data_received(b"x" * (HTTP_REQUEST_BYTES_MAX + 1))
        assert transport.closed
        assert transport.written.count(b"HTTP/1.1 ") == 1
        connection.connection_lost(None)
        assert not server._open

    asyncio.run(run())


def test_a_failing_status_fails_one_answer_only() -> None:
    def broken() -> LocalNodeStatus:
        raise RuntimeError("no status")

    async def use(port: int) -> None:
        answer = await ask(port, b"GET /status HTTP/1.1\r\n\r\n")
        assert answer.startswith(b"HTTP/1.1 500 ")
        assert b"RuntimeError: no status" in answer
        assert (await ask(port, b"GET /live HTTP/1.1\r\n\r\n")).startswith(b"HTTP/1.1 200 ")

    serving(HealthServer(broken), use)


def test_connections_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http_server, "HTTP_SECONDS_MAX", 600)  # a slow machine must not free one

    async def use(port: int) -> None:
        open_ = [
            await asyncio.open_connection("127.0.0.1", port) for _ in range(HTTP_CONNECTIONS_MAX)
        ]
        assert (await ask(port, b"GET /live HTTP/1.1\r\n\r\n")).endswith(b"ok\n")
        (first, writer), *others = open_
        with contextlib.suppress(ConnectionError):  # who said nothing for longest made room
            assert await asyncio.wait_for(first.read(), 60) == b""
        writer.close()
        for reader, writer in others:
            writer.write(b"GET /live HTTP/1.1\r\n\r\n")
            assert (await asyncio.wait_for(reader.read(), 60)).endswith(b"ok\n")
            writer.close()
            await writer.wait_closed()

    serving(HealthServer(status), use)


def test_the_status_is_taken_once_in_a_turn() -> None:
    taken: list[int] = []

    def counted() -> LocalNodeStatus:
        taken.append(1)
        return status()

    async def main() -> None:
        server = HealthServer(counted)
        for _ in range(3):
            for path in ("/status", "/health", "/status"):
                assert server.answer("GET", path)[0] == 200
            await asyncio.sleep(0)
            await asyncio.sleep(0)

    asyncio.run(main())
    assert len(taken) == 3


def test_a_connection_that_asks_nothing_ends(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http_server, "HTTP_SECONDS_MAX", 0.05)

    async def use(port: int) -> None:
        with pytest.raises((ConnectionError, AssertionError)):
            assert await ask(port, b"GET /live HT")

    serving(HealthServer(status), use)


# --- metrics ------------------------------------------------------------------------------------


def samples(page: bytes) -> dict[tuple[str, tuple[tuple[str, str], ...]], float]:
    return {
        (sample.name, tuple(sorted(sample.labels.items()))): sample.value
        for family in text_string_to_metric_families(page.decode())
        for sample in family.samples
    }


def test_what_is_counted_is_on_the_page() -> None:
    peers = status()["peers"] | {"us-2": {}}
    peers = {name: peer | {"dc": name[:2]} for name, peer in peers.items()}
    metrics = Metrics(lambda: status(peers=peers, error_replies=1))
    metrics.commands("write", "ok", 37, 0.003)
    metrics.commands("write", "ok", 3, 0.003)
    metrics.syncs.add(0.0001)
    page = samples(metrics.page())
    for name, labels, value in (
        ("ringleader_commands_total", {"kind": "write", "outcome": "ok"}, 40),
        ("ringleader_commands_total", {"kind": "other", "outcome": "error"}, 1),
        ("ringleader_command_seconds_count", {"kind": "write"}, 40),
        ("ringleader_command_seconds_bucket", {"kind": "write", "le": "0.002048"}, 0),
        ("ringleader_command_seconds_bucket", {"kind": "write", "le": "0.004096"}, 40),
        ("ringleader_refused_total", {"reason": "peer: other cluster"}, 5),
        ("ringleader_shards", {}, 2),
        ("ringleader_shards_led", {}, 1),
        ("ringleader_shard_term", {"shard": "0"}, 3),
        ("ringleader_shard_commit", {"shard": "1"}, 1),
        ("ringleader_shard_lag_entries", {"shard": "0", "node": "us-1", "dc": "us"}, 4),
        ("ringleader_lag_entries", {"dc": "us"}, 4),
        ("ringleader_lag_entries", {"dc": "ap"}, 6),
        ("ringleader_peer_rtt_seconds", {"peer": "us-1", "dc": "us"}, 0.0805),
        ("ringleader_peer_connected", {"peer": "ap-1", "dc": "ap"}, 0),
        ("ringleader_peer_messages_dropped_total", {"peer": "ap-1", "dc": "ap"}, 9),
        ("ringleader_clients", {}, 3),
        ("ringleader_clients_accepted_total", {}, 12),
        ("ringleader_clients_refused_total", {"reason": "too many"}, 2),
        ("ringleader_wal_syncs_total", {}, 3),
        ("ringleader_wal_sync_duration_seconds_count", {}, 1),
        ("ringleader_ready", {}, 1),
    ):
        assert page[name, tuple(sorted(labels.items()))] == value, name
    assert page["ringleader_memory_bytes", ()] > 10**6


def test_a_bare_status_makes_a_page() -> None:
    page = samples(Metrics(dict).page())
    assert page["ringleader_ready", ()] == 0


def test_a_page_is_made_twice_a_second_at_most() -> None:
    asked = []
    metrics = Metrics(lambda: asked.append(1) or status())  # type: ignore[func-returns-value]
    assert metrics.page() is metrics.page()
    assert len(asked) == 1


def test_reasons_do_not_grow_without_bound() -> None:
    reasons = {f"reason {number}": 1 for number in range(1000)}
    page = samples(Metrics(lambda: status(refused=reasons)).page())
    assert sum(name == "ringleader_refused_total" for name, _ in page) == REASONS_MAX


@given(st.lists(st.floats(0, 200), max_size=30))
def test_buckets_hold_what_they_say(times: list[float]) -> None:
    latencies = Latencies()
    for seconds in times:
        latencies.add(seconds)
    buckets = latencies.buckets()
    assert len(buckets) == BUCKETS
    for bound, count in buckets:
        assert count == sum(seconds <= float(bound) + 1e-12 for seconds in times)


# --- logs ---------------------------------------------------------------------------------------


@pytest.fixture(autouse=True)
def _quiet_again() -> Any:
    yield
    import structlog

    structlog.reset_defaults()
    root = logging.getLogger()
    root.handlers = [each for each in root.handlers if not isinstance(each, logs._Forward)]
    root.setLevel(logging.WARNING)


def test_lines_are_json_without_secrets() -> None:
    out = io.StringIO()
    log = logs.configure("info", "json", stream=out, node="eu-1")
    log.debug("not this")
    log.warning("that", Password="hush", peer={"auth_token": "hush"}, long="x" * 5000, raw=b"\xff")
    logging.getLogger("asyncio").error("from %s", "a library")
    secret = "hush"  # of a frame
    try:
        raise ValueError("why" + secret[4:])
    except ValueError:
        log.exception("it failed")
    text = out.getvalue()
    assert "hush" not in text
    first, second, third = map(json.loads, text.splitlines())
    assert first["event"] == "that"
    assert first["node"] == "eu-1"
    assert first["level"] == "warning"
    assert first["time"].endswith("Z")
    assert len(first["long"]) < 2100
    assert (second["event"], second["logger"]) == ("from a library", "asyncio")
    assert third["exception"][0]["exc_value"] == "why"


def test_lines_for_people() -> None:
    out = io.StringIO()
    log = logs.configure("debug", "console", stream=out)
    try:
        raise ValueError("why")
    except ValueError:
        log.exception("it failed", shard=3)
    assert "it failed" in out.getvalue()
    assert "shard=3" in out.getvalue()
    assert "ValueError: why" in out.getvalue()
