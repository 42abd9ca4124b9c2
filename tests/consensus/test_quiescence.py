"""Quiesced groups, simulated: leases stay safe, failures are noticed in time, and cost is low."""

from collections import Counter, defaultdict, deque
from collections.abc import Sequence
from functools import partial
from random import Random
from types import ModuleType, SimpleNamespace
from typing import Any

import pytest
from support.injection import file_of, load
from support.mutants import Mutant
from support.scale import seeds

from ringleader.consensus import paxos, quiescence, raft
from ringleader.consensus.driver import Driver
from ringleader.consensus.membership import ConfChange
from ringleader.consensus.ready import Ready
from ringleader.storage.memory import MemoryStorage

ELECTION, HEARTBEAT = 15, 5
SEEDS = seeds(range(8), soak=40)
both = pytest.mark.parametrize("family", [raft, paxos], ids=["raft", "paxos"])


@pytest.fixture
def module() -> ModuleType:
    """Tests that take this also run with injected bugs."""
    return quiescence


class World:
    """Nodes that all have the same groups.  A step is about one tick."""

    def __init__(
        self,
        family: Any,
        seed: int = 0,
        names: str = "abc",
        groups: int = 3,
        module: Any = quiescence,
    ) -> None:
        self.family, self.module, self.names, self.groups = family, module, names, range(groups)
        self.random = Random(seed)
        self.now = 0
        self.delay, self.loss = 1, 0.0
        self.cuts: set[tuple[str, str]] = set()
        self.stalled = dict.fromkeys(names, 0)
        self.rates = dict.fromkeys(names, 1.0)
        self.owed = dict.fromkeys(names, 0.0)
        self.wire: dict[int, list[Any]] = defaultdict(list)
        self.sent: Counter[str] = Counter()
        self.sent_last: deque[Any] = deque(maxlen=8)
        self.disks: dict[tuple[str, int], MemoryStorage] = defaultdict(MemoryStorage)
        self.drivers: dict[tuple[str, int], Any] = {}
        self.quiescers: dict[str, Any] = {}
        #: The highest term in which each group had a leader.
        self.terms = [0] * groups
        for name in names:
            self.start(name)
        self.run(300)

    def start(self, name: str) -> None:
        def send(to: str, message: Any) -> None:
            self.post(name, to, None, message)

        def send_all(group: int, messages: Sequence[Any]) -> None:
            for message in messages:
                self.post(name, message.to, group, message)

        boot = self.random.getrandbits(60)
        self.quiescers[name] = self.module.Quiescer(ELECTION, HEARTBEAT, boot, str, send, ignore)
        self.quiescers[name].allow(True)
        settings = {"election_ticks": ELECTION, "heartbeat_ticks": HEARTBEAT, "lease": True}
        for group in self.groups:
            found = self.disks[name, group].load()
            make: Any = partial(raft.Raft, config=raft.Config(**settings, eager_commit=False))
            if self.family is paxos:
                config = paxos.Config(**settings, eager_commit=False, window=16)
                make = partial(paxos.MultiPaxos, config=config, aside=found.aside)
            core = make(
                name, [*self.names], log=found.log, hard_state=found.hard_state, seed=boot + group
            )
            transport: Any = SimpleNamespace(send=partial(send_all, group))
            self.drivers[name, group] = Driver(core, self.disks[name, group], transport, None)
            self.quiescers[name].add(group, self.drivers[name, group])

    def post(self, sender: str, to: str, group: int | None, message: Any) -> None:
        self.sent[type(message).__name__] += 1
        self.sent_last.append(message)
        if (sender, to) not in self.cuts and self.random.random() >= self.loss:
            self.wire[self.now + self.delay].append((sender, to, group, message))
            if self.random.random() < self.loss:
                late = self.random.randint(1, 300)
                self.wire[self.now + late].append((sender, to, group, message))

    def run(self, steps: int = 1) -> None:
        for _ in range(steps):
            self.now += 1
            for name in self.names:
                self.owed[name] += self.rates[name]
                if self.stalled[name] <= self.now and self.owed[name] >= 1:
                    count, self.owed[name] = divmod(self.owed[name], 1)
                    self.quiescers[name].tick(int(count))
            for sender, to, group, message in self.wire.pop(self.now, ()):
                if self.stalled[to] > self.now:
                    self.wire[self.stalled[to]].append((sender, to, group, message))
                elif group is None:
                    self.quiescers[to].receive(sender, message)
                else:
                    self.drivers[to, group].receive(message)
            self.check()

    def check(self) -> None:
        for (name, group), driver in self.drivers.items():
            core = driver.core
            if core.leader == name and self.stalled[name] <= self.now:
                self.terms[group] = max(self.terms[group], core.term)
                assert core.term == self.terms[group] or not driver.reads_now(), "a stale lease"
                if not core.log.last:
                    driver.propose([b"first"], ignore)

    def leaders(self, group: int = 0) -> list[str]:
        return [name for name in self.names if self.drivers[name, group].core.leader == name]

    def leader(self, group: int = 0) -> Any:
        (name,) = self.leaders(group)
        return self.drivers[name, group]

    def cut(self, name: str) -> None:
        self.cuts |= {pair for it in self.names for pair in ((name, it), (it, name))}

    @property
    def all_quiesced(self) -> bool:
        return all(each.count == len(self.groups) for each in self.quiescers.values())


def ignore(*_: object) -> None:
    pass


def simulate(family: Any, seed: int, module: Any = quiescence) -> None:
    world = World(family, seed, "abcde" if seed % 4 == 3 else "abc", module=module)
    random, names = world.random, world.names
    world.rates = {name: random.uniform(1 / 1.1, 1.1) for name in names}
    transfers = set()
    for _ in range(30):
        world.delay, world.loss = random.choice([1, 1, 2]), random.choice([0, 0, 0.05, 0.2])
        for _ in range(random.randint(1, 3)):
            name, other = random.sample(names, 2)
            driver = world.drivers[name, random.choice(world.groups)]
            fault = random.choice(["cut", "link", "start", "stall", "write", "read", "transfer"])
            if world.stalled[name] > world.now:
                continue
            if fault == "cut":
                world.cut(name)
            elif fault == "link":
                world.cuts.add((name, other))
            elif fault == "start":
                world.start(name)
            elif fault == "stall":
                world.stalled[name] = world.now + random.randint(2, 60)
            elif fault == "write":
                driver.propose([b"x"], ignore)
            elif fault == "read":
                driver.read(ignore)
            elif driver.core.leader == name:
                driver.transfer(other)
                transfers.add((driver, driver.core.term))
            world.run(random.choice([1, 4, 30, 120]))
        world.cuts.clear()
        world.run(random.choice([3, 100]))
    world.delay, world.loss = 1, 0.0
    world.run(600)
    assert world.all_quiesced, "no rest"
    for (_, group), driver in world.drivers.items():
        leader = world.leader(group)
        assert driver.core.commit == leader.core.commit, "left behind"
        # A transfer that failed leaves its term without a lease.
        assert leader.reads_now() or (leader, leader.core.term) in transfers, "no lease"


@pytest.mark.soak
@pytest.mark.daily("1-paxos")
@pytest.mark.ci("4-raft", "7-raft", "7-paxos")
@both
@pytest.mark.parametrize("seed", SEEDS)
def test_under_faults(family: Any, seed: int) -> None:
    simulate(family, seed)


@both
def test_a_quiesced_group_repairs_a_member_that_lost_its_last_entry(family: Any) -> None:
    world = World(family, groups=1)
    name = next(it for it in world.names if it not in world.leaders())
    image, found = MemoryStorage(), world.disks[name, 0].load()
    old = Ready(1)
    old.hard_state, old.block = found.hard_state, found.log.block(1, found.log.last + 1)
    image.write(old, ignore)
    world.leader().propose([b"last"], ignore)
    world.run(300)
    assert world.all_quiesced
    world.disks[name, 0] = image
    world.start(name)
    world.run(300)
    core = world.drivers[name, 0].core
    assert core.losses == {name: 1}
    assert (core.repairing, core.commit) == (False, world.leader().core.commit)
    assert world.all_quiesced


@pytest.mark.ci
def test_an_acceptor_quiesces_with_a_value_that_was_never_chosen() -> None:
    simulate(paxos, 72)


@both
@pytest.mark.parametrize("groups", [12, 48])
def test_messages_do_not_grow_with_groups_or_reads(family: Any, groups: int) -> None:
    world = World(family, groups=groups)
    world.sent.clear()
    for _ in range(20 * HEARTBEAT):
        world.run()
        assert world.leader().reads_now()
    assert world.sent == {"CoalescedHeartbeat": 6 * 20, "CoalescedResponse": 6 * 20}


@both
def test_a_write_wakes_its_group_only(family: Any) -> None:
    world = World(family)
    world.delay = 2
    leader, outcomes = world.leader(), []
    leader.propose([b"x"], outcomes.append)
    world.run(4)
    assert outcomes, "one round trip"
    assert [each.count for each in world.quiescers.values()] == [2, 2, 2]
    world.run(150)
    assert world.all_quiesced


@both
def test_a_group_quiesces_after_a_failed_transfer_but_its_reads_ask_a_quorum(family: Any) -> None:
    world = World(family, groups=1)
    leader, outcomes = world.leader(), []
    transferee = min(leader.core.progress)
    world.cut(transferee)
    leader.transfer(transferee)
    (late,) = (it for it in world.sent_last if type(it).__name__ == "TimeoutNow")
    world.cuts.clear()
    for _ in range(2):
        world.run(200)
        assert (world.leader(), world.all_quiesced, leader.reads_now()) == (leader, True, False)
        leader.read(outcomes.append)
    world.run(200)
    assert [each.kind for each in outcomes] == ["applied"] * 2
    world.cut(leader.core.id)
    world.drivers[transferee, 0].receive(late)  # it wins at once, and `check` would see a lease
    world.run(4)
    assert transferee in world.leaders()


@pytest.mark.ci
@both
def test_failover_takes_no_longer(family: Any) -> None:
    def steps(seed: int, is_allowed: bool) -> int:
        world = World(family, seed, groups=1)
        for each in world.quiescers.values():
            each.allow(is_allowed)
        world.run(20 + seed)
        assert world.all_quiesced == is_allowed
        (old,), began = world.leaders(), world.now
        world.cut(old)
        while world.leaders() in ([], [old]) or old in world.leaders():
            world.run()
            assert world.now - began < 10 * ELECTION
        return world.now - began

    resting, awake = (sum(steps(seed, it) for seed in range(20)) / 20 for it in (True, False))
    assert resting <= awake + 1


@both
def test_a_group_quiesces_without_a_member_and_finds_it_again(family: Any) -> None:
    world = World(family, groups=1)
    leader = world.leader()
    away = min(leader.core.progress)
    world.cut(away)
    world.run(2 * ELECTION)
    assert not leader.core.progress[away].active
    leader.propose([b"x"], ignore)
    world.run(150)
    assert world.quiescers[leader.core.id].count == 1
    world.cuts.clear()
    world.run(2 * ELECTION)
    assert world.drivers[away, 0].core.commit == leader.core.commit


@both
def test_stalls_and_large_frames_cost_no_leader(family: Any) -> None:
    world = World(family, groups=1)
    leader, terms = world.leader(), [*world.terms]
    world.stalled = dict.fromkeys("abc", world.now + 100)
    world.run(300)
    follower = min(leader.core.progress)
    world.cut(follower)
    world.run(2)
    world.quiescers[follower].extend_timeout(leader.core.id, 100)
    world.run(90)
    assert (world.all_quiesced, world.terms) == (True, terms)


@both
def test_followers_that_stall_all_the_time_notice_a_dead_leader(family: Any) -> None:
    world = World(family, groups=1)
    leader = world.leader().core
    world.cut(leader.id)
    for _ in range(3):
        for name in leader.progress:
            world.quiescers[name].tick(2 * leader.config.election_ticks)
    assert [world.drivers[name, 0].core.leader for name in leader.progress] == [None, None]


@both
def test_priorities_and_members_change_while_quiesced(family: Any) -> None:
    world = World(family, groups=1)
    transferee, other = world.leader().core.progress
    for driver in world.drivers.values():
        driver.core.set_priorities({transferee: 1})
    world.run(250)
    assert (world.leaders(), world.all_quiesced) == ([transferee], True)
    world.leader().change_config(ConfChange(remove=[other]))
    world.drivers[other, 0].close()
    world.quiescers[other].remove(0)
    world.run(200)
    assert other not in world.leader().core.membership.members
    assert sum(each.count for each in world.quiescers.values()) == 2


@both
def test_only_fresh_responses_extend_a_lease(family: Any, module: Any) -> None:
    world = World(family, groups=1, module=module)
    leader = world.leader()
    own = world.quiescers[leader.core.id]
    world.delay = 1000
    world.sent.clear()
    while not world.sent["CoalescedHeartbeat"]:
        world.run()
    _, follower, _, beat = world.wire[world.now + 1000][0]
    own.tick(ELECTION)
    own.tick(0)
    assert own.count, "a stall wakes nothing"
    own.receive(follower, module.CoalescedResponse(beat.boot, beat.tick, 1))
    own.receive(follower, module.CoalescedResponse(beat.boot + 1, own.now, 1))
    own.receive(follower, module.CoalescedResponse(beat.boot, own.now + 1, 1))
    assert not leader.reads_now()


@both
def test_a_follower_of_another_term_does_not_quiesce(family: Any, module: Any) -> None:
    world = World(family, groups=1, module=module)
    core = world.leader().core
    follower = min(core.progress)
    request = module.QuiesceRequest(0, core.id, follower, core.term + 1, core.commit)
    world.quiescers[follower].receive(core.id, module.CoalescedHeartbeat(0, 0, 1, [request]))
    assert not world.quiescers[follower].count


@both
def test_a_leader_goes_while_its_node_sends_heartbeats(family: Any, module: Any) -> None:
    world = World(family, groups=12, module=module)
    old = world.leader()
    old.close()
    world.quiescers[old.core.id].remove(0)
    world.run(5 * ELECTION)
    assert set(world.leaders()) - {old.core.id}


def under_faults(family: Any, module: Any) -> None:
    for seed in range(20):
        simulate(family, seed, module)


def _mutant(right: str, wrong: str, finds: Any) -> Mutant:
    return Mutant(((file_of(quiescence), right, wrong),), setting=finds)


MUTANTS = {
    "heard is not advanced": _mutant(
        "heard = link.proven + group.offset", "heard = group.core.heard", under_faults
    ),
    "a lease counts from now": _mutant(
        "asked[member] = link.proven +", "asked[member] = self.now +", under_faults
    ),
    "ticks are not caught up": _mutant(
        "group.core.tick(self.now + group.offset - group.core.now)", "pass", under_faults
    ),
    "a response's groups are ignored": _mutant("link.groups & ~response.groups", "0", under_faults),
    "a heartbeat's groups are ignored": _mutant(
        "link.groups & ~heartbeat.groups", "0", test_a_leader_goes_while_its_node_sends_heartbeats
    ),
    "a late response counts as fresh": _mutant(
        "link.proven = response.tick",
        "link.proven = self.now",
        test_only_fresh_responses_extend_a_lease,
    ),
    "a response from before a restart counts": _mutant(
        "message.boot == self._boot and ", "", test_only_fresh_responses_extend_a_lease
    ),
    "the term is not compared": _mutant(
        "request == own and ", "", test_a_follower_of_another_term_does_not_quiesce
    ),
}


@pytest.mark.ci(
    "heard is not advanced-paxos",
    "a lease counts from now-raft",
    "a lease counts from now-paxos",
    "ticks are not caught up-paxos",
)
@both
@pytest.mark.parametrize("name", MUTANTS)
def test_injected_bugs_are_found(family: Any, name: str) -> None:
    module, finds = load(quiescence, MUTANTS[name].changes), MUTANTS[name].setting
    with pytest.raises(AssertionError):
        finds(family, module)
