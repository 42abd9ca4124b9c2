"""What a start does to files of before, and what one that fails says by its exit code."""

import configparser
import socket
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from cluster.processes import START_SECONDS_MAX, Cluster, Node
from support import deploy

from ringleader.storage.directory import locked

pytestmark = pytest.mark.soak

UNIT = deploy.PACKAGED / "ringleader@.service"
AGAIN, NEVER = 1, 2
#: Of the addresses for documentation (RFC 5737): no machine has it.
NOWHERE = "192.0.2.1"

Trouble = Callable[[Node], Iterator[None]]


def address_missing(node: Node) -> Iterator[None]:
    node.host = NOWHERE
    yield


def name_unknown(node: Node) -> Iterator[None]:
    node.host = "fe80::1%nosuch"
    yield


def port_taken(node: Node) -> Iterator[None]:
    with socket.create_server((node.host, node.port)):
        yield


def directory_in_use(node: Node) -> Iterator[None]:
    with locked(node.directory / "log"):
        yield


def foreign_data(node: Node) -> Iterator[None]:
    (node.directory / "identity.json").unlink()
    yield


def no_such_consensus(node: Node) -> Iterator[None]:
    file = node.directory.parent / "cluster.toml"
    file.write_text('consensus = "luck"\n' + file.read_text("utf-8"), encoding="utf-8")
    yield


@pytest.fixture(scope="module")
def begun(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """A node that has been there before, alone in its cluster."""
    with Cluster(tmp_path_factory.mktemp("start"), dcs={"eu": 1}) as cluster:
        cluster.start()
        assert set(cluster.stop().values()) == {0}
        yield cluster


def open_to_others(node: Node) -> list[Path]:
    """What users other than the node's may read, write or lock."""
    paths = [node.directory, *node.directory.rglob("*")]
    assert len(paths) >= 5
    return [path for path in paths if path.stat().st_mode & 0o077]


def test_a_node_keeps_its_data_to_itself(begun: Cluster) -> None:
    """A new one from the first byte on; of an older release's, it says once that it was open."""
    node = begun.nodes["eu-1"]
    assert open_to_others(node) == []
    for path in (node.directory, *node.directory.rglob("*")):
        path.chmod(0o755 if path.is_dir() else 0o644)
    for _ in range(2):
        begun.start()
        assert open_to_others(node) == []
        begun.stop()
    assert node.log.read_text("utf-8").count("other users of this machine had access") == 1


@pytest.mark.parametrize(
    ("trouble", "code", "words"),
    [
        (address_missing, AGAIN, f"'{NOWHERE}'"),
        (name_unknown, AGAIN, ""),
        (port_taken, AGAIN, "address already in use"),
        (directory_in_use, AGAIN, "another process"),
        (no_such_consensus, NEVER, "'luck' is not one of raft, paxos"),
        (foreign_data, NEVER, "not a node's directory"),
    ],
)
def test_what_may_pass_is_told_from_what_stays(
    begun: Cluster, trouble: Trouble, code: int, words: str
) -> None:
    node = begun.nodes["eu-1"]
    host = node.host
    with contextmanager(trouble)(node):
        if node.host != host:
            begun.write_config(tls={"peers": False})
        done = subprocess.run(
            begun.command(node), capture_output=True, encoding="utf-8", timeout=START_SECONDS_MAX
        )
    node.host = host
    begun.write_config()
    assert done.returncode == code, done.stderr
    last = done.stderr.splitlines()[-1]
    assert last.startswith("Error: ")
    assert words in last


def test_systemd_starts_it_again_unless_that_is_of_no_use() -> None:
    """The unit agrees with the codes above."""
    unit = configparser.RawConfigParser(strict=False)  # the last of a repeated key counts
    unit.read_string(UNIT.read_text(encoding="utf-8"))
    assert unit["Service"]["Restart"] == "on-failure"
    assert unit["Service"]["RestartPreventExitStatus"].split() == [str(NEVER)]
    assert unit["Service"]["ExecReload"] == "/bin/kill -HUP $MAINPID"
    # SIGHUP ends a node that is still importing its code, and systemd calls that a clean exit.
    assert unit["Service"]["RestartForceExitStatus"] == "SIGHUP"
    # An address may be missing for longer than five starts take.
    assert unit["Unit"]["StartLimitIntervalSec"] == "0"
