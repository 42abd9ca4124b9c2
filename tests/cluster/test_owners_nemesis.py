"""No key has two owners, and no token falls, while workers, nodes and networks fail."""

from __future__ import annotations

import random
import signal
import subprocess
import sys
import time

import pytest
from cluster.fleet import cut, fleet_in, pause, settle
from cluster.processes import ROOT
from support.scale import SEED, scaled

pytestmark = pytest.mark.soak

TIMEOUT_S = 4


def kill(fleet, name):
    fleet.end(name, signal.SIGKILL)
    fleet.start(name)


def cut_all(fleet, name):
    for dc in ("eu", "us"):
        fleet.network.cut(dc)
    time.sleep(TIMEOUT_S * 1.5)
    fleet.network.heal()


def restart_workers(fleet, name):
    for each in [each for each in fleet.processes if each[:2] == name[:2]]:
        assert fleet.end(each, signal.SIGTERM) == 0
        fleet.start(each)


def restart_nodes(fleet, name):
    for node in fleet.cluster.nodes:
        assert fleet.cluster.stop(node) == {node: 0}
        fleet.cluster.whole()


def kill_node(fleet, name):
    fleet.cluster.kill(f"{name[:2]}-1")
    kill(fleet, name)
    settle(fleet)
    fleet.cluster.whole()


def run(fleet, workers_each, faults):
    chooser = random.Random(SEED)
    for name in [f"{dc}-{number}" for dc in fleet.network.dcs for number in range(workers_each)]:
        fleet.start(name)
    settle(fleet)
    for fault in faults:
        fault(fleet, chooser.choice(sorted(fleet.processes)))
        settle(fleet)
    assert len(fleet.gaps_s(0)) >= len(faults)
    return fleet.faults()


@pytest.mark.ci
def test_one_of_each_fault_of_a_worker(tmp_path):
    with fleet_in(tmp_path, 32, TIMEOUT_S) as fleet:
        assert run(fleet, 1, [kill, pause, cut, restart_workers]) == []


def test_many_faults(tmp_path):
    faults = [kill, pause, cut, cut_all, restart_workers, restart_nodes, kill_node]
    faults *= scaled(2, 4)
    random.Random(SEED).shuffle(faults)
    with fleet_in(tmp_path, 128, TIMEOUT_S) as fleet:
        assert run(fleet, 3, faults) == []


def test_the_benchmark_runs():
    command = [sys.executable, "-m", "bench.fleet", "--small"]
    said = subprocess.check_output(command, cwd=ROOT, encoding="utf-8")
    assert len(said.splitlines()) == 7


def test_a_worker_that_ignores_its_clock_is_caught(tmp_path):
    with fleet_in(tmp_path, 32, TIMEOUT_S, bug="ignores-the-clock") as fleet:
        assert run(fleet, 1, [cut])
