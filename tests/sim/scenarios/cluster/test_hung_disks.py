"""A node whose disk hangs for good can be replaced or removed."""

from dataclasses import replace

import pytest
from sim.scenarios.cluster.cluster_mutants import settings
from sim.scenarios.cluster.moves import HungDisk
from sim.scenarios.cluster.test_simulated_cluster import sound
from support.rare_events import reach
from support.scale import seeds

from ringleader.runtime.membership.map.cluster_map import MoveStep
from ringleader.sim.profiles import FAULTS, SECOND
from ringleader.sim.runner import Settings, Total

pytestmark = pytest.mark.soak


@pytest.mark.ci("<MoveStep.SWAP: 6>-replace-paxos", "<MoveStep.SWAP: 6>-remove-paxos")
@pytest.mark.parametrize("consensus", ["raft", "paxos"])
@pytest.mark.parametrize("kind", ["replace", "remove"])
@pytest.mark.parametrize("step", [None, MoveStep.LEARN, MoveStep.SWAP, MoveStep.DELETE], ids=repr)
def test_the_job_ends_whenever_the_disk_begins_to_hang(
    step: MoveStep | None, kind: str, consensus: str
) -> None:
    chosen = Settings(int(step or 1), "lan-5", "none", clients=2, nodes=4, consensus=consensus)
    coverage = sound(chosen, HungDisk(kind == "replace", step)).coverage
    assert coverage["disks hung for good"] == coverage[f"jobs done: {kind}"] == 1


@pytest.mark.soak("2")
@pytest.mark.ci
@pytest.mark.parametrize("seed", [1, 2])
def test_a_leader_with_a_hung_disk_hands_over_an_idle_shard_that_moves(seed: int) -> None:
    coverage = sound(settings(seed, faults="none"), HungDisk(is_idle=True)).coverage
    assert coverage["jobs done: replace"] == 1


def test_disks_hang_for_good_among_other_faults(monkeypatch: pytest.MonkeyPatch) -> None:
    usual = FAULTS["all"]
    often = replace(usual, disk=replace(usual.disk, hang_every_us=2 * SECOND))
    monkeypatch.setitem(FAULTS, "all", often)
    total = Total()
    for seed in seeds(range(1, 7), soak=12):
        total.add(sound(settings(seed)))
    reach(["disks hung for good"], (sound(settings(seed)) for seed in range(7, 30)), total)
