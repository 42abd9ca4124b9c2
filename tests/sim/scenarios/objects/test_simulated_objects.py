"""Replicated objects and their client sessions under the simulator.

`ringleader simulate --machine objects` runs the same with any settings.
"""

from __future__ import annotations

from collections.abc import Sequence

import pytest
from click.testing import CliRunner
from sim.scenarios.objects.object_mutants import MUTANTS, TABLE
from support.scale import seeds

from ringleader.cli.app import app
from ringleader.services.objects import caller, entries
from ringleader.sim.family import FAMILIES
from ringleader.sim.runner import Settings, Total, run, run_many
from ringleader.sim.scenarios.objects.scenario import ObjectScenario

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


def sound(settings: Settings, numbers: Sequence[int]) -> Total:
    total = Total()
    for report in run_many(settings, numbers, jobs=1, scenario=ObjectScenario()):
        assert report.failure is None, (
            f"{report.settings.command} --machine objects\n{report.failure.text}"
        )
        total.add(report)
    return total


@pytest.mark.parametrize("consensus", FAMILIES)
def test_a_few_seeds(consensus: str) -> None:
    total = sound(Settings(1, "lan-3", duration_us=2_000_000, consensus=consensus), [1, 2])
    assert total.coverage["writes answered"] > 100
    assert total.coverage["batches"] > 50
    assert total.coverage["commands repeated"]


@pytest.mark.parametrize("consensus", FAMILIES)
def test_many_seeds_reach_every_state(consensus: str) -> None:
    reached = set()
    for profile, faults, seconds in (("lan-3", "all,pieces", 3), ("wan-3dc", "all", 12)):
        settings = Settings(1, profile, faults, seconds * 1_000_000, consensus=consensus)
        reached.update(+sound(settings, seeds(range(1, 7), soak=10)).coverage)
    assert not MUST_REACH - reached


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


@pytest.mark.parametrize("name", MUTANTS)
def test_the_mutant_is_caught(name: str) -> None:
    assert not TABLE.check(name)


def test_every_rule_has_a_mutant_and_every_mutant_a_seed() -> None:
    assert {name.partition(":")[0] for name in MUTANTS} >= {f"rule {n}" for n in range(1, 6)}
    assert TABLE.seeds().keys() == MUTANTS.keys()
