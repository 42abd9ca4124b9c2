"""Real clusters with a password: who gets in, and what the admin key is good for."""

import base64
import shutil
import signal
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner
from cluster.processes import Cluster, Connection, Node, wait_until

from ringleader.cli.app import app
from ringleader.runtime.membership.map.effective import stored_map

pytestmark = pytest.mark.soak


class Locked(Cluster):
    """Each node has its own password file, as on its own machine."""

    def __init__(self, directory: Path) -> None:
        self.passwords: dict[str, list[str]] = {}
        super().__init__(directory, settings={"shards": 2, "timing": {"election_ms": 500}})
        for name in self.nodes:
            self.set_passwords(name, "apple")

    def set_passwords(self, name: str, *passwords: str) -> None:
        self.passwords[name] = list(passwords)
        (self.directory / f"{name}.password").write_text("\n".join(passwords), encoding="utf-8")
        self.write_config(**{"password_file": f"{name}.password"} if passwords else {})
        shutil.copy(self.config, self.directory / f"{name}.toml")

    def command(self, node: Node) -> list[str]:
        own = str(self.directory / f"{node.name}.toml")
        return [own if word == str(self.config) else word for word in super().command(node)]

    def connect(self, name: str, **more: object) -> Connection:
        connection = super().connect(name, **more)
        if passwords := self.passwords.get(name, ["apple"]):
            connection.call("AUTH", passwords[0])
        return connection

    def count(self, name: str, words: str) -> int:
        return self.nodes[name].log.read_text("utf-8").count(words)

    def restart(self, name: str, *options: str) -> None:
        self.stop(name)
        self.launch(name, options=options)
        self.wait_ready(name)
        self.healthy(name)

    def reload(self, name: str, *passwords: str) -> None:
        before = self.count(name, '"reloaded"')
        self.set_passwords(name, *passwords)
        self.signal(name, signal.SIGHUP)
        wait_until(lambda: self.count(name, '"reloaded"') > before, f"{name} has reloaded")

    def refuses_a_stranger_as(self, name: str) -> None:
        """Start a node without the password and without data under this name."""
        node, passwords = self.nodes[name], self.passwords[name]
        self.stop(name)
        aside = node.directory.rename(self.directory / "aside")
        before = self.count(name, "the cluster has a password")
        self.set_passwords(name)
        self.launch(name)
        wait_until(
            lambda: (
                self.count(name, "the cluster has a password") > before + 3
                or (node.directory / "admin.key").exists()
            ),
            "the stranger is refused",
        )
        self.stop(name)
        assert {file.name for file in node.directory.iterdir()}.isdisjoint(
            {"admin.key", "map.json"}
        )
        assert '"peers"' not in (node.directory / "identity.json").read_text("utf-8")
        shutil.rmtree(node.directory)
        aside.rename(node.directory)
        self.set_passwords(name, *passwords)


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Locked]:
    with Locked(tmp_path / "c") as made:
        yield made


def test_the_name_of_a_stopped_node_admits_nobody_without_the_password(cluster: Locked) -> None:
    cluster.start()
    cluster.healthy("eu-1")
    cluster.call("eu-1", "SET", "k", "v")
    cluster.refuses_a_stranger_as("eu-3")
    shutil.rmtree(cluster.nodes["eu-3"].directory)
    cluster.restart("eu-3", "--refetch")
    assert cluster.call("eu-3", "GET", "k") == b"v"


def test_a_password_is_changed_dropped_and_added_node_by_node(cluster: Locked) -> None:
    cluster.start()
    cluster.healthy("eu-3")
    cluster.stop("eu-3")  # it misses the change
    for passwords in (("apple", "berry"), ("berry",)):
        for name in ("eu-1", "eu-2"):
            cluster.reload(name, *passwords)
    cluster.start("eu-3")
    differs = "eu-3: the passwords of the user default differ"
    wait_until(
        lambda: (
            [differs in it for it in cluster.admin("eu-3", "status", codes=(0, 1))["problems"]]
            == [True]
        ),
        "the admin key admits eu-3, and its password is the only problem",
    )
    cluster.set_passwords("eu-3", "berry")
    cluster.stop("eu-3")
    shutil.rmtree(cluster.nodes["eu-3"].directory)
    cluster.restart("eu-3", "--refetch")  # only the reloaded password admits it
    for passwords in ((), ("cherry",)):
        for name in cluster.nodes:
            cluster.set_passwords(name, *passwords)
            cluster.restart(name)
    assert not any(cluster.count(name, '"reason": "password"') for name in cluster.nodes)


def test_a_restored_cluster_authenticates_and_has_another_key(
    cluster: Locked, tmp_path: Path
) -> None:
    def run(*words: object) -> None:
        result = CliRunner().invoke(app, [*map(str, words), "--config", str(cluster.config)])
        assert result.exit_code == 0, result.output

    cluster.start()
    cluster.healthy("eu-1")
    cluster.call("eu-1", "SET", "k", "v")
    former = copy_of_key(cluster, "eu-1", tmp_path / "former")
    run("backup", tmp_path / "backup")
    token = int(time.time())
    cluster.stop()
    for name, node in cluster.nodes.items():
        shutil.rmtree(node.directory)
        run("restore", tmp_path / "backup", "--node", name, "--token", token)
    cluster.start()
    cluster.healthy("eu-1")
    assert cluster.call("eu-2", "GET", "k") == b"v"
    assert is_refused(former)
    cluster.refuses_a_stranger_as("eu-3")


def copy_of_key(cluster: Locked, name: str, folder: Path) -> Path:
    folder.mkdir()
    shutil.copy(cluster.nodes[name].directory / "admin.key", folder)
    return folder


def says(folder: Path, *words: str) -> tuple[int, str]:
    result = CliRunner().invoke(app, ["cluster", *words, "--dir", str(folder)])
    return result.exit_code, result.output


def is_refused(folder: Path) -> bool:
    return all(
        code == 2 and "is out of date" in text
        for code, text in (says(folder, "status"), says(folder, "pause"))
    )


def test_a_rotation_ends_all_other_copies_and_a_stopped_node_returns(
    cluster: Locked, tmp_path: Path
) -> None:
    cluster.start()
    cluster.healthy("eu-3")
    used, other = (copy_of_key(cluster, "eu-1", tmp_path / name) for name in ("used", "other"))
    cluster.stop("eu-3")
    assert says(used, "rotate-key", "--dry-run")[0] == says(other, "resume")[0] == 0
    code, text = says(used, "rotate-key")
    assert (code, "the admin key is replaced" in text) == (0, True), text
    assert says(used, "resume")[0] == says(cluster.nodes["eu-2"].directory, "resume")[0] == 0
    assert is_refused(other)
    cluster.restart("eu-3")


def test_the_key_of_a_removed_node_stops_working(cluster: Locked, tmp_path: Path) -> None:
    cluster.start()
    cluster.healthy("eu-1")
    for name in ("eu-4", "eu-5"):
        cluster.join(name, "eu-1")
    cluster.admin("eu-1", "status", "--watch", codes=(0, 1))
    cluster.healthy("eu-5")
    cluster.stop("eu-5")  # it learns of its removal only when it returns
    cluster.admin("eu-1", "remove", "eu-5")
    cluster.healthy("eu-1")
    copy = copy_of_key(cluster, "eu-1", tmp_path / "copy")
    code, text = says(copy, "remove", "eu-4")
    assert (code, "eu-4 is removed" in text, "copy admin.key" in text) == (0, True, True), text
    cluster.launch("eu-5")
    key = stored_map(cluster.nodes["eu-1"].directory).head.key
    for name in ("eu-4", "eu-5"):
        node = cluster.nodes[name]
        wait_until(lambda node=node: not node.is_running, f"{name} learns that it was removed")
        assert name in stored_map(node.directory).removed
        assert is_refused(node.directory)
        for file in (path for path in node.directory.rglob("*") if path.is_file()):
            assert not any(form in file.read_bytes() for form in (key, base64.b64encode(key)))
    assert is_refused(copy)
