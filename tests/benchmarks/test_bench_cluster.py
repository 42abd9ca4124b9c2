"""The benchmarks of whole clusters check every reply, pair their rounds, and stay on loopback."""

import importlib
import os
import shutil
import socket
import struct
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import hiredis
import pytest
from support import listeners

from ringleader.placement import RedisSlots

pytestmark = pytest.mark.skipif(
    sys.platform != "linux" or not any(map(shutil.which, ("cc", "gcc", "clang"))),
    reason="the benchmarks of clusters need Linux and a C compiler",
)

Bench = Callable[[str], Any]


@pytest.fixture
def bench(monkeypatch: pytest.MonkeyPatch) -> Bench:
    """Imports a module of bench/cluster."""
    monkeypatch.syspath_prepend(str(Path(__file__).resolve().parents[2]))
    return lambda name: importlib.import_module(f"bench.cluster.{name}")


@contextmanager
def resp_server(commands: list[list[bytes]], **wrong: bytes) -> Iterator[str]:
    """Serve one connection and note its commands. `wrong` has replies by the command's name."""
    replies = {"SET": b"+OK\r\n", "WAIT": b":1\r\n", **wrong}

    def serve() -> None:
        reader = hiredis.Reader()
        with listener.accept()[0] as client:
            assert client.recv(100) == b"PING\r\n"
            client.sendall(b"+PONG\r\n")
            while data := client.recv(2**16):
                reader.feed(data)
                answer = b""
                while command := reader.gets():
                    commands.append(command)
                    value = b"$100\r\n%b\r\n" % command[1].ljust(100, b"x")
                    answer += replies.get(command[0].decode(), value)
                client.sendall(answer)

    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(1) as pool:
        listener.settimeout(30)
        served = pool.submit(serve)
        yield f"127.0.0.1:{listener.getsockname()[1]}"
        served.result()


@pytest.mark.ci
def test_a_wait_follows_each_pipeline(bench: Bench) -> None:
    generator, commands = bench("generator"), []
    with resp_server(commands) as endpoint:
        sample = generator.run_load("wait", [endpoint], generator.Work("put", 1, 3), 0.05)
    assert sample.rate > 0
    assert [name for name, *_ in commands] == [b"SET", b"SET", b"SET", b"WAIT"] * (
        len(commands) // 4
    )


@pytest.mark.ci
def test_an_endpoint_gets_only_the_keys_of_its_slots(bench: Bench) -> None:
    generator, commands = bench("generator"), []
    with resp_server(commands) as endpoint:
        at = [f"{endpoint}/0-999/8000-8999"]
        generator.run_load("resp", at, generator.Work("get", 1, 100), 0.05)
    assert {RedisSlots.slot(key) // 1000 for _, key in commands} == {0, 8}


def test_a_fill_writes_each_key_once_at_its_endpoint(bench: Bench) -> None:
    generator, low, high = bench("generator"), [], []
    with resp_server(low) as first, resp_server(high) as second:
        at = [f"{first}/0-999", f"{second}/1000-16383"]
        generator.run_load("resp", at, generator.Work("fill", 2, 64), 30)
    keys = [b"key:%08d" % number for number in range(generator.KEYS)]
    assert [key for _, key, _ in low] == [key for key in keys if RedisSlots.slot(key) < 1000]
    assert sorted(key for _, key, _ in low + high) == keys


@pytest.mark.ci
@pytest.mark.parametrize(
    ("operation", "wrong"),
    [
        ("put", {"SET": b"-ERR no\r\n"}),
        ("put", {"SET": b"$-1\r\n"}),
        ("put", {"WAIT": b":0\r\n"}),
        ("get", {"GET": b"$-1\r\n"}),
        ("get", {"GET": b"$100\r\n%b\r\n" % b"key:99999999".ljust(100, b"x")}),
    ],
)
def test_a_wrong_reply_fails_a_load(bench: Bench, operation: str, wrong: dict[str, bytes]) -> None:
    generator = bench("generator")
    with (
        resp_server([], **wrong) as endpoint,
        pytest.raises(RuntimeError, match=r"(\d+) of \1 replies were wrong"),
    ):
        generator.run_load("wait", [endpoint], generator.Work(operation, 1, 2), 0.05)


def test_a_steady_load_checks_the_replies_that_follow_a_redirect(bench: Bench) -> None:
    """The server redirects its first request to itself, so the same connection is used again."""
    commands: list[list[bytes]] = []
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(30)
        endpoint = f"127.0.0.1:{listener.getsockname()[1]}"
        command = [bench("generator").load_program(), "resp", endpoint, "1", "500", "steady"]
        pipes: Any = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        with (
            subprocess.Popen([*command, "100", "200", "1"], **pipes) as load,
            listener.accept()[0] as client,
        ):
            reader = hiredis.Reader()
            while data := client.recv(2**16):
                reader.feed(data)
                while request := reader.gets():
                    commands.append(request)
                    if len(commands) == 1:
                        client.sendall(f"-MOVED 0 {endpoint}\r\n".encode())
                    elif request[0] == b"SET":
                        client.sendall(b"+OK\r\n")
                    else:
                        client.sendall(b"$100\r\n%b\r\n" % request[1].ljust(100, b"x"))
                if len(commands) >= 10:
                    load.stdin.close()
            output = load.stdout.read()
    assert load.returncode == 0
    assert [failed for *_, failed in struct.iter_unpack("3d", output)] == [0] * (len(commands) - 1)


def probe(*answered_s: tuple[float, float]) -> list[str]:
    """Return a probe with an acknowledgement every 5 ms of each span after its first line."""
    script = f"""
import os, sys, time
began = time.monotonic()
for first, last in {answered_s}:
    for step in range(round(first * 200), round(last * 200)):
        os.write(1, b"%.6f\\n" % (began + step / 200))
sys.stdin.read()
"""
    return [sys.executable, "-c", script]


def test_only_a_pause_that_begins_at_the_strike_is_a_failover(bench: Bench) -> None:
    """A follower was killed, and a hiccup 7 s later was reported as a failover of 7.47 s."""
    generator, struck = bench("generator"), []
    with pytest.raises(generator.NoPauseError):
        generator.pause_of(probe((0, 7.9), (8, 8.1)), lambda: None)
    began_s = time.monotonic()
    pause_s = generator.pause_of(probe((0, 0.5), (8, 8.1)), lambda: struck.append(time.monotonic()))
    assert 8 - (struck[0] - began_s) <= pause_s <= 7.501


def flaky(bench: Bench, kind: str, step: str, *errors: Exception) -> Any:
    """Return a store whose method `step` raises these errors, one at each call, and then works."""

    class Store(bench("stores.service").Service):
        name, left = "the store", list(errors)

        def _take(self, own: str) -> None:
            if own == step and self.left:
                raise self.left.pop(0)

        def start(self, directory: Path) -> None:
            assert not any(directory.iterdir())
            (directory / "data").touch()
            self._take("start")

        def warm_up(self) -> None:
            self._take("warm_up")

        def load(self, work: Any, seconds: float) -> Any:
            self._take("load")
            return bench("generator").Sample(100.0, 1.0, 2.0, 40)

        def fail_over(self) -> float:
            self._take("fail_over")
            return 0.2

        def pids(self) -> list[int]:
            return []

        def stop(self) -> None:
            pass

    Store.kind = kind
    return Store()


@pytest.mark.parametrize("step", ["start", "warm_up", "load"])
def test_a_stall_of_a_peer_is_tried_again_but_none_of_ours(
    bench: Bench, step: str, capsys: pytest.CaptureFixture[str]
) -> None:
    def rate(kind: str, stalls: int) -> float:
        store = flaky(bench, kind, step, *[RuntimeError("no answers")] * stalls)
        with closing(bench("lineup").Lineup()) as lineup:
            result = bench("loads").measure("a case", None, lineup.enter(store))
        return result.scores[0].rate.median

    assert rate("peer", 2) == 100
    assert capsys.readouterr().err.count("again after this failure: no answers") == 2
    for kind, stalls in (("peer", 3), ("ours", 1)):
        with pytest.raises(RuntimeError, match="no answers"):
            rate(kind, stalls)


def test_our_client_at_a_peer_counts_as_our_code(bench: Bench) -> None:
    peers = [each.name for each in bench("bench_locks").lockers() if not each.runs_our_code]
    assert peers == ["ZooKeeper", "etcd"]


def test_only_a_failover_that_missed_the_leader_is_taken_again(bench: Bench) -> None:
    def times(*errors: Exception) -> list[float]:
        store = flaky(bench, "ours", "fail_over", *errors)
        return bench("loads").take_times([store], type(store).fail_over, 2)[0].values

    missed = bench("generator").NoPauseError("writes went on")
    assert times(missed) == [0.2, 0.2]
    with pytest.raises(RuntimeError, match="writes went on"):
        times(missed, missed, missed)
    with pytest.raises(RuntimeError, match="no end of a pause"):
        times(RuntimeError("no end of a pause"))


def test_goals_are_judged_by_the_ratios_within_rounds(bench: Bench) -> None:
    loads = bench("loads")
    entries = [
        loads.Times("ringleader", [1.0, 10.0, 3.0]),
        loads.Times("peer", [2.0, 20.0, 1.0]),
        loads.Times("broken", [], "it did not start"),
    ]
    goals = [loads.AtMost(0.5, "peer"), loads.AtMost(0.4, "peer"), loads.AtMost(1, "broken")]
    result = loads.compare_times("a case", "s", entries, (), goals)
    assert [verdict.reached for verdict in result.verdicts] == [True, False, None]
    assert [(each.name, each.reason) for each in result.absent] == [("broken", "it did not start")]


@pytest.mark.skipif(sys.byteorder != "little", reason="the fields are those of such a machine")
@pytest.mark.parametrize(
    ("field", "address"),
    [
        ("0100007F:0050", ""),
        ("00000000000000000000000001000000:0050", ""),
        ("0000000000000000FFFF00000100007F:0050", ""),
        ("00000000:0050", "0.0.0.0 port 80"),
        ("0100000A:0050", "10.0.0.1 port 80"),
        ("00000000000000000000000000000000:0885", ":: port 2181"),
    ],
)
def test_only_loopback_counts_as_inside(field: str, address: str) -> None:
    assert listeners.outside_address(field) == address


def test_a_store_that_listens_outside_is_stopped(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The listener is on loopback, and is declared to be outside."""

    class Store(bench("stores.service").Service):
        name = "the store"

        def start(self, directory: Path) -> None:
            self.listener = socket.create_server(("127.0.0.1", 0))

        def pids(self) -> list[int]:
            return [os.getpid()]

        def stop(self) -> None:
            self.listener.close()

    inside, outside = Store(), Store()
    with closing(bench("lineup").Lineup()) as lineup:
        assert lineup.enter(inside).present == [inside]
        monkeypatch.setattr(listeners, "outside_address", lambda field: "elsewhere")
        with pytest.raises(RuntimeError, match="the store listens on elsewhere"):
            lineup.enter(outside)
        assert inside.listener.fileno() == outside.listener.fileno() == -1
