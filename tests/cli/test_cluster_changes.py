"""`ringleader cluster` against real agents, in virtual time."""

import itertools
import json
import math
from types import SimpleNamespace

import pytest
from msgspec.msgpack import encode
from runtime.membership.agents import AgentEnvironment, World

from ringleader.cli.cluster import admin_client
from ringleader.cli.cluster.screens import job_lines, plan_lines
from ringleader.cli.cluster.settings import parse_database_request, parse_request
from ringleader.errors import UnreachableError
from ringleader.node import local
from ringleader.runtime.config.cluster import Tls
from ringleader.runtime.membership.agent import PERIOD_S
from ringleader.runtime.membership.planner.requests import (
    AdminReply,
    ChangePlan,
    SetDatabase,
    SetNode,
    SetPolicy,
)
from ringleader.runtime.membership.report import ClusterStatus, JobStatus, MoveStatus
from ringleader.runtime.peers import admin, secret
from ringleader.services.store.splitter import StoreSplitter


@pytest.fixture
def world(monkeypatch):
    # These tests only plan a split, so no log is ever prepared for one.
    monkeypatch.setattr(AgentEnvironment, "make_splitter", lambda _, *a: StoreSplitter(*a, None))
    world = World("raft")

    def ask(directory, request, **options):
        if "a" not in world.up:
            raise UnreachableError("no node answers")
        answers = []
        world.up["a"].agent.admin(request, answers.append)
        world.until(lambda: answers)
        return answers[0]

    clock = SimpleNamespace(sleep=world.run, monotonic=lambda: world.ticks * PERIOD_S)
    monkeypatch.setattr(admin, "ask", ask)
    monkeypatch.setattr(admin_client, "time", clock)
    monkeypatch.setenv("RINGLEADER_DIR", ".")
    return world


@pytest.fixture
def cluster(run, world, monkeypatch):
    monkeypatch.setattr(admin, "tls_of", lambda directory: Tls())

    def invoke(line, code=0):
        result = run("cluster", *line.split())
        assert result.exit_code == code, result.output
        return json.loads(result.stdout) if "--json" in line else result.output

    return invoke


def test_a_node_comes_and_another_goes(cluster, world):
    invited = cluster("add d --json")
    assert world.map.invitations["d"].secret == secret.key_of(invited["secret"])
    assert "d is invited" in cluster("status")
    world.join("d")
    assert "job 1  add d  done" in cluster("status --watch")
    assert "balanced already" in cluster("plan")
    assert "it is safe to stop" in cluster("drain b --for 2h")
    assert "b is drained for another " in cluster("status")
    assert all(world.leader(number).name != "b" for number in world.map.groups)
    assert "its machine is safe to shut down" in cluster("remove b")
    assert "b" in world.map.removed
    assert "removed already" in cluster("remove b")
    assert "b was removed" in cluster("drain b", 2)
    assert cluster("remove c --json", 2)["outcome"] == "refused"


def test_a_status_outlasts_stale_reports_but_not_a_problem(cluster, world, monkeypatch):
    def forget_leaders():
        for host in world.up.values():
            for state in host.agent.liveness.states().values():
                state.replicas.leads.clear()

    world.run(3)
    (coordinator,) = (it.agent for it in world.up.values() if it.agent.coordinator)
    forget_leaders()
    assert "no leader" not in cluster("status")
    with monkeypatch.context() as patch:
        patch.setattr(admin_client.time, "sleep", lambda _: None)  # no newer report arrives
        patch.setattr(admin, "ask", lambda *_, **__: encode(coordinator.status()))
        forget_leaders()
        assert "no leader for shard" in cluster("status", 1)
    assert "no leader" not in cluster("status --watch")
    world.up["b"].drivers[0]._fail(MemoryError())
    world.run(3)
    assert "b: shard 0 failed" in cluster("status --watch", 1)


def test_a_stop_is_not_called_safe_beside_a_failed_replica(cluster, world):
    world.up["b"].drivers[0]._fail(MemoryError())
    world.run(3)
    assert "b: shard 0 failed: the process ran out of memory" in (said := cluster("status", 1))
    assert "degraded" in said
    risk = "shard 0 would have no up-to-date majority: the replica on b is stopped by a failure"
    assert f"note: {risk}" in cluster("drain c --dry-run")
    assert cluster("drain c --json", 1)["stop_risks"] == [risk]
    world.up["b"].start()
    assert "it is safe to stop" in cluster("drain c")


def test_a_removed_machine_stays_while_a_shard_has_no_majority(cluster, world):
    world.join("e")
    cluster("set e weight=0")
    cluster("rebalance")
    for name in "bc":
        world.up[name].drivers[0]._fail(MemoryError())
    world.run(3)
    said = cluster("remove e", 1)
    assert "shard 0 would have no up-to-date majority" in said
    assert "e is removed, but keep its machine" in said


def test_the_key_of_a_local_cluster_is_found(refused, tmp_path):
    directory = local.prepare(tmp_path, local.Options()).directory("us-1")
    directory.mkdir(parents=True)
    (directory / admin.FILE_NAME).write_text("{}", encoding="utf-8")
    assert "us-1/admin.key: damaged" in refused("cluster", "status", "--dir", ".")


@pytest.fixture(params=["of the node", "of the local cluster"])
def starting(request, tmp_path, monkeypatch):
    """A new node without a cluster map. `--dir` names `given`, and sleeping only advances `now`."""
    config = local.prepare(tmp_path, local.Options())
    folder = config.directory("us-1")
    config.identity().claim(folder, "us-1")
    given = folder if request.param == "of the node" else tmp_path
    node = SimpleNamespace(folder=folder, given=str(given), now=0.0, key_at=math.inf)

    def sleep(seconds):
        node.now += seconds
        if node.now >= node.key_at:
            admin.write_key(folder, b"key", [("127.0.0.1", 1)], Tls())

    clock = SimpleNamespace(sleep=sleep, monotonic=lambda: node.now)
    monkeypatch.setattr(admin_client, "time", clock)
    monkeypatch.setattr(admin, "_ask", lambda *_: encode(ClusterStatus(epoch=7)))
    return node


def test_a_command_waits_for_the_key_of_a_new_cluster(starting):
    starting.key_at = 3.0
    assert admin_client.AdminClient(starting.given, as_json=True).status().epoch == 7
    assert starting.now == 3.0


def test_a_command_with_the_cluster_file_waits_for_the_key_too(run, starting, tmp_path):
    starting.key_at = 3.0
    result = run("cluster", "status", "--config", str(tmp_path / local.FILE_NAME), "--json")
    assert (result.exit_code, json.loads(result.stdout)["epoch"]) == (0, 7)


@pytest.mark.ci
@pytest.mark.daily("of the node")
def test_the_wait_for_the_key_ends(run, starting):
    result = run("cluster", "status", "--dir", starting.given)
    assert (result.exit_code, "once all its nodes have met" in result.output) == (1, True)


def test_a_node_joins_a_local_cluster_in_its_directory(cluster, world, tmp_path):
    config = local.prepare(tmp_path, local.Options())
    first, second = (cluster(f"add {name} --json")["message"].split() for name in "de")
    assert first[-4:-1] == ["--dir", str(config.directory("d")), "--port"]
    assert int(second[-1]) == int(first[-1]) + 1


@pytest.mark.parametrize("words", ["add d", "replace c d"])
def test_the_printed_join_has_the_tls_options(run, world, tmp_path, words):
    for peers, end in ((True, "--key /n.key --ca /ca.pem"), (False, "--key /n.key")):
        tls = Tls("/n.pem", "/n.key", "/ca.pem", clients=True, peers=peers)
        admin.write_key(tmp_path, b"key", [("127.0.0.1", 1)], tls)
        printed = json.loads(run("cluster", *words.split(), "--json").stdout)["message"]
        assert printed.endswith(f"--dir d --cert /n.pem {end}")


def test_a_rotation_updates_the_copy_of_the_key_that_it_used(cluster, world, tmp_path):
    admin.write_key(tmp_path, b"former", [("127.0.0.1", 1)], Tls())
    assert "would replace the admin key" in cluster("rotate-key --dry-run")
    assert admin._read(tmp_path / admin.FILE_NAME).key == b"former"
    assert "other copies no longer work" in cluster("rotate-key")
    assert admin._read(tmp_path / admin.FILE_NAME).key == world.map.head.rotated_key


@pytest.mark.ci
def test_a_database_is_created_and_changed(cluster, world):
    before = world.map
    assert "nothing was changed" in cluster("set --db 2 memory 1GB --dry-run")
    cluster("set --db 2 replicas 4", 2)
    cluster("set --db 2 leaders mars", 2)
    assert world.map == before
    made = cluster("set --db 2 memory 1GB --json")
    assert made["url"].endswith("/2")
    assert (made["database"]["state"], made["database"]["survives"]["nodes"]) == ("ready", 1)
    assert "shard" not in cluster("set --db 2 replicas 1 --dry-run")
    cluster("pause")
    assert "paused" in cluster("set --db 2 replicas 1", 1)
    assert "database 2  off " in cluster("status")
    cluster("resume")
    assert len(cluster("set --db 2 replicas 1 --json")["database"]["replicas"]) == 1
    assert len(cluster("set --db 2 replicas default --json")["database"]["replicas"]) == 3
    status = cluster("status --json")
    assert (status["shards"], [node["shards"] for node in status["nodes"]]) == (2, [2, 2, 2])
    assert status["database_policies"]["2"]["memory_bytes"] == 10**9
    rows = [line.split() for line in cluster("status").splitlines() if " up " in line]
    assert sum(int(row[row.index("up") + 4]) for row in rows) == 3  # two shards and the database


def test_an_invitation_without_moves_says_so():
    assert list(plan_lines(ChangePlan(invited="d"))) == ["once d joins: nothing moves to it"]


def test_dry_runs_change_nothing(cluster, world):
    before = world.map
    for line in ("add d", "replace b d", "set replicas 1", "drain a", "pause", "split --shards 4"):
        said = cluster(f"{line} --dry-run")
        assert said.endswith("nothing was changed\n")
        assert "rl1-" not in said
    assert "survives the loss of no node (before: 1 node)" in cluster("set replicas 1 --dry-run")
    assert "this would set moves 3" in cluster("set moves 3 --dry-run")
    assert "in that state already" in cluster("resume --dry-run")
    assert world.map == before


@pytest.mark.parametrize("command", ["status", "upgrade"])
def test_a_wrong_directory_is_refused_in_json(cluster, command):
    said = cluster(f"{command} --dir nowhere --json", 2)
    assert (said["outcome"], said["message"][:7]) == ("refused", "nowhere")


@pytest.mark.ci
def test_work_that_is_not_done_gives_exit_code_1(cluster, world):
    cluster("pause")
    assert "job 1 is paused" in cluster("set replicas 1", 1)
    assert "[................]  0/4 moves  paused" in cluster("status")
    assert "job 1 is paused" in cluster("set a weight=1", 1)
    cluster("set rate 1MB/s")
    assert "would cancel job 1" in cluster("cancel 1 --dry-run")
    assert "nothing has moved" in cluster("cancel 1")
    cluster("resume")
    assert cluster("set replicas 2 --wait 0 --json", 1)["job"]["state"] == "running"
    assert cluster("set replicas 2 --json")["job"]["state"] == "done"
    assert "not safe to stop" in cluster("drain a", 1)
    del world.up["b"]
    world.run(3)
    assert "the replicas of b are rebuilt" in cluster("status", 1)
    cluster("pause")
    assert "are rebuilt" not in cluster("status", 1)
    cluster("resume")
    del world.up["c"]
    world.run(3)
    assert "no coordinator answers" in (said := cluster("status", 1))
    assert "are rebuilt" not in said
    assert "run the command again" in cluster("pause", 1)
    del world.up["a"]
    assert "no node answers" in cluster("status", 1)


def test_a_job_that_is_stuck_has_no_time_left():
    move = MoveStatus(0, "a", "d", 1, "copy", 10, 7, "d is down", 43, is_stuck=True)
    job = JobStatus(1, "add", "add d", "d", "running", "", 0, 2, 7, 20, 5.0, 3.0)
    _, bar, line = map(str, job_lines(ClusterStatus(moves=(move,)), job))
    assert bar.endswith("7 B of 20 B  stuck")
    assert line.split("\n") == ["  shard 0  a > d  copy 70 %", "    stuck for 43 s: d is down"]


@pytest.mark.parametrize(
    ("words", "admin_request"),
    [
        ("eu-1 weight=2 peer_port 7", SetNode("eu-1", weight=2, peer_port=7)),
        ("rate zone=b", SetNode("rate", zone="b")),
        ("leaders default", SetPolicy(leaders=())),
        ("replicas eu=3,us=0 leaders eu,us", SetPolicy({"eu": 3}, ("eu", "us"))),
        (
            "lock-replicas eu=3 lock-leaders eu",
            SetPolicy(cell_replicas={"eu": 3}, cell_leaders=("eu",)),
        ),
        ("lock-replicas dc=3", SetPolicy(cell_replicas={"dc": 3})),
        (
            "lock-leaders default lock-replicas default",
            SetPolicy(cell_replicas=0, reset=("cell_leaders",)),
        ),
        ("memory weight=2", SetNode("memory", weight=2)),
        ("replicas dc=3", SetPolicy({"dc": 3})),
        ("rate=1Gbit/s repair-after never", SetPolicy(rate=125_000_000, repair_after_s=0)),
    ],
)
def test_settings(words, admin_request):
    assert parse_request(words.split()) == admin_request


@pytest.mark.parametrize(
    ("words", "admin_request"),
    [
        ("leaders us,eu", SetDatabase(2, leaders=("us", "eu"))),
        ("replicas eu=3 memory 2GB", SetDatabase(2, {"eu": 3}, memory_bytes=2 * 10**9)),
        ("replicas=default memory=none", SetDatabase(2, memory_bytes=0, reset=("replicas",))),
    ],
)
def test_settings_of_a_database(words, admin_request):
    assert parse_database_request(2, words.split()) == admin_request


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("set replica eu=3", "did you mean 'replicas'"),
        ("set eu-1 wieght=2", "did you mean 'weight'"),
        ("set eu-1 wieght 2", "did you mean 'weight'"),
        ("set weight=2", "name the node first"),
        ("set eu-1", "say what to set"),
        ("set shards 24", "split --shards"),
        ("set memory 2GB", "name a database with --db"),
        ("set replicas 3 memory 2GB", "name a database with --db"),
        ("set --db 0 leaders us", "leave out --db"),
        ("set --db 16 leaders us", "from 0 to 15"),
        ("set --db 1 leader us", "did you mean 'leaders'"),
        ("set --db 1 lock-leaders us", "without --db"),
        ("set --db 1 memory 2G", "GB for powers of 1000"),
        ("set --db 1 memory", "exactly one value"),
        ("set moves", "exactly one value"),
        ("set repair-after 0", "or never"),
        ("set replicas eu=1,eu=2", "listed twice"),
        ("drain a --for 5", "such as 500ms, 90s"),
        (f"cancel {2**64}", "too large"),
        ("status", "admin.key: not found"),
    ],
)
def test_bad_input(refused, line, words):
    assert words in refused("cluster", *line.split(), "--dir", ".")


def test_a_recovery_says_what_it_waits_for(cluster, monkeypatch):
    silent = encode(ClusterStatus(epoch=1))
    accepted = encode(AdminReply("done", epoch=2))
    replies = itertools.chain([accepted] * 2, itertools.repeat(silent))
    monkeypatch.setattr(admin, "ask", lambda *_, **__: next(replies))
    assert "waiting for the survivors" in cluster("recover c --accept-loss --wait 10s", 1)
