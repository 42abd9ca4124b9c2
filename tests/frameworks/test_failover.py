"""The clients of docs/howto/failover.md outlive their node. bench/failover/ runs the page's files.

The frameworks have an environment of their own, which `.ci/frameworks --install` sets up.
"""

import sys
from pathlib import Path

import pytest
from cluster import wan
from cluster.processes import ROOT
from support.needs import give_up

sys.path.append(str(ROOT))

from bench.failover import clients, manual, ordinary, redelivery, trial
from bench.failover.trial import FAULTS, Outcome


def require(names) -> None:
    if reason := wan.missing():
        pytest.skip(reason)
    if reason := clients.missing(names):
        give_up(reason)


def run(directory: Path, system: str, fault: str, names: list[str]) -> dict[str, Outcome]:
    require(names)
    # No speed is asserted, so a busy machine gets much more time than the benchmark gives.
    seconds_max = 90 if system == trial.OURS else 10
    return trial.run(directory, system, FAULTS[fault], names, seconds_max=seconds_max)


@pytest.mark.soak
@pytest.mark.ci("silent", "cut-off")
@pytest.mark.parametrize("fault", FAULTS)
def test_every_client_works_again_and_loses_no_write(tmp_path: Path, fault: str) -> None:
    # After other faults, a busy machine can make Celery miss its one attempt to put jobs back.
    names = [it for it in clients.CLIENTS if it != "countdown" or fault == trial.ROLLING]
    # RQ forks for each job, and would starve beside all other clients on a slow machine.
    for number, some in enumerate(([it for it in names if it != "rq"], ["rq"])):
        (directory := tmp_path / str(number)).mkdir()
        assert trial.broken_promises(fault, run(directory, trial.OURS, fault, some)) == []


@pytest.mark.soak
@pytest.mark.search("2", "3", "4")
@pytest.mark.parametrize("part", ["short", "1", "2", "3", "4"])
def test_no_job_is_lost_while_the_workers_node_fails(tmp_path: Path, part: str) -> None:
    """The soak has 25 faults, and a search 100. No part reaches the time limit of a test."""
    faults, names = (2, ("celery", "sidekiq")) if part == "short" else (25, redelivery.QUEUES)
    require(names)
    for name, jobs in redelivery.run(tmp_path, faults, names).items():
        print(name, jobs)
        assert jobs.acknowledged > jobs.held
        assert jobs.lost == 0


@pytest.mark.soak
@pytest.mark.parametrize("fault", ordinary.FAULTS)
def test_clients_at_their_defaults_lose_and_repeat_nothing(tmp_path: Path, fault: str) -> None:
    require(["celery", "sidekiq"])
    counts = ordinary.run(tmp_path, fault, rounds=2)
    assert all(it.done for it in counts.values()), counts
    assert ordinary.broken_promises(fault, counts) == []


@pytest.mark.soak
@pytest.mark.needs("redis-server")
def test_the_same_trial_finds_the_writes_that_redis_loses(tmp_path: Path) -> None:
    outcomes = run(tmp_path, trial.PEER, "cut-off", ["plain"])
    assert outcomes["plain"].lost > 0
    assert outcomes["plain"].pause_seconds is None


def test_the_benchmark_runs_every_example_of_the_page() -> None:
    files = manual.files()
    assert len(files) == manual.PAGE.read_text("utf-8").count("\n```\n") - 1  # and one command
    users = [path.read_text("utf-8") for path in clients.DRIVERS.glob("*.*")]
    users += [Path(clients.__file__).read_text("utf-8"), *map(manual.worker, ("celery", "rq"))]
    for name, source in files.items():
        assert any(Path(name).stem in text for text in users), name
        if name.endswith(".py"):
            compile(source, name, "exec")


def steady(name: str, begin: int, end: int) -> dict[str, float]:
    """Return a token for each half second of a period."""
    return {f"<{name}-{number}>": number / 2 for number in range(2 * begin, 2 * end + 1)}


def test_the_pause_is_the_longest_one_after_the_fault() -> None:
    done = steady("a", 0, 1) | steady("a", 9, 12) | steady("a", 15, 20)
    assert trial.outcome([done], str(list(done)), 10, 20) == Outcome(3, len(done), 0)


def test_a_lost_write_is_counted_and_is_no_progress() -> None:
    kept, lost = steady("a", 9, 10) | steady("a", 15, 20), steady("a", 11, 14)
    assert trial.outcome([kept | lost], str(list(kept)), 10, 20) == Outcome(5, 21, 7)


def test_a_queue_is_down_while_its_worker_is() -> None:
    sent, ran = steady("a", 9, 20), steady("a", 9, 12)
    waiting = str([*sent.keys() - ran.keys()])
    assert trial.outcome([sent, ran], waiting, 10, 20) == Outcome(None, len(sent), 0)


def test_each_broken_promise_is_named() -> None:
    outcomes = {"plain": Outcome(3.0, 10, 1), "sidekiq": Outcome(None, 10, 0, errors=5)}
    assert trial.broken_promises("killed", outcomes) == [
        "redis-py (killed) lost 1 acknowledged writes.",
        "Sidekiq (killed) did not work again.",
    ]
    disturbed = {"rq": Outcome(1.0, 10, 0, restarts=1, errors=1, repeats=3)}
    assert trial.broken_promises("rolling", disturbed) == [
        "RQ (rolling restart) had 2 errors and 3 repeats."
    ]
