"""A database's group begins on all its nodes at once, and no replica starts empty twice."""

import pytest
from msgspec.structs import replace
from runtime.membership.agents import DATA, AgentEnvironment, World

from ringleader.runtime.membership.moves import messages
from ringleader.runtime.membership.planner.requests import OpenDatabase, Pause, Resume, SetDatabase

pytestmark = pytest.mark.parametrize("consensus", ["raft", "paxos"])

#: The group of the first database, in a world of one shard.
GROUP = 1


class Scene(World):
    """`starts` has the node and replica id of each start of `GROUP` with an empty disk."""

    def __init__(self, consensus, names="abc"):
        super().__init__(consensus, names, shards=1)
        self.hosts, self.starts = dict(self.up), []
        for host in self.hosts.values():
            self.watch(host)
        coordinator = next(name for name, host in self.up.items() if host.agent.coordinator)
        self.up = {coordinator: self.up[coordinator]} | self.up
        self.others = [name for name in names if name != coordinator]

    def watch(self, host):
        start = host.start_replica

        def start_replica(group, replica_id, *rest):
            if group == GROUP and group not in host.disks:
                assert (host.name, replica_id) not in self.starts
                self.starts.append((host.name, replica_id))
            return start(group, replica_id, *rest)

        host.start_replica = start_replica

    @property
    def group(self):
        return self.map.groups[GROUP]

    def keep_maps_from(self, name):
        self.loses = lambda to, group, message: (
            to == name
            and (group is not None or isinstance(messages.decode(message), messages.MapUpdate))
        )

    def heal(self):
        self.loses = lambda to, group, message: False

    def write(self):
        self.until(lambda: not self.group.is_opening and self.leader(GROUP))
        self.leader(GROUP).drivers[GROUP].propose([DATA], lambda outcome: None)
        self.run(1)


def test_concurrent_first_uses_get_one_group_without_a_move(consensus):
    world, replies = Scene(consensus), []
    for host in world.up.values():
        host.agent.submit(OpenDatabase(3), replies.append)
    world.run(1)
    assert [reply.outcome for reply in replies] == ["done"] * 3
    assert [*world.map.databases] == [3]
    assert len(world.map.shards) == 2
    assert world.group.database.is_open
    assert not world.group.database.boots
    world.write()
    world.settle()
    assert len(world.starts) == 3


def test_a_service_with_fixed_shards_gets_no_database(consensus, monkeypatch):
    monkeypatch.setattr(AgentEnvironment, "make_splitter", lambda *_: None)
    world = Scene(consensus)
    assert world.ask(OpenDatabase(1)).outcome == "refused"
    assert not world.map.databases


def test_a_member_that_was_down_gets_a_new_replica_id(consensus):
    world = Scene(consensus)
    away = world.up.pop(world.others[0])
    world.submit(OpenDatabase(1))
    world.write()
    first = world.group.on(away.name)
    away.start()
    world.settle()
    assert world.group.on(away.name).replica_id > first.replica_id
    assert (away.name, first.replica_id) not in world.starts


def test_it_is_not_open_while_a_live_member_has_not_started(consensus):
    world = Scene(consensus)
    world.keep_maps_from(late := world.others[0])
    world.submit(OpenDatabase(1))
    world.run(2)
    assert len(world.starts) == 2
    assert world.group.is_opening
    del world.up[late]
    world.write()
    assert world.group.database.first_replica_id == 0


@pytest.mark.parametrize("loses_disk", [False, True])
def test_a_restart_during_the_creation_begins_the_group_again(consensus, loses_disk):
    world = Scene(consensus)
    late, early = world.others
    world.keep_maps_from(late)
    world.submit(OpenDatabase(1))
    world.until(lambda: len(world.starts) == 2)
    host = world.up[early if loses_disk else late]
    if loses_disk:
        host.kept.held.pop(GROUP)
        del host.disks[GROUP]
    host.start()
    world.until(lambda: world.group.database.first_replica_id)
    world.heal()
    world.write()
    world.settle()
    assert sorted(each.replica_id for each in world.group.replicas) == [4, 5, 6]


def test_the_only_member_dies_and_its_replica_never_serves(consensus):
    world = Scene(consensus)
    for host in world.up.values():
        host.agent.replicas.moving = dict  # the coordinator hears of no start
    world.submit(SetDatabase(1, replicas=1))
    world.until(lambda: world.leader(GROUP))
    ((name, _),) = world.starts
    dead = world.up.pop(name)
    for host in world.up.values():
        del host.agent.replicas.moving
    world.write()
    assert world.group.nodes != (name,)
    old = dead.start().drivers[GROUP]
    world.until(lambda: dead.agent.map.epoch == world.map.epoch)
    assert old.failed is not None
    world.settle()


def test_a_new_policy_before_it_is_open_moves_nothing(consensus):
    world = Scene(consensus, "abcde")
    world.keep_maps_from(world.others[0])
    world.submit(OpenDatabase(1))
    world.until(lambda: len(world.starts) == 4)
    world.submit(SetDatabase(1, replicas=3))
    world.run(1)
    world.heal()
    world.write()
    world.settle()
    assert sorted(each.replica_id for each in world.group.replicas) == [6, 7, 8]


def test_a_lost_replica_is_not_rebuilt_in_an_excluded_datacenter(consensus):
    world = Scene(consensus, "abcdef")

    def in_two_datacenters(map):
        yield None
        nodes = map.nodes.values()
        return map.with_nodes(*(replace(it, dc="eu" if it.name < "d" else "us") for it in nodes))

    next(iter(world.up.values())).agent.coordinator.editor.add(in_two_datacenters, lambda _: None)
    world.submit(SetDatabase(1, replicas={"us": 3}))
    world.write()
    world.submit(Pause())
    world.submit(SetDatabase(1, replicas={"eu": 3}))
    host = world.up["e"]
    del host.kept.held[GROUP], host.disks[GROUP]
    host.start()
    world.run(2)
    world.submit(Resume())
    world.settle()
    assert sorted(name for name, _ in world.starts[3:]) == ["a", "b", "c"]
