"""What an operator sees of real nodes."""

from __future__ import annotations

import time
from collections.abc import Iterator

import pytest
from certificates import Authority
from cluster.cells import CellCluster
from cluster.processes import wait_until


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[CellCluster]:
    folder = tmp_path_factory.mktemp("monitoring")
    ca = Authority(folder / "ca")
    cert = ca.issue("nodes", "subjectAltName=DNS:eu-1,DNS:eu-2,DNS:eu-3")
    tls = {"cert": str(cert), "key": str(cert.with_suffix(".key")), "ca": str(ca.pem)}
    settings = {"shards": 3, "locks": {}, "tls": {**tls, "peers": True}, "log": {"level": "debug"}}
    with CellCluster(folder / "c", settings=settings) as cluster:
        yield cluster


@pytest.fixture
def well(shared: CellCluster) -> CellCluster:
    if down := [name for name, node in shared.nodes.items() if not node.is_running]:
        shared.write_config()
        shared.start(*down)
    wait_until(lambda: shared.run("status", "--check")[0] == 0, "all is well", step=0.2)
    return shared


def wait_for_line(cluster: CellCluster, name: str, *words: str) -> None:
    """Until one line of the node's current life has all these words."""

    def is_there() -> bool:
        lines = cluster.nodes[name].log.read_text().rpartition("--- life")[2].splitlines()
        return any(all(each in line for each in words) for line in lines)

    wait_until(is_there, f"{name} logs {words}")


def test_the_end_of_the_certificate_is_known(well: CellCluster) -> None:
    assert 89 < well.status("eu-1")["certificate_left_s"] / 86_400 <= 90


def test_a_pause_is_a_slow_turn(well: CellCluster) -> None:
    before = well.status("eu-1")["slow_turns"]
    well.pause("eu-1")
    time.sleep(0.3)
    well.resume("eu-1")
    wait_until(lambda: well.status("eu-1")["slow_turns"] > before, "it is counted")
    wait_for_line(well, "eu-1", '"slow turn"', "mostly waiting")


def test_leaders_and_the_end_of_a_refetch_are_logged(well: CellCluster) -> None:
    wait_for_line(well, "eu-1", '"new leader"', "locks")
    wait_for_line(well, "eu-1", '"debug"', '"term"')
    well.kill("eu-2", "eu-3")
    wait_for_line(well, "eu-1", '"election"')
    wait_for_line(well, "eu-1", '"no leader"', "eu-2 is not connected; eu-3 is not connected")
    well.start("eu-2")
    well.launch("eu-3", options=["--refetch"])
    wait_for_line(well, "eu-3", "the refetch is complete")


def test_a_node_that_tls_cuts_off(well: CellCluster) -> None:
    well.stop("eu-3")
    well.write_config(tls={})
    well.launch("eu-3")
    wait_until(lambda: well.page("eu-3", "/ready") == "it reaches no shard's leader\n", "cut off")
    wait_until(lambda: well.page("eu-1", "/ready") == "ok\n", "the others serve")
    wait_until(lambda: "eu-1: not connected to eu-3: " in well.run("status")[1], "status says so")
    assert well.run("status", "--check")[0] == 1
    wait_for_line(well, "eu-1", "it speaks no TLS, and this node has tls.peers = true")
    wait_for_line(well, "eu-3", "it speaks TLS, and this node has tls.peers = false")
    well.kill("eu-3")
