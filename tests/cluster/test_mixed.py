"""Nodes of the first release and of today in one cluster, under kills and stops."""

from __future__ import annotations

import time
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from cluster.history import Load
from cluster.nemesis import Nemesis
from cluster.processes import Cluster
from cluster.releases import FIRST, release

if TYPE_CHECKING:
    from cluster.conftest import Asked

#: So that logs are cut.  The first release runs uncompiled, and cannot take much more.
BALLAST_BYTES = 1500
REST_SECONDS = 10.0


class Mixer(Nemesis):
    """A node that went down comes back as either version; there is always one of each."""

    def __init__(self, cluster: Cluster, load: Load, seed: int, old: Path) -> None:
        super().__init__(cluster, load, seed)
        self.old = old

    def heal(self) -> None:
        nodes = self.cluster.nodes.values()
        for node in (each for each in nodes if not each.is_running):
            node.release = self.rng.choice((self.old, None))
            if len({each.release for each in nodes}) == 1:
                node.release = None if node.release else self.old
            self._tell(f"{node.name} will run {FIRST if node.release else 'this tree'}")
        super().heal()
        time.sleep(REST_SECONDS)


def test_versions_are_mixed(tmp_path: Path, consensus: str, asked: Asked) -> None:
    if not asked.mixed_seconds:
        pytest.skip("only in long runs: set RINGLEADER_MIXED_SECONDS")
    old = release(FIRST, tmp_path / "first")
    settings = {"consensus": consensus, "shards": 2, "timing": {"election_ms": 400}}
    with Cluster(tmp_path / "c", settings=settings) as cluster:
        for node in cluster.nodes.values():
            node.release = old
        cluster.start()
        cluster.stop("eu-1")
        cluster.nodes["eu-1"].release = None
        cluster.start("eu-1")
        load = Load(cluster, asked.seed, clients=3, think_seconds=0.1, ballast_bytes=BALLAST_BYTES)
        nemesis = Mixer(cluster, load, asked.seed, old)
        with load:
            load.wait_for_progress()
            nemesis.run(asked.mixed_seconds)
        load.verify()
        print(*nemesis.story, sep="\n")
