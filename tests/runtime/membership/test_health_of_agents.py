"""What the coordinator makes of replicas that fail or fall behind, on real cores."""

import pytest
from runtime.membership.agents import World

from ringleader.runtime.membership.map.cluster_map import MAP_GROUP
from ringleader.runtime.membership.planner import requests


@pytest.fixture(params=["raft", "paxos"])
def world(request):
    world = World(request.param, shards=1)
    world.run(2)
    return world


def followers(world, group=0):
    return sorted(set(world.up) - {world.leader(group).name})


def safe(status):
    return [node.name for node in status.nodes if not node.stop_risks]


@pytest.mark.parametrize(("group", "title"), [(0, "shard 0"), (MAP_GROUP, "the map")])
def test_a_failed_replica_is_named_with_its_cause(world, group, title):
    assert safe(world.ask()) == ["a", "b", "c"]
    name = followers(world, group)[0]
    world.up[name].drivers[group]._fail(MemoryError())
    world.run(1.5)
    status = world.ask()
    assert status.problems == (
        f"{name}: {title} failed: the process ran out of memory (MemoryError)",
    )
    assert safe(status) == [name]


def test_a_follower_that_answers_but_stores_nothing_is_found(world):
    name = followers(world)[0]
    world.loses = lambda to, group, it: (to, group) == (name, 0) and getattr(it, "block", None)
    world.leader(0).drivers[0].propose([b"x"], lambda outcome: None)
    world.run(2.5)
    assert (world.ask().problems, safe(world.ask())) == ((), [name])
    world.run(5)
    assert world.ask().problems == (f"{name}: it lags behind the leader of shard 0",)
    world.loses = lambda to, group, it: False
    world.run(3)
    assert (world.ask().problems, safe(world.ask())) == ((), ["a", "b", "c"])


def test_a_lost_replica_is_a_problem_until_its_new_copy_votes(world):
    name = followers(world)[0]
    world.loses = lambda to, group, it: (to, group) == (name, 0)
    world.up[name].wipe()
    world.until(lambda: 0 in world.up[name].drivers)
    world.loses = lambda to, group, it: False
    world.until(lambda: world.up[name].drivers[0].core.leader)
    agent = world.up[name].agent
    assert agent.replica_states().faults[0].kind == "missing"
    world.settle()
    world.run(1.5)
    assert world.ask().problems == ()


def test_a_drain_relies_on_no_node_whose_disk_hangs_while_it_is_idle(world):
    hung, drained = followers(world, MAP_GROUP)
    world.up[hung].save = lambda kept, done: None
    world.submit(requests.Drain(drained))
    world.run(3)
    (risk,) = next(node for node in world.ask().nodes if node.name == drained).stop_risks
    assert risk.endswith(f"{hung} has not saved the newest cluster map")
