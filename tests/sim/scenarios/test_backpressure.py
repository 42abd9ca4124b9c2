"""A write waits only for its own shard or database, whatever other databases wait for."""

import pytest
from sim.scenarios.backpressure_mutants import MUTANTS, TABLE, settings
from support.scale import seeds

from ringleader.sim.runner import Settings, run
from ringleader.sim.scenarios.backpressure import BackpressureScenario


@pytest.mark.parametrize(
    "faults",
    [pytest.param("none", marks=pytest.mark.ci), pytest.param("all", marks=pytest.mark.soak)],
)
def test_no_write_waits_without_a_reason(faults: str) -> None:
    for seed in seeds([1], soak=50):
        report = run(settings(seed, faults), scenario=BackpressureScenario)
        assert not report.failure, report.failure.text
        assert seed > 1 or report.coverage["waits for a shard"]


@pytest.mark.soak
def test_large_shards_move_in_time_with_the_defaults_of_the_command_line() -> None:
    report = run(Settings(1, "wan-3dc"), scenario=BackpressureScenario)
    assert not report.failure, report.failure.text


@pytest.mark.soak
@pytest.mark.parametrize("name", MUTANTS)
def test_a_mistake_is_found(name: str) -> None:
    assert not TABLE.check(name)
