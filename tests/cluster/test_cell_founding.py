"""How a cluster gets its lock service, and that it never gets two."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest
from cluster.cells import LONG_S, CellCluster, greet
from cluster.history import Load
from cluster.processes import wait_until
from cluster.releases import FIRST, release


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


@pytest.mark.soak
def test_the_first_release_gets_a_cell_by_one_rolling_restart(tmp_path: Path) -> None:
    first = release(FIRST, tmp_path / "first")
    with CellCluster(tmp_path / "c") as cluster:
        for node in cluster.nodes.values():
            node.release = first
        cluster.start()
        with Load(cluster, 1, clients=2) as load:
            load.wait_for_progress()
            cluster.write_config(locks={})
            for name, node in cluster.nodes.items():
                assert cluster.stop(name) == {name: 0}
                node.release = None
                cluster.start(name)
                load.wait_for_progress()
            wait_for_words(cluster, "run `ringleader cluster upgrade --finish`")
            assert_no_session(cluster, "eu-1")
            assert cluster.run("cluster", "upgrade", "--finish")[0] == 0
            sequencer = cluster.client("eu-1").take("/job")
            assert cluster.client("eu-3").holds(sequencer)
        load.verify()


@pytest.mark.soak
def test_files_that_name_different_cells_make_none(tmp_path: Path) -> None:
    with CellCluster(tmp_path / "c", settings={"locks": {"replicas": 1}}) as cluster:
        (alone,) = cluster.replicas()
        others = [name for name in cluster.nodes if name != alone]
        cluster.launch(alone)
        wait_until(lambda: cluster.status(alone), "it has read its file")
        cluster.write_config(locks={"replicas": 3})  # each side is a quorum of its own cell
        cluster.start(*others)
        wait_for_words(cluster, f"the cluster file of {alone} puts the lock service on other nodes")
        for name in cluster.nodes:
            assert_no_session(cluster, name)

        cluster.kill(*others)
        cluster.write_config()
        cluster.start(*others)
        cluster.client(alone).take("/job")
        wait_until_well(cluster)
        for name in others:  # they have no replica
            assert not cluster.locks(name)
            with pytest.raises(ConnectionRefusedError):
                cluster.dial(name)

        log = cluster.nodes[others[0]].log
        wait_until(
            lambda: "the lock service begins" in log.read_text("utf-8"), "it has recorded the cell"
        )
        cluster.write_config(locks={"replicas": 3})
        code, said = cluster.run("serve", "--node", others[0], "--check")
        assert code == 2
        assert "restore the cluster file" in said


@pytest.mark.soak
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


@pytest.mark.soak
def test_either_of_two_nodes_can_lose_its_disk(tmp_path: Path) -> None:
    with CellCluster(tmp_path / "c", dcs={"eu": 2}, settings={"locks": {}}) as cluster:
        names = cluster.whole()
        sequencer = cluster.client(*names).take("/job")
        for name in names:
            lose_disk(cluster, name)
            refetch(cluster, name)
            wait_until_well(cluster)
            assert cluster.client(name).holds(sequencer)


@pytest.mark.soak
def test_a_refetch_without_the_table_makes_no_voter(tmp_path: Path) -> None:
    """With a map, the node would learn of the cell, and fetch it at once."""
    with CellCluster(tmp_path / "c", has_map=False) as cluster:
        cluster.write_config(locks={})
        a, b, c = cluster.whole()
        sequencer = cluster.client(a, c).take("/job")
        lose_disk(cluster, b)
        cluster.write_config()
        refetch(cluster, b)
        cluster.write_config(locks={})
        wait_for_words(cluster, f"{b}: it runs with a cluster file that gives it no replica")
        cluster.kill(a, b)
        cluster.launch(b)
        wait_until(lambda: "fetching" in str(cluster.status(b)["waiting"]), "it wants the cell")
        assert_no_session(cluster, c)
        cluster.launch(a)
        wait_until_well(cluster)
        cluster.kill(a)
        assert cluster.client(b).holds(sequencer)


@pytest.mark.soak
def test_nodes_that_refetched_before_there_was_a_cell_found_it(tmp_path: Path) -> None:
    with CellCluster(tmp_path / "c") as cluster:
        cluster.start()
        wait_until(lambda: cluster.run("cluster", "upgrade")[0] == 0, "the level has risen")
        cluster.write_config(locks={})
        for name in ("eu-1", "eu-2"):
            lose_disk(cluster, name)
            refetch(cluster, name)
        wait_for_words(cluster, "the cluster file of eu-3 has no [locks]")
        cluster.kill("eu-3")
        cluster.whole()
        cluster.client("eu-1").take("/job")
