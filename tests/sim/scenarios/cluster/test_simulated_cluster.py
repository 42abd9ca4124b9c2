"""A changing cluster in the simulator: its invariants hold, and each mistake is found."""

import os
import subprocess
import sys

import pytest
from sim.scenarios.cluster.cluster_mutants import (
    MUTANTS,
    TABLE,
    WITHOUT_IDS,
    Failing,
    Lagging,
    OldOrders,
    Stuck,
    Unmounted,
    settings,
)
from sim.scenarios.cluster.moves import KillAtStep
from support.injection import patched
from support.rare_events import reach
from support.scale import seeds

from ringleader.errors import InvariantViolation
from ringleader.runtime.groups.replica import BUSY
from ringleader.runtime.membership.map.cluster_map import MAP_GROUP, MoveStep
from ringleader.sim.runner import SECOND, Report, Settings, Subject, Total, run
from ringleader.sim.scenarios.cluster import ending
from ringleader.sim.scenarios.cluster.clients import THINK_US
from ringleader.sim.scenarios.cluster.computer import Computer
from ringleader.sim.scenarios.cluster.faults import ROLES
from ringleader.sim.scenarios.cluster.process import Process
from ringleader.sim.scenarios.cluster.scenario import ClusterScenario

pytestmark = pytest.mark.ci

MUST_HAPPEN = (
    *(f"jobs done: {kind}" for kind in ("add", "remove", "replace", "set", "split")),
    "commits of a pair's survivor",
    "copies that wait",
    "crashes inside a turn",
    "disks lost",
    "disks lost in a move of one or two replicas",
    "maps of copies offered",
    "moves undone",
    "nodes that learn of their removal",
    "replicas failed",
    "replicas seen at rest",
    "step 3: copy",
    "step 5: lead",
    "tokens of the lock service",
)


def sound(chosen: Settings, scenario: Subject = ClusterScenario) -> Report:
    report = run(chosen, scenario=scenario)
    if failure := report.failure:
        replay = (
            f"{chosen.command} --machine cluster" if scenario is ClusterScenario else str(scenario)
        )
        pytest.fail("\n".join((*failure.story, failure.text, replay)))
    return report


@pytest.mark.soak
def test_the_invariants_hold_and_everything_happens() -> None:
    total = Total()
    for seed in seeds(range(1, 13), soak=24):
        total.add(sound(settings(seed, faults="all,pieces" if (seed - 1) % 12 >= 8 else "all")))
    reach(MUST_HAPPEN, (sound(settings(seed)) for seed in range(13, 80)), total)
    assert total.coverage["operations checked"] > 100 * total.runs


def test_the_invariants_hold_if_a_directory_is_lost() -> None:
    chosen = (settings(seed, faults="loss", duration_us=10 * SECOND) for seed in range(12, 50))
    reach(["directories lost"], map(sound, chosen))


@pytest.mark.soak
@pytest.mark.ci("1")
@pytest.mark.parametrize("seed", seeds(range(1, 3), soak=24))
def test_pipelines_keep_their_order_and_outcomes(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    if seed % 3 == 1:  # the writes of one pipeline then end in several entries
        monkeypatch.setattr("ringleader.runtime.groups.replica.SHARD_BATCH_COMMANDS_MAX", 2)
    assert sound(settings(seed, faults="all,pipelines")).coverage["pipelines forwarded"]


@pytest.mark.soak
@pytest.mark.parametrize("seed", seeds(range(1, 3), soak=24))
def test_pipelines_without_request_ids_do_so_too(seed: int) -> None:
    with patched(WITHOUT_IDS):
        assert sound(settings(seed, faults="all,pipelines")).coverage["pipelines forwarded"]


@pytest.mark.soak
def test_the_no_ops_of_a_change_of_members_do_not_hold_up_a_busy_node() -> None:
    """They were applied one in each slice, so the moves of this seed did not end in time."""
    sound(Settings(29305, "wan-3dc", "all,rollback,pieces", consensus="paxos"))


@pytest.mark.soak
def test_a_pair_elects_the_successor_of_its_lost_replica() -> None:
    """The survivor crashed in the swap, with a shorter log than the successor had."""
    sound(Settings(29857, "wan-3dc", "all,rollback"))


@pytest.mark.soak
def test_the_status_shows_the_repair_of_a_target_that_votes() -> None:
    """The map did not list the replica yet, so its node did not report the repair."""
    sound(Settings(30046, "wan-3dc", "all,rollback,pieces"))


@pytest.mark.soak
def test_a_repair_may_commit_long_after_its_node_is_back() -> None:
    """The map group had no leader for ten seconds after the repair was proposed."""
    sound(Settings(42101, "wan-3dc", "all,rollback,pieces,pipelines", consensus="paxos"))


@pytest.mark.soak
def test_a_node_that_restarts_in_its_process_closes_its_connections() -> None:
    """The simulated client waited for the answer of a runtime that had stopped."""
    sound(settings(216, faults="all,rollback", duration_us=12 * SECOND))


@pytest.mark.soak
def test_overlapping_delays_keep_the_order_of_a_connection() -> None:
    """The simulator delivered a client's last command first."""
    sound(settings(1716, faults="all,rollback", duration_us=8 * SECOND))


@pytest.mark.soak
@pytest.mark.parametrize("is_unattended", [False, True])
def test_a_refetch_ends_although_its_peers_have_left(is_unattended: bool) -> None:
    """The node waited for replicas that its old cluster map named."""

    class Scenario(ClusterScenario):
        def play(self) -> None:
            self.site.is_unattended = is_unattended
            super().play()

    sound(settings(2041, faults="all,rollback", duration_us=8 * SECOND), Scenario)


@pytest.mark.soak
def test_no_command_is_refused_for_a_move() -> None:
    sound(settings(TABLE.seeds()["paxos-refuses-writes-during-a-change"], faults="membership"))


@pytest.mark.soak
@pytest.mark.daily(every=61)
@pytest.mark.ci(every=13)
@pytest.mark.parametrize("consensus", ["raft", "paxos"])
@pytest.mark.parametrize("role", ROLES)
@pytest.mark.parametrize("step", MoveStep, ids=lambda step: step.name)
def test_a_move_ends_whoever_dies_at_any_step(step: MoveStep, role: str, consensus: str) -> None:
    chosen = Settings(int(step), "lan-5", "none", clients=4, nodes=4, consensus=consensus)
    coverage = sound(chosen, KillAtStep(step, role)).coverage
    assert coverage["kills"] == coverage["jobs done: replace"] == 1
    assert "moves undone" not in coverage


@pytest.mark.soak("2")
@pytest.mark.parametrize("seed", seeds(range(1, 3), soak=24))
def test_a_node_without_its_directory_waits_and_is_fetched_again(seed: int) -> None:
    assert sound(settings(seed, faults="none"), Unmounted).coverage["losses noticed"] == 1


def test_replicas_may_lag_behind_a_swap_or_a_split() -> None:
    assert sound(settings(2, faults="none"), Lagging).coverage["splits"]


@pytest.mark.soak
@pytest.mark.parametrize("seed", [1, 4])
@pytest.mark.parametrize("scenario", [Failing, Stuck])
def test_the_status_tells_of_a_broken_replica(scenario: Subject, seed: int) -> None:
    coverage = sound(settings(seed, faults="none"), scenario).coverage
    assert coverage["unhealthy"] > 10
    assert coverage["not safe to stop"] > 20
    assert coverage["healthy"]
    assert coverage["safe to stop"]


@pytest.mark.soak("4")
@pytest.mark.parametrize("seed", [1, 4])
def test_orders_of_an_old_term_change_nothing(seed: int) -> None:
    coverage = sound(settings(seed, faults="none"), OldOrders).coverage
    assert coverage["moves undone"]
    assert coverage["old orders repeated"]


@pytest.mark.soak
@pytest.mark.ci("step 6: swap-1")
@pytest.mark.parametrize("seed", [1, 4])
@pytest.mark.parametrize("step", ["step 4: catch up", "step 6: swap"])
def test_a_map_without_a_majority_stops_no_command(step: str, seed: int) -> None:
    cluster = ClusterScenario(settings(seed, faults="none", duration_us=12 * SECOND, nodes=4))
    cluster.clients.think_us = THINK_US[0]
    site, epochs = cluster.site, {}

    def hears(number: int, message: object) -> bool:
        is_deaf = site.checker.coverage[step] and not site.is_healed
        if is_deaf:
            epochs[site.clock.now_us] = site.checker.map.epoch
        return not is_deaf or number != MAP_GROUP

    def deaf(node: Computer) -> Process:
        process = Process(node)
        process.hears = hears
        return process

    site.make_process = deaf
    cluster.run()
    since_us, until_us = min(epochs) + 3 * SECOND, max(epochs)
    assert len({epoch for at_us, epoch in epochs.items() if at_us > since_us}) == 1
    calls = [call for call in cluster.clients.calls if since_us < call.invoked_us < until_us]
    assert len(calls) > 50
    assert all(call.is_ok and call.returned_us < call.invoked_us + SECOND for call in calls)


@pytest.mark.soak
@pytest.mark.parametrize("name", MUTANTS)
def test_a_mistake_is_found(name: str) -> None:
    assert not TABLE.check(name)


@pytest.mark.soak
@pytest.mark.ci("lost-15", "old-13")
@pytest.mark.parametrize(("lie", "number"), [("lost", 15), ("twice", 15), ("no", 15), ("old", 13)])
def test_a_false_history_is_found(lie: str, number: int) -> None:
    cluster = ClusterScenario(settings(1, faults="none", duration_us=SECOND, nodes=3))
    cluster.run()
    values, calls = ending.values(cluster.site), cluster.clients.calls
    write = next(call for call in calls if call.word and call.is_ok)
    if lie == "lost":
        del values[0, write.key]
    elif lie == "twice":
        values[0, write.key] += write.word
    elif lie == "no":
        write.reply = BUSY
    else:
        next(call for call in reversed(calls) if call.key == write.key).reply = None
    with pytest.raises(InvariantViolation, match=f"invariant {number} "):
        cluster.clients.check(values)


def test_the_command_replays_a_run_in_another_process() -> None:
    chosen = settings(3, duration_us=SECOND)
    command = [sys.executable, "-m", *chosen.command.split(), "--machine", "cluster"]
    said = subprocess.check_output(
        command, encoding="utf-8", env=os.environ | {"PYTHONHASHSEED": "7"}
    )
    assert f"digest {sound(chosen).digest}" in said
