"""The assignment of `live.own`: its format, and its rules in a seeded model of a fleet.

The bound on liveness: while healthy workers exist, a process that is sick from its start keeps at
most two partitions without an owner for longer than four timeouts, however often it restarts.

tests/cluster/test_owners.py has the real locks, threads and handlers.
"""

import json
import random
from pathlib import Path

import pytest
from support.scale import seeds

from ringleader import errors
from ringleader.live import _assignment as rules
from ringleader.live._assignment import EMPTY, Assignment, Retry
from ringleader.live._fleet import Members, decode, encode
from ringleader.live._planner import UNPROVEN_MAX, Planner, Progress

SAMPLE, WITH_TRIALS, WITH_SLOW_LOADS = (
    (Path(__file__).parents[1] / f"vectors/assignment-{name}.json").read_bytes().strip()
    for name in ("1", "1-trials", "1-slow-loads")
)
TIMEOUT_S, TICK_S, THREADS = 10, 0.5, 16
OUTAGE_S = 4 * TIMEOUT_S


class Worker:
    """One process.  `outcome(partition)` says if `on_gain` "loads", "fails", "hangs" or "dies"."""

    def __init__(self, name, outcome, load_s, is_successor):
        self.name, self.outcome, self.load_s = name, outcome, load_s
        self.planner = Planner(name, TIMEOUT_S, is_successor=is_successor)
        self.served, self.loading, self.failed, self.retry_s = set(), {}, {}, {}
        self.releases, self.has_gained = True, False

    def progress(self, now_s):
        overdue = sum(began_s + TIMEOUT_S <= now_s for began_s in self.loading.values())
        served, loading = frozenset(self.served), frozenset(self.loading)
        return Progress(served, loading, self.failed.copy(), overdue)


class Model:
    """In each tick, the workers take one step each in a random order.  Some writes are overtaken.

    gains      each call of `on_gain`, as the worker and the partition.
    releases   the same for the partitions that a worker has served and given up.
    dead       the processes that have crashed, and when their sessions expire.
    overdue    the most partitions that have had no owner for `OUTAGE_S` at one time.
    """

    def __init__(self, count, seed):
        self.count, self.chooser, self.now_s = count, random.Random(seed), 0.0
        self.workers, self.weights, self.holders, self.dead = {}, {}, {}, {}
        self.stored, self.gains, self.releases, self.writes = EMPTY, [], [], 0
        self.damaged, self.served_s, self.overdue = set(), [0.0] * count, 0

    def start(self, *names, outcome="loads", weight=1.0, load_s=0):
        """A running worker of the same name gives its partitions up."""

        def outcome_of(partition):
            given = outcome(partition) if callable(outcome) else outcome
            return "fails" if partition in self.damaged else given

        for name in names:
            self._free(self.workers.get(name))
            self.workers[name] = Worker(name, outcome_of, load_s, name in self.weights)
            self.weights[name] = weight

    def kill(self, name):
        """Its session ends at once."""
        self._free(self.workers.pop(name))
        del self.weights[name]

    def crash(self, name):
        self.dead[self.workers.pop(name)] = self.now_s + TIMEOUT_S

    def run(self, seconds):
        """Returns the sizes of the shares that are served afterwards."""
        self.gains, self.releases, self.writes = [], [], 0
        for _ in range(int(seconds / TICK_S)):
            self.now_s += TICK_S
            self._expire()
            for worker in self.chooser.sample([*self.workers.values()], len(self.workers)):
                self._step(worker)
                for partition in worker.served if worker.name in self.workers else ():
                    self.served_s[partition] = self.now_s
            overdue = sum(at_s < self.now_s - OUTAGE_S for at_s in self.served_s)
            self.overdue = max(self.overdue, overdue)
        return sorted(len(worker.served) for worker in self.workers.values())

    def ready(self, name):
        return bool(self.workers[name].served) or self.workers[name].planner.is_idle

    def _free(self, worker):
        self.holders = {each: holder for each, holder in self.holders.items() if holder != worker}

    def _expire(self):
        for worker in [each for each, at_s in self.dead.items() if at_s <= self.now_s]:
            del self.dead[worker]
            self._free(worker)
            if all(each.name != worker.name for each in [*self.dead, *self.workers.values()]):
                self.weights.pop(worker.name, None)

    def _step(self, worker):
        assignment = rules.repaired(self.stored, self.weights, self.count)
        self._own(worker, assignment.proposed_to(worker.name))
        if worker in self.dead:
            return
        progress = worker.progress(self.now_s)
        decided = worker.planner.decide(assignment, self.weights, progress, self.now_s)
        if decided != self.stored and self.chooser.random() < 0.8:
            assert decode(encode(decided), self.count).proposed() == decided.proposed()
            self.stored, self.writes = decided, self.writes + 1

    def _own(self, worker, wanted):
        for partition, began_s in [*worker.loading.items()]:
            if self.now_s < began_s + worker.load_s:
                continue
            if (outcome := worker.outcome(partition)) == "dies":
                return self.crash(worker.name)
            if outcome == "loads":
                worker.served.add(partition)
                worker.failed.pop(partition, None)
                worker.has_gained = True
            elif outcome == "fails":
                worker.failed.setdefault(partition, self.now_s)
                worker.retry_s[partition] = self.now_s + 1
                del self.holders[partition]
            if outcome != "hangs":
                del worker.loading[partition]
        for partition in worker.served.difference(wanted):
            self.releases.append((worker.name, partition))
            worker.served.remove(partition)
            if worker.releases:
                del self.holders[partition]
        worker.failed = {each: at_s for each, at_s in worker.failed.items() if each in wanted}
        threads = THREADS if worker.has_gained else min(worker.planner.first_loads_max, THREADS)
        for partition in wanted:
            is_free = partition not in self.holders and len(worker.loading) < threads
            if is_free and worker.retry_s.get(partition, 0) <= self.now_s:
                self.holders[partition], worker.loading[partition] = worker, self.now_s
                self.gains.append((worker.name, partition))
        return None


def names(count, first=0):
    return [f"w{number}" for number in range(first, first + count)]


@pytest.fixture(params=seeds(range(2), 20))
def seed(request):
    return request.param


@pytest.fixture
def fleet(seed):
    """Four healthy workers that have settled."""
    model = Model(64, seed)
    model.start(*names(4))
    assert model.run(10) == [16] * 4
    return model


def test_the_sample_of_the_format_opens_and_is_written_alike():
    retries, serving, leaving = {4: Retry("eu-1", 2)}, frozenset({"eu-1"}), frozenset({"zürich"})
    expected = Assignment(
        {"eu-1": (3, 0), "us-1": (4,), "zürich": (1, 2, 5)}, retries, serving, leaving
    )
    assert (decode(SAMPLE, 6), encode(expected)) == (expected, SAMPLE)
    expected = expected._replace(trials=frozenset({4}), restarted=frozenset({"us-1"}))
    assert (decode(WITH_TRIALS, 6), encode(expected)) == (expected, WITH_TRIALS)
    expected = expected._replace(slow_loads={"eu-1": 45})
    assert (decode(WITH_SLOW_LOADS, 6), encode(expected)) == (expected, WITH_SLOW_LOADS)


def test_all_releases_repair_the_sample_alike():
    """A router of one release must name the worker that those of another release choose."""
    stored = decode(SAMPLE, 6)
    repaired = rules.repaired(stored, {"us-1": 1, "ap-1": 1, "ap-2": 3, "zürich": 1}, 6)
    assert repaired.proposed() == {
        0: "ap-2",
        1: "zürich",
        2: "zürich",
        3: "ap-1",
        4: "ap-2",
        5: "zürich",
    }


def test_damaged_bytes_are_refused_or_open_whole(seed):
    chooser, opened = random.Random(seed), 0
    values = [None, True, -1, 6, 0.0, 2**70, "", "eu-1", [], [[]], {}, [1], {"a": 1}, [4, "a", 0]]
    for _ in range(1000):
        parent = fields = json.loads(WITH_SLOW_LOADS)
        while True:
            key = chooser.choice([*parent] if isinstance(parent, dict) else range(len(parent)))
            if not isinstance(parent[key], dict | list) or chooser.random() < 0.3:
                break
            parent = parent[key]
        parent[key] = chooser.choice(values)
        data = bytearray(json.dumps(fields).encode())
        if chooser.random() < 0.3:
            data[chooser.randrange(len(data))] = chooser.randrange(256)
        try:
            stored = decode(bytes(data), 6)
        except errors.FormatError:
            continue
        proposed = rules.repaired(stored, {"eu-1": 1, "new": 1}, 6).proposed()
        assert (sorted(proposed), {*proposed.values()} - {"eu-1", "new"}) == ([*range(6)], set())
        opened += 1
    assert 0 < opened < 500


@pytest.mark.ci
@pytest.mark.daily("7-3", "3-5")
@pytest.mark.parametrize(("count", "workers"), [(7, 3), (3, 5), (64, 10), (1024, 30)])
def test_shares_are_equal_and_a_change_moves_only_its_own(count, workers):
    model = Model(count, 0)
    model.start(*names(workers))
    sizes = model.run(10)
    assert (sum(sizes), sizes[-1] - sizes[0], len(model.gains)) == (count, 1, count)
    assert all(map(model.ready, model.workers))
    model.start(*names(workers, workers))
    sizes = model.run(10)
    assert (sum(sizes), sizes[-1] - sizes[0]) == (count, 1)
    assert len(model.gains) == sum(len(model.workers[n].served) for n in names(workers, workers))
    had = model.workers["w0"].served
    model.kill("w0")
    sizes = model.run(10)
    assert (sum(sizes), sizes[-1] - sizes[0]) == (count, 1)
    assert count < workers or {partition for _, partition in model.gains} == had
    model.run(30)
    assert (model.writes, model.gains) == (0, [])


def test_shares_follow_the_weights(seed):
    model = Model(150, seed)
    for name, weight in (("a", 0.5), ("b", 1.0), ("c", 2.0), ("d", 4.0)):
        model.start(name, weight=weight)
        model.run(20)
    assert model.run(1) == [10, 20, 40, 80]
    model.kill("d")
    assert model.run(10) == [21, 43, 86]


def test_a_worker_that_cannot_load_tries_ever_less_often(fleet):
    fleet.start("sick", outcome="fails")
    for _ in range(120):
        assert sum(fleet.run(TICK_S)) >= 63
        assert not fleet.ready("sick")
    fleet.run(130)
    assert 1 <= sum(name == "sick" for name, _ in fleet.gains) <= 3
    fleet.kill("w0")
    assert fleet.run(5)[0] == 0
    assert sum(name == "sick" for name, _ in fleet.gains) <= 1
    fleet.workers["sick"].outcome = lambda _: "loads"
    assert fleet.run(70) == [16] * 4


def test_a_worker_that_hangs_has_one_partition_and_gets_no_more(fleet):
    fleet.start("hung", outcome="hangs")
    assert fleet.run(5) == [0, 15, 16, 16, 16]
    fleet.kill("w0")
    assert fleet.run(20) == [0, 21, 21, 21]
    fleet.start(*names(4, 4))
    assert (fleet.run(20), fleet.ready("hung")) == ([0] + [9] * 7, False)


@pytest.mark.parametrize(("outcome", "kept"), [("fails", 0), ("hangs", UNPROVEN_MAX)])
def test_a_sick_worker_that_was_first_gives_way(seed, outcome, kept):
    model = Model(128, seed)
    model.start("sick", outcome=outcome)
    model.run(30)
    assert not model.ready("sick")
    model.start(*names(2))
    assert sum(model.run(40)) >= 128 - kept - 1


def test_a_damaged_partition_moves_no_other_and_leaves_all_ready(fleet):
    lost = fleet.workers["w0"].served
    fleet.damaged = {min(lost)}
    fleet.kill("w0")
    assert (sum(fleet.run(60)), fleet.releases) == (63, [])
    assert {name for name, each in fleet.gains if each in fleet.damaged} == {*fleet.workers}
    fleet.run(60)
    assert (len(fleet.gains) <= 60, fleet.writes <= 4) == (True, True)
    fleet.damaged = set()
    assert sum(fleet.run(3)) == 64


@pytest.mark.parametrize(("count", "workers", "share"), [(64, 4, 11), (5, 4, 0), (3, 1, 0)])
def test_a_new_worker_whose_first_partition_is_damaged_becomes_ready(seed, count, workers, share):
    model = Model(count, seed)
    model.start(*names(workers))
    model.run(10)
    model.damaged = set(rules.surplus(*with_a_new_worker(model), "new", 1))
    model.start("new")
    assert sum(model.run(20)) == count - 1
    assert (len(model.workers["new"].served), model.ready("new")) == (share, True)


def with_a_new_worker(model):
    weights = model.weights | {"new": 1.0}
    return rules.repaired(model.stored, weights, model.count), weights


def test_a_database_that_is_down_causes_no_cascade(fleet):
    fleet.damaged = set(range(64))
    fleet.kill("w0")
    assert (fleet.run(60), fleet.releases) == ([16] * 3, [])
    fleet.start("new")
    assert (sum(fleet.run(200)), fleet.ready("new")) == (46, False)
    assert fleet.writes < 150
    fleet.damaged = set()
    unserved = {*range(64)}
    for _ in range(4):
        fleet.run(TICK_S)
        unserved.difference_update(*(worker.served for worker in fleet.workers.values()))
    assert not unserved
    assert fleet.run(10) == [16] * 4


def dies_after(count):
    """The outcomes of a process that runs out of memory."""
    left = iter(range(count))
    return lambda _: "dies" if next(left, None) is None else "loads"


@pytest.mark.ci
@pytest.mark.parametrize("keeps_its_name", [True, False], ids=["one-name", "new-names"])
@pytest.mark.parametrize("sickness", ["dies", "dies-later", "hangs", "fails", "fails-slowly"])
def test_a_restart_loop_keeps_at_most_two_partitions_out(fleet, sickness, keeps_its_name):
    chooser, name = fleet.chooser, "w3"
    while fleet.now_s < 200:
        if name in fleet.workers:
            fleet.crash(name)
        fleet.run(chooser.choice([0, 2] if keeps_its_name else [0, 2, 12]))
        name = name if keeps_its_name else f"w3-{fleet.now_s}"
        outcome = dies_after(5) if sickness == "dies-later" else sickness.partition("-")[0]
        fleet.start(name, outcome=outcome, load_s=8 * (sickness == "fails-slowly"))
        fleet.run(chooser.choice([2, 2, 5, 30]))
    assert fleet.overdue <= 2
    fleet.start(name)
    assert fleet.run(40) == [16] * 4


def test_a_successor_whose_handlers_hang_keeps_two_partitions(fleet):
    fleet.start("w3", outcome="hangs")
    assert fleet.run(2 * TIMEOUT_S + 5) == [0, 20, 21, 21]
    assert fleet.run(20 * TIMEOUT_S) == [0, 20, 21, 21]


@pytest.mark.parametrize("hanging", [2, 5])
def test_first_loads_that_hang_keep_a_lone_worker_from_no_other_partition(seed, hanging):
    model = Model(64, seed)
    model.start("lone", outcome=lambda partition: "hangs" if partition < hanging else "loads")
    assert model.run((hanging - 1) * 2 * TIMEOUT_S + 8) == [64 - hanging]


def test_a_worker_whose_first_loads_hang_serves_when_the_others_are_gone(seed):
    model = Model(64, seed)
    model.start(*names(2))
    model.run(10)
    hanging = model.stored.shares["w1"][:2]
    model.start("w1", outcome=lambda partition: "hangs" if partition in hanging else "loads")
    assert model.run(3 * TIMEOUT_S) == [0, 62]
    model.kill("w0")
    assert model.run(5) == [62]


@pytest.mark.parametrize(("earlier_s", "load_s"), [(0, 12), (12, 12), (45, 45), (30, 55)])
def test_a_restart_with_slow_loads_loads_each_partition_once(seed, earlier_s, load_s):
    """A share of 32 needs three rounds: two first loads, and then 16 and 14."""
    model = Model(64, seed)
    model.start(*names(2), load_s=earlier_s)
    assert model.run(10 + 8 * earlier_s) == [32, 32]
    model.start("w1", load_s=load_s)
    assert (model.run(3 * load_s + 3), model.releases) == ([32, 32], [])
    assert [name for name, _ in model.gains] == ["w1"] * 32


def test_a_load_of_an_hour_delays_the_verdict_on_a_successor_by_minutes_at_most(fleet):
    fleet.start("w3", load_s=TIMEOUT_S + 2)
    fleet.run(4 * TIMEOUT_S)
    assert fleet.stored.slow_loads == {"w3": TIMEOUT_S + 2}
    fleet.start("w3", outcome="hangs")
    fleet.stored = fleet.stored._replace(slow_loads={"w3": 3600})
    assert fleet.run(31 * TIMEOUT_S) == [0, 20, 21, 21]


def test_restarts_of_a_healthy_worker_move_nothing(fleet):
    for _ in range(3):
        fleet.crash("w3")
        fleet.start("w3")
        assert (fleet.run(3 * TIMEOUT_S), fleet.releases) == ([16] * 4, [])
        assert {name for name, _ in fleet.gains} == {"w3"}


@pytest.mark.parametrize("keeps_its_name", [True, False], ids=["one-name", "new-names"])
def test_restarts_while_the_database_is_down_cost_two_partitions(fleet, keeps_its_name):
    fleet.damaged = set(range(64))
    for number in range(12):
        fleet.start(name := "new" if keeps_its_name else f"new-{number}")
        fleet.run(fleet.chooser.choice([5, 20]))
        fleet.crash(name)
    assert fleet.overdue == 2
    fleet.damaged = set()
    fleet.start("new")
    assert fleet.run(60) == [12, 13, 13, 13, 13]


def test_loads_that_outlast_the_timeout_all_end(seed):
    model = Model(64, seed)
    model.start(*names(4), load_s=3 * TIMEOUT_S)
    assert model.run(15 * TIMEOUT_S) == [16] * 4
    model.start("w3", load_s=3 * TIMEOUT_S)
    assert model.run(15 * TIMEOUT_S) == [16] * 4
    model.run(3 * TIMEOUT_S)
    assert model.writes == 0


def test_damaged_partitions_keep_no_new_worker_from_its_share(seed):
    model = Model(256, seed)
    model.start(*names(3))
    model.run(20)
    model.damaged = {model.stored.shares[name][-3] for name in names(2)}
    model.start("new")
    assert model.run(30) == [62, 64, 64, 64]
    model.start("newer")
    assert model.run(30)[0] >= 49


@pytest.mark.parametrize("weight", [1e-320, 8192, 1e308])
def test_any_weights_count(weight):
    found = [(name.encode(), b'{"weight": %r}' % weight) for name in names(4)]
    model = Model(64, 0)
    for name, each in Members(found, 64).weights.items():
        model.start(name, weight=each)
    sizes = model.run(10)
    assert (len(sizes), sum(sizes)) == (4, 64)
    assert weight < 1 or sizes == [16] * 4


def test_two_workers_that_have_fallen_sick_keep_their_shares_and_no_more(fleet):
    for name in ("w1", "w2"):
        fleet.workers[name].outcome = lambda _: "fails"
    had = {name: fleet.workers[name].served.copy() for name in ("w1", "w2")}
    fleet.kill("w0")
    assert sum(fleet.run(30)) >= 62
    assert {name: fleet.workers[name].served for name in had} == had


def test_a_new_worker_gets_what_the_only_one_that_serves_can_no_longer_load(seed):
    model = Model(16, seed)
    model.start("old")
    model.run(10)
    model.workers["old"].outcome = lambda _: "fails"
    model.damaged = set(range(16))
    model.start("new")
    assert model.run(30) == [0, 14]
    model.damaged = set()
    assert (model.run(30), model.ready("new")) == ([8, 8], True)


def test_a_spare_worker_gets_what_the_only_one_that_serves_can_no_longer_load(seed):
    model = Model(2, seed)
    model.start("heavy", weight=3.0)
    model.start("light", weight=2.0)
    model.start("spare")
    assert model.run(10) == [0, 1, 1]
    model.workers["heavy"].outcome = lambda _: "fails"
    model.kill("light")
    assert (model.run(10), model.releases) == ([1, 1], [])


def test_a_worker_that_does_not_release_keeps_nobody_from_the_others(fleet):
    fleet.workers["w3"].releases = False
    fleet.start("new")
    assert sum(fleet.run(60)) >= 60
    assert len(fleet.workers["new"].served) > 8


def test_a_worker_that_does_not_release_is_asked_twice(seed):
    model = Model(64, seed)
    model.start("old")
    model.run(10)
    model.workers["old"].releases = False
    model.start("new")
    assert model.run(100) == [0, 62]


@pytest.mark.ci
@pytest.mark.parametrize("number", seeds(range(20), 500))
def test_after_any_faults_all_partitions_are_served_in_equal_shares(number):
    model = Model(random.Random(number).choice([1, 5, 64, 200]), number)
    chooser = model.chooser
    for name in names(40):
        if chooser.random() < 0.6 or not model.workers:
            model.start(name, outcome=chooser.choice(["loads", "loads", "fails", "hangs"]))
        else:
            model.kill(chooser.choice([*model.workers]))
        model.damaged = {*chooser.sample(range(model.count), chooser.choice([0, 1, model.count]))}
        model.run(chooser.choice([0.5, 2, 15]))
    model.damaged = set()
    model.start("last")
    for worker in model.workers.values():
        worker.outcome = lambda _: "loads"
    sizes = model.run(100)
    assert (sum(sizes), sizes[-1] - sizes[0] <= 1) == (model.count, True)
    assert all(map(model.ready, model.workers))
    model.run(30)
    assert model.writes == 0
