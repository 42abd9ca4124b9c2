"""Transactions across shards in the simulator: their invariants hold, and each mistake is found."""

import os
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace

import pytest
from sim.scenarios.transactions.transaction_mutants import CALM, MUTANTS, TABLE, settings
from support.rare_events import reach
from support.scale import seeds

from ringleader.errors import InvariantViolation
from ringleader.runtime.groups.replica import BUSY
from ringleader.sim.runner import Report, Settings, Total, run
from ringleader.sim.scenarios.transactions.calls import Kind, Verb
from ringleader.sim.scenarios.transactions.scenario import TransactionScenario

MUST_HAPPEN = (
    "aborts after a prepare",
    "answers to a read-only script",
    "answers to a script",
    "batches voided",
    "commands held",
    "commits deferred",
    "expiries compared",
    "faults aimed at the coordinator of a transaction",
    "faults aimed at the participant of a transaction",
    "prepares aborted: a query or an abort came first",
    "prepares aborted: a watch",
    "prepares aborted: wait-die",
    "prepares that find a prepare",
    "prepares that find no record",
    "queries that find a commit",
    "queries that find a prepare",
    "queries that find no record",
    "recoveries",
    "runs with lost reports",
    "splits",
    "transactions retried",
)
RARE = (
    "jobs done: replace",
    "jumps of one wall clock",
    "prepares aborted: a pause",
    "prepares aborted: a split",
    "prepares that find a commit",
    "queries that find an abort",
    "splits put off",
)


def sound(chosen: Settings) -> Report:
    report = run(chosen, scenario=TransactionScenario)
    if failure := report.failure:
        command = f"{chosen.command} --machine transactions"
        pytest.fail("\n".join((*failure.story, failure.text, command)))
    return report


@pytest.mark.soak
@pytest.mark.ci("chosen0-events0")
@pytest.mark.parametrize(
    ("chosen", "events"),
    [
        (range(1, 7), MUST_HAPPEN),
        (seeds(range(1, 101), soak=200), MUST_HAPPEN + RARE),
    ],
)
def test_the_invariants_hold_and_everything_happens(chosen: range, events: tuple[str, ...]) -> None:
    total = Total()
    for seed in chosen:
        total.add(sound(settings(seed)))
    reach(events, (sound(settings(seed)) for seed in range(101, 200)), total)
    assert total.coverage["commits"] > 20 * total.runs


@pytest.mark.soak
@pytest.mark.daily("137000785")
@pytest.mark.parametrize("seed", seeds([1, 137000764, 137000785], soak=60))
def test_the_invariants_hold_under_all_faults(seed: int) -> None:
    """With the two long seeds, clients reach a node that has lost its disk and met no peer."""
    chosen = settings(seed, "all,failovers,pieces,rollback")
    assert sound(replace(chosen, profile="wan-3dc")).coverage["operations checked"]


@pytest.mark.soak
def test_a_run_ends_although_each_repeat_of_a_script_breaks_its_connections() -> None:
    chosen = settings(193, "all,failovers,pieces")
    assert sound(replace(chosen, duration_us=2_000_000, consensus="raft")).coverage["commits"]


@pytest.mark.soak
@pytest.mark.parametrize("name", MUTANTS)
def test_a_mistake_is_found(name: str) -> None:
    assert not TABLE.check(name)


@pytest.fixture(scope="module")
def finished() -> TransactionScenario:
    """Return a run without faults, in which no call may fail."""
    scenario = TransactionScenario(replace(settings(1, CALM), clients=20))
    scenario.run()
    return scenario


@pytest.fixture
def scenario(finished: TransactionScenario) -> Iterator[TransactionScenario]:
    """Lend that run to a test that changes its replies."""
    replies = {call: call.reply for call in finished.clients.calls}
    yield finished
    for call, reply in replies.items():
        call.reply = reply


@pytest.mark.ci
@pytest.mark.parametrize(
    ("kind", "lie"),
    [
        (Kind.SINGLE, 0),
        (Kind.MULTI, BUSY),
        (Kind.WATCHED_MULTI, None),
        (Kind.EVAL, BUSY),
        (Kind.MSET, BUSY),
        (Kind.MSETNX, 0),
        (Kind.LMOVE, None),
        (Kind.LMOVE, b"never pushed"),
    ],
)
def test_a_false_reply_to_a_write_is_found(
    scenario: TransactionScenario, kind: Kind, lie: object
) -> None:
    calls = (it for it in scenario.clients.calls if it.kind is kind and it.is_ok and it.reply)
    writes = (it for it in calls if it.steps[0].verb in (Verb.APPEND, Verb.REWRITE))
    next(it for it in writes if not it.steps[-1].key.endswith("source")).reply = lie
    with pytest.raises(InvariantViolation, match="invariant 18 "):
        scenario.check()


@pytest.mark.parametrize("kind", [Kind.MGET, Kind.KEYS, Kind.READONLY])
def test_a_read_that_misses_all_writes_is_found(scenario: TransactionScenario, kind: Kind) -> None:
    for call in scenario.clients.calls:
        if call.kind is kind and call.is_ok:
            call.reply = [None] * len(call.steps) if kind is Kind.MGET else []
    with pytest.raises(InvariantViolation, match="stale read"):
        scenario.check()


@pytest.mark.soak
def test_the_command_replays_a_run_in_another_process() -> None:
    chosen = settings(3)
    command = [sys.executable, "-m", *chosen.command.split(), "--machine", "transactions"]
    said = subprocess.check_output(
        command, encoding="utf-8", env=os.environ | {"PYTHONHASHSEED": "7"}
    )
    assert f"digest {sound(chosen).digest}" in said
