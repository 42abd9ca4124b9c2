"""Directories that a release has left in the middle of a founding or a restore."""

import os
import re
import shutil
import subprocess
import sys
import time
from pathlib import Path

import pytest
from cluster.archives import COMMITS
from cluster.cells import CellCluster
from cluster.processes import wait_until
from cluster.releases import release

pytestmark = pytest.mark.soak

FOURTH, FIFTH, SIXTH = COMMITS[4], COMMITS[5], COMMITS[6]
#: The method of each release that takes the step after a stage.
STAGES = {
    "no-map-file": {FOURTH: "_enrol", FIFTH: "_adopt_map", SIXTH: "_adopt_map"},
    "no-map": {FOURTH: "_found", FIFTH: "_bootstrap_map", SIXTH: "_bootstrap_map"},
    "no-locks-in-the-map": {FOURTH: "_describe", FIFTH: "_describe", SIXTH: "_describe"},
}
SETTINGS = {"shards": 2, "locks": {}, "timing": {"election_ms": 600}}


def insert(path: Path, method: str, line: str) -> None:
    """Make a line the first of a release's method."""
    head = rf"(    def {method}\(self.*:\n)"
    text, count = re.subn(head, rf"\1        {line}\n", path.read_text("utf-8"))
    assert count == 1
    path.write_text(text, "utf-8")


def stopping_at(stage: str, commit: str, folder: Path) -> Path:
    """The code of a release whose founding never gets past a stage."""
    code = release(commit, folder)
    file = "node/steward.py" if commit == FOURTH else "runtime/agent_host.py"
    insert(code / "ringleader" / file, STAGES[stage][commit], "return False")
    return code


def use(cluster: CellCluster, code: Path | None) -> None:
    for node in cluster.nodes.values():
        node.release = code


def upgrade(cluster: CellCluster) -> None:
    use(cluster, None)
    cluster.start()
    wait_until(lambda: cluster.run("status", "--check")[0] == 0, "all is well", step=0.2)
    assert cluster.healthy("eu-1")["epoch"] > 0


@pytest.mark.parametrize("stage", STAGES)
@pytest.mark.parametrize("commit", [FOURTH, FIFTH, SIXTH])
def test_a_founding_ends_with_what_was_written(tmp_path: Path, commit: str, stage: str) -> None:
    with CellCluster(tmp_path / "c", settings=SETTINGS) as cluster:
        use(cluster, stopping_at(stage, commit, tmp_path / "old"))
        cluster.start()
        wait_until(lambda: cluster.call("eu-1", "SET", "key", "kept"), "it takes a write")
        if stage == "no-map-file":  # at later stages, the lock service may wait for the map
            cluster.client("eu-1").create("/kept", b"data")
        else:
            for node in cluster.nodes.values():
                wait_until((node.directory / "map.json").exists, "it has reached the stage")
        cluster.end_clients()
        cluster.kill()
        upgrade(cluster)
        assert cluster.call("eu-2", "GET", "key") == b"kept"
        assert bool(cluster.client("eu-2").exists("/kept")) == (stage == "no-map-file")


@pytest.mark.parametrize("commit", [FOURTH, FIFTH, SIXTH])
def test_a_lock_service_that_began_after_the_map_file_starts(tmp_path: Path, commit: str) -> None:
    """Such a node has recorded the lock service, but has left its replica to the first map."""
    code = stopping_at("no-map", commit, tmp_path / "old")
    file, method, flag = (
        ("node/part.py", "_found_cell", "is_enrolled")
        if commit == FOURTH
        else ("runtime/admission.py", "_bootstrap_reserved_group", "has_adopted_map")
    )
    insert(code / "ringleader" / file, method, f"if not self.{flag}: return")
    with CellCluster(tmp_path / "c", settings=SETTINGS) as cluster:
        use(cluster, code)
        cluster.launch(*cluster.nodes)
        files = [node.directory / "identity.json" for node in cluster.nodes.values()]
        wait_until(lambda: all('"cell"' in it.read_text("utf-8") for it in files), "it has begun")
        cluster.kill()
        upgrade(cluster)
        assert cluster.client("eu-2").create("/new") == "/new"


def test_nodes_that_had_met_form_a_cluster_although_one_is_replaced(tmp_path: Path) -> None:
    with CellCluster(tmp_path / "c", settings=SETTINGS) as cluster:
        use(cluster, release(SIXTH, tmp_path / "old"))
        cluster.launch("eu-1", "eu-2")
        file = cluster.nodes["eu-1"].directory / "identity.json"
        wait_until(lambda: file.exists() and '"peers"' in file.read_text("utf-8"), "they have met")
        cluster.kill("eu-1", "eu-2")
        shutil.rmtree(cluster.nodes["eu-2"].directory)
        upgrade(cluster)


@pytest.mark.parametrize("stage", ["never-started", "no-map-file", "no-map"])
@pytest.mark.parametrize("commit", [FIFTH, SIXTH])
def test_a_restore_ends_with_all_its_groups(tmp_path: Path, commit: str, stage: str) -> None:
    file, old = tmp_path / "backup", release(commit, tmp_path / "old")

    def run(*words: object) -> None:
        variables = os.environ | {"PYTHONPATH": str(old), "RINGLEADER_PURE": "1"}
        command = [sys.executable, "-m", "ringleader", *map(str, words)]
        subprocess.run(command, env=variables, check=True, capture_output=True)

    with CellCluster(tmp_path / "c", settings=SETTINGS) as cluster:
        use(cluster, old)
        cluster.start()
        cluster.client("eu-1").create("/kept", b"data")
        with cluster.connect("eu-1") as connection:
            wait_until(lambda: connection.call("SELECT", 2), "it has databases")
            wait_until(lambda: connection.call("SET", "key", "kept"), "it takes a write")
        run("backup", file, "--config", cluster.config)
        cluster.end_clients()
        cluster.kill()
        token = int(time.time())
        for name, node in cluster.nodes.items():
            shutil.rmtree(node.directory)
            run("restore", file, "--config", cluster.config, "--node", name, "--token", token)
        if stage != "never-started":
            use(cluster, stopping_at(stage, commit, tmp_path / "stopping"))
            cluster.start()
            cluster.kill()
        upgrade(cluster)
        with cluster.connect("eu-2") as connection:
            connection.call("SELECT", 2)
            assert connection.call("GET", "key") == b"kept"
        assert cluster.client("eu-2").get("/kept")[0] == b"data"
