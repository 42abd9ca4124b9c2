"""The lock service in a network that fails: no answer is wrong, and no lock has two holders."""

import itertools
import random
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

import pytest
from cluster import wan
from cluster.cells import HELD, LONG_S, CellCluster, Client, greet
from cluster.nemesis import Nemesis
from cluster.processes import wait_until
from kazoo.exceptions import ConnectionLoss, NoNodeError, SessionExpiredError
from support.needs import give_up
from support.scale import SEED, scaled

from ringleader.sim.linearizability import Operation, RegisterModel, check

pytestmark = pytest.mark.ci

KEYS = ("/a", "/b")
#: Shorter than some troubles, so that holders lose their locks.
SHORT_S = 2.0
GONE = (ConnectionLoss, SessionExpiredError)


@pytest.fixture(scope="module")
def network() -> Iterator[wan.Wan]:
    if reason := wan.missing():
        give_up(reason)
    with wan.Wan(["a", "b", "c"], seed=SEED) as made:
        yield made


@pytest.fixture(scope="module")
def cell(network: wan.Wan, tmp_path_factory: pytest.TempPathFactory) -> Iterator[CellCluster]:
    """Raft for odd seeds, Paxos for even ones."""
    consensus = "raft" if SEED % 2 else "paxos"
    settings = {"consensus": consensus, "locks": {}, "timing": {"election_ms": 300}}
    dcs = dict.fromkeys(network.dcs, 1)
    with CellCluster(tmp_path_factory.mktemp("cell"), dcs, settings, network) as cluster:
        yield cluster


def test_protected_mode_serves_only_the_own_machine(cell: CellCluster) -> None:
    cell.whole()
    cell.client("a-1").end()
    with pytest.raises(ConnectionError), cell.dial("a-1", dc="b") as sock:
        greet(sock, LONG_S)
    assert cell.locks("a-1")["refused"]["protected mode"] == 1


@pytest.mark.parametrize("place", [0, 1], ids=["leader", "follower"])
def test_clients_of_a_node_that_is_cut_off_know_it_first(
    cell: CellCluster, network: wan.Wan, place: int
) -> None:
    names = cell.whole()
    holder, rival = cell.client(names[place], timeout=3), cell.client(names[2])
    sequencer = holder.retry(holder.take, f"/cut{place}")
    network.cut(cell.nodes[names[place]].dc)
    try:
        rival.retry(rival.take, f"/cut{place}")
        assert holder.state == "SUSPENDED" or "LOST" in holder.states
        assert not rival.holds(sequencer)
    finally:
        network.heal()
    wait_until(lambda: "LOST" in holder.states, "it learns of the expiry")
    cell.end_clients()


class Work:
    """Each node has a client that sets and gets, and one that counts under a lock.

    A count is read, and then written without a version: only the sequencer guards it.
    """

    def __init__(self, cell: CellCluster, seed: int) -> None:
        self.cell = cell
        self.rng = random.Random(seed)
        self.history: list[Operation] = []
        #: Generation and new count, of each acknowledged write under the lock.
        self.counted: list[tuple[int, int]] = []
        self.tally: Counter[str] = Counter()
        self._values = itertools.count()
        self._over = threading.Event()

    @contextmanager
    def running(self) -> Iterator[None]:
        names = list(self.cell.nodes)
        jobs = [(self._count, self.cell.client(name, timeout=SHORT_S)) for name in names]
        for at in range(len(names)):
            jobs.append((self._use, self.cell.client(*names[at:], *names[:at], timeout=6)))
        with ThreadPoolExecutor(len(jobs)) as pool:
            futures = [pool.submit(self._repeat, *job) for job in jobs]
            try:
                yield
            finally:
                self._over.set()
                for _, client in jobs:
                    client.stop()
                for future in futures:
                    future.result()

    def _repeat(self, step: Callable[[Client], None], client: Client) -> None:
        while not self._over.wait(self.rng.uniform(0, 0.04)):
            with suppress(*GONE):
                step(client)

    def _use(self, client: Client) -> None:
        key, begun_s = self.rng.choice(KEYS), time.monotonic()
        if self.rng.random() < 0.5:
            client.sync(key)
            value = client.get(key)[0]
            self.history.append(
                Operation(id(client), key, ("get",), value, begun_s, time.monotonic())
            )
            self.tally["gets"] += 1
            return
        value, ended_s = b"%d" % next(self._values), None
        with suppress(*GONE):
            client.set(key, value)
            ended_s = time.monotonic()
        self.history.append(Operation(id(client), key, ("set", value), None, begun_s, ended_s))
        self.tally["sets" if ended_s else "unknown"] += 1

    def _count(self, client: Client) -> None:
        """One step of the lock recipe.  After an error, the next step finds the claim again."""
        prefix = f"{id(client)}__lock__"
        claims = sorted(client.get_children("/lock"), key=lambda name: name[-10:])
        if not any(name.startswith(prefix) for name in claims):
            client.create(f"/lock/{prefix}", ephemeral=True, sequence=True)
        elif claims[0].startswith(prefix):
            with suppress(NoNodeError):
                generation = client.get(f"/lock/{claims[0]}")[1].czxid
                count = int(client.get("/count")[0]) + 1
                time.sleep(0.02)
                self._write(client, generation, count)
                client.delete(f"/lock/{claims[0]}")

    def _write(self, client: Client, generation: int, count: int) -> None:
        guarded = client.transaction()
        guarded.check(f"{HELD}x-{generation}/lock", -1)
        guarded.set_data("/count", b"%d" % count)
        if guarded.commit()[0] is True:
            self.counted.append((generation, count))
            self.tally["locks"] += 1

    def wait_for_progress(self, count: int = 20) -> None:
        wanted = self.tally + Counter(sets=count, locks=3)
        wait_until(lambda: self.tally >= wanted, "writes and locks go on")

    def verify(self, client: Client) -> None:
        verdict = check(self.history, RegisterModel(b""))
        assert verdict.ok, verdict.explanation
        counts = [count for _, count in sorted(self.counted)]
        assert counts == sorted(set(counts)), "holders overlapped"
        client.retry(client.sync, "/")
        value, stat = client.retry(client.get, "/count")
        assert int(value) == stat.version >= counts[-1]


class CellNemesis(Nemesis):
    cluster: CellCluster

    def _leader(self) -> str:
        return self.cluster.cell_leader()


def test_kills_stops_and_cuts(cell: CellCluster, network: wan.Wan) -> None:
    steady = cell.client(*cell.whole())
    sequencer = steady.take("/steady")
    for path in (*KEYS, "/lock"):
        steady.create(path)
    steady.create("/count", b"0")
    work = Work(cell, SEED)
    nemesis = CellNemesis(cell, work, SEED, network)  # type: ignore[arg-type]
    with work.running():
        work.wait_for_progress()
        until_s = time.monotonic() + scaled(10, 40) / 2
        for trouble in (nemesis.kill_leader, nemesis.stop_leader, nemesis.cut_one_way):
            trouble()
            nemesis.heal()
        nemesis.run(until_s - time.monotonic())
    print(*nemesis.story, Counter(s for each in cell.clients for s in each.states), sep="\n")
    work.verify(steady)
    assert steady.holds(sequencer)
    for node in cell.nodes.values():
        assert "Traceback" not in node.log.read_text("utf-8")
