"""The console's history, events and figures, without a browser or sockets."""

from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from ringleader.limits import CONSOLE_EVENTS_MAX, CONSOLE_SAMPLES_MAX, PROBE_CLIENT_NAME
from ringleader.node.console import events, figures, history, overview
from ringleader.node.console.data import DataConsoleService
from ringleader.node.console.events import Event, EventLog
from ringleader.node.console.history import NodeHistory, Sample
from ringleader.runtime.base.scheduler import finish
from ringleader.runtime.config.parse import parse_config
from ringleader.runtime.groups.recent_writes import RecentWrites
from ringleader.runtime.membership.map import cluster_map as maps
from ringleader.runtime.monitor import verdict
from ringleader.runtime.monitor.leaders import LeaderChange, LeaderChangeLogger
from ringleader.runtime.monitor.state import NodeState

DCS = {"a": "eu", "b": "eu", "c": "us"}
NODES = [{"name": name, "dc": dc, "host": f"{name}.example"} for name, dc in DCS.items()]
CONFIG = parse_config({"name": "t", "shards": 2, "replicas": 3, "nodes": NODES})


def texts(**lists: Any) -> list[str]:
    """The merged events, oldest first."""
    return [it["text"] for it in finish(events.merge(lists))][::-1]


def test_a_node_keeps_an_hour_of_its_figures() -> None:
    now_s, counts = 5, [0, 0]
    machine = SimpleNamespace(
        wall_s=lambda: now_s, monotonic_s=lambda: now_s, usage=lambda: (1, 0, now_s / 4)
    )
    recent = RecentWrites()
    replica = SimpleNamespace(number=0, failed=None, is_quiesced=True, leads=False)
    replica.machine = SimpleNamespace(recent_writes=recent)
    host: Any = SimpleNamespace(
        name="a",
        host=machine,
        shards=[replica],
        peers=SimpleNamespace(
            names="b",
            answers=lambda _: now_s < 3990,
            draining=bool,
            has_data=bool,
            scheduler=SimpleNamespace(add=finish),
        ),
        metrics=SimpleNamespace(write_counts=counts),
        registry=SimpleNamespace(shard_bytes=lambda: 7, running={0: replica}),
    )
    recorder = history.Recorder(host, lambda: 30 * now_s, lambda: 2 * now_s)
    while (now_s := now_s + 5) <= 4000:
        counts[1] += 1
        recent.add(1000 * now_s, 20)
        recorder.poll()
    samples = recorder.history().samples
    assert [it.at_s for it in samples] == list(range(410, 4001, 10))
    # The peer may have died just after the last period began.
    assert replace(samples[-1], resident_bytes=0) == Sample(
        4000, 30, 0.25, (0, 2), data_bytes=7, peers=1, errors=2, leads_nothing=True, writes=4
    )


def test_histories_add_up_and_outlast_a_restart() -> None:
    a = NodeHistory("a", [Sample(at, 5, 0.1, (0, 0, 4)) for at in (10, 3990, 4000, 4010)])
    before = NodeHistory("b", [Sample(3990, 2, 0.5)], [Event(1, "started", "b")])
    after = NodeHistory("b", [Sample(4000, 1)], [Event(3995, "started", "b")])
    b = history.extended(history.extended(before, after), after)
    assert b == NodeHistory("b", before.samples + after.samples, before.events + after.events)
    merged = finish(history.merge([a, b], 4011))
    assert [(it["at_s"], it["rate"], it["cpu"]) for it in merged] == [
        (3990, 7, 0.5),
        (4000, 6, 0.1),
    ]
    assert merged[0]["p50_ms"] == pytest.approx(0.003)


def test_an_older_release_has_no_history_and_no_new_figures() -> None:
    status: Any = {"name": "a", "ready": True, "shards": []}
    assert history.parse(msgspec.json.encode(status), "a") == NodeHistory("a")
    node = finish(overview.summary(CONFIG, dict.fromkeys("abc", status), {}, None))["nodes"][0]
    assert {node[key] for key in (*figures.RESOURCES, "cpu")} == {None}


@given(st.binary(max_size=40), st.sampled_from([b"", b'{"name":"a","samples":[{"at_s":']))
def test_bad_bytes_are_no_history(data: bytes, start: bytes) -> None:
    assert isinstance(history.parse(start + data, "a"), str | NodeHistory)


def test_the_requests_of_the_others_outlast_a_node_that_has_lost_its_history() -> None:
    a = NodeHistory("a", [Sample(10, 1, peers=2), Sample(20, 1, peers=1)])
    b = NodeHistory("b", [Sample(10, 2, peers=2), Sample(20, 2, peers=1)])
    merged = finish(history.merge([a, b], 30))
    assert [(it["rate"], it["missing"]) for it in merged] == [(3, 1), (3, 0)]


def test_the_writes_of_a_dead_node_are_drawn_and_the_rest_is_a_gap() -> None:
    samples = [
        Sample(10, 0, peers=2, errors=0),
        Sample(20, 1, peers=2, errors=0, writes=90),
        Sample(30, 0, peers=1, errors=0),
    ]
    merged = finish(history.merge([NodeHistory(name, samples) for name in "ab"], 40))
    assert [(it["rate"], it["errors"]) for it in merged] == [(None, None), (90, None), (0, 0)]


def test_writes_count_in_the_period_of_their_entry() -> None:
    recent = RecentWrites()
    for time_ms, count in (5_000, 900), (40_000, 1), (49_999, 2), (50_000, 4):
        recent.add(time_ms, count)
    assert [recent.of_period(end_s) for end_s in (10, 40, 50, 60, 70)] == [0, 0, 3, 4, 0]
    recent.add(70_000, 8)
    assert [recent.of_period(end_s) for end_s in (70, 80)] == [0, 8]


@pytest.mark.parametrize(("has_data", "stops"), [(False, []), (True, ["stopped"])])
def test_a_node_that_goes_to_fetch_its_data_has_not_stopped(has_data: bool, stops: Any) -> None:
    log = EventLog("a")
    for answers, is_draining in (True, False), (True, True), (False, True):
        peers: Any = SimpleNamespace(
            names="b",
            answers={"b": answers}.get,
            draining={"b": is_draining}.get,
            has_data={"b": has_data and answers}.get,
        )
        log.watch(peers)
    assert [it.kind for it in log] == stops


def test_the_cause_of_an_election_is_not_told_as_the_present() -> None:
    event = Event(1, "election", "a", "shard 0", "2", why="b does not answer")
    assert finish(events.merge({"a": [event]}))[0]["why"] == "at that time, b does not answer"


def test_an_outage_has_errors_and_no_lag() -> None:
    """The node b runs a release that records neither errors nor whether it leads."""
    well = Sample(10, 5, errors=0, leads_nothing=True)
    a = NodeHistory("a", [well, Sample(20, 5, errors=4, leads_nothing=True)])
    b = NodeHistory("b", [Sample(0, 1), Sample(10, 1, lag=7)])
    merged = finish(history.merge([a, b], 30))
    assert [(it["errors"], it["lag"]) for it in merged] == [(None, 0), (0, 7), (4, None)]


def test_a_replica_that_is_fetched_again_has_not_moved() -> None:
    assert texts(a=[Event(1, "move", "b", "shard 0", "7", source="b")]) == [
        "b fetched shard 0 again from the other replicas"
    ]


def test_a_node_that_stood_still_blames_nobody_else() -> None:
    now_s, answers = 0, {"b": True, "c": True}
    log = EventLog("a", lambda: now_s)
    peers: Any = SimpleNamespace(
        names="bc", answers=answers.get, draining=lambda _: False, has_data=bool
    )
    log.watch(peers)
    answers |= {"b": False, "c": False}
    for now_s in range(25, 35):
        log.watch(peers)
        if now_s == 25:
            for leader in "", "b":
                log.on_leader(LeaderChange(CONFIG.layout.shards[0], leader, 2, "b is gone"))
            answers["b"] = True
    assert [(it.kind, it.node, it.why) for it in log] == [
        *(("paused", "a", "for 25 s"), ("election", "b", ""), ("down", "c", ""))
    ]


def test_a_history_that_is_too_long_is_refused() -> None:
    page = msgspec.json.encode(NodeHistory("a", [Sample(0)] * (CONSOLE_SAMPLES_MAX + 1)))
    assert history.parse(page, "a") == "its answer is damaged"


def test_an_election_is_listed_once_and_a_restart_invents_none() -> None:
    def log(name: str, *leaders: tuple[str, int]) -> list[Event]:
        kept, silent = EventLog(name), SimpleNamespace(info=lambda *_, **__: None)
        logger = LeaderChangeLogger(CONFIG.layout.shards, silent, lambda _: "x", 9, kept.on_leader)
        for leader in leaders:
            logger.observe({0: leader, 1: leader}, 0)
        return list(kept)

    both = [("a", 1), ("b", 2)]
    assert texts(a=log("a", *both), b=log("b", *both), c=log("c", *both)) == [
        f"{name} became the leader of shards 0, 1" for name in "ab"
    ]
    assert log("c", ("b", 2)) == []


def test_a_node_that_comes_and_goes_is_listed_once_each_time() -> None:
    def seen(late_s: float) -> Iterator[Event]:
        for at_s, kind in ((10, "down"), (21, "up"), (30, "down"), (31, "up"), (40, "unknown")):
            yield Event(at_s + late_s, kind, "c")

    lists = {"a": list(seen(0)), "b": list(seen(0.5)), "c": [Event(20, "started", "c")]}
    merged = finish(events.merge(lists))[::-1]
    assert [(it["at_s"], it["kind"]) for it in merged] == [
        *((10, "down"), (20, "started"), (30, "down"), (31, "up"))
    ]
    assert merged[0]["why"] == "seen by a, b"


def test_many_elections_do_not_push_out_their_cause() -> None:
    log, answers = EventLog("a"), {"b": False, "c": True}
    peers: Any = SimpleNamespace(
        names="bc", answers=answers.get, draining=lambda _: False, has_data=bool
    )
    log.watch(peers)
    answers |= {"b": True, "c": False}  # b answers for the first time
    log.watch(peers)
    for term in range(1000):
        log.add("election", "a", "shard 0", term)
    assert [(it.kind, it.node) for it in log if it.kind != "election"] == [("down", "c")]
    assert len(list(log)) == 1 + CONSOLE_EVENTS_MAX


def test_moves_splits_and_nodes_come_from_the_map() -> None:
    def group(number: int, start: int, stop: int, *nodes: tuple[str, int]) -> Any:
        replicas = tuple(maps.ReplicaDescriptor(*it) for it in nodes)
        return {number: maps.GroupDescriptor(number, replicas, start, stop)}

    def map_of(epoch: int, names: str, groups: Any) -> maps.ClusterMap:
        nodes = {it: maps.NodeDescriptor(it) for it in names}
        return maps.ClusterMap(maps.MapHeader("t"), epoch, nodes=nodes, groups=groups)

    versions = [
        map_of(1, "a", group(0, 0, 100, ("a", 0))),
        map_of(2, "ab", group(0, 0, 100, ("a", 0))),
        map_of(3, "ab", group(0, 0, 100, ("b", 1))),
        map_of(4, "b", group(0, 0, 50, ("b", 1)) | group(1, 50, 100, ("b", 1))),
    ]
    first, second = EventLog("a"), EventLog("b")
    for log in (first, second):
        for map in versions:
            log.use_map(map)
    assert texts(a=list(first), b=list(second)) == [
        "b joined the cluster",
        "The replica of shard 0 moved from a to b",
        "a was removed from the cluster",
        "Shard 0 was split, which made shard 1",
    ]


@pytest.mark.parametrize(
    ("numbers", "text"),
    [([3], "Database 3 was created"), ([10, 2, 1], "Databases 1, 2, 10 were created")],
)
def test_new_databases_share_a_sentence(numbers: list[int], text: str) -> None:
    log = EventLog("a")
    for number in numbers:
        log.add("database", group=f"database {number}")
    assert texts(a=list(log)) == [text]


def test_round_trips_are_medians_of_open_connections() -> None:
    def status(**times: float) -> Any:
        return {"peers": {n: {"rtt_ms": ms, "connected": ms < 99} for n, ms in times.items()}}

    statuses = {"a": status(b=1, c=80, gone=5), "b": status(a=3, c=500), "c": status(a=70, b=90)}
    found = {
        (it["from"], it["to"]): it["ms"] for it in finish(figures.round_trips(CONFIG, statuses))
    }
    assert found == {("eu", "eu"): 2, ("eu", "us"): 80, ("us", "eu"): 80}


def test_probes_are_no_requests_also_after_they_close() -> None:
    sessions = {
        1: SimpleNamespace(options=SimpleNamespace(name=PROBE_CLIENT_NAME), finished_count=40),
        2: SimpleNamespace(options=SimpleNamespace(name=b""), finished_count=2),
    }
    state = SimpleNamespace(sessions=sessions, closed_commands_count=0)
    node: Any = SimpleNamespace(server=SimpleNamespace(state=state))
    service = DataConsoleService(node)
    assert service.requests() == 2
    state.closed_commands_count += sessions.pop(1).finished_count
    assert service.requests() == 2


@pytest.mark.parametrize(("size", "limit", "count"), [(79, 100, 0), (80, 100, 1), (80, 0, 0)])
def test_low_memory_is_a_warning(size: int, limit: int, count: int) -> None:
    found = verdict.node_problems(NodeState(data_bytes=size, memory_bytes_max=limit), {})
    assert [it.severity for it in found] == [verdict.Severity.WARNING] * count
