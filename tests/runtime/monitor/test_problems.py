"""What `ringleader status`, /ready and /health make of a node's troubles."""

import asyncio
import io
from typing import Any

import pytest
from rich.console import Console
from support.statuses import merge_statuses, with_states

from ringleader.cli.cluster.status import show
from ringleader.runtime.config.parse import parse_config
from ringleader.runtime.monitor.causes import Down
from ringleader.runtime.monitor.http_server import HealthServer
from ringleader.runtime.monitor.metrics import Metrics

NODES = [{"name": name, "host": name} for name in "abc"]
CONFIG = parse_config({"name": "t", "shards": 2, "replicas": 3, "nodes": NODES})
FIRST = {"id": 0, "leader": "a"}


def status(role: str = "follower", **changes: Any) -> Any:
    shards = [{"id": number, "leader": "a", "role": role} for number in range(2)]
    return with_states({"ready": True, "shards": shards, **changes})


def seen_with(**changes: Any) -> dict[str, Any]:
    return merge_statuses(CONFIG, {"a": status("leader"), "b": status(**changes), "c": status()})


def first_line(seen: dict[str, Any]) -> str:
    out = io.StringIO()
    show(Console(file=out, color_system=None), seen)
    return out.getvalue().splitlines()[0]


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({"failed": "no space"}, "failed: no space"),
        (
            {"disk_short": True, "disk_free_bytes": 2**21},
            "the disk is nearly full: 2 MiB free; free up space or enlarge the disk",
        ),
        ({"certificate_left_s": -1}, "its certificate or authority has expired: renew it"),
        ({"shards": [FIRST]}, "it lacks shard 1"),
        ({"shards": [FIRST, {"id": 1, "failed": "torn"}]}, "shard 1 failed: torn"),
    ],
)
def test_a_problem_comes_first_and_fails_the_check(changes: dict[str, Any], words: str) -> None:
    seen = seen_with(**changes)
    assert not seen["serving"]
    assert first_line(seen).startswith(f"b: {words}")
    assert [node["state"] == "ready" for node in seen["nodes"]] == [True, False, True]


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({"failed": "no space"}, "restart the node"),
        ({"shards": [FIRST, {"id": 1, "failed": "torn"}]}, "restart the node"),
        ({"disk_warning": "the disk has not answered"}, "check the volume"),
    ],
)
def test_the_status_gives_the_next_step(changes: dict[str, Any], words: str) -> None:
    (step,) = seen_with(**changes)["outlook"]["steps"]
    assert step.startswith("next step for b: ")
    assert words in step
    assert not any(seen_with()["outlook"].values())


def test_nodes_that_are_down_share_their_next_step() -> None:
    out = io.StringIO()
    seen = merge_statuses(CONFIG, {"a": status(), "b": "refused", "c": "refused"})
    show(Console(file=out, color_system=None), seen)
    assert out.getvalue().count("next step") == 1
    assert "\nnext step for b, c: start one of these nodes" in out.getvalue()


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({"timing_warning": "too short"}, "too short"),
        (
            {"disk_low": True, "disk_free_bytes": 2**30},
            "disk space is low: 1,024 MiB free; free up space or enlarge the disk",
        ),
        (
            {"certificate_left_s": 86_400},
            "its certificate or authority expires in 1.0 days: renew it. If `ringleader init` made "
            "it, run `ringleader init FOLDER --renew`, and install each machine's folder again",
        ),
    ],
)
def test_a_warning_passes_the_check(changes: dict[str, Any], words: str) -> None:
    seen = seen_with(**changes)
    assert seen["serving"]
    assert first_line(seen) == f"b: warning: {words}"


def test_a_failed_disk_is_one_problem() -> None:
    shards = [{"id": number, "failed": "no space"} for number in range(2)]
    (problem,) = seen_with(failed="no space", shards=shards, disk_short=True)["problems"]
    assert problem.startswith("b: failed: no space; the disk is nearly full")


def test_others_are_not_blamed_for_a_dead_node() -> None:
    left = status(peers={"a": {"connected": False}}, shards=[{"id": 0}, {"id": 1}])
    seen = merge_statuses(CONFIG, {"a": Down("refused"), "b": left, "c": left})
    assert seen["problems"] == ["a is down: refused; there is no leader for shard 0, 1"]


@pytest.mark.parametrize(
    ("changes", "ready", "health"),
    [
        ({}, 200, 200),
        ({"shards": [FIRST, {"id": 1}]}, 200, 503),
        ({"shards": [], "cut_off": True}, 503, 503),
        ({"disk_short": True}, 200, 200),
        ({"certificate_left_s": -1}, 200, 200),
        ({"failed": "no space"}, 503, 503),
        ({"waiting": "it lost its data"}, 503, 503),
    ],
)
def test_alive_ready_and_healthy_differ(changes: dict[str, Any], ready: int, health: int) -> None:
    async def codes() -> list[int]:
        server = HealthServer(lambda: status(**changes))
        assert server.answer("GET", "/health/all")[0] == (503 if changes else 200)
        return [server.answer("GET", path)[0] for path in ("/live", "/ready", "/health")]

    assert asyncio.run(codes()) == [200, ready, health]
    assert b"\nringleader_ready %d" % (ready == 200) in Metrics(lambda: status(**changes)).page()
