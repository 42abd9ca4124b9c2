"""Real clusters for tests.  Longer runs are asked for by the environment:

RINGLEADER_KILLS=100               cycles of kill -9 under load (5)
RINGLEADER_NEMESIS_SECONDS=600     kills, stops, cuts and heals (15)
RINGLEADER_MIXED_SECONDS=3600      the first release and this one, mixed, under kills (0)
RINGLEADER_EVERY_STEP=1            kill and stop each role in each step of a move (2 to 4 kills)
RINGLEADER_CONNECTIONS=10000       connections at once (1000)
RINGLEADER_OUTAGE_SECONDS=600      all nodes of the lock service are down (0)
RINGLEADER_CLUSTER_SEED=7          which nodes, which moments (1)

RINGLEADER_KILLS=100 make test ARGS="tests/cluster/test_crashes.py"
RINGLEADER_NEMESIS_SECONDS=600 make test ARGS="tests/cluster/test_nemesis.py"
RINGLEADER_CONNECTIONS=10000 make test ARGS="tests/cluster/test_bad_input.py"
"""

from __future__ import annotations

import os
from collections.abc import Generator, Iterator
from dataclasses import dataclass

import pytest
from cluster.processes import Cluster, living


@dataclass(frozen=True)
class Asked:
    """How long the long tests are."""

    kills: int
    nemesis_seconds: float
    mixed_seconds: float
    every_step: bool
    connections: int
    outage_seconds: float
    seed: int


@pytest.fixture(scope="session")
def asked() -> Asked:
    return Asked(
        int(os.environ.get("RINGLEADER_KILLS", "5")),
        float(os.environ.get("RINGLEADER_NEMESIS_SECONDS", "15")),
        float(os.environ.get("RINGLEADER_MIXED_SECONDS", "0")),
        "RINGLEADER_EVERY_STEP" in os.environ,
        int(os.environ.get("RINGLEADER_CONNECTIONS", "1000")),
        float(os.environ.get("RINGLEADER_OUTAGE_SECONDS", "0")),
        int(os.environ.get("RINGLEADER_CLUSTER_SEED", "1")),
    )


@pytest.fixture(params=["raft", "paxos"])
def consensus(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture
def one_core(consensus: str, asked: Asked) -> str:
    """Raft for odd seeds, Paxos for even ones; both with RINGLEADER_EVERY_STEP."""
    if not asked.every_step and consensus != ("raft" if asked.seed % 2 else "paxos"):
        pytest.skip("another seed runs it")
    return consensus


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Three nodes in one datacenter, which the tests of a module share and leave whole."""
    with Cluster(tmp_path_factory.mktemp("cluster")) as shared:
        shared.start()
        yield shared


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """A failure comes with what the nodes wrote."""
    report = yield
    if report.failed:
        report.sections += [("nodes", cluster.logs()) for cluster in living()]
    return report
