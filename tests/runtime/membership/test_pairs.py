"""Groups of two that lose a disk, at each message of a swap."""

from itertools import count
from types import SimpleNamespace

import pytest
from msgspec.structs import replace
from runtime.membership.agents import World

from ringleader.consensus.survivor import written_off
from ringleader.runtime.membership.map.cluster_map import (
    MAP_GROUP,
    Move,
    MoveStep,
    ReplicaDescriptor,
)
from ringleader.runtime.membership.map.interfaces import AgentState
from ringleader.runtime.membership.moves import coordinator
from ringleader.runtime.membership.planner import requests
from ringleader.runtime.membership.report import BEYOND_REPAIR, with_coordinator_problems


@pytest.fixture(params=["raft", "paxos"])
def consensus(request):
    return request.param


def wipe_in_the_swap(world, name, at):
    """Wipe a node before this message of shard 0's swap."""
    sent, was = count(), world.up[name].boot

    def loses(to, group, message):
        if group == 0 and world.steps.get(0, 0) >= MoveStep.SWAP and next(sent) == at:
            world.up[name].wipe()
        return False

    world.loses = loses
    world.until(lambda: world.up[name].boot != was)


def pair_of_three(consensus):
    """Shard 0 is on a and b.  The map is also on c."""
    world = World(consensus, "ab", shards=1)
    world.join("c")
    world.settle()
    world.steps.clear()
    assert {*world.map.groups[0].nodes} == {*"ab"}
    return world


@pytest.mark.soak
@pytest.mark.ci(
    "raft-admin_request1-b",
    "raft-admin_request1-c",
    "paxos-admin_request1-a",
    "paxos-admin_request1-b",
)
@pytest.mark.parametrize("victim", "abc")
@pytest.mark.parametrize(
    "admin_request", [requests.SetNode("b", weight=0), requests.SetPolicy(replicas=3)]
)
def test_any_disk_may_be_lost_at_any_message(consensus, admin_request, victim):
    for at in range(9):
        world = pair_of_three(consensus)
        world.submit(admin_request)
        wipe_in_the_swap(world, victim, at)
        world.settle()
        assert "c" in world.map.groups[0].nodes


def test_the_survivor_goes_on_after_a_restart(consensus):
    world = pair_of_three(consensus)
    world.submit(requests.Pause())
    world.up["b"].wipe()
    for _ in range(2):
        world.run(4)
        assert world.leader(0).name == "a"
        world.up["a"].start()
    world.submit(requests.Resume())
    world.settle()


@pytest.mark.parametrize("group", [0, MAP_GROUP])
def test_the_successor_writes_the_lost_replica_off_too(consensus, group):
    """If the survivor crashes in the swap, the successor may be the only one that can lead."""
    world = World(consensus, "ab", shards=1)
    world.up["b"].wipe()

    def successor():
        driver = world.up["b"].drivers.get(group)
        return driver and driver.core

    def loses(to, number, message):  # the swap never ends
        return number == group and successor() and successor().membership.is_voter(successor().id)

    world.loses = loses
    world.until(lambda: successor() and written_off(successor().config) == {"b"})


@pytest.mark.parametrize(("is_gone", "told"), [(False, ["a", "b#1"]), (True, [])])
def test_the_successor_does_not_rely_on_a_node_that_was_given_up(monkeypatch, is_gone, told):
    """The lost replica may have gone on alone, so the one on a may lack committed entries."""
    map, lost, sent = pair_of_three("raft").map, ReplicaDescriptor("b"), []
    group = replace(
        map.groups[0],
        replicas=(ReplicaDescriptor("a"), lost),
        move=Move(lost, ReplicaDescriptor("b", 1)),
    )
    nodes = map.nodes | {"a": replace(map.nodes["a"], is_gone=is_gone)}
    map = replace(map, nodes=nodes, groups={0: group})
    monkeypatch.setattr(coordinator, "map_of", lambda driver: map)
    monkeypatch.setattr(coordinator, "confirm", lambda driver, then: then())
    own = SimpleNamespace(driver=None, _send=lambda node, message: sent.append(message))
    coordinator.Coordinator.approve_write_off(own, 0, lost)
    assert [message.survivor.member for message in sent] == told


@pytest.mark.ci
@pytest.mark.daily("raft")
def test_nobody_stands_in_for_a_voter_that_may_have_gone_on_alone(consensus):
    world = pair_of_three(consensus)
    world.submit(requests.SetPolicy(replicas=1))
    (stays,) = world.map.groups[0].goal
    goes, boot = world.up["ab".replace(stays, "")], world.up[stays].boot

    def loses(to, group, message):
        if world.up[stays].boot == boot and goes.drivers[0].core.is_changing:
            world.up[stays].wipe()
        return False

    world.loses = loses
    world.run(45)
    assert not world.leader(0)
    assert f"{BEYOND_REPAIR}: shard 0" in world.ask().problems[0]
    shown, *_ = with_coordinator_problems(["b is down"], world.ask(), is_led=False)
    assert shown.startswith(f"b is down; {BEYOND_REPAIR}")


def test_a_node_that_is_gone_is_given_up_only_on_request(consensus):
    world = pair_of_three(consensus)
    gone = requests.Remove("b", is_gone=True)
    assert "b is up" in world.ask(gone).reason
    del world.up["b"]
    world.run(8)
    assert not world.leader(0)
    assert any("`remove b --gone`: shard 0" in words for words in world.ask().problems)
    assert "remove b --gone" in world.ask(requests.Remove("b")).reason
    job = world.submit(gone).job
    assert "cannot be cancelled" in world.ask(requests.Cancel(job)).reason
    world.settle()
    assert [*world.map.nodes] == [*"ac"]


def test_a_node_that_was_given_up_never_goes_on_alone(consensus):
    world = World(consensus, "ab", shards=1)
    for name in "cde":
        world.join(name)
        world.settle()
    assert {*world.map.groups[0].nodes} == {*"ab"}
    a, b = world.up["a"], world.up.pop("b")
    world.run(8)
    world.submit(requests.Remove("b", is_gone=True))
    world.settle()
    # b returns with its old map, and meets only a, which has lost its disk.
    for name in "cde":
        del world.up[name]
    a.kept, a.disks = AgentState(), {}
    a.start()
    b.start()
    world.run(5)
    assert a.agent.replicas.lost()
    assert not world.leader(0)


def test_the_only_copy_is_not_given_up(consensus):
    world = pair_of_three(consensus)
    world.submit(requests.Pause())
    world.join("d")
    world.up["a"].disks.pop(0)
    del world.up["a"].kept.held[0], world.up["b"]
    world.up["a"].start()
    world.run(8)
    assert "only copy of shard 0" in world.ask(requests.Remove("b", is_gone=True)).reason


def test_an_initial_member_that_got_the_map_before_it_listed_its_replicas_is_not_written_off(
    consensus,
):
    world = World(consensus, "ab", shards=1)
    world.up["b"].agent.replicas.saved = AgentState(world.map)  # the list is still being written
    world.run(2)
    assert not written_off(world.up["a"].drivers[0].core.config)
