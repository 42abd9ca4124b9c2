"""Real task queues on a cluster that loses a datacenter, or is full.

The frameworks have an environment of their own, which `.ci/frameworks --install` sets up.
"""

import sys
from contextlib import closing
from pathlib import Path

import pytest
from cluster import wan
from cluster.processes import ROOT, Cluster, wait_until
from support.needs import give_up

sys.path.append(str(ROOT))

from bench.queues import failover
from bench.queues.application import MISSING, PYTHON, WORKERS, Application
from bench.queues.brokers import DOOMED, HOME

pytestmark = pytest.mark.soak


@pytest.fixture(autouse=True)
def frameworks() -> None:
    if not PYTHON.exists():
        give_up(MISSING)


def fail_over(directory: Path, broker: str) -> list[failover.Outcome]:
    if reason := wan.missing():
        pytest.skip(reason)
    return failover.run(directory, broker, list(WORKERS), rate=10, seconds=3)


@pytest.mark.parametrize("consensus", ["raft", "paxos"])
def test_no_job_is_lost_with_the_leaders_datacenter(tmp_path: Path, consensus: str) -> None:
    for outcome in fail_over(tmp_path, consensus):
        assert all(outcome.acknowledged.values()), outcome
        assert outcome.lost == {HOME: 0, DOOMED: 0}, outcome
        assert (outcome.stranded, outcome.worker_exits) == (0, 0), outcome


@pytest.mark.needs("redis-server")
def test_the_same_run_finds_the_jobs_that_redis_loses(tmp_path: Path) -> None:
    assert all(outcome.lost[DOOMED] for outcome in fail_over(tmp_path, "redis"))


@pytest.mark.parametrize("framework", ["celery", "dramatiq"])
def test_workers_empty_a_queue_that_is_full(tmp_path: Path, framework: str) -> None:
    with Cluster(tmp_path / "cluster", settings={"shards": 1}) as cluster:
        cluster.start()
        cluster.admin("eu-1", "set", "--db", "1", "memory", "4MB")
        urls = {"eu": f"redis://127.0.0.1:{cluster.nodes['eu-1'].port}/1"}
        with closing(Application(framework, tmp_path, urls)) as queue:
            queue.start_producer("eu", rate=100, padding_bytes=10_000)
            wait_until(lambda: len(queue.lines("errors")) > 10, "the queue is full")
            queue.kill_producer("eu")
            assert all("memory" in error.lower() for error in queue.lines("errors"))
            assert len(queue.waiting()) > 100

            queue.keep_workers()
            wait_until(lambda: not queue.waiting(), "every acknowledged job has run")
            queue.keep_workers()
            assert queue.exits == 0
            queue.start_producer("eu", rate=100, padding_bytes=10_000)
            runs = queue.runs().total()
            wait_until(lambda: queue.runs().total() > runs + 10, "the queue takes jobs again")
