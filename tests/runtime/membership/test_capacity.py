"""Plans and moves respect the memory limits and the disks of the nodes that get data."""

import pytest
from runtime.membership.agents import DATA, World
from runtime.membership.test_admin_requests import HOUR, Cluster

from ringleader.runtime.membership.planner import requests as ask
from ringleader.runtime.membership.planner.capacity import Capacity
from ringleader.runtime.membership.planner.decide import AdminRequestRefused
from ringleader.runtime.membership.planner.goal import Observations
from ringleader.runtime.monitor.state import NodeState

MB = 10**6
ROOMY = NodeState(disk_free_bytes=9000 * MB, disk_size_bytes=10_000 * MB)
SMALL_MEMORY = NodeState(memory_bytes_max=20 * MB)
#: Its reserve is a quarter of the disk and two shards, or 14 MB.
SMALL_DISK = NodeState(disk_free_bytes=14 * MB + 1, disk_size_bytes=40 * MB)


class Reporting(Cluster):
    """Each of 12 shards takes 2 MB in memory, and 1 MB on disk."""

    def __init__(self, zones="abcd", state=ROOMY):
        self.states = {}
        super().__init__(zones)
        self.sizes = dict.fromkeys(self.sizes, MB)
        self.states = dict.fromkeys(self.map.nodes, state)

    @property
    def observed(self):
        stored = {name: MB * len(self.held(name)) for name in self.map.nodes}
        capacity = Capacity(self.states, stored, self.sizes, dict.fromkeys(self.sizes, 2 * MB))
        return Observations(self.now, self.down, self.sizes, capacity=capacity)


@pytest.mark.parametrize(
    "request_", [ask.Remove("n4"), ask.SetPolicy(replicas=4), ask.SetNode("n4", weight=0)], ids=repr
)
@pytest.mark.parametrize(
    ("state", "words"),
    [
        (SMALL_MEMORY, "n2 would hold 24.0 MB, but its limits.memory_bytes_max is 20.0 MB. First"),
        (SMALL_DISK, "n2 has 14.0 MB free, but needs 3.00 MB for data and 14.0 MB in reserve"),
    ],
)
def test_a_plan_without_room_is_refused_with_the_figures(request_, state, words):
    cluster = Reporting()
    cluster.states["n2"], before = state, cluster.map
    with pytest.raises(AdminRequestRefused, match=words):
        cluster.submit(request_)
    assert cluster.map == before
    cluster.states["n2"] = ROOMY
    assert not [note for note in cluster.submit(request_).notes if "MB" in note]


def test_a_replacement_by_a_member_without_room_is_refused():
    cluster = Reporting("abc")
    cluster.submit(ask.Add("n4", b"key", zone="a", weight=0))
    cluster.join("n4")
    cluster.states["n4"] = SMALL_MEMORY
    with pytest.raises(AdminRequestRefused, match=r"n4 would hold 24\.0 MB"):
        cluster.submit(ask.Replace("n1", "n4"))


def test_a_split_needs_room_for_one_more_shard():
    cluster = Reporting()
    cluster.states["n3"] = SMALL_DISK
    with pytest.raises(
        AdminRequestRefused, match=r"no room to split: the disk of n3 .* needs 2\.00 MB"
    ):
        cluster.submit(ask.Split(24))
    cluster.states["n3"] = NodeState(disk_free_bytes=16 * MB, disk_size_bytes=40 * MB)
    assert cluster.submit(ask.Split(24)).job


def test_a_plan_that_leaves_little_room_warns():
    cluster = Reporting()
    cluster.states["n1"] = NodeState(memory_bytes_max=25 * MB)
    cluster.states["n2"] = NodeState(disk_free_bytes=20 * MB, disk_size_bytes=40 * MB)
    del cluster.states["n3"]
    assert cluster.submit(ask.Remove("n4")).notes == (
        "n1 will hold 24.0 MB, and refuses writes at its limits.memory_bytes_max of 25.0 MB",
        "the disk of n2 will have only 17.0 MB free",
        "the memory and disk space of n3 are unknown: check them yourself",
    )


@pytest.mark.parametrize("request_", [ask.Add("n4", b"key"), ask.Replace("n1", "n4", b"key")])
def test_an_invitation_says_what_the_machine_needs(request_):
    notes = Reporting("abc", NodeState(memory_bytes_max=18 * MB)).submit(request_).notes
    shards = 9 if isinstance(request_, ask.Add) else 12
    assert f"n4 will hold {2 * shards:#.3g} MB in memory and {shards:#.3g} MB on disk" in notes[-2]
    assert "inherits a limits.memory_bytes_max of 18.0 MB" in notes[-1]


def test_a_full_node_can_be_relieved():
    cluster = Reporting()
    cluster.states["n1"] = NodeState(memory_bytes_max=MB, disk_free_bytes=0)
    assert cluster.submit(ask.SetNode("n1", weight=0.5)).moves


def test_giving_up_a_node_is_never_refused_for_room():
    cluster = Reporting(state=SMALL_MEMORY)
    cluster.down["n4"] = HOUR
    notes = cluster.submit(ask.Remove("n4", is_gone=True)).notes
    assert notes[-1].startswith("some moves will wait for room: n1 would hold 24.0 MB")


def test_a_repair_prefers_nodes_with_room():
    cluster = Reporting("abcdef")
    held = cluster.held("n2")
    cluster.states["n2"], cluster.down["n1"] = SMALL_DISK, HOUR
    assert "n1" not in cluster.run()
    assert cluster.held("n2") == held
    unlimited = Reporting("abcdef")
    unlimited.down["n1"] = HOUR
    assert unlimited.run()["n2"] > len(held)


def test_a_repair_does_not_wait_for_a_full_node_while_another_has_room():
    cluster = Reporting("abcdef")
    held = cluster.held("n2")
    cluster.states["n2"], cluster.down["n1"] = SMALL_DISK, HOUR
    job = cluster.submit(ask.Remove("n1", is_gone=True)).job
    assert "n1" not in cluster.run()
    assert set(cluster.held("n2")) <= set(held)
    assert cluster.map.jobs[job].note.startswith("n2 had no room and did not get its share")


def test_full_nodes_do_not_prevent_a_request_that_moves_nothing():
    cluster = Reporting(state=NodeState(memory_bytes_max=1, disk_free_bytes=0))
    for request in (ask.Pause(), ask.Resume(), ask.Drain("n1"), ask.Rebalance()):
        assert not cluster.submit(request).notes


@pytest.mark.parametrize(
    ("state", "words"),
    [
        (NodeState(memory_bytes_max=3 * len(DATA)), "d would hold 1.12 MB"),
        (NodeState(disk_free_bytes=4 * len(DATA)), "the disk of d has 1.12 MB free"),
    ],
)
def test_moves_wait_until_a_new_node_has_room(state, words):
    world = World("raft")
    world.join("d", replaces="a")
    world.up["d"].state = state
    world.run(5)
    assert sum("d" in shard.nodes for shard in world.map.shards) == 1
    (problem,) = world.ask().problems
    assert problem.startswith(f"moves wait for room: {words}")
    logs = [[event for event, _ in host.events] for host in world.up.values()]
    assert max(log.count("moves wait for room") for log in logs) == 1  # by each coordinator
    world.up["d"].state = NodeState()
    world.settle()
    assert "a" not in world.map.nodes


def test_a_node_that_answers_but_never_deletes_its_replicas_is_removed():
    world = World("raft")
    world.up["a"].save = lambda kept, done: None
    job = world.join("d", replaces="a")
    world.until(lambda: world.map.jobs[job].state == "done")
    assert [*world.map.nodes] == [*"bcd"]
    assert world.up["a"].disks
