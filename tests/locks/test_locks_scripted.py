"""The client against a server that says what the test wants, with a clock that the test moves."""

import math
import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from random import Random
from typing import Any

import pytest
from cluster.processes import wait_until

from ringleader import errors, locks
from ringleader._internal import clock
from ringleader.cli.locks.options import Connector
from ringleader.locks import _dialer, jute, options
from ringleader.locks.jute import INT, Op, Reader, Xid
from ringleader.locks.protocol import session, watch

STAT = jute.STAT.pack(*[1] * 11)


class Server:
    """Grants sessions of 60 s and caches of 3 s.  It answers no ping by itself."""

    def __init__(self) -> None:
        self.now_s, self.zxid, self.timeout_ms = 1000.0, 1, 60_000
        self.seen: list[int] = []
        self.alter: Callable[[bytes], bytes] = bytes
        self.is_down = self._is_closed = False
        self._claim = b""
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._listener.settimeout(0.01)
        self.host = f"127.0.0.1:{self._listener.getsockname()[1]}"
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def close(self) -> None:
        self._is_closed = True
        self._thread.join()
        self._listener.close()

    def cut(self) -> None:
        self.is_down = True
        self.peer.shutdown(socket.SHUT_RDWR)

    def _run(self) -> None:
        while not self._is_closed:
            with suppress(OSError), self._listener.accept()[0] as peer, peer.makefile("rb") as file:
                self.peer, answer = peer, self._welcome
                peer.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                while (head := file.read(4)) and not self.is_down:
                    if head == b"srvr":
                        peer.sendall(b"Mode: standalone\n")
                        break
                    peer.sendall(answer(Reader(file.read(*INT.unpack(head)))))
                    answer = self._answer

    def _welcome(self, request: Reader) -> bytes:
        return jute.buffer(jute.CONNECTED.pack(0, self.timeout_ms, 7) + jute.buffer(bytes(16)))

    def _answer(self, request: Reader) -> bytes:
        xid, op = request.record(jute.REQUEST)
        self.seen.append(op)
        if op == Op.CREATE2:
            self._claim = request.string() + b"0000000001"
        bodies = {
            Op.CREATE2: jute.buffer(self._claim) + STAT,
            Op.GET_CHILDREN: jute.strings([self._claim.rpartition(b"/")[2]]),
            Op.GET_DATA: jute.buffer(b"%d" % self.zxid) + STAT,
            Op.CACHE: INT.pack(3000),
        }
        return self.alter(jute.reply(xid, self.zxid, 0, bodies.get(op, STAT))) if xid > 0 else b""


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Iterator[Server]:
    with closing(Server()) as made:
        monkeypatch.setattr(clock, "elapsed_s", lambda: made.now_s)
        monkeypatch.setattr(clock, "SLEEP_S_MAX", 0.02)
        yield made


@pytest.fixture
def cell(server: Server) -> Iterator[locks.Cell]:
    with locks.connect(server.host) as made:
        yield made
        server.is_down, server.alter = False, bytes


def ping_after(seconds: float, server: Server, cell: locks.Cell) -> None:
    server.now_s += seconds
    cell.exists("/")  # wakes the session's thread
    wait_until(lambda: Op.PING in server.seen, "a ping", step=0.001)


def tell(frame: bytes, server: Server, cell: locks.Cell) -> None:
    server.peer.sendall(frame)
    cell.exists("/")


def test_only_pings_prove_and_from_when_they_were_sent(server: Server, cell: locks.Cell) -> None:
    held = cell.lock("/a")
    ping_after(15, server, cell)
    server.now_s += 5
    cell.set("/a", b"")
    assert held.remaining == 40 - 20
    tell(jute.reply(Xid.PING, 1), server, cell)
    assert held.remaining == 40 - 5


def test_jeopardy_grace_and_loss(server: Server, cell: locks.Cell) -> None:
    held, changes, failures = cell.lock("/a"), [], []
    cell.watch("/a", changes.append)
    server.cut()
    wait_until(lambda: not cell._session.is_attached, "it has noticed")
    assert held
    server.now_s += 40
    assert (bool(held), held.lost.is_set(), cell.state) == (False, False, "jeopardy")
    server.is_down = False
    wait_until(lambda: held and changes, "the lock has survived")
    server.cut()
    wait_until(lambda: not cell._session.is_attached, "it has noticed again")

    def write() -> None:
        with pytest.raises(errors.CellUnavailable) as caught:
            cell.set("/a", b"")
        failures.append(caught)

    (writer := threading.Thread(target=write)).start()
    while writer.is_alive():
        server.now_s += 20
        writer.join(0.05)
    assert failures
    assert held.lost.is_set()
    server.is_down = False
    wait_until(lambda: len(changes) == 2, "the session has survived")
    assert (bool(held), cell.state) == (False, "safe")
    held = cell.lock("/a")
    assert Op.SET_DATA not in server.seen
    server.timeout_ms = 0
    server.peer.shutdown(socket.SHUT_RDWR)
    assert held.lost.wait(60)
    with pytest.raises(errors.SessionLost, match="expired"):
        cell.get("/a")
    wait_until(lambda: changes == [("unknown", "/a")] * 3, "the watch hears of the end")


def test_only_a_lock_that_was_seen_as_lost_stays_lost(server: Server, cell: locks.Cell) -> None:
    busy, awaited, asked = cell.lock("/a"), cell.lock("/b"), cell.lock("/c")
    assert not busy.lost.wait(0)
    (waiter := threading.Thread(target=awaited.lost.wait, daemon=True)).start()
    server.cut()
    wait_until(lambda: not cell._session.is_attached, "it has noticed")
    server.now_s += 600
    wait_until(lambda: not waiter.is_alive(), "the waiter is woken")
    assert asked.lost.is_set()
    server.is_down = False
    wait_until(lambda: cell.state == "safe", "the session has survived")
    assert [bool(each) for each in (busy, awaited, asked)] == [True, False, False]
    assert [each.lost.is_set() for each in (busy, awaited, asked)] == [False, True, True]


def test_a_finalizer_that_interrupts_the_session_does_not_wait_for_its_release(
    server: Server, cell: locks.Cell
) -> None:
    held = cell.lock("/a")

    def finalize() -> None:
        with cell._session.transport.mutex:
            held.release()

    (thread := threading.Thread(target=finalize, daemon=True)).start()
    try:
        wait_until(lambda: not thread.is_alive(), "the release returns")
    finally:
        server.now_s += 60 * thread.is_alive()
    assert held.release()


def test_a_session_outlives_a_shortage_of_threads(
    server: Server, cell: locks.Cell, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(thread: threading.Thread) -> None:
        monkeypatch.setattr(threading.Thread, "start", start)
        raise RuntimeError("can't start new thread")

    held, start = cell.lock("/a"), threading.Thread.start
    monkeypatch.setattr(threading.Thread, "start", refuse)
    server.peer.shutdown(socket.SHUT_RDWR)
    cell.exists("/")
    assert (bool(held), threading.Thread.start) == (True, start)


def test_the_threads_do_not_grow_with_the_watches(server: Server, cell: locks.Cell) -> None:
    go, threads, states = threading.Event(), [], []
    for number in range(100):
        cell.watch(f"/{number}", lambda _: (threads.append(threading.current_thread()), go.wait()))
    cell.on_state(states.append)
    server.peer.shutdown(socket.SHUT_RDWR)
    wait_until(lambda: len(threads) >= 16, "the watches hear of the gap", step=0.001)
    cell.exists("/")
    server.now_s += 41
    wait_until(lambda: states, "slow watches do not delay a listener", step=0.001)
    go.set()
    wait_until(lambda: len(threads) == 100, "all watches are called", step=0.001)
    assert len({*threads}) == 16


def test_a_callback_waits_until_the_system_has_a_thread(
    server: Server, cell: locks.Cell, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(thread: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    held, changes = cell.lock("/a"), []
    cell.watch("/a", changes.append)
    with monkeypatch.context() as patch:
        patch.setattr(threading.Thread, "start", refuse)
        tell(jute.event(jute.Event.CHANGED, b"/a"), server, cell)
        assert (bool(held), changes) == (True, [])
    wait_until(lambda: changes == [("changed", "/a")], "the callback is called", step=0.001)


def test_a_command_that_may_not_wait_gets_past_a_silent_server(server: Server) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        hosts = f"127.0.0.1:{silent.getsockname()[1]},{server.host}"
        with Connector(hosts, 60, None, None)(wait=0) as cell:
            assert cell.state == "safe"


def test_a_cache_is_empty_once_trust_has_lapsed(server: Server, cell: locks.Cell) -> None:
    config = cell.cache("/a")
    assert config["/k"] == config["/j"] == b"1"
    server.zxid = 2
    ping_after(2.6, server, cell)
    assert config["/k"] == b"1"
    server.now_s += 0.2
    assert config["/k"] == b"2"
    tell(jute.reply(Xid.PING, 2), server, cell)
    assert config["/j"] == b"2"
    server.zxid = 3
    assert config["/j"] == b"2"
    config.close()
    with pytest.raises(errors.MisuseError):
        config["/j"]


def test_a_cache_is_trusted_from_when_the_ping_was_sent(server: Server, cell: locks.Cell) -> None:
    config = cell.cache("/a")
    assert config["/k"] == b"1"
    server.zxid = 2
    ping_after(1, server, cell)
    server.now_s += 1.5
    tell(jute.reply(Xid.PING, 1), server, cell)
    server.now_s += 1.1
    assert config["/k"] == b"1"
    server.now_s += 0.2  # 2.8 s after the ping, 1.3 s after its answer
    assert config["/k"] == b"2"


def test_a_reply_that_was_overtaken_is_not_cached(server: Server, cell: locks.Cell) -> None:
    config = cell.cache("/a")
    tell(jute.reply(Xid.CACHE, 2, body=jute.strings([b"/a/k"])), server, cell)
    assert config["/k"] == b"1"
    assert Op.CONFIRM in server.seen
    server.zxid = 2
    assert config["/k"] == b"2"


@pytest.mark.parametrize("key", ["/ringleader/held/x-1/a", "/zookeeper/quota/a/zookeeper_stats"])
def test_what_the_server_makes_up_is_not_cached(server: Server, cell: locks.Cell, key: str) -> None:
    everything = cell.cache("/")
    assert everything[key] == b"1"
    server.zxid = 2
    assert everything[key] == b"2"


def test_a_slow_callback_has_a_bounded_backlog(server: Server, cell: locks.Cell) -> None:
    go, changes = threading.Event(), []
    cell.watch("/a", lambda change: (go.wait(), changes.append(change.kind)))
    tell(jute.event(jute.Event.CHANGED, b"/a") * (watch.BACKLOG_MAX + 5), server, cell)
    go.set()
    wait_until(lambda: "unknown" in changes, "it hears of the gap")
    assert len(changes) <= 6


@pytest.mark.parametrize("size", [-1, 0, 15, session.FRAME_BYTES_MAX + 1])
def test_a_frame_of_a_wrong_size(server: Server, cell: locks.Cell, size: int) -> None:
    server.alter = lambda frame: INT.pack(size)
    with pytest.raises(errors.FormatError):
        cell.get("/a")
    with pytest.raises(errors.OutcomeUnknown):
        cell.set("/a", b"")


@pytest.mark.ci
def test_damaged_replies(server: Server, cell: locks.Cell, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_dialer, "_PAUSE_S", 0)
    random, config = Random(1), cell.cache("/a")

    def damaged(frame: bytes) -> bytes:
        body = bytearray(frame[4:])
        body[random.randrange(len(body))] = random.choice([0, 1, 127, 128, 255])
        return jute.buffer(bytes(body[: random.choice([None, random.randrange(len(body))])]))

    def alter(frame: bytes) -> bytes:
        notices = [jute.event(2, b"/a/a"), jute.reply(Xid.CACHE, 1, body=jute.strings([b"/a/a"]))]
        return random.choice(
            [*[frame] * 3, damaged(frame), damaged(random.choice(notices)) + frame]
        )

    server.alter = alter
    uses = [cell.get, cell.children, cell.create, cell.contenders, config.get, config.children]
    for use in [*uses, lambda path: cell.lock(path, timeout=0).release()] * 100:
        with suppress(errors.RingleaderError):
            use("/a")
    assert cell.state == "safe"


@pytest.mark.parametrize(
    "wrong",
    [
        *({"path": path} for path in ("", "a", "/a/", "/a/..", "/\ud800", b"/a", "/" + "a" * 4096)),
        *({"timeout": timeout} for timeout in (-1, math.nan, "1")),
        *({"data": "text"}, {"data": bytes(2**20 + 1)}, {"delay": 61}, {"like": "etcd"}),
        {"like": "curator", "shared": True},
    ],
)
def test_bad_arguments_of_lock(server: Server, cell: locks.Cell, wrong: dict[str, Any]) -> None:
    with pytest.raises((errors.SettingError, errors.SettingTypeError, errors.LimitError)):
        cell.lock(**{"path": "/a", **wrong})
    cell.exists("/")
    assert Op.CREATE2 not in server.seen


def test_hosts() -> None:
    assert options.parse_hosts("a, b:1,[::1]:2") == ([("a", 2181), ("b", 1), ("::1", 2)], b"")
    for hosts in ("a,b:1/x/y", ["a", "b:1/x/y"]):
        assert options.parse_hosts(hosts) == ([("a", 2181), ("b", 1)], b"/x/y")
    assert options.parse_hosts("a/") == ([("a", 2181)], b"")
    chroots = ("a/x/", "a//x", "a/..", "/x", "a:1/x,b:1/x", "a/x,b/x", ["a/x", "b/x"])
    for wrong in ("", [], "a,", "a:0", "a:65536", "::1", *chroots):
        with pytest.raises(errors.SettingError):
            options.parse_hosts(wrong)
