"""A disk whose writes neither return nor fail: the lead goes elsewhere, and the node says why."""

import json
import os
import shutil
import subprocess
import sys
import time
from pathlib import Path

import pytest
from cluster.history import Load
from cluster.pages import get
from cluster.processes import Cluster, Node, wait_until

pytestmark = pytest.mark.soak

SOURCE = Path(__file__).with_name("hanging_disk.c")
#: Above that of an election or two; a busy machine takes its time.
MOVE_SECONDS_MAX = 10.0


class Disks:
    """What makes the disks of a cluster's nodes hang."""

    def __init__(self, folder: Path, library: Path) -> None:
        self.folder = folder
        self.environment = {"LD_PRELOAD": str(library), "HANG_DIR": str(folder)}

    def hang(self, node: Node) -> None:
        assert node.process is not None
        (self.folder / str(node.process.pid)).touch()

    def go_on(self, node: Node) -> None:
        assert node.process is not None
        (self.folder / str(node.process.pid)).unlink()


@pytest.fixture
def disks(tmp_path: Path) -> Disks:
    compiler = shutil.which("gcc") or shutil.which("cc")
    if not sys.platform.startswith("linux") or compiler is None:
        pytest.skip("a C compiler, and Linux, make a disk hang")
    library = tmp_path / "hanging_disk.so"
    subprocess.run(
        [compiler, "-shared", "-fPIC", "-O1", "-o", str(library), str(SOURCE), "-ldl"], check=True
    )
    folder = tmp_path / "hanging"
    folder.mkdir()
    return Disks(folder, library)


def writes(cluster: Cluster, name: str, key: str) -> bool:
    """Whether a write through this node is acknowledged soon."""
    with cluster.connect(name, seconds=1.0) as connection:
        return bool(connection.call("SET", key, "v") == b"OK")


def test_the_lead_leaves_a_disk_that_hangs(tmp_path: Path, disks: Disks, consensus: str) -> None:
    settings = {"consensus": consensus, "shards": 2}
    with Cluster(tmp_path / "c", settings=settings, environment=disks.environment) as cluster:
        cluster.start()
        assert cluster.call("eu-2", "SET", "k", "before") == b"OK"
        name = cluster.leader("k")
        others = [other for other in cluster.nodes if other != name]
        leader = cluster.nodes[name]
        disks.hang(leader)
        began = time.monotonic()
        for other in others:
            wait_until(
                lambda other=other: writes(cluster, other, "k"),  # type: ignore[misc]
                f"{other} takes writes again",
                MOVE_SECONDS_MAX,
            )
            assert cluster.call(other, "GET", "k") == b"v"
        print(f"writes go on after {time.monotonic() - began:.2f} s")
        assert cluster.leader("k", asked=others[0]) != name
        # As a proxy the node still serves.
        assert cluster.call(name, "GET", "k") == b"v"

        said = "the disk has not answered for"
        wait_until(lambda: said in get(cluster, name, "/health")[1], "/health says so")
        assert get(cluster, name, "/health")[0] == 503
        assert get(cluster, others[0], "/health")[0] == 200
        status = json.loads(get(cluster, name, "/status")[1])
        assert str(leader.directory / "log") in status["disk_warning"]
        assert status["disk_silent_s"] >= 1
        page = get(cluster, name, "/metrics")[1]
        (line,) = [it for it in page.splitlines() if it.startswith("ringleader_disk_silent_sec")]
        assert float(line.split()[1]) >= 1
        shown = subprocess.run(
            [
                *(sys.executable, "-m", "ringleader", "status"),
                *("--config", str(cluster.config), "--check"),
            ],
            capture_output=True,
            encoding="utf-8",
            check=False,
            env=os.environ | {"COLUMNS": "200"},
        )
        assert shown.returncode == 1
        assert "disk hangs" in shown.stdout
        assert f"{name}: " in shown.stdout
        assert said in leader.log.read_text("utf-8")

        disks.go_on(leader)
        wait_until(lambda: get(cluster, name, "/health")[0] == 200, "the disk is back")
        assert "the disk answers again" in leader.log.read_text("utf-8")
        # It counts again: with another one down, it is needed.
        cluster.kill(others[0])
        wait_until(lambda: writes(cluster, others[1], "after"), "it takes part again")


def test_clients_lose_nothing_to_a_disk_that_hangs(tmp_path: Path, disks: Disks) -> None:
    with Cluster(tmp_path / "c", environment=disks.environment) as cluster:
        cluster.start()
        with Load(cluster, seed=5) as load:
            load.wait_for_progress()
            for seconds in (0.5, 3.0):
                leader = cluster.nodes[next(iter(cluster.leaders().values()))]
                disks.hang(leader)
                load.wait_for_progress()
                time.sleep(seconds)
                disks.go_on(leader)
                load.wait_for_progress()
            cluster.wait_ready()
        load.verify()
