"""Scenes of moves, one rule each.  The simulator mixes them with faults."""

import contextlib
from random import Random

import msgspec
import pytest
from runtime.membership.agents import DATA, World, disk_of

from ringleader.errors import FormatError
from ringleader.runtime.membership.map.cluster_map import MAP_GROUP, MoveStep
from ringleader.runtime.membership.moves import messages
from ringleader.runtime.membership.planner import decide, requests


@pytest.fixture(params=["raft", "paxos"])
def consensus(request):
    return request.param


@pytest.fixture
def world(consensus):
    return World(consensus)


@pytest.mark.ci
def test_all_initial_members_are_replaced(world):
    for name in "def":
        world.join(name)
    world.settle()
    assert len(world.map.groups[MAP_GROUP].replicas) == 5
    for name in "abc":
        world.submit(requests.Remove(name))
    world.settle()
    assert [*world.map.nodes] == [*"def"]
    assert not any(world.up[name].kept.held for name in "abc")


def test_the_map_follows_the_level_so_that_an_older_release_cannot_join(world):
    world.level += 1
    world.run(1)
    assert world.map.head.level == world.level
    world.submit(requests.Add("d", b"key"))
    with pytest.raises(AssertionError, match="upgrade d first"):
        world.submit(requests.Join("d", b"key", disk_of("d"), "d", 1, 2, 3, knows=world.level - 1))


def test_a_single_replica_moves_grows_and_shrinks(consensus):
    world = World(consensus, "a")
    world.join("b", replaces="a")
    world.settle()
    world.join("c")
    world.join("d")
    for count in (3, 1):
        world.submit(requests.SetPolicy(replicas=count))
        world.settle()
        assert {len(shard.replicas) for shard in world.map.shards} == {count}


@pytest.mark.parametrize(
    "step", [MoveStep.MAKE, MoveStep.LEARN, MoveStep.CATCH_UP, MoveStep.LEAD, MoveStep.SWAP]
)
def test_a_cancel_leaves_no_learner_and_no_log(world, step):
    job = world.join("d", replaces=world.leader(0).name)
    world.until(lambda: world.step(0) == step)
    world.submit(requests.Cancel(job))
    world.settle()
    assert ("d" in world.map.groups[0].nodes) == (step == MoveStep.SWAP)


def test_a_late_order_cannot_revive_a_move_that_was_undone(world):
    job = world.join("d", replaces="c")
    world.until(lambda: world.step(0) == MoveStep.CATCH_UP)
    term = world.leader(0).drivers[0].core.term
    order = messages.MoveOrder(0, world.map.epoch, term, world.map.groups[0].move)
    world.submit(requests.Cancel(job))
    for _ in range(2):  # the leader remembers a later epoch; then it has a later term
        world.settle()
        for _ in range(3):
            world.leader(0).tell(order)
            world.run(0.2)
        assert world.is_settled()
        for host in [*world.up.values()]:
            host.start()


def test_a_wiped_target_never_begins_its_replica_id_again(world):
    world.join("d", replaces="c")
    world.until(lambda: world.step(0) == MoveStep.CATCH_UP)
    host = world.up["d"]
    make = messages.CreateReplica(0, host.kept.held[0].replica_id, host.boot)
    host.wipe()
    host.tell(make)
    assert not host.drivers
    world.settle()
    assert host.kept.held[0].replica_id > make.replica_id


@pytest.mark.parametrize("names", ["abc", "ab"])
def test_lost_replicas_come_back(consensus, names):
    world = World(consensus, names, shards=4)
    world.up["a"].wipe()
    world.settle()
    assert {held.replica_id for held in world.up["a"].kept.held.values()} == {1}


def test_a_replica_stays_until_its_group_confirms(world):
    world.loses = lambda to, group, data: (
        group is None and isinstance(messages.decode(data), messages.RemovalConfirmed)
    )
    world.join("d", replaces="c")
    world.run(8)
    assert len(world.up["c"].disks) == world.ask().nodes[2].debts == 3
    world.run(10)
    assert "c" in world.map.removed
    assert len(world.up["c"].disks) == 3


@pytest.mark.ci
def test_a_dead_node_is_repaired_and_cleans_up_when_it_returns(world):
    world.join("d")
    world.submit(requests.SetPolicy(repair_after_s=10))
    world.settle()
    dead = world.up.pop("a")
    world.settle()
    dead.start()
    world.settle()
    assert not dead.disks


@pytest.mark.ci
def test_a_pause_halts_moves_but_not_a_drain(world):
    world.join("d", replaces="c")
    world.until(lambda: world.step(0) == MoveStep.CATCH_UP)
    world.submit(requests.Pause())
    world.submit(requests.Drain(drained := world.leader(0).name))
    world.run(35)
    assert {(move.why, move.is_stuck) for move in world.ask().moves} == {("paused", False)}
    assert "d" not in world.map.groups[0].nodes
    assert all(world.leader(number).name != drained for number in world.map.groups)
    world.submit(requests.Resume())
    world.settle()


@pytest.mark.ci
def test_the_status_names_a_move_that_stands_still(world):
    world.loses = lambda to, group, message: (to, group) == ("d", 0)
    world.join("d", replaces="c")
    world.run(35)
    status = world.ask()
    (move,), (job,) = status.moves, status.jobs
    assert (move.step, move.why, move.is_stuck) == ("copy", "d does not answer", True)
    assert status.problems == ("a move stands still: shard 0",)
    assert (job.moves_done, job.moves, job.bytes - job.bytes_done) == (2, 3, len(DATA))
    assert 30 < job.left_s < 40


@pytest.mark.ci
def test_a_copy_that_begins_again_and_again_is_put_off_until_the_rate_rises(world):
    def second_half(to, group, message):
        return (to, group) == ("d", 0) and getattr(message, "offset", 0) > 0

    world.loses = second_half
    world.join("d", replaces="c")
    world.run(10)
    track = world.leader(MAP_GROUP).agent.coordinator.progress.tracks[0]
    assert track.seen.copies == 1
    assert 0 < track.seen.copied <= track.seen.total == len(DATA)
    world.leader(0).agent.executor._moves[0].copies += 3
    world.loses = lambda to, group, message: False
    world.run(10)
    assert [move.why[:7] for move in world.ask().moves] == ["put off"]
    world.submit(requests.SetPolicy(rate=10**8))
    world.settle()


def test_a_bug_in_planning_does_not_stop_the_map_group(world, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(decide, "decide", lambda *_: 1 / 0)
        with pytest.raises(ZeroDivisionError):
            world.ask(requests.Pause())
    assert not any(host.drivers[MAP_GROUP].failed for host in world.up.values())
    world.submit(requests.Pause())


def test_the_bytes_of_a_message_stay():
    data = b"\x84\xa4type\xa4Make\xa5group\x05\xa4life\x07\xa4boot\x09"
    assert messages.decode(data) == messages.CreateReplica(5, 7, 9)
    assert messages.encode(messages.CreateReplica(5, 7, 9)) == data


def test_without_a_coordinator_there_is_a_status_and_no_change(world):
    del world.up["a"], world.up["b"]
    assert [node.state for node in world.ask().nodes] == ["down", "down", "up"]
    reply = world.ask(requests.Pause())
    assert reply.outcome == "later"
    assert reply.reason.startswith("no coordinator has answered (down: a, b). If the majority")


def test_damaged_bytes_raise_nothing_but_format_errors():
    world, kinds, random = World("raft"), {}, Random(1)
    world.loses = lambda to, group, data: group is None and kinds.update({data[:10]: data})
    world.join("d", replaces="c")
    world.settle()
    agent = world.leader(MAP_GROUP).agent
    for data in [*kinds.values()] * 100:
        at = random.randrange(len(data))
        with contextlib.suppress(FormatError):
            agent.receive("d", data[:at] + random.randbytes(1) + data[at + 1 :])
    answers = []
    agent.admin(b"\xc1", answers.append)
    assert msgspec.msgpack.decode(answers[0], type=requests.AdminReply).outcome == "refused"
