"""Failures of simulated clusters, and their siblings, as scenes: a seed would go stale."""

from random import Random

import pytest
from runtime.membership.agents import World

from ringleader.runtime.membership.map.cluster_map import (
    EMPTY,
    MAP_GROUP,
    GroupDescriptor,
    MoveStep,
    NodeDescriptor,
    ReplicaDescriptor,
)
from ringleader.runtime.membership.planner import move_order, requests
from ringleader.sim.scenarios.cluster.checker import crowding

both = pytest.mark.parametrize("consensus", ["raft", "paxos"])


@both
def test_a_pair_that_restarts_after_a_move_gets_its_lost_replica_back(consensus):
    world = World(consensus, "ab")
    world.join("c", replaces="b")
    world.until(lambda: "c" in world.map.groups[0].nodes)
    for host in world.up.values():
        host.agent.executor.update_leadership = lambda map: (
            None
        )  # a new leader would write the commit index
    world.settle()
    world.up["a"].start()
    world.up["c"].wipe()
    world.settle()


@both
def test_an_empty_replica_of_a_pair_cannot_elect_a_former_third(consensus):
    world = World(consensus)
    world.submit(requests.Pause())
    world.submit(requests.SetPolicy(replicas=2))
    world.submit(requests.SetNode("c", weight=0))
    former = world.up.pop("c")
    world.run(6)
    world.submit(requests.Resume())
    world.settle()
    world.up["b"].wipe()
    world.run(10)
    assert all(held.replica_id for held in world.up["b"].kept.held.values())
    former.start()
    world.settle()


def test_the_way_to_a_goal_crowds_no_zone_to_even_out_datacenters():
    places = zip("1234567", ("eu", "eu", "us", "us", "ap", "ap", "us"), "yxzzxxy", strict=True)
    map = EMPTY.with_nodes(*(NodeDescriptor(*place) for place in places))
    group = GroupDescriptor(
        MAP_GROUP, tuple(ReplicaDescriptor(name) for name in "13524"), goal=tuple("13567")
    )
    assert move_order.remaining_moves(map, group) == [("4", "7"), ("2", "6")]


def test_no_way_to_any_goal_crowds_a_zone():
    random = Random(1)
    for _ in range(1000):
        nodes = [
            NodeDescriptor(name, random.choice("abc"), random.choice("xyz")) for name in "123456789"
        ]
        map = EMPTY.with_nodes(*nodes)
        now, due = (random.sample(sorted(map.nodes), random.randint(1, 5)) for _ in range(2))
        group = GroupDescriptor(0, tuple(ReplicaDescriptor(name) for name in now), goal=tuple(due))
        for source, target in move_order.remaining_moves(map, group):
            most = max(crowding(map, now), crowding(map, due))
            now = [name for name in (*now, target) if name not in ("", source)]
            assert crowding(map, now) <= most
        assert {*now} == {*due}


def test_a_former_coordinator_gives_up_a_change_to_a_map_with_fewer_groups():
    world = World("raft")
    world.join("d", replaces="c")
    world.until(lambda: any(world.map.moves()))
    agent = world.leader(MAP_GROUP).agent
    agent._publish(EMPTY)
    assert agent.map == world.map


@pytest.mark.ci
def test_a_paxos_source_stays_until_a_quorum_of_the_new_voters_has_the_log():
    world = World("paxos", shards=1)
    stays = world.leader(0).name
    source, lags = sorted({*"abc"} - {stays})
    world.join("d", replaces=source)
    world.until(lambda: world.step(0) == MoveStep.CATCH_UP)

    def loses(to, group, message):
        is_late = to == "d" and world.steps[0] >= MoveStep.SWAP and getattr(message, "block", None)
        return group == 0 and (to == lags or bool(is_late))

    world.loses = loses
    world.run(10)
    assert "d#1" in world.leader(0).drivers[0].core.membership.voters
    assert 0 in world.up[source].disks
    world.loses = lambda to, group, message: False
    world.up[stays].wipe()
    world.settle()
