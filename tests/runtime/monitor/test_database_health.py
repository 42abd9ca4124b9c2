"""How databases appear in the status, the probes, the metrics and the console's overview."""

import itertools
from typing import Any

import pytest
from support.statuses import merge_statuses, with_states

from ringleader.node.console import overview
from ringleader.runtime.base.scheduler import finish
from ringleader.runtime.config import outline
from ringleader.runtime.config.parse import parse_config
from ringleader.runtime.monitor import verdict
from ringleader.runtime.monitor.health import node_state, probe
from ringleader.runtime.monitor.metrics import Metrics
from ringleader.runtime.monitor.tolerance import tolerance
from ringleader.runtime.monitor.verdict import Severity

DCS = {"a": "eu", "b": "eu", "c": "eu", "d": "us", "e": "ap"}
NODES = [{"name": name, "host": name, "dc": dc, "zone": name} for name, dc in DCS.items()]
FILE = parse_config({"name": "t", "shards": 1, "replicas": 3, "nodes": NODES})
#: The one shard is on c, d and e. Group 1 holds database 7, on a, b and c.
GROUPS = (
    outline.GroupOutline(tuple("dce"), (0, 16384)),
    outline.GroupOutline(tuple("abc"), database=7, memory_bytes=1000),
)
CONFIG = outline.Outline("t", b"", 1, FILE.nodes, GROUPS, None).apply_to(FILE)


def status(name: str, size: int = 10, leader: str | None = "a") -> Any:
    shards: list[Any] = [{"id": 0, "leader": "d"}] if name in "cde" else []
    shards += [{"id": 1, "database": 7, "leader": leader}] if name in "abc" else []
    for shard in shards:
        shard["role"] = "leader" if shard["leader"] == name else "follower"
    database = {"group": 1, "number": 7, "is_open": True, "memory_bytes": 1000, "leader": leader}
    contents = {"keys": 2, "bytes": size} if name in "abc" else {"keys": None, "bytes": None}
    places = {"replicas": {it: ("eu", it) for it in "abc"}}
    databases = [database | contents | places]
    return with_states({"name": name, "ready": True, "shards": shards, "databases": databases})


def answers(down: str = "", **more: Any) -> dict[str, Any]:
    return {name: "refused" if name in down else status(name, **more) for name in DCS}


def test_a_database_is_listed_apart_from_the_shards() -> None:
    seen = merge_statuses(outline.decode(outline.encode(CONFIG)).apply_to(FILE), answers())
    assert (seen["problems"], len(seen["shards"]), CONFIG.shards) == ([], 1, 1)
    assert [(it["shards"], it["leads"]) for it in seen["nodes"][:3]] == [(0, 1), (0, 0), (1, 0)]
    (found,) = seen["databases"]
    assert [found[key] for key in ("number", "state", "leader", "keys")] == [7, "ready", "a", 2]
    assert found["survives"] == {"nodes": 1, "zones": 1, "dcs": 0, "fatal_dcs": ("eu",)}


def test_a_replica_that_is_down_counts_as_lost() -> None:
    (found,) = merge_statuses(CONFIG, answers("b"))["databases"]
    assert (found["state"], found["survives"]["nodes"]) == ("degraded", 0)


def test_a_database_without_a_majority_is_named() -> None:
    given = answers("ab", leader=None)
    seen = merge_statuses(CONFIG, given)
    assert seen["group_problems"] == ["database 7 has no majority without a, b"]
    (problem,) = seen["problems"]
    assert problem.endswith("no majority answers for database 7")
    assert not seen["serving"]
    assert "database 7" in probe(given["c"], Severity.UNHEALTHY)[0]
    shown = finish(overview.summary(CONFIG, given, {}, None))
    assert shown["problems"] == [problem]


def test_a_full_database_is_a_problem_of_its_leader_that_allows_restarts() -> None:
    given = answers(size=1000)
    seen = merge_statuses(CONFIG, given)
    (problem,) = seen["problems"]
    assert problem.startswith("a: database 7 ")
    assert seen["serving"]
    assert not probe(given["a"], Severity.UNHEALTHY)
    assert probe(given["a"], Severity.CAPACITY)
    assert not merge_statuses(CONFIG, answers(size=999))["problems"]


def test_a_node_that_a_database_needs_is_not_safe_to_stop() -> None:
    states = {name: node_state(status(name)) for name in "acde"} | {"b": "it is down"}
    health = finish(verdict.assess({0: "dce", 1: "abc"}, states, database_of={1: 7}))
    assert [name for name in DCS if health.stop_risks(name)] == ["a", "c"]
    assert health.stop_risks("a")[0].startswith("database 7 ")


def test_metrics() -> None:
    own = status("a", size=1000) | {"peers": {"b": {"connected": False}, "c": {"connected": True}}}
    own["shards"][0]["term"] = 3
    page = Metrics(lambda: own).page().decode()
    for line in (
        'database_full{database="7"} 1.0',
        'database_has_majority{database="7"} 1.0',
        'database_survives{database="7",loss="node"} 0.0',
        'database_replica{database="7",dc="eu",node="b"} 1.0',
        'shard_term{shard="db7"} 3.0',
        "shards_led 0.0",
    ):
        assert f"ringleader_{line}\n" in page
    assert "database_keys{" not in Metrics(lambda: status("d")).page().decode()


@pytest.mark.parametrize("broken", range(3))
@pytest.mark.parametrize("count", range(1, 6))
def test_tolerance_agrees_with_trying_every_loss(count: int, broken: int) -> None:
    for dcs in itertools.combinations_with_replacement("xyz", count):

        def survives(lost: Any, dcs: Any = dcs) -> bool:
            return 2 * sum(dc not in lost for dc in dcs) > count + broken

        found = tolerance([(dc, "") for dc in dcs], broken)
        safe = [n for n in (1, 2, 3) if all(map(survives, itertools.combinations("xyz", n)))]
        assert found.dcs == found.zones == max(safe, default=0)
        assert found.fatal_dcs == tuple(dc for dc in sorted({*dcs}) if not survives(dc))
