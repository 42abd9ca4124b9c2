"""Databases are created and change their policies under all faults."""

from collections.abc import Iterator
from dataclasses import replace

import pytest
from sim.scenarios.cluster.cluster_mutants import CancelledPolicy, RestartedMember, with_databases
from sim.scenarios.cluster.test_simulated_cluster import sound
from support.rare_events import reach
from support.scale import seeds

from ringleader.sim.runner import Report, Total

pytestmark = pytest.mark.ci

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


def paxos_runs_from(first: int) -> Iterator[Report]:
    for seed in range(first, first + 40):
        yield sound(replace(with_databases(seed), consensus="paxos"))


@pytest.mark.soak
def test_the_invariants_hold_and_everything_happens() -> None:
    total = Total()
    for seed in seeds(range(1, 31), soak=60):
        more = ",pieces,pipelines,rollback" if seed % 3 == 0 else ""
        total.add(sound(with_databases(seed, f"all,databases{more}")))
    reach(MUST_HAPPEN, (sound(with_databases(seed)) for seed in range(31, 80)), total)


def test_the_invariants_hold_if_a_disk_is_lost() -> None:
    reach(["disks lost"], (sound(with_databases(seed, "loss,databases")) for seed in range(2, 40)))


def test_a_database_returns_to_its_policy_after_a_cancelled_job() -> None:
    assert sound(with_databases(1, "databases"), CancelledPolicy).coverage["requests done: Cancel"]


def test_a_database_begins_again_if_a_member_restarts() -> None:
    assert sound(with_databases(1, "databases"), RestartedMember).coverage["databases begun again"]


@pytest.mark.soak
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
    runs = (sound(with_databases(it)) for it in range(seed, seed + 10))
    reach(["operations checked in databases"], runs)


@pytest.mark.soak
def test_a_shard_is_not_rebuilt_on_a_leaving_node_with_a_hung_disk() -> None:
    reach(["jobs done: replace"], paxos_runs_from(1931))


@pytest.mark.soak
def test_a_former_voter_stays_until_the_paxos_leader_has_stored_its_removal() -> None:
    """The only voter left has a hung disk during the swap, and restarts afterwards."""
    reach(["jobs done: replace", "splits"], paxos_runs_from(5322))


@pytest.mark.soak
def test_a_pause_does_not_keep_a_snapshot_from_a_new_voter_of_the_map() -> None:
    """The map group needs that voter to commit anything, including the end of the pause."""
    reach(["requests done: Pause", "requests done: Resume"], paxos_runs_from(1866))
