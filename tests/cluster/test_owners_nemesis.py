"""No key has two owners, and no token falls, while workers, nodes and networks fail."""

import random
import signal
import subprocess
import sys
import time

import pytest
from cluster.cell_servers import ready, zookeeper_in
from cluster.fleet import Fleet, cut, fleet_in, pause, settle
from cluster.processes import ROOT, wait_until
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


def one_cannot_load(fleet, name):
    """It joins and fails, and then a healthy worker is killed beside it."""
    since_s, sick = time.monotonic(), f"{name[:2]}-sick"
    fleet.start(sick, "cannot-load")
    wait_until(lambda: fleet.gaps_s(since_s), "a partition has moved to it and away", 120)
    fleet.end(name, signal.SIGKILL)
    settle(fleet)
    fleet.start(name)
    settle(fleet)
    assert fleet.end(sick, signal.SIGTERM) == 0


def one_hangs(fleet, name):
    """It hangs in its first load, and then a healthy worker stops beside it."""
    fleet.start(sick := f"{name[:2]}-hung", "hangs")
    settle(fleet)
    assert fleet.end(name, signal.SIGTERM) == 0
    settle(fleet)
    fleet.start(name)
    fleet.end(sick, signal.SIGKILL)


def go_back(fleet, name):
    """One worker returns to the last release.  Beside it, a sick worker comes and goes."""
    assert fleet.end(name, signal.SIGTERM) == 0
    fleet.start(name, is_released=True)
    settle(fleet)
    fleet.start(sick := f"{name[:2]}-sick", "cannot-load")
    settle(fleet)
    fleet.end(sick, signal.SIGKILL)


def upgrade(fleet, name):
    for each in sorted(fleet.released):
        assert fleet.end(each, signal.SIGTERM) == 0
        fleet.start(each)
        settle(fleet)


def run(fleet, workers_each, faults, is_released=False):
    chooser = random.Random(SEED)
    for name in [f"{dc}-{number}" for dc in ("eu", "us", "ap") for number in range(workers_each)]:
        fleet.start(name, is_released=is_released)
    settle(fleet)
    for fault in faults:
        fault(fleet, chooser.choice(sorted(fleet.processes)))
        settle(fleet)
    assert len(fleet.gaps_s(0)) >= len(faults)
    return fleet.faults()


@pytest.mark.ci
def test_one_of_each_fault_of_a_worker(tmp_path):
    with fleet_in(tmp_path, 32, TIMEOUT_S) as fleet:
        assert run(fleet, 1, [kill, pause, cut, restart_workers, one_cannot_load]) == []


@pytest.mark.ci
def test_an_upgrade_and_sick_workers_on_zookeeper(tmp_path):
    faults = [upgrade, one_hangs, go_back, upgrade]
    with zookeeper_in(tmp_path) as hosts, Fleet(tmp_path, ready(hosts), 32, TIMEOUT_S) as fleet:
        assert run(fleet, 1, faults, is_released=True) == []


def test_many_faults_on_zookeeper(tmp_path):
    faults = [kill, pause, restart_workers, one_cannot_load, one_hangs] * scaled(2, 4)
    random.Random(SEED).shuffle(faults)
    with zookeeper_in(tmp_path) as hosts, Fleet(tmp_path, ready(hosts), 128, TIMEOUT_S) as fleet:
        assert run(fleet, 2, faults) == []


def test_faults_beside_workers_of_the_last_release(tmp_path):
    faults = [kill, pause, cut, upgrade, one_cannot_load, go_back, cut_all, cut, upgrade, one_hangs]
    with fleet_in(tmp_path, 128, TIMEOUT_S) as fleet:
        assert run(fleet, 2, faults, is_released=True) == []


def test_many_faults(tmp_path):
    faults = [kill, pause, cut, cut_all, restart_workers, restart_nodes, kill_node]
    faults += [one_cannot_load, one_hangs]
    faults *= scaled(2, 4)
    random.Random(SEED).shuffle(faults)
    with fleet_in(tmp_path, 128, TIMEOUT_S) as fleet:
        assert run(fleet, 3, faults) == []


def test_the_benchmark_runs():
    command = [sys.executable, "-m", "bench.fleet", "--small"]
    said = subprocess.check_output(command, cwd=ROOT, encoding="utf-8")
    assert len(said.splitlines()) == 8


def test_a_worker_that_ignores_its_clock_is_caught(tmp_path):
    with fleet_in(tmp_path, 32, TIMEOUT_S, bug="ignores-the-clock") as fleet:
        assert run(fleet, 1, [cut])
