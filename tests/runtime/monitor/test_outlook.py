"""What the status and the console say is stopped, safe and to be done."""

import io
import os
import re
import shlex
from dataclasses import replace

import pytest
from rich.console import Console
from support.statuses import merge_statuses

from ringleader.cli.cluster.status import show
from ringleader.limits import CELL_GROUP
from ringleader.node.console import overview
from ringleader.runtime import forks
from ringleader.runtime.base.scheduler import finish
from ringleader.runtime.config.parse import parse_config
from ringleader.runtime.datadir.identity import qualified_name
from ringleader.runtime.monitor import outlook, verdict
from ringleader.runtime.monitor.causes import DOWN, LATE
from ringleader.runtime.monitor.state import DatabaseState, NodeState, ReplicaStates

THREE = {0: "abc", CELL_GROUP: "abc"}
APART = {0: "abc", 1: "cde", CELL_GROUP: "abe"}
CONFIG = parse_config(
    {"name": "t", "shards": 1, "replicas": 1, "nodes": [{"name": "a", "host": "a"}]},
    path="my cluster.toml",
)
FILE = os.path.abspath(CONFIG.path)
MEMBERS = replace(CONFIG, name=qualified_name("objects", "t"))
LOST = NodeState(waiting="it lost its data")


def assess(groups, down, why=DOWN, config=CONFIG, **others):
    """The first node of a group that is up leads it, if that has a majority."""
    names = sorted(set().union(*groups.values()))
    leads = {name: [] for name in names}
    for number, placed in groups.items():
        up = [name for name in placed if name not in down and others.get(name) != LOST]
        if 2 * len(up) > len(placed):
            leads[up[0]].append(number)
    states = {name: NodeState(replicas=ReplicaStates({}, leads[name])) for name in names}
    states |= dict.fromkeys(down, why) | others
    words = {name: "no answer" if name in down else "ready" for name in names}
    words |= {name: "waiting" for name, it in others.items() if it.waiting}
    health = finish(verdict.assess(groups, states))
    return finish(outlook.assess(health, states, words, config))


@pytest.mark.parametrize(
    ("groups", "down", "stopped", "risk", "start"),
    [
        (THREE, "c", "", "the service", "c: start the node"),
        (THREE, "bc", "no reads, writes or locks are served", "", "b, c: start one of these"),
        (THREE, "abc", "no node answers, so nothing is served from here", "", "start 2 of these"),
        ({0: "abcde"}, "e", "", "", "e: start the node"),
        ({0: "ab"}, "b", "no reads or writes are served", "", "b: start the node"),
        (APART, "d", "", "shard 1", "d: start the node"),
        (APART, "cd", "no reads or writes of shard 1 are served", "shard 0", "c, d: start one"),
        (APART, "ae", "no locks are served", "shard 0, 1", "a, e: start one"),
        (APART, "abd", "no reads or writes of shard 0 and no locks are served", "shard 1", "a, b:"),
        (APART, "bcd", "no reads or writes are served", "the lock service", "start 2 of these"),
    ],
)
def test_nodes_that_are_down(groups, down, stopped, risk, start):
    found = assess(groups, down)
    assert found["stopped"] == stopped
    assert found["risk"].removeprefix("one more failure can stop ") == risk
    assert start in found["steps"][0]
    assert ("cluster recover" in found["steps"][0]) == bool(stopped)
    assert found["safe"].startswith("no acknowledged write is lost")
    assert ("as long as the data on" in found["safe"]) == bool(stopped)
    for step in found["steps"]:
        assert step.index(" serve --config") < step.index("`ringleader cluster re")


@pytest.mark.parametrize(
    ("changes", "command"),
    [
        ({"is_installed": True}, "`systemctl start ringleader@c`"),
        ({"path": "/etc/ringleader/cluster.toml"}, "`systemctl start ringleader@c`"),
        ({"is_local": True}, "the node's directory"),
        ({"is_local": True, "folder": "/data/a"}, " serve --dir /data/c`"),
        ({"is_from_environment": True}, "the container"),
        ({"name": MEMBERS.name}, "the member's program"),
    ],
)
def test_the_command_that_starts_a_node_fits_the_deployment(changes, command):
    assert command in assess(THREE, "c", config=replace(CONFIG, **changes))["steps"][0]


@pytest.mark.parametrize("down", ["c", "bc"])
def test_each_absent_node_has_a_command_that_works_in_any_directory(down):
    commands = re.findall(r"`([^`]* serve [^`]*)`", assess(THREE, down)["steps"][0])
    for words, name in zip(map(shlex.split, commands), down, strict=True):
        assert os.path.isabs(words[0])
        assert os.access(words[0], os.X_OK)
        assert words[-4:] == ["--config", FILE, "--node", name]


@pytest.mark.parametrize(
    ("groups", "down", "start"),
    [(THREE, "c", "c: start the node"), ({0: "abcde"}, "de", "d, e: start one of these")],
)
def test_after_the_loss_of_a_disk_it_is_enough_to_start_a_node(groups, down, start):
    found = assess(groups, down, a=LOST)
    (step,) = found["steps"]
    assert start in step
    assert "ringleader cluster" not in step
    assert found["safe"].endswith(f"as long as the data on {', '.join(down)} is intact")


def test_nothing_is_claimed_that_the_answers_do_not_prove():
    silent = assess({0: "abc"}, "bc", LATE, config=MEMBERS)
    assert silent["stopped"] == "no queries or commands are served by the nodes that answer"
    two_lost = assess(THREE, "c", a=LOST, b=LOST)
    assert not two_lost["safe"]
    assert "cluster recover" in two_lost["steps"][0]
    assert "start these nodes" in assess(THREE, "bc", a=LOST)["steps"][0]


def test_refused_writes_are_an_outage():
    full = NodeState(memory_full=True, memory_bytes_max=1)
    assert assess(THREE, "", c=full)["stopped"] == "writes that add data are refused"


def test_a_full_database_is_named():
    databases = {7: DatabaseState(2, True, 10, keys=1, bytes=10)}
    states = {"a": NodeState(replicas=ReplicaStates({}, [7]), databases=databases)}
    health = finish(verdict.assess({7: "a"}, states, None, {7: 2}))
    assert (
        "database 2 "
        in finish(outlook.assess(health, states, {"a": "degraded"}, CONFIG))["stopped"]
    )


def test_the_status_has_no_figures_of_a_shard_that_does_not_answer():
    nodes = [{"name": name, "host": name} for name in "ab"]
    config = parse_config({"name": "t", "shards": 2, "replicas": 1, "nodes": nodes})
    (own,) = config.layout.of("a")
    shard = {"id": own.number, "role": "leader", "leader": "a", "term": 3, "commit": 9, "keys": 7}
    status = {"ready": True, "shards": [shard], "replica_states": ReplicaStates({}, [own.number])}
    seen, out = merge_statuses(config, {"a": status, "b": DOWN}), io.StringIO()
    show(Console(file=out, color_system=None, width=120), seen)
    lost = seen["shards"][1 - own.number]
    assert [lost[key] for key in ("term", "commit", "applied", "keys")] == [None] * 4
    lines = [line.strip() for line in out.getvalue().splitlines()]
    assert lines[1] == f"no reads or writes of shard {lost['id']} are served"
    assert lines[2].startswith("no acknowledged write is lost")
    assert any(line.endswith("b (down)") for line in lines)


@pytest.mark.parametrize(
    ("replicas", "limits", "warnings"),
    [
        (3, (1, 1, 1), []),
        (1, (1, 1, 1), ["the loss of one node can stop the cluster"]),
        (3, (0, 1, None), ["a: no memory limit"]),
        (2, (0, 0, 0), ["the loss of one node", "the nodes have no memory limit"]),
    ],
)
def test_the_status_and_the_console_have_the_same_warnings(replicas, limits, warnings):
    nodes = [{"name": name, "host": name} for name in "abc"]
    config = parse_config({"name": "t", "shards": 3, "replicas": replicas, "nodes": nodes})
    answers = {
        name: DOWN if limit is None else {"ready": True, "memory_bytes_max": limit}
        for name, limit in zip("abc", limits, strict=True)
    }
    found = merge_statuses(config, answers)["warnings"]
    assert [it[: len(start)] for it, start in zip(found, warnings, strict=True)] == warnings
    assert finish(overview.summary(config, answers, {}, None))["warnings"] == found


def test_an_older_copy_does_not_count_as_having_the_data():
    copy = NodeState(is_copy=True)
    assert assess(THREE, "c", b=copy)["safe"].endswith("as long as the data on c is intact")
    assert not assess(THREE, "c", a=copy, b=copy)["safe"]


def test_a_fork_fails_the_status_and_no_probe_and_nothing_is_called_safe():
    forked = NodeState(history_problem=forks.explain(["c"], CONFIG))
    (problem,) = verdict.node_problems(forked, {})
    assert problem.severity == verdict.Severity.CLUSTER
    assert not assess(THREE, "c", b=forked)["safe"]


@pytest.mark.parametrize(("down", "words"), [("", ""), ("c", "as long as the data on c, d is")])
def test_a_leader_has_a_voter_that_the_reader_does_not_know_yet(down, words):
    leader = NodeState(replicas=ReplicaStates({}, [0], voters={0: [["a", "c", "d"]]}))
    safe = assess({0: "abc"}, down, a=leader)["safe"]
    assert words in safe if down else not safe
