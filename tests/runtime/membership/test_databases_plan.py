"""The placement of databases and of the lock service, carried out on the map alone."""

import contextlib
import random
from collections import Counter

import pytest
from msgspec.structs import replace
from runtime.membership.agents import disk_of
from runtime.membership.test_admin_requests import HOUR, Cluster

from ringleader import limits
from ringleader.errors import FormatError
from ringleader.limits import CELL_GROUP
from ringleader.runtime.base.scheduler import finish
from ringleader.runtime.datadir.level import NEWEST
from ringleader.runtime.membership.map import cluster_map
from ringleader.runtime.membership.map.changes import changed, difference
from ringleader.runtime.membership.map.cluster_map import (
    MAP_GROUP,
    ClusterMap,
    Database,
    DatabasePolicy,
    GroupDescriptor,
    MapHeader,
    NodeDescriptor,
    Policy,
    ReplicaDescriptor,
)
from ringleader.runtime.membership.map.machine import MapMachine
from ringleader.runtime.membership.planner import databases, goal, jobs, split
from ringleader.runtime.membership.planner import requests as ask
from ringleader.runtime.membership.planner.capacity import Capacity
from ringleader.runtime.membership.planner.decide import AdminRequestRefused, decide
from ringleader.runtime.membership.planner.goal import Observations
from ringleader.runtime.monitor.state import NodeState
from ringleader.runtime.monitor.tolerance import GroupTolerance, tolerance

EU = {"eu": 3}


class Regions(Cluster):
    """Nodes eu-1, eu-2, ... in the zones a, b and c of each datacenter, and a lock service."""

    def __init__(self, replicas=3, name="test", **sizes):
        nodes = [
            NodeDescriptor(f"{dc}-{n + 1}", dc, "abc"[n % 3], f"{dc}-{n + 1}", 1, 2, 3)
            for dc, size in (sizes or {"eu": 3, "us": 3, "ap": 3}).items()
            for n in range(size)
        ]
        first = tuple(ReplicaDescriptor(node.name) for node in nodes[:3])
        groups = [GroupDescriptor(n, first, 8192 * n, 8192 * (n + 1)) for n in range(2)]
        groups += [GroupDescriptor(MAP_GROUP, first), GroupDescriptor(CELL_GROUP, first)]
        self.machine, self.now, self.down, self.moved, self.sizes = MapMachine(), 1, {}, [], {}
        map = ClusterMap(MapHeader(name, level=NEWEST), policy=Policy(replicas))
        self.commit(map.with_nodes(*nodes).with_groups(*groups))
        self.submit(ask.Rebalance())
        self.run()

    def submit(self, request):
        plan = super().submit(request)
        for group in self.map.databases.values():
            self.commit(self.map.with_groups(opened(group)))
        return plan

    def join(self, name):
        return self.submit(ask.Join(name, b"key", disk_of(name), name, 1, 2, 3, knows=NEWEST))

    def refusal(self, request):
        with pytest.raises(AdminRequestRefused) as caught:
            finish(decide(self.map, request, self.observed))
        return str(caught.value)

    def nodes(self, database):
        return (self.map.databases.get(database) or self.map.groups[database]).nodes

    def dcs(self, database):
        return Counter(self.map.nodes[name].dc for name in self.nodes(database))


def opened(group, is_open=True):
    return replace(group, database=replace(group.database, is_open=is_open))


def test_databases_spread_over_datacenters_and_fill_the_least_loaded_nodes():
    cluster = Regions()
    shards = cluster.map.slot_shards
    for number in range(1, limits.DATABASES):
        assert not cluster.submit(ask.OpenDatabase(number)).moves
        assert cluster.dcs(number) == {"eu": 1, "us": 1, "ap": 1}
    groups = cluster.map.groups.values()
    load = Counter(name for group in groups for name in group.nodes)
    assert max(load.values()) - min(load.values()) <= 1
    assert max(Counter(group.nodes[0] for group in groups).values()) <= 3
    assert cluster.map.slot_shards == shards
    assert cluster.map.title(3) == "database 2"
    assert not cluster.submit(ask.OpenDatabase(2)).changes


def test_a_new_node_gets_its_share_of_the_databases_that_allow_it():
    cluster = Regions(eu=3, us=1)
    for number in range(1, 7):
        cluster.submit(ask.SetDatabase(number, EU))
    cluster.add("us-2", "b", "us")
    cluster.add("eu-4", "a")
    cluster.run()
    assert all(cluster.dcs(number) == EU for number in range(1, 7))
    assert 2 <= sum("eu-4" in cluster.nodes(number) for number in range(1, 7)) <= 4
    assert not cluster.submit(ask.Rebalance()).moves


def test_preferred_datacenters_get_a_replica_and_lead_in_their_order():
    cluster = Regions(eu=2, us=2, ap=2, sa=2)
    cluster.submit(ask.OpenDatabase(1))
    (absent,) = {"eu", "us", "ap", "sa"} - cluster.dcs(1).keys()
    second = cluster.nodes(1)[2][:2]
    assert len(cluster.submit(ask.SetDatabase(1, leaders=(absent, second))).moves) == 1
    cluster.run()
    assert [name[:2] for name in cluster.nodes(1)[:2]] == [absent, second]
    cluster.down = {(lost := cluster.nodes(1)[0]): HOUR}
    cluster.run()
    assert lost not in cluster.nodes(1)
    assert [name[:2] for name in cluster.nodes(1)[:2]] == [absent, second]


def test_only_databases_without_a_setting_of_their_own_follow_the_cluster():
    cluster = Regions()
    cluster.submit(ask.OpenDatabase(1))
    cluster.submit(ask.SetDatabase(2, {"us": 3}, memory_bytes=5))
    own = cluster.nodes(2)
    cluster.submit(ask.SetPolicy(leaders=("ap",)))
    assert cluster.nodes(1)[0].startswith("ap")
    plan = cluster.submit(ask.SetPolicy(EU))
    assert [each.title for each in plan.placements] == ["database 1", "the lock service"]
    cluster.run()
    assert (cluster.dcs(1), cluster.nodes(2), cluster.dcs(CELL_GROUP)) == (EU, own, EU)
    plan = cluster.submit(ask.SetDatabase(2, reset=("replicas",)))
    assert [move.database for move in plan.moves] == [2, 2, 2]
    cluster.run()
    assert cluster.dcs(2) == EU
    assert cluster.map.databases[2].database.policy == DatabasePolicy(memory_bytes=5)


def test_the_plan_warns_of_a_fatal_datacenter_and_of_bytes_left_behind():
    cluster = Regions()
    plan = cluster.submit(ask.SetDatabase(1, leaders=("us",)))
    assert (plan.warnings, plan.placements[0].after) == ((), GroupTolerance(1, 1, 1))
    (fatal,) = cluster.submit(ask.SetDatabase(2, EU)).warnings
    assert "database 2" in fatal
    assert "datacenter eu" in fatal
    outside = [name for name in cluster.nodes(1) if not name.startswith("us")]
    plan = cluster.submit(ask.SetDatabase(1, {"us": 3}))
    assert all(name in plan.warnings[1] for name in outside)
    assert (plan.placements[0].before.dcs, plan.placements[0].after.fatal_dcs) == (1, ("us",))
    assert not cluster.submit(ask.SetDatabase(2, memory_bytes=10**9)).warnings
    assert not Regions(eu=3).submit(ask.SetDatabase(1, EU)).warnings


@pytest.mark.parametrize(
    ("places", "survived"),
    [
        ("ea", (0, 0, 0, ("e",))),
        ("ea ua", (0, 0, 0, ("e", "u"))),
        ("ea ea eb", (1, 0, 0, ("e",))),
        ("ea eb ua", (1, 1, 0, ("e",))),
        ("ea eb ua ub aa", (2, 2, 1, ())),
    ],
)
def test_the_losses_that_a_group_survives(places, survived):
    found = tolerance([tuple(place) for place in places.split()])
    assert found == GroupTolerance(*survived)


def test_a_policy_that_cannot_be_met_is_refused_with_what_is_missing():
    cluster = Regions()
    cluster.submit(ask.SetDatabase(1, leaders=("us",)))
    cluster.submit(ask.SetDatabase(2, EU))
    for request, words in [
        (ask.SetDatabase(3, {"euu": 3}), "did you mean 'eu'"),
        (ask.SetDatabase(3, {"eu": 5}), "database 3 needs 5 nodes in eu"),
        (ask.SetDatabase(3, {}), "replicas: 0"),
        (ask.SetDatabase(3, 0), "replicas: 0"),
        (ask.SetDatabase(3, 1, ("eu", "us")), "led from us"),
        (ask.SetDatabase(3, memory_bytes=-1), "memory"),
        (ask.SetDatabase(3, reset=("rate",)), "'rate'"),
        (ask.SetDatabase(3, 3, reset=("replicas",)), "both"),
        (ask.SetDatabase(2, leaders=("us",)), "database 2 cannot be led from us"),
        (ask.SetDatabase(1, EU), "database 1 cannot be led from us"),
        (ask.SetPolicy(EU), "database 1 cannot be led from us"),
        (ask.SetPolicy(cell_replicas=EU, cell_leaders=("us",)), "lock service cannot be led"),
        (ask.SetPolicy(cell_replicas={"eu": 4}), "lock service needs 4 nodes in eu"),
        (ask.SetDatabase(0, 3), "--db"),
        (ask.OpenDatabase(16), "1 to 15"),
        (ask.Remove("eu-1"), "database 2 needs 3 nodes in eu"),
        (ask.SetNode("eu-1", dc="us"), "database 2 needs 3 nodes in eu"),
        (ask.SetNode("eu-1", weight=0), "database 2 needs 3 nodes in eu"),
        (ask.Split(limits.SHARDS_MAX - 1), "4,094"),
    ]:
        assert words in cluster.refusal(request), request
    cluster.submit(ask.Split(limits.SHARDS_MAX - 2))
    assert "4,096" in cluster.refusal(ask.OpenDatabase(3))
    assert "objects" in Regions(name="bank/test").refusal(ask.OpenDatabase(1))


def test_a_first_use_needs_only_a_majority_of_live_nodes():
    cluster = Regions()
    cluster.down = {"eu-1": 1, "us-1": 1, "us-2": 1}
    cluster.submit(ask.OpenDatabase(1))
    assert not cluster.down.keys() & cluster.nodes(1)
    cluster.submit(ask.SetDatabase(2, EU))
    assert "eu-1" in cluster.nodes(2)[1:]
    assert "first start us-1, us-2" in cluster.refusal(ask.SetDatabase(3, {"us": 3}))
    cluster.down = {name: 1 for name in cluster.map.nodes if not name.startswith("eu")}
    cluster.submit(ask.OpenDatabase(3))
    assert cluster.dcs(3) == EU
    closed = cluster.map.with_groups(opened(cluster.map.databases[1], False))
    assert sorted(databases.placement(closed, 2, cluster.observed)) == ["eu-1", "eu-2", "eu-3"]


def test_a_database_is_repaired_within_its_policy_and_only_with_a_majority():
    cluster = Regions(eu=5, us=3, ap=3)
    cluster.submit(ask.SetDatabase(1, EU))
    first = cluster.nodes(1)
    cluster.down = dict.fromkeys(first[:2], HOUR)
    cluster.submit(ask.Rebalance())
    cluster.run()
    assert sorted(goal.planned_nodes(cluster.map.databases[1])) == sorted(first)
    assert "database 1 has no majority" in cluster.refusal(ask.SetDatabase(1, {"us": 3}))
    cluster.down = {first[0]: HOUR}
    cluster.run()
    assert cluster.dcs(1) == EU
    assert first[0] not in cluster.nodes(1)


def test_a_database_avoids_a_node_without_room_and_is_refused_if_there_is_no_other():
    cluster = Regions(eu=2, us=2, ap=1)
    cluster.submit(ask.SetDatabase(1, {"eu": 1}))

    def targets(*full):
        states = {name: NodeState(memory_bytes_max=10**6) for name in full}
        observed = Observations(capacity=Capacity(states, sizes={2: 10**7}))
        plan = finish(decide(cluster.map, ask.SetDatabase(1, {"us": 1}), observed)).plan
        return [move.target for move in plan.moves]

    assert (targets("us-1"), targets("us-2")) == (["us-2"], ["us-1"])
    with pytest.raises(AdminRequestRefused, match="no room"):
        targets("us-1", "us-2")


def test_a_cancelled_change_of_the_cluster_returns_databases_to_their_policies():
    cluster = Regions(replicas=EU)
    cluster.submit(ask.OpenDatabase(1))
    cluster.submit(ask.SetDatabase(2, EU))
    job = cluster.submit(ask.SetPolicy({"us": 3})).job
    own = cluster.submit(ask.SetDatabase(2, {"ap": 3})).job
    while cluster.dcs(1) == EU:
        cluster.step()
    assert "--db" in cluster.refusal(ask.Cancel(own))
    cluster.submit(ask.Cancel(job))
    cluster.run()
    assert (cluster.dcs(1), cluster.dcs(2), cluster.dcs(CELL_GROUP)) == (EU, {"ap": 3}, EU)


def test_splits_count_and_divide_only_the_shards_of_database_0():
    cluster = Regions()
    cluster.submit(ask.OpenDatabase(1))
    cluster.submit(ask.Split(3))
    assert split.remaining(cluster.map) == 1
    cluster.commit(split.with_child(cluster.map, cluster.map.groups[0]))
    cluster.commit(cluster.map.with_groups(replace(cluster.map.groups[3], parent=None)))
    cluster.submit(ask.Rebalance())
    cluster.run()
    assert [shard.number for shard in cluster.map.slot_shards] == [0, 1, 3]
    assert not jobs.running(cluster.map)


def test_the_lock_service_follows_the_cluster_only_after_a_request():
    cluster = Regions(replicas=EU)
    before = cluster.nodes(CELL_GROUP)
    cluster.submit(ask.Rebalance())
    cluster.run()
    assert len(before) == 5
    assert cluster.nodes(CELL_GROUP) == before
    for request, dcs in [
        (ask.SetPolicy(EU), EU),
        (ask.SetPolicy({"us": 1}), {"us": 3}),
        (ask.SetPolicy(cell_replicas={"eu": 2, "ap": 1}, cell_leaders=("ap",)), {"eu": 2, "ap": 1}),
        (ask.SetPolicy(3), {"eu": 2, "ap": 1}),
    ]:
        cluster.submit(request)
        cluster.run()
        assert cluster.dcs(CELL_GROUP) == dcs
    assert cluster.nodes(CELL_GROUP)[0].startswith("ap")
    cluster.submit(ask.SetPolicy(leaders=("us",), cell_replicas=0, reset=("cell_leaders",)))
    cluster.run()
    assert len(cluster.nodes(CELL_GROUP)) == 5
    assert cluster.nodes(CELL_GROUP)[0].startswith("us")


@pytest.mark.parametrize("started", [(), ("us-1", "eu-1", "ap-1")])
def test_a_new_lock_service_follows_the_cluster(started):
    cluster = Regions(replicas=EU)
    groups = {number: it for number, it in cluster.map.groups.items() if number != CELL_GROUP}
    cluster.commit(replace(cluster.map, groups=groups))
    cluster.commit(cluster.map.with_nodes(replace(cluster.map.nodes["eu-1"], disk=disk_of("e"))))
    cluster.submit(ask.Describe("eu-1", disk_of("e"), 5, cell=started))
    cluster.run()
    assert cluster.dcs(CELL_GROUP) == EU


def test_the_map_refuses_what_would_lose_a_database_or_break_its_policy():
    cluster = Regions()
    cluster.submit(ask.SetPolicy(cell_replicas=EU))
    cluster.submit(ask.SetDatabase(1, EU))
    cluster.run()
    map, group = cluster.map, cluster.map.databases[1]
    abroad = (ReplicaDescriptor("us-1", 9),)
    for wrong, words in [
        (map.with_new_move(2, "eu-1", "us-1", 0), "excludes"),
        (map.with_new_move(CELL_GROUP, "", "us-1", 0), "excludes"),
        (map.with_groups(replace(group, goal=("us-1",))), "excludes"),
        (map.with_groups(replace(group, replicas=abroad)), "excludes"),
        (map.with_groups(replace(group, number=3)), "two groups"),
        (map.with_groups(replace(group, number=3, database=Database(16))), "no database 16"),
        (map.with_groups(replace(group, database=Database(2, is_open=True))), "renamed"),
        (map.with_groups(replace(group, database=None)), "deleted"),
        (replace(map, groups={n: it for n, it in map.groups.items() if n != 2}), "deleted"),
        (map.with_groups(opened(group, False)), "closed"),
        (map.with_groups(replace(group, is_next=True)), "without slots"),
        (map.with_groups(replace(group, database=Database(1, DatabasePolicy({})))), "no replicas"),
    ]:
        with pytest.raises(FormatError, match=words):
            changed(map, difference(map, wrong))
    with pytest.raises(FormatError, match="no database 1"):
        cluster_map.check(replace(map, head=replace(map.head, level=4)))
    cluster.submit(ask.SetDatabase(1, {"us": 3}))
    rebuilt = cluster.map.with_new_move(2, "eu-1", "eu-1", 0)
    with pytest.raises(FormatError, match="excludes"):
        changed(cluster.map, difference(cluster.map, rebuilt))


def random_request(dice, map, fresh):
    dcs = ["eu", "us", "ap"]
    name, number = dice.choice(sorted(map.nodes)), dice.randint(1, 4)
    by_dc = {dc: dice.randint(1, 3) for dc in dice.sample(dcs, dice.randint(1, 2))}
    replicas = dice.choice([by_dc, by_dc, 1, 3, 5])
    leaders = tuple(dice.sample(dcs, dice.randint(0, 2)))
    return dice.choice(
        [
            ask.OpenDatabase(number),
            ask.SetDatabase(number, replicas),
            ask.SetDatabase(number, by_dc, tuple(by_dc)[:1]),
            ask.SetDatabase(number, leaders=leaders),
            ask.SetDatabase(number, reset=("replicas", "leaders")),
            ask.SetPolicy(replicas),
            ask.SetPolicy(leaders=leaders),
            ask.SetPolicy(cell_replicas=dice.choice([0, replicas])),
            ask.SetPolicy(cell_leaders=leaders),
            ask.SetNode(name, dc=dice.choice(dcs)),
            ask.SetNode(name, weight=dice.choice([0, 1, 2])),
            ask.Add(fresh, b"key", dice.choice(dcs), dice.choice("abc")),
            ask.Remove(name),
            ask.Replace(name, dice.choice([fresh, *sorted(map.nodes)]), b"key"),
            ask.Drain(name, dice.choice([0, 60])),
            ask.Rebalance(),
            ask.Cancel(dice.choice([0, *(job.id for job in jobs.running(map))])),
        ]
    )


@pytest.mark.soak
@pytest.mark.ci("few")
@pytest.mark.parametrize("seeds", [range(10), range(10, 200)], ids=["few", "many"])
def test_any_requests_and_failures_end_with_every_group_within_its_policy(seeds):
    """The map refuses each change that breaks a policy, and `commit` asserts that it took all."""
    accepted = Counter()
    for seed in seeds:
        dice, cluster = random.Random(seed), Regions(eu=4, us=3, ap=3)
        for turn in range(40):
            request = random_request(dice, cluster.map, f"new-{turn}")
            with contextlib.suppress(AdminRequestRefused):
                if invited := cluster.submit(request).invited:
                    cluster.join(invited)
                accepted[type(request)] += 1
            if dice.random() < 0.2:
                names = dice.sample(sorted(cluster.map.nodes), dice.randint(0, 2))
                cluster.down = {name: dice.choice([1, 60_000, HOUR]) for name in names}
            for _ in range(dice.randint(0, 3)):
                cluster.step(too_late=dice.random() < 0.3)
        cluster.down = {}
        cluster.run()
        map = cluster.map
        assert not jobs.running(map), seed
        assert not map.leaving, seed
        for group in map.databases.values():
            assert not group.goal, seed
            assert goal.meets_policy(map, group.number, group.nodes), seed
        assert not goal.is_service_misplaced(map, map.groups[CELL_GROUP], cluster.observed), seed
        cluster.submit(ask.Rebalance())
        cluster.run()
        assert not cluster.submit(ask.Rebalance()).changes, seed
        for number, group in cluster.map.databases.items():
            leaders = [dc for dc in map.leaders_of(group.number) if dc in cluster.dcs(number)]
            assert leaders[:1] in ([], [map.nodes[group.nodes[0]].dc]), seed
    assert len(accepted) == 10, accepted
