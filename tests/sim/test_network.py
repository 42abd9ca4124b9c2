"""The simulated network: latencies and faults are what the profile says, and runs repeat."""

import hashlib
from random import Random
from statistics import mean, quantiles

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringleader.errors import SettingError
from ringleader.sim.clock import Clock
from ringleader.sim.network import Network, Port
from ringleader.sim.profiles import (
    FAULTS,
    PROFILES,
    Faults,
    Latency,
    NetworkFaults,
    Profile,
    faults,
    profile,
)


class Note:
    def __init__(self, sender: int, to: int, number: int) -> None:
        self.sender = sender
        self.to = to
        self.number = number


class World:
    """A network whose nodes note what they receive."""

    def __init__(
        self, name: str = "lan-3", seed: int = 1, disturbed: NetworkFaults | None = None
    ) -> None:
        self.clock = Clock()
        chosen = profile(name)
        self.network = Network(self.clock, Random(seed), chosen, disturbed)
        self.got: list[tuple[int, int, int, int]] = []
        self.ports: dict[int, Port] = {}
        for node, dc in enumerate(chosen.nodes, 1):
            self.ports[node] = self.network.add(node, dc)
            self.network.attach(node, self.receive)

    def receive(self, note: Note) -> None:
        self.got.append((self.clock.now_us, note.sender, note.to, note.number))

    def send(self, sender: int, to: int, number: int = 0) -> None:
        self.ports[sender].send((Note(sender, to, number),))

    def numbers(self, to: int | None = None) -> list[int]:
        return [number for _, _, at, number in self.got if to in (None, at)]


LOSSY = FAULTS["network"].network


def trace(seed: int) -> str:
    world = World("wan-3dc", seed, LOSSY)
    random = Random(seed)
    nodes = list(world.ports)
    for number in range(3000):
        sender, to = random.sample(nodes, 2)
        world.send(sender, to, number)
        if number == 500:
            world.network.partition([1, 2], [3, 4])
        if number == 1000:
            world.network.clog(1, 5)
            world.network.slow(2, 70_000)
        if number == 2000:
            world.network.heal()
        world.clock.run(world.clock.now_us + random.randrange(2000))
    world.clock.run(10**8)
    counters = world.network.counters
    counts = {name: getattr(counters, name) for name in counters.__slots__}
    return hashlib.sha256(repr((world.got, counts)).encode()).hexdigest()


@pytest.mark.ci
def test_the_same_seed_gives_the_same_run_to_the_byte() -> None:
    assert trace(3) == trace(3)
    assert trace(3) != trace(4)
    # On every machine and Python; changes only with the simulator itself.
    assert trace(3) == "a0b933d46be287c2aa23e858dadea2225dc0cf5ff70eac808997d2bc1b95d5cd"


def test_without_faults_everything_arrives_once_in_order() -> None:
    world = World("wan-5dc")
    for number in range(2000):
        world.send(1, 2, number)
        world.clock.run(world.clock.now_us + 100)
    world.clock.run(10**8)
    assert world.numbers() == list(range(2000))
    counters = world.network.counters
    assert (counters.sent, counters.delivered) == (2000, 2000)


@pytest.mark.parametrize(
    ("name", "ends", "rtt_us"), [("wan-3dc", (1, 3), 80_000), ("lan-3", (1, 2), 200)]
)
def test_latencies_have_their_percentiles(name: str, ends: tuple[int, int], rtt_us: int) -> None:
    world = World(name)
    chosen = profile(name)
    way = chosen.one_way(chosen.nodes[ends[0] - 1], chosen.nodes[ends[1] - 1])
    taken = []
    for _ in range(20_000):
        start_us = world.clock.now_us
        world.send(*ends)
        world.clock.run(start_us + 10**6)
        taken.append(world.got[-1][0] - start_us)
    cuts = quantiles(taken, n=1000)
    assert min(taken) >= rtt_us // 2
    assert max(taken) <= way.max_us
    assert cuts[499] - rtt_us // 2 == pytest.approx(way.p50_us - rtt_us // 2, rel=0.1)
    assert cuts[899] - rtt_us // 2 == pytest.approx(way.p90_us - rtt_us // 2, rel=0.1)
    assert cuts[989] - rtt_us // 2 == pytest.approx(way.p99_us - rtt_us // 2, rel=0.25)


@pytest.mark.ci
def test_rates_are_what_they_are_said_to_be() -> None:
    world = World("lan-3", 5, LOSSY)
    count = 50_000
    for number in range(count):
        world.send(1, 2, number)
        world.clock.run(world.clock.now_us + 50)
    world.clock.run(10**9)
    counters = world.network.counters
    assert counters.lost / count == pytest.approx(LOSSY.loss_rate, rel=0.1)
    assert counters.duplicated / count == pytest.approx(LOSSY.duplicate_rate, rel=0.1)
    assert counters.reordered / count == pytest.approx(LOSSY.reorder_rate, rel=0.1)
    assert counters.delivered == count + counters.duplicated - counters.lost
    assert world.numbers() != sorted(world.numbers())


@pytest.mark.ci
@given(st.data())
def test_every_message_is_accounted_for(data: st.DataObject) -> None:
    world = World("lan-5", data.draw(st.integers(0, 2**32)), LOSSY)
    network = world.network
    nodes = st.integers(1, 5)
    for number in range(data.draw(st.integers(0, 60))):
        action = data.draw(st.integers(0, 8))
        one, other = data.draw(nodes), data.draw(nodes)
        if action == 0:
            network.cut([one], [other])
        elif action == 1:
            network.partition([1, 2], [3, 4, 5])
        elif action == 2 and one != other:
            network.clog(one, other)
        elif action == 3 and one != other:
            network.unclog(one, other)
        elif action == 4:
            network.detach(one)
        elif action == 5:
            network.attach(one, world.receive)
        elif action == 6:
            network.slow(one, 1000 * other)
        elif action == 7:
            network.isolate(one, inward=other > 2)
        for to in range(1, 6):
            world.send(one, to, number)
        world.clock.run(world.clock.now_us + data.draw(st.integers(0, 3000)))
    network.heal()
    world.clock.run(10**9)
    counters = network.counters
    assert counters.delivered == len(world.got)
    ended = counters.delivered + counters.lost + counters.cut + counters.down
    assert counters.sent + counters.duplicated == ended
    # After healing, everything works again.
    for node in world.ports:
        network.attach(node, world.receive)
    world.got.clear()
    for one in world.ports:
        for other in world.ports:
            if one != other:
                world.send(one, other, one * 10 + other)
    world.clock.run(2 * 10**9)
    assert len(world.got) == 20


def test_a_cut_has_a_direction() -> None:
    world = World()
    world.network.cut([1], [2])
    world.send(1, 2)
    world.send(2, 1)
    world.clock.run(10**6)
    assert [(sender, to) for _, sender, to, _ in world.got] == [(2, 1)]
    assert world.network.counters.cut == 1
    world.network.reconnect([1], [2])
    world.send(1, 2)
    world.clock.run(2 * 10**6)
    assert len(world.got) == 2


def test_a_partition_leaves_the_sides_whole() -> None:
    world = World("lan-5")
    world.network.partition([1, 2], [3, 4])
    for one in world.ports:
        for other in world.ports:
            if one != other:
                world.send(one, other)
    world.clock.run(10**6)
    pairs = {(sender, to) for _, sender, to, _ in world.got}
    assert {(1, 2), (3, 4), (1, 5), (5, 4)} <= pairs
    assert not pairs & {(1, 3), (1, 4), (3, 2), (4, 1)}


def test_what_is_under_way_survives_a_cut_and_a_restart() -> None:
    world = World("wan-3dc")
    world.send(1, 5)
    world.network.isolate(5)
    world.network.detach(5)
    world.network.attach(5, world.receive)
    world.clock.run(10**6)
    assert len(world.got) == 1
    world.network.heal()
    world.send(1, 5)
    world.network.detach(5)
    world.clock.run(2 * 10**6)
    assert len(world.got) == 1
    assert world.network.counters.down == 1


def test_a_clog_comes_out_at_once_and_in_order() -> None:
    world = World()
    world.network.clog(1, 2)
    for number in range(50):
        world.send(1, 2, number)
        world.clock.run(world.clock.now_us + 1000)
    assert world.got == []
    world.network.unclog(1, 2)
    world.send(1, 2, 50)
    world.clock.run(world.clock.now_us + 20_000)
    assert world.numbers() == list(range(51))
    assert len({at_us for at_us, *_ in world.got[:40]}) == 1


def test_a_slow_node_is_slow_both_ways() -> None:
    world = World()
    world.network.slow(1, 500_000)
    world.send(1, 2, 0)
    world.send(2, 1, 1)
    world.send(2, 3, 2)
    world.clock.run(400_000)
    assert world.numbers() == [2]
    world.clock.run(600_000)
    assert sorted(world.numbers()) == [0, 1, 2]


def test_what_goes_to_nobody_is_counted() -> None:
    world = World()
    world.send(1, 9)
    world.send(1, 1)
    assert world.network.counters.unknown == 2
    assert world.network.counters.sent == 0


def test_profiles_and_faults_are_found_by_name() -> None:
    for name, chosen in PROFILES.items():
        assert profile(name) is chosen
        for source in chosen.nodes:
            for target in chosen.nodes:
                table = chosen.one_way(source, target).table()
                assert table == sorted(table)
                assert len(table) == 4096
        # An election must outlast a round trip, or no leader lasts.
        assert chosen.tick_us * chosen.election_ticks > 2 * chosen.rtt_max_us
    assert profile("wan-3dc").rtt_max_us >= 220_000
    parts = ["network", "crash", "disk", "clock", "membership", "groups", "loss"]
    extras = ["pieces", "rollback", "pipelines", "databases", "failovers", "outage"]
    assert list(FAULTS) == ["none", *parts, "all", *extras]
    assert list(FAULTS["all"].parts) == parts
    assert list(Faults().parts) == []
    both = faults("network, clock")
    assert list(both.parts) == ["network", "clock"]
    assert both.network == FAULTS["network"].network
    with pytest.raises(SettingError, match="lan-3"):
        profile("moon")
    with pytest.raises(SettingError, match="network"):
        faults("network,rain")


def test_impossible_settings_are_refused() -> None:
    with pytest.raises(SettingError):
        Latency(0, 5, 4, 10, 10, 10)
    with pytest.raises(SettingError):
        Profile("p", ("a", "b"), {}).one_way("a", "b")
    with pytest.raises(SettingError):
        World(disturbed=NetworkFaults(loss_rate=0.6, duplicate_rate=0.6))
    with pytest.raises(SettingError):
        World().network.add(1, "a")


def test_the_mean_of_a_latency_is_near_its_median() -> None:
    for latency in (profile("lan-3").jitter_local, profile("wan-3dc").jitter_remote):
        assert mean(latency.table()) < 3 * latency.p50_us
