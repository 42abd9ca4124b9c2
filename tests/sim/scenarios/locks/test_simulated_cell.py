"""The lock service in the simulator: its rules hold, and each mistake is found."""

from dataclasses import replace
from random import Random

import pytest
from click.testing import CliRunner
from sim.scenarios.locks.cell_mutants import (
    MUTANTS,
    TABLE,
    hang_the_disk,
    kill_a_holder,
    running,
    settings,
    with_the_library,
)
from support.rare_events import reach, search
from support.scale import seeds

from ringleader.cli.simulate import simulate
from ringleader.services.locks.cell import Cell
from ringleader.services.locks.commands import Expire, Lead
from ringleader.sim.cluster import Cluster
from ringleader.sim.family import family
from ringleader.sim.profiles import FAULTS, MS, PROFILES, SECOND
from ringleader.sim.runner import Report, Settings, Total, run
from ringleader.sim.scenarios.locks.oracle import RULES
from ringleader.sim.scenarios.locks.scenario import CellScenario

pytestmark = pytest.mark.ci

MUST_HAPPEN = (
    *(
        f"void {kind} commands"
        for kind in ("Open", "Attach", "Write", "Expire", "Reap", "Lead", "Checkpoint")
    ),
    *(f"{kind} reaped" for kind in ("placeholders", "containers", "TTL znodes")),
    *(f"clients that {verb}" for verb in ("hang", "die", "reconnect", "stall")),
    *(f"sessions {verb}" for verb in ("expired", "closed", "moved")),
    *(f"replies held until caches {verb}" for verb in ("confirmed", "lapsed")),
    *(f"sequencers {verb}" for verb in ("accepted", "refused")),
    "cached reads",
    "clients told of their session's end",
    "checkpoints",
    "events",
    "short outages",
    "locks taken",
    "reads of a replica that is behind",
    "replies overtaken by an invalidation",
    "snapshots restored",
)


def sound(chosen: Settings) -> Report:
    report = run(chosen, scenario=CellScenario())
    assert report.failure is None, f"{chosen.command} --machine cell\n{report.failure.text}"
    return report


def test_the_rules_hold_and_everything_happens() -> None:
    total = Total()
    finders = [
        settings(seed, faults=MUTANTS[name].setting.faults) for name, seed in TABLE.seeds().items()
    ]
    reaper = settings(14)  # few runs have a wall clock that jumps past an empty container's minute
    for chosen in dict.fromkeys([*map(settings, seeds(range(1, 5), soak=60)), *finders, reaper]):
        total.add(sound(chosen))
    events = [f"cell: {name}" for name in MUST_HAPPEN]
    reach(events, (sound(settings(seed)) for seed in range(15, 300)), total)
    assert total.coverage["cell: leaders"] > 2 * total.runs
    assert total.coverage["operations checked"] > 10 * total.runs
    assert not total.coverage["histories undecided"]


@pytest.mark.daily
@pytest.mark.parametrize("seed", seeds(range(1, 3), soak=20))
def test_a_turn_without_inputs_does_nothing(monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    """A node leaves such turns out. So the same run must follow if the simulator does that too."""
    expected = sound(settings(seed))
    turn, flush, leaderships, skipped = Cell.turn, Cell.flush, {}, []

    def turn_if_due(cell: Cell) -> None:
        if leaderships.get(cell) != cell.group.leadership():
            leaderships[cell] = cell.group.leadership()
            cell.on_leader()
        if any(cell.inputs) or cell.group.now_s() >= cell._poll_due_s:
            turn(cell)
        else:
            skipped.append(cell)

    monkeypatch.setattr(Cell, "turn", turn_if_due)
    monkeypatch.setattr(Cell, "flush", lambda cell: any(cell.outputs) and flush(cell))
    found = sound(settings(seed))
    assert len(skipped) > 100
    assert (found.digest, found.coverage) == (expected.digest, expected.coverage)


def test_the_rules_hold_for_the_client_library() -> None:
    total = Total()
    for seed in seeds(range(1, 2), soak=60):
        total.add(sound(settings(seed, clients=6)))
    names = "locks taken", "locks lost", "locks that time out", "waits cancelled"
    events = [f"cell: library {name}" for name in names]

    def completes(seed: int) -> bool:
        total.coverage.update(with_the_library(seed).checker.coverage)
        return all(total.coverage[name] for name in events)

    search("all events of the library", completes, range(1, 60))


def test_a_few_watches_are_set_again_at_one_zxid() -> None:
    """A znode was created again between the event of its deletion and the reply."""
    sound(settings(8406))


@pytest.mark.soak
def test_the_leader_stays_while_the_others_still_need_its_vote() -> None:
    """It had left a joint configuration with a lost member.  They had not heard of that yet."""
    chosen = Settings(1546, profile="lan-3", duration_us=4 * SECOND, clients=4)
    runs = (sound(replace(chosen, seed=seed)) for seed in range(1546, 2546))
    reach(["leaders that could not be spared"], runs)


@pytest.mark.daily("1")
@pytest.mark.parametrize("seed", [1, 2])
def test_five_nodes_far_apart_and_one_alone(seed: int) -> None:
    sound(settings(seed, profile="wan-3dc", duration_us=15 * SECOND))
    sound(settings(seed, nodes=1))


@pytest.mark.soak("2")
@pytest.mark.parametrize("seed", [1, 2])
def test_without_faults_nobody_is_disturbed(seed: int) -> None:
    coverage = sound(settings(seed, faults="none")).coverage
    for name in ("sessions expired", "sessions moved", "replies held until caches lapsed"):
        assert f"cell: {name}" not in coverage


@pytest.mark.parametrize("consensus", ["raft", "paxos"])
def test_steady_clocks_that_jump_break_only_promises_about_time(consensus: str) -> None:
    clock = replace(FAULTS["all"].clock, jump_every_us=500 * MS, jump_us=(MS, 2 * SECOND))
    faults, lan = replace(FAULTS["all"], clock=clock), PROFILES["lan-3"]
    Cluster(
        lan, faults, 1, consensus=consensus, scenario=CellScenario(), duration_us=4 * SECOND
    ).run()


@pytest.mark.parametrize("consensus", ["raft", "paxos"])
def test_a_leader_without_a_quorum_expires_nobody(consensus: str) -> None:
    lan, faults = PROFILES["lan-3"], FAULTS["none"]
    config = family(consensus).draw_config(lan, faults, Random(1))
    config = replace(config, pre_vote=True, check_quorum=False, lease=False)  # it stays leader
    cluster = Cluster(
        lan,
        faults,
        1,
        consensus=consensus,
        scenario=CellScenario(),
        config=config,
        duration_us=4 * SECOND,
    )
    cluster.clock.at(SECOND, lambda _: cluster.network.partition([1], [2], [3]))
    cluster.run()
    assert not cluster.checker.coverage["cell: sessions expired"]


@pytest.mark.soak("2-3")
@pytest.mark.daily("3-1")
@pytest.mark.parametrize(("seed", "nodes"), [(1, 3), (2, 3), (3, 1)])
def test_a_dead_holder_loses_its_lock_though_the_leader_stalls_or_changes(
    seed: int, nodes: int
) -> None:
    """The timeout is 10 s.  Two outages of up to 0.75 s, and their elections, come on top."""
    assert 9.5 < kill_a_holder(seed, 5, nodes) < 12.5


def test_the_rules_hold_when_containers_go_early(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ringleader.services.locks.tracker.CELL_PRUNE_SHARE", 0)
    monkeypatch.setattr("ringleader.services.locks.tracker.CELL_PRUNE_MS", 0)
    runs = (sound(settings(seed, faults="network")) for seed in range(3, 30))
    reach(["cell: containers reaped"], runs)


@pytest.mark.soak("4")
@pytest.mark.parametrize("seed", [1, 4])
def test_waits_end_though_a_fault_stays(seed: int) -> None:
    assert hang_the_disk(seed).workload.world.replicas[1].cell.shared.closed["limits.patience_ms"]
    cluster = running(seed, 3)
    cluster.network.partition([1], [2], [3])
    cluster.clock.run(15 * SECOND)
    assert cluster.workload.world.replicas[1].cell.shared.closed["no leader"]


@pytest.mark.soak("2", "3", "4")
@pytest.mark.parametrize("seed", range(1, 5))
def test_the_rules_hold_with_tiny_slices(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ringleader.services.locks.throttler.CELL_INFLIGHT_OPERATIONS", 3)
    for module in ("cell", "pieces"):
        monkeypatch.setattr(f"ringleader.services.locks.{module}.CELL_PIECE_ITEMS", 1)
    sound(settings(seed, faults="all,pieces"))


@pytest.mark.soak
@pytest.mark.parametrize("seed", [20, 116])
def test_a_slow_log_recovers(seed: int) -> None:
    """These logs take one entry in a round trip.  Copies of `Expire` and `Lead` clogged them."""
    sound(Settings(seed, consensus="paxos"))


@pytest.mark.soak
def test_a_slow_log_recovers_though_its_clients_reconnect() -> None:
    """It takes about six entries in a second.  Copies of `Attach` kept it full."""
    sound(Settings(30128, consensus="paxos", faults="all,rollback,pieces"))


@pytest.mark.soak
def test_a_run_in_which_a_promise_waited_for_seconds() -> None:
    """It found the mistake of the checker that tests/sim/test_late_promise.py provokes."""
    sound(Settings(30581, consensus="paxos", faults="all,rollback,pieces"))


@pytest.mark.soak
@pytest.mark.parametrize("seed", [29920, 30327])
def test_an_abstention_does_not_elect_a_node_that_is_still_joining(seed: int) -> None:
    """The node did not know the current voters, so it won and could propose nothing."""
    sound(Settings(seed, consensus="paxos", faults="all,rollback"))


@pytest.mark.soak
def test_a_crash_between_two_slices_does_not_double_the_ticks() -> None:
    """The node then always campaigned first, with a log that could not win."""
    sound(Settings(30479, faults="all,rollback,pieces"))


@pytest.mark.daily
@pytest.mark.parametrize("kind", [Lead, Expire])
def test_a_leader_repeats_a_command_ever_more_rarely(kind: type) -> None:
    cluster = Cluster(
        PROFILES["lan-3"], FAULTS["none"], 1, scenario=CellScenario(), clients=1, nodes=1
    )
    world, lost = cluster.workload.world, []
    world.replicas[1].group.passes = lambda it: type(it) is not kind or lost.append(it)
    cluster.clock.run(SECOND)
    world.sessions[0].hangs_until_us = 20 * SECOND
    cluster.clock.run(10 * SECOND)
    assert 3 <= len(lost) <= 10


def test_a_seed_is_one_run_also_on_the_command_line() -> None:
    chosen = settings(3)
    result = CliRunner().invoke(simulate, [*chosen.command.split()[2:], "--machine", "cell"])
    assert result.exit_code == 0, result.output
    assert sound(chosen).digest in result.output


@pytest.mark.daily
def test_each_rule_has_a_mistake() -> None:
    assert RULES.keys() <= {rule for mutant in MUTANTS.values() for rule in mutant.caught_by}


@pytest.mark.soak
@pytest.mark.parametrize("name", MUTANTS)
def test_a_mistake_is_found(name: str) -> None:
    assert not TABLE.check(name)
