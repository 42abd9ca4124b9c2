"""How long real clients pause when their node or a link fails, beside Redis with Sentinel.

Each case is one trial of trial.py. docs/cluster-performance.md has the method.
"""

from pathlib import Path

import pytest

from bench.failover import trial
from bench.failover.clients import CLIENTS
from bench.failover.systems import SYSTEMS
from bench.support.cases import progress, scaled, wanted
from bench.support.harness import Record

NAMES = scaled(list(CLIENTS), ["plain"])


@pytest.mark.parametrize("system", SYSTEMS)
@pytest.mark.parametrize("fault", scaled(list(trial.FAULTS), ["killed"]))
def test_pauses(record: Record, tmp_path: Path, fault: str, system: str) -> None:
    """A broken promise is recorded like any other outcome, so that the page shows it."""
    if system != trial.OURS and not wanted(trial.TITLES[system]):
        pytest.skip("Redis is not among the chosen peers.")
    if reason := trial.missing(system, NAMES):
        pytest.skip(reason)
    outcomes = trial.measure(tmp_path, system, fault, NAMES)
    record("trial", trial.as_json(system, fault, outcomes))
    for promise in trial.broken_promises(fault, outcomes) if system == trial.OURS else ():
        progress(f"BROKEN PROMISE: {promise} The logs are in {tmp_path}.")
