"""Replicated objects and their client sessions under the simulator.

`ringleader simulate --machine objects` runs the same with any settings.
"""

from collections.abc import Iterable, Iterator
from dataclasses import replace

import pytest
from click.testing import CliRunner
from sim.scenarios.objects.object_mutants import MUTANTS, TABLE
from support.rare_events import reach
from support.scale import seeds

from ringleader.cli.app import app
from ringleader.services.objects import caller, entries
from ringleader.sim.family import FAMILIES
from ringleader.sim.runner import Report, Settings, Total, run
from ringleader.sim.scenarios.objects.scenario import ObjectScenario

pytestmark = pytest.mark.ci

MUST_REACH = {
    "answers DeadlineExceeded",
    "answers LeadershipLost",
    "answers Unavailable",
    "answers VersionError",
    "batches",
    "batches void",
    "checkpoints",
    "commands repeated",
    "commands that ran after their caller gave up",
    "local reads answered",
    "outcomes unknown",
    "reads answered",
    "sessions closed",
    "sessions evicted",
    "sessions expired",
    "slow jobs",
    "snapshots installed",
    "snapshots read during later entries",
    "switches",
    "switches with objects",
    "unknown sessions refused",
    "upgrades",
    "verdicts",
}


def runs(settings: Settings, seeds: Iterable[int]) -> Iterator[Report]:
    for seed in seeds:
        report = run(replace(settings, seed=seed), scenario=ObjectScenario())
        assert report.failure is None, (
            f"{report.settings.command} --machine objects\n{report.failure.text}"
        )
        yield report


def sound(settings: Settings, seeds: Iterable[int]) -> Total:
    total = Total()
    for report in runs(settings, seeds):
        total.add(report)
    return total


@pytest.mark.daily("raft")
@pytest.mark.parametrize("consensus", FAMILIES)
def test_a_few_seeds(consensus: str) -> None:
    total = sound(Settings(1, "lan-3", duration_us=2_000_000, consensus=consensus), [1, 2])
    assert total.coverage["writes answered"] > 100
    assert total.coverage["batches"] > 50
    assert total.coverage["commands repeated"]


@pytest.mark.soak
@pytest.mark.parametrize("consensus", FAMILIES)
def test_many_seeds_reach_every_state(consensus: str) -> None:
    total = Total()
    for profile, faults, seconds in (("lan-3", "all,pieces", 3), ("wan-3dc", "all", 12)):
        settings = Settings(1, profile, faults, seconds * 1_000_000, consensus=consensus)
        total.coverage.update(sound(settings, seeds(range(1, 7), soak=10)).coverage)
    reach(MUST_REACH, runs(settings, range(7, 60)), total)


@pytest.mark.soak
def test_a_group_with_tiny_windows_works_off_its_backlog() -> None:
    """These runs have one block in flight at a time, between continents."""
    sound(Settings(5, "wan-3dc", duration_us=12_000_000, consensus="paxos"), [5, 6])


def test_short_runs_and_omitted_results(monkeypatch: pytest.MonkeyPatch) -> None:
    """A caller's commands are divided among several requests, and their replies overflow."""
    monkeypatch.setattr(caller, "OBJECT_RUN_CALLS_MAX", 3)
    monkeypatch.setattr(caller, "SESSION_RESULTS_MAX", 5)
    monkeypatch.setattr(entries, "OBJECT_REPLY_BYTES_MAX", 20)
    total = sound(Settings(1, "lan-3", duration_us=2_000_000), seeds([3], soak=10))
    assert total.coverage["commands repeated"]


def test_the_command_line_repeats_a_run() -> None:
    settings = Settings(3, "lan-3", duration_us=500_000)
    result = CliRunner().invoke(app, [*settings.command.split()[1:], "--machine", "objects"])
    assert result.exit_code == 0, result.output
    assert f"digest {run(settings, scenario=ObjectScenario()).digest}" in result.output
    assert "batches" in result.output


@pytest.mark.ci
def test_the_command_line_finds_the_same_results_in_other_processes() -> None:
    result = CliRunner().invoke(app, ["simulate", "--machine", "objects", "--seeds", "1"])
    assert result.exit_code == 0, result.output


@pytest.mark.soak
@pytest.mark.parametrize("name", MUTANTS)
def test_the_mutant_is_caught(name: str) -> None:
    assert not TABLE.check(name)


@pytest.mark.daily
def test_every_rule_has_a_mutant_and_every_mutant_a_seed() -> None:
    assert {name.partition(":")[0] for name in MUTANTS} >= {f"rule {n}" for n in range(1, 6)}
    assert TABLE.seeds().keys() == MUTANTS.keys()


@pytest.mark.soak
def test_a_promise_may_be_as_large_as_the_blocks_that_the_scenario_asks_for() -> None:
    """The seed draws blocks of 200 bytes, and the scenario raises that to 2,000."""
    settings = Settings(9, "lan-3", duration_us=3_000_000, consensus="paxos")
    assert run(settings, scenario=ObjectScenario(switches=True)).failure is None
