"""While links are broken, every node that has a path to the others goes on serving."""

from typing import Any

import pytest
from sim.scenarios.cluster.links import BrokenLinks
from sim.scenarios.cluster.test_simulated_cluster import sound
from support.scale import seeds

from ringleader.sim.runner import Settings

CUTS = [("lan-3", "one"), ("lan-5", "chain"), ("wan-3dc", "datacenters"), ("wan-3dc", "one")]


@pytest.mark.soak
@pytest.mark.ci("0-lan-3-one", "0-wan-3dc-datacenters")
@pytest.mark.parametrize(("profile", "shape"), CUTS)
@pytest.mark.parametrize("seed", seeds([0], soak=12))
def test_nodes_serve_during_a_cut(seed: int, profile: str, shape: Any) -> None:
    seed += CUTS.index((profile, shape))
    plan = BrokenLinks(shape, is_one_way=seed % 2 == 1, restarts=seed % 3 == 1)
    nodes, consensus = 3 if profile == "lan-3" else 5, ("raft", "paxos")[seed // 2 % 2]
    chosen = Settings(seed, profile, "none", clients=1, nodes=nodes, consensus=consensus)
    coverage = sound(chosen, plan).coverage
    assert coverage["commands served beside broken links"] > 50
    assert coverage["tokens of the lock service"] >= 3
