"""Health as a function of the nodes' states, and what each probe makes of it."""

import dataclasses
import itertools
import random

import msgspec
import pytest
from support.statuses import merge_statuses, with_states

from ringleader.limits import CELL_GROUP, SHARDS_MAX
from ringleader.node.console import overview
from ringleader.runtime.base.scheduler import finish
from ringleader.runtime.config.parse import parse_config
from ringleader.runtime.monitor import state, verdict
from ringleader.runtime.monitor.health import known_lag, probe
from ringleader.runtime.monitor.metrics import Metrics
from ringleader.runtime.monitor.state import Fault, NodeState, ReplicaStates
from ringleader.runtime.monitor.verdict import Severity

NAMES = {0: "shard 0", SHARDS_MAX: "the map", CELL_GROUP: "the lock service"}
GROUPS = dict.fromkeys(NAMES, "abc")
CONFIG = parse_config(
    {"name": "t", "shards": 1, "replicas": 3, "nodes": [{"name": n, "host": n} for n in "abc"]}
)


def leader(**more) -> NodeState:
    return NodeState(replicas=ReplicaStates(leads=[*GROUPS], **more))


def judged(away=None, groups=GROUPS, **states) -> verdict.ClusterHealth:
    states = {"a": leader(), "b": NodeState(), "c": NodeState()} | states
    return finish(verdict.assess(groups, states, away))


def safe(health: verdict.ClusterHealth) -> str:
    return "".join(name for name in health.nodes if not health.stop_risks(name))


def test_any_node_of_a_healthy_cluster_may_stop() -> None:
    health = judged()
    assert (health.leaderless, health.unhealthy_replicas) == ([], {})
    assert health.nodes == {"a": [], "b": [], "c": []}
    assert safe(health) == "abc"


def through(relay: str, to: str) -> NodeState:
    return NodeState(detours={to: state.Detour([relay])})


def test_the_only_relay_of_two_voters_may_not_stop() -> None:
    health = judged(b=through("a", to="c"))
    assert safe(health) == "bc"
    assert health.stop_risks("a")[0].endswith("only by a detour through a")
    assert not any(map(health.problem_texts, "abc"))


def test_a_relay_may_stop_if_the_voters_do_not_need_it() -> None:
    assert safe(judged(b=through("d", to="c"), d=NodeState())) == "abcd"
    assert safe(judged(b=through("a", to="d"), d=NodeState())) == "abcd"
    assert safe(judged(b=through("a", to="c"), d=NodeState())) == "abcd"  # d takes over


def test_a_relay_without_a_replica_may_be_needed() -> None:
    assert safe(judged(b=through("d", to="a"), c="it is down", d=NodeState())) == "c"


def test_no_stop_relies_on_a_relay_outside_the_datacenters_of_a_group() -> None:
    states = {"a": leader(), "b": through("a", to="c"), "c": NodeState(), "d": NodeState()}
    dcs = {"a": "eu", "b": "eu", "c": "eu", "d": "us"}
    assert safe(finish(verdict.assess(GROUPS, states, dcs=dcs))) == "bcd"


def test_a_node_that_awaits_its_first_direct_link_is_ready_but_not_healthy() -> None:
    own = NodeState(awaited_peers=["b"])
    assert verdict.probe(own, (), Severity.UNREADY) == []
    assert "no direct link with b" in verdict.probe(own, (), Severity.UNHEALTHY)[0]


@pytest.mark.parametrize("number", NAMES)
@pytest.mark.parametrize("kind", sorted({*state.KINDS, "unknown"} - {state.LEADERLESS}))
def test_a_faulty_replica_is_a_problem_and_no_stop_relies_on_it(number: int, kind: str) -> None:
    health = judged(b=NodeState(replicas=ReplicaStates({number: Fault(kind, "why")})))
    (text,) = health.problem_texts("b")
    assert NAMES[number] in text
    assert text.endswith(": why")
    assert health.problem_texts("a") == health.problem_texts("c") == []
    assert health.unhealthy_replicas == {number: {"b": kind}}
    assert safe(health) == "b"
    assert health.stop_risks("c")[0].startswith(
        f"{NAMES[number]} would have no up-to-date majority"
    )


@pytest.mark.parametrize(
    "broken",
    [
        "it is down",
        NodeState(failed="no space"),
        NodeState(ready=False),
        NodeState(waiting="it lost its data"),
        NodeState(disk_hangs="the disk has not answered for 7 s"),
        NodeState(disk_full=True),
    ],
)
def test_no_stop_relies_on_a_faulty_node(broken: NodeState | str) -> None:
    health = judged(b=broken)
    assert [len(health.problem_texts(name)) for name in "abc"] == [0, 1, 0]
    assert safe(health) == "b"


def test_a_short_lag_prevents_a_stop_and_a_long_one_is_a_problem() -> None:
    health = judged(a=leader(behind={0: {"b": 1.0}}))
    assert (health.problem_texts("b"), safe(health)) == ([], "b")
    lags = leader(behind={0: {"b": state.LAGGING_S}})
    assert judged(a=lags).problem_texts("b") == ["it lags behind the leader of shard 0"]
    assert [verdict.lagging(name, [lags]) for name in "abc"] == [[], [0], []]


def test_no_stop_relies_on_a_replica_that_its_leader_cannot_reach() -> None:
    # The leader of an idle group does not report its followers as behind.
    cut = msgspec.structs.replace(leader(), unreachable={"b": "timed out"})
    assert safe(judged(a=cut)) == "b"
    unled = NodeState(replicas=ReplicaStates({0: Fault(state.LEADERLESS)}))
    assert judged(a=cut, b=unled).unhealthy_replicas == {0: {"b": state.LEADERLESS}}


def test_without_a_leader_no_stop_is_safe() -> None:
    health = judged(a=NodeState(replicas=ReplicaStates(leads=[0, SHARDS_MAX])))
    assert (health.leaderless, safe(health)) == ([CELL_GROUP], "")


def test_a_stop_needs_a_majority_of_both_sets_of_a_change() -> None:
    joint = leader(voters={0: [[*"abc"], [*"abd"]]}, behind={0: {"d": 1.0}})
    assert safe(judged(a=joint, d=NodeState())) == "cd"


def test_a_drained_node_may_be_stopped_at_any_time() -> None:
    assert judged({"b": "b is drained"}).stop_risks("c") == [
        "shard 0, the map and the lock service would have no up-to-date majority: b is drained"
    ]


def test_safe_stops_match_a_count_of_every_group() -> None:
    rng = random.Random(1)
    for size, _ in itertools.product(range(1, 6), range(20)):
        groups = {number: rng.sample("abcde", size) for number in range(3)}
        failed = {(n, name) for n in groups for name in groups[n][1:] if rng.random() < 0.2}
        states = {
            name: NodeState(
                replicas=ReplicaStates(
                    {n: Fault(state.FAILED) for n in groups if (n, name) in failed},
                    [n for n in groups if groups[n][0] == name],
                )
            )
            for name in "abcde"
        }
        health = judged(groups=groups, **states)
        for stopped in "abcdex":
            left = [
                sum(name != stopped and (n, name) not in failed for name in names)
                for n, names in groups.items()
            ]
            assert (not health.stop_risks(stopped)) == (2 * min(left) > size)


def status(name: str, replicas: ReplicaStates | None = None, **more):
    """A status as it comes over HTTP."""
    role = "leader" if name == "a" else "follower"
    shard = {"id": 0, "role": role, "leader": "a", "commit": 900, "applied": 900}
    found = {"name": name, "ready": True, "shards": [shard | more.pop("shard", {})], **more}
    if replicas is not None:
        found["replica_states"] = replicas
    return msgspec.json.decode(msgspec.json.encode(with_states(found)))


def answers(**changes):
    sound = {n: status(n, ReplicaStates(leads=[0] if n == "a" else [])) for n in "abc"}
    return sound | changes


def probes(of) -> list[bool]:
    levels = (Severity.UNREADY, Severity.UNHEALTHY, Severity.CAPACITY)
    return [not probe(of, least) for least in levels]


def test_refused_writes_fail_the_check_but_not_the_probe_of_a_balancer() -> None:
    full = status("b", ReplicaStates(), memory_full=True, memory_bytes_max=1)
    seen = merge_statuses(CONFIG, answers(b=full))
    assert "-OOM" in seen["problems"][0]
    assert seen["serving"]
    assert probes(full) == [True, True, False]
    # The disks of other nodes are full.
    refusing = status("b", ReplicaStates(), no_room=[0], memory_full=False, refuses_writes=True)
    assert (
        "working disks with free space"
        in merge_statuses(CONFIG, answers(b=refusing))["problems"][0]
    )
    assert probes(refusing) == [True, True, True]


def test_only_the_node_that_lags_fails_its_probe() -> None:
    assert probes(status("a", ReplicaStates(leads=[0], behind={0: {"b": 60}}))) == [True] * 3
    lags = status("b", ReplicaStates(), lagging=[0])
    assert probes(lags) == [True, False, False]
    page = Metrics(lambda: lags).page()
    assert b"\nringleader_healthy 0" in page
    assert b'\nringleader_replica_faults{kind="lagging"} 1' in page


@pytest.mark.parametrize("number", [SHARDS_MAX, CELL_GROUP])
def test_a_service_fails_the_probe_only_where_its_replica_is_at_fault(number: int) -> None:
    assert probes(status("b", ReplicaStates({number: Fault(state.LEADERLESS)}))) == [True] * 3
    assert probes(status("b", ReplicaStates({number: Fault(state.FAILED, "x")}))) == [False] * 3


def test_the_status_tells_of_the_map() -> None:
    config = dataclasses.replace(CONFIG, epoch=1)
    unled = ReplicaStates({SHARDS_MAX: Fault(state.LEADERLESS)})
    seen = merge_statuses(config, answers(b=status("b", unled)))
    assert seen["problems"] == ["no leader for the map"]


def test_the_status_has_the_client_port_that_a_node_reports() -> None:
    nodes = tuple(dataclasses.replace(it, port=0) if it.name == "b" else it for it in CONFIG.nodes)
    given = answers(b=status("b") | {"port": 7602}, c="no answer")
    _, b, c = merge_statuses(dataclasses.replace(CONFIG, nodes=nodes), given)["nodes"]
    assert (b["port"], c["port"]) == (7602, CONFIG.node("c").port)


def test_the_console_shows_no_shard_as_whole_while_a_replica_is_missing() -> None:
    now = finish(overview.summary(CONFIG, answers(b=status("b", shards=[])), {}, None))
    (shard,) = now["shards"]["shown"]
    assert (shard["state"], shard["faults"]) == ("short", {"b": "missing"})


@pytest.mark.parametrize(("used", "limit", "count"), [(91, 100, 1), (89, 100, 0), (91, 0, 0)])
def test_the_console_warns_of_a_process_near_its_cgroups_limit(
    used: int, limit: int, count: int
) -> None:
    near = status("b", resident_bytes=used, cgroup_memory_bytes=limit)
    now = finish(overview.summary(CONFIG, answers(b=near), {}, None))
    assert [it[:3] for it in now["warnings"] if "cgroup" in it] == ["b: "] * count
    assert not now["problems"]


def test_the_lag_of_a_dead_node_is_not_the_whole_log() -> None:
    given = answers(
        a=status("a", shard={"lag": known_lag({"b": 900, "c": 2}, 900)}), b="connection refused"
    )
    assert merge_statuses(CONFIG, given)["shards"][0]["lag"] == {"c": 2}
    now = finish(overview.summary(CONFIG, given, {}, None))
    assert [node["lag"] for node in now["nodes"]] == [0, None, 2]


def test_a_state_keeps_its_bytes() -> None:
    replicas = ReplicaStates({1: Fault(state.FAILED, "x")}, [2], {2: {"b": 1.5}}, {2: [["a"]]})
    assert msgspec.json.encode(NodeState(disk_full=True, replicas=replicas)) == (
        b'{"disk_full":true,"replicas":{"faults":{"1":{"kind":"failed","why":"x"}},"leads":[2],'
        b'"behind":{"2":{"b":1.5}},"voters":{"2":[["a"]]}}}'
    )


def test_a_leader_that_another_node_follows_is_not_denied() -> None:
    cut = status("b") | {"peers": {"a": {"connected": False, "trouble": "timed out"}}}
    cut["shards"] = [it | {"leader": None} for it in cut["shards"]]
    near = status("c") | {"peers": {"a": {"connected": True, "answers": True}}}
    seen = merge_statuses(CONFIG, {"a": "no answer within 2 s", "b": cut, "c": near})
    assert {shard["leader"] for shard in seen["shards"]} == {"a"}
    (problem,) = seen["problems"]
    assert problem.endswith("; b does not reach a directly, while c does")
    assert not any("recover" in step for step in seen["outlook"]["steps"])
    near["peers"]["a"]["answers"] = False
    seen = merge_statuses(CONFIG, {"a": "no answer within 2 s", "b": cut, "c": near})
    assert seen["leaderless"]
    assert seen["outlook"]["stopped"]
