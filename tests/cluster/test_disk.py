"""A disk that is full: nothing more is acknowledged, the node says so, and space helps."""

import os
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest
from cluster.processes import Cluster, wait_until
from support.needs import needs_root

pytestmark = pytest.mark.soak

#: Enough to start on, and little enough to fill.
DISK_MIB, MORE_MIB = 96, 512
VALUE = "x" * 100_000
FILL_SECONDS_MAX = 60.0


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Path]:
    """A small file system of its own, where the first node's data will be."""
    folder = tmp_path / "c" / "eu-1"
    folder.mkdir(parents=True)
    needs_root()
    done = subprocess.run(
        ["mount", "-t", "tmpfs", "-o", f"size={DISK_MIB}m", "tmpfs", str(folder)],
        capture_output=True,
        encoding="utf-8",
        check=False,
    )
    if done.returncode != 0:
        pytest.skip(f"No tmpfs can be mounted: {done.stderr.strip()}")
    yield folder
    subprocess.run(["umount", "--lazy", str(folder)], check=True)


def make_space(disk: Path) -> None:
    subprocess.run(["mount", "-o", f"remount,size={MORE_MIB}m", str(disk)], check=True)


def leave_free(disk: Path, free_bytes: int) -> None:
    """Another program takes the rest."""
    with (disk / "ballast").open("ab") as file, suppress(OSError):
        os.posix_fallocate(file.fileno(), file.tell(), shutil.disk_usage(disk).free - free_bytes)


def fill(cluster: Cluster) -> tuple[list[str], str]:
    """Write until that fails: the keys that were acknowledged, and what was said then."""
    acknowledged: list[str] = []
    until = time.monotonic() + FILL_SECONDS_MAX
    number = 0
    while time.monotonic() < until:
        try:
            with cluster.connect("eu-1", seconds=15) as connection:
                while time.monotonic() < until:
                    number += 1
                    reply = connection.call("SET", f"k{number}", f"{number}:{VALUE}")
                    if reply != b"OK":
                        return acknowledged, str(reply)
                    acknowledged.append(f"k{number}")
        except OSError as error:
            return acknowledged, repr(error)
    raise AssertionError(f"{len(acknowledged)} writes fit into {DISK_MIB} MiB")


@pytest.mark.ci
def test_one_node_with_a_full_disk(tmp_path: Path, disk: Path) -> None:
    with Cluster(tmp_path / "c", dcs={"eu": 1}, settings={"shards": 1}) as cluster:
        cluster.start()
        acknowledged, _ = fill(cluster)
        assert acknowledged

        def has_failed() -> bool:
            leave_free(disk, 0)
            # This command is never refused, and it fills the log.
            with suppress(OSError), cluster.connect("eu-1") as connection:
                connection.call("DEL", *["x" * 1000] * 1000)
            return "the disk failed" in cluster.nodes["eu-1"].log.read_text("utf-8")

        wait_until(has_failed, "the reserve is used up", step=0)
        assert cluster.nodes["eu-1"].process.wait(60) == 1, "it exits for its supervisor"
        said = cluster.nodes["eu-1"].log.read_text("utf-8").lower()
        assert "no space left" in said
        cluster.kill()
        make_space(disk)
        cluster.start()
        for key in acknowledged:
            value = cluster.call("eu-1", "GET", key)
            assert value == f"{key[1:]}:{VALUE}".encode(), f"{key} is lost"
        assert cluster.call("eu-1", "SET", "later", "v") == b"OK"


def test_a_full_disk_of_one_of_three(tmp_path: Path, disk: Path) -> None:
    """The others go on; with space, the node catches up."""
    with Cluster(tmp_path / "c", settings={"shards": 2}) as cluster:
        cluster.start()
        written: dict[str, str] = {}
        full = time.monotonic() + FILL_SECONDS_MAX
        log = cluster.nodes["eu-1"].log
        number = 0
        while "no space left" not in log.read_text("utf-8").lower():
            assert time.monotonic() < full, "the disk never fills up"
            for _ in range(20):
                number += 1
                if write(cluster, "eu-2", f"k{number}", f"{number}:{VALUE}"):
                    written[f"k{number}"] = f"{number}:{VALUE}"
        wait_until(lambda: write(cluster, "eu-2", "after", "v"), "the others go on")
        cluster.kill("eu-1")
        make_space(disk)
        cluster.start("eu-1")
        for key, value in written.items():
            assert cluster.call("eu-1", "GET", key) == value.encode(), f"{key} is lost"
        # It counts again: with another one down, it is needed.
        cluster.kill("eu-3")
        wait_until(lambda: write(cluster, "eu-2", "again", "v"), "it takes part again")


def test_a_node_whose_own_log_fills_its_disk_keeps_it_and_names_a_step_that_works(
    tmp_path: Path, disk: Path
) -> None:
    def said_at_exit() -> str:
        assert node.process.wait(60) == 1
        assert any((disk / "log").glob("*.log"))
        return node.log.read_text("utf-8").rpartition("--- life")[2]

    with Cluster(tmp_path / "c", settings={"shards": 1}) as cluster:
        cluster.start()
        cluster.healthy("eu-2")
        node, keys = cluster.nodes["eu-1"], [f"k{number}" for number in range(1200)]
        for key in keys:
            wait_until(partial(write, cluster, "eu-2", key, VALUE), "the others take writes")
        advice = f"move {disk / 'log'} to another disk"
        assert advice in said_at_exit()
        assert cluster.call("eu-2", "DEL", *keys[50:]) == 1150
        cluster.launch("eu-1")
        assert advice in said_at_exit()
        shutil.move(disk / "log", tmp_path / "moved")
        cluster.launch("eu-1")
        wait_until(lambda: "refetch is complete" in node.log.read_text("utf-8"), "it refetches")
        cluster.healthy("eu-1")
        cluster.kill("eu-3")
        wait_until(lambda: write(cluster, "eu-1", "again", "v"), "it takes part again")
        assert cluster.call("eu-1", "MGET", *keys[:51]) == [VALUE.encode()] * 50 + [None]


def test_writes_are_refused_while_a_majority_needs_a_nearly_full_disk(
    tmp_path: Path, disk: Path
) -> None:
    def replies(name: str) -> set[str]:
        with cluster.connect(name) as connection:
            connection.send(*(("SET", f"k{number}", "v") for number in range(20)))
            return {str(connection.reply()) for _ in range(20)}

    refused = {
        "OOM command not allowed: the disk of eu-1 is nearly full or has failed. "
        "`ringleader status` says which, and what to do"
    }
    make_space(disk)
    with Cluster(tmp_path / "c", settings={"shards": 3}) as cluster:
        cluster.start()
        log = cluster.nodes["eu-1"].log
        leave_free(disk, 100 * 2**20)
        wait_until(lambda: "the disk is nearly full" in log.read_text("utf-8"), "it notices")
        wait_until(lambda: replies("eu-1") == {"b'OK'"}, "two disks with room are enough")
        cluster.kill("eu-3")
        wait_until(lambda: replies("eu-1") == replies("eu-2") == refused, "writes are refused")
        wait_until(lambda: cluster.call("eu-1", "GET", "k0") == b"v", "reads go on")
        wait_until(lambda: cluster.call("eu-1", "DEL", "k0") in (0, 1), "so do deletions")
        (disk / "ballast").unlink()
        wait_until(lambda: replies("eu-2") == {"b'OK'"}, "space helps, without a restart")
        assert "the disk failed" not in log.read_text("utf-8")


@pytest.mark.ci
def test_a_node_frees_its_log_and_old_snapshots_without_any_write(
    tmp_path: Path, disk: Path
) -> None:
    make_space(disk)
    with Cluster(tmp_path / "c", dcs={"eu": 1}, settings={"shards": 2}) as cluster:
        cluster.start()
        cluster.call("eu-1", "SET", "{b}quiet", "v")
        for number in range(800):
            cluster.call("eu-1", "SET", f"{{a}}{number}", VALUE)
        cluster.call("eu-1", "DEL", *(f"{{a}}{number}" for number in range(800)))
        leave_free(disk, 40 * 2**20)
        wait_until(lambda: shutil.disk_usage(disk).free > 141 * 2**20, "the node frees its files")
        wait_until(lambda: write(cluster, "eu-1", "later", "v"), "it takes writes")
        assert cluster.call("eu-1", "GET", "{b}quiet") == b"v"


def write(cluster: Cluster, name: str, key: str, value: str) -> bool:
    """Whether a write through this node is acknowledged."""
    try:
        with cluster.connect(name) as connection:
            return bool(connection.call("SET", key, value) == b"OK")
    except OSError:
        return False
