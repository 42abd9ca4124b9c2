"""The jobs that Celery, RQ and Dramatiq lose when their broker's datacenter fails.

Each case is one run of failover.py. README.md has the method.
"""

from pathlib import Path

import pytest
from cluster import wan

from bench.page.contents import RAFT_BROKER, TUNED_BROKER
from bench.queues import failover
from bench.queues.application import MISSING, PYTHON, WORKERS
from bench.support import servers
from bench.support.cases import scaled, wanted
from bench.support.harness import Record

TITLES = {
    "raft": RAFT_BROKER,
    "paxos": "ringleader with Multi-Paxos",
    "redis": "Redis with a replica",
    "redis-min-replicas": TUNED_BROKER,
}
FRAMEWORKS = scaled(list(WORKERS), ["dramatiq"])
#: The jobs a second of each producer, and the seconds of each of the three phases.
RATE, SECONDS = 10, scaled(5, 1)


@pytest.mark.parametrize("broker", scaled(list(TITLES), ["raft"]))
def test_lost(record: Record, tmp_path: Path, broker: str) -> None:
    if reason := wan.missing() or (not PYTHON.exists() and MISSING):
        pytest.skip(reason)
    if broker.startswith("redis"):
        if not wanted("Redis"):
            pytest.skip("Redis is not among the chosen peers.")
        if reason := servers.needs("redis-server", "redis-server"):
            pytest.skip(reason)
    outcomes = failover.run(tmp_path, broker, FRAMEWORKS, RATE, SECONDS)
    counts = {
        "Acknowledged jobs": sum(sum(it.acknowledged.values()) for it in outcomes),
        "Lost": sum(sum(it.lost.values()) for it in outcomes),
        "Stranded": sum(it.stranded for it in outcomes),
        "Ran twice": sum(it.repeated for it in outcomes),
        "Workers that exited": sum(it.worker_exits for it in outcomes),
    }
    record("trial", {"title": TITLES[broker], "broker": TITLES[broker], "counts": counts})
