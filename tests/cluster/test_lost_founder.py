"""A founder whose cluster file says one replica: by that file, an empty disk is a new cluster."""

import shutil
from pathlib import Path

import pytest
from cluster.history import read_all
from cluster.pages import status
from cluster.processes import Cluster, wait_until
from cluster.test_identity import refusal
from cluster.test_lost_disk import KEYS, write

pytestmark = pytest.mark.soak

VALUES = [f"v of {key}".encode() for key in KEYS]
SETTINGS = {"shards": 3, "replicas": 1, "limits": {"patience_ms": 1000}}
FOUNDER = "eu-1"


def grow(cluster: Cluster) -> None:
    """To three nodes and three replicas."""
    cluster.start()
    wait_until(lambda: write(cluster, FOUNDER, KEYS) is None, "it is written")
    while len(cluster.nodes) < 3:
        cluster.join(f"eu-{len(cluster.nodes) + 1}", FOUNDER)
    cluster.wait_ready()
    cluster.healthy(FOUNDER)
    cluster.admin(FOUNDER, "set", "replicas", "3")


def wipe(cluster: Cluster, *, whole_volume: bool) -> None:
    cluster.kill(FOUNDER)
    shutil.rmtree(cluster.nodes[FOUNDER].directory)
    if whole_volume:
        (cluster.directory / f"{FOUNDER}.grown").unlink(missing_ok=True)


def stays_out(cluster: Cluster, words: str) -> None:
    cluster.launch(FOUNDER)
    wait_until(lambda: words in (status(cluster, FOUNDER)["waiting"] or ""), "it says why", 20)
    # The HTTP port opens before the client port.
    with wait_until(lambda: cluster.connect(FOUNDER), "its client port is open", 20) as client:
        reply = client.call("GET", KEYS[0])
    assert reply == VALUES[0] or "CLUSTERDOWN" in str(reply)
    assert status(cluster, FOUNDER)["shards"] == []


@pytest.mark.parametrize("founders", [1, 3])
def test_a_wiped_founder_founds_no_second_cluster(tmp_path: Path, founders: int) -> None:
    with Cluster(tmp_path / "c", {"eu": founders}, SETTINGS) as cluster:
        grow(cluster)
        founder, others = cluster.nodes[FOUNDER], ("eu-2", "eu-3")
        assert "serve --dir" in founder.log.read_text("utf-8")

        # All others are down.  Only the mark beside its directory tells.
        cluster.kill(*others)
        wipe(cluster, whole_volume=False)
        stays_out(cluster, f"{FOUNDER}.grown")

        wipe(cluster, whole_volume=True)
        if founders > 1:  # it cannot bootstrap without the other initial members
            stays_out(cluster, "eu-2 cannot be asked")
            cluster.launch(*others)
        else:  # nothing tells, until another node is back; from then on, it stays out by itself
            cluster.launch(FOUNDER)
            wait_until(lambda: status(cluster, FOUNDER)["shards"], "it has bootstrapped again")
            cluster.launch(*others)
            assert founder.process is not None
            assert founder.process.wait(30) == 2
            assert "saw another disk" in refusal(cluster, FOUNDER)
        cluster.wait_ready(*others)
        assert read_all(cluster, "eu-2", KEYS) == VALUES

        # The others are up.
        wipe(cluster, whole_volume=True)
        if founders > 1:  # its file has their addresses, so it gets the map and fetches its data
            cluster.launch(FOUNDER)
            wait_until((founder.directory / "refetch.json").exists, "it fetches its data")
            wait_until(lambda: status(cluster, FOUNDER)["waiting"] is None, "it is back")
            cluster.kill("eu-2")
            cluster.wait_ready(FOUNDER, "eu-3")
            assert read_all(cluster, FOUNDER, KEYS) == VALUES
        else:  # the operator has the last word
            stays_out(cluster, "saw another disk")
            cluster.kill(FOUNDER)
            cluster.launch(FOUNDER, options=["--new"])
            cluster.wait_ready(FOUNDER)
            assert read_all(cluster, "eu-2", KEYS) == VALUES


def test_a_founder_that_was_removed_and_erased_stays_out(tmp_path: Path) -> None:
    with Cluster(tmp_path / "c", {"eu": 2}, SETTINGS) as cluster:
        cluster.start()
        write(cluster, FOUNDER, KEYS)
        cluster.healthy("eu-2")
        cluster.admin("eu-2", "remove", FOUNDER)
        wait_until(lambda: not cluster.nodes[FOUNDER].is_running, "it has left")
        assert (cluster.directory / f"{FOUNDER}.grown").exists()
        wipe(cluster, whole_volume=True)
        stays_out(cluster, "was removed")
        assert read_all(cluster, "eu-2", KEYS) == VALUES
