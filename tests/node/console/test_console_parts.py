"""The console without a browser or sockets.  tests/cluster/test_console.py has both."""

import asyncio
import math
import re
from collections import Counter
from functools import partial
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.statuses import with_states

from ringleader.node.console import access, gather, locks, overview, site
from ringleader.node.console.tasks import CachedResult, TaskRunner
from ringleader.runtime.base.scheduler import Scheduler, finish
from ringleader.runtime.config.cluster import Tls
from ringleader.runtime.config.parse import parse_config
from ringleader.runtime.monitor.causes import Down, Silent
from ringleader.runtime.monitor.http_request import HttpRequest
from ringleader.runtime.users import Users
from ringleader.services.locks.listing import LockListing, preview

NODES = [{"name": name, "host": f"{name}.example"} for name in "abc"]
CONFIG = parse_config({"name": "t", "shards": 512, "replicas": 3, "nodes": NODES})
HERE, OWN, AWAY = "127.0.0.1", "192.0.2.1", "192.0.2.9"
PROXY_HEADERS = (
    "x-real-ip x_real_ip forwarded via x-forwarded-proto true-client-ip x-envoy-internal"
)
RIGHT = {"authorization": "Bearer a%20b"}


def test_the_files_are_small_and_all_load_at_once() -> None:
    files = {path: body.decode() for path, (_, _, body) in site.files().items()}
    assert sum(map(len, files.values())) < 150_000
    named = {f"/{path}" for path in re.findall(r'"(console/[\w.]+)"', files["/"])}
    assert named == files.keys() - {"/"}


@pytest.mark.parametrize(
    ("settings", "peer", "headers", "state"),
    [
        ("password", AWAY, {}, "password"),
        ("password", HERE, {"authorization": "Bearer a"}, "password"),
        ("password", AWAY, RIGHT, "open"),
        ("password", AWAY, RIGHT | {"host": "A.example:80"}, "open"),
        ("password", AWAY, RIGHT | {"host": "console.example"}, "open"),
        ("password", HERE, {"host": "rebound.example"}, "password"),
        ("password", AWAY, {"ringleader-password": "a%20b", "authorization": "Basic eA=="}, "open"),
        ("password", AWAY, {"authorization": "Basic a%20b"}, "password"),
        ("password", AWAY, RIGHT | {"ringleader-password": "a"}, "password"),
        ("password", HERE, RIGHT | {"sec-fetch-site": "cross-site"}, "closed"),
        ("", HERE, {"sec-fetch-site": "same-site"}, "closed"),
        ("", HERE, {"sec-fetch-site": "same-origin", "connection": "close"}, "open"),
        ("", HERE, {"host": "localhost:8080", "sec-ch-ua-platform": "Linux"}, "open"),
        *(("", HERE, {name: ""}, "closed") for name in PROXY_HEADERS.split()),
        ("password tls", AWAY, {}, "closed"),
        ("password tls", AWAY, RIGHT, "closed"),
        ("password tls", OWN, RIGHT, "open"),
        ("tls", AWAY, {}, "closed"),
        ("password tls", HERE, RIGHT | {"x-forwarded-for": AWAY}, "closed"),
        ("", AWAY, {}, "closed"),
        ("", AWAY, RIGHT, "closed"),
        ("", HERE, {"host": "[::1]:80"}, "open"),
        ("", HERE, {"host": "localhost.rebound.example"}, "closed"),
        ("", HERE, {"x-forwarded-for": AWAY}, "closed"),
    ],
)
def test_who_sees_secrets(settings: str, peer: str, headers: dict[str, str], state: str) -> None:
    users = Users("a b" if "password" in settings else "")
    server_state = SimpleNamespace(users=users, failed_authentications=0)
    server = SimpleNamespace(state=server_state)
    config = SimpleNamespace(node=CONFIG.node, tls=Tls(clients="tls" in settings))
    host: Any = SimpleNamespace(name="a", server=server, config=config)
    request = HttpRequest("/", {"host": OWN} | headers, (peer, 1), (OWN, 2))
    assert access.Access(host).check(request).state == state


def test_a_node_that_has_stood_still_does_not_call_its_keys_protected() -> None:
    users = Users("")
    server = SimpleNamespace(state=SimpleNamespace(users=users))
    host: Any = SimpleNamespace(name="a", server=server, config=CONFIG)
    request = HttpRequest("/", {"host": OWN}, (HERE, 1), (OWN, 2))
    for until_s, state in (-math.inf, "later"), (math.inf, "open"):
        users.confirm(until_s)
        assert access.Access(host).check(request).state == state


@pytest.mark.parametrize(
    ("data", "shown"),
    [
        ("€€".encode(), "€…"),
        ("a€".encode(), "a€"),
        (b"ab\xe2", r"ab\xe2"),
        (b"\xffabcd", r"\xffabc…"),
    ],
)
def test_a_value_is_cut_between_characters(data: bytes, shown: str) -> None:
    assert preview(data, 4) == shown


def test_a_node_leads_no_more_shards_than_it_has() -> None:
    own = status("a")
    own["shards"].append({"id": 600, "database": 1, "role": "leader"})
    answers = {"a": own, "b": status("b"), "c": status("c")}
    node = finish(overview.summary(CONFIG, answers, {}, None))["nodes"][0]
    assert (node["leads"], node["shards"], node["databases_led"]) == (512, 512, 1)


def test_guessing_is_slow_also_from_many_addresses() -> None:
    now_s = 100.0
    guesses = access.PasswordThrottle(lambda: now_s)

    def tries(addresses: list[str]) -> int:
        return len([guesses.note_wrong(it) for it in addresses if not guesses.wait_s(it)])

    assert tries(["a"] * 100) == access.GUESSES
    now_s += access.GUESS_S
    assert tries(["a"] * 100) == 1
    assert tries([str(it) for it in range(1000)]) == access.ADDRESSES_MAX - 1 + access.GUESSES
    now_s += 100
    assert tries(["a"] * 100) == access.GUESSES


def status(name: str) -> Any:
    role = "leader" if name == "a" else "follower"
    shards = [{"id": it, "leader": "a", "role": role, "keys": 2} for it in range(512)]
    return {"name": name, "ready": True, "shards": shards}


def test_a_status_comes_in_lines_or_from_an_older_release() -> None:
    whole = status("b")
    host: Any = SimpleNamespace(
        own=CONFIG.node("b"),
        metrics=SimpleNamespace(write_counts=[1]),
        own_status=lambda: {"name": "b", "ready": True},
        shard_statuses=lambda: iter(whole["shards"]),
    )
    page = finish(gather.status_lines(host, lambda: 0))
    assert page.count(b"\n") == 1 + 512 // gather.SHARDS_PER_LINE
    assert finish(gather.parse_status(page, "b")).items() >= whole.items()
    assert finish(gather.parse_status(msgspec.json.encode(whole) + b"\n", "b")) == whole
    assert finish(gather.parse_status(page, "c")) == "'b' is at its address"
    assert finish(gather.parse_status(page[:-9], "b")) == "its answer is damaged"


@given(st.binary(max_size=60), st.sampled_from([b"", b'{"name":"a"}\n', b"\x93\x00", b"\x93\x01"]))
def test_bad_bytes_of_a_node_do_no_harm(data: bytes, start: bytes) -> None:
    assert isinstance(finish(gather.parse_status(start + data, "a")), str | dict)
    host: Any = SimpleNamespace(peers=SimpleNamespace(refused=Counter()))
    runner: Any = SimpleNamespace(spawn=lambda work: work.close() or Task())

    class Task:
        def add_done_callback(self, _: object) -> None: ...

    locks.LockLister(host, runner).receive("b", locks.PREFIX + start + data)


def test_messages_keep_their_bytes() -> None:
    assert msgspec.msgpack.encode(locks.LockListRequest(7, b"/a")).hex() == "930007c4022f61"
    assert msgspec.msgpack.encode(
        locks.LockListReply(7, LockListing([], 0, 0, [], 0, True, 5))
    ) == (
        b"\x93\x01\x07\x87\xa5locks\x90\xa5count\x00\xa6hidden\x00\xa6doubts\x90"
        b"\xabdoubt_count\x00\xacknows_doubts\xc3\xa5at_ms\x05"
    )


@pytest.mark.parametrize(
    ("why", "heard", "words"),
    [
        (Down("connection refused"), set(), "c is down: connection refused"),
        (Silent("no answer within 2 s"), set(), "c hangs or is cut off"),
        (
            Silent("no answer within 2 s"),
            {"c"},
            "c runs, but this machine cannot read its http_port",
        ),
        (gather.LATE, {"c"}, "c has not answered yet"),
    ],
)
def test_absent_nodes_and_troubled_shards_come_first(why: str, heard: set[str], words: str) -> None:
    answers = {"a": status("a") | {"disk_short": True}, "b": status("b"), "c": why}
    answers["a"]["shards"][500]["role"] = "candidate"
    answers["b"]["peers"] = {"c": {"connected": True, "answers": "c" in heard}}
    answers |= {name: with_states(answers[name]) for name in "ab"}
    now = finish(overview.summary(CONFIG, answers, {}, None))
    assert msgspec.json.encode(now)
    assert now["problems"][0].startswith(words)
    assert "no leader for shard 500" in now["problems"][0]
    assert now["problem_count"] == 2
    assert now["problems"][1].startswith("a: the disk is nearly full")
    shards = now["shards"]
    assert (shards["short"], shards["keys"], shards["shown"][0]["id"]) == (
        511 * (not heard),
        1024,
        500,
    )
    assert len(shards["shown"]) == overview.SHARDS_SHOWN


def test_rates_and_latencies() -> None:
    meter = gather.TrafficMeter()

    def add(at_s: float, commands: int, counts: list[int], started: float = 1.0) -> gather.Traffic:
        clients = {"commands": commands}
        times: Any = {"at_s": at_s, "cpu_s": at_s / 2, "started": started}
        meter.add(
            times | {"clients": clients, "write_counts": counts, "error_replies": commands // 10}
        )
        return meter.traffic()

    assert add(0, 50, [5, 0]) == gather.Traffic()
    assert add(2, 250, [6, 9]) == add(2, 250, [6, 9]) == (100, [1, 9], 0.5, 10)
    assert add(11, 250, [6, 10]) == (0, [0, 1], 0.5, 0)
    assert add(12, 900, [0, 0], started=2.0) == add(60, 999, [0, 0], 2.0) == gather.Traffic()
    counts = [0] * 10 + [98, 0, 2]
    assert gather.quantile_ms(counts, 0.49) == pytest.approx(0.768)
    assert gather.quantile_ms(counts, 0.99) == pytest.approx(3.072)
    assert gather.quantile_ms([0, 0], 0.5) is None


def test_viewers_share_one_result_and_one_question_to_a_node_that_hangs() -> None:
    asked: list[str] = []

    async def run() -> None:
        runner = TaskRunner(Scheduler(asyncio.get_running_loop().call_soon))
        answer: asyncio.Future[int] = asyncio.Future()

        async def question(what: str) -> int:
            asked.append(what)
            return await answer

        shared, source = CachedResult(runner, question, 600), gather.Poller[int](runner)
        viewers = [asyncio.create_task(shared.get("all")) for _ in range(5)]
        for _ in range(2):
            assert await source.answer(partial(question, "one")) == gather.LATE
        viewers.pop().cancel()
        answer.set_result(7)
        assert [*await asyncio.gather(*viewers), await shared.get("all")] == [7] * 5

    asyncio.run(run())
    assert sorted(asked) == ["all", "one"]
