"""Commands find their cluster by a flag, by RINGLEADER_DIR, in ./ringleader-data or in /etc."""

import pytest

from ringleader.cli.cluster import installed
from ringleader.cli.cluster.options import find_cluster
from ringleader.node import local

COMMANDS = [
    "status", "cluster status", "cluster upgrade", "cell ls", "backup saved", "bench",
    "serve --node eu-1", "up",
]  # fmt: skip


@pytest.fixture(autouse=True)
def no_variable(monkeypatch):
    monkeypatch.delenv("RINGLEADER_DIR", raising=False)


@pytest.mark.parametrize("command", COMMANDS)
def test_the_order(command, refused, tmp_path, monkeypatch):
    """Each cluster file is damaged, so the error tells which one was read."""
    for name in ("ringleader-data", "variable", "flag"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "cluster.toml").write_text("[", encoding="utf-8")
    assert "ringleader-data/cluster.toml" in refused(*command.split())
    monkeypatch.setenv("RINGLEADER_DIR", "variable")
    assert "variable/cluster.toml" in refused(*command.split())
    assert "flag/cluster.toml" in refused(*command.split(), "--dir", "flag")
    if command != "up":
        assert "flag/cluster.toml" in refused(*command.split(), "--config", "flag/cluster.toml")


@pytest.mark.parametrize("command", [each for each in COMMANDS if each not in ("up", "bench")])
def test_without_a_cluster_the_error_says_what_to_do(command, refused, monkeypatch):
    assert "Start one with `ringleader up`, or name one with --dir" in refused(*command.split())
    monkeypatch.setenv("RINGLEADER_DIR", "gone")
    assert "RINGLEADER_DIR is gone, but there is no such directory" in refused(*command.split())


def test_serve_lists_the_nodes_to_choose_from(refused, tmp_path):
    local.prepare(tmp_path / "ringleader-data", local.Options())
    assert "eu-1, us-1, ap-1" in refused("serve")


def test_up_does_not_write_into_the_directory_of_a_node(refused, tmp_path):
    (tmp_path / "identity.json").touch()
    assert "belongs to one node" in refused("up", "--dir", ".")


def test_a_deployed_cluster_is_found_by_its_file_and_then_by_its_node(run, tmp_path, monkeypatch):
    config = local.prepare(tmp_path / "etc", local.Options())
    monkeypatch.setattr(installed, "SETTINGS", tmp_path / "etc")
    assert find_cluster(None, None) == (None, str(tmp_path / "etc/cluster.toml"))
    assert "eu-1 holds" in run("serve", "--node", "eu-1", "--check").stdout
    config.check_identity(own := config.directory("eu-1"), "eu-1")
    (own / "admin.key").touch()
    assert find_cluster(None, None) == (str(own), None)
    own.rename(own.with_name("eu-1.old"))
    assert find_cluster(None, None)[0] is None
    (tmp_path / "ringleader-data").mkdir()
    assert find_cluster(None, None) == ("ringleader-data", None)
