"""Failures of simulated clusters, and their siblings, as scenes: a seed would go stale."""

import pytest
from node.elastic.agents import World

from ringleader.node.elastic import requests
from ringleader.node.elastic.map import EMPTY, MAP_GROUP

both = pytest.mark.parametrize("consensus", ["raft", "paxos"])


@both
def test_a_pair_that_restarts_after_a_move_gets_its_lost_replica_back(consensus):
    world = World(consensus, "ab")
    world.join("c", replaces="b")
    world.until(lambda: "c" in world.map.groups[0].nodes)
    for host in world.up.values():
        host.agent.member.steer = lambda map: None  # a new leader would write the commit index
    world.settle()
    world.up["a"].start()
    world.up["c"].wipe()
    world.settle()


@both
def test_an_empty_replica_of_a_pair_cannot_elect_a_former_third(consensus):
    world = World(consensus)
    world.wish(requests.Pause())
    world.wish(requests.SetPolicy(replicas=2))
    world.wish(requests.SetNode("c", weight=0))
    former = world.up.pop("c")
    world.run(6)
    world.wish(requests.Resume())
    world.settle()
    world.up["b"].wipe()
    world.run(10)
    assert not world.up["b"].drivers
    former.start()
    world.settle()


def test_a_former_coordinator_gives_up_a_change_to_a_map_with_fewer_groups():
    world = World("raft")
    world.join("d", replaces="c")
    world.until(lambda: any(world.map.moves()))
    agent = world.leader(MAP_GROUP).agent
    agent._publish(EMPTY)
    assert agent.map == world.map
