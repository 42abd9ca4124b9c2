"""Between rare writes, a node sleeps through ticks, but never through a timeout of a shard."""

from collections import Counter
from functools import partial

import pytest
from sim.scenarios.cluster.test_simulated_cluster import sound
from support.scale import seeds

from ringleader.consensus.quiescence import Quiescer
from ringleader.sim.runner import Settings
from ringleader.sim.scenarios.cluster.clients import keys_of
from ringleader.sim.scenarios.cluster.scenario import ClusterScenario

pytestmark = pytest.mark.ci


class RareWrites(ClusterScenario):
    """Each write keeps its shard awake, and the leader fails while it has no work."""

    def __init__(self, ticks, settings):
        super().__init__(settings)
        self.site.is_calm, self.ticks = False, ticks

    def play(self):
        site, clock = self.site, self.clock
        self.operator.shards = 1
        self.operator.bootstrap(3, 3)
        self.wait(self.unfinished)
        self.clients.is_stopped = True
        self.ticks.clear()
        for fault in ("power", "cut") * 3:
            self.wait(self.unsettled)
            leader = site.nodes[self.checker.leader(0)]
            self.clients.send(0, leader, 0, keys_of(0)[0], [True])
            clock.run(clock.now_us + self.random.randrange(site.election_us, 2 * site.election_us))
            if fault == "power":
                leader.power = True
                leader.crash(4 * site.election_us)
            else:
                others = [it for it in site.nodes if it != leader.id]
                self.network.cut([leader.id], others)
                self.network.cut(others, [leader.id])
            clock.run(clock.now_us + 4 * site.election_us)
            self.ticks["failovers"] += self.checker.leader(0) not in (None, leader.id)
            self.network.heal()
        self.finish()


def count_ticks(monkeypatch, seed, consensus):
    """Count the ticks that awake shards have slept through, and the timeouts among them."""
    ticks, tick = Counter(), Quiescer.tick

    def counted(quiescer, count=1):
        for driver in quiescer.awake:
            ticks["slept"] += count - 1
            ticks["late"] += count > max(1, driver.core.deadline - driver.core.now)
        tick(quiescer, count)

    monkeypatch.setattr(Quiescer, "tick", counted)
    chosen = Settings(seed, "lan-3", "none", clients=1, nodes=3, consensus=consensus)
    sound(chosen, partial(RareWrites, ticks))
    return ticks


@pytest.mark.parametrize("consensus", ["raft", "paxos"])
@pytest.mark.parametrize("seed", seeds([1], soak=12))
def test_each_timeout_ends_at_its_tick(monkeypatch, seed, consensus):
    ticks = count_ticks(monkeypatch, seed, consensus)
    assert ticks["slept"] > 100
    assert ticks["failovers"] >= 4
    assert not ticks["late"]


def test_a_sleep_through_a_timeout_is_found(monkeypatch):
    monkeypatch.setattr(Quiescer, "ticks_until_due", lambda quiescer, most: most)
    assert count_ticks(monkeypatch, 1, "raft")["late"]
