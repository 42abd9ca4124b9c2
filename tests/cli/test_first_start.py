"""What `up` leaves behind and prints when a start goes wrong."""

import json
import signal
import socket
from pathlib import Path

import pytest
import redis
from cluster.processes import wait_until
from support.ports import free_ports

from ringleader.cli.cluster import up
from ringleader.cli.cluster.first_start import StartAttempt
from ringleader.node import local, logtail


@pytest.fixture(scope="module")
def port():
    return free_ports(403)[0]


@pytest.fixture
def one_node(port, monkeypatch):
    """The arguments for a cluster of one node that only pretends."""
    monkeypatch.setenv("PYTHONPATH", str(Path(__file__).parent / "fake_nodes"))
    return "up", "--dir", "a/b", "--dcs", "eu", "--base-port", str(port)


def test_a_taken_port_leaves_nothing(refused, port):
    arguments = "up", "--dir", "a/b", "--base-port", str(port)
    with socket.create_server(("127.0.0.1", port)):
        assert "choose other ports with --base-port" in refused(*arguments)


@pytest.mark.ci
def test_a_node_that_fails_leaves_only_what_was_there(run, one_node, tmp_path, monkeypatch):
    (tmp_path / "a/b/data").mkdir(parents=True)
    (tmp_path / "a/b/data/notes").touch()
    before = set(tmp_path.rglob("*"))
    monkeypatch.setenv("FAKE_NODE_FAILS", "eu-1")
    result = run(*one_node)
    assert result.exit_code == 1
    assert "the reason why" in result.stdout
    assert set(tmp_path.rglob("*")) == before


def test_a_late_start_gives_reasons_and_an_interrupt_undoes_it(
    run, one_node, tmp_path, monkeypatch
):
    async def interrupt(*args):
        signal.raise_signal(signal.SIGINT)
        await up.asyncio.sleep(60)

    monkeypatch.setattr(up, "START_SECONDS", 0)
    monkeypatch.setattr(up, "_watch", interrupt)
    monkeypatch.setattr(local.LocalCluster, "start_node", lambda self, name: None)
    said = run(*one_node).stdout
    assert "Not all nodes are ready" in said
    assert "connection refused" in said
    assert "Ready" not in said
    assert not list(tmp_path.iterdir())


def test_the_data_of_a_cluster_that_lost_its_file_stays(tmp_path):
    (tmp_path / "data/eu-1").mkdir(parents=True)
    (tmp_path / "data/eu-1/log").touch()
    before = set(tmp_path.rglob("*"))
    with StartAttempt(tmp_path).prepared(local.Options()):
        pass
    assert set(tmp_path.rglob("*")) == before


def test_a_mount_point_stays_and_what_the_nodes_made_is_removed(tmp_path):
    (tmp_path / "data/eu-1/lost+found").mkdir(parents=True)
    before, start = set(tmp_path.rglob("*")), StartAttempt(tmp_path)
    with start.prepared(local.Options()) as config:
        for name in ("eu-1", "us-1"):
            (config.directory(name) / "log").mkdir(parents=True)
            (config.directory(name) / "log/spare").touch()
    assert (start.is_kept, set(tmp_path.rglob("*"))) == (False, before)


def test_a_cluster_stays_if_a_node_changed_earlier_files(tmp_path):
    (tmp_path / "data/eu-1").mkdir(parents=True)
    (tmp_path / "data/eu-1/log").touch()
    start = StartAttempt(tmp_path)
    with start.prepared(local.Options()):
        (tmp_path / "data/eu-1/log").write_bytes(b"more")
    assert start.is_kept
    assert (tmp_path / "cluster.toml").exists()


def test_a_cluster_that_another_up_runs_stays(tmp_path):
    with StartAttempt(tmp_path).prepared(local.Options()):
        other = local.lock(tmp_path)
    other.close()
    assert (tmp_path / "cluster.toml").exists()


@pytest.mark.ci
@pytest.mark.parametrize("command", ["GET k", "SET k v"])
def test_a_real_cluster_stays_only_if_a_client_wrote(command, port, tmp_path):
    def is_answered():
        try:
            with redis.Redis("127.0.0.1", port) as client:
                client.execute_command(*command.split())
        except redis.RedisError:
            return False
        return True

    folder, options = tmp_path / "c", local.Options(dcs=["eu"], shards=1, base_port=port)
    (folder / "data/eu-1").mkdir(parents=True)  # as a mount point is
    with (
        StartAttempt(folder).prepared(options) as config,
        local.LocalCluster(config, folder) as cluster,
    ):
        cluster.start()
        wait_until(is_answered, "the node answers")
    is_written = command.startswith("SET")
    assert (folder / "cluster.toml").exists() == is_written
    assert any((folder / "data/eu-1").iterdir()) == is_written


def test_a_log_is_shown_as_text(tmp_path):
    common = {"time": "2026-01-02T03:04:05.678Z", "node": "eu-1"}
    events = [
        {**common, "level": "info", "event": "serving"},
        {**common, "level": "error", "event": "failed", "why": "no\nspace"},
    ]
    lines = ["earlier", *map(json.dumps, events), "[1]", "Error: plain"]
    (tmp_path / "log").write_text("\n".join(lines), encoding="utf-8")
    shown = ["03:04:05 info: serving", "03:04:05 error: failed (why=no space)", *lines[-2:]]
    assert logtail.tail(tmp_path / "log", len("earlier\n")) == shown
    assert logtail.tail(tmp_path / "log", len("earlier\n"), only_problems=True) == shown[1:]
