"""A leader's own stall never delays how soon it notices a lost majority, once it runs again."""

from dataclasses import replace
from functools import partial

import pytest
from support.scale import seeds

from ringleader.limits import ROUND_TRIP_PERIOD_S
from ringleader.replicated.settings import SERVICE
from ringleader.runtime.datadir import identity
from ringleader.sim.runner import SECOND, Settings, run
from ringleader.sim.scenarios.members.scenario import MemberScenario

pytestmark = [pytest.mark.ci, pytest.mark.parametrize("consensus", ["raft", "paxos"])]

PAUSE_US = 20 * SECOND


class Stalls(MemberScenario):
    """Three members whose processes `script` pauses during a method."""

    def __init__(self, script, settings):
        super().__init__(settings)
        self.script, self.operator.shards = script, 1

    def play(self):
        site = self.site
        site.is_healed = True
        self.operator.bootstrap(3, 3)
        site.config = replace(site.config, name=identity.qualified_name(SERVICE, site.config.name))
        self.wait(lambda: iter(() if self.checker.map.epoch else ["there is no map"]))
        self.wait(self._unsettled)
        self.pass_us(10 * site.election_us + self.random.randrange(SECOND))
        self.leader = site.nodes[self.checker.leader(0)]
        self.replica = self.leader.process.runtime.shards[0]
        self.leader.process.service.workers.methods_during = lambda seconds: {"Bell.count": seconds}
        self.script(self)
        self.network.heal()
        self.wait(self._unsettled)
        self._check()

    def pass_us(self, time_us):
        self.clock.run(self.clock.now_us + time_us)

    def pause(self, nodes, time_us):
        """Pause processes, and return just after they have resumed."""
        for node in nodes:
            node.host.loop.paused_until_us = self.clock.now_us + time_us
        self.pass_us(time_us + 1000)
        assert "stall" in self.leader.process.runtime.status()["slack_s"]

    def cut_off_the_leader(self):
        """The leader must give up its role and its readiness as soon as any leader would."""
        service = self.leader.process.service
        assert self.replica.leads
        self.network.isolate(self.leader.id)
        self.pass_us(self.site.election_us * 3 // 2)
        assert not self.replica.leads
        self.pass_us(2 * SECOND)
        assert not service.ready.is_set()


def check(script, consensus):
    for seed in seeds([1], soak=8):
        settings = Settings(seed, "lan-3", "none", consensus=consensus, nodes=3)
        failure = run(settings, scenario=partial(Stalls, script)).failure
        assert failure is None, f"seed {seed}: {failure.text}"


def test_a_leader_that_was_elected_again(consensus):
    def script(world):
        term = world.replica.term
        world.pause([world.leader], PAUSE_US)
        world.pass_us(20 * world.site.election_us)
        assert world.replica.term > term
        world.cut_off_the_leader()

    check(script, consensus)


@pytest.mark.parametrize("later_us", [0, 5 * SECOND])
def test_a_leader_that_has_kept_its_term(consensus, later_us):
    def script(world):
        term = world.replica.term
        world.pause(world.site.running(), PAUSE_US)
        world.pass_us(later_us)
        assert world.replica.term == term
        world.cut_off_the_leader()

    check(script, consensus)


def test_a_leader_whose_pings_were_answered_during_the_pause(consensus):
    def script(world):
        peers = world.leader.process.runtime.peers.dialer.peers.values()
        while not all(peer.out.pings for peer in peers):
            world.clock.step()
        world.leader.host.loop.paused_until_us = world.clock.now_us + PAUSE_US
        world.pass_us(SECOND // 100)
        world.pause(world.site.running(), PAUSE_US)
        world.pass_us(round(ROUND_TRIP_PERIOD_S * SECOND))
        world.cut_off_the_leader()

    check(script, consensus)


def test_a_pause_before_the_first_pong_does_not_make_a_long_link_look_short(consensus):
    def script(world):
        node = next(it for it in world.site.running() if it is not world.leader)
        peer = node.process.runtime.peers.dialer.peers[world.leader.id]
        world.network.isolate(node.id)
        world.pass_us(5 * SECOND)  # its connections end
        world.network.heal()
        world.network.slow(node.id, 150_000)
        while not (peer.out and peer.out.pings):
            world.clock.step()
        assert peer.out.round_trip_s is None
        node.host.loop.paused_until_us = world.clock.now_us + SECOND
        world.pass_us(2 * SECOND)
        assert peer.smoothed_ms == pytest.approx(300, rel=0.1)

    check(script, consensus)


def stall_without_replies(world, count):
    """Stall the leader several times in a row, as a method with several long calls into C does. No
    reply reaches it in between, and the others expect such stalls and do not campaign."""
    others = [node for node in world.site.running() if node is not world.leader]
    world.leader.run(world.leader.process.program.burst)
    world.pass_us(world.site.election_us)
    assert not world.replica.is_quiesced
    world.network.isolate(world.leader.id)
    for _ in range(count):
        for node in others:
            node.host.loop.paused_until_us = world.clock.now_us + 2 * SECOND
        world.pause([world.leader], 2 * SECOND)


def test_a_leader_outlasts_stalls_in_a_row(consensus):
    def script(world):
        term = world.replica.term
        stall_without_replies(world, 3)
        assert (world.replica.leads, world.replica.term) == (True, term)

    check(script, consensus)


def test_a_leader_that_always_stalls_still_steps_down(consensus):
    def script(world):
        stall_without_replies(world, world.replica.core.config.election_ticks + 1)
        assert not world.replica.leads

    check(script, consensus)
