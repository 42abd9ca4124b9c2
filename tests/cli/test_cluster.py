"""`up`, `serve`, `status` and `bench`, with nodes that only pretend: see fake_nodes."""

import asyncio
import json
import os
import shlex
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from itertools import takewhile
from pathlib import Path
from typing import Any

import pytest
from click.testing import Result
from cluster.processes import wait_until
from hypothesis import given
from hypothesis import strategies as st
from support.ports import free_ports
from support.statuses import merge_statuses

from ringleader._internal.cgroup import CgroupLimits
from ringleader.cli.cluster.histogram import Histogram, upper_us
from ringleader.cli.cluster.load import BenchPlan, LoadGenerator, owners_of
from ringleader.cli.cluster.resp import RespError
from ringleader.cli.cluster.status import locks_lines, slack_lines
from ringleader.cli.tables import console
from ringleader.errors import LocalClusterError
from ringleader.node import local
from ringleader.runtime.config.parse import load_config
from ringleader.runtime.monitor.collect import collect_status

pytestmark = pytest.mark.skipif(sys.platform == "win32", reason="processes are run as on POSIX")

Run = Callable[..., Result]
Refused = Callable[..., str]
FAKE = str(Path(__file__).parent / "fake_nodes")


@pytest.fixture
def base_port() -> int:
    """The first of the 410 ports over which `up` spreads its nodes."""
    return free_ports(410)[0]


@pytest.fixture
def fakes(monkeypatch: pytest.MonkeyPatch) -> None:
    """Processes started from here run nodes that only pretend."""
    monkeypatch.setenv("PYTHONPATH", FAKE)


@pytest.fixture
def cluster(
    tmp_path: Path, base_port: int, fakes: None
) -> Iterator[tuple[local.LocalCluster, Path]]:
    """Three nodes that serve."""
    directory = tmp_path / "c"
    config = local.prepare(directory, local.Options(base_port=base_port))
    with local.LocalCluster(config, directory) as running:
        running.start()
        wait_until_serving(running)
        yield running, directory


def wait_until_serving(running: local.LocalCluster) -> None:
    try:
        wait_until(lambda: asyncio.run(collect_status(running.config))["serving"], "nodes serve")
    except AssertionError:
        pytest.fail("\n".join(running.tail("eu-1")))


# --- the directory ------------------------------------------------------------------------------


def test_a_new_cluster_has_one_shard_or_asks_for_their_number(tmp_path: Path) -> None:
    assert local.plan_config(tmp_path, local.Options()).shards == 1
    for options in (
        local.Options(nodes_per_dc=2),
        local.Options(replicas="eu=1,us=1,ap=1", nodes_per_dc=2),
    ):
        with pytest.raises(
            local.LocalClusterError, match=r"--shards is missing.* 3 of the 6 .*MGET"
        ):
            local.plan_config(tmp_path, options)
    local.prepare(tmp_path, local.Options(nodes_per_dc=2, shards=6))
    assert local.prepare(tmp_path, local.Options(nodes_per_dc=2)).shards == 6


def test_a_new_directory_gets_what_was_asked_for(tmp_path: Path) -> None:
    options = local.Options(
        dcs=("eu", "us"), nodes_per_dc=3, replicas="eu=2,us=1", shards=9, consensus="paxos",
        leaders=("us",), base_port=9000, wan="eu-us=33.5",
    )  # fmt: skip
    config = local.prepare(tmp_path / "c", options)
    assert (config.shards, config.consensus, config.leaders) == (9, "paxos", ("us",))
    assert config.replicas == {"eu": 2, "us": 1}
    assert config.wan == {frozenset(("eu", "us")): 33.5}
    assert [node.name for node in config.nodes] == ["eu-1", "eu-2", "eu-3", "us-1", "us-2", "us-3"]
    assert [(n.port, n.peer_port, n.http_port) for n in config.nodes][5] == (9005, 9105, 9205)
    # Run again, with the same or with nothing: what is there.
    assert local.prepare(tmp_path / "c", options) == config
    assert local.prepare(tmp_path / "c", local.Options()) == config


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"shards": 7}, "has shards 1, not 7: leave out --shards"),
        ({"dcs": ("eu", "us")}, "has dcs eu,us,ap, not eu,us"),
        ({"nodes_per_dc": 3}, "has nodes-per-dc 1"),
        ({"replicas": "eu=1"}, "has replicas 3"),
        ({"consensus": "paxos"}, "has consensus raft"),
        ({"base_port": 9000}, "has base-port 7000.*change it in"),
        ({"wan": "default"}, r"has wan \(none\).*change it in"),
        ({"leaders": ("eu",)}, r"has leaders \(none\)"),
    ],
)
def test_contradictions_are_refused(tmp_path: Path, options: dict[str, Any], words: str) -> None:
    local.prepare(tmp_path, local.Options())
    before = (tmp_path / "cluster.toml").read_bytes()
    with pytest.raises(LocalClusterError, match=words):
        local.prepare(tmp_path, local.Options(**options))
    assert (tmp_path / "cluster.toml").read_bytes() == before


def test_new_nodes_share_half_of_the_memory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(local, "read_limits", lambda: CgroupLimits(1_300_000_000))
    assert local.plan_config(tmp_path, local.Options()).limits.memory_bytes_max == 200_000_000
    monkeypatch.setattr(local, "read_limits", CgroupLimits)
    assert local.plan_config(tmp_path, local.Options()).limits.memory_bytes_max > 0


def test_status_shows_each_slack(tmp_path: Path) -> None:
    config = local.plan_config(tmp_path, local.Options(dcs=["eu"], nodes_per_dc=4, shards=4))
    a, b, c, dead = (node.name for node in config.nodes)
    answers = {
        a: {"name": a, "slack_s": {"busy_disk": 1.0, "stall": 30.0}},
        b: {"name": b, "slack_s": {"busy_disk": 1.0}},
        c: {"name": c, "slack_s": {}},
        dead: "connection refused",
    }
    assert slack_lines(merge_statuses(config, answers)) == [
        f"timeout slack of {a}, {b}: 1 s (busy_disk)",
        f"timeout slack of {a}: 30 s (stall)",
    ]


def test_default_round_trips() -> None:
    wan = local.parse_wan("default", ["eu", "us", "ap", "sa"])
    assert wan[frozenset(("us", "ap"))] == 150
    assert wan[frozenset(("sa", "ap"))] == 100
    assert len(wan) == 6
    assert local.parse_wan("a-b-c=4", ["b-c", "a"]) == {frozenset(("a", "b-c")): 4.0}


@pytest.mark.parametrize(
    ("args", "words"),
    [
        (["--wan", "eu-mars=3"], "unknown pair of datacenters 'eu-mars'; the pairs are eu-us"),
        (["--wan", "eu-us=x"], "'x' is not a number"),
        (["--wan", "eu-us=3"], "no round trip for ap-eu, ap-us"),
        (["--replicas", "7"], "there are only 3"),
        (["--replicas", "x"], "is not a policy"),
        (["--dcs", "eu,eu"], "contains a name twice"),
        (["--dcs", "e u"], "invalid value 'e u'"),
        (["--dcs", 'a"b,us'], "invalid value 'a\"b'"),
        (["--dcs", "eu west,us", "--wan"], "invalid value 'eu west'"),
        (["--dcs", "a.b,us", "--wan", "a.b-us=5"], "invalid value 'a.b'"),
        (["--dcs", "a b,us", "--replicas", "a b=1,us=1"], "'a b'"),
        (
            ["--dcs", "a,b,c,d", "--nodes-per-dc", "40", "--shards", "1"],
            "160 nodes: the maximum is 127",
        ),
    ],
)
def test_what_up_refuses_leaves_nothing(refused: Refused, args: list[str], words: str) -> None:
    assert words in refused("up", "--dir", "c", *args)


# --- processes ----------------------------------------------------------------------------------


@pytest.mark.parametrize("on_sigint", [signal.default_int_handler, signal.SIG_IGN])  # as after `&`
def test_sigterm_breaks_into_no_task_of_up(on_sigint: Any) -> None:
    from ringleader.cli.cluster.up import _signals_interrupt

    went_on = []

    async def task() -> None:
        signal.raise_signal(signal.SIGTERM)
        went_on.append(True)
        await asyncio.sleep(60)

    before = signal.signal(signal.SIGINT, on_sigint)
    try:
        with _signals_interrupt(), pytest.raises(KeyboardInterrupt):
            asyncio.run(task())
    finally:
        signal.signal(signal.SIGINT, before)
    assert went_on


@pytest.mark.ci
def test_up_runs_shows_and_stops(
    start: Callable[..., Any], base_port: int, tmp_path: Path, run: Run, fakes: None
) -> None:
    # Wide enough for a table whose figures take more room on a slow machine.
    path = f"{FAKE}:{Path(local.__file__).parents[2]}"
    env = {**os.environ, "PYTHONPATH": path, "COLUMNS": "160"}
    process = start("-m", "ringleader", "up", "--dir", "c", "--base-port", str(base_port), env=env)
    lines = []
    for line in process.stdout:
        lines.append(line.decode())
        if "ringleader status" in lines[-1]:
            break
    text = "".join(lines)
    for words in ("Ready after", "eu-1", f"redis-cli -c -p {base_port}", "linearizable"):
        assert words in text, text
    assert f"In a browser: http://127.0.0.1:{base_port + 200}/" in text
    assert f"The lock service: 127.0.0.1:{base_port + 300},127.0.0.1:{base_port + 301}," in text
    seen = json.loads(run("status", "--dir", "c", "--json").stdout)
    assert [node["name"] for node in seen["nodes"]] == ["eu-1", "us-1", "ap-1"]
    assert all(node["alive"] for node in seen["nodes"])
    assert {"id", "replicas", "leader", "term", "commit", "applied", "lag"} <= set(
        seen["shards"][0]
    )
    # A second one is refused, and a node that dies is reported.
    again = start("-m", "ringleader", "up", "--dir", "c", env=env)
    _, error = again.communicate(timeout=30)
    assert again.returncode == 2
    assert b"already running, under process %d" % process.pid in error
    os.kill(seen["nodes"][1]["pid"], signal.SIGKILL)
    for line in process.stdout:
        lines.append(line.decode())
        if "To start it again" in lines[-1]:
            break
    assert lines[-3:-1] == ["us-1 ended by signal SIGKILL.\n", "Its log is c/logs/us-1.log.\n"]
    words = shlex.split(lines[-1].removeprefix("To start it again: "))
    assert os.path.isabs(words[0])
    assert words[-5:] == ["serve", "--dir", os.path.abspath("c"), "--node", "us-1"]
    assert run("status", "--dir", "c").exit_code == 0
    result = run("status", "--dir", "c", "--check")
    assert result.exit_code == 1
    assert "no answer" in result.stdout
    process.send_signal(signal.SIGTERM)
    out, error = process.communicate(timeout=30)
    assert process.returncode == 0, error
    assert b"Stopped." in out
    assert not error
    assert (tmp_path / "c" / "logs" / "eu-1.log").read_text("utf-8") == "stopped well\n"
    ours = [path for path in (tmp_path / "c").rglob("*") if path.name != "data"]
    assert len(ours) > 10
    assert [path for path in (tmp_path / "c", *ours) if path.stat().st_mode & 0o077] == []
    with pytest.raises(ProcessLookupError):
        os.kill(seen["nodes"][0]["pid"], 0)


@pytest.mark.ci
def test_up_prints_one_line_of_json(start: Callable[..., Any], base_port: int, fakes: None) -> None:
    env = {**os.environ, "PYTHONPATH": f"{FAKE}:{Path(local.__file__).parents[2]}"}
    args = ("up", "--json", "--dcs", "eu", "--replicas", "1", "--base-port", str(base_port))
    process = start("-m", "ringleader", *args, env=env)
    (node,) = json.loads(process.stdout.readline())["nodes"]
    assert (node["port"], node["alive"]) == (base_port, True)
    for line in process.stderr:
        if b"ringleader status" in line:
            break
    process.terminate()
    assert (process.communicate(timeout=60)[0], process.returncode) == (b"", 0)


def greeting(process: subprocess.Popen[bytes]) -> list[str]:
    """What `up` prints at its start."""
    lines = map(bytes.decode, process.stdout or ())
    return list(takewhile(lambda line: "ringleader status" not in line, lines))


@pytest.mark.soak
def test_up_prints_a_line_that_takes_a_lock(start: Callable[..., Any], base_port: int) -> None:
    """With real nodes, and a window that is narrower than the line."""
    env = {**os.environ, "PYTHONPATH": str(Path(local.__file__).parents[2]), "COLUMNS": "60"}
    process = start("-m", "ringleader", "up", "--dir", "c", "--base-port", str(base_port), env=env)
    (line,) = (each for each in greeting(process) if "ringleader lock" in each)
    done = subprocess.run(shlex.split(line), cwd="/", capture_output=True, timeout=60, check=False)
    assert done.stdout.strip() == b"working", done.stderr
    process.terminate()
    assert process.wait(60) == 0


@pytest.mark.ci
def test_the_directory_of_an_earlier_up_gets_no_lock_service(
    start: Callable[..., Any], base_port: int, tmp_path: Path, run: Run
) -> None:
    lines = local.cluster_file_text(local.Options(base_port=base_port)).splitlines(keepends=True)
    earlier = "".join(line for line in lines if "locks" not in line)
    (tmp_path / "cluster.toml").write_text(earlier, encoding="utf-8")
    env = {**os.environ, "PYTHONPATH": f"{FAKE}:{Path(local.__file__).parents[2]}"}
    process = start("-m", "ringleader", "up", "--dir", ".", env=env)
    assert "ringleader lock" not in "".join(greeting(process))
    result = run("status", "--dir", ".", "--check", "--json", "--timeout", "60")
    assert (result.exit_code, json.loads(result.stdout)["locks"]) == (0, None)
    assert (tmp_path / "cluster.toml").read_text("utf-8") == earlier
    process.terminate()
    assert process.wait(60) == 0


@pytest.mark.ci
def test_a_node_that_fails_at_the_start_ends_up(
    start: Callable[..., Any], base_port: int, fakes: None
) -> None:
    env = {
        **os.environ,
        "PYTHONPATH": f"{FAKE}:{Path(local.__file__).parents[2]}",
        "FAKE_NODE_FAILS": "us-1",
    }
    process = start("-m", "ringleader", "up", "--dir", "c", "--base-port", str(base_port), env=env)
    out, _ = process.communicate(timeout=60)
    assert process.returncode == 1
    assert b"us-1 ended with exit code 3" in out
    assert b"the reason why" in out


def test_taken_ports_are_named_before_anything_starts(
    tmp_path: Path, base_port: int, refused: Refused
) -> None:
    local.prepare(tmp_path / "c", local.Options(base_port=base_port))
    (tmp_path / "c" / "up.lock").touch()
    with socket.create_server(("127.0.0.1", base_port + 101)):
        words = refused("up", "--dir", "c")
    assert f"127.0.0.1:{base_port + 101} (us-1's peer_port): Address already in use" in words
    assert "--base-port" not in words  # an existing cluster would refuse it
    assert "choose other ports in c/cluster.toml" in words


@pytest.mark.ci
def test_nodes_end_when_up_is_killed(
    start: Callable[..., Any], base_port: int, tmp_path: Path, fakes: None
) -> None:
    # Wide enough for a table whose figures take more room on a slow machine.
    path = f"{FAKE}:{Path(local.__file__).parents[2]}"
    env = {**os.environ, "PYTHONPATH": path, "COLUMNS": "160"}
    process = start("-m", "ringleader", "up", "--dir", "c", "--base-port", str(base_port), env=env)
    for line in process.stdout:
        if b"Ready after" in line:
            break
    pids = local.running_pids(tmp_path / "c")
    assert len(pids) == 3
    process.kill()
    process.wait()
    for _ in range(200):
        if not local.running_pids(tmp_path / "c"):
            return
        time.sleep(0.05)
    pytest.fail("nodes are left")


@pytest.mark.ci
def test_nodes_are_restarted_and_the_stubborn_killed(
    cluster: tuple[local.LocalCluster, Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    running, directory = cluster
    first = running.pids()["us-1"]
    with pytest.raises(LocalClusterError, match=f"is already running, as process {first}"):
        running.start_node("us-1")
    running.signal("us-1", signal.SIGKILL)
    running.processes["us-1"].wait(10)
    assert running.ended() == {"us-1": -signal.SIGKILL}
    monkeypatch.setenv("FAKE_NODE_STUBBORN", "us-1")
    running.start_node("us-1")
    wait_until_serving(running)
    assert running.stop(5.0) == ["us-1"]
    assert local.running_pids(directory) == {}
    assert running.stop() == []


def test_serve_checks_before_it_starts(
    tmp_path: Path, refused: Refused, run: Run, fakes: None
) -> None:
    local.prepare(tmp_path / "c", local.Options())
    file = str(tmp_path / "c" / "cluster.toml")
    unknown = refused("serve", "--config", file, "--node", "eu1")
    assert "no node 'eu1' (did you mean 'eu-1'?)" in unknown
    assert "was added later, mount its disk" in unknown
    assert "No such file" in refused("serve", "--config", "none.toml", "--node", "a")
    result = run("serve", "--config", file, "--node", "eu-1", "--check")
    assert result.exit_code == 0
    assert "1 shard by raft; eu-1 holds 1 of them" in result.stdout
    assert not (tmp_path / "c" / "data").exists()
    config = load_config(file)
    config.check_identity(config.directory("eu-1"), "eu-1")
    assert "the node was 'eu-1', now it is 'us-1'" in refused(
        *("serve", "--config", file, "--node", "us-1", "--check"),
        *("--dir", str(config.directory("eu-1"))),
    )
    with open(file, "a", encoding="utf-8") as added:
        added.write('[tls]\ncert = "cluster.toml"\nkey = "cluster.toml"\nclients = true\n')
    assert "cannot be used" in refused("serve", "--config", file, "--node", "eu-1", "--check")


def test_open_files_are_allowed_for(monkeypatch: pytest.MonkeyPatch, capsys: Any) -> None:
    import resource

    from ringleader.cli.cluster.serve import _allow_open_files

    limits, made = [(1024, 5000)], []
    monkeypatch.setattr(resource, "getrlimit", lambda which: limits[0])
    monkeypatch.setattr(resource, "setrlimit", lambda which, pair: made.append(pair))
    assert _allow_open_files(1000) == 1000
    assert _allow_open_files(3000) == 3000
    assert made == [(3000, 5000)]
    assert _allow_open_files(9000) == 5000
    assert made[1:] == [(5000, 5000)]
    limits[0] = (1024, resource.RLIM_INFINITY)
    assert _allow_open_files(9000) == 9000
    assert made[2:] == [(9000, resource.RLIM_INFINITY)]
    assert capsys.readouterr().err == ""


def test_a_low_limit_of_files_lowers_that_of_clients(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: Any
) -> None:
    from ringleader.cli.cluster import serve

    config = local.prepare(tmp_path / "c", local.Options())
    monkeypatch.setattr(serve, "_allow_open_files", lambda wanted: wanted)
    assert serve._with_files(config) is config
    monkeypatch.setattr(serve, "_allow_open_files", lambda wanted: 1000)
    others = serve.OTHER_FILES + 4 * len(config.nodes)
    shared = serve._with_files(config)
    assert shared.limits.clients_max + shared.locks.clients_max == 1000 - others
    assert serve._with_files(replace(config, locks=None)).limits.clients_max == 1000 - others
    assert "serves at most 732 clients, not the 10000" in capsys.readouterr().err
    monkeypatch.setattr(serve, "_allow_open_files", lambda wanted: 50)
    assert serve._with_files(config).limits.clients_max == 1


@pytest.mark.ci
def test_upgrade_tells_who_is_missing(
    cluster: tuple[local.LocalCluster, Path], run: Run, refused: Refused
) -> None:
    """The fakes say nothing of levels, as nodes of the first release."""
    running, directory = cluster
    result = run("cluster", "upgrade", "--dir", str(directory))
    assert result.exit_code == 0
    assert "Level 1 is active on all nodes." in result.stdout
    running.signal("us-1", signal.SIGKILL)
    running.processes["us-1"].wait(10)
    for options in ([], ["--finish"]):
        result = run("cluster", "upgrade", "--dir", str(directory), *options)
        assert result.exit_code == 1
        assert "us-1 does not answer" in result.stdout
        assert "Not yet: level 1 needs all nodes to be up" in result.stdout
    assert "no cluster was found" in refused("cluster", "upgrade")
    assert "create a cluster" in refused("cluster", "upgrade", "--dir", "none")


def test_status_of_nothing(run: Run, refused: Refused, tmp_path: Path, base_port: int) -> None:
    assert "create a cluster" in refused("status", "--dir", "none")
    assert "no cluster was found" in refused("status")
    local.prepare(tmp_path / "c", local.Options(base_port=base_port))
    result = run("status", "--config", "c/cluster.toml", "--json")
    assert result.exit_code == 0
    seen = json.loads(result.stdout)
    assert set(seen) == {
        "outlook",
        "nodes", "shards", "databases", "locks", "leaderless", "serving", "group_problems",
        "problems",
        "warnings",
    }  # fmt: skip
    assert [node["alive"] for node in seen["nodes"]] == [False] * 3
    assert [shard["leader"] for shard in seen["shards"]] == [None]


def test_answers_are_put_together(tmp_path: Path) -> None:
    config = local.prepare(tmp_path, local.Options(shards=1))

    def says(role: str, term: int, commit: int, **more: Any) -> Any:
        shard = {"id": 0, "role": role, "term": term, "commit": commit, "applied": commit, **more}
        return {"ready": True, "shards": [shard]}

    answers = {
        "eu-1": says("leader", 3, 9),  # deposed, and does not know
        "us-1": says("leader", 4, 12, lag={"eu-1": 3, "ap-1": 1}),
        "ap-1": "no answer within 2 s",
    }
    shard = merge_statuses(config, answers)["shards"][0]
    assert (shard["leader"], shard["term"], shard["commit"]) == ("us-1", 4, 12)
    assert shard["lag"] == {"eu-1": 3, "ap-1": 1}
    answers["us-1"] = says("follower", 3, 11)
    answers["eu-1"] = says("follower", 3, 9)
    shard = merge_statuses(config, answers)["shards"][0]
    assert (shard["leader"], shard["commit"], shard["lag"]) == (None, 11, {"eu-1": 2})
    assert merge_statuses(config, answers)["nodes"][2]["trouble"] == "no answer within 2 s"


def test_a_node_whose_disk_hangs_is_not_well(tmp_path: Path) -> None:
    config = replace(local.prepare(tmp_path, local.Options(shards=1)), locks=None)
    well: dict[str, Any] = {
        "ready": True,
        "shards": [{"id": 0, "role": "leader", "leader": "us-1"}],
    }
    answers: Any = dict.fromkeys(("eu-1", "us-1", "ap-1"), well)
    assert merge_statuses(config, answers)["serving"]
    answers["eu-1"] = well | {"disk_warning": "the disk has not answered for 7 s: log"}
    seen = merge_statuses(config, answers)
    assert not seen["serving"]
    assert [node["state"] for node in seen["nodes"]].count("disk hangs") == 1
    assert "the disk has not answered for 7 s: log" in [node["trouble"] for node in seen["nodes"]]


def test_status_waits_for_no_full_node_unless_it_also_checks(
    run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Raising memory_bytes_max takes a rolling restart, with `status --wait` after each node.
    config = replace(local.prepare(tmp_path, local.Options(shards=1)), locks=None)
    full = {"ready": True, "memory_full": True, "shards": [{"id": 0, "role": "leader"}]}

    async def seen(*_: object, **__: object) -> Any:
        return merge_statuses(config, dict.fromkeys(("eu-1", "us-1", "ap-1"), full))

    monkeypatch.setattr("ringleader.runtime.monitor.collect.collect_status", seen)
    waited = run("status", "--dir", str(tmp_path), "--wait", "1")
    assert (waited.exit_code, "-OOM" in waited.stdout) == (0, True)
    assert run("status", "--dir", str(tmp_path), "--check").exit_code == 1


def test_the_status_of_the_lock_service(tmp_path: Path) -> None:
    config = local.prepare(tmp_path, local.Options(shards=1))

    def says(leader: str | None, term: int = 2, **more: str) -> Any:
        locks = {"leader": leader, "term": term, "zxid": 9, "znodes": 1200, "sessions": 3, **more}
        return {"ready": True, "shards": [{"id": 0, "role": "leader"}], "locks": locks}

    answers = {"eu-1": says("eu-1", 1), "us-1": says("us-1"), "ap-1": says("us-1")}
    answers["us-1"]["name"] = "us-1"
    seen = merge_statuses(config, answers)
    assert seen["serving"]
    assert locks_lines(seen["locks"]) == (
        "lock service at 127.0.0.1:7300,127.0.0.1:7301,127.0.0.1:7302: "
        "leader us-1, znodes 1,200, sessions 3"
    )
    for answer, words in (
        (says(None), "it knows no leader"),
        (says(None, waiting="ap-1 is not connected"), "ap-1 is not connected"),
        (says("us-1", failed="no space"), "no space"),
        ("refused", "no answer"),
    ):
        seen = merge_statuses(config, answers | {"eu-1": answer})
        assert not seen["serving"]
        assert locks_lines(seen["locks"]).endswith(f"eu-1: {words}")


@pytest.mark.soak
def test_reads_are_timed_in_each_datacenter(
    cluster: tuple[local.LocalCluster, Path],
) -> None:
    from ringleader.cli.cluster.read_probes import ReadProbes
    from ringleader.cli.cluster.up import _view

    running, _ = cluster

    async def use() -> None:
        probes = ReadProbes(running.config)
        await probes.run()
        assert all(stale and strong for stale, strong in probes.times.values())
        running.signal("us-1", signal.SIGKILL)
        running.processes["us-1"].wait(10)
        await probes.run()  # on connections that are lost
        assert probes.times["us"] == (None, None)
        assert None not in probes.times["ap"]
        seen = await collect_status(running.config)
        out = console()
        with out.capture() as captured:
            out.print(_view(running, seen, probes))
        assert "no answer" in captured.get()
        assert "0 of 1" in captured.get()
        await probes.close()

    asyncio.run(use())


@pytest.mark.ci
def test_another_node_at_the_port_is_told(
    cluster: tuple[local.LocalCluster, Path],
) -> None:
    _, directory = cluster
    text = (directory / "cluster.toml").read_text("utf-8").replace('"us-1"', '"us-9"')
    moved = directory / "moved.toml"
    moved.write_text(text, encoding="utf-8")
    seen = asyncio.run(collect_status(load_config(moved)))
    assert "is another node, 'us-1'" in seen["nodes"][1]["trouble"]


# --- the load -----------------------------------------------------------------------------------


@pytest.mark.ci
def test_bench_loads_and_counts(
    cluster: tuple[local.LocalCluster, Path], run: Run, fakes: None
) -> None:
    _, directory = cluster
    result = run(
        "bench", "--dir", str(directory), "--requests", "3000", "--clients", "7",
        "--pipeline", "3", "--processes", "2", "--mix", "set=1,get=2,readonly=1", "--fill",
        "--keys", "50", "--json",
    )  # fmt: skip
    assert result.exit_code == 0, result.output
    told = json.loads(result.stdout)
    assert told["errors"] == {}
    assert 3000 <= told["kinds"]["all"]["count"] <= 3000 + 7 * 3
    assert set(told["kinds"]) == {"set", "get", "readonly", "all"}
    everything = told["kinds"]["all"]
    assert sum(count for _, count in everything["histogram"]) == everything["count"]
    assert everything["p50_ms"] <= everything["p99.9_ms"] <= everything["max_ms"]
    assert "password" not in told["plan"]


@pytest.mark.soak
def test_bench_with_a_rate_and_straight_to_leaders(
    cluster: tuple[local.LocalCluster, Path], run: Run, fakes: None
) -> None:
    running, _ = cluster
    port = running.config.nodes[0].port
    result = run(
        "bench", "--at", f"127.0.0.1:{port}", "--cluster", "--seconds", "0.5", "--rate", "200",
        "--clients", "4", "--json",
    )  # fmt: skip
    assert result.exit_code == 0, result.output
    assert 50 <= json.loads(result.stdout)["kinds"]["all"]["count"] <= 110
    result = run("bench", "--at", f"127.0.0.1:{port}", "--requests", "10")
    assert "p99.9" in result.stdout


@pytest.mark.parametrize(
    ("args", "words"),
    [
        (["--mix", "put=1"], "'put' is not one of set, get, readonly"),
        (["--mix", "set=-1"], "invalid weight '-1'"),
        (["--mix", "set=0"], "all weights are 0"),
        (["--at", "host"], "write HOST:PORT"),
        (["--at", "a:1", "--dir", "d"], "Give only one of"),
        (["--password-env", "RINGLEADER_NONE"], "is not set"),
        (["--config", "none.toml"], "No such file"),
    ],
)
def test_what_bench_refuses(refused: Refused, args: list[str], words: str) -> None:
    assert words in refused("bench", *args)


@pytest.mark.parametrize("command", [["bench", "--dir", "c"], ["up"], ["status", "--dir", "c"]])
def test_without_their_packages(
    refused: Refused,
    without: Callable[[str], None],
    monkeypatch: pytest.MonkeyPatch,
    command: list[str],
) -> None:
    """They say which extra brings them, before anything is started."""
    for module in (
        "cli.cluster.bench",
        "cli.cluster.load",
        "cli.cluster.resp",
        "cli.cluster.up",
        "cli.cluster.status",
        "runtime.monitor.collect",
    ):
        package, _, name = f"ringleader.{module}".rpartition(".")
        monkeypatch.delitem(sys.modules, f"{package}.{name}", raising=False)
        if package in sys.modules:
            monkeypatch.delattr(sys.modules[package], name, raising=False)
    for package in ("hiredis", "msgspec"):
        without(package)
    assert 'pip install "ringleader[node]"' in refused(*command)


@pytest.mark.ci
def test_bench_needs_somebody(refused: Refused, base_port: int) -> None:
    assert "the benchmark cannot start" in refused("bench", "--at", f"127.0.0.1:{base_port}")


def test_a_stall_is_seen_by_every_command_that_was_due(tmp_path: Path) -> None:
    """A server that says nothing for a while: with a rate, the wait of all is counted."""

    class Stalling(asyncio.Protocol):
        chunks = 0

        def connection_made(self, transport: Any) -> None:
            self.transport = transport

        def data_received(self, data: bytes) -> None:
            loop = asyncio.get_running_loop()
            Stalling.chunks += 1
            if Stalling.chunks == 2:  # after the greeting
                loop.call_later(0.5, self.transport.write, b"+OK\r\n")
            else:
                self.transport.write(b"+OK\r\n")

    async def timed(rate: float) -> Histogram:
        Stalling.chunks = 0
        loop = asyncio.get_running_loop()
        server = await loop.create_server(Stalling, "127.0.0.1", 0)
        address = server.sockets[0].getsockname()
        load = LoadGenerator(
            BenchPlan(nodes=[address], mix={"set": 1}, requests=100, rate=rate, seconds=0)
        )
        await load.ready()
        result = await load.run(lambda said: None)
        server.close()
        assert not result.errors
        return result.histograms["set"]

    assert asyncio.run(timed(0)).quantile_us(0.9) < 100_000
    late = asyncio.run(timed(100))
    assert late.count == 100
    assert late.quantile_us(0.5) < 100_000
    assert late.quantile_us(0.6) > 50_000  # 50 were due in the half second
    assert 400_000 < late.quantile_us(0.99) < 700_000


@pytest.mark.parametrize("asked", [{}, {"password": "x"}, {"fill": True, "fill_keys": 5}])
def test_a_bench_that_may_do_nothing_fails_at_once(asked: dict[str, Any]) -> None:
    class Strict(asyncio.Protocol):
        def connection_made(self, transport: Any) -> None:
            self.transport = transport

        def data_received(self, data: bytes) -> None:
            kind = b"-WRONGPASS no" if b"AUTH" in data else b"-NOAUTH Authentication required."
            self.transport.write((kind + b"\r\n") * data.count(b"*"))

    async def main() -> None:
        server = await asyncio.get_running_loop().create_server(Strict, "127.0.0.1", 0)
        load = LoadGenerator(BenchPlan(nodes=[server.sockets[0].getsockname()], **asked))
        with pytest.raises(RespError, match="WRONGPASS" if "password" in asked else "NOAUTH"):
            await load.ready()
        server.close()

    asyncio.run(main())


def test_commands_that_are_refused_are_not_done() -> None:
    class Half(asyncio.Protocol):
        def connection_made(self, transport: Any) -> None:
            self.transport = transport

        def data_received(self, data: bytes) -> None:
            if b"PING" in data:
                self.transport.write(b"+PONG\r\n")
            else:
                self.transport.write(b"+OK\r\n-TRYAGAIN later\r\n")

    async def main() -> None:
        server = await asyncio.get_running_loop().create_server(Half, "127.0.0.1", 0)
        address = server.sockets[0].getsockname()
        load = LoadGenerator(
            BenchPlan(nodes=[address], mix={"set": 1}, pipeline=2, requests=100, seconds=0)
        )
        await load.ready()
        result = await load.run(lambda said: None)
        server.close()
        assert result.errors == {"TRYAGAIN": 50}
        assert result.histograms["set"].count == 50

    asyncio.run(main())


@pytest.mark.ci
def test_who_owns_what_is_asked_of_who_answers(
    cluster: tuple[local.LocalCluster, Path], base_port: int
) -> None:
    running, _ = cluster
    node = running.config.nodes[1]
    nodes = [("127.0.0.1", base_port + 50), (node.host, node.port)]
    owners = asyncio.run(owners_of(BenchPlan(nodes=nodes)))
    assert owners == [[(node.host, node.port)]] * 16384
    with pytest.raises(OSError, match="no node returned the slot map"):
        asyncio.run(owners_of(BenchPlan(nodes=nodes[:1])))


@given(st.lists(st.tuples(st.integers(0, 2**37), st.integers(1, 5)), min_size=1, max_size=40))
def test_quantiles_are_right_to_a_64th(values: list[tuple[int, int]]) -> None:
    histogram, other = Histogram(), Histogram()
    for at, (us, count) in enumerate(values):
        (histogram if at % 2 else other).add(us, count)
    histogram.merge(Histogram.from_list(json.loads(json.dumps(other.to_list()))))
    every = sorted(us for us, count in values for _ in range(count))
    assert histogram.count == len(every)
    assert histogram.total_us == sum(every)
    for share in (0.0, 0.5, 0.9, 0.999, 1.0):
        exact = every[max(0, -(-int(share * 1000) * len(every) // 1000) - 1)]
        if exact < 2**36:
            assert exact <= histogram.quantile_us(share) <= exact * (1 + 1 / 64) + 1
    assert histogram.quantile_us(1.0) == every[-1] or every[-1] >= 2**36


@pytest.mark.ci
def test_buckets_follow_each_other() -> None:
    histogram = Histogram()
    last = -1
    for us in range(5000):
        histogram.add(us)
        at = max(i for i, count in enumerate(histogram.counts) if count)
        assert at in {last, last + 1}
        assert us <= upper_us(at)
        assert at == 0 or us > upper_us(at - 1)
        last = at


def test_children_run_this_ringleader() -> None:
    from ringleader.node import child

    found = subprocess.run(
        [sys.executable, "-c", "import ringleader; print(ringleader.__file__)"],
        env=child.environment(), capture_output=True, encoding="utf-8", check=True, cwd="/",
    )  # fmt: skip
    import ringleader

    assert Path(found.stdout.strip()) == Path(ringleader.__file__).resolve()
