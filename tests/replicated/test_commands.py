"""The command line on a cluster of members, and the store beside such a cluster."""

import json
import re
import sys
from dataclasses import replace
from pathlib import Path

import pytest
from click.testing import CliRunner, Result
from replicated.counter_nodes import add, node_of, running
from runtime.counter import CounterService, wait_for

from ringleader.cli import main
from ringleader.cli.app import app
from ringleader.errors import IdentityError
from ringleader.replicated.embedded import EmbeddedNode
from ringleader.replicated.settings import resolve
from ringleader.runtime.config.cluster_secret import random_bytes
from ringleader.runtime.datadir import level
from ringleader.runtime.datadir.identity import Identity


def run(*words: object, code: int = 0) -> Result:
    result = CliRunner().invoke(app, [*map(str, words)], catch_exceptions=False)
    assert result.exit_code == code, result.output
    return result


def test_secret_prints_a_new_secret() -> None:
    first, second = run("secret").stdout, json.loads(run("secret", "--json").stdout)["secret"]
    assert len(random_bytes(first)) == 20
    assert random_bytes(first) != random_bytes(second)


def test_secret_needs_no_click(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setitem(sys.modules, "ringleader.cli.app", None)
    monkeypatch.setattr(sys, "argv", ["ringleader", "secret"])
    with pytest.raises(SystemExit, match="0"):
        main()
    assert len(random_bytes(capsys.readouterr().out)) == 20


@pytest.mark.ci
def test_status_and_upgrade_need_only_the_peer_port(tmp_path: Path) -> None:
    at = ("--dir", tmp_path / "a")
    with running(tmp_path, "ab") as cluster:
        cluster.wait_for_map()
        seen = json.loads(run("status", *at, "--check", "--wait", 30, "--json").stdout)
        assert [(it["name"], it["ready"]) for it in seen["nodes"]] == [("a", True), ("b", True)]
        assert "is active on all nodes" in run("cluster", "upgrade", *at, "--finish").stdout
        assert cluster.nodes["b"].runtime.level.active == level.NEWEST
        for command in (["serve"], ["bench"]):
            assert "works only with the store" in run(*command, *at, code=2).stderr
        cluster.nodes["b"].stop()
        screen = run("status", *at, "--check", code=1).stdout
        assert "b is down" in screen
        assert re.search(r"commit\W+objects", screen)


@pytest.mark.soak
def test_add_replace_and_remove(tmp_path: Path) -> None:
    at = ("--dir", tmp_path / "a")
    with running(tmp_path) as cluster:
        add(cluster.nodes["a"], 1)
        cluster.wait_for_map()
        run("status", *at, "--wait", 30)
        assert 'me="d"' in run("cluster", "add", "d", "--weight", 2, *at).stdout
        assert cluster.start("d", "da", join=True).runtime.own.weight == 2
        assert "join=True" in run("cluster", "replace", "c", "e", *at).stdout
        cluster.start("e", "ea", join=True)
        assert cluster.nodes["c"].wait(60)
        assert "b is removed" in run("cluster", "remove", "b", *at).stdout
        status = json.loads(run("cluster", "status", "--watch", "--json", *at).stdout)
        assert sorted(it["name"] for it in status["nodes"]) == ["a", "d", "e"]
        assert add(cluster.nodes["e"], 1) == 2


@pytest.mark.ci
def test_a_member_without_an_address_is_explained(tmp_path: Path) -> None:
    for total in (1, 2):
        node = node_of(directory=tmp_path)
        node.start()
        assert add(node, 1) == total
        node.stop()
    assert "me= and members=" in run("status", "--dir", tmp_path, code=2).stderr


def test_the_store_refuses_the_directory_of_another_service(tmp_path: Path) -> None:
    store, other = (Identity(name, "raft", 1, (("a",),)) for name in ("shop", "objects/shop"))
    assert store.cluster_id != other.cluster_id
    other.claim(tmp_path, "a")
    with pytest.raises(IdentityError, match="service 'objects', and this program runs the store"):
        store.claim(tmp_path, "a")


@pytest.mark.ci
def test_nodes_of_two_services_refuse_each_other(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    class Unnamed(CounterService):
        name = ""

    with running(tmp_path, "ab") as cluster:
        cluster.nodes["b"].stop()
        members = {name: cluster.addresses[name] for name in "ab"}
        settings = resolve(me="b", members=members, directory=tmp_path / "store", **cluster.common)
        settings = replace(settings, config=replace(settings.config, name="default"))
        cluster.nodes["b"] = EmbeddedNode(settings, lambda: [Unnamed()])
        cluster.nodes["b"].start()
        for text in (
            "the store, not the service 'counter'",
            "the service 'counter', not the store",
        ):
            wait_for(lambda text=text: f"runs {text}" in caplog.text, text)
