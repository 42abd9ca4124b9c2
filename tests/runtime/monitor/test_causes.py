"""The findings of one failure are merged into one problem, and no finding is lost."""

import random
from typing import Any

import pytest

from ringleader.errors import RefusedError, UnreachableError
from ringleader.limits import SHARDS_MAX
from ringleader.runtime.base.scheduler import finish
from ringleader.runtime.monitor import causes, verdict
from ringleader.runtime.monitor.state import FAILED, LEADERLESS, Fault, NodeState, ReplicaStates

DCS = {"a": "eu", "b": "eu", "c": "eu", "d": "us", "e": "us"}
GROUPS = {0: "abd", 1: "ade"}


def node(*leads: int, faults: Any = (), cut: str = "", **more: Any) -> NodeState:
    replicas = ReplicaStates(dict(faults), [*leads])
    return NodeState(replicas=replicas, unreachable=dict.fromkeys(cut, "timed out"), **more)


def problems(**changes: NodeState | str) -> list[str]:
    states = dict.fromkeys(DCS, node()) | {"a": node(0, 1)} | changes
    health = finish(verdict.assess(GROUPS, states))
    found = finish(causes.problems(health, states, DCS))
    assert bool(found) == bool(health.leaderless or any(map(health.problem_texts, states)))
    return found


def test_a_datacenter_that_is_down() -> None:
    left = node(0, cut="de", locked_shards=[0], awaited_shards=[1])
    (found,) = problems(a=left, d=causes.DOWN, e=causes.DOWN)
    cause, lost, locked, degraded = found.split("; ")
    assert cause.startswith("datacenter us (d, e)")
    assert "no majority" in lost
    assert ("shard 1" in lost, "shard 0" in locked, "shard 0" in degraded) == (True,) * 3


def test_a_partition_of_which_both_sides_answer() -> None:
    unled = Fault(LEADERLESS)
    (found,) = problems(
        a=node(0, faults={1: unled}, cut="de"),
        b=node(cut="de"),
        c=node(cut="de"),
        d=node(1, faults={0: unled}, cut="abc"),
        e=node(cut="abc"),
    )
    assert found.startswith("datacenter us (d, e) is not connected")
    assert "no majority" not in found


def test_the_majority_of_the_map_is_not_judged_from_a_part_of_its_replicas() -> None:
    states = {"a": node(SHARDS_MAX), "b": node(), "c": node(cut="ab")}
    health = finish(verdict.assess({SHARDS_MAX: "ac"}, states))
    (found,) = finish(causes.problems(health, states, DCS))
    assert "no majority" not in found


def test_one_broken_connection() -> None:
    given = {"a": node(0, 1, cut="b"), "b": node(faults={0: Fault(LEADERLESS)}, cut="a")}
    assert problems(**given) == ["a is not connected to b: timed out"]


def test_full_disks_and_the_writes_that_they_refuse() -> None:
    full = {
        name: node(disk_full=True, disk_free_bytes=ord(name) << 20, no_room=[1]) for name in "de"
    }
    (found,) = problems(a=node(0, 1, no_room=[1]), **full)
    assert all(words in found for words in ("d, e", "disk", "shard 1", "-OOM"))


def test_separate_causes_stay_apart() -> None:
    full = node(memory_full=True, memory_bytes_max=1)
    failed = node(0, faults={1: Fault(FAILED, "torn")})
    down, torn, memory = problems(a=failed, b=full, c=causes.DOWN, d=full)
    assert down == "c is down"
    assert all(words in torn for words in ("torn", "no leader"))
    assert all(words in memory for words in ("b, d", "memory_bytes_max"))


@pytest.mark.ci
def test_there_is_a_problem_exactly_if_there_is_a_finding() -> None:
    rng, counts = random.Random(1), set()
    changes: list[dict[str, Any]] = [
        {"ready": False},
        {"failed": "x", "disk_full": True},
        {"disk_full": True},
        {"no_room": [0]},
        {"faults": {0: Fault(LEADERLESS)}},
        {"faults": {1: Fault(FAILED)}},
        {"locked_shards": [0], "awaited_shards": [1]},
        {"disk_low": True},
    ]
    for _ in range(500):
        states: dict[str, NodeState | str] = {}
        for name in rng.sample([*DCS], rng.randrange(4)):
            cut = "".join(it for it in DCS if it != name and rng.random() < 0.2)
            state = node(*range(rng.randrange(3)), cut=cut, **rng.choice(changes))
            states[name] = rng.choice([state, state, state, causes.DOWN, causes.LATE])
        counts.add(len(problems(**states)))
    assert {0, 1, 2, 3} <= counts


def test_a_timeout_means_the_same_on_the_http_port_and_on_the_peer_port() -> None:
    for cause, state in ((TimeoutError(), "silent"), (ConnectionRefusedError(), "down")):
        by_rpc = UnreachableError("any words")
        by_rpc.__cause__ = cause
        by_http, by_rpc = (causes.absence(causes.reason_of(it), False) for it in (cause, by_rpc))
        assert by_http == by_rpc
        assert by_rpc[0] == state
    refusal = causes.reason_of(RefusedError("it has refused the key"))
    assert causes.absence(refusal, is_heard=False)[1] == "gives no status"
