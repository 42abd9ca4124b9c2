"""Task queues in the simulator: their invariants hold, and each mistake is found."""

import os
import subprocess
import sys
from collections.abc import Iterable, Iterator
from dataclasses import replace

import pytest
from sim.scenarios.queues.queue_mutants import (
    MUTANTS,
    TABLE,
    Crowd,
    CutOff,
    LongJob,
    Outage,
    Peak,
    Recording,
    RecordingCutOff,
    Resetting,
    Splitting,
    StalledDisks,
    Unconfirmed,
    settings,
)
from support.rare_events import reach, search
from support.scale import seeds

from ringleader.errors import InvariantViolation
from ringleader.runtime.groups.replica import BUSY
from ringleader.sim.runner import Report, Settings, Subject, Total, run
from ringleader.sim.scenarios.queues.calls import Kind
from ringleader.sim.scenarios.queues.scenario import (
    DraftScenario,
    QueueScenario,
    RedeliveryScenario,
)

pytestmark = pytest.mark.ci

MUST_HAPPEN = (
    "batches voided",
    "connections closed by their node",
    "crashes",
    "elements pushed back",
    "moves of databases",
    "requests answered from their record",
    "requests refused: below the watermark",
    "requests refused: their session has ended",
    "requests refused: their shard was split",
    "requests repeated",
    "splits",
)


def sound(chosen: Settings, scenario: Subject = QueueScenario) -> Report:
    report = run(chosen, scenario=scenario)
    if failure := report.failure:
        pytest.fail("\n".join((*failure.story, failure.text, f"{chosen.command} --machine queues")))
    return report


def runs(chosen: Iterable[int]) -> Iterator[Report]:
    for seed in chosen:
        yield sound(settings(seed), QueueScenario if seed % 4 else Splitting)


def test_the_invariants_hold_and_everything_happens() -> None:
    total = Total()
    for report in runs(seeds(range(1, 9), soak=200)):
        total.add(report)
    reach(MUST_HAPPEN, runs(range(9, 100)), total)
    assert total.coverage["operations checked"] > 30 * total.runs


@pytest.mark.soak("2", "137000744")
@pytest.mark.daily("1")
@pytest.mark.parametrize("seed", seeds([1, 2, 137000744], soak=60))
def test_the_invariants_hold_under_all_faults(seed: int) -> None:
    """With the last recorded seed, a stall joins two packets of a client into a pipeline."""
    chosen = settings(seed, "all,failovers,pieces,rollback,databases")
    assert sound(replace(chosen, profile="wan-3dc")).coverage["operations checked"]


@pytest.mark.soak
@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(1073, id="a blocking pop timed out because a split had taken its key"),
        pytest.param(1104, id="the same happened to a pop that waited behind others"),
        pytest.param(1358, id="a script lost its request id in a split"),
    ],
)
def test_a_seed_that_once_failed(seed: int) -> None:
    reach(["splits"], (sound(settings(it)) for it in range(seed, seed + 20)))


@pytest.mark.soak("failovers")
@pytest.mark.parametrize("faults", ["none", "failovers", "all,failovers,pieces,databases"])
def test_with_redelivery_no_element_is_lost(faults: str) -> None:
    total = Total()
    for seed in seeds(range(1, 5), soak=100):
        total.add(sound(replace(settings(seed, faults), clients=8), RedeliveryScenario))
    assert total.coverage["deliveries confirmed"]
    assert total.coverage["short-lived connections that reset"]
    assert total.coverage["elements redelivered"] or faults == "none"


@pytest.mark.parametrize("faults", ["failovers", "all,failovers,pieces,databases"])
def test_scripts_of_several_entries_are_atomic(faults: str) -> None:
    total = Total()

    def has_dropped_a_draft(seed: int) -> bool:
        total.add(sound(replace(settings(seed, faults), clients=4), DraftScenario))
        return total.coverage["drafts begun"] > total.coverage["drafts adopted"] > 0

    found = [has_dropped_a_draft(seed) for seed in seeds(range(1, 5), soak=100)]
    if not any(found):
        search("a draft that is not adopted", has_dropped_a_draft, range(5, 25))


@pytest.mark.soak
@pytest.mark.ci("none")
@pytest.mark.parametrize("faults", ["none", "failovers", "all,failovers,pieces,databases"])
def test_clients_that_time_out_and_retry(faults: str) -> None:
    total = Total()
    for seed in seeds(range(1, 3), soak=40):
        total.add(sound(settings(seed, faults), Peak))
    assert total.coverage["calls timed out"]
    assert total.coverage["replies -BUSY"] or faults != "none"


def test_a_request_that_a_split_refused_is_repeated() -> None:
    splitting = (sound(settings(seed), Splitting) for seed in range(1, 40, 2))
    reach(["requests refused: their shard was split"], splitting)


def test_an_element_is_pushed_back_after_a_long_outage() -> None:
    cut_off = (sound(settings(seed), CutOff) for seed in range(1, 40))
    reach(["cut off", "elements pushed back"], cut_off)


@pytest.mark.soak("2")
@pytest.mark.parametrize("seed", [1, 2])
def test_an_unconfirmed_element_returns_after_all_nodes_have_crashed(seed: int) -> None:
    assert sound(settings(seed), Unconfirmed).coverage["crashes"] > 3


@pytest.mark.parametrize("story", [Recording, RecordingCutOff, LongJob])
def test_a_job_returns_only_if_its_worker_leaves_after_another_node_has_failed(story) -> None:
    for seed in seeds(range(1, 3), soak=20):
        sound(settings(seed), story)


@pytest.mark.parametrize(
    ("story", "event", "count"),
    [
        (Crowd, "deliveries confirmed", 20),
        (Resetting, "short-lived connections that reset", 1),
        (StalledDisks, "replies -UNCERTAIN", 1),
        (Outage, "replies -UNCERTAIN", 1),
    ],
)
def test_ordinary_clients_repeat_nothing(story, event, count) -> None:
    for seed in seeds(range(1, 3), soak=20):
        assert sound(settings(seed, "none"), story).coverage[event] == count


@pytest.mark.soak
@pytest.mark.parametrize("name", MUTANTS)
def test_a_mistake_is_found(name: str) -> None:
    assert not TABLE.check(name)


@pytest.mark.parametrize(
    ("kind", "lie", "number"),
    [
        (Kind.PUSH, BUSY, 15),
        (Kind.PUSH, 0, 13),
        (Kind.POP, b"never pushed", 17),
        (Kind.POP, BUSY, 17),
        (Kind.SCRIPT, [b"never pushed"], 13),
        (Kind.READING_SCRIPT, [b"never pushed"], 13),
    ],
)
def test_a_false_reply_is_found(kind: Kind, lie: object, number: int) -> None:
    scenario = QueueScenario(replace(settings(1, "none"), clients=30))
    scenario.run()
    next(call for call in scenario.clients.calls if call.kind is kind and call.reply).reply = lie
    with pytest.raises(InvariantViolation, match=f"invariant {number} "):
        scenario.check()


@pytest.mark.soak
def test_the_command_replays_a_run_in_another_process() -> None:
    chosen = settings(3)
    command = [sys.executable, "-m", *chosen.command.split(), "--machine", "queues"]
    said = subprocess.check_output(
        command, encoding="utf-8", env=os.environ | {"PYTHONHASHSEED": "7"}
    )
    assert f"digest {sound(chosen).digest}" in said
