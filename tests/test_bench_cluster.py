"""The benchmarks of whole clusters check every reply, pair their rounds, and stay on loopback."""

from __future__ import annotations

import importlib
import os
import shutil
import socket
import sys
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
    monkeypatch.syspath_prepend(str(Path(__file__).resolve().parent.parent))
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


def test_a_wait_follows_each_pipeline(bench: Bench) -> None:
    generator, commands = bench("generator"), []
    with resp_server(commands) as endpoint:
        sample = generator.run_load("wait", [endpoint], generator.Work("put", 1, 3), 0.05)
    assert sample.rate > 0
    assert [name for name, *_ in commands] == [b"SET", b"SET", b"SET", b"WAIT"] * (
        len(commands) // 4
    )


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
