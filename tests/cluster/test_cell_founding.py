"""How a cluster gets its lock service, and that it never gets two."""

import shutil
from pathlib import Path

import pytest
from cluster.cells import LONG_S, CellCluster, greet
from cluster.processes import wait_until

from ringleader.runtime.membership.map import map_file

pytestmark = pytest.mark.soak


def assert_no_session(cluster: CellCluster, name: str) -> None:
    with pytest.raises(ConnectionError), cluster.dial(name) as sock:
        greet(sock, LONG_S)


def wait_for_words(cluster: CellCluster, words: str) -> None:
    wait_until(lambda: words in " ".join(cluster.run("status")[1].split()), words, step=0.2)
    assert cluster.run("status", "--check")[0] == 1


def lose_disk(cluster: CellCluster, name: str) -> None:
    cluster.kill(name)
    shutil.rmtree(cluster.nodes[name].directory)


def refetch(cluster: CellCluster, name: str) -> None:
    cluster.launch(name, options=["--refetch"])
    wait_until(lambda: cluster.status(name)["waiting"] is None, f"{name} has fetched all")


def wait_until_well(cluster: CellCluster) -> None:
    wait_until(lambda: cluster.run("status", "--check")[0] == 0, "all is well", step=0.2)


def test_files_that_name_different_cells_make_one(tmp_path: Path) -> None:
    with CellCluster(tmp_path / "c", settings={"locks": {"replicas": 1}}) as cluster:
        (alone,) = cluster.replicas()
        others = [name for name in cluster.nodes if name != alone]
        cluster.launch(alone)
        wait_until(lambda: cluster.status(alone), "it has read its file")
        cluster.write_config(locks={"replicas": 3})  # each side is a quorum of its own cell
        cluster.start(*others)
        sequencer = cluster.client(alone).take("/job")
        maps = [map_file.read(node.directory).map for node in cluster.nodes.values()]
        (names,) = {each.head.cell_initial_members for each in maps}
        assert all(cluster.client(name).holds(sequencer) for name in names)
        logs = "".join(node.log.read_text("utf-8") for node in cluster.nodes.values())
        assert "cluster set lock-replicas" in logs


def test_a_lost_disk_never_votes_in_the_cell(tmp_path: Path) -> None:
    with CellCluster(tmp_path / "c", settings={"consensus": "paxos", "locks": {}}) as cluster:
        a, b, c = cluster.whole()
        cluster.kill(c)
        holder = cluster.client(a, b, c)
        sequencer = holder.take("/job")
        cluster.kill(a)
        lose_disk(cluster, b)
        cluster.launch(b, c)
        wait_until(lambda: "lost its data" in cluster.status(b)["waiting"], "it learns of its loss")
        assert_no_session(cluster, c)
        assert_no_session(cluster, b)
        cluster.kill(b)
        cluster.launch(a)
        refetch(cluster, b)
        wait_until_well(cluster)
        cluster.kill(a)
        assert cluster.client(b).holds(sequencer)


def test_either_of_two_nodes_can_lose_its_disk(tmp_path: Path) -> None:
    with CellCluster(tmp_path / "c", dcs={"eu": 2}, settings={"locks": {}}) as cluster:
        names = cluster.whole()
        sequencer = cluster.client(*names).take("/job")
        for name in names:
            lose_disk(cluster, name)
            refetch(cluster, name)
            wait_until_well(cluster)
            assert cluster.client(name).holds(sequencer)


def test_nodes_that_refetched_before_there_was_a_cell_found_it(tmp_path: Path) -> None:
    with CellCluster(tmp_path / "c") as cluster:
        cluster.start()
        wait_until(lambda: cluster.run("cluster", "upgrade")[0] == 0, "the level has risen")
        cluster.write_config(locks={})
        for name in ("eu-1", "eu-2"):
            lose_disk(cluster, name)
            refetch(cluster, name)
        wait_for_words(cluster, "add [locks] to the cluster file of eu-3")
        cluster.kill("eu-3")
        cluster.whole()
        cluster.client("eu-1").take("/job")
