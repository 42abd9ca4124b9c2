"""The node's shards and stores under the simulator.

`ringleader simulate --machine store` runs the same with any settings.
"""

from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import Any

import pytest
from click.testing import CliRunner
from sim.scenarios.store.shard_mutants import MUTANTS, TABLE
from support.rare_events import reach
from support.scale import seeds

from ringleader.cli.app import app
from ringleader.runtime.base.replies import NULL_ARRAY
from ringleader.runtime.groups import replica
from ringleader.sim.cluster import Cluster
from ringleader.sim.family import FAMILIES
from ringleader.sim.linearizability import Operation
from ringleader.sim.linearizability import check as check_history
from ringleader.sim.profiles import FAULTS, PROFILES, SECOND
from ringleader.sim.runner import Report, Settings, Total
from ringleader.sim.runner import run as run_once
from ringleader.sim.scenarios.store.model import KeyModel, StoreModel
from ringleader.sim.scenarios.store.scenario import StoreScenario

#: So many seeds reach all states below.
SEEDS = {"raft": 16, "paxos": 9}
#: How the seeds are shared out, and how long a run of each is.
SHARES = {"lan-3": 0.35, "wan-3dc": 0.4, "lan-5": 0.15, "wan-5dc": 0.1}
DURATION_US = {
    "lan-3": 3_000_000,
    "lan-5": 3_000_000,
    "wan-3dc": 12_000_000,
    "wan-5dc": 12_000_000,
}
MUST_REACH = {
    "answers STALE",
    "crashes inside a step",
    "jumps of wall clocks",
    "keys expired",
    "leaders that stepped down",
    "processes stopped",
    "reads at followers",
    "reads in order",
    "reads under a lease",
    "snapshots installed",
    "stale reads answered",
    "stale reads that hide a key",
    "transactions done",
    "transactions refused",
}
SMALL = Settings(1, profile="lan-3", duration_us=3_000_000)


def runs(settings: Settings, seeds: Iterable[int]) -> Iterator[Report]:
    for seed in seeds:
        report = run_once(replace(settings, seed=seed), scenario=StoreScenario())
        assert report.failure is None, (
            f"{report.settings.command} --machine store\n{report.failure.text}\n"
            + "\n".join(report.failure.story)
        )
        assert not report.coverage.get("histories undecided")
        yield report


def sound(settings: Settings, seeds: Iterable[int]) -> Total:
    total = Total()
    for report in runs(settings, seeds):
        total.add(report)
    return total


@pytest.mark.soak
@pytest.mark.ci("paxos")
@pytest.mark.parametrize("consensus", FAMILIES)
def test_seeds(consensus: str) -> None:
    total = Total()
    for profile, share in SHARES.items():
        settings = Settings(1, profile, duration_us=DURATION_US[profile], consensus=consensus)
        chosen = seeds(range(1, 1 + round(SEEDS[consensus] * share)), soak=round(20 * share))
        total.coverage.update(sound(settings, chosen).coverage)
    reach(MUST_REACH, runs(replace(SMALL, consensus=consensus), range(20, 100)), total)


@pytest.mark.ci
def test_many_small_batches(monkeypatch: pytest.MonkeyPatch) -> None:
    """Batches of a few commands, of which some are too long and are cut in halves."""
    monkeypatch.setattr(replica, "SHARD_BATCH_COMMANDS_MAX", 5)
    monkeypatch.setattr(replica, "BATCH_BYTES", 90)
    monkeypatch.setattr(replica, "SHARD_BATCHES_MAX", 3)
    sound(SMALL, range(1, 4))


@pytest.mark.ci
def test_a_short_queue(monkeypatch: pytest.MonkeyPatch) -> None:
    """Most commands of a burst find it full."""
    monkeypatch.setattr(replica, "SHARD_QUEUE_COMMANDS_MAX", 3)
    total = sound(SMALL, range(1, 4))
    assert total.coverage["answers TRYAGAIN"]


@pytest.mark.ci
@pytest.mark.parametrize("consensus", FAMILIES)
def test_waits_end_while_the_majority_stays_lost(consensus: str) -> None:
    lan, faults = PROFILES["lan-3"], FAULTS["none"]
    cluster = Cluster(lan, faults, 1, consensus=consensus, scenario=StoreScenario(), clients=12)
    cluster.clock.run(SECOND)
    cluster.network.partition([1], [2], [3])
    cluster.clock.run(5 * SECOND)
    early = [each for each in cluster.workload.records if each.invoked_us < 4 * SECOND]
    assert {each.state for each in early} == {"done", "refused", "lost"}


@pytest.mark.ci
def test_the_same_seed_gives_the_same_run() -> None:
    assert (
        run_once(SMALL, scenario=StoreScenario()).digest
        == run_once(SMALL, scenario=StoreScenario()).digest
    )


# --- known bugs ---------------------------------------------------------------------------------


@pytest.mark.soak
@pytest.mark.parametrize("name", TABLE.mutants)
def test_the_mutant_is_caught(name: str) -> None:
    assert not TABLE.check(name)


def test_the_table_is_as_it_should_be() -> None:
    assert len(TABLE.mutants) == len(MUTANTS) >= 20
    assert len({mutant.changes for mutant in MUTANTS}) == len(MUTANTS)


# --- the command line ---------------------------------------------------------------------------


@pytest.mark.ci
def test_the_command_line() -> None:
    arguments = ["--machine", "store", "--seed", "3", "--profile", "lan-3", "--duration", "2s"]
    result = CliRunner().invoke(app, ["simulate", *arguments])
    assert result.exit_code == 0, result.output
    assert "keys expired" in result.output
    assert "All invariants held" in result.output


@pytest.mark.ci
def test_the_command_line_says_how_to_see_it_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(replica.Replica, "poll", lambda self: None)
    arguments = ["--machine", "store", "--seed", "1", "--profile", "lan-3", "--duration", "2s"]
    result = CliRunner().invoke(app, ["simulate", *arguments, "--no-shrink"])
    assert result.exit_code == 1, result.output
    again = "simulate --seed 1 --profile lan-3 --faults all --duration 2s --machine store"
    assert again in result.output


# --- the mirror ---------------------------------------------------------------------------------


def test_the_mirror_lets_keys_expire_when_a_batch_begins() -> None:
    model = StoreModel()
    model.begin(1, 1000)
    assert model.run([b"SET", b"k", b"v", b"PX", b"10"]) == "OK"
    assert model.run([b"PTTL", b"k"]) == 10
    model.begin(2, 1009)
    assert model.run([b"GET", b"k"]) == b"v"
    model.begin(3, 500)
    assert model.now == 1009
    model.begin(4, 1010)
    assert model.expired == [b"k"]
    assert model.run([b"GET", b"k"]) is None


@pytest.mark.parametrize(
    ("between", "reply"),
    [
        ([], ["OK"]),
        ([b"GET", b"k"], ["OK"]),
        ([b"SET", b"other", b"v"], ["OK"]),
        ([b"DEL", b"k"], ["OK"]),  # there is none
        ([b"SET", b"k", b"v"], NULL_ARRAY),
        ([b"INCR", b"k"], NULL_ARRAY),
    ],
)
def test_the_mirror_executes_what_was_watched(between: list[bytes], reply: Any) -> None:
    model = StoreModel()
    model.begin(1, 1000)
    model.at = (1, 0)
    model.run([b"WATCH", b"k"])
    model.begin(2, 1001)
    model.at = (2, 0)
    if between:
        model.run(between)
    model.at = (2, 1)
    assert model.exec([(b"k", (1, 0))], [[b"SET", b"k", b"new"]]) == reply


def test_an_expired_key_is_not_seen_again() -> None:
    def history(read: bytes | None, expires: bool = True) -> list[Operation]:
        set_ = (b"SET", b"v", b"PX", b"5") if expires else (b"SET", b"v")
        return [
            Operation(1, b"k", set_, "OK", 0, 1),
            Operation("time", b"k", (b"expire",), True, 2, 3),
            Operation(1, b"k", (b"GET",), read, 4, 5),
        ]

    assert check_history(history(None), KeyModel()).ok
    assert not check_history(history(b"v"), KeyModel()).ok
    assert not check_history(history(None, expires=False), KeyModel()).ok
