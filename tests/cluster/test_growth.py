"""Three nodes become six, then three others, under load.  Nodes die in the steps of the moves."""

import itertools
import random
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest
from cluster import tripwire
from cluster.cells import LONG_S
from cluster.history import Load, read_all
from cluster.processes import Cluster, Node, wait_until
from cluster.tripwire import ROLES, Hit, Trap
from support.scale import SEED, SOAK

from ringleader import locks
from ringleader.limits import CELL_GROUP
from ringleader.runtime.membership.agent import REPORT_PERIOD_S
from ringleader.runtime.membership.map import map_file
from ringleader.runtime.membership.map.cluster_map import MAP_GROUP, ClusterMap, MoveStep, title
from ringleader.runtime.membership.planner.reconcile import DOWN_TIMEOUT_MS

#: Each of the four shards gets 2 MB.  At `RATE`, a copy lasts long enough to be hit.
VALUES = {f"key-{n}": b"%05d" % n * 8000 for n in range(200)}
RATE = "3MB/s"
#: From less than an election timeout to more than peers wait for a silent node.
STOPPED_S = (0.2, 1.0, 4.0)
#: From one hit to the next, or to the end of all moves.
MOVES_SECONDS_MAX = 120.0
#: A round is 3 > 6 > 3.  So many in a row may hit nothing.
IDLE_ROUNDS_MAX = 4


class Wired(Cluster):
    """Its nodes run under `tripwire`."""

    def command(self, node: Node) -> list[str]:
        serve = super().command(node)[3:]
        return [sys.executable, "-P", tripwire.__file__, str(self.directory), *serve]


class Hunt:
    """Grows and shrinks a cluster.  One trap at a time springs, and its victim comes back.

    Attributes:
        left: the traps that have not sprung.
        overdue: nodes that were away so long that `remove` ended without their deletions.
    """

    def __init__(self, cluster: Wired, traps: list[Trap], rng: random.Random) -> None:
        self.cluster = cluster
        self.left = list(traps)
        self.hits: list[Hit] = []
        self.overdue: set[str] = set()
        self._rng = rng
        self._names = (f"eu-{number}" for number in itertools.count(4))
        self._armed, self._sprung = cluster.directory / "armed", cluster.directory / "sprung"

    def round(self) -> None:
        cluster = self.cluster
        old, new = [*cluster.nodes], [*itertools.islice(self._names, 3)]
        for name in new:
            cluster.join(name, old[0])
        self._watch(old[0], old + new)
        for name in old:
            cluster.admin(new[0], "remove", name, "--wait", "0", codes=(0, 1))
        self._watch(new[0], new)
        for name in old:
            self._see_off(cluster.nodes[name])
        cluster.nodes = {name: cluster.nodes[name] for name in new}

    def _watch(self, witness: str, names: list[str]) -> None:
        """Until these nodes hold equal shares and nothing else.  No command helps them."""

        def is_over() -> bool:
            for name in names:
                assert self.cluster.nodes[name].is_running or self._sprung.exists(), f"{name} ended"
            map = self._map(witness)
            busy = [it for it in map.groups.values() if it.move or it.goal or it.pending_deletes]
            return map.nodes.keys() == {*names} and not busy

        while True:
            self._rng.shuffle(self.left)
            tripwire.write(self._armed, self.left)
            self._wait(lambda: self._sprung.exists() or is_over(), witness)
            try:
                self._armed.unlink()
                break
            except FileNotFoundError:
                self._revive(wait_until(lambda: tripwire.read(self._sprung, Hit), "a hit"), names)
        map = self._map(witness)
        for name in names:
            given = {n: it.replica_id for n, group in map.groups.items() if (it := group.on(name))}
            assert sum(number < MAP_GROUP for number in given) == 12 // len(names)
            self._wait(lambda name=name, given=given: self._held(name) == given, witness)

    def _revive(self, hit: Hit, staying: list[str]) -> None:
        cluster, node, began_s = self.cluster, self.cluster.nodes[hit.victim], time.monotonic()
        witness = next(name for name in staying if name != node.name)
        self._sprung.unlink()
        self.left.remove(hit.trap)
        self.hits.append(hit)
        step, role, number = hit.trap
        print(
            f"{signal.Signals(number).name} in {step.name} of {title(hit.group)}:", role, node.name
        )
        assert node.process is not None
        if number == signal.SIGKILL:
            assert node.process.wait(LONG_S) == -signal.SIGKILL
            if hit.move.target is None or hit.move.target.node != node.name:
                self._wait(lambda: self._is_routed(hit, witness), witness)  # without the victim
            cluster.launch(node.name)
        else:
            time.sleep(self._rng.choice(STOPPED_S))
            assert ") T " in Path(f"/proc/{node.process.pid}/stat").read_text("utf-8")
            cluster.resume(node.name)

        def is_back() -> bool:
            if node.name not in staying and not node.is_running:
                return True
            seat = tripwire.read(cluster.directory / f"{node.name}.node", tripwire.Seat)
            return node.process.pid == seat.pid and cluster.call(node.name, "EXISTS", "key-0") == 1

        wait_until(is_back, f"{node.name} is back")
        away_s = time.monotonic() - began_s + 2 * REPORT_PERIOD_S  # from report to report
        if away_s > DOWN_TIMEOUT_MS / 1000 and node.name not in staying:
            time.sleep(2 * REPORT_PERIOD_S)
            if node.name not in self._map(witness).nodes:
                self.overdue.add(node.name)

    def _is_routed(self, hit: Hit, witness: str) -> bool:
        replicas = self._map(witness).groups[hit.group].replicas
        return hit.move.source not in replicas and hit.move.target in (*replicas, None)

    def _see_off(self, node: Node) -> None:
        assert node.process is not None
        status = node.process.wait(LONG_S)
        said = node.log.read_text("utf-8")
        assert "Traceback" not in said
        assert status == 0 or (status == 2 and "was removed" in said)  # if it was killed just then
        if node.name not in self.overdue:
            assert self._held(node.name) == {}
            assert not [*node.directory.rglob("*snap*")]

    def _wait(self, holds: Callable[[], bool], witness: str) -> None:
        try:
            wait_until(holds, "the moves end", MOVES_SECONDS_MAX)
        except AssertionError as error:
            error.add_note(repr(self._map(witness)))
            error.add_note(str(self.cluster.admin(witness, "status", codes=(0, 1))))
            raise

    def _map(self, name: str) -> ClusterMap:
        return map_file.read(self.cluster.nodes[name].directory).map

    def _held(self, name: str) -> dict[int, int]:
        held = map_file.read(self.cluster.nodes[name].directory).held
        return {number: each.replica_id for number, each in held.items()}


@contextmanager
def locking(cluster: Cluster) -> Iterator[None]:
    """One session holds a lock all the time, and two take turns at another.  No call may fail."""
    hosts = [f"{node.host}:{node.locks_port}" for node in cluster.nodes.values()]
    stop, inside = threading.Event(), threading.Lock()
    generations: list[int] = []

    def take_turns() -> None:
        with locks.connect(hosts, timeout=LONG_S) as cell:
            while not stop.is_set():
                with cell.lock("/turns") as held:
                    assert inside.acquire(blocking=False), "two hold the lock"
                    generations.append(cell.check(held.sequencer))
                    time.sleep(0.05)
                    inside.release()

    with locks.connect(hosts, timeout=LONG_S) as cell, ThreadPoolExecutor() as pool:
        steady = cell.lock("/steady")
        takers = [pool.submit(take_turns) for _ in range(2)]
        try:
            yield
            count = len(generations)
            wait_until(lambda: len(generations) > count or takers[0].done(), "locks are taken")
        finally:
            stop.set()
        for each in takers:
            each.result()
        cell.check(steady.sequencer, "/steady")
    assert generations == sorted(set(generations))
    print(len(generations), "locks were taken")


#: Kill and stop each role in each step of a move. That takes a quarter of an hour or more.
EVERY_STEP = SOAK >= 10


@pytest.mark.soak("paxos")
@pytest.mark.soak
@pytest.mark.ci("raft")
def test_all_nodes_are_replaced(tmp_path: Path, consensus: str) -> None:
    rng = random.Random(SEED)
    if EVERY_STEP:
        signals = (signal.SIGKILL, signal.SIGSTOP)
        traps = [Trap(*each) for each in itertools.product(MoveStep, ROLES, signals)]
    else:
        pairs = zip(rng.sample([*MoveStep], len(ROLES)), ROLES, strict=True)
        traps = [Trap(step, role, signal.SIGKILL) for step, role in pairs]
    wanted = len(traps) if EVERY_STEP else 2  # a step may pass while a victim is away
    settings = {"consensus": consensus, "locks": {}, "timing": {"election_ms": 300}}
    with Wired(tmp_path, settings=settings) as cluster:
        cluster.start()
        for key, value in VALUES.items():
            wait_until(lambda key=key, value=value: cluster.call("eu-1", "SET", key, value), key)
        cluster.admin("eu-1", "set", "rate", RATE)
        hunt, hit_counts = Hunt(cluster, traps, rng), [0]
        load = Load(cluster, SEED, clients=4, think_seconds=0.02, operation_seconds_max=30)
        with load, locking(cluster):
            while len(hunt.hits) < wanted:
                assert hit_counts.count(len(hunt.hits)) <= IDLE_ROUNDS_MAX, f"missed: {hunt.left}"
                hunt.round()
                hit_counts.append(len(hunt.hits))
                load.wait_for_progress()
        print(f"{len(hit_counts) - 1} rounds: {load.tally}; overdue: {sorted(hunt.overdue)}")
        print(f"longest pause: {load.longest_pause():.1f} s")
        if EVERY_STEP:
            assert sorted(hit.trap for hit in hunt.hits) == sorted(traps)
            assert {hit.group for hit in hunt.hits} > {MAP_GROUP, CELL_GROUP}
        # As at any change of leader.  ERR is the word of a node that stops.
        assert load.tally.refused.keys() <= {"watched", "TRYAGAIN", "ERR"}
        assert load.tally.unknown.keys() <= {"UNCERTAIN", "lost connection", "a pipeline"}

        cluster.kill()
        cluster.start()
        load.verify()
        for node in cluster.nodes.values():
            assert [*node.directory.rglob("*snap*")], "removed nodes are searched for this name"
            assert "Traceback" not in node.log.read_text("utf-8")
        assert read_all(cluster, node.name, [*VALUES]) == [*VALUES.values()]
