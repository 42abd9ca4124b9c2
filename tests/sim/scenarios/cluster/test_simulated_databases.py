"""Databases are created and change their policies under all faults."""

from __future__ import annotations

from dataclasses import replace

import pytest
from sim.scenarios.cluster.cluster_mutants import CancelledPolicy, RestartedMember, with_databases
from sim.scenarios.cluster.test_simulated_cluster import sound
from support.recorded_seeds import with_recorded_seed
from support.scale import seeds

from ringleader.sim.runner import Total

MUST_HAPPEN = (
    "database policies changed",
    "database policies changed with the cluster's",
    "databases begun again",
    "databases first used from several nodes",
    "databases opened",
    "moves of databases",
    "moves undone",
    "operations checked in databases",
    "splits",
    "waits for a database: done",
)


def test_the_invariants_hold_and_everything_happens() -> None:
    total = Total()
    for seed in seeds(range(1, 31), soak=60):
        more = ",pieces,pipelines,rollback" if seed % 3 == 0 else ""
        total.add(sound(with_databases(seed, f"all,databases{more}")))
    assert [name for name in MUST_HAPPEN if not total.coverage[name]] == []


def test_the_invariants_hold_if_a_disk_is_lost() -> None:
    def losses(seed: int) -> int:
        return sound(with_databases(seed, "loss,databases")).coverage.get("disks lost", 0)

    assert with_recorded_seed("a lost disk", losses, range(1, 40))


def test_a_database_returns_to_its_policy_after_a_cancelled_job() -> None:
    assert sound(with_databases(1, "databases"), CancelledPolicy).coverage["requests done: Cancel"]


def test_a_database_begins_again_if_a_member_restarts() -> None:
    assert sound(with_databases(1, "databases"), RestartedMember).coverage["databases begun again"]


@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(0, id="a lost replica was rebuilt in an excluded datacenter"),
        pytest.param(29, id="a lost node cannot go before its database has another"),
        pytest.param(9207, id="the rebuilds of two lost replicas undid each other"),
        pytest.param(59, id="a lost replica was rebuilt on a leaving node with a hung disk"),
        pytest.param(137000753, id="a disk was lost just after its group had shrunk to two"),
    ],
)
def test_a_seed_that_once_failed(seed: int) -> None:
    assert sound(with_databases(seed)).coverage["operations checked in databases"]


def test_a_shard_is_not_rebuilt_on_a_leaving_node_with_a_hung_disk() -> None:
    chosen = replace(with_databases(1931), consensus="paxos")
    assert sound(chosen).coverage["jobs done: replace"]


def test_a_former_voter_stays_until_the_paxos_leader_has_stored_its_removal() -> None:
    """The only voter left has a hung disk during the swap, and restarts afterwards."""
    coverage = sound(replace(with_databases(5322), consensus="paxos")).coverage
    assert coverage["jobs done: replace"]
    assert coverage["splits"]


def test_a_pause_does_not_keep_a_snapshot_from_a_new_voter_of_the_map() -> None:
    """The map group needs that voter to commit anything, including the end of the pause."""
    coverage = sound(replace(with_databases(1866), consensus="paxos")).coverage
    assert coverage["requests done: Pause"]
    assert coverage["requests done: Resume"]
