"""Whole members in the simulator: their promises hold, and bugs are found."""

from dataclasses import replace

import pytest
from click.testing import CliRunner
from sim.scenarios.members.member_mutants import MUTANTS, TABLE, settings, small_indexes
from support.rare_events import reach
from support.scale import seeds

from ringleader.cli.app import app
from ringleader.sim.runner import Report, Settings, Total, run
from ringleader.sim.scenarios.members.scenario import MemberScenario

MUST_HAPPEN = (
    "a local query answered",
    "a query answered",
    "a watch answered",
    "alarms",
    "crashes",
    "leader tasks",
)


def sound(chosen: Settings) -> Report:
    report = run(chosen, scenario=MemberScenario)
    if failure := report.failure:
        lines = *failure.story, failure.text, f"{chosen.command} --machine members"
        pytest.fail("\n".join(lines))
    return report


@pytest.mark.ci
def test_the_promises_hold_and_everything_happens() -> None:
    total = Total()
    with small_indexes():
        for seed in seeds(range(1, 4), soak=120):
            total.add(sound(settings(seed)))
        reach(MUST_HAPPEN, (sound(settings(seed)) for seed in range(4, 30)), total)


@pytest.mark.soak
@pytest.mark.parametrize("seed", seeds([1], soak=24))
def test_the_promises_hold_across_datacenters(seed: int) -> None:
    chosen = settings(seed, "all,pieces,rollback")
    chosen = replace(chosen, profile="wan-3dc", nodes=None, duration_us=12_000_000)
    assert sound(chosen).coverage["a command answered"]


@pytest.mark.soak
def test_a_watch_recovers_if_its_query_of_the_last_change_is_stopped() -> None:
    sound(Settings(9, "lan-3", duration_us=2_000_000, clients=1))


@pytest.mark.ci
def test_the_command_line_repeats_a_run() -> None:
    chosen = Settings(3, "lan-3", duration_us=300_000)
    result = CliRunner().invoke(app, [*chosen.command.split()[1:], "--machine", "members"])
    assert result.exit_code == 0, result.output
    assert f"digest {sound(chosen).digest}" in result.output


@pytest.mark.soak
@pytest.mark.parametrize("name", MUTANTS)
def test_the_mutant_is_caught(name: str) -> None:
    assert not TABLE.check(name)


def test_every_mutant_has_a_seed() -> None:
    assert TABLE.seeds().keys() == MUTANTS.keys()
