"""Workers of `live.own` as real processes in three datacenters, and the check of their answers.

Each worker asks what it owns a hundred times a second. All share one clock, because they share a
machine.
"""

import json
import os
import signal
import subprocess
import sys
import time
from collections import defaultdict
from contextlib import contextmanager, suppress
from functools import cached_property
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

from cluster import wan
from cluster.cell_servers import secure
from cluster.cells import CellCluster
from cluster.processes import inside, wait_until
from cluster.releases import LAST, release
from support.needs import give_up

WORKER = Path(__file__).with_name("fleet_worker.py")
#: The round trips of the guides, in ms.
ROUND_TRIPS = {("eu", "us"): 80, ("us", "ap"): 150, ("eu", "ap"): 180}


class Term(NamedTuple):
    """A worker had a token at some time up to `first_s`, and at some time from `last_s` on."""

    token: int
    worker: str
    first_s: float
    last_s: float


class Notes:
    """Reads what one process has noted, each line once."""

    def __init__(self, path):
        self.path, self.asked_s, self.owned = path, 0.0, {}
        self._offset, self._first_s, self._last_s = 0, {}, {}

    def update(self):
        with suppress(FileNotFoundError), self.path.open("rb") as file:
            file.seek(self._offset)
            for line in file.read().split(b"\n")[:-1]:
                self._offset += len(line) + 1
                asked_s, answered_s, owned = json.loads(line)
                if owned is not None:
                    self._last_s |= dict.fromkeys(self.owned.items(), self.asked_s)
                    self._first_s = dict.fromkeys(owned.items(), answered_s) | self._first_s
                    self.owned = owned
                self.asked_s = asked_s

    def terms(self):
        self.update()
        last_s = self._last_s | dict.fromkeys(self.owned.items(), self.asked_s)
        for (partition, token), first_s in self._first_s.items():
            yield partition, Term(token, self.path.stem, first_s, last_s[partition, token])


class Fleet:
    """Workers of the lock service at `hosts`.  Those of a `cluster` run in their datacenters.

    processes   the running workers, by their names.
    sick        the names of those that cannot load, with the number of locks that they keep.
    released    the names of those that run the code of the last release.
    """

    def __init__(self, folder, hosts, partitions, timeout_s, cluster=None, bug=""):
        self.folder, self.hosts, self.partitions = folder, hosts, partitions
        self.cluster, self.network = cluster, cluster and cluster.network
        self.processes, self.sick, self.released = {}, {}, set()
        self._notes, self._timeout_s, self._bug = {}, timeout_s, bug

    def __enter__(self):
        return self

    def __exit__(self, *error):
        for name in [*self.processes]:
            self.end(name, signal.SIGKILL)

    def start(self, name, sickness="", is_released=False):
        namespaces = [self.network.namespace(name.partition("-")[0])] if self.network else []
        arguments = self.folder, self.partitions, self._timeout_s, sickness or self._bug
        command = [*inside(*namespaces), sys.executable, "-P", WORKER, self.hosts, name]
        command += map(str, arguments)
        environment = os.environ.copy()
        if is_released:
            environment |= {"PYTHONPATH": str(self._release), "RINGLEADER_PURE": "1"}
            self.released.add(name)
        if sickness:
            self.sick[name] = int(sickness == "hangs")
        process = subprocess.Popen(command, pass_fds=namespaces, env=environment)
        self.processes[name] = process
        self._notes[process] = Notes(self.folder / f"{name}-{process.pid}.seen")

    @cached_property
    def _release(self):
        return release(LAST, self.folder / "released")

    def end(self, name, how):
        process = self.processes.pop(name)
        process.send_signal(how)
        self.sick.pop(name, None)
        self.released.discard(name)
        return process.wait(120)

    def is_settled(self):
        """Whether each running worker owns its share, and only hung handlers keep partitions."""
        owned, now_s = {}, time.monotonic()
        for name, process in self.processes.items():
            (notes := self._notes[process]).update()
            if notes.asked_s < now_s - 1:
                return False
            if name not in self.sick:
                owned[name] = notes.owned.keys()
        sizes = [*map(len, owned.values())]
        served = self.partitions - sum(self.sick.values())
        return len(set().union(*owned.values())) == served and max(sizes) - min(sizes) <= 1

    def terms(self):
        """For each partition, its terms by their tokens."""
        found = defaultdict(list)
        for notes in self._notes.values():
            for partition, term in notes.terms():
                found[partition].append(term)
        return {partition: sorted(terms) for partition, terms in found.items()}

    def faults(self):
        """Two owners at once, a token that has fallen, or one that two workers had."""
        return [
            (partition, earlier, later)
            for partition, terms in self.terms().items()
            for place, earlier in enumerate(terms)
            for later in terms[place + 1 :]
            if earlier.last_s > later.first_s or earlier.token == later.token
        ]

    def gaps_s(self, since_s):
        """For how long partitions had no owner, where that began after a time."""
        pairs = (pair for terms in self.terms().values() for pair in pairwise(terms))
        return sorted(new.first_s - old.last_s for old, new in pairs if old.last_s > since_s)


def settle(fleet):
    wait_until(fleet.is_settled, "each worker has its share", 120)


@contextmanager
def without(fleet, names):
    """The block stops these workers.  At its end, the others have taken their partitions."""
    running = fleet.processes
    yield
    fleet.processes = {name: process for name, process in running.items() if name not in names}
    try:
        settle(fleet)
    finally:
        fleet.processes = running


def pause(fleet, name):
    with without(fleet, [name]):
        fleet.processes[name].send_signal(signal.SIGSTOP)
    fleet.processes[name].send_signal(signal.SIGCONT)


def cut(fleet, name):
    """Cut a worker's datacenter off."""
    with without(fleet, [each for each in fleet.processes if each[:2] == name[:2]]):
        fleet.network.cut(name[:2])
    fleet.network.heal()


@contextmanager
def fleet_in(folder, partitions, timeout_s, bug=""):
    """A lock service with TLS and a password in three datacenters, and a fleet without workers."""
    if reason := wan.missing():
        give_up(reason)
    with wan.Wan(["eu", "us", "ap"]) as network:
        for pair, ms in ROUND_TRIPS.items():
            network.round_trip(*pair, ms)
        (folder / "password").write_text("common", "utf-8")
        tls = secure(folder, {f"{dc}-1": network.host(dc, 0) for dc in network.dcs})
        settings = {"locks": {}, "tls": tls, "password_file": "password"}
        settings["timing"] = {"election_ms": 1000}
        with CellCluster(folder, dict.fromkeys(network.dcs, 1), settings, network) as cluster:
            cluster.whole()
            hosts = ",".join(f"{node.host}:{node.locks_port}" for node in cluster.nodes.values())
            with Fleet(cluster.directory, hosts, partitions, timeout_s, cluster, bug) as fleet:
                yield fleet
