"""Moves stand still: they are paused or cancelled, or the cluster map has no majority."""

import time
from pathlib import Path

import pytest
from cluster.cells import CellCluster
from cluster.history import Load
from cluster.processes import wait_until
from cluster.test_join import Growing

from ringleader.runtime.membership.map import map_file
from ringleader.runtime.membership.map.cluster_map import MAP_GROUP
from ringleader.runtime.membership.planner import requests

pytestmark = pytest.mark.soak

RATE = 1_000_000


class Watched(Growing, CellCluster):
    """Takes wishes, and shows each node's status."""


def test_pause_and_cancel(tmp_path: Path, consensus: str) -> None:
    with Watched(tmp_path, {"eu": 1}, {"consensus": consensus}) as cluster:
        cluster.begin()
        for number in range(24):
            cluster.call("eu-1", "SET", number, bytes(2**19))
        cluster.grant(requests.SetPolicy(rate=RATE))
        assert cluster.enter("eu-2", cluster.invite("eu-2", replaces="eu-1")).exit_code == 0
        cluster.launch("eu-2")

        def sent() -> int:
            return cluster.status("eu-1")["peers"]["eu-2"]["bytes_out"]

        def followers() -> int:
            return len(cluster.status("eu-1")["shards"][0]["lag"])

        wait_until(lambda: sent() > RATE, "the copy has begun")
        cluster.grant(requests.Pause())
        time.sleep(1)
        halted = sent()
        time.sleep(1)
        assert sent() - halted < 2**16, "a piece has left"
        cluster.grant(requests.Resume())
        wait_until(lambda: sent() > halted + RATE // 2, "the copy goes on")

        target = cluster.nodes["eu-2"].directory
        assert followers() == 1
        assert 0 in map_file.read(target).held
        (job,) = cluster.seen().jobs
        cluster.grant(requests.Cancel(job.id))
        wait_until(lambda: 0 not in map_file.read(target).held, "the replica is dropped")
        assert followers() == 0
        assert cluster.status("eu-2")["shards"] == []
        assert {path.suffix for path in (target / "log").iterdir()} == {".log", ""}  # and LOCK
        assert cluster.call("eu-2", "STRLEN", 23) == 2**19


def test_shards_serve_while_the_map_has_no_majority(tmp_path: Path, consensus: str) -> None:
    with Growing(tmp_path, {"eu": 5}, {"consensus": consensus, "shards": 1}) as cluster:
        cluster.begin()

        def spread() -> tuple[str, ...]:
            groups = map_file.read(cluster.nodes["eu-1"].directory).map.groups
            return groups[0].nodes if len(groups[MAP_GROUP].nodes) == 5 else ()

        holders = wait_until(spread, "all nodes hold the map")
        with Load(cluster, 1, clients=2) as load:
            load.wait_for_progress()
            leader = cluster.leader("k")
            first, second = (name for name in holders if name != leader)
            cluster.kill(*cluster.nodes.keys() - {first, second})
            load.wait_for_progress()
            cluster.kill(first)
            cluster.start(first)  # from the map that it has kept
            load.wait_for_progress()
        load.verify()
        cluster.contact = second
        assert not cluster.seen().coordinator
