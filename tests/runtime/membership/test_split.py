"""Scenes of splits, with stores and write-ahead logs."""

from functools import partial
from types import SimpleNamespace

import pytest
from runtime.membership import agents

from ringleader.runtime.config.slots import slot_of
from ringleader.runtime.membership.map.cluster_map import MAP_GROUP
from ringleader.runtime.membership.planner import requests
from ringleader.services.store.machine.store import Store
from ringleader.services.store.split_log import SplitLog
from ringleader.services.store.splitter import PREPARED_S, StoreSplitter
from ringleader.storage.memory import MemoryDisk
from ringleader.storage.record import LogIdentity
from ringleader.storage.wal import Wal

KEYS = [b"%d" % number for number in range(60)]


class AgentEnvironment(agents.AgentEnvironment):
    """While `is_slow`, the first snapshot of a child lacks its end.

    While `is_busy`, no slice of work runs.
    """

    is_slow = is_busy = False

    def __init__(self, *args):
        super().__init__(*args)
        self.files = {}

    def _open(self, group):
        wal = Wal(self.files.setdefault(group, MemoryDisk()), LogIdentity("test", self.name))
        wal.load()
        return wal.group(group)

    def start_replica(self, group, replica_id, initial_members, machine, commands=None):
        self.disks[group] = self._open(group)
        machine = machine or Store()
        return super().start_replica(group, replica_id, initial_members, machine, commands)

    def start(self):
        self.calls = []
        return super().start()

    def make_splitter(self, *args):
        return StoreSplitter(*args, self.prepare_split)

    def prepare_split(self, group):
        def read(cut, give):
            piece = cut.read()
            if piece or not (self.is_slow and split_log.store.generation):
                self.calls.append(partial(give, [piece] if piece else []))

        assert group not in self.files
        pacer = SimpleNamespace(read=read, soon=self.calls.append)
        split_log = SplitLog(Store(), self._open(group), pacer, self.world.consensus)
        return split_log

    def drop_replica(self, group, done):
        self.files.pop(group, None)
        super().drop_replica(group, done)


class World(agents.World):
    def deliver(self):
        super().deliver()
        for host in self.up.values():
            while host.calls and not host.is_busy:
                host.calls.pop(0)()


@pytest.fixture(params=["raft", "paxos"])
def make(request, monkeypatch):
    monkeypatch.setattr(agents, "AgentEnvironment", AgentEnvironment)
    monkeypatch.setattr(agents, "DATA", Store().encode(1, [[b"SET", key, key] for key in KEYS]))
    return lambda names="abc": World(request.param, names, shards=1)


def holds(host, group):
    driver = host.drivers.get(group.number)
    return driver and driver.machine.data == {k: k for k in KEYS if slot_of(k) in group.slots}


def settle(world, count):
    """Each replica that is up has exactly its keys, also in its snapshot."""

    def is_tidy(host, group):
        if not holds(host, group) or not (snapshot := host.drivers[group.number].core.snapshot):
            return False
        saved = Store()
        saved.restore(snapshot.source)
        return (saved.slots, saved.child_state) == (group.slots, None)

    world.until(
        lambda: (
            len(world.map.shards) == count
            and all(job.state != "running" for job in world.map.jobs.values())
            and all(
                world.leader(group.number) and is_tidy(world.up[name], group)
                for group in world.map.shards
                for name in world.up.keys() & group.nodes
            )
        )
    )


def begin_without(world, name):
    """Begin a split, and stop this node before it hears of it."""
    world.loses = lambda to, group, message: to == name and group == 0
    world.submit(requests.Split(2))
    world.until(lambda: world.map.splitting)
    world.loses = lambda to, group, message: False
    return world.up.pop(name)


def compact(world):
    for host in world.up.values():
        host.drivers[0].keep_entries = 0
        host.drivers[0].propose([b""], lambda outcome: None)
    world.run(2)
    for host in world.up.values():
        host.drivers[0].take_snapshot()


@pytest.mark.parametrize("names", ["a", "ab", "abc"])
def test_shards_are_halved_and_nothing_moves(make, names):
    world = make(names)
    assert "each shard pauses for up to about 0.3 s" in world.submit(requests.Split(4)).notes[0]
    settle(world, 4)
    assert [shard.start for shard in world.map.shards] == [0, 8192, 4096, 12288]
    assert not world.steps
    assert [(job.moves_done, job.moves) for job in world.ask().jobs] == [(3, 3)]


def test_a_split_and_a_new_node_at_once(make):
    world = make()
    world.submit(requests.Split(4))
    world.join("d", replaces="a")
    settle(world, 4)
    assert all({*shard.nodes} == {*"bcd"} for shard in world.map.shards)


def test_it_waits_for_a_node_that_is_down_and_says_so(make):
    world = make()
    host = world.up.pop("c")
    world.run(5)
    world.submit(requests.Split(2))
    world.run(2)
    assert [job.note for job in world.ask().jobs] == ["shard 0 waits: c is down"]
    host.start()
    settle(world, 2)


def test_all_crash_while_they_save_the_child_and_no_coordinator_returns(make):
    world = make()
    for host in world.up.values():
        host.is_slow = True
    world.submit(requests.Split(2))
    world.until(lambda: all(host.drivers[0].machine.child_state for host in world.up.values()))
    world.run(1)
    assert all(1 in host.files and 1 not in host.drivers for host in world.up.values())
    world.loses = lambda to, group, message: group == MAP_GROUP
    for host in [*world.up.values()]:
        host.is_slow = False
        host.start()
    world.until(lambda: world.leader(1))
    assert holds(world.leader(1), world.map.groups[1])
    assert world.map.splitting


def test_the_only_node_that_has_saved_the_child_may_be_lost(make):
    world = make()
    world.up["b"].is_slow = True
    behind = begin_without(world, "c")
    world.until(lambda: 1 in world.up["a"].drivers)
    slow = world.up["b"]
    compact(world)
    del world.up["a"]
    slow.is_slow = False
    slow.start()
    behind.start()
    settle(world, 2)


def test_a_replica_that_missed_the_seed_only_lags(make):
    world = make()
    behind = begin_without(world, "c")
    settle(world, 2)
    compact(world)
    world.up["a"].files.clear()  # so the child has no majority without c
    world.up["a"].wipe()
    behind.start()
    settle(world, 2)
    assert [world.map.groups[1].on(name).replica_id for name in "ac"] == [4, 3]


def test_a_pair_may_lose_a_disk_in_a_split(make):
    world = make("ab")
    world.submit(requests.Split(2))
    world.until(lambda: world.map.splitting)
    world.up["b"].files.clear()
    world.up["b"].wipe()
    settle(world, 2)


def prepare_without(world, name):
    """The others are ready for the split, and wait for this node."""
    world.up[name].is_busy = True
    job = world.submit(requests.Split(2)).job
    world.run(2)
    assert [job.note for job in world.ask().jobs] == [f"shard 0 is being prepared on {name}"]
    assert all(1 in host.files for host in world.up.values())
    return job


def is_unprepared(host):
    return not (1 in host.files or 1 in host.kept.held or host.drivers[0].machine.prepared_split)


@pytest.mark.ci("raft-long wait", "paxos-long wait")
@pytest.mark.parametrize("event", ["nothing", "restart", "long wait"])
def test_writes_while_it_is_prepared_reach_the_child(make, event):
    world = make()

    def write(*commands):
        world.leader(0).drivers[0].propose([Store().encode(1, commands)], lambda outcome: None)
        world.run(1)

    write([b"SET", b"a", b"goes"], [b"DEL", *KEYS[:20]])
    prepare_without(world, "c")
    write([b"DEL", b"a"], *([b"SET", key, b"old"] for key in KEYS[10:]))
    if event == "restart":
        world.up["a"].start()
    elif event == "long wait":
        world.run(PREPARED_S)
        assert is_unprepared(world.up["a"])
    world.until(lambda: world.leader(0))
    write(*([b"SET", key, key] for key in KEYS))
    world.up["c"].is_busy = False
    settle(world, 2)


@pytest.mark.parametrize("why", ["cancel", "pause", "down"])
def test_what_was_prepared_in_vain_is_deleted(make, why):
    world = make()
    job = prepare_without(world, "c")
    if why == "down":
        del world.up["c"]
    else:
        world.submit(requests.Cancel(job) if why == "cancel" else requests.Pause())
    world.run(8)
    assert all(map(is_unprepared, world.up.values()))
    assert len(world.map.shards) == 1
