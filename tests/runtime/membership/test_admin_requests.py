"""Wishes, carried out on the map alone: every move succeeds when it is its turn."""

import contextlib
import random
from collections import Counter
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace
from runtime.membership.agents import disk_of

from ringleader import placement
from ringleader.errors import FormatError
from ringleader.runtime.base.scheduler import finish
from ringleader.runtime.config.layout import Layout
from ringleader.runtime.membership.map import cluster_map
from ringleader.runtime.membership.map.changes import difference
from ringleader.runtime.membership.map.cluster_map import (
    MAP_GROUP,
    ClusterMap,
    GroupDescriptor,
    MapHeader,
    NodeDescriptor,
    Policy,
    ReplicaDescriptor,
)
from ringleader.runtime.membership.map.machine import MapMachine
from ringleader.runtime.membership.planner import goal, jobs, move_order
from ringleader.runtime.membership.planner import requests as ask
from ringleader.runtime.membership.planner.decide import INVITATION_MS, AdminRequestRefused, decide
from ringleader.runtime.membership.planner.goal import Observations
from ringleader.runtime.membership.planner.reconcile import reconcile

HOUR = 3_600_000


class Cluster:
    """Nodes n1, n2, ... in these zones.  Every change passes through the map's machine."""

    def __init__(self, zones="abc", shards=12, replicas=3):
        nodes = [
            NodeDescriptor(f"n{n}", "eu", zone, f"n{n}", 1, 2, 3) for n, zone in enumerate(zones, 1)
        ]
        given = [placement.Node(n.name, n.weight, n.dc, n.zone) for n in nodes]
        groups = [
            GroupDescriptor(
                s.number, tuple(map(ReplicaDescriptor, s.replicas)), s.slots.start, s.slots.stop
            )
            for s in Layout.of_nodes(given, shards, replicas).shards
        ]
        self.machine, self.now, self.down, self.moved = MapMachine(), 1, {}, []
        self.sizes = dict.fromkeys(range(shards), 1000)
        first = ClusterMap(MapHeader("test"), policy=Policy(replicas)).with_nodes(*nodes)
        self.commit(first.with_groups(*groups, GroupDescriptor(MAP_GROUP, groups[0].replicas)))
        self.run()

    map = property(lambda self: self.machine.map)
    observed = property(lambda self: Observations(self.now, self.down, self.sizes))

    def commit(self, new):
        if new != self.map:
            assert self.machine.execute(cluster_map.encode(difference(self.map, new)))

    def submit(self, request):
        decision = finish(decide(self.map, request, self.observed))
        self.commit(decision.map)
        with contextlib.suppress(
            *[AdminRequestRefused] * isinstance(request, ask.Remove)
        ):  # of an invitation
            again = finish(decide(self.map, request, self.observed))
            assert (again.map, again.plan.job) == (self.map, decision.plan.job), request
        return decision.plan

    def join(self, name):
        return self.submit(ask.Join(name, b"key", disk_of(name), name, 1, 2, 3))

    def add(self, name, zone="a", dc="eu"):
        self.submit(ask.Add(name, b"key", dc, zone))
        return self.join(name)

    def begin(self):
        self.commit(finish(reconcile(self.map, self.observed)))
        for number, source, target in move_order.next_moves(self.map, self.observed):
            assert target not in self.down
            self.commit(self.map.with_new_move(number, source, target, self.now))
        for side in ("source", "target"):
            busy = Counter(r.node for _, move in self.map.moves() if (r := getattr(move, side)))
            assert max(busy.values(), default=0) <= self.map.policy.moves

    def step(self, too_late=False):
        for group, move in list(self.map.moves()):
            if move.undo and not too_late:
                self.commit(self.map.with_move_undone(group.number))
            elif not move.target or move.target.node not in self.down:
                self.commit(self.map.with_move_routed(group.number))
                self.moved.append((group.number, move.target.node if move.target else ""))
        for group in self.map.groups.values():
            for former in group.pending_deletes:
                if former.node not in self.down:
                    self.commit(self.map.without_pending_delete(group.number, former))
        self.begin()

    def run(self):
        self.moved = []
        for _ in range(200):
            before = self.map
            self.step()
            if self.map == before:
                return Counter(name for shard in self.map.shards for name in shard.nodes)
        raise AssertionError("it never rests")

    def held(self, name):
        return [shard.number for shard in self.map.shards if name in shard.nodes]


def test_the_moves_are_those_of_the_plan():
    cluster = Cluster()
    plan = cluster.submit(ask.Add("n4", b"key", zone="a"))
    assert (plan.bytes, plan.invited, plan.job) == (6000, "n4", 0)
    assert plan.before == plan.after == ask.FaultTolerance(1, 1, 0)
    job = cluster.join("n4").job
    assert cluster.run() == {"n1": 6, "n2": 12, "n3": 12, "n4": 6}
    assert sorted(cluster.moved) == [(move.group, move.target) for move in plan.moves]
    assert set(Counter(shard.nodes[0] for shard in cluster.map.shards).values()) == {3}
    done = cluster.map.jobs[job]
    assert (done.state, done.moves, done.moves_done, done.bytes) == ("done", 6, 6, 6000)


def test_three_to_six_to_the_other_three_never_crowds_a_zone():
    cluster = Cluster()
    for name, zone in (("n4", "c"), ("n5", "a"), ("n6", "b")):
        cluster.add(name, zone)
    assert set(cluster.run().values()) == {6}
    assert len(cluster.map.groups[MAP_GROUP].nodes) == 5
    for name in ("n1", "n2", "n3"):
        cluster.submit(ask.Remove(name))
    for _ in range(20):
        cluster.step()
        assert not any(
            move_order.shared_zone_pairs(cluster.map, shard.nodes) for shard in cluster.map.shards
        )
    assert sorted(cluster.map.removed) == ["n1", "n2", "n3"]
    assert not jobs.running(cluster.map)


def test_the_new_node_takes_exactly_the_replicas_of_a_dead_one():
    cluster = Cluster("aabbc")
    held, cluster.down = cluster.held("n2"), {"n2": 9000}
    cluster.submit(ask.Replace("n2", "n9", b"key"))
    cluster.submit(ask.Join("n9", b"key", disk_of("new"), "n2", 1, 2, 3))
    cluster.run()
    assert sorted(cluster.moved) == [(number, "n9") for number in (*held, MAP_GROUP)]
    assert "n2" in cluster.map.removed
    assert not any(group.pending_deletes for group in cluster.map.groups.values())


def test_repair_waits_for_its_time_and_for_the_end_of_a_drain():
    cluster = Cluster("aabc")
    cluster.down = {"n1": HOUR // 2 - 1}
    assert cluster.run()["n1"] == 6
    cluster.submit(ask.Drain("n1", 3600))
    cluster.down = {"n1": HOUR}
    assert cluster.run()["n1"] == 6
    cluster.now += HOUR
    assert cluster.run() == {"n2": 12, "n3": 12, "n4": 12}
    assert [job.title for job in cluster.map.jobs.values()] == ["repair n1"]
    assert not cluster.submit(ask.Rebalance()).moves
    cluster.down = {}
    assert cluster.submit(ask.Rebalance()).bytes == 6000


def test_a_dead_target_is_given_up_and_the_job_says_so():
    cluster = Cluster()
    job = cluster.add("n4").job
    cluster.begin()
    cluster.down = {"n4": goal.TARGET_TIMEOUT_MS}
    assert cluster.run() == {"n1": 12, "n2": 12, "n3": 12}
    assert "n4 was down" in cluster.map.jobs[job].note
    assert not jobs.running(cluster.map)


def test_pause_and_cancel():
    cluster = Cluster("aabc")
    cluster.submit(ask.Pause())
    job = cluster.submit(ask.SetPolicy(replicas=4)).job
    assert cluster.run().total() == 36
    cluster.submit(ask.Resume())
    cluster.begin()
    cluster.step()
    cluster.submit(ask.Cancel(job))
    assert (cluster.run().total(), cluster.map.policy.replicas) == (40, 3)
    assert cluster.submit(ask.Rebalance()).bytes == 0
    assert cluster.run().total() == 36


@pytest.mark.parametrize(
    ("admin_request", "words"),
    [
        (ask.Remove("n1"), "needs 3 nodes, but only n2, n3 could hold it: add 1 first"),
        (ask.Remove("n11"), "no node 'n11': the nodes are n1, n2, n3"),
        (ask.Add("n1", b"k"), "in the cluster already"),
        (ask.Add("N1", b"k"), "differ only in case"),
        (ask.Add("n#1", b"k"), "invalid name"),
        (ask.Add("n5", b"k", weight=float("nan")), "weight: nan"),
        (ask.Join("n4", b"wrong", disk_of("n4"), "n4"), "secret is wrong"),
        (ask.Join("n4", b"key", disk_of("n4"), "n1", 2), "already n1's peer_port"),
        (ask.Join("n4", b"key", disk_of("n4"), "n4", knows=3), "upgrade n4"),
        (ask.SetNode("n1", weight=0), "needs 3 nodes"),
        (ask.SetNode("n1", port=0), "port: 0"),
        (ask.SetNode("n1", host="a b"), "invalid host"),
        (ask.SetNode("n1", host="0.0.0.0"), "nobody can reach"),
        (ask.SetPolicy(replicas={"eu": 4}), "needs 4 nodes in eu"),
        (ask.SetPolicy(replicas={}), "replicas: 0"),
        (ask.SetPolicy(leaders=("us",)), "no node is in datacenter 'us'"),
        (ask.SetPolicy(rate=0), "rate: use 100kB/s to"),
        (ask.Drain("n1", 366 * 86_400), "up to 365d"),
        (ask.SetPolicy(moved="often"), "auto, always or never"),
        (ask.Drain("n4"), "has not joined yet"),
        (ask.Replace("n1", "n1"), "--refetch"),
        (ask.Replace("n1", "n2"), "needs 3 nodes"),
        (ask.Cancel(7), "no job 7"),
        (ask.Split(11), "cannot be merged"),
        (ask.Split(4097), "4,096"),
    ],
)
def test_refused(admin_request, words):
    cluster = Cluster()
    cluster.submit(ask.Add("n4", b"key"))
    with pytest.raises(AdminRequestRefused, match=words):
        cluster.submit(admin_request)


def test_a_secret_admits_one_disk_for_an_hour():
    cluster = Cluster()
    cluster.add("n4")
    with pytest.raises(AdminRequestRefused, match="used by another machine"):
        cluster.submit(ask.Join("n4", b"key", disk_of("another"), "n4"))
    cluster.submit(ask.Add("n5", b"key"))
    cluster.now += INVITATION_MS
    with pytest.raises(AdminRequestRefused, match="has expired"):
        cluster.join("n5")


def test_the_only_replica_is_neither_drained_nor_removed_while_dead():
    cluster = Cluster(replicas=1)
    with pytest.raises(AdminRequestRefused, match="no other node can lead"):
        cluster.submit(ask.Drain("n1"))
    cluster.down = {"n1": HOUR}
    with pytest.raises(AdminRequestRefused, match="has no majority: first start n1"):
        cluster.submit(ask.Remove("n1"))


def wander(seed):
    rng = random.Random(seed)
    cluster = Cluster(rng.choice(["abc", "aaaa", "aabbc"]), rng.randint(1, 6))
    for at in range(20):
        one, other = rng.choices(sorted(cluster.map.nodes), k=2)
        new, dc, zone = f"m{at}", rng.choice(["eu", "eu", "us"]), rng.choice("abc")
        wishes = [
            *[ask.Add(new, b"key", dc, zone), ask.Remove(one)] * 2,
            *[ask.Cancel(job.id) for job in jobs.running(cluster.map)],
            ask.Replace(one, rng.choice([other, new]), b"key"),
            ask.SetNode(one, rng.choice([0, 1, 3]), dc, zone),
            ask.SetPolicy(rng.choice([1, 2, 3, 5, {"eu": 2, "us": 1}, {"us": 1}])),
            ask.SetPolicy(leaders=(dc,)),
            ask.Drain(one),
            ask.Rebalance(),
        ]
        with contextlib.suppress(AdminRequestRefused):
            if cluster.submit(rng.choice(wishes)).invited:
                cluster.join(new)
        if rng.random() < 0.3:
            cluster.down = rng.choice([{}, {other: rng.choice([1, 60_000, HOUR])}])
        for _ in range(rng.randrange(3)):
            cluster.step(too_late=rng.random() < 0.3)
    cluster.run()
    cluster.down = {}
    cluster.run()
    assert not jobs.running(cluster.map)
    assert not any(node.leaving for node in cluster.map.nodes.values())
    assert not any(
        g.goal or g.move or g.pending_deletes or g.job for g in cluster.map.groups.values()
    )
    plan = cluster.submit(ask.Rebalance())
    cluster.run()
    assert sorted(cluster.moved) == sorted((move.group, move.target) for move in plan.moves)
    assert not cluster.submit(ask.Rebalance()).changes


@pytest.mark.ci
@pytest.mark.daily(every=7)
@pytest.mark.parametrize("seed", range(40))
def test_any_requests_come_to_an_end(seed):
    wander(seed)


def test_a_change_from_an_old_map_is_void():
    cluster = Cluster("aabc")
    late = difference(cluster.map, cluster.map.with_nodes(NodeDescriptor("n9")))
    cluster.submit(ask.Pause())
    assert not cluster.machine.execute(cluster_map.encode(late))
    assert "n9" not in cluster.map.nodes


def test_a_stored_change_still_reads():
    data = (Path(__file__).parents[2] / "vectors/map-change-1.bin").read_bytes()
    machine = MapMachine()
    assert machine.execute(data)
    assert machine.map.with_move_routed(0).groups[0].replicas == (ReplicaDescriptor("b", 1),)
    assert machine.map.policy == Policy({"eu": 1}, (), 0, 10**6, 2, 1800, "auto", False, 0)
    assert cluster_map.encode(difference(cluster_map.EMPTY, machine.map)) == data


def test_damaged_bytes_give_a_valid_map_or_none():
    cluster, rng = Cluster("aabc", 2), random.Random(0)
    old = cluster.map
    cluster.submit(ask.Remove("n1"))
    cluster.begin()
    assert cluster_map.decode(cluster_map.encode(cluster.map)) == cluster.map
    for what in [cluster.map, difference(old, cluster.map)] * 1000:
        data = bytearray(cluster_map.encode(what))
        data[rng.randrange(len(data))] = rng.randrange(256)
        with contextlib.suppress(FormatError):
            cluster_map.decode(bytes(data))
        machine = MapMachine(old)
        assert machine.execute(bytes(data)) == (machine.map is not old)
        cluster_map.check(machine.map)
    with pytest.raises(FormatError, match="not listed"):
        cluster_map.check(msgspec.structs.replace(old, nodes={}))


def notes(cluster, request, **observed):
    return " ".join(finish(decide(cluster.map, request, Observations(**observed))).plan.notes)


def test_an_address_changes_only_while_it_could_be_corrected():
    move = ask.SetNode("n1", host="typo")
    for cluster, request, observed, words in (
        (Cluster("a", replicas=1), move, {}, "no majority without n1"),
        (Cluster("ab", replicas=1), move, {}, "no majority without n1"),
        (Cluster(), move, {"down": {"n2": 1}}, "no majority without n1"),
        (Cluster(), move, {"misplaced": ["n2"]}, "first restart n2"),
        (Cluster(replicas=1), ask.Remove("n1"), {"misplaced": ["n2"]}, "first restart n2"),
    ):
        with pytest.raises(AdminRequestRefused, match=words):
            notes(cluster, request, **observed)
    assert "restart n1" in notes(Cluster(), move, misplaced=["n1"], down={"n2": 1})


def test_a_split_warns_of_a_pause_that_commands_may_not_outlast():
    for size, patience_ms, warns in ((10**9, 5000, False), (0, 100, True)):
        said = notes(Cluster(), ask.Split(24), sizes={3: size}, patience_ms=patience_ms)
        assert ("-CLUSTERDOWN" in said) == warns
    assert "6144" not in notes(Cluster(), ask.Split(4096))


def test_a_plan_counts_the_lock_service():
    cluster = Cluster()
    cluster.commit(cluster.map.with_nodes(replace(cluster.map.nodes["n1"], disk=disk_of("n1"))))
    cluster.submit(ask.Describe("n1", disk_of("n1"), 4, cell=()))
    plan = cluster.submit(ask.SetPolicy(cell_replicas=1))
    assert (plan.before.nodes, plan.after.nodes) == (1, 0)
    assert "the lock service will be on n1:" in plan.notes[0]


@pytest.mark.parametrize(
    ("hosts", "dc", "host", "verb", "moves"),
    [
        (["127.0.0.1"] * 3, "eu", "127.0.0.1", "", False),
        (["127.0.0.1", "localhost", "::1"], "eu", "127.0.0.1", "", False),
        (["127.0.0.1"] * 3, "us", "127.0.0.1", "will", True),
        (["one", "two", "three"], "eu", "four", "", False),
        (["one", "two", "three"], "us", "four", "will", True),
        (["one"] * 3, "eu", "one", "may", False),
        (["one"] * 3, "eu", "two", "may", True),
    ],
)
def test_an_invitation_promises_only_what_holds_on_any_machine(hosts, dc, host, verb, moves):
    cluster = Cluster()
    nodes = zip(cluster.map.nodes.values(), hosts, strict=True)
    cluster.commit(cluster.map.with_nodes(*(replace(node, host=it) for node, it in nodes)))
    cluster.commit(cluster.map.with_reserved_group(("n1", "n2", "n3")))
    plan = cluster.submit(ask.Add("n4", b"key", dc, "d"))
    verbs = [it.split()[3] for it in plan.notes if it.startswith("the lock service")]
    assert verbs == [verb] * bool(verb)
    assert any("further machine" in it for it in plan.notes) == (verb == "may")
    cluster.submit(ask.Join("n4", b"key", disk_of("n4"), host, 11, 12, 13))
    cluster.run()
    assert ("n4" in cluster.map.reserved_groups[0].nodes) == moves
    if verb != "may":
        assert sorted(cluster.moved) == [(move.group, move.target) for move in plan.moves]


def test_a_pause_makes_no_drain_unsafe():
    cluster = Cluster()
    cluster.submit(ask.Pause())
    cluster.add("n4")
    assert not notes(cluster, ask.Drain("n2"))


def test_leaders_can_be_set_again_after_a_cancel():
    cluster = Cluster()
    assert "new datacenter" in notes(cluster, ask.Add("n4", b"key", "us"))
    cluster.submit(ask.SetPolicy(leaders=("eu",)))
    cluster.add("n4", dc="us")
    cluster.run()
    cluster.submit(ask.Cancel(cluster.submit(ask.SetPolicy({"us": 1}, ("us",))).job))
    cluster.submit(ask.SetPolicy(leaders=("us",)))
    assert {shard.nodes[0] for shard in cluster.map.shards} == {"n4"}


def test_a_shard_that_shrinks_drops_its_dead_replica_first_even_if_zones_suffer():
    cluster = Cluster(zones="aab", shards=1)
    map = cluster.map.with_groups(replace(cluster.map.groups[0], goal=("n1",)))
    assert move_order.next_moves(map, Observations(1)) == [(0, "n2", "")]
    assert move_order.next_moves(map, Observations(1, {"n3": HOUR})) == [(0, "n3", "")]


@pytest.mark.parametrize(("zones", "is_noted"), [("abc", True), (("n1", "n2", "n3"), False)])
def test_a_missing_zone_is_noted_only_if_somebody_has_chosen_zones(zones, is_noted):
    notes = Cluster(zones).submit(ask.Add("n4", b"key")).notes
    assert any("without --zone" in note for note in notes) == is_noted
