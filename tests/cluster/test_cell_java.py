"""ZooKeeper's own clients against three nodes: zkCli, and Curator's recipes."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from cluster.ensemble import Ensemble, java

pytestmark = pytest.mark.soak

#: Commands, and what they print.
DIALOG = [
    ("create /app one", "Created /app"),
    ("create -s -e /app/me-", "Created /app/me-0000000000"),
    ("create -c /app/box", "Created /app/box"),
    ("create -t 600000 /app/ttl", "Created /app/ttl"),
    ("get -w /app", "\none\n"),
    ("set -v 0 /app two", "type:NodeDataChanged path:/app"),
    ("set -v 0 /app three", "version No is not valid"),
    ("stat /app", "numChildren = 3"),
    ("ls /app", "[box, me-0000000000, ttl]"),
    ("getAllChildrenNumber /app", "\n3\n"),
    ("getEphemerals /", "[/app/me-0000000000]"),
    ("sync /", "Sync is OK"),
    ("addauth digest ann:secret\nwhoami", "digest: ann"),
    ("setAcl /app/box auth::ra\ngetAcl /app/box", "'digest,'ann:"),
    ("set /app/box no", "Insufficient permission : /app/box"),
    ("setquota -N 4 /app\nlistquota /app", "count=4,bytes=3"),
    ("create /app/more", "Quota has exceeded"),
    ("delquota /app\ncreate /app/more", "Created /app/more"),
    ("addWatch /app\ndelete /app/more", "type:NodeDeleted path:/app/more"),
    ("deleteall /app\nls /app", "Node does not exist: /app"),
]


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Ensemble]:
    java()
    with Ensemble(tmp_path_factory.mktemp("java")) as cluster:
        cluster.start()
        yield cluster


def test_zkcli(nodes: Ensemble) -> None:
    server = ("-server", f"127.0.0.1:{nodes.ports['eu-1']}")
    printed = subprocess.run(
        [*java("commons-cli"), "org.apache.zookeeper.ZooKeeperMain", *server],
        input="".join(f"{command}\n" for command, _ in DIALOG) + "sync /\nquit\n",
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        encoding="utf-8",
        timeout=300,
    ).stdout
    assert not [each for each in DIALOG if each[1] not in printed], printed


@pytest.mark.needs("javac", "/usr/share/java/curator-recipes.jar")
def test_curator(nodes: Ensemble) -> None:
    command = [
        *java("curator-client", "curator-framework", "curator-recipes", "guava"),
        str(Path(__file__).with_name("Recipes.java")),
        *(f"127.0.0.1:{nodes.ports[name]}" for name in ("eu-1", "eu-2")),
    ]
    with subprocess.Popen(command, 0, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        for wish in process.stdout:
            {b"kill\n": nodes.kill, b"start\n": nodes.start}[wish]("eu-1")
            process.stdin.write(b"\n")
    assert process.returncode == 0
    assert nodes.nodes["eu-1"].lives == 2
