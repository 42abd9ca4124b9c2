"""A host with several nodes is a unit of failure."""

import random
from collections import Counter

import pytest
from msgspec.structs import replace
from runtime.membership.test_admin_requests import Cluster
from runtime.membership.test_balance import anywhere, cluster, is_spread

from ringleader.runtime.base.scheduler import finish
from ringleader.runtime.datadir.level import NEWEST
from ringleader.runtime.membership.map.cluster_map import NodeDescriptor
from ringleader.runtime.membership.planner import requests as ask
from ringleader.runtime.membership.planner.balance import placed
from ringleader.runtime.membership.planner.goal import planned_nodes
from ringleader.runtime.monitor.hosts import fatal_hosts, host_warnings
from ringleader.runtime.monitor.verdict import describe_groups


def on_hosts(hosts):
    """Return a cluster whose nodes are on these hosts, with a layout that ignores them."""
    made = Cluster(zones=[""] * len(hosts))
    nodes = zip(made.map.nodes.values(), hosts, strict=True)
    map = made.map.with_nodes(*(replace(node, host=host) for node, host in nodes))
    made.commit(replace(map, head=replace(map.head, level=NEWEST)))
    return made


def fatal(map):
    groups = {number: planned_nodes(group) for number, group in map.groups.items()}
    return finish(fatal_hosts({name: it.host for name, it in map.nodes.items()}, groups))


@pytest.mark.ci
def test_shards_share_no_host_if_each_zone_has_enough():
    for seed in range(200):
        rng = random.Random(seed)
        nodes, replicas = cluster(rng, 14)
        nodes = [replace(it, host=it.dc + it.zone + rng.choice("123")) for it in nodes]
        room = Counter(host[:2] for host in {it.host for it in nodes})
        for names in finish(placed(nodes, anywhere(rng, nodes, rng.randint(1, 12)), replicas)):
            assert is_spread(nodes, names, replicas), seed
            hosts = [it.host for it in nodes if it.name in names]
            for zone, count in Counter(host[:2] for host in hosts).items():
                used = {host for host in hosts if host.startswith(zone)}
                assert len(used) == min(count, room[zone]), seed


def test_the_odd_replica_goes_to_the_datacenter_with_a_free_host():
    nodes = [
        NodeDescriptor(f"n{at}", it[0], host=it) for at, it in enumerate([*"aaaa", "b1", "b2"])
    ]
    for names in finish(placed(nodes, [["n0", "n1", "n4"]] * 8, 3)):
        assert {"n4", "n5"} < {*names}


@pytest.mark.parametrize("host_of", [lambda rng: "localhost", lambda rng: f"h{rng.random()}"])
def test_one_host_for_all_nodes_or_for_each_changes_no_placement(host_of):
    for seed in range(100):
        rng = random.Random(seed)
        nodes, replicas = cluster(rng, 12)
        held, hosted = anywhere(rng, nodes, 9), [replace(it, host=host_of(rng)) for it in nodes]
        assert finish(placed(hosted, held, replicas)) == finish(placed(nodes, held, replicas))


def test_existing_replicas_stay_until_a_rebalance_and_new_ones_keep_apart():
    made = on_hosts("aaabbbccc")
    before = made.map
    made.run()
    assert made.map == before
    assert fatal(made.map)
    made.submit(ask.Rebalance())
    made.run()
    assert not fatal(made.map)
    for request in (*map(ask.SetDatabase, range(1, 5)), ask.Remove("n1"), ask.Remove("n5")):
        made.submit(request)
        assert not fatal(made.map), request


def test_a_repair_avoids_the_hosts_of_the_other_replicas():
    made = on_hosts("aabbcc")
    made.submit(ask.Rebalance())
    made.run()
    made.down["n1"] = 10**9
    made.run()
    assert not any("n1" in group.nodes for group in made.map.slot_shards)
    assert not fatal(made.map)


@pytest.mark.parametrize(
    ("hosts", "names", "warns"),
    [
        ("a a b c", "012", True),
        ("a A b c", "012", True),
        ("a a b c", "023", False),
        ("a a b c", "01", False),  # the loss of either node stops it anyway
        ("a a b b c", "01234", False),
        ("127.0.0.1 localhost ::1", "012", False),
    ],
)
def test_the_warning(hosts, names, warns):
    nodes = {str(at): host for at, host in enumerate(hosts.split())}
    found = finish(host_warnings(nodes, {7: names}, describe_groups))
    assert ["one host (a) can stop shard 7: " in it for it in found] == [True] * warns
