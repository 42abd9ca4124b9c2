"""The chart's hook refuses a size that would stop members, and passes if no node answers."""

import json
import runpy
import socket
import threading
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any

import pytest
from support import deploy

from ringleader.runtime.config import outline
from ringleader.runtime.config.parse import parse_config

FIVE = [f"store-{ordinal}" for ordinal in range(5)]
Check = Callable[..., int]


def layout(epoch: int, names: list[str]) -> bytes:
    """Return the page /layout of a node that knows these members."""
    nodes = [{"name": it, "dc": "eu", "host": f"{it}.store-peers"} for it in names]
    config = parse_config({"name": "store", "shards": 1, "replicas": 3, "nodes": nodes})
    page = json.loads(outline.encode(config))
    return json.dumps(page | {"epoch": epoch}).encode()


@pytest.fixture
def check(monkeypatch: pytest.MonkeyPatch) -> Iterator[Check]:
    """Provide a function that checks a size, among pods that each give one of these answers."""
    script = runpy.run_path(str(deploy.FOLDER / "chart/files/check-size.py"))["check"]
    pages: dict[str, bytes | None] = {}
    ended = threading.Event()

    class Node(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            assert self.path == "/layout"
            if (page := pages[self.headers["Host"].partition(":")[0]]) is None:
                ended.wait()
            else:
                self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n" + page)

    def resolve(host: str, port: int | None, *_: Any) -> list[Any]:
        pod = host.removesuffix(".store-peers")
        if host != "store-peers" and pod not in pages:
            raise socket.gaierror
        found = ["127.0.0.1"] if pod in pages else pages
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (it, port)) for it in found]

    def run(size: int, answers: dict[str, bytes | None]) -> int:
        pages.update(answers)
        if None in pages.values():
            monkeypatch.setitem(script.__globals__, "STEP_S", 0.1)
        return script("store", size, "store-peers", server.server_port)

    with HTTPServer(("127.0.0.1", 0), Node) as server:
        monkeypatch.setattr(socket, "getaddrinfo", resolve)
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        yield run
        ended.set()
        server.shutdown()


@pytest.mark.parametrize(("size", "stopped"), [(3, "store-3, store-4"), (4, "store-4")])
def test_a_size_that_stops_members_is_refused(
    check: Check, capsys: pytest.CaptureFixture[str], size: int, stopped: str
) -> None:
    assert check(size, dict.fromkeys(FIVE, layout(2, FIVE))) == 1
    assert f"members of the cluster: {stopped}." in capsys.readouterr().out


def test_a_member_counts_although_only_another_one_answers(check: Check) -> None:
    assert check(4, dict.fromkeys(FIVE, b"starting") | {"store-1": layout(2, FIVE)}) == 1


@pytest.mark.parametrize("size", [5, 6])
def test_a_size_that_keeps_all_members_passes(check: Check, size: int) -> None:
    assert check(size, dict.fromkeys(FIVE, layout(2, FIVE))) == 0


def test_a_removed_node_may_stop_although_its_own_map_lists_it(check: Check) -> None:
    assert check(4, dict.fromkeys(FIVE, layout(3, FIVE[:4])) | {"store-4": layout(2, FIVE)}) == 0


def test_members_without_a_pod_or_of_another_datacenter_do_not_count(check: Check) -> None:
    page = layout(2, [*FIVE, "store-us-7"])
    assert check(3, dict.fromkeys([*FIVE[:3], "store-us-7"], page)) == 0


@pytest.mark.parametrize("answers", [{}, {"store-4": None}, {"store-4": b"{}"}, {"store-4": b"no"}])
def test_a_cluster_that_does_not_answer_passes(
    check: Check, capsys: pytest.CaptureFixture[str], answers: dict[str, bytes | None]
) -> None:
    assert check(3, answers) == 0
    assert "No node answers" in capsys.readouterr().out
